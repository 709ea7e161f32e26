//! Binding and eviction.

use barque_api::Reason;
use barque_api::patch::PatchType;
use barque_store::{Limits, Store as _};
use serde_json::{Value, json};

use crate::options::PipelineOptions;
use crate::pipeline::{DeleteOptions, Departure, Door, Patch, RequestContext, WriteChecks};
use crate::testing::{Cluster, deployment, parse, pod};

async fn bind(cluster: &Cluster, name: &str, node: &str) -> Result<(), barque_api::StatusError> {
    let target = cluster.target("pods", "default", name);
    let binding = parse(json!({"metadata": {"name": name}, "target": {"kind": "Node", "name": node}}));
    cluster.pipeline.bind(&Cluster::context(), &target, binding).await.map(|_| ())
}

#[tokio::test]
async fn pods_get_what_admission_adds() {
    let cluster = Cluster::start().await;
    let written = cluster.create("pods", pod("a")).await.expect("created");
    let object = written.record.object();
    assert_eq!(object.text(&["spec", "serviceAccountName"]), "default");
    assert_eq!(object.integer(&["spec", "priority"]), Some(0));
    let tolerations = object.get(&["spec", "tolerations"]).and_then(Value::as_array).expect("added");
    assert_eq!(tolerations.len(), 2);
    assert_eq!(tolerations[0]["tolerationSeconds"], 300);
    assert_eq!(object.text(&["status", "phase"]), "Pending");
    let mut critical = pod("b");
    critical["spec"]["priorityClassName"] = json!("system-node-critical");
    let written = cluster.create("pods", critical).await.expect("created");
    assert_eq!(written.record.object().integer(&["spec", "priority"]), Some(2_000_001_000));
    let mut unknown = pod("c");
    unknown["spec"]["priorityClassName"] = json!("nope");
    let error = cluster.create("pods", unknown).await.expect_err("unknown");
    assert_eq!(error.message, "pods \"c\" is forbidden: no PriorityClass with name nope was found");
}

/// What admission adds belongs to nobody, so applying the same manifest once
/// more takes nothing away.
#[tokio::test]
async fn what_admission_adds_is_not_owned_by_the_client() {
    let cluster = Cluster::start().await;
    let made = cluster.create("pods", pod("a")).await.expect("created");
    let spec = made.record.object().get(&["spec"]).expect("a spec").clone();
    let entries = made.record.object().get(&["metadata", "managedFields"]).expect("owned").clone();
    let owned = &entries[0]["fieldsV1"]["f:spec"];
    assert!(owned["f:containers"].is_object(), "{owned}");
    for field in ["priority", "preemptionPolicy", "serviceAccount", "serviceAccountName", "tolerations"] {
        assert!(!spec[field].is_null(), "{field}");
        assert!(owned[format!("f:{field}")].is_null(), "{field} is owned");
    }
    // As kubectl does before its first server-side apply: the update's entry
    // becomes the applier's.
    let mut entries = entries;
    entries[0]["operation"] = json!("Apply");
    let body = json!({"metadata": {"managedFields": entries}});
    cluster.merge("pods", "a", Door::Main, body).await.expect("taken over");
    let target = cluster.target("pods", "default", "a");
    let context = RequestContext { force: true, ..Cluster::context() };
    let patch = Patch { kind: PatchType::Apply, body: pod("a") };
    let applied = cluster.pipeline.patch(&context, &target, Door::Main, &patch).await.expect("applied");
    assert_eq!(applied.record.object().get(&["spec"]), Some(&spec));
}

#[tokio::test]
async fn a_pod_is_bound_once() {
    let cluster = Cluster::start().await;
    cluster.create("pods", pod("a")).await.expect("created");
    bind(&cluster, "a", "n1").await.expect("bound");
    let found = cluster.find("pods", "default", "a").expect("there");
    assert_eq!(found["spec"]["nodeName"], "n1");
    let conditions = found["status"]["conditions"].as_array().expect("conditions");
    assert!(conditions.iter().any(|c| c["type"] == "PodScheduled" && c["status"] == "True"));
    let error = bind(&cluster, "a", "n2").await.expect_err("bound already");
    assert_eq!(
        error.message,
        "Operation cannot be fulfilled on pods/binding \"a\": pod a is already assigned to node \"n1\""
    );
    assert_eq!(error.reason, Reason::Conflict);
    assert_eq!(bind(&cluster, "zz", "n2").await.expect_err("absent").code(), 404);
}

