use barque_admin::findings::Severity;

use super::*;

fn at(second: i64) -> Timestamp {
    Timestamp::from_second(second).unwrap()
}

fn entry(second: i64, kind: Kind, text: &str) -> Entry {
    Entry::new(at(second), kind, Severity::Info, text)
}

fn store(snapshot: &mut Snapshot, entries: &[Entry]) {
    for op in append(snapshot, entries).1 {
        snapshot.stage(&op);
    }
}

#[test]
fn an_append_fails_the_precondition_of_another_from_the_same_snapshot() {
    let snapshot = Snapshot::default();
    assert_eq!(append(&snapshot, &[]), (Vec::new(), Vec::new()));
    let (_, winner) = append(&snapshot, &[entry(1, Kind::Leader, "a")]);
    let (loser, _) = append(&snapshot, &[entry(2, Kind::Problem, "b")]);
    assert_eq!(loser, [Precondition::Absent(winner[0].key().clone())]);
}

#[test]
fn a_period_has_its_entries_in_order_and_the_outages_that_reach_into_it() {
    let (mut snapshot, mut outage) = (Snapshot::default(), entry(5, Kind::Outage, "outage"));
    outage.seconds = Some(10);
    let (release, leader) = (entry(10, Kind::Release, "release"), entry(20, Kind::Leader, "leader"));
    store(&mut snapshot, &[entry(9, Kind::Leader, "early"), leader.clone(), release.clone(), outage.clone()]);
    store(&mut snapshot, &[entry(4_000_000_000, Kind::Leader, "under a wrong clock")]);
    let timeline = read(&snapshot, at(10)..=at(20));
    assert_eq!(timeline.entries, [outage, release, leader]);
    assert!(timeline.warnings.is_empty());

    snapshot.stage(&Table::new(registry::TIMELINE).put(&name(9), &"of a later version"));
    assert_eq!(read(&snapshot, at(10)..=at(20)).warnings, ["1 of the entries about the cluster cannot be decoded"]);
}

#[test]
fn teams_evict_only_their_own_entries_and_readers_are_told() {
    let mut snapshot = Snapshot::default();
    store(&mut snapshot, &[entry(0, Kind::Leader, "kept")]);
    for second in 1..=40 {
        store(&mut snapshot, &vec![entry(second, Kind::Release, &format!("a{}", "é".repeat(400))); 100]);
    }
    assert!(TEAMS.records(&snapshot).map(|record| record.weight() + OVERHEAD_BYTES).sum::<u64>() < 4 << 20);
    let all = read(&snapshot, at(0)..=at(40));
    assert_eq!((all.entries[0].text.as_str(), all.entries[1].text.len()), ("kept", 602));
    assert!(matches!(&all.warnings[..], [only] if only.contains("releases before")), "{:?}", all.warnings);
    let recent = read(&snapshot, at(40)..=at(40));
    assert_eq!((recent.entries.len(), recent.warnings.len()), (100, 0));
}

#[test]
fn the_timelines_of_releases_are_read_whole_and_continued() {
    for (_, mut snapshot) in crate::released::clusters() {
        let (cluster, teams) =
            (crate::released::values(&CLUSTER, &snapshot), crate::released::values(&TEAMS, &snapshot));
        assert_eq!((cluster[0].kind, cluster[0].text.as_str()), (Kind::Operation, "the timeline begins"));
        assert_eq!(teams[0].text, "default/shop revision 1: applied by barque-admin");
        let loss = cluster.iter().find(|it| it.text.starts_with("1 of 1 nodes are not ready")).unwrap();
        assert_eq!((loss.kind, loss.severity), (Kind::Problem, Severity::Critical));

        store(&mut snapshot, &[entry(0, Kind::Leader, "new")]);
        let all = read(&snapshot, Timestamp::MIN..=Timestamp::MAX);
        assert_eq!((all.entries.len(), all.warnings.len()), (cluster.len() + teams.len() + 1, 0));
    }
}
