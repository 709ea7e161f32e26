//! Holds over a store in memory.

use std::time::Duration;

use barque_api::Object;
use barque_api::world::World;
use barque_store::{Draft, Key, MemoryStore, Op, RequestId, Store, Txn};
use serde_json::{Value, json};

use super::*;

async fn put(store: &MemoryStore, resource: &str, value: Value) {
    let object = Object::from_value(value).unwrap();
    let ops = vec![Op::Put(Key::new(resource, object.namespace(), object.name()), Draft::encode(&object))];
    let request_id = RequestId(World::system().new_request_id());
    store
        .propose(Txn { request_id, actor_term: None, preconditions: vec![], ops }, Duration::from_secs(5))
        .await
        .unwrap();
}

async fn put_claim(store: &MemoryStore, mode: &str, volume: Value) {
    let spec = json!({"accessModes": [mode], "volumeName": "v"});
    let metadata = json!({"name": "data", "namespace": "ns", "uid": "data"});
    put(store, "persistentvolumeclaims", json!({"metadata": metadata, "spec": spec})).await;
    put(store, "persistentvolumes", json!({"metadata": {"name": "v", "uid": "v"}, "spec": volume})).await;
}

async fn put_pod(store: &MemoryStore, name: &str, node: &str, phase: &str, annotations: &Value) {
    let metadata = json!({"name": name, "namespace": "ns", "uid": name, "annotations": annotations});
    let volumes = json!([{"name": "v", "persistentVolumeClaim": {"claimName": "data"}}]);
    let spec = json!({"nodeName": node, "containers": [], "volumes": volumes});
    put(store, "pods", json!({"metadata": metadata, "spec": spec, "status": {"phase": phase}})).await;
}

fn held(twins: &Twins, store: &MemoryStore, epoch: u32) -> Vec<String> {
    let picture = Picture::of(store.view());
    twins.holds(&picture, picture.list("pods", None), || epoch::awaited(&picture, epoch).into()).into_keys().collect()
}

#[tokio::test]
async fn a_pod_waits_until_its_twin_has_ended() {
    let (none, unique) = (json!({}), json!({uniqueness::ANNOTATION: "db"}));
    for (mode, annotations, node, enforces, waits) in [
        ("ReadWriteMany", &unique, "a", false, true),
        ("ReadWriteMany", &none, "b", true, false),
        ("ReadWriteOncePod", &none, "a", false, true),
        ("ReadWriteOnce", &none, "a", true, false),
        ("ReadWriteOnce", &none, "b", true, true),
        ("ReadWriteOnce", &none, "b", false, false),
    ] {
        let (store, twins) = (MemoryStore::default(), Twins::new(enforces));
        put_claim(&store, mode, json!({})).await;
        put_pod(&store, "old", "a", "Running", annotations).await;
        put_pod(&store, "new", node, "Pending", annotations).await;
        assert_eq!(held(&twins, &store, 0), if waits { vec!["new"] } else { vec![] }, "{mode} {annotations} {node}");
        put_pod(&store, "old", "a", "Failed", annotations).await;
        assert!(held(&twins, &store, 0).is_empty());
    }
}

#[tokio::test]
async fn a_claim_that_is_shared_already_keeps_its_nodes_and_gets_no_other() {
    let (store, twins) = (MemoryStore::default(), Twins::new(true));
    put_claim(&store, "ReadWriteOnce", json!({})).await;
    for (name, node, phase) in
        [("one", "a", "Running"), ("two", "b", "Running"), ("next", "b", "Pending"), ("third", "c", "Pending")]
    {
        put_pod(&store, name, node, phase, &json!({})).await;
    }
    assert_eq!(held(&twins, &store, 0), ["third"]);
}

