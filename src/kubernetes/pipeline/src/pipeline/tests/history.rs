//! Earlier versions of objects, and putting deleted ones back.

use barque_api::Reason;
use barque_store::{Limits, Revision, Store};
use serde_json::{Value, json};

use crate::options::PipelineOptions;
use crate::pipeline::history::Change;
use crate::pipeline::{DeleteOptions, Door, RequestContext, Target};
use crate::testing::{Cluster, config_map, deployment, pod};

fn target(cluster: &Cluster, kind: &str, name: &str) -> Target {
    cluster.pipeline.named_target(kind, "default", name).expect("a kind")
}

async fn revisions(cluster: &Cluster, target: &Target) -> Vec<(u64, Change)> {
    let history = cluster.pipeline.history(&Cluster::context(), target).await.expect("a history");
    history.versions.iter().map(|version| (version.revision.0, version.change)).collect()
}

#[tokio::test]
async fn an_object_is_seen_at_any_revision_that_is_kept() {
    let cluster = Cluster::start().await;
    let created = cluster.create("configmaps", config_map("a")).await.expect("created").record.revision();
    cluster.create("configmaps", config_map("other")).await.expect("created");
    let updated = cluster
        .merge("configmaps", "a", Door::Main, json!({"data": {"key": "new", "more": "x"}}))
        .await
        .expect("updated");
    let updated = updated.record.revision();
    let deleted = cluster.delete("configmaps", "a", DeleteOptions::default()).await.expect("deleted").record.revision();
    let target = target(&cluster, "cm", "a");
    assert_eq!(
        revisions(&cluster, &target).await,
        [(created.0, Change::Created), (updated.0, Change::Updated), (deleted.0, Change::Deleted)]
    );
    let history = cluster.pipeline.history(&Cluster::context(), &target).await.expect("a history");
    let value = |revision: u64| {
        let version = history.at(&target, Revision(revision));
        version.map(|version| version.record.object().text(&["data", "key"]).to_owned()).map_err(|error| error.message)
    };
    assert_eq!(value(created.0).as_deref(), Ok("value"));
    assert_eq!(value(updated.0 - 1).as_deref(), Ok("value"));
    assert_eq!(value(updated.0).as_deref(), Ok("new"));
    assert_eq!(value(deleted.0 - 1).as_deref(), Ok("new"));
    let gone = format!("configmaps \"a\" did not exist at revision {deleted}: it was deleted at revision {deleted}");
    assert_eq!(value(deleted.0), Err(gone));
    let before = format!("configmaps \"a\" did not exist at revision 1: it was created at revision {created}");
    assert_eq!(value(1), Err(before));
    assert!(value(deleted.0 + 1_000).expect_err("future").contains("is in the future"));
    for version in &history.versions[..2] {
        assert_eq!(version.by, ["test (Update)"]);
        assert!(version.time.is_some());
    }
    // Who may not read an object may not read what it was.
    let nobody = RequestContext::for_user(std::sync::Arc::default());
    let error = cluster.pipeline.history(&nobody, &target).await.expect_err("refused");
    assert_eq!(error.reason, Reason::Forbidden);
    let never = self::target(&cluster, "configmaps", "never");
    let error = cluster.pipeline.history(&Cluster::context(), &never).await.expect_err("never was");
    assert!(error.message.starts_with("configmaps \"never\" not found, and none was deleted since"), "{error:?}");
}

#[tokio::test]
async fn what_has_left_the_history_is_said_to_be_gone() {
    let limits = Limits { history_events_per_resource: 3, ..Limits::default() };
    let cluster = Cluster::with(PipelineOptions::default(), limits).await;
    let created = cluster.create("configmaps", config_map("a")).await.expect("created").record.revision();
    for n in 0..4 {
        cluster.create("configmaps", config_map(&format!("b{n}"))).await.expect("created");
    }
    let target = target(&cluster, "configmaps", "a");
    // It has not changed since: the version that is there is known.
    assert_eq!(revisions(&cluster, &target).await, [(created.0, Change::Earlier)]);
    let updated = cluster.merge("configmaps", "a", Door::Main, json!({"data": {"key": "2"}})).await.expect("updated");
    let updated = updated.record.revision();
    // And so is the one before the oldest change.
    assert_eq!(revisions(&cluster, &target).await, [(created.0, Change::Earlier), (updated.0, Change::Updated)]);
    let history = cluster.pipeline.history(&Cluster::context(), &target).await.expect("a history");
    assert_eq!(history.at(&target, Revision(updated.0 - 1)).expect("known").revision, created);
    let error = history.at(&target, Revision(created.0 - 1)).expect_err("gone");
    assert_eq!((error.code(), error.reason), (410, Reason::Expired));
    cluster.delete("configmaps", "a", DeleteOptions::default()).await.expect("deleted");
    for n in 4..8 {
        cluster.create("configmaps", config_map(&format!("b{n}"))).await.expect("created");
    }
    let undeleted = cluster.pipeline.undelete(&Cluster::context(), &target, updated).await.expect_err("gone");
    assert!(undeleted.message.contains("none was deleted since revision"), "{undeleted:?}");
}

