use std::collections::HashMap;

use barque_admin::timeline::Kind;
use barque_api::Object;
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_settings_rollout::versions::Version;
use barque_store::tables::{Schema, Table, registry};
use barque_store::{Draft, Key, Limits, Op, Replica, RequestId, Term, Txn};
use serde_json::{Value, json};

use super::batch::Batch;
use super::recorder::{Cursor, Progress};

const NOW: Timestamp = Timestamp::UNIX_EPOCH;

struct Cluster {
    replica: Replica,
    cursor: Option<Cursor>,
    requests: u128,
}

impl Cluster {
    /// With an operation from before the timeline, which is not replayed.
    fn new() -> Self {
        let mut cluster = Self { replica: Replica::new(Limits::default()), cursor: None, requests: 0 };
        cluster.write(vec![operation("key-rotation", "ann", 1, false)]);
        assert_eq!(cluster.lead(1), ["the timeline begins", "elected"]);
        cluster
    }

    fn write(&mut self, ops: Vec<Op>) {
        for op in ops {
            self.requests += 1;
            let request_id = RequestId(self.requests);
            let txn = Txn { request_id, actor_term: None, preconditions: Vec::new(), ops: vec![op] };
            assert_eq!(self.replica.apply(Term(1), &[txn]).outcomes.len(), 1);
        }
        self.replica.publish();
    }

    /// The first batch of a leader that knows only the cursor.
    fn batch(&mut self, term: u64, failovers: HashMap<String, usize>) -> Batch {
        let snapshot = self.replica.view().snapshot();
        let mut progress = Progress::resume(self.cursor, snapshot.revision(), Term(term), Some("elected"), NOW);
        assert!(progress.read(self.replica.view(), &snapshot, NOW));
        let (batch, cursor, ..) = progress.plan(&snapshot, failovers);
        self.cursor = Some(cursor);
        batch
    }

    fn lead(&mut self, term: u64) -> Vec<String> {
        self.batch(term, HashMap::new()).entries.into_iter().map(|entry| entry.text).collect()
    }
}

#[track_caller]
fn check(ops: Vec<Op>, expected: &[&str]) {
    let mut cluster = Cluster::new();
    cluster.write(ops);
    assert_eq!(cluster.lead(1), expected);
}

fn record(table: Schema, name: &str, value: Value) -> Op {
    Table::new(table).put(name, &value)
}

fn object(resource: &str, name: &str, mut value: Value) -> Op {
    value["metadata"]["name"] = json!(name);
    value["metadata"]["uid"] = json!(name);
    Op::Put(Key::new(resource, "shop", name), Draft::encode(&Object::from_value(value).unwrap()))
}

fn operation(kind: &str, user: &str, at: u64, is_cancelled: bool) -> Op {
    let entry = json!({"kind": kind, "subject": "", "user": user, "requestedAt": at, "updated": "",
                       "progress": "staging", "isCancelled": is_cancelled});
    record(registry::OPERATIONS, kind, entry)
}

fn release(revision: u64, phase: &str, message: &str) -> Op {
    let release = json!({"namespace": "shop", "name": "web", "revision": revision, "phase": phase,
                         "message": message, "user": {"name": "ann"}});
    record(registry::RELEASES, &revision.to_string(), release)
}

/// A Pod runs, is disrupted, and changes once more.
fn disrupted(name: &str, node: &str, reason: &str) -> [Op; 3] {
    [("Running", "False"), ("Running", "True"), ("Failed", "True")].map(|(phase, status)| {
        let message = format!("The node was low on resource: memory. Container {name} used too much. ");
        let conditions = json!([{"type": "DisruptionTarget", "status": status, "reason": reason, "message": message}]);
        object("pods", name, json!({"spec": {"nodeName": node}, "status": {"phase": phase, "conditions": conditions}}))
    })
}

#[test]
fn the_next_leader_neither_loses_nor_repeats_an_entry() {
    let mut cluster = Cluster::new();
    cluster.write((1..=101).map(|revision| release(revision, "Progressing", "")).collect());
    assert_eq!(cluster.lead(1).len(), 100);
    assert_eq!(cluster.lead(2), ["elected", "shop/web revision 101: applied by ann"]);
    assert!(cluster.lead(2).is_empty());
    assert!(cluster.lead(1 << Term::ELECTION_BITS)[0].contains("restored"));
}

