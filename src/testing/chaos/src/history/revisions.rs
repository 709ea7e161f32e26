//! The order that the store claims, taken at its word: every change has a
//! revision, so all changes have one order. A model that replays them in that
//! order must explain every answer, and real time must agree with it. Sorting
//! is the most it costs, so that whole runs can be checked.
//!
//! Watches give the order (each change with its revision and value); they also
//! settle which of the writes without an answer took effect.

use std::collections::BTreeMap;

use crate::history::Violation;
use crate::history::operation::{Action, Operation, Outcome};

/// A change as watchers saw it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Change {
    /// Revision at which it happened.
    pub revision: u64,
    /// The object.
    pub key: String,
    /// What it is afterwards; `None` when it was deleted.
    pub value: Option<u64>,
}

/// A version of an object, valid from `revision` to that of the next one.
struct Version {
    revision: u64,
    value: Option<u64>,
    /// When its write was sent, and when its answer had come, if known.
    call: u64,
    back: Option<u64>,
}

/// A list of a collection, or a count of it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listing {
    /// Who asked.
    pub process: u32,
    /// When it was sent (ns).
    pub call: u64,
    /// When the answer had come (ns).
    pub back: u64,
    /// Revision that the list says it shows.
    pub revision: u64,
    /// The objects in it with their values.
    pub objects: BTreeMap<String, u64>,
}

/// Checks a history against the order of `changes`, which must hold every
/// change to the keys of the history, once each.
#[must_use]
pub fn check(history: &[Operation], listings: &[Listing], changes: &[Change]) -> Vec<Violation> {
    let mut found = Vec::new();
    let mut order: BTreeMap<u64, &Change> = BTreeMap::new();
    for change in changes {
        if let Some(other) = order.insert(change.revision, change)
            && other != change
        {
            found.push(Violation::new("revision-twice", format!("{other:?} and {change:?}")));
        }
    }
    // Values are unique, so they say which write made a version.
    let writes: BTreeMap<u64, &Operation> =
        history.iter().filter_map(|operation| Some((operation.written()??, operation))).collect();
    let mut versions: BTreeMap<&str, Vec<Version>> = BTreeMap::new();
    for change in order.values() {
        let of = versions.entry(&change.key).or_default();
        let write = change.value.and_then(|value| writes.get(&value));
        if let (Some(value), None) = (change.value, write) {
            found.push(Violation::new("thin-air", format!("{change:?}: nobody wrote {value}")));
        }
        match write.map(|write| &write.outcome) {
            Some(Outcome::Done { .. } | Outcome::Unknown) | None => {}
            Some(_) => found.push(Violation::new("refused-write-applied", format!("{change:?}"))),
        }
        of.push(Version {
            revision: change.revision,
            value: change.value,
            call: write.map_or(0, |write| write.call),
            back: write.filter(|write| !write.open()).map(|write| write.back),
        });
    }
    writes_are_there(history, &versions, &mut found);
    real_time(&versions, &mut found);
    for operation in history {
        explain(operation, &versions, &mut found);
    }
    for listing in listings {
        listed(listing, &versions, &mut found);
    }
    monotonic(history, listings, &mut found);
    found.sort();
    found.dedup();
    found
}

/// Every acknowledged write is among the changes, at its revision, once.
fn writes_are_there(history: &[Operation], versions: &BTreeMap<&str, Vec<Version>>, found: &mut Vec<Violation>) {
    for operation in history {
        let Outcome::Done { revision, .. } = operation.outcome else { continue };
        let Some(Some(value)) = operation.written() else { continue };
        let of = versions.get(operation.key.as_str()).map_or(&[][..], Vec::as_slice);
        let times: Vec<_> = of.iter().filter(|version| version.value == Some(value)).collect();
        match times[..] {
            [] => found.push(Violation::new("lost-write", operation.describe())),
            [one] if revision.is_none_or(|revision| revision == one.revision) => {}
            [one] => found.push(Violation::new(
                "wrong-revision",
                format!("{}; it happened at {}", operation.describe(), one.revision),
            )),
            _ => found.push(Violation::new("written-twice", operation.describe())),
        }
    }
}

/// A change whose write was sent after another's answer has a higher revision,
/// across all keys.
fn real_time(versions: &BTreeMap<&str, Vec<Version>>, found: &mut Vec<Violation>) {
    let mut all: Vec<_> = versions.iter().flat_map(|(key, of)| of.iter().map(move |version| (*key, version))).collect();
    all.sort_by_key(|(_, version)| version.revision);
    // From the last to the first: the earliest answer among later revisions.
    let mut earliest: Option<(u64, &str, u64)> = None;
    for (key, version) in all.into_iter().rev() {
        if let Some((back, other, revision)) = earliest
            && back < version.call
        {
            found.push(Violation::new(
                "out-of-order",
                format!(
                    "{other} changed at {revision}, answered before the write of {key} at {} was sent",
                    version.revision
                ),
            ));
        }
        if let Some(back) = version.back
            && earliest.is_none_or(|(best, ..)| back < best)
        {
            earliest = Some((back, key, version.revision));
        }
    }
}

