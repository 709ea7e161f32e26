//! What every leader duty runs on: the fenced leader token, the in-process
//! client, and the loop that turns changes of the store into reconciliations.
//!
//! Duties decide in pure functions over an immutable [`Snapshot`]; this crate
//! does the waiting, queueing, writing and retrying for them.

pub mod client;
pub mod controller;
pub mod duty;
pub mod epoch;
pub mod events;
pub mod fencing;
pub mod forecast;
pub mod index;
pub mod ingress;
pub mod liveness;
pub mod loops;
pub mod metrics;
pub mod names;
pub mod outline;
pub mod outside_content;
pub mod outside_owners;
pub mod panics;
pub mod queue;
pub mod runner;
#[cfg(test)]
mod settle_tests;
pub mod twins;
pub mod usage;
mod writers;

pub use barque_store::{Event, EventKind, Key, ObjectName, Record, Revision, Snapshot, Term, View};
pub use client::{Client, DeleteOptions, EventSource, Propagation, Write, WriteKind};
pub use controller::{
    Aftermath, Batch, Controller, EventNote, EventType, OnFailure, Picture, Planned, Reconcile, ReconcileContext,
};
pub use duty::{Duty, DutyContext, LeaderToken, run_duties};
pub use events::record_event;
pub use index::{Extract, Index};
pub use liveness::Liveness;
pub use loops::{Loop, LoopError, Pass, drive};
pub use names::resource_name;
pub use outline::{Alike, Outline};
pub use outside_content::{NothingOutside, OutsideContent, OutsideNamespaces};
pub use outside_owners::{OutsideOwner, OutsideOwners};
pub use runner::run_controller;
pub use usage::{ContainerUsage, PodUsage, Usage};