#[test]
fn operations_name_their_users() {
    let end = |kind: &str| Table::<Value>::new(registry::OPERATIONS).delete(kind);
    let upgrade = [("ann", 1, false), ("bob", 2, false), ("eve", 2, true)];
    let upgrade = upgrade.map(|(user, at, is_cancelled)| operation("upgrade", user, at, is_cancelled));
    check(
        upgrade.into_iter().chain([end("upgrade"), end("key-rotation")]).collect(),
        &[
            "upgrade begun by ann: staging",
            "upgrade resumed by bob: staging",
            "upgrade cancelled by eve",
            "key-rotation by ann ended",
        ],
    );
    let member = |stage: &str| record(registry::MEMBERS, "4", json!({"member": "m4", "stage": stage}));
    check(["named", "member", "removed"].map(member).into(), &["member m4 was added", "member m4 was removed"]);
}

#[test]
fn a_volume_move_is_recorded_once_for_each_phase() {
    let volume = |(attempt, phase): (u64, &str)| {
        let state = json!({"id": "", "attempt": attempt, "phase": phase, "from": "n1", "fromPath": "",
                           "fromIdentity": "", "to": "n2", "toPath": "", "toHostname": ""});
        let volume = json!({"metadata": {"annotations": {"barque.dev/move": state.to_string()}},
                            "spec": {"claimRef": {"namespace": "shop", "name": "db"}}});
        object("persistentvolumes", "v", volume)
    };
    check(
        [(0, ""), (1, "Copying"), (2, "Copying"), (2, "Switched")].map(volume).into(),
        &["the move of volume shop/db from n1 to n2 began", "the move of volume shop/db from n1 to n2 ended"],
    );
}

#[test]
fn releases_are_recorded_with_their_verdicts() {
    let first = [("Progressing", ""), ("Failed", "crash"), ("RolledBack", "crash")];
    let first = first.map(|(phase, message)| release(1, phase, message));
    let removal = ["Progressing", "Healthy"].map(|phase| release(2, phase, "removal"));
    check(
        first.into_iter().chain(removal).collect(),
        &[
            "shop/web revision 1: applied by ann",
            "shop/web revision 1: failed: crash",
            "shop/web revision 1: rolled back: crash",
            "shop/web revision 2: removed by ann",
        ],
    );
    let states = [json!({}), json!({"outcome": "undone"}), json!({"outcome": "undone", "stage": "Settled"})];
    check(states.map(|state| record(registry::WORKLOAD_ROLLBACKS, "uid", state)).into(), &["undone"]);
}

#[test]
fn evictions_share_an_entry_for_each_node_and_drains_get_none() {
    let pods = [
        disrupted("a", "n1", "TerminationByKubelet"),
        disrupted("b", "n2", "DeletionByTaintManager"),
        disrupted("c", "n1", "TerminationByKubelet"),
        disrupted("d", "n3", "EvictionByEvictionAPI"),
    ];
    check(
        pods.concat(),
        &[
            "node n1: Pods were evicted (The node was low on resource: memory): shop/a, shop/c",
            "node n2: Pods were evicted (the node is down, or has a NoExecute taint): shop/b",
        ],
    );

    let mut cluster = Cluster::new();
    cluster.write(pods.concat());
    let entries = cluster.batch(1, HashMap::from([("n1".to_owned(), 10)])).entries;
    assert_eq!((entries[0].kind, entries[1].kind), (Kind::Application, Kind::Failover));
}

#[test]
fn fencing_and_moved_addresses_are_failovers() {
    let lease = |generation: u64| {
        let lease = json!({"generation": generation, "fenced": [{"namespace": "shop", "name": "db", "uid": "u"}]});
        record(registry::FENCING_LEASES, "n1", lease)
    };
    check([1, 2].map(lease).into(), &["node n1: Pods were fenced: shop/db"]);

    let holder = |id: u64| record(registry::VIRTUAL_IPS, "192.0.2.1", json!({"holder": id}));
    check(
        [1, 2].map(holder).into(),
        &["the API's virtual IP 192.0.2.1 moved from 1 to 2 (the holder stopped, was not ready, or lost its link)"],
    );

    let service = |node: &str| {
        let condition = json!({"type": barque_model::load_balancer::CONDITION, "status": "True", "reason": "VirtualIP",
                               "message": format!("192.0.2.2 held by {node} since revision 1"),
                               "lastTransitionTime": "2027-01-01T00:00:00Z"});
        object("services", "web", json!({"status": {"conditions": [condition]}}))
    };
    check(
        ["n1", "n2"].map(service).into(),
        &["node n1: LoadBalancer addresses moved: shop/web to n2 (the node is down, or no longer eligible)"],
    );
}

