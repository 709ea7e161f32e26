//! What all runs on test hosts do alike: planted bugs, verdicts, and failures of the harness.

use std::panic::AssertUnwindSafe;

use barque_faults::Bug;
use barque_history::Violation;
use barque_history::appends::TWO_WRITERS;
use futures::FutureExt;

use crate::cluster::{self, Harness};
use crate::verdict::Verdict;

/// Parses the argument of `--bug`.
pub fn one_of(bugs: &[Bug], name: &str) -> Result<Bug, String> {
    let found = Bug::find(name).filter(|bug| bugs.contains(bug));
    found.ok_or_else(|| format!("expected {}", bugs.iter().map(|bug| bug.name()).collect::<Vec<_>>().join(" or ")))
}

/// Fails if there is a bug to plant, and the binary cannot have it.
pub fn check_armed(bug: Option<Bug>) -> Harness<()> {
    if bug.is_some() && !cluster::is_armed() {
        return Err("--bug needs a binary built with `--features faults`, as by `make jepsen`".into());
    }
    Ok(())
}

/// A run with a planted bug passes only if it found two writers.
pub fn verdict_on(bug: Bug, violations: &[Violation], is_aborted: bool) -> Verdict {
    let caught = violations.iter().any(|violation| violation.kind == TWO_WRITERS);
    println!("{} was {}", bug.name(), if caught { "caught" } else { "NOT caught" });
    match (caught, is_aborted) {
        (true, _) => Verdict::Passed,
        (false, false) => Verdict::Failed,
        (false, true) => Verdict::Inconclusive,
    }
}

/// The tests' host helpers panic when they fail.
pub async fn without_panic<T>(work: impl Future<Output = Harness<T>>) -> Harness<T> {
    AssertUnwindSafe(work).catch_unwind().await.unwrap_or_else(|_| Err("the harness failed; see above".into()))
}
