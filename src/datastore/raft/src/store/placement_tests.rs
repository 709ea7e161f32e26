//! When leadership should move.

use super::*;

fn measured(millis: u64) -> Measured {
    let mean = Duration::from_millis(millis);
    Measured { last: mean, mean, age: Duration::from_secs(1) }
}

fn voter(id: u64, zone: &str) -> Facts {
    Facts {
        id: MasterId(id),
        zone: zone.to_owned(),
        witness: false,
        able: true,
        can_catch_up: true,
        reach: 3,
        isolated: false,
        cpu: CpuTime::Enough,
        sync: Some(measured(2)),
        round_trips: vec![measured(1), measured(1)],
    }
}

fn rules(zones: &[&str]) -> Placement {
    Placement { preferred_zones: zones.iter().map(|zone| (*zone).to_owned()).collect(), ..Placement::default() }
}

fn heir(leader: &Facts, others: &[Facts], zones: &[&str]) -> Option<(u64, Reason)> {
    better(leader, others, &rules(zones)).map(|(id, reason)| (id.0, reason))
}

#[test]
fn a_healthy_leader_stays() {
    let others = [voter(2, "b"), voter(3, "c")];
    assert_eq!(heir(&voter(1, "a"), &others, &[]), None);
    assert_eq!(heir(&voter(1, "a"), &others, &["a", "b"]), None);
    // Whoever is alone has nobody to hand over to.
    assert_eq!(heir(&Facts { sync: Some(measured(5_000)), ..voter(1, "a") }, &[], &["b"]), None);
}

#[test]
fn preferred_zones_are_an_order() {
    let others = [voter(2, "b"), voter(3, "c")];
    assert_eq!(heir(&voter(1, "a"), &others, &["c", "b"]), Some((3, Reason::Zone)));
    assert_eq!(heir(&voter(2, "b"), &[voter(1, "a"), voter(3, "c")], &["c", "b"]), Some((3, Reason::Zone)));
    let unable = [voter(2, "b"), Facts { able: false, ..voter(3, "c") }];
    assert_eq!(heir(&voter(1, "a"), &unable, &["c", "b"]), Some((2, Reason::Zone)));
    // A slow master is not preferred, or leadership would go to and fro.
    let slow = [Facts { sync: Some(measured(3_000)), ..voter(3, "c") }];
    assert_eq!(heir(&voter(1, "a"), &slow, &["c"]), None);
    let half_cut = [Facts { reach: 2, ..voter(3, "c") }];
    assert_eq!(heir(&voter(1, "a"), &half_cut, &["c"]), None);
}

#[test]
fn a_half_cut_leader_gives_way_to_one_that_reaches_more() {
    let leader = Facts { reach: 2, ..voter(1, "a") };
    let others = [voter(2, "b"), Facts { reach: 2, able: false, ..voter(3, "a") }];
    assert_eq!(heir(&leader, &others, &["a"]), Some((2, Reason::HalfCut)));
    // If a voter is down, nobody reaches it.
    let others = [Facts { reach: 2, ..voter(2, "b") }, Facts { able: false, reach: 0, ..voter(3, "a") }];
    assert_eq!(heir(&leader, &others, &[]), None);
}

#[test]
fn a_leader_that_a_majority_cannot_call_gives_way_to_whoever_can_be_elected() {
    let linked = |id, reach| Facts { reach, ..voter(id, "a") };
    let slow = Facts { sync: Some(measured(3_000)), ..linked(2, 2) };
    let out_of_reach = Facts { able: false, ..linked(3, 2) };
    assert_eq!(heir(&linked(1, 1), &[slow, out_of_reach.clone()], &[]), Some((2, Reason::HalfCut)));
    assert_eq!(heir(&linked(1, 1), &[linked(2, 2), linked(3, 2), linked(4, 1), linked(5, 1)], &[]), None);

    let witness = |reach| Facts { witness: true, ..linked(2, reach) };
    assert_eq!(heir(&linked(1, 1), &[witness(2), out_of_reach.clone()], &[]), Some((2, Reason::HalfCut)));
    // The witness would keep the leadership, or give it back.
    let far_behind = Facts { can_catch_up: false, ..out_of_reach.clone() };
    assert_eq!(heir(&linked(1, 1), &[witness(2), far_behind], &[]), None);
    assert_eq!(heir(&linked(1, 2), &[witness(3), out_of_reach], &[]), None);
}