#[test]
fn a_withdrawn_address_is_recorded_with_its_reason() {
    let put = |key: Key, mut value: Value| {
        value["metadata"] = json!({"name": &*key.object.name, "uid": "u"});
        Op::Put(key, Draft::encode(&Object::from_value(value).unwrap()))
    };
    let node = |ready: &str| {
        let status = json!({"addresses": [{"type": "InternalIP", "address": "192.0.2.1"}],
                            "conditions": [{"type": "Ready", "status": ready}]});
        put(Key::new("nodes", "", "n1"), json!({"status": status}))
    };
    let ips = ["192.0.2.1", "192.0.2.2"];
    let [old, new] = ips.map(|ip| {
        let status = json!({"conditions": [{"reason": barque_network::balancer::NODE_ADDRESSES}],
                            "loadBalancer": {"ingress": [{"ip": ip}]}});
        object("services", "web", json!({"status": status}))
    });
    check(vec![node("True"), old.clone(), new.clone()], &[]);
    check(
        vec![node("Unknown"), old, new],
        &["node n1: LoadBalancer addresses were withdrawn (Ready is Unknown): shop/web"],
    );

    let endpoints = ips.map(|ip| {
        let subsets = json!([{"addresses": [{"ip": ip}], "ports": [{"port": 6443}]}]);
        put(Key::new("endpoints", "default", "kubernetes"), json!({"subsets": subsets}))
    });
    check(
        endpoints.into(),
        &["the API was withdrawn where a master is unfit or does not respond: 192.0.2.1 port 6443"],
    );
    let name =
        |ip: &str| record(registry::PUBLISHED_NAMES, "a", json!({"subject": {"kind": "api"}, "addresses": [ip]}));
    check(
        ips.map(name).into(),
        &["the API is no longer published at 192.0.2.1, where no live machine is listed for it"],
    );
}

#[test]
fn moves_and_preemptions_are_recorded() {
    let marks = json!({"metadata": {"labels": {"barque.dev/replaces": "u"},
                                    "annotations": {"barque.dev/move-to": "n2", "barque.dev/move-cause": "stuck"}}});
    let extra = || object("pods", "a", marks.clone());
    let [began, ended, undone] = ["began: the old Pod cannot start", "ended", "was undone"]
        .map(|what| format!("the move of a replica to n2, as Pod shop/a, {what}"));
    check(vec![extra(), object("pods", "a", json!({}))], &[&began, &ended]);
    check(vec![extra(), Op::Delete(Key::new("pods", "shop", "a"))], &[&began, &undone]);
    let mut explained = marks.clone();
    explained["metadata"]["annotations"]["barque.dev/move-undone"] = json!("the new Pod failed");
    check(
        vec![extra(), object("pods", "a", explained), Op::Delete(Key::new("pods", "shop", "a"))],
        &[&began, &format!("{undone}: the new Pod failed")],
    );
    let sets = [json!({}), json!({"metadata": {"annotations": {"barque.dev/failed-move": "it crashed"}}})];
    check(
        sets.map(|set| object("replicasets.apps", "web", set)).into(),
        &["the working Pods of shop/web are no longer moved: it crashed"],
    );

    let nodes = ["other", "barque.dev/unreliable"]
        .map(|key| object("nodes", "n1", json!({"spec": {"taints": [{"key": key}]}})));
    check(nodes.into(), &["node n1 is ranked last: it failed repeatedly, or Pods started only elsewhere"]);

    let victims = ["a", "b"].map(|name| disrupted(name, "n1", "PreemptionByScheduler"));
    check(victims.concat(), &["Pods were preempted for ones of higher priority: shop/a, shop/b"]);
}

#[test]
fn rollbacks_of_upgrades_and_settings_are_recorded_with_their_reasons() {
    let failed = json!({"kind": "upgrade", "subject": "", "user": "ann", "requestedAt": 1, "updated": "",
                        "progress": "", "isCancelled": false, "rollback": "it exited"});
    check(
        vec![operation("upgrade", "ann", 1, false), record(registry::OPERATIONS, "upgrade", failed)],
        &["upgrade begun by ann: staging", "it exited"],
    );

    let versions = [(1, "ann"), (2, "barque")].map(|(version, user)| {
        let value = Version { version, user: user.to_owned(), unconfirmed: version == 1, ..Version::default() };
        record(registry::SETTINGS, &format!("{version:020}"), json!(value))
    });
    check(
        versions.into(),
        &[
            "settings version 1 by ann changed no option",
            "settings version 2 by barque changed no option, to undo a change that its author did not confirm",
        ],
    );
}
