//! A second verdict on register histories, from the `porcupine-rs` checker.
//!
//! The model deliberately shares no code with `barque_chaos::history::register`: a mistake
//! in one must not hide a violation from both.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use barque_chaos::history::{Action, Operation, Outcome, Violation};
use porcupine_rs::{CheckResult, Model};

use crate::failure::violation;

/// The violation for a key that has no linearization.
pub const ILLEGAL: &str = "porcupine-illegal";
/// For one search at the end of a run.
pub const TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Debug, Clone)]
struct Register;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum State {
    Absent,
    Holds(u64),
    Ended,
}

#[derive(Debug, Clone)]
enum Step {
    Call(Action, Outcome),
    /// Follows every response. Porcupine has to place all operations, so the
    /// indeterminate writes that never took effect go after this one.
    End,
}

/// The state after an action, if its precondition holds.
fn apply(action: &Action, state: State) -> Option<State> {
    match (action, state) {
        (Action::Create { value }, State::Absent) => Some(State::Holds(*value)),
        (Action::Overwrite { value }, State::Holds(_)) => Some(State::Holds(*value)),
        (Action::Update { from, value }, State::Holds(held)) if *from == held => Some(State::Holds(*value)),
        (Action::Delete, State::Holds(_)) => Some(State::Absent),
        (Action::Read, State::Holds(_)) => Some(state),
        _ => None,
    }
}

impl Model for Register {
    type State = State;
    type Op = Step;
    type Metadata = ();

    fn init() -> State {
        State::Absent
    }

    fn step(state: &State, op: &Step) -> (bool, State) {
        let Step::Call(action, outcome) = op else { return (true, State::Ended) };
        let applied = apply(action, *state);
        let legal = match (action, outcome) {
            (_, Outcome::Unknown) => applied.is_some() || *state == State::Ended,
            (Action::Read | Action::Delete, Outcome::Done { value: Some(value), .. }) => *state == State::Holds(*value),
            (Action::Read, Outcome::Done { .. }) | (Action::Create { .. }, Outcome::Absent) => false,
            (_, Outcome::Done { .. }) => applied.is_some(),
            (_, Outcome::Absent) => *state == State::Absent,
            (Action::Create { .. }, Outcome::Present) | (Action::Update { .. }, Outcome::Conflict) => {
                *state != State::Absent && applied.is_none()
            }
            _ => false,
        };
        (legal, applied.unwrap_or(*state))
    }
}

/// Checks every key; each starts absent. A search that times out is reported as
/// `undecided`.
pub fn check(history: &[Operation], timeout: Duration) -> Vec<Violation> {
    let mut keys: BTreeMap<&str, Vec<&Operation>> = BTreeMap::new();
    for operation in history.iter().filter(|operation| operation.outcome != Outcome::Refused) {
        keys.entry(&operation.key).or_default().push(operation);
    }
    let mut found = Vec::new();
    for (key, operations) in keys {
        let (kind, what) = match check_key(&operations, timeout) {
            CheckResult::Ok => continue,
            CheckResult::Illegal => (ILLEGAL, "found no linearization of"),
            CheckResult::Unknown => ("undecided", "timed out on"),
        };
        found.push(violation(kind, format!("{key}: Porcupine {what} {} operations", operations.len())));
    }
    found
}

/// The search is exponential in indeterminate writes, and most had no effect. It
/// therefore starts without them: a linearization that omits some is also one of
/// the whole history. Only the search with all of them can reject.
fn check_key(operations: &[&Operation], timeout: Duration) -> CheckResult {
    let observed: BTreeSet<u64> = operations
        .iter()
        .filter_map(|operation| match operation.outcome {
            Outcome::Done { value, .. } => value,
            _ => None,
        })
        .collect();
    let mut rounds: [Vec<&Operation>; 3] = Default::default();
    let [certain, deletions, unobserved] = &mut rounds;
    for &operation in operations {
        match operation.written() {
            _ if !operation.open() => certain.push(operation),
            Some(Some(value)) if observed.contains(&value) => certain.push(operation),
            Some(Some(_)) => unobserved.push(operation),
            Some(None) => deletions.push(operation),
            None => {}
        }
    }
    let mut history = vec![timed(Step::End, i64::MAX, i64::MAX)];
    let mut result = CheckResult::Ok;
    for round in rounds.iter().filter(|round| !round.is_empty()) {
        history.extend(round.iter().map(|operation| {
            let back = if operation.open() { i64::MAX } else { operation.back as i64 };
            timed(Step::Call(operation.action.clone(), operation.outcome.clone()), operation.call as i64, back)
        }));
        // Not the `_info` variant: in version 0.3 it reports a timeout as `Illegal`.
        result = porcupine_rs::check_operations_timeout(&history, timeout);
        if result == CheckResult::Ok {
            break;
        }
    }
    result
}

fn timed(op: Step, call_time: i64, return_time: i64) -> porcupine_rs::Operation<Register> {
    porcupine_rs::Operation { client_id: None, call_time, return_time, op, metadata: None }
}

#[cfg(test)]
mod tests;
