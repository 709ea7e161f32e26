//! Puts together what all clients saw, and judges it.

use std::collections::BTreeMap;
use std::path::Path;

use barque_chaos::history::revisions::Change;
use barque_chaos::history::watches::{Kind, Watcher};
use barque_chaos::history::{Operation, Violation, cycles, register as linearizability, revisions, watches};
use http::Method;
use serde::Serialize;
use serde_json::Value;

use crate::coverage::Mixed;
use crate::failure::{Harness, violation};
use crate::porcupine;
use crate::workload::{Answer, CONFIGMAPS, Run, append, configmap, once, register, revision, watcher};

/// The result of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Verdict {
    /// It tested enough, and found no violation.
    Passed,
    /// It found a violation.
    Failed,
    /// It found none, but was aborted or tested too little.
    Inconclusive,
}

impl Verdict {
    /// A violation counts however little was tested.
    pub fn of(violations: &[Violation], is_conclusive: bool) -> Self {
        match (violations.is_empty(), is_conclusive) {
            (false, _) => Self::Failed,
            (true, false) => Self::Inconclusive,
            (true, true) => Self::Passed,
        }
    }

    /// The process's exit status. 2 is taken by usage and setup errors.
    pub fn exit_status(self) -> u8 {
        match self {
            Self::Passed => 0,
            Self::Failed => 1,
            Self::Inconclusive => 3,
        }
    }

    /// How reports state it.
    pub fn headline(self) -> &'static str {
        match self {
            Self::Passed => "no violation",
            Self::Failed => "VIOLATIONS",
            Self::Inconclusive => "no verdict",
        }
    }
}

/// The outcome of a run.
#[derive(Debug, Serialize)]
pub struct Summary {
    /// Follows from `violations`, `void` and `broken`.
    pub verdict: Verdict,
    /// Its seed.
    pub seed: u64,
    /// Masters.
    pub masters: u64,
    /// How many of them were witnesses.
    pub witnesses: u64,
    /// How long faults were injected.
    pub seconds: u64,
    /// How many.
    pub faults: usize,
    /// How many a verdict needs.
    pub least_faults: usize,
    /// How many of which kind.
    pub kinds: BTreeMap<String, usize>,
    /// Times that a master found its data damaged or old, and said so.
    pub damages: usize,
    /// What became of bits that were flipped, and how often.
    pub flips: BTreeMap<&'static str, usize>,
    /// Places in the code that members came by, of how many; (0, 0) for a
    /// binary that has none.
    pub places: (usize, usize),
    /// Containers that Docker saw in a StatefulSet whose nodes were cut off.
    pub containers: usize,
    /// Calls answered.
    pub answered: u64,
    /// Calls with unknown outcome.
    pub unknown: u64,
    /// Calls answered per second.
    pub rate: u64,
    /// The same before the first fault, if the run was paced by it.
    pub baseline_rate: Option<u64>,
    /// From the end of the last fault until every master took a write, showed
    /// it and removed it again.
    pub recovered_ms: u64,
    /// The longest time that a master served no write or no read under sustained
    /// slow disks or long round trips, failover included.
    pub longest_gap_ms: Option<u64>,
    /// What each version did, if the cluster was mixed.
    pub mixed: Option<Mixed>,
    /// Why it proves nothing.
    pub void: Option<String>,
    /// Why it did not come to its end; what was seen until then is here.
    pub broken: Option<String>,
    /// What was broken.
    pub violations: Vec<Violation>,
}

/// Creates an object, with another one at each attempt; its revision.
///
/// # Errors
/// When none is taken.
pub async fn create(run: &Run, collection: &str, object: impl Fn(u64) -> Value) -> Harness<u64> {
    for attempt in 0..100 {
        match run.call(&run.any(), Method::POST, collection, Some(&object(attempt))).await {
            Answer::Done(created) => return Ok(revision(&created)),
            _ => tokio::time::sleep(std::time::Duration::from_millis(100)).await,
        }
    }
    Err(format!("nothing can be created in {collection}").into())
}

/// A last register, which every watcher must come to; its revision.
///
/// # Errors
/// When it cannot be written.
pub async fn last_write(run: &Run) -> Harness<u64> {
    // Odd, so that watchers with a selector see it as well.
    let object = |attempt: u64| configmap(&format!("last-{}", run.value()), "register", u64::MAX - 2 * attempt);
    create(run, CONFIGMAPS, object).await
}

/// All objects of a collection.
///
/// # Errors
/// When it cannot be read.
pub async fn list(run: &Run, path: &str) -> Harness<Vec<Value>> {
    for _ in 0..50 {
        if let Answer::Done(mut list) = run.call(&run.any(), Method::GET, path, None).await
            && let Value::Array(items) = list["items"].take()
        {
            return Ok(items);
        }
        tokio::time::sleep(std::time::Duration::from_millis(100)).await;
    }
    Err(format!("{path} cannot be read").into())
}

