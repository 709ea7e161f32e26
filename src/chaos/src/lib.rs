//! Fault injection for the tests, jepsen, the game day and `barque drill`.
//!
//! [`hosts`] and [`network`] give one machine several, a [`Fault`] is what goes wrong on them, and an
//! [`observer`] records what clients notice. Like a client, this crate knows Barque only from outside.

mod bandwidth;
mod fault;
mod filter;
pub mod hosts;
mod inject;
mod machines;
pub mod network;
pub mod observer;
mod throttle;

pub use self::fault::{Fault, FaultError, Program};
pub use self::inject::{Injected, heal, inject};
pub use self::machines::Machines;
pub use self::throttle::Throttle;
