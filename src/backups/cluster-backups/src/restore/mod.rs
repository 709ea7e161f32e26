//! The one restore behind `barque restore` and `barque install --restore`: what becomes of a backup's objects, what
//! stays as it was last seen, which machines still run, and the API server of a rehearsal.
//! `barque-install` writes the files of a new machine around it.

pub mod former_masters;
mod isolated;
mod last_seen;
mod objects;
mod preview;
mod survivors;
mod volumes;

pub use isolated::IsolatedApi;
pub use last_seen::LastSeen;
pub use objects::Objects;
pub use preview::{Difference, Preview, Target};
pub use survivors::{dial_out_nodes, foreign_nodes, responding_nodes, running_master};

#[cfg(test)]
mod tests;