#[tokio::test]
async fn a_deleted_object_is_put_back_as_a_new_one() {
    let cluster = Cluster::start().await;
    let first = cluster.create("deployments.apps", deployment("web")).await.expect("created").record;
    let mut status = first.object().as_ref().clone();
    status.set(&["status", "replicas"], json!(3));
    cluster.update("deployments.apps", Door::Status, Value::Object(status.0)).await.expect("updated");
    let target = target(&cluster, "deploy", "web");
    let undelete = |revision: Revision| {
        let (cluster, target) = (&cluster, &target);
        async move { cluster.pipeline.undelete(&Cluster::context(), target, revision).await }
    };
    let error = undelete(first.revision()).await.expect_err("exists");
    assert_eq!(
        (error.code(), error.message.as_str()),
        (409, "deployments.apps \"web\" already exists; only a deleted object can be restored")
    );
    let options = DeleteOptions::default();
    let deleted = cluster.delete("deployments.apps", "web", options).await.expect("deleted").record.revision();
    assert_eq!(undelete(deleted).await.expect_err("not then").code(), 404);
    let back = undelete(Revision(deleted.0 - 1)).await.expect("put back");
    let object = back.record.object();
    assert_ne!(object.uid(), first.uid());
    assert_eq!(object.get(&["spec"]), first.object().get(&["spec"]));
    assert_eq!(object.generation(), 1);
    assert!(object.get(&["status", "replicas"]).is_none() && back.record.revision() > deleted);
    assert_eq!(revisions(&cluster, &target).await.last(), Some(&(back.record.revision().0, Change::Created)));
}

#[tokio::test]
async fn owners_that_are_gone_and_places_are_left_out() {
    let cluster = Cluster::start().await;
    let owner = cluster.create("configmaps", config_map("owner")).await.expect("created").record;
    let reference = |name: &str, uid: &str| json!({"apiVersion": "v1", "kind": "ConfigMap", "name": name, "uid": uid});
    let mut object = pod("a");
    object["metadata"]["uid"] = json!("old");
    object["metadata"]["ownerReferences"] = json!([reference("owner", owner.uid()), reference("gone", "nobody")]);
    object["metadata"]["finalizers"] = json!(["foregroundDeletion"]);
    object["metadata"]["namespace"] = json!("default");
    object["spec"]["nodeName"] = json!("n1");
    cluster.put("pods", "default", object).await;
    let revision = cluster.store.view().revision();
    let key = target(&cluster, "pods", "a").key();
    let delete = barque_store::Txn {
        request_id: barque_store::RequestId(77),
        actor_term: None,
        preconditions: Vec::new(),
        ops: vec![barque_store::Op::Delete(key)],
    };
    cluster.store.propose(delete, std::time::Duration::from_secs(5)).await.expect("deleted");
    let target = target(&cluster, "pod", "a");
    let back = cluster.pipeline.undelete(&Cluster::context(), &target, revision).await.expect("put back");
    let object = back.record.object();
    assert_eq!(object.owner_references().iter().map(|owner| owner.name.clone()).collect::<Vec<_>>(), ["owner"]);
    assert_eq!((object.text(&["spec", "nodeName"]), object.finalizers().len()), ("", 0));
    assert_eq!(back.warnings, ["its owner ConfigMap \"gone\" is gone and was left out"]);
}

#[tokio::test]
async fn kinds_go_by_all_their_names() {
    let cluster = Cluster::start().await;
    for (kind, storage) in [
        ("configmaps", "configmaps"),
        ("ConfigMap", "configmaps"),
        ("cm", "configmaps"),
        ("deployments.apps", "deployments.apps"),
        ("events", "events"),
    ] {
        assert_eq!(&*target(&cluster, kind, "x").resource.storage, storage, "{kind}");
    }
    let refused = |kind: &str, namespace: &str, name: &str| {
        cluster.pipeline.named_target(kind, namespace, name).expect_err("refused").message
    };
    assert_eq!(refused("unicorns", "", "x"), "the cluster has no kind \"unicorns\"");
    assert_eq!(refused("pods", "", "x"), "pods are namespaced; specify a namespace");
    assert_eq!(refused("nodes", "default", "x"), "nodes are not namespaced");
    assert_eq!(refused("pods", "default", ""), "the object's name is missing");
}