#[tokio::test]
async fn a_status_alone_is_written_as_with_its_pod() {
    let cluster = Cluster::start().await;
    cluster.create("pods", pod("a")).await.expect("created");
    bind(&cluster, "a", "n1").await.expect("bound");
    let (context, target) = (RequestContext::internal("kubelet", None), cluster.target("pods", "default", "a"));
    let version = cluster.store.view().snapshot().get(&target.key()).expect("there").revision();
    let mut whole = cluster.find("pods", "default", "a").expect("there");
    whole["status"]["phase"] = json!("Running");
    whole["status"]["podIP"] = json!("10.0.0.1");
    whole["status"]["hostIPs"] = json!([]);
    let status = whole["status"].clone();
    let rehearsal = RequestContext { dry_run: true, ..context.clone() };
    let expected = cluster.pipeline.update(&rehearsal, &target, Door::Status, parse(whole)).await.expect("in order");

    for (field, value, code) in [("podIP", "none", 422), ("unknown", "x", 400)] {
        let mut wrong = status.clone();
        wrong[field] = json!(value);
        let error = cluster.pipeline.replace_status(&context, &target, version, &wrong).await.expect_err("refused");
        assert_eq!(error.code(), code, "{error}");
    }
    let written = cluster.pipeline.replace_status(&context, &target, version, &status).await.expect("written");
    let [written, expected] = [written, expected].map(|written| {
        let mut pod = Value::Object(written.record.object().0.clone());
        pod["metadata"]["resourceVersion"] = Value::Null;
        // The clock goes on, and the order of the entries follows it.
        let entries = pod["metadata"]["managedFields"].as_array_mut().expect("entries");
        for entry in &mut *entries {
            entry["time"] = Value::Null;
        }
        entries.sort_by_key(|entry| entry["manager"].to_string());
        pod
    });
    assert_eq!(written, expected);
    assert_eq!(written["metadata"]["managedFields"][0]["manager"], "kubelet");
    let late = cluster.pipeline.replace_status(&context, &target, version, &status).await.expect_err("too late");
    assert_eq!(late.reason, Reason::Conflict);
}

#[tokio::test]
async fn several_pods_are_bound_together_or_not_at_all() {
    let cluster = Cluster::start().await;
    for name in ["a", "b"] {
        cluster.create("pods", pod(name)).await.expect("created");
    }
    let together = |names: &[&str]| {
        let one = |name: &&str| {
            let binding = json!({"metadata": {"name": name}, "target": {"kind": "Node", "name": "n1"}});
            (cluster.target("pods", "default", name), parse(binding))
        };
        let (pipeline, bindings) = (std::sync::Arc::clone(&cluster.pipeline), names.iter().map(one).collect());
        async move { pipeline.bind_together(&Cluster::context(), bindings).await }
    };
    let node = |name: &str| cluster.find("pods", "default", name).expect("there")["spec"]["nodeName"].clone();
    assert_eq!(together(&["a", "zz"]).await.expect_err("one is absent").code(), 404);
    assert_eq!(node("a"), Value::Null);
    together(&["a", "b"]).await.expect("bound");
    assert_eq!((node("a"), node("b")), (json!("n1"), json!("n1")));
    assert_eq!(together(&[]).await, Ok(()));
}

#[tokio::test]
async fn a_bound_pod_goes_gracefully() {
    let cluster = Cluster::start().await;
    cluster.create("pods", pod("a")).await.expect("created");
    bind(&cluster, "a", "n1").await.expect("bound");
    let marked = cluster.delete("pods", "a", DeleteOptions::default()).await.expect("marked");
    assert!(!marked.removed);
    assert_eq!(marked.record.object().integer(&["metadata", "deletionGracePeriodSeconds"]), Some(30));
    assert!(bind(&cluster, "a", "n2").await.is_err());
    let now = DeleteOptions { grace_period_seconds: Some(0), ..DeleteOptions::default() };
    assert!(cluster.delete("pods", "a", now).await.expect("gone").removed);
}

