//! What survives a crash of a machine's agent but no power cut: its containers, and
//! the fencing lease whose deadline its watchdog enforces.

use std::collections::BTreeMap;
use std::time::Duration;

use barque_agent::pods::model::Desired;
use barque_api::fencing::opts_in;
use tokio::time::Instant;

use super::lease::Lease;
use super::workloads::LABEL;

/// A process that writes to its workload's data for as long as it exists.
pub struct Container {
    /// The name of its Pod.
    pub pod: String,
    /// The name of its workload.
    pub workload: String,
    /// It runs only under the lease.
    pub is_fenced: bool,
    /// How long it goes on writing after its stop signal; less than its grace period.
    pub shutdown_time: Duration,
    /// When it exits, once it has been signalled.
    pub exits_at: Option<Instant>,
}

impl Container {
    /// A running container of a Pod.
    pub fn start(desired: &Desired) -> Self {
        let labels = desired.pod.metadata.labels.as_ref();
        Self {
            pod: desired.name().to_owned(),
            workload: labels.and_then(|labels| labels.get(LABEL)).cloned().expect("every workload has the label"),
            is_fenced: is_fenced(desired),
            shutdown_time: Duration::from_millis(rand::random_range(2_000..8_000)),
            exits_at: None,
        }
    }

    /// It exits at this time, or earlier.
    pub fn stop_by(&mut self, deadline: Instant) {
        self.exits_at = Some(self.exits_at.map_or(deadline, |at| at.min(deadline)));
    }
}

/// Whether a Pod needs a lease. All Pods here can move.
pub fn is_fenced(desired: &Desired) -> bool {
    opts_in(desired.pod.metadata.annotations.as_ref())
}

/// See the module's documentation.
#[derive(Default)]
pub struct Engine {
    /// By the UID of their Pod.
    pub containers: BTreeMap<String, Container>,
    /// The node's fencing lease.
    pub lease: Lease,
}

impl Engine {
    /// Removes the containers that have exited.
    pub fn reap(&mut self, now: Instant) {
        self.containers.retain(|_, container| container.exits_at.is_none_or(|at| now < at));
    }

    /// Whether the watchdog resets the machine.
    pub fn is_overdue(&self, now: Instant) -> bool {
        self.containers.iter().any(|(uid, container)| container.is_fenced && self.lease.is_overdue(uid, now))
    }
}
