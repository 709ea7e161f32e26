//! What containers use, as far as the leader knows: agents measure and tell
//! it. Like heartbeats, it never enters the log.

use std::time::Duration;

use barque_api::k8s_openapi::jiff::Timestamp;

/// What a container uses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ContainerUsage {
    /// Its name in the Pod.
    pub name: String,
    /// Processors, in billionths, on average over the window.
    pub cpu_nanocores: u64,
    /// Memory that cannot be taken away, in bytes.
    pub memory_bytes: u64,
}

/// What the containers of a Pod use.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PodUsage {
    /// When it was measured.
    pub measured_at: Timestamp,
    /// The time over which the processor's figures are averages.
    pub window: Duration,
    /// One by one.
    pub containers: Vec<ContainerUsage>,
}

/// Who knows what Pods use.
pub trait Usage: Send + Sync + 'static {
    /// What a Pod uses; `None` if its node has not told lately.
    fn pod(&self, node: &str, uid: &str) -> Option<PodUsage>;
}