#[tokio::test]
async fn after_a_restore_a_pod_waits_for_every_node_that_could_run_its_twin() {
    let (shared, local) = (json!({"nfs": {"server": "s", "path": "/"}}), json!({"local": {"path": "/v"}}));
    let off = json!([{"key": epoch::OUT_OF_SERVICE, "effect": "NoExecute"}]);
    for (case, volume, own, other, taints, waits) in [
        ("another node is awaited", &shared, "7", "7-awaited", json!([]), true),
        ("it settled in an earlier epoch", &shared, "7", "6", json!([]), true),
        ("it has settled", &shared, "7", "7", json!([]), false),
        ("it is declared off", &shared, "7", "7-awaited", off.clone(), false),
        ("the backup has it declared off", &shared, "7", "6", off.clone(), true),
        ("it cannot reach the volume", &local, "7", "7-awaited", json!([]), false),
        ("the Pod's own node is awaited", &local, "7-awaited", "7", json!([]), true),
    ] {
        let store = MemoryStore::default();
        for (name, standing, taints) in [("a", own, json!([])), ("b", other, taints)] {
            let annotations = json!({epoch::AGENT_LABELS: "{}", epoch::ANNOTATION: standing});
            let metadata = json!({"name": name, "uid": name, "annotations": annotations});
            put(&store, "nodes", json!({"metadata": metadata, "spec": {"taints": taints}})).await;
        }
        put_claim(&store, "ReadWriteOnce", volume.clone()).await;
        put_pod(&store, "db", "a", "Running", &json!({})).await;
        assert_eq!(held(&Twins::new(false), &store, 7).len(), usize::from(waits), "{case}");
        assert!(held(&Twins::new(false), &store, 0).is_empty(), "{case}");
    }
}

