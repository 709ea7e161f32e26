//! Operating an installed cluster, by the commands of the guides.

mod address;
mod backups;
mod settings;
mod upgrade;
