//! Fault injection for the tests, jepsen, the game day and `barque drill`.
//!
//! [`hosts`] and [`network`] give one machine several, a [`Fault`] is what goes wrong on them, and an
//! [`observer`] records what clients notice. Like a client, this crate knows Barque only from outside.
//!
//! Hosts, networks and injection need Linux. The faults' names and the observer also build on macOS.

#[cfg(target_os = "linux")]
mod bandwidth;
mod fault;
#[cfg(target_os = "linux")]
mod filter;
pub mod history;
#[cfg(target_os = "linux")]
pub mod hosts;
#[cfg(target_os = "linux")]
mod inject;
#[cfg(target_os = "linux")]
mod machines;
#[cfg(target_os = "linux")]
pub mod network;
pub mod observer;
mod throttle;

pub use self::fault::{Fault, FaultError, Program};
#[cfg(target_os = "linux")]
pub use self::inject::{Injected, heal, inject};
#[cfg(target_os = "linux")]
pub use self::machines::Machines;
pub use self::throttle::Throttle;