#[tokio::test]
async fn evictions_are_charged_to_the_budget() {
    let cluster = Cluster::start().await;
    for name in ["a", "b"] {
        cluster.create("pods", pod(name)).await.expect("created");
        bind(&cluster, name, "n1").await.expect("bound");
        let status = json!({"status": {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}});
        cluster.merge("pods", name, Door::Status, status).await.expect("running");
    }
    let budget = json!({
        "apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "metadata": {"name": "pdb"},
        "spec": {"minAvailable": 1, "selector": {"matchLabels": {"app": "web"}}},
    });
    cluster.create("poddisruptionbudgets.policy", budget).await.expect("created");
    let evict = |name: &str| {
        let (pipeline, target) = (std::sync::Arc::clone(&cluster.pipeline), cluster.target("pods", "default", name));
        let eviction = parse(json!({"metadata": {"name": name}}));
        async move { pipeline.evict(&Cluster::context(), &target, eviction).await }
    };
    let error = evict("a").await.expect_err("not processed");
    assert_eq!((error.code(), error.retry_after_seconds), (429, Some(10)));
    assert_eq!(error.causes[0].message, "The disruption budget pdb is still being processed by the server.");
    let status = json!({"status": {
        "observedGeneration": 1, "disruptionsAllowed": 1, "currentHealthy": 2, "desiredHealthy": 1, "expectedPods": 2}});
    cluster.merge("poddisruptionbudgets.policy", "pdb", Door::Status, status).await.expect("observed");
    let evicted = evict("a").await.expect("allowed").record;
    assert!(evicted.object().is_terminating());
    let conditions = evicted.object().get(&["status", "conditions"]).and_then(Value::as_array).expect("conditions");
    let disrupted = conditions.iter().find(|condition| condition["type"] == "DisruptionTarget").expect("says why");
    assert_eq!((&disrupted["status"], &disrupted["reason"]), (&json!("True"), &json!("EvictionByEvictionAPI")));
    let pdb = cluster.find("poddisruptionbudgets.policy", "default", "pdb").expect("there");
    assert_eq!(pdb["status"]["disruptionsAllowed"], 0);
    assert!(pdb["status"]["disruptedPods"]["a"].is_string());
    let error = evict("b").await.expect_err("used up");
    assert_eq!(error.message, "Cannot evict pod as it would violate the pod's disruption budget.");
    assert_eq!(error.causes[0].reason, "DisruptionBudget");
    assert_eq!(error.causes[0].message, "The disruption budget pdb does not allow evicting pods currently");
    assert!(cluster.find("pods", "default", "b").expect("there")["metadata"].get("deletionTimestamp").is_none());
}

#[tokio::test]
async fn a_node_with_a_last_copy_warns_and_holds_its_drain() {
    let checks = WriteChecks {
        departure: Some(|_, node, _| Departure { warning: Some(node.into()), is_handing_over: true }),
        ..WriteChecks::default()
    };
    let cluster = Cluster::with(PipelineOptions { checks, ..PipelineOptions::default() }, Limits::default()).await;
    let context = Cluster::context();
    for name in ["a", "b"] {
        cluster.create("pods", pod(name)).await.expect("created");
        bind(&cluster, name, "n1").await.expect("bound");
    }
    let evict = async |name: &str| {
        let eviction = parse(json!({"metadata": {"name": name}}));
        cluster.pipeline.evict(&context, &cluster.target("pods", "default", name), eviction).await
    };
    let target = cluster.target("nodes", "", "n1");
    let node = parse(json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "n1"}}));
    cluster.pipeline.create(&context, &target, node).await.expect("created");
    evict("a").await.expect("the node is not cordoned");

    let cordon = Patch { kind: PatchType::Merge, body: json!({"spec": {"unschedulable": true}}) };
    let cordoned = cluster.pipeline.patch(&context, &target, Door::Main, &cordon).await.expect("cordoned");
    assert_eq!(cordoned.warnings, ["n1"]);
    let error = evict("b").await.expect_err("it waits");
    assert_eq!((error.code(), error.retry_after_seconds), (429, Some(5)));
    let deleted = cluster.pipeline.delete(&context, &target, &DeleteOptions::default()).await.expect("deleted");
    assert_eq!(deleted.warnings, ["n1"]);
}

