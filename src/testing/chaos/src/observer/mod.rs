//! Clients outside the cluster, which record what a fault does to them.

mod clients;
mod endpoint;
mod history;
mod load;
mod problem;
mod requests;
mod writer;

pub use self::clients::Observer;
pub use self::endpoint::{Attempt, Endpoint, revision};
pub use self::history::{History, Impact, SUFFERING_LIMIT};
pub use self::load::Load;
pub use self::requests::at_fixed_rate;
pub use self::writer::{Writer, Writes};
