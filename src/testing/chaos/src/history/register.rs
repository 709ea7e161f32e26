//! Linearizability of each key, after Wing and Gong with Lowe's memoization:
//! a search for one order of all operations that respects real time and that a
//! register could have answered. It uses values only, never revisions, and so
//! does not believe anything the store says about itself.

use std::collections::{BTreeMap, HashSet};

use crate::history::Violation;
use crate::history::operation::{Action, Operation, Outcome};

/// Steps after which the search for one key gives up.
pub const DEFAULT_STEPS: u64 = 20_000_000;

/// Checks all keys of a history; each must have begun absent.
#[must_use]
pub fn check(history: &[Operation]) -> Vec<Violation> {
    check_within(history, DEFAULT_STEPS)
}

/// As [`check`], with a limit of steps for each key. A search that is not done
/// within it is reported, as `undecided`: it is no proof of anything.
#[must_use]
pub fn check_within(history: &[Operation], steps: u64) -> Vec<Violation> {
    let mut keys: BTreeMap<&str, Vec<&Operation>> = BTreeMap::new();
    for operation in history {
        // A refusal had no effect and tells nothing about the state.
        if operation.outcome != Outcome::Refused {
            keys.entry(&operation.key).or_default().push(operation);
        }
    }
    keys.into_iter().filter_map(|(key, operations)| check_key(key, operations, steps).err()).collect()
}

fn check_key(key: &str, operations: Vec<&Operation>, steps: u64) -> Result<(), Violation> {
    // Each open write that nobody saw doubles the search, and mostly none had an effect.
    // An order without them is one in which they never happened.
    let fewer = without_unseen(&operations);
    if fewer.len() < operations.len() && search(key, fewer, steps).is_ok() {
        return Ok(());
    }
    search(key, operations, steps)
}

/// Of open operations only those that write a value which an answer tells of.
fn without_unseen<'a>(operations: &[&'a Operation]) -> Vec<&'a Operation> {
    let told = |operation: &&Operation| match operation.outcome {
        Outcome::Done { value, .. } => value,
        _ => None,
    };
    let seen: HashSet<u64> = operations.iter().filter_map(told).collect();
    let was_seen = |operation: &Operation| match operation.action {
        Action::Create { value } | Action::Update { value, .. } | Action::Overwrite { value } => seen.contains(&value),
        Action::Delete | Action::Read => false,
    };
    operations.iter().copied().filter(|operation| !operation.open() || was_seen(operation)).collect()
}

/// The register's state: the value, if the object is there.
type State = Option<u64>;

/// Whether the operation can be the next one in `state`; the state after it.
fn step(operation: &Operation, state: State) -> Option<State> {
    let (expected, after) = match (&operation.action, state) {
        (Action::Create { value }, None) => (Outcome::Done { value: None, revision: None }, Some(*value)),
        (Action::Create { .. }, Some(_)) => (Outcome::Present, state),
        (Action::Update { .. } | Action::Overwrite { .. } | Action::Delete | Action::Read, None) => {
            (Outcome::Absent, state)
        }
        (Action::Update { from, value }, Some(now)) if *from == now => {
            (Outcome::Done { value: None, revision: None }, Some(*value))
        }
        (Action::Update { .. }, Some(_)) => (Outcome::Conflict, state),
        (Action::Overwrite { value }, Some(_)) => (Outcome::Done { value: None, revision: None }, Some(*value)),
        (Action::Delete, Some(now)) => (Outcome::Done { value: Some(now), revision: None }, None),
        (Action::Read, Some(now)) => (Outcome::Done { value: Some(now), revision: None }, state),
    };
    let fits = match (&operation.outcome, &expected) {
        (Outcome::Unknown, _) => true,
        // What a read or a deletion answers must be the value that was there;
        // a deletion need not say it.
        (Outcome::Done { value: Some(told), .. }, Outcome::Done { value: Some(now), .. }) => told == now,
        (Outcome::Done { value: None, .. }, Outcome::Done { value: Some(_), .. }) => operation.action == Action::Delete,
        (Outcome::Done { .. }, Outcome::Done { value: None, .. }) => true,
        (told, expected) => told == expected,
    };
    fits.then_some(after)
}