#[test]
fn a_leader_that_is_isolated_from_the_nodes_gives_way_and_does_not_return() {
    let isolated = |id, zone: &str| Facts { isolated: true, ..voter(id, zone) };
    assert_eq!(heir(&isolated(1, "a"), &[isolated(2, "a"), voter(3, "c")], &["a"]), Some((3, Reason::Isolated)));
    assert_eq!(heir(&isolated(1, "a"), &[isolated(2, "b"), isolated(3, "c")], &[]), None);
    let slow = Facts { reach: 2, sync: Some(measured(1_500)), ..voter(3, "c") };
    assert_eq!(heir(&slow, &[isolated(1, "a")], &["a"]), None);
    // An isolated leader still serves relayed sessions, and a witness none.
    let witness = Facts { witness: true, ..voter(3, "c") };
    assert_eq!(heir(&witness, &[isolated(1, "a")], &[]), Some((1, Reason::Witness)));
}

#[test]
fn a_slow_disk_or_network_gives_way_only_to_a_clearly_faster_one() {
    let slow = Facts { sync: Some(measured(1_500)), ..voter(1, "a") };
    assert_eq!(heir(&slow, &[voter(2, "b")], &["a"]), Some((2, Reason::SlowDisk)));
    let similar = Facts { sync: Some(measured(800)), ..voter(2, "b") };
    assert_eq!(heir(&slow, &[similar], &[]), None);
    let unknown = Facts { sync: None, ..voter(2, "b") };
    assert_eq!(heir(&slow, &[unknown], &[]), None);
    let old = Facts { sync: Some(Measured { age: Duration::from_mins(5), ..measured(1_500) }), ..voter(1, "a") };
    assert_eq!(heir(&old, &[voter(2, "b")], &[]), None);

    let far = Facts { round_trips: vec![measured(1_800), measured(1_900)], ..voter(1, "a") };
    let near = Facts { round_trips: vec![measured(1_800), measured(1)], ..voter(2, "b") };
    assert_eq!(heir(&far, std::slice::from_ref(&near), &[]), Some((2, Reason::SlowPeers)));
    // One slow peer of two does not matter: the other makes the majority.
    assert_eq!(heir(&near, &[voter(3, "c")], &[]), None);
}

#[test]
fn only_a_low_cpu_limit_moves_leadership_and_no_zone_brings_it_back() {
    use CpuTime::{Enough, Limited, Short, Unknown};
    for (own, other, zone, expected) in [
        (Limited, Enough, "a", Some(Reason::CpuLimit)),
        (Limited, Short, "a", None),
        (Limited, Unknown, "a", None),
        (Short, Enough, "a", None),
        (Enough, Short, "b", None),
        (Enough, Unknown, "b", Some(Reason::Zone)),
    ] {
        let (leader, others) = (Facts { cpu: own, ..voter(1, "a") }, [Facts { cpu: other, ..voter(2, "b") }]);
        assert_eq!(heir(&leader, &others, &[zone]).map(|(_, reason)| reason), expected, "{own:?} {other:?}");
    }
}

#[test]
fn a_witness_never_leads_and_never_inherits() {
    let witness = Facts { witness: true, ..voter(3, "c") };
    assert_eq!(heir(&witness, &[voter(1, "a"), voter(2, "b")], &["b"]), Some((2, Reason::Witness)));
    let slow = Facts { sync: Some(measured(3_000)), ..voter(1, "a") };
    assert_eq!(heir(&witness, &[slow], &[]), Some((1, Reason::Witness)));
    assert_eq!(heir(&witness, &[Facts { able: false, ..voter(1, "a") }], &[]), None);
    assert_eq!(heir(&voter(1, "a"), &[witness], &["c"]), None);
}
