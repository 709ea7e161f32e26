//! Revocation: which certificates the cluster refuses although its CA signed them.
//!
//! Revocations are records in the replicated store, so they are in every snapshot
//! and backup. Each port checks a [`Credential`] on every request, and its
//! [`Monitor`] closes the connections that are already open.
//!
//! A node renews its own certificate, so it is revoked by name. The record lists the
//! keys admitted since, by a join or by renewing an admitted key. A cutoff time
//! would depend on clocks, and a renewal that races the revocation would escape it.

mod credential;
mod monitor;
pub mod records;
#[cfg(test)]
mod tests;

pub use credential::{Credential, Holder, Revoked, not_after};
pub use monitor::{Monitor, Monitored};
