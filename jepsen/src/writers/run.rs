//! What all runs on test hosts do alike: planted bugs, verdicts, and failures of the harness.

use std::collections::BTreeSet;
use std::panic::AssertUnwindSafe;
use std::time::Duration;

use barque_chaos::history::Violation;
use barque_chaos::history::appends::TWO_WRITERS;
use barque_faults::Bug;
use futures::FutureExt;
use serde::Serialize;

use crate::cluster;
use crate::failure::Harness;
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

/// The outcome of a run whose rounds are of type `R`.
#[derive(Debug, Serialize)]
pub struct Summary<R> {
    pub seed: u64,
    pub lease_seconds: u64,
    pub rounds: Vec<R>,
    /// The number of acknowledged appends of all writers.
    pub acknowledged: u64,
    pub violations: Vec<Violation>,
    /// Why the run was aborted.
    pub broken: Option<String>,
}

impl<R> Summary<R> {
    pub fn new(seed: u64, lease: Duration) -> Self {
        let lease_seconds = lease.as_secs();
        Self { seed, lease_seconds, rounds: Vec::new(), acknowledged: 0, violations: Vec::new(), broken: None }
    }

    pub fn verdict(&self) -> Verdict {
        Verdict::of(&self.violations, self.broken.is_none())
    }

    /// The kinds of its violations.
    pub fn kinds(&self) -> BTreeSet<&'static str> {
        self.violations.iter().map(|violation| violation.kind).collect()
    }

    /// The command's verdict. A run with a planted bug passes only if it found two writers.
    pub fn verdict_on(&self, bug: Option<Bug>) -> Verdict {
        let Some(bug) = bug else { return self.verdict() };
        let caught = self.kinds().contains(TWO_WRITERS);
        println!("{} was {}", bug.name(), if caught { "caught" } else { "NOT caught" });
        match (caught, self.broken.is_some()) {
            (true, _) => Verdict::Passed,
            (false, false) => Verdict::Failed,
            (false, true) => Verdict::Inconclusive,
        }
    }
}

/// The tests' host helpers panic when they fail.
pub async fn without_panic<T>(work: impl Future<Output = Harness<T>>) -> Harness<T> {
    AssertUnwindSafe(work).catch_unwind().await.unwrap_or_else(|_| Err("the harness failed; see above".into()))
}