#[tokio::test]
async fn fenced_replicas_start_together_unless_one_is_about_to_end() {
    for (case, deleted, set_uid, waits) in [
        ("both are wanted", None, "set", false),
        ("it is being deleted", Some("2027-01-01T00:00:00Z"), "set", true),
        ("its ReplicaSet was replaced", None, "earlier", true),
    ] {
        let store = MemoryStore::default();
        put(&store, "replicasets.apps", json!({"metadata": {"name": "db", "namespace": "ns", "uid": "set"}})).await;
        for (name, phase, deleted, uid) in [("old", "Running", deleted, set_uid), ("new", "Pending", None, "set")] {
            let owner =
                json!({"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "db", "uid": uid, "controller": true});
            let metadata = json!({
                "name": name, "namespace": "ns", "uid": name, "deletionTimestamp": deleted,
                "annotations": {"barque.dev/failover": "fence"}, "ownerReferences": [owner],
            });
            put(&store, "pods", json!({"metadata": metadata, "spec": {"nodeName": name}, "status": {"phase": phase}}))
                .await;
        }
        assert_eq!(held(&Twins::new(false), &store, 0), if waits { vec!["new"] } else { vec![] }, "{case}");
    }
}

/// The Deployment `NAMESPACE/NAME` and its Pod, which write to a claim or to an absolute path.
async fn put_service(store: &MemoryStore, id: &str, data: &str, annotations: &Value, node: &str, phase: &str) {
    let (namespace, name) = id.split_once('/').unwrap();
    let volume = if data.starts_with('/') {
        json!({"name": "v", "hostPath": {"path": data}})
    } else {
        json!({"name": "v", "persistentVolumeClaim": {"claimName": data}})
    };
    let container = json!({"name": "c", "volumeMounts": [{"name": "v", "mountPath": "/v"}]});
    let spec = json!({"nodeName": node, "containers": [container], "volumes": [volume]});
    let metadata = |annotations: &Value, owner: &str| {
        let owner = json!({"apiVersion": "apps/v1", "kind": owner, "name": name, "uid": id, "controller": true});
        json!({"name": name, "namespace": namespace, "uid": id, "annotations": annotations, "ownerReferences": [owner]})
    };
    let deployment = json!({"metadata": metadata(annotations, "None"), "spec": {"template": {"spec": spec}}});
    put(store, "deployments.apps", deployment).await;
    put(store, "replicasets.apps", json!({"metadata": metadata(&json!({}), "Deployment")})).await;
    let metadata = metadata(&json!({uniqueness::ANNOTATION: id}), "ReplicaSet");
    put(store, "pods", json!({"metadata": metadata, "spec": spec, "status": {"phase": phase}})).await;
}

fn guards(data: &str, sharers: &[&str]) -> Value {
    json!({uniqueness::writers::WRITERS: json!({data: sharers}).to_string()})
}

#[tokio::test]
async fn a_second_writer_waits_whatever_it_is_called() {
    let (none, shares) = (json!({}), json!({uniqueness::writers::SHARES_DATA: "true"}));
    for (case, (first, of_first), (id, data, own, node), waits) in [
        ("renamed", ("c", none.clone()), ("shop/new", "c", guards("c", &[]), "a"), true),
        ("on another node", ("c", none.clone()), ("shop/new", "c", guards("c", &[]), "b"), true),
        ("only the first guards", ("c", guards("c", &[])), ("shop/new", "c", none.clone(), "a"), true),
        ("both are from before the records", ("c", none.clone()), ("shop/new", "c", none.clone(), "a"), false),
        ("a later sharer", ("c", guards("c", &[])), ("shop/new", "c", guards("c", &["db"]), "a"), false),
        ("it shares with all", ("c", guards("c", &[])), ("shop/new", "c", shares.clone(), "a"), false),
        ("the first shares with all", ("c", shares), ("shop/new", "c", guards("c", &[]), "a"), false),
        ("another namespace's claim", ("c", none.clone()), ("blog/new", "c", guards("c", &[]), "a"), false),
        ("a path above", ("/srv/db", none.clone()), ("blog/new", "/srv", guards("/srv", &["db"]), "a"), true),
        ("another node's path", ("/srv", none.clone()), ("blog/new", "/srv", guards("/srv", &[]), "b"), false),
        ("a path beside", ("/srv/db", none.clone()), ("blog/new", "/srv/d", guards("/srv/d", &[]), "a"), false),
    ] {
        let (store, twins) = (MemoryStore::default(), Twins::new(false));
        put_service(&store, "shop/db", first, &of_first, "a", "Running").await;
        put_service(&store, id, data, &own, node, "Pending").await;
        assert_eq!(held(&twins, &store, 0), if waits { vec![id] } else { vec![] }, "{case}");
        put_service(&store, "shop/db", first, &of_first, "a", "Failed").await;
        assert!(held(&twins, &store, 0).is_empty(), "{case}");
    }
}

#[tokio::test]
async fn a_writer_that_a_prune_or_rollback_has_replaced_ends_first() {
    for (case, uid) in [("its Deployment is gone", "another"), ("that no longer has the volume", "shop/db")] {
        let store = MemoryStore::default();
        put_service(&store, "shop/db", "c", &json!({}), "a", "Running").await;
        put_service(&store, "shop/new", "c", &json!({}), "a", "Pending").await;
        let metadata = json!({"name": "db", "namespace": "shop", "uid": uid});
        put(&store, "deployments.apps", json!({"metadata": metadata, "spec": {"template": {"spec": {}}}})).await;
        assert_eq!(held(&Twins::new(false), &store, 0), ["shop/new"], "{case}");
    }
}

#[tokio::test]
async fn a_waiting_pod_learns_nothing_of_another_namespace() {
    let store = MemoryStore::default();
    put_service(&store, "hidden/hidden", "/srv/hidden", &json!({}), "a", "Running").await;
    put_service(&store, "blog/files", "/srv", &guards("/srv", &[]), "a", "Pending").await;
    let picture = Picture::of(store.view());
    let holds = Twins::new(false).holds(&picture, picture.list("pods", None), || Vec::<String>::new().into());
    let why = &holds["blog/files"];
    assert!(why.contains("/srv") && why.contains("x-shares-data") && !why.contains("hidden"), "{why}");
}

#[tokio::test]
async fn a_migration_waits_for_the_old_version_on_its_data() {
    for (case, resource, change, waits) in [
        ("the service stays", "pods", json!({}), false),
        ("its update is not observed yet", "deployments.apps", json!({"metadata": {"generation": 2}}), true),
        ("it is scaled down", "replicasets.apps", json!({"spec": {"replicas": 0}}), true),
        ("it is terminating", "pods", json!({"metadata": {"deletionTimestamp": "2026-01-01T00:00:00Z"}}), true),
    ] {
        let store = MemoryStore::default();
        put_service(&store, "shop/web", "/srv", &json!({}), "a", "Running").await;
        let live = |resource: &str| json!(store.view().snapshot().find(resource, "shop", "web").unwrap().object().0);
        let mut pod = live("pods");
        pod["metadata"]["labels"] = json!({"app.kubernetes.io/part-of": "shop"});
        put(&store, "pods", pod.clone()).await;
        let mut changed = live(resource);
        for (part, fields) in change.as_object().unwrap() {
            for (field, value) in fields.as_object().unwrap() {
                changed[part][field] = value.clone();
            }
        }
        put(&store, resource, changed).await;
        let owner = json!({"apiVersion": "batch/v1", "kind": "Job", "name": "m", "uid": "m", "controller": true});
        let metadata = json!({"name": "m", "namespace": "shop", "uid": "m", "labels": pod["metadata"]["labels"],
                              "ownerReferences": [owner]});
        put(&store, "pods", json!({"metadata": metadata, "spec": pod["spec"], "status": {"phase": "Pending"}})).await;
        assert_eq!(held(&Twins::new(false), &store, 0), if waits { vec!["m"] } else { vec![] }, "{case}");
    }
}
