//! The two ways in which a run goes wrong: the harness fails, or the cluster breaks a promise.

use barque_chaos::history::Violation;

/// How a run ends that cannot go on: the harness failed, not the cluster.
pub type Harness<T> = Result<T, Box<dyn std::error::Error + Send + Sync>>;

/// A violation that a workload found by itself.
pub fn violation(kind: &'static str, detail: String) -> Violation {
    Violation { kind, detail }
}
