//! The masters' part in promise 14: which copy of each node-local volume is current, and what becomes of the others.
//! The design is in docs/rfd/0032-volume-copies.md.
//!
//! The leader stores what each node has as its [inventory](crate::inventory). From those and the volume's record, [`decide`] derives
//! the next step, [`expiry`] what may be deleted, and [`findings`] what a person is told. All three are pure.

pub mod decide;
pub mod expiry;
pub mod findings;
pub mod moves;
pub mod nodes;
mod steps;
pub mod switch;
