//! Tools for trying a cluster out: `barque dev` runs one on this machine, and
//! `barque drill` injects faults and measures their impact on clients.

pub mod addons;
pub mod dev;
pub mod drill;
