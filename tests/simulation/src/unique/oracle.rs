//! Judges what really runs. It asks neither the store nor `barque_api::uniqueness`,
//! so that it cannot share a mistake with the product.

use std::collections::BTreeSet;
use std::fmt;

use super::workloads::WORKLOADS;

/// The kind of violation that [`conflict`] finds.
pub const TWO_WRITERS: &str = "two-writers";

/// A running container.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Writer {
    /// Whose data it writes.
    pub workload: String,
    /// Where it runs.
    pub node: String,
    /// The name of its Pod.
    pub pod: String,
    /// The UID of its Pod.
    pub uid: String,
}

impl fmt::Display for Writer {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} ({}) on {}", self.pod, self.uid, self.node)
    }
}

/// Describes two writers that must not run together, if there are any.
pub fn conflict(writers: &BTreeSet<Writer>) -> Option<String> {
    WORKLOADS.iter().find_map(|workload| {
        let mut own = writers.iter().filter(|writer| writer.workload == workload.name);
        let first = own.next()?;
        // Only the replicas of a `ReadWriteOnce` claim may run together, and only on one machine.
        let second = own.find(|other| workload.replicas == 1 || other.node != first.node)?;
        Some(format!("{}: {first} and {second}", workload.name))
    })
}

/// The workloads that have fewer writers than replicas.
pub fn missing(writers: &BTreeSet<Writer>) -> Vec<&'static str> {
    let count = |name: &str| writers.iter().filter(|writer| writer.workload == name).count();
    WORKLOADS.iter().filter(|workload| count(workload.name) < workload.replicas).map(|workload| workload.name).collect()
}
