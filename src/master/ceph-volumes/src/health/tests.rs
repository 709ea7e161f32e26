//! From Ceph's output to findings and verdicts. `one-host.json` is abridged output of Ceph 16.

use std::collections::BTreeSet;

use barque_admin::findings::{Area, Health};
use barque_store::{Snapshot, Term};
use serde::Deserialize as _;
use serde_json::{Value, json};

use super::output::{Maps, Status};
use super::record::{NAME, OBSERVATIONS, Observation};
use super::{Machines, Outlook, Verdict};

const PG_STATE: &str = "/status/pgmap/pgs_by_state/0/state_name";
const FLAGS: &str = "/osd/pools/0/flags_names";

fn one_host() -> Value {
    serde_json::from_str(include_str!("one-host.json")).unwrap()
}

/// Healthy. The host `hN` at 192.0.2.N has a monitor and the OSDs N and N + 3.
fn three_hosts(changes: &[(&str, Value)]) -> Value {
    let at = |n: i32| json!({"addrvec": [{"addr": format!("192.0.2.{}:3300", n % 3)}]});
    let item = |id: i32| json!({"id": id, "weight": 65_536});
    let hosts = (0..3).map(|n: i32| json!({"id": -2 - n, "type_name": "host", "items": [item(n), item(n + 3)]}));
    let root = json!({"id": -1, "type_name": "root", "items": [item(-2), item(-3), item(-4)]});
    let base: [(&str, Value); 8] = [
        ("/status/health/checks", json!({})),
        ("/status/quorum_names", json!(["0", "1", "2"])),
        ("/mon/mons", (0..3).map(|n: i32| json!({"name": n.to_string(), "public_addrs": at(n)})).collect()),
        ("/osd/osds", (0..6).map(|n: i32| json!({"osd": n, "up": 1, "in": 1, "public_addrs": at(n)})).collect()),
        ("/osd/pools/0/size", json!(3)),
        ("/osd/pools/0/min_size", json!(2)),
        ("/crush/buckets", hosts.chain([root]).collect()),
        ("/hosts", json!({"mon": {"h2": ["2"]}, "osd": {"h2": [2, 5]}})),
    ];
    let mut output = one_host();
    for (path, value) in base.iter().chain(changes) {
        output.pointer_mut(path).unwrap().clone_from(value);
    }
    output
}

/// Recorded in term 1. The machines `a` and `b` match by address, and `c` by host name.
fn outlook(output: &Value, term: Option<u64>) -> Outlook {
    let state = Maps::deserialize(output).unwrap().state(&Status::deserialize(&output["status"]).unwrap());
    let mut snapshot = Snapshot::default();
    snapshot.stage(&OBSERVATIONS.put(NAME, &Observation { term: Term(1), outcome: Ok(state) }));
    let mut machines = Machines::default();
    machines.add("a", ["192.0.2.0"]);
    machines.add("b", ["192.0.2.1:7443"]);
    machines.add("c", ["198.51.100.2", "H2.example.com"]);
    Outlook::new(&snapshot, term.map(Term), &["[2001:db8::1]:3300".to_owned()], "rbd", machines)
}

fn health(output: &Value, term: Option<u64>) -> Health {
    let mut health = Health::default();
    outlook(output, term).add_to(&mut health);
    health
}

#[test]
fn each_problem_has_its_code() {
    let checks = |muted: bool| json!({"X": {"severity": "HEALTH_ERR", "summary": {"message": "x"}, "muted": muted}});
    for (path, value, expected) in [
        ("/status/health/checks", checks(true), ""),
        ("/status/health/checks", checks(false), "CephUnhealthy critical"),
        (PG_STATE, json!("undersized+degraded+peered"), "CephDataUnavailable critical"),
        (PG_STATE, json!("stale+active+clean"), "CephDataUnavailable critical"),
        (FLAGS, json!("hashpspool,nearfull"), "CephNearFull warning"),
        (FLAGS, json!("hashpspool,full,full_quota"), "CephFull critical"),
        ("/osd/pools/0/pool_name", json!("other"), "CephPoolMissing critical"),
        ("/osd/pools/0/min_size", json!(1), "CephCopiesLow warning"),
    ] {
        let found = health(&three_hosts(&[(path, value)]), Some(1)).findings;
        let found: Vec<String> = found.iter().map(|it| format!("{} {}", it.code, it.severity)).collect();
        assert_eq!(found.join(", "), expected, "{path}");
    }
}