/// All masters show the same objects at the same revision. Whether all that
/// they hold is the same they find out themselves, by its digest.
pub async fn states(run: &Run) -> Vec<Violation> {
    let mut found = Vec::new();
    for path in [CONFIGMAPS, "/api/v1/namespaces/jepsen/services", "/api/v1/namespaces/jepsen/pods"] {
        let mut at = None;
        let mut first: Option<(String, Value)> = None;
        for client in &run.clients() {
            let asked =
                at.map_or(path.to_owned(), |at: u64| format!("{path}?resourceVersion={at}&resourceVersionMatch=Exact"));
            let mut answer = run.call(client, Method::GET, &asked, None).await;
            for _ in 0..20 {
                // A connection that a fault has cut is noticed at its next use.
                if matches!(answer, Answer::Done(_)) {
                    break;
                }
                tokio::time::sleep(std::time::Duration::from_millis(100)).await;
                answer = run.call(client, Method::GET, &asked, None).await;
            }
            let Answer::Done(list) = answer else {
                // It may lack changes, or merely be slow: that is no proof of a difference.
                found.push(violation("not-live", format!("{} answers {asked} with {answer:?}", client.address())));
                continue;
            };
            at = Some(revision(&list));
            match &first {
                None => first = Some((client.address(), list["items"].clone())),
                Some((other, items)) if *items != list["items"] => found.push(violation(
                    "replicas-differ",
                    format!("{other} and {} at {at:?} of {path}", client.address()),
                )),
                Some(_) => {}
            }
        }
    }
    found
}

/// The checkers on everything that was recorded.
pub fn check(
    registers: &register::Seen,
    appends: &append::Seen,
    onces: &once::Seen,
    watchers: &[(watcher::Manner, Watcher)],
) -> Vec<Violation> {
    let mut operations = registers.operations.lock().expect("no panic while it is held").clone();
    operations.retain(|operation| operation.key.starts_with('r'));
    let mut found = linearizability::check(&operations);
    found.extend(porcupine::check(&operations, porcupine::TIMEOUT));
    // Without a watcher that saw it all from the start, every write would seem lost.
    if watchers.iter().any(|(manner, _)| !manner.odd && !manner.fresh) {
        found.extend(order(registers, &operations, watchers));
    } else {
        found.push(violation(
            "not-live",
            "no watcher came to the end with all changes: their order is unknown".to_owned(),
        ));
    }
    let transactions = appends.transactions.lock().expect("no panic while it is held");
    found.extend(cycles::check(&transactions, &appends.failed.lock().expect("no panic while it is held")));
    for odd in [&registers.odd, &onces.odd] {
        let odd = odd.lock().expect("no panic while it is held");
        found.extend(odd.iter().map(|what| violation("odd-answer", what.clone())));
    }
    found
}

/// The checkers that need the order of all changes to registers.
fn order(
    registers: &register::Seen,
    operations: &[Operation],
    watchers: &[(watcher::Manner, Watcher)],
) -> Vec<Violation> {
    let mut found = Vec::new();
    // The order comes from the watchers that see everything; they must agree.
    let mut changes: BTreeMap<(u64, String), Change> = BTreeMap::new();
    for (manner, watcher) in watchers {
        for event in watcher.segments.iter().flat_map(|segment| &segment.events) {
            if manner.odd || event.kind == Kind::Bookmark {
                continue;
            }
            let value = (event.kind != Kind::Deleted).then_some(event.value);
            let change = Change { revision: event.revision, key: event.key.clone(), value };
            changes.insert((event.revision, event.key.clone()), change);
        }
    }
    let mut changes: Vec<_> = changes.into_values().collect();
    for (manner, watcher) in watchers {
        let filter: watches::Filter<'_> = if manner.odd { &|_, value| value % 2 == 1 } else { &|_, _| true };
        found.extend(watches::check(watcher, &changes, filter));
    }
    // The object that ended the run is nobody's operation.
    changes.retain(|change| change.key.starts_with('r'));
    let mut listings = registers.listings.lock().expect("no panic while it is held").clone();
    for listing in &mut listings {
        listing.objects.retain(|key, _| key.starts_with('r'));
    }
    found.extend(revisions::check(operations, &listings, &changes));
    found
}

/// What became of flipped bits, as `7 reported, 2 in what nobody reads`.
pub fn fates(flips: &BTreeMap<impl std::fmt::Display, usize>) -> String {
    let fates: Vec<_> = flips.iter().map(|(fate, count)| format!("{count} {fate}")).collect();
    fates.join(", ")
}

/// Prints the verdict on a run, of which all is kept in `store`.
pub fn print(summary: &Summary, store: &Path) {
    println!(
        "{} faults in {} s, {} calls answered ({}/s), {} unknown; all operations succeeded {} ms after the last fault",
        summary.faults, summary.seconds, summary.answered, summary.rate, summary.unknown, summary.recovered_ms
    );
    let kinds: Vec<_> = summary.kinds.iter().map(|(kind, count)| format!("{count} {kind}")).collect();
    println!("{}; {} times damaged data were reported", kinds.join(", "), summary.damages);
    if let Some(baseline) = summary.baseline_rate {
        println!("{baseline} calls/s were answered before the first fault");
    }
    if !summary.flips.is_empty() {
        println!("flipped bits: {}", fates(&summary.flips));
    }
    if summary.places.1 > 0 {
        println!("{} of {} places in the code were reached", summary.places.0, summary.places.1);
    }
    if summary.containers > 0 {
        println!("{} containers held identities", summary.containers);
    }
    if let Some(mixed) = &summary.mixed {
        println!("{}", mixed.report().join("\n"));
    }
    if let Some(why) = &summary.broken {
        println!("NO VERDICT: {why}");
    }
    if let Some(why) = &summary.void {
        println!("VOID: {why}");
    }
    for violation in summary.violations.iter().take(20) {
        println!("VIOLATION {}: {}", violation.kind, violation.detail);
    }
    match summary.violations.len() {
        0 => println!("{}", summary.verdict.headline()),
        count => println!("{count} violations: see {}", store.display()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_violation_fails_even_an_inconclusive_run() {
        let found = [violation("lost-write", String::new())];
        let status = |violations: &[Violation], is_conclusive| Verdict::of(violations, is_conclusive).exit_status();
        assert_eq!([status(&[], true), status(&[], false), status(&found, true), status(&found, false)], [0, 3, 1, 1]);
    }
}
