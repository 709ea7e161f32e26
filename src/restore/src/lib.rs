//! The master's part of a restore onto new machines: what becomes of a backup's objects, which
//! nodes still run, and the API server of a rehearsal. `barque-install` writes the files around it.

mod isolated;
mod objects;
mod survivors;

pub use isolated::IsolatedApi;
pub use objects::Objects;
pub use survivors::{dial_out_nodes, foreign_member, responding_nodes};