#[test]
fn a_record_that_nobody_keeps_current_is_not_healthy() {
    for term in [None, Some(2)] {
        assert_eq!(health(&three_hosts(&[]), term).findings[0].code, "NotChecked");
        assert!(matches!(outlook(&three_hosts(&[]), term).judge("rbd", &BTreeSet::new()), Verdict::Unknown(_)));
    }
}

#[test]
fn a_loss_is_judged_by_the_quorum_and_the_worst_placement() {
    let (down, out) = (("/osd/osds/0/up", json!(0)), ("/osd/osds/0/in", json!(0)));
    for (changes, lost, expected) in [
        (vec![], "a", "Survives"),
        (vec![], "b c", "1 of 3 monitors"),
        (vec![("/status/quorum_names", json!(["1", "2"]))], "c", "1 of 3 monitors"),
        (vec![down.clone()], "a", "Survives"),
        (vec![down.clone()], "c", "1 of 3 copies"),
        (vec![down, out.clone()], "c", "Survives"),
        (vec![out, ("/osd/osds/3/in", json!(0))], "c", "1 of 3 copies"),
        (vec![("/osd/pools/0/size", json!(2))], "a", "1 of 2 copies"),
        (vec![("/crush/rules/0/steps/1/type", json!("osd"))], "a", "1 of 3 copies"),
        (vec![("/crush/rules/0/steps/1/num", json!(2))], "a", "Unknown"),
        (vec![(PG_STATE, json!("active+recovering+degraded"))], "a", "Unknown"),
        (vec![(PG_STATE, json!("active+recovering+degraded"))], "other", "Survives"),
        (vec![("/status/mgrmap/available", json!(false))], "a", "Unknown"),
        (vec![(FLAGS, json!("full"))], "other", "is full"),
    ] {
        let verdict = outlook(&three_hosts(&changes), Some(1)).judge("rbd", &lost.split(' ').collect());
        assert!(format!("{verdict:?}").contains(expected), "{changes:?} without {lost}: {verdict:?}");
    }
}

#[test]
fn one_line_states_the_copies() {
    for (output, expected) in [
        (one_host(), "1 copy and needs 1; Ceph's hosts outside this cluster are assumed to stay up: vm"),
        (three_hosts(&[]), "3 copies, one per host, and needs 2; it survives the loss of any one"),
        (three_hosts(&[(FLAGS, json!("full"))]), "needs 2; the Ceph pool rbd is full"),
        (three_hosts(&[("/osd/osds/0/up", json!(0))]), "it stops without any one of these machines: b, c"),
    ] {
        let summary = health(&output, Some(1)).summary;
        assert!(summary[&Area::Storage].contains(expected), "{summary:?}");
    }
}

#[test]
fn a_volume_is_recognized_by_a_monitor() {
    let outlook = outlook(&three_hosts(&[]), Some(1));
    for (monitor, pool) in [("192.0.2.1:6789", Some("rbd")), ("2001:db8::1", Some("rbd")), ("192.0.2.9", None)] {
        assert_eq!(outlook.pool_of(&json!({"monitors": [monitor]})), pool, "{monitor}");
    }
}

#[test]
fn the_observation_of_a_release_is_read_whole() {
    for (_, snapshot) in crate::released::clusters() {
        assert!(OBSERVATIONS.record(&snapshot, NAME).is_some());
        let state = crate::released::values(&OBSERVATIONS, &snapshot).remove(0).outcome.unwrap();
        assert!(state.checks.iter().any(|it| it.code == "POOL_NO_REDUNDANCY" && !it.is_error));
        assert_eq!((state.monitors[0].is_up, state.osds[0].daemon.host.as_deref()), (true, Some("fixture")));
        let pool = &state.pools["rbd"];
        assert_eq!((pool.size, pool.min_size, pool.spread.as_ref().unwrap().kind.as_str()), (1, 1, "host"));
    }
}