/// Whether some moment between call and answer explains what was answered.
fn explain(operation: &Operation, versions: &BTreeMap<&str, Vec<Version>>, found: &mut Vec<Violation>) {
    let of = versions.get(operation.key.as_str()).map_or(&[][..], Vec::as_slice);
    // The versions that may have been current at some time during the call:
    // from the last one surely in place when it was sent, to the last one
    // that can have been sent before it was answered.
    let first = of.iter().rposition(|version| version.back.is_some_and(|back| back < operation.call));
    let window: Vec<Option<u64>> = first
        .map_or(std::iter::once(None).chain(None), |index| std::iter::once(of[index].value).chain(None))
        .chain(
            of[first.map_or(0, |index| index + 1)..]
                .iter()
                .filter(|version| version.call <= operation.back)
                .map(|version| version.value),
        )
        .collect();
    let (kind, right) = match (&operation.action, &operation.outcome) {
        (Action::Read, Outcome::Done { value, .. }) => ("stale-read", window.contains(value)),
        (Action::Read | Action::Delete | Action::Update { .. } | Action::Overwrite { .. }, Outcome::Absent) => {
            ("stale-read", window.contains(&None))
        }
        (Action::Create { .. }, Outcome::Present) => ("stale-read", window.iter().any(Option::is_some)),
        (Action::Update { from, .. }, Outcome::Conflict) => {
            ("false-conflict", window.iter().any(|value| value.is_some() && *value != Some(*from)))
        }
        (Action::Update { from, value }, Outcome::Done { .. }) => {
            let at = of.iter().position(|version| version.value == Some(*value));
            let before = at.and_then(|at| at.checked_sub(1)).and_then(|before| of[before].value);
            ("lost-update", at.is_none() || before == Some(*from))
        }
        (Action::Create { value }, Outcome::Done { .. }) => {
            let at = of.iter().position(|version| version.value == Some(*value));
            let before = at.and_then(|at| at.checked_sub(1)).and_then(|before| of[before].value);
            ("created-twice", at.is_none() || before.is_none())
        }
        _ => return,
    };
    if !right {
        found.push(Violation::new(kind, format!("{}; possible were {window:?}", operation.describe())));
    }
}

/// A list shows exactly the state at its revision, and no earlier state than
/// what was acknowledged before it was asked for.
fn listed(listing: &Listing, versions: &BTreeMap<&str, Vec<Version>>, found: &mut Vec<Violation>) {
    for (key, of) in versions {
        let at = of.iter().rev().find(|version| version.revision <= listing.revision).and_then(|version| version.value);
        let shown = listing.objects.get(*key).copied();
        if at != shown {
            found.push(Violation::new(
                "torn-list",
                format!(
                    "process {} was shown {key} = {shown:?} at {}, where it is {at:?}",
                    listing.process, listing.revision
                ),
            ));
        }
        let newest = of.iter().rev().find(|version| version.back.is_some_and(|back| back < listing.call));
        if let Some(newest) = newest
            && newest.revision > listing.revision
        {
            found.push(Violation::new(
                "stale-list",
                format!(
                    "process {} was shown revision {} after {key} was written at {}",
                    listing.process, listing.revision, newest.revision
                ),
            ));
        }
    }
    for key in listing.objects.keys().filter(|key| !versions.contains_key(key.as_str())) {
        found.push(Violation::new("thin-air", format!("{key} in a list at {}", listing.revision)));
    }
}

/// No process is shown a lower revision after a higher one. Reads carry the
/// revision of the object only: they count for their own key.
fn monotonic(history: &[Operation], listings: &[Listing], found: &mut Vec<Violation>) {
    let mut seen: BTreeMap<(u32, &str), Vec<(u64, u64, u64)>> = BTreeMap::new();
    for operation in history {
        if let Outcome::Done { revision: Some(revision), .. } = operation.outcome
            && operation.action != Action::Delete
        {
            seen.entry((operation.process, &operation.key)).or_default().push((
                operation.call,
                operation.back,
                revision,
            ));
        }
    }
    for listing in listings {
        seen.entry((listing.process, "")).or_default().push((listing.call, listing.back, listing.revision));
    }
    for ((process, key), mut answers) in seen {
        answers.sort_unstable();
        let mut highest = (0, 0);
        for (call, back, revision) in answers {
            if highest.1 > revision && highest.0 < call {
                let what = if key.is_empty() { "lists" } else { key };
                found.push(Violation::new(
                    "went-back",
                    format!("process {process} saw {what} at {} and then at {revision}", highest.1),
                ));
            }
            if revision > highest.1 {
                highest = (back, revision);
            }
        }
    }
}

#[cfg(test)]
mod tests;
