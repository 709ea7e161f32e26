use super::*;

fn change(revision: u64, key: &str, value: Option<u64>) -> Change {
    Change { revision, key: key.to_owned(), value }
}

fn event(kind: Kind, key: &str, value: u64, revision: u64) -> Event {
    Event { kind, key: key.to_owned(), value, revision }
}

fn watcher(segments: &[(u64, &[Event])]) -> Watcher {
    let segments =
        segments.iter().map(|(from, events)| Segment { from: *from, master: "m1".to_owned(), events: events.to_vec() });
    Watcher { process: 1, segments: segments.collect() }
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

const ALL: Filter<'static> = &|_, _| true;

fn kinds(watcher: &Watcher, filter: Filter<'_>) -> Vec<&'static str> {
    check(watcher, &changes(), filter).into_iter().map(|violation| violation.kind).collect()
}

fn perfect() -> Vec<Event> {
    vec![
        event(Kind::Added, "a", 1, 3),
        event(Kind::Added, "b", 2, 5),
        event(Kind::Modified, "a", 3, 6),
        event(Kind::Deleted, "b", 2, 9),
        event(Kind::Modified, "a", 4, 12),
    ]
}

#[test]
fn a_perfect_watcher_passes() {
    assert_eq!(kinds(&watcher(&[(0, &perfect())]), ALL), [""; 0]);
    assert_eq!(kinds(&watcher(&[(5, &perfect()[2..])]), ALL), [""; 0]);
    assert_eq!(kinds(&watcher(&[(0, &perfect()[..2]), (5, &perfect()[2..])]), ALL), [""; 0], "resumed");
    let mut marked = perfect();
    marked.insert(3, event(Kind::Bookmark, "", 0, 8));
    assert_eq!(kinds(&watcher(&[(0, &marked[..4]), (8, &marked[4..])]), ALL), [""; 0], "resumed at a bookmark");
}

#[test]
fn a_selector_turns_changes_into_comings_and_goings() {
    let odd: Filter<'_> = &|_, value| value % 2 == 1;
    let seen = [event(Kind::Added, "a", 1, 3), event(Kind::Modified, "a", 3, 6), event(Kind::Deleted, "a", 3, 12)];
    assert_eq!(kinds(&watcher(&[(0, &seen)]), odd), [""; 0]);
    let mut foreign = seen.to_vec();
    foreign.insert(1, event(Kind::Added, "b", 2, 5));
    assert_eq!(kinds(&watcher(&[(0, &foreign)]), odd), ["filtered"]);
}

#[test]
fn each_planted_fault_has_its_name() {
    let plant = |at: usize, what: Option<Event>| {
        let mut events = perfect();
        match what {
            Some(event) => events[at] = event,
            None => {
                events.remove(at);
            }
        }
        kinds(&watcher(&[(0, &events)]), ALL)
    };
    assert_eq!(plant(2, None), ["reliable"]);
    assert_eq!(plant(2, Some(event(Kind::Added, "a", 3, 6))), ["flagged"]);
    assert_eq!(plant(3, Some(event(Kind::Deleted, "b", 7, 9))), ["previous"]);
    assert_eq!(plant(2, Some(event(Kind::Modified, "a", 8, 6))), ["atomic"]);
    assert_eq!(plant(2, Some(event(Kind::Modified, "a", 3, 7))), ["reliable", "atomic"]);

    let mut twice = perfect();
    twice.insert(3, event(Kind::Modified, "a", 3, 6));
    assert_eq!(kinds(&watcher(&[(0, &twice)]), ALL), ["unique"]);
    let mut swapped = perfect();
    swapped.swap(1, 2);
    let found = kinds(&watcher(&[(0, &swapped)]), ALL);
    assert!(found.contains(&"ordered"), "{found:?}");

    let mut early = perfect();
    early.insert(2, event(Kind::Bookmark, "", 0, 7));
    let found = kinds(&watcher(&[(0, &early)]), ALL);
    assert!(found.contains(&"reliable"), "a bookmark that promises too much: {found:?}");
    early[2] = event(Kind::Bookmark, "", 0, 4);
    assert_eq!(kinds(&watcher(&[(0, &early)]), ALL), ["bookmarkable"]);

    let resumed = |from: u64, events: &[Event]| kinds(&watcher(&[(0, &perfect()[..2]), (from, events)]), ALL);
    assert_eq!(resumed(5, &perfect()[3..]), ["resumable"], "an event was lost between two masters");
    assert_eq!(resumed(5, &perfect()[1..]), ["resumable"], "one came again");
    assert_eq!(resumed(6, &perfect()[3..]), ["resumable"], "the watcher itself asked for too little");
    assert_eq!(resumed(5, &[&perfect()[2..3], &perfect()[4..]].concat()), ["reliable"], "lost later on");
}
