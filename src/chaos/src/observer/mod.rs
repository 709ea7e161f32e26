//! Clients outside the cluster, which record what a fault does to them.

mod endpoint;
mod load;
mod requests;
mod writer;

pub use self::endpoint::{Attempt, Endpoint, revision};
pub use self::load::Load;
pub use self::requests::at_fixed_rate;
pub use self::writer::{Writer, Writes};
