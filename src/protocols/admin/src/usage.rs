//! The last hour of CPU and memory use, as `/barque/v1/usage` serves it.

use serde::{Deserialize, Serialize};

/// What one master has sampled of a node or a workload.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct UsageHistory {
    /// That master's clock, in seconds of Unix time.
    pub now: i64,
    /// Oldest first.
    pub samples: Vec<Sample>,
    /// The master has had more series than it keeps, so samples of this one may have been dropped.
    pub is_truncated: bool,
}

/// One moment. Without a new report from a node, it has neither `cpu` nor `memory`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Sample {
    /// In seconds of Unix time.
    pub time: i64,
    /// When the next sample was due. One that is much later follows a gap.
    pub period_seconds: u32,
    /// The Pods that ran.
    pub running: u32,
    /// Those of them with a new report. If they are fewer, a workload's sums are partial.
    pub measured: u32,
    /// The workload's newest revision.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revision: Option<u32>,
    /// In billionths of a core.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cpu: Option<Amounts>,
    /// In bytes; the use is the working set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory: Option<Amounts>,
}

/// Of a workload, sums over its measured Pods.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Amounts {
    /// Of a node, what the whole machine uses.
    pub used: u64,
    /// Of a node, those of all its unfinished Pods.
    pub requests: u64,
    /// None if a container has none. Of a node, what is allocatable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limit: Option<u64>,
}
