//! The scheduler: which node a Pod shall run on.
//!
//! [`plan::plan`] is a pure, synchronous function from a [`state::ClusterState`]
//! and a queue of Pods to a [`plan::Plan`]: filters that say why they reject,
//! and scores as ordered structs. The [`duty`](mod@duty) keeps the cluster state up to
//! date from the store's changes, feeds the queue and commits binds, many to a
//! log entry. A plan assumes the binds that are still being committed.

pub mod affinity;
pub mod budget;
pub mod config;
pub mod config_file;
pub mod defaults;
pub mod devices;
mod dry_run;
pub mod duty;
pub mod explain;
pub mod failure;
pub mod gang;
mod group;
pub mod load;
pub mod metrics;
pub mod moves;
pub mod node;
pub mod plan;
pub mod pod;
mod preempt;
pub mod profile;
pub mod queue;
mod reach;
pub mod rebalance;
pub mod resources;
mod room;
pub mod score;
pub mod selector;
pub mod shortage;
pub mod spread;
pub mod state;
pub mod storage;
pub mod topology;
mod work;
mod writes;

#[cfg(test)]
mod device_tests;
#[cfg(test)]
mod duty_tests;
#[cfg(test)]
mod fixtures;
#[cfg(test)]
mod gang_tests;
#[cfg(test)]
mod oracle_tests;
#[cfg(test)]
mod packing_tests;
#[cfg(test)]
mod plan_tests;
#[cfg(test)]
mod preempt_tests;
#[cfg(test)]
mod sorted_tests;
#[cfg(test)]
mod volume_tests;

pub use dry_run::dry_run;
pub use duty::{SchedulerOptions, duty};
pub use failure::Failure;
pub use plan::{Bind, Plan, PlanOptions, plan};
pub use state::ClusterState;

/// The `schedulerName` of Pods that are ours.
pub const SCHEDULER_NAME: &str = "default-scheduler";
