//! How far each kind of write goes.

use std::time::Duration;

use barque_model::Object;
use barque_store::{MemoryStore, RequestId, Store, Term};
use serde_json::{Value, json};

use super::*;

const QUOTA: u64 = 100 << 20;
const CLIENT: Option<Term> = None;
const CONTROLLER: Option<Term> = Some(Term(1));
const TIME: &str = "2026-01-01T00:00:30Z";

fn put(resource: &str, object: Value) -> Op {
    Op::Put(Key::new(resource, "", "a"), Draft::encode(&Object::from_value(object).unwrap()))
}

fn delete(resource: &str) -> Op {
    Op::Delete(Key::new(resource, "", "a"))
}

fn live(resource: &str, status_bytes: usize) -> Op {
    put(resource, json!({"status": "x".repeat(status_bytes)}))
}

fn terminating(time: &str, finalizers: &[&str], status_bytes: usize) -> Op {
    let metadata = json!({"deletionTimestamp": time, "finalizers": finalizers});
    put("pods", json!({"metadata": metadata, "status": "x".repeat(status_bytes)}))
}

/// The highest usage and the lowest disk reserve, in percent, at which `ops` are accepted.
async fn limits(actor_term: Option<Term>, existing: Op, ops: &[Op]) -> (u64, Option<u64>) {
    let store = MemoryStore::default();
    let setup = Txn { request_id: RequestId(1), actor_term: None, preconditions: Vec::new(), ops: vec![existing] };
    store.propose(setup.clone(), Duration::from_secs(1)).await.unwrap();
    let (snapshot, txn) = (store.view().snapshot(), Txn { actor_term, ops: ops.to_vec(), ..setup });
    let demand = Demand::of(&snapshot, &txn);
    let usage = (0..=200).rfind(|percent| demand.fits_quota(percent << 20, QUOTA)).unwrap();
    (usage, (0..=100).find(|percent| demand.fits_reserve(*percent)))
}

const ALWAYS: (u64, Option<u64>) = (200, Some(0));
const REFUSED: (u64, Option<u64>) = (99, None);

#[tokio::test]
async fn every_step_of_a_deletion_is_accepted() {
    let held = || terminating(TIME, &["a", "b"], 0);
    let owned = put("pods", json!({"metadata": {"ownerReferences": [{"uid": "u"}]}}));
    for (step, actor, existing, ops) in [
        ("removal", CLIENT, held(), vec![delete("pods")]),
        ("timestamp", CLIENT, live("pods", 0), vec![held(), delete("absent")]),
        ("shorter grace", CLIENT, held(), vec![terminating("2026-01-01T00:00:05Z", &["a", "b"], 0)]),
        ("finalizer", CLIENT, held(), vec![terminating(TIME, &["a"], 0)]),
        ("stored response", CLIENT, held(), vec![live("answers.barque", 9000), delete("answers.barque")]),
        ("status", CONTROLLER, held(), vec![terminating(TIME, &["a", "b"], 9000)]),
        ("orphaning", CONTROLLER, owned, vec![live("pods", 0)]),
        ("revocation", CLIENT, live("nodes", 900), vec![delete("nodes"), live("revokednodes.barque", 9)]),
    ] {
        assert_eq!(limits(actor, existing, &ops).await, ALWAYS, "{step}");
    }
}

#[tokio::test]
async fn a_client_cannot_grow_the_state_through_an_exemption() {
    let held = || terminating(TIME, &["a", "b"], 0);
    let nested = put("pods", json!({"data": {"metadata": {"deletionTimestamp": TIME}, "x": "x".repeat(2000)}}));
    for (write, existing, op, expected) in [
        ("creation", held(), live("nodes", 0), REFUSED),
        ("created terminating", live("nodes", 0), held(), REFUSED),
        ("custom resource", held(), live("widgets.example.barque", 0), REFUSED),
        ("large edit", live("pods", 1000), live("pods", 2025), REFUSED),
        ("nested timestamp", live("pods", 0), nested, REFUSED),
        ("padded timestamp", live("pods", 0), terminating(TIME, &[], 9000), REFUSED),
        ("padded finalizer", held(), terminating(TIME, &["a"], 2000), (112, Some(50))),
        ("shorter but denser", live("pods", 900), put("pods", json!({"spec": vec![json!({}); 99]})), REFUSED),
        ("small edit", live("pods", 1000), live("pods", 2024), (112, None)),
        ("same size", live("pods", 9), live("pods", 9), (200, None)),
    ] {
        assert_eq!(limits(CLIENT, existing, &[op]).await, expected, "{write}");
    }
}

#[tokio::test]
async fn the_cluster_is_kept_running_within_bounds() {
    for (write, existing, op, expected) in [
        ("node condition", live("nodes", 0), live("nodes", 2000), ALWAYS),
        ("huge node status", live("nodes", 0), live("nodes", 70_000), (112, Some(0))),
        ("readiness", live("pods", 1000), live("pods", 1009), (200, Some(50))),
        ("first status", live("pods", 0), live("pods", 2000), (112, Some(50))),
        ("replacement", live("nodes", 0), live("pods", 0), (106, None)),
        ("event", live("nodes", 0), live("events", 0), REFUSED),
        ("member", live("jointokens.barque", 4 << 20), live("members.barque", 0), (200, Some(25))),
        ("too many tokens", live("jointokens.barque", 4 << 20), live("jointokens.barque", 5 << 20), (99, Some(25))),
    ] {
        assert_eq!(limits(CONTROLLER, existing, &[op]).await, expected, "{write}");
    }
}

#[tokio::test]
async fn workloads_scale_down_but_not_up() {
    for (resource, name, by_controller) in [
        ("deployments.apps", "replicas", 99),
        ("statefulsets.apps", "replicas", 99),
        ("replicasets.apps", "replicas", 200),
        ("jobs.batch", "parallelism", 99),
    ] {
        let sized =
            |count: u64| put(resource, json!({"metadata": {"ownerReferences": [{"uid": "u"}]}, "spec": {name: count}}));
        assert_eq!(limits(CLIENT, sized(2), &[sized(9)]).await.0, 99, "{resource}");
        assert_eq!(limits(CLIENT, sized(10), &[sized(9)]).await.0, 200, "{resource}");
        assert_eq!(limits(CONTROLLER, sized(2), &[sized(9)]).await.0, by_controller, "{resource}");
    }
}
