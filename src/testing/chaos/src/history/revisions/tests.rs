use super::*;

fn op(process: u32, key: &str, times: (u64, u64), action: Action, outcome: Outcome) -> Operation {
    Operation { process, key: key.to_owned(), call: times.0, back: times.1, action, outcome }
}

fn done(value: u64, revision: u64) -> Outcome {
    Outcome::Done { value: Some(value), revision: Some(revision) }
}

fn change(revision: u64, key: &str, value: Option<u64>) -> Change {
    Change { revision, key: key.to_owned(), value }
}

fn history() -> Vec<Operation> {
    vec![
        op(1, "a", (0, 10), Action::Create { value: 1 }, done(1, 3)),
        op(2, "b", (12, 20), Action::Create { value: 2 }, done(2, 5)),
        op(1, "a", (22, 30), Action::Update { from: 1, value: 3 }, done(3, 6)),
        op(2, "a", (32, 40), Action::Read, done(3, 6)),
        op(2, "a", (42, 50), Action::Update { from: 1, value: 9 }, Outcome::Conflict),
        op(3, "a", (44, 0), Action::Overwrite { value: 4 }, Outcome::Unknown),
        op(1, "b", (52, 60), Action::Delete, Outcome::Done { value: Some(2), revision: None }),
        op(2, "b", (62, 70), Action::Read, Outcome::Absent),
        op(2, "c", (62, 70), Action::Read, Outcome::Absent),
    ]
}

fn changes() -> Vec<Change> {
    vec![
        change(3, "a", Some(1)),
        change(5, "b", Some(2)),
        change(6, "a", Some(3)),
        change(9, "b", None),
        change(12, "a", Some(4)),
    ]
}

fn listing(call: u64, revision: u64, objects: &[(&str, u64)]) -> Listing {
    let objects = objects.iter().map(|(key, value)| ((*key).to_owned(), *value)).collect();
    Listing { process: 7, call, back: call + 5, revision, objects }
}

fn kinds(history: &[Operation], listings: &[Listing], changes: &[Change]) -> Vec<&'static str> {
    check(history, listings, changes).into_iter().map(|violation| violation.kind).collect()
}

#[test]
fn a_good_run_passes() {
    let listings =
        [listing(23, 5, &[("a", 1), ("b", 2)]), listing(41, 6, &[("a", 3), ("b", 2)]), listing(80, 12, &[("a", 4)])];
    assert_eq!(check(&history(), &listings, &changes()), []);
}

#[test]
fn each_planted_fault_has_its_name() {
    let with = |index: usize, outcome: Outcome| {
        let mut changed = history();
        changed[index].outcome = outcome;
        kinds(&changed, &[], &changes())
    };
    assert!(with(3, done(1, 3)).contains(&"stale-read"));
    assert_eq!(with(3, Outcome::Absent), ["stale-read"]);
    assert_eq!(with(2, done(3, 7)), ["wrong-revision"]);
    assert_eq!(with(0, Outcome::Refused), ["refused-write-applied"]);
    assert!(with(8, done(77, 1)).contains(&"stale-read"));

    let mut lost = changes();
    lost.remove(1);
    assert!(kinds(&history(), &[], &lost).contains(&"lost-write"));
    let mut twice = changes();
    twice.push(change(13, "a", Some(3)));
    assert!(kinds(&history(), &[], &twice).contains(&"written-twice"));
    twice[5] = change(13, "a", Some(99));
    assert_eq!(kinds(&history(), &[], &twice), ["thin-air"]);
    twice[5] = change(12, "z", None);
    assert_eq!(kinds(&history(), &[], &twice), ["revision-twice"]);

    // The revisions contradict real time.
    let mut swapped = changes();
    swapped[0].revision = 5;
    swapped[1].revision = 3;
    assert!(kinds(&history(), &[], &swapped).contains(&"out-of-order"));

    // An update from a version that was no longer there.
    let mut overtaken = changes();
    overtaken.insert(2, change(4, "a", Some(4)));
    overtaken.pop();
    assert!(kinds(&history(), &[], &overtaken).contains(&"lost-update"));
    let mut conflict = history();
    conflict[4] = op(2, "a", (10, 21), Action::Update { from: 1, value: 9 }, Outcome::Conflict);
    assert_eq!(kinds(&conflict, &[], &changes()), ["false-conflict"]);
}

#[test]
fn lists_show_one_moment_and_a_fresh_one() {
    let list = |listing: Listing| kinds(&history(), &[listing], &changes());
    assert_eq!(list(listing(41, 6, &[("a", 1), ("b", 2)])), ["torn-list"]);
    assert_eq!(list(listing(41, 6, &[("a", 3)])), ["torn-list"]);
    assert_eq!(list(listing(41, 5, &[("a", 1), ("b", 2)])), ["stale-list"]);
    assert_eq!(list(listing(41, 6, &[("a", 3), ("b", 2), ("q", 9)])), ["thin-air"]);
    let back = [listing(11, 5, &[("a", 1), ("b", 2)]), listing(18, 3, &[("a", 1)])];
    assert_eq!(kinds(&history(), &back, &changes()), ["went-back"]);
}

#[test]
fn what_a_process_sees_never_goes_back() {
    let mut seen = history();
    seen.push(op(2, "a", (45, 46), Action::Read, done(1, 3)));
    assert!(kinds(&seen, &[], &changes()).contains(&"went-back"));
}
