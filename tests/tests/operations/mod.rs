//! Operating an installed cluster, by the commands of the guides.

mod acme;
mod address;
mod backups;
mod ceph;
mod distance;
mod expired;
mod first_day;
mod ingress_failover;
mod one_server;
mod overlap;
mod publish;
mod reader;
mod restore;
mod s3_services;
mod settings;
mod tutorial;
mod upgrade;
mod volume_backups;
