//! Porcupine on planted anomalies, and against our own checker.

use barque_chaos::history::register;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::*;

fn op(call: u64, back: u64, action: Action, outcome: Outcome) -> Operation {
    Operation { process: 0, key: "k".to_owned(), call, back, action, outcome }
}

fn done(value: u64) -> Outcome {
    Outcome::Done { value: Some(value), revision: None }
}

fn read(at: u64, value: u64) -> Operation {
    op(at, at + 1, Action::Read, done(value))
}

fn update(at: u64, value: u64, outcome: Outcome) -> Operation {
    op(at, at + 1, Action::Update { from: 1, value }, outcome)
}

/// The kinds of violations in a history that follows the creation of value 1.
fn verdict(mut history: Vec<Operation>, timeout: Duration) -> Vec<&'static str> {
    history.push(op(0, 1, Action::Create { value: 1 }, done(1)));
    check(&history, timeout).iter().map(|violation| violation.kind).collect()
}

#[test]
fn planted_anomalies_are_rejected() {
    let cases = [
        ("stale read", vec![update(2, 2, done(2)), read(4, 1)]),
        ("lost write", vec![op(2, 3, Action::Read, Outcome::Absent)]),
        ("lost update", vec![update(2, 2, done(2)), update(2, 3, done(3))]),
        ("created twice", vec![op(2, 3, Action::Create { value: 2 }, done(2))]),
        ("value never written", vec![read(2, 7)]),
        ("false conflict", vec![update(2, 2, Outcome::Conflict)]),
        ("refused write applied", vec![update(2, 2, Outcome::Refused), read(4, 2)]),
        ("indeterminate write undone", vec![update(2, 2, Outcome::Unknown), read(4, 2), read(6, 1)]),
        ("read from the future", vec![read(2, 2), update(4, 2, Outcome::Unknown)]),
        ("deleted object returns", vec![op(2, 3, Action::Delete, done(1)), read(4, 1)]),
    ];
    for (name, history) in cases {
        assert_eq!(verdict(history, TIMEOUT), [ILLEGAL], "{name}");
    }
}

#[test]
fn unobserved_writes_do_not_exhaust_the_search_and_a_timeout_is_no_verdict() {
    let ending_with = |value| -> Vec<Operation> {
        let open = (2..60).map(|value| op(value, 0, Action::Overwrite { value }, Outcome::Unknown));
        open.chain([read(100, value)]).collect()
    };
    assert_eq!(verdict(ending_with(1), TIMEOUT), [""; 0]);
    assert_eq!(verdict(ending_with(99), Duration::from_millis(50)), ["undecided"]);
}

/// Overlapping calls to a correct register, some of whose requests or responses
/// are lost.
fn linearizable(random: &mut StdRng) -> Vec<Operation> {
    let mut held: Option<u64> = None;
    let mut history = Vec::new();
    for value in 1..random.random_range(2..40_u64) {
        let action = match random.random_range(0..8) {
            0 | 1 => Action::Create { value },
            2 => Action::Update { from: held.unwrap_or(0), value },
            3 => Action::Update { from: random.random_range(0..value), value },
            4 => Action::Overwrite { value },
            5 => Action::Delete,
            _ => Action::Read,
        };
        let (outcome, after) = match (&action, held) {
            (Action::Create { .. }, None) => (done(value), Some(value)),
            (Action::Create { .. }, Some(_)) => (Outcome::Present, held),
            (_, None) => (Outcome::Absent, None),
            (Action::Update { from, .. }, Some(now)) if *from != now => (Outcome::Conflict, held),
            (Action::Update { .. } | Action::Overwrite { .. }, _) => (done(value), Some(value)),
            (Action::Delete, _) => (Outcome::Done { value: None, revision: None }, None),
            (Action::Read, Some(now)) => (done(now), held),
        };
        let (outcome, after) = match random.random_range(0..15) {
            0 => (Outcome::Unknown, after),
            1 => (Outcome::Unknown, held),
            2 => (Outcome::Refused, held),
            _ => (outcome, after),
        };
        held = after;
        // Coarse times, so that many coincide.
        let at = 10 + 2 * value;
        history.push(op(at - random.random_range(0..6), at + random.random_range(0..6), action, outcome));
    }
    history
}

#[test]
fn both_checkers_agree_on_seeded_histories() {
    const SEEDS: u64 = 500;
    let mut rejected = 0;
    for seed in 0..SEEDS {
        let mut random = StdRng::seed_from_u64(seed);
        let mut history = linearizable(&mut random);
        assert_eq!(check(&history, TIMEOUT), [], "seed {seed}");
        assert_eq!(register::check(&history), [], "seed {seed}");

        let (one, other) = (random.random_range(0..history.len()), random.random_range(0..history.len()));
        let Operation { call, back, outcome, .. } = history[other].clone();
        if random.random_bool(0.5) {
            history[one].outcome = outcome;
        } else {
            (history[one].call, history[one].back) = (call, back);
        }
        let [ours, theirs] =
            [register::check(&history), check(&history, TIMEOUT)].map(|found| found.first().map(|first| first.kind));
        match (ours, theirs) {
            (None, None) => {}
            (Some("not-linearizable"), Some(ILLEGAL)) => rejected += 1,
            verdicts => panic!("seed {seed}: {verdicts:?} for {history:#?}"),
        }
    }
    assert!((SEEDS / 10..SEEDS * 9 / 10).contains(&rejected), "both verdicts must occur: {rejected} rejected");
}