/// The set of operations done, as bits.
type Done = Vec<u64>;

fn search(key: &str, mut operations: Vec<&Operation>, steps: u64) -> Result<(), Violation> {
    // Reads without an answer say nothing.
    operations.retain(|operation| !(operation.open() && operation.action == Action::Read));
    operations.sort_by_key(|operation| operation.call);
    let count = operations.len();
    let known = operations.iter().filter(|operation| !operation.open()).count();
    let back = |index: usize| if operations[index].open() { u64::MAX } else { operations[index].back };

    let mut done: Done = vec![0; count.div_ceil(64)];
    let mut seen: HashSet<(Done, State)> = HashSet::new();
    // What was chosen, with the state before it.
    let mut path: Vec<(usize, State)> = Vec::new();
    let mut state: State = None;
    let mut known_done = 0;
    // From where to look for the next candidate, and the longest prefix of
    // known operations found.
    let mut from = 0;
    let mut best = (0, Vec::new());
    let mut first_open = 0;
    for taken in 0.. {
        if known_done == known {
            return Ok(());
        }
        if taken >= steps {
            return Err(Violation::new(
                "undecided",
                format!("{key}: no verdict after {steps} steps over {count} operations"),
            ));
        }
        // An operation may be next unless another one that is not done had
        // its answer before this one was sent.
        while first_open < count && bit(&done, first_open) {
            first_open += 1;
        }
        let mut horizon = u64::MAX;
        let mut chosen = None;
        for (index, operation) in operations.iter().enumerate().skip(first_open) {
            if operation.call > horizon {
                break;
            }
            if bit(&done, index) {
                continue;
            }
            horizon = horizon.min(back(index));
            if index < from || chosen.is_some() {
                continue;
            }
            let Some(after) = step(operation, state) else { continue };
            // An open call without effect here need not have happened here.
            if operation.open() && after == state {
                continue;
            }
            set(&mut done, index, true);
            let fresh = seen.insert((done.clone(), after));
            set(&mut done, index, false);
            if fresh {
                chosen = Some((index, after));
                break;
            }
        }
        if let Some((index, after)) = chosen {
            path.push((index, state));
            set(&mut done, index, true);
            known_done += usize::from(!operations[index].open());
            state = after;
            from = 0;
            if known_done > best.0 {
                best = (known_done, path.iter().map(|(index, _)| *index).collect());
            }
        } else {
            let Some((index, before)) = path.pop() else {
                return Err(explain(key, &operations, &best.1));
            };
            set(&mut done, index, false);
            first_open = first_open.min(index);
            known_done -= usize::from(!operations[index].open());
            state = before;
            from = index + 1;
        }
    }
    Ok(())
}

fn bit(bits: &[u64], index: usize) -> bool {
    bits[index / 64] >> (index % 64) & 1 == 1
}

fn set(bits: &mut [u64], index: usize, value: bool) {
    let mask = 1 << (index % 64);
    if value {
        bits[index / 64] |= mask;
    } else {
        bits[index / 64] &= !mask;
    }
}

/// Says where the longest order found got stuck.
fn explain(key: &str, operations: &[&Operation], best: &[usize]) -> Violation {
    let left: Vec<_> = (0..operations.len())
        .filter(|index| !best.contains(index) && !operations[*index].open())
        .take(4)
        .map(|index| operations[index].describe())
        .collect();
    let end: Vec<_> = best.iter().rev().take(4).rev().map(|index| operations[*index].describe()).collect();
    Violation::new(
        "not-linearizable",
        format!(
            "{key}: {} of {} operations can be put in order, ending with [{}]; then none of [{}] fits",
            best.len(),
            operations.len(),
            end.join("; "),
            left.join("; ")
        ),
    )
}

#[cfg(test)]
mod tests;