#[tokio::test]
async fn an_eviction_says_how_to_delete() {
    let cluster = Cluster::start().await;
    cluster.create("pods", pod("a")).await.expect("created");
    bind(&cluster, "a", "n1").await.expect("bound");
    let target = cluster.target("pods", "default", "a");
    let evict = |mut eviction: Value| {
        if eviction.get("metadata").is_none() {
            eviction["metadata"] = json!({"name": "a"});
        }
        let (pipeline, target) = (std::sync::Arc::clone(&cluster.pipeline), target.clone());
        async move { pipeline.evict(&Cluster::context(), &target, parse(eviction)).await }
    };
    for (wrong, code, text) in [
        (json!({"metadata": {"name": "b"}}), 400, "name in URL does not match name in Eviction object"),
        (json!({"metadata": {}}), 400, "name in URL does not match name in Eviction object"),
        (json!({"kind": "Pod"}), 400, "does not match the expected kind (Eviction)"),
        (json!({"deleteOptions": {"gracePeriodSeconds": "x"}}), 400, "gracePeriodSeconds has the wrong type"),
        (json!({"deleteOptions": {"dryRun": ["Some"]}}), 422, "dryRun"),
        (json!({"deleteOptions": {"preconditions": {"uid": "other"}}}), 409, "the UID in the precondition (other)"),
    ] {
        let error = evict(wrong).await.expect_err(text);
        assert_eq!(error.code(), code, "{error}");
        assert!(error.message.contains(text), "{error}");
    }
    let dry = json!({"deleteOptions": {"dryRun": ["All"]}});
    assert!(evict(dry).await.expect("rehearsed").record.object().is_terminating());
    let alive = |cluster: &Cluster| cluster.find("pods", "default", "a").expect("there")["metadata"].clone();
    assert!(alive(&cluster).get("deletionTimestamp").is_none());
    let older = json!({"apiVersion": "policy/v1beta1", "kind": "Eviction", "deleteOptions": {"gracePeriodSeconds": 7}});
    evict(older).await.expect("evicted");
    assert_eq!(alive(&cluster)["deletionGracePeriodSeconds"], 7);
}

#[tokio::test]
async fn scale_sets_replicas() {
    let cluster = Cluster::start().await;
    cluster.create("deployments.apps", deployment("web")).await.expect("created");
    let target = cluster.target("deployments.apps", "default", "web");
    let context = Cluster::context();
    let mut scale =
        cluster.pipeline.get_scale(&context, &target, crate::pipeline::Consistency::Linearizable).await.expect("read");
    assert_eq!(scale.integer(&["spec", "replicas"]), Some(3));
    assert_eq!(scale.text(&["status", "selector"]), "app=web");
    scale.set(&["spec", "replicas"], json!(6));
    let written = cluster.pipeline.update_scale(&context, &target, scale.clone()).await.expect("scaled");
    assert_eq!(written.record.object().integer(&["spec", "replicas"]), Some(6));
    assert_eq!(written.record.object().generation(), 2);
    let entries = written.record.object().get(&["metadata", "managedFields"]).expect("owned").clone();
    let scaled = entries.as_array().expect("a list").iter().find(|entry| entry["subresource"] == "scale");
    assert_eq!(scaled.expect("an entry")["fieldsV1"], json!({"f:spec": {"f:replicas": {}}}));
    let error = cluster.pipeline.update_scale(&context, &target, scale.clone()).await.expect_err("old version");
    assert_eq!(error.reason, Reason::Conflict);
    scale.remove(&["metadata", "resourceVersion"]);
    scale.set(&["spec", "replicas"], json!(-1));
    let error = cluster.pipeline.update_scale(&context, &target, scale).await.expect_err("negative");
    assert!(error.message.contains("must be greater than or equal to 0"), "{error}");
}

#[tokio::test]
async fn watchers_see_the_deletion_time_of_a_pod_that_goes_at_once() {
    let cluster = Cluster::start().await;
    cluster.create("pods", pod("a")).await.expect("created");
    let gone = cluster.delete("pods", "a", DeleteOptions::default()).await.expect("deleted");
    let (events, _) = cluster.store.view().changes_of(gone.record.key());
    let event = events.iter().find(|event| event.kind == barque_store::EventKind::Deleted).expect("an event");
    assert!(event.record.object().is_terminating());
    assert_eq!(event.revision(), gone.record.revision());
}
