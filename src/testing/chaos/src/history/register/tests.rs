use proptest::prelude::*;

use super::*;

fn op(process: u32, call: u64, back: u64, action: Action, outcome: Outcome) -> Operation {
    Operation { process, key: "k".to_owned(), call, back, action, outcome }
}

fn done(value: Option<u64>) -> Outcome {
    Outcome::Done { value, revision: None }
}

fn create(call: u64, back: u64, value: u64) -> Operation {
    op(1, call, back, Action::Create { value }, done(None))
}

fn read(call: u64, back: u64, value: Option<u64>) -> Operation {
    op(2, call, back, Action::Read, value.map_or(Outcome::Absent, |value| done(Some(value))))
}

fn update(call: u64, back: u64, from: u64, value: u64) -> Operation {
    op(3, call, back, Action::Update { from, value }, done(None))
}

#[test]
fn a_sequential_history_is_fine() {
    let history = [
        read(0, 1, None),
        create(2, 3, 1),
        read(4, 5, Some(1)),
        update(6, 7, 1, 2),
        op(1, 8, 9, Action::Update { from: 1, value: 3 }, Outcome::Conflict),
        op(1, 10, 11, Action::Create { value: 4 }, Outcome::Present),
        op(1, 12, 13, Action::Overwrite { value: 5 }, done(None)),
        op(1, 14, 15, Action::Delete, done(Some(5))),
        read(16, 17, None),
        op(1, 18, 19, Action::Delete, Outcome::Absent),
    ];
    assert_eq!(check(&history), []);
}

#[test]
fn concurrent_calls_may_take_either_order() {
    assert_eq!(check(&[create(0, 10, 1), read(1, 2, None), read(3, 4, Some(1))]), []);
    assert_eq!(check(&[create(0, 10, 1), read(1, 9, Some(1)), read(2, 8, None)]), []);
}

#[test]
fn stale_reads_are_found() {
    let found = check(&[create(0, 1, 1), update(2, 3, 1, 2), read(4, 5, Some(1))]);
    assert_eq!(found[0].kind, "not-linearizable", "{found:?}");
    assert!(found[0].detail.contains("2 of 3"), "{found:?}");
    // Two readers that see a change in opposite orders.
    assert_eq!(check(&[create(0, 20, 1), read(1, 2, Some(1)), read(3, 4, None)]).len(), 1);
}

#[test]
fn lost_and_doubled_updates_are_found() {
    assert_eq!(check(&[create(0, 1, 1), update(2, 9, 1, 2), update(3, 8, 1, 3)]).len(), 1, "both from one version");
    assert_eq!(check(&[create(0, 1, 1), create(2, 3, 2)]).len(), 1, "created twice");
    assert_eq!(check(&[create(0, 1, 1), op(1, 2, 3, Action::Delete, done(Some(7)))]).len(), 1, "deleted another one");
    assert_eq!(check(&[read(0, 1, Some(4))]).len(), 1, "out of thin air");
}

#[test]
fn open_writes_may_or_may_not_have_happened() {
    let open = op(9, 2, 0, Action::Update { from: 1, value: 2 }, Outcome::Unknown);
    for after in [1, 2] {
        assert_eq!(check(&[create(0, 1, 1), open.clone(), read(50, 60, Some(after))]), []);
    }
    // Late, but not twice and not undone.
    assert_eq!(check(&[create(0, 1, 1), open.clone(), read(3, 4, Some(1)), read(50, 60, Some(2))]), []);
    assert_eq!(check(&[create(0, 1, 1), open, read(3, 4, Some(2)), read(50, 60, Some(1))]).len(), 1);
    // Not before it was sent.
    let late = op(9, 10, 0, Action::Create { value: 3 }, Outcome::Unknown);
    assert_eq!(check(&[late, read(1, 2, Some(3))]).len(), 1);
}

#[test]
fn refusals_say_nothing() {
    assert_eq!(check(&[op(1, 0, 1, Action::Create { value: 1 }, Outcome::Refused), read(2, 3, None)]), []);
    assert_eq!(check(&[op(1, 0, 1, Action::Create { value: 1 }, Outcome::Refused), read(2, 3, Some(1))]).len(), 1);
}

/// Keeps out runs without a verdict because a master failed many writes in a row.
#[test]
fn open_writes_that_nobody_saw_do_not_exhaust_the_search() {
    let mut history = vec![create(0, 1, 1), read(100, 101, Some(1))];
    history.extend((2..42).map(|value| op(9, value, 0, Action::Overwrite { value }, Outcome::Unknown)));
    assert_eq!(check_within(&history, 1_000), []);
    // One of them may still be the reason of a conflict.
    history.truncate(3);
    history.push(op(1, 102, 103, Action::Update { from: 1, value: 50 }, Outcome::Conflict));
    assert_eq!(check_within(&history, 1_000), []);
}

#[test]
fn the_limit_is_no_verdict() {
    let found = check_within(&[create(0, 1, 1), read(2, 3, Some(1))], 1);
    assert_eq!(found[0].kind, "undecided");
}

/// A generated run of a true register: each operation takes effect at a
/// moment between its call and its answer.
fn true_histories() -> impl Strategy<Value = Vec<Operation>> {
    prop::collection::vec((0_u8..6, 0_u64..40, 0_u64..40, prop::bool::weighted(0.08)), 1..60).prop_map(|plan| {
        let mut state = None;
        let mut history = Vec::new();
        for (number, (what, before, after, lost)) in plan.into_iter().enumerate() {
            let at = 1_000 + number as u64 * 10;
            let value = number as u64 + 1;
            let action = match what {
                0 | 1 => Action::Create { value },
                2 => Action::Update { from: state.unwrap_or(0), value },
                3 => Action::Overwrite { value },
                4 => Action::Delete,
                _ => Action::Read,
            };
            let (outcome, then) = match (&action, state) {
                (Action::Create { value }, None) => (done(None), Some(*value)),
                (Action::Create { .. }, Some(_)) => (Outcome::Present, state),
                (_, None) => (Outcome::Absent, None),
                (Action::Update { value, .. } | Action::Overwrite { value }, Some(_)) => (done(None), Some(*value)),
                (Action::Delete, Some(now)) => (done(Some(now)), None),
                (Action::Read, Some(now)) => (done(Some(now)), state),
            };
            state = then;
            let outcome = if lost { Outcome::Unknown } else { outcome };
            history.push(op(number as u32, at - before, at + after, action, outcome));
        }
        history
    })
}

proptest! {
    #[test]
    fn true_registers_pass(history in true_histories()) {
        prop_assert_eq!(check(&history), []);
    }

    /// A read that is answered with a value that was overwritten before it was
    /// sent is always found.
    #[test]
    fn planted_stale_reads_are_found(history in true_histories()) {
        let mut planted = history.clone();
        planted.push(op(900, 100_000, 100_001, Action::Create { value: 5_000 }, Outcome::Unknown));
        planted.push(op(901, 200_000, 200_001, Action::Overwrite { value: 5_001 }, done(None)));
        planted.push(op(902, 200_010, 200_011, Action::Overwrite { value: 5_002 }, done(None)));
        planted.push(op(903, 200_020, 200_021, Action::Read, done(Some(5_001))));
        prop_assert_eq!(check(&planted).len(), 1);
    }
}
