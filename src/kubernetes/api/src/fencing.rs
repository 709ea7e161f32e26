//! The names by which Pods opt in to fencing and nodes offer it. See `docs/rfd/0017-fencing.md`.

use std::collections::BTreeMap;

/// The annotation by which a Pod opts in to automatic failover.
pub const ANNOTATION: &str = "barque.dev/failover";
/// The only value of [`ANNOTATION`].
pub const FENCE: &str = "fence";
/// The Node condition that says whether the node has a usable watchdog, and if not, why.
pub const WATCHDOG_CONDITION: &str = "WatchdogAvailable";

/// Whether a Pod with these annotations has opted in.
pub fn opts_in(annotations: Option<&BTreeMap<String, String>>) -> bool {
    annotations.and_then(|annotations| annotations.get(ANNOTATION)).is_some_and(|value| value == FENCE)
}
