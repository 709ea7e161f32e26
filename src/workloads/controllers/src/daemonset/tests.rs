use barque_api::typed;
use barque_runtime::DeleteOptions;

use super::*;
use crate::testing::Cluster;

const SECONDS: fn(u64) -> Duration = Duration::from_secs;

fn cluster(nodes: &[&str]) -> Cluster {
    let mut cluster = Cluster::with(|indexes| vec![Arc::new(DaemonSetController::new(Arc::clone(indexes))) as _]);
    for node in nodes {
        add_node(&mut cluster, node);
    }
    cluster
}

fn add_node(cluster: &mut Cluster, name: &str) {
    cluster.create("nodes", json!({"metadata": {"name": name, "labels": {"disk": "ssd"}}, "spec": {}}));
}

fn template(image: &str) -> Value {
    json!({"metadata": {"labels": {"app": "d"}}, "spec": {"containers": [{"name": "c", "image": image}]}})
}

fn rolling(unavailable: Value, surge: Value) -> Value {
    json!({"type": "RollingUpdate", "rollingUpdate": {"maxUnavailable": unavailable, "maxSurge": surge}})
}

fn create(cluster: &mut Cluster, more: Value) {
    let mut spec = json!({
        "selector": {"matchLabels": {"app": "d"}}, "template": template("v1"),
        "updateStrategy": rolling(json!(1), json!(0)), "revisionHistoryLimit": 10,
    });
    for (key, value) in more.as_object().unwrap() {
        spec[key] = value.clone();
    }
    let metadata = json!({"name": "d", "namespace": "default", "annotations": {GENERATION_ANNOTATION: "1"}});
    cluster.create(SETS, json!({"metadata": metadata, "spec": spec}));
}

fn patch_spec(cluster: &mut Cluster, spec: Value) {
    cluster.patch(SETS, "default", "d", json!({"spec": spec}));
}

fn set(cluster: &Cluster) -> Object {
    cluster.object(SETS, "default", "d").unwrap()
}

fn status(cluster: &Cluster, field: &str) -> i64 {
    set(cluster).integer(&["status", field]).unwrap_or(0)
}

/// Nodes and images of the Pods; `-` for those that are being deleted.
fn shown(cluster: &Cluster) -> Vec<String> {
    let mut all: Vec<_> = cluster
        .objects("pods")
        .iter()
        .map(|pod| {
            let image = pod.get(&["spec", "containers"]).unwrap()[0]["image"].as_str().unwrap();
            let typed: Pod = typed::from_value(Value::Object(pod.0.clone())).unwrap();
            let going = if pod.is_terminating() { "-" } else { "" };
            format!("{going}{} {image}", nodes::target(&typed).unwrap_or("?"))
        })
        .collect();
    all.sort();
    all
}

fn told(cluster: &Cluster, start: &str) -> usize {
    cluster.told().iter().filter(|told| told.starts_with(start)).count()
}

#[test]
fn each_node_gets_a_pod() {
    let mut cluster = cluster(&["n1", "n2"]);
    let affinity = json!({"nodeAffinity": {
        "preferredDuringSchedulingIgnoredDuringExecution": [{"weight": 1, "preference": {}}]}});
    let mut with_affinity = template("v1");
    with_affinity["spec"]["affinity"] = affinity;
    with_affinity["spec"]["tolerations"] = json!([{"key": "mine", "operator": "Exists"}]);
    create(&mut cluster, json!({"template": with_affinity}));
    cluster.settle();
    assert_eq!(shown(&cluster), ["n1 v1", "n2 v1"]);
    assert_eq!((status(&cluster, "desiredNumberScheduled"), status(&cluster, "numberUnavailable")), (2, 2));
    let pod = cluster.objects("pods").into_iter().find(|pod| pod.text(&["spec", "nodeName"]).is_empty()).unwrap();
    assert!(pod.name().starts_with("d-") && pod.name().len() == 7, "{}", pod.name());
    assert_eq!(pod.text(&["metadata", "generateName"]), "d-");
    assert_eq!(pod.controller().unwrap().kind, "DaemonSet");
    assert_eq!(pod.label(GENERATION_LABEL), Some("1"));
    let required = pod.get(&["spec", "affinity", "nodeAffinity", "requiredDuringSchedulingIgnoredDuringExecution"]);
    let field = &required.unwrap()["nodeSelectorTerms"][0]["matchFields"][0];
    assert_eq!((&field["key"], &field["operator"]), (&json!("metadata.name"), &json!("In")));
    let node_affinity = pod.get(&["spec", "affinity", "nodeAffinity"]).unwrap();
    assert!(node_affinity.get("preferredDuringSchedulingIgnoredDuringExecution").is_some());
    assert_eq!(pod.get(&["spec", "tolerations"]).and_then(Value::as_array).map(Vec::len), Some(7));
    assert_eq!(told(&cluster, "SuccessfulCreate: Created pod: d-"), 2);

    cluster.settle_with_pods();
    let counts = ["currentNumberScheduled", "numberReady", "numberAvailable", "updatedNumberScheduled"];
    assert_eq!(counts.map(|field| status(&cluster, field)), [2; 4]);
    assert_eq!((status(&cluster, "numberMisscheduled"), status(&cluster, "numberUnavailable")), (0, 0));
    assert_eq!(status(&cluster, "observedGeneration"), 1);
    let writes = cluster.writes();
    cluster.advance(SECONDS(3_600));
    cluster.settle_with_pods();
    assert_eq!(cluster.writes(), writes, "nothing is left to write");

    add_node(&mut cluster, "n3");
    cluster.settle_with_pods();
    assert_eq!((shown(&cluster).len(), status(&cluster, "numberReady")), (3, 3));
}

#[test]
fn nodes_that_no_longer_fit_lose_their_pod() {
    let mut cluster = cluster(&["n1", "n2", "n3"]);
    let mut selective = template("v1");
    selective["spec"]["nodeSelector"] = json!({"disk": "ssd"});
    create(&mut cluster, json!({"template": selective}));
    cluster.settle_with_pods();
    let taint = |effect: &str| json!({"spec": {"taints": [{"key": "k", "effect": effect}]}});
    cluster.patch("nodes", "", "n1", json!({"metadata": {"labels": {"disk": "hdd"}}}));
    cluster.patch("nodes", "", "n2", taint("NoSchedule"));
    cluster.settle();
    assert_eq!(shown(&cluster), ["-n1 v1", "n2 v1", "n3 v1"]);
    assert_eq!((status(&cluster, "desiredNumberScheduled"), status(&cluster, "numberMisscheduled")), (1, 2));
    cluster.settle_with_pods();
    let name =
        cluster.objects("pods").iter().find(|pod| pod.text(&["spec", "nodeName"]) == "n2").unwrap().name().to_owned();
    cluster.delete("pods", "default", &name, DeleteOptions::default());
    cluster.settle_with_pods();
    assert_eq!(shown(&cluster), ["n3 v1"], "a node that repels may go on, not begin");
    cluster.patch("nodes", "", "n3", taint("NoExecute"));
    cluster.settle_with_pods();
    assert!(shown(&cluster).is_empty());
    cluster.patch("nodes", "", "n3", json!({"spec": {"taints": null}}));
    cluster.settle_with_pods();
    assert_eq!(shown(&cluster), ["n3 v1"]);
}

#[test]
fn a_pod_for_a_node_that_is_gone_is_deleted_unless_it_ran_there() {
    let mut cluster = cluster(&["n1", "n2"]);
    create(&mut cluster, json!({}));
    cluster.settle();
    cluster.delete("nodes", "", "n2", DeleteOptions::default());
    cluster.settle();
    assert_eq!(shown(&cluster), ["n1 v1"]);
}

#[test]
fn pods_that_ended_are_replaced_with_back_off() {
    let mut cluster = cluster(&["n1"]);
    create(&mut cluster, json!({}));
    let fail = |cluster: &mut Cluster, code: i32| {
        cluster.settle_with_pods();
        let name = cluster.objects("pods")[0].name().to_owned();
        cluster.end_pod("default", &name, code);
        cluster.settle();
        let text = format!("default/{name} on node n1, will try to");
        cluster.told().iter().filter(|told| told.contains(&text)).cloned().collect::<Vec<_>>()
    };
    let told = fail(&mut cluster, 1);
    assert!(told[0].starts_with("FailedDaemonPod: Found failed daemon pod default/d-"), "{told:?}");
    assert!(told[0].ends_with(" on node n1, will try to kill it"), "{told:?}");
    assert!(fail(&mut cluster, 1).is_empty(), "not so fast");
    cluster.advance(SECONDS(1));
    cluster.settle_with_pods();
    assert_eq!((shown(&cluster).len(), status(&cluster, "numberReady")), (1, 1));
    let told = fail(&mut cluster, 0);
    assert!(told[0].starts_with("SucceededDaemonPod: Found succeeded daemon pod default/d-"), "{told:?}");
    cluster.settle_with_pods();
    assert_eq!(status(&cluster, "numberReady"), 1);
}

#[test]
fn an_update_takes_so_many_nodes_at_a_time() {
    for (unavailable, at_once) in [(json!(1), 1), (json!(2), 2), (json!("50%"), 3), (json!("1%"), 1)] {
        let mut cluster = cluster(&["n1", "n2", "n3", "n4", "n5"]);
        create(&mut cluster, json!({"updateStrategy": rolling(unavailable.clone(), json!(0))}));
        cluster.settle_with_pods();
        patch_spec(&mut cluster, json!({"template": template("v2")}));
        cluster.settle();
        assert_eq!(shown(&cluster).iter().filter(|pod| pod.starts_with('-')).count(), at_once, "{unavailable}");
        for _ in 0..60 {
            let ready =
                cluster.objects("pods").iter().filter(|pod| pod.text(&["status", "phase"]) == "Running").count();
            assert!(ready + at_once >= 5, "{unavailable} {:?}", shown(&cluster));
            cluster.run_pods();
            cluster.settle();
        }
        assert_eq!(shown(&cluster), ["n1 v2", "n2 v2", "n3 v2", "n4 v2", "n5 v2"], "{unavailable}");
        assert_eq!(status(&cluster, "updatedNumberScheduled"), 5);
    }
}

#[test]
fn a_broken_update_stops_and_can_be_taken_back() {
    let mut cluster = cluster(&["n1", "n2", "n3"]);
    create(&mut cluster, json!({}));
    cluster.settle_with_pods();
    patch_spec(&mut cluster, json!({"template": template("broken")}));
    cluster.settle_with_pods();
    assert_eq!(shown(&cluster).iter().filter(|pod| pod.ends_with("broken")).count(), 1);
    assert_eq!((status(&cluster, "numberAvailable"), status(&cluster, "updatedNumberScheduled")), (2, 1));
    patch_spec(&mut cluster, json!({"template": template("v1")}));
    cluster.settle_with_pods();
    assert_eq!(shown(&cluster), ["n1 v1", "n2 v1", "n3 v1"]);
    let numbers: Vec<_> = cluster.objects(REVISIONS).iter().map(|r| r.integer(&["revision"]).unwrap()).collect();
    assert!(numbers.contains(&2) && numbers.contains(&3) && numbers.len() == 2, "{numbers:?}");
}

#[test]
fn surging_keeps_every_node_served() {
    let mut cluster = cluster(&["n1", "n2", "n3", "n4"]);
    create(&mut cluster, json!({"updateStrategy": rolling(json!(0), json!("50%"))}));
    cluster.settle_with_pods();
    patch_spec(&mut cluster, json!({"template": template("v2")}));
    cluster.settle();
    let all = shown(&cluster);
    assert_eq!((all.len(), all.iter().filter(|pod| pod.ends_with("v2")).count()), (6, 2), "{all:?}");
    for _ in 0..60 {
        for node in ["n1", "n2", "n3", "n4"] {
            let served = cluster
                .objects("pods")
                .iter()
                .any(|pod| pod.text(&["spec", "nodeName"]) == node && pod.text(&["status", "phase"]) == "Running");
            assert!(served, "{node} {:?}", shown(&cluster));
        }
        assert!(shown(&cluster).iter().filter(|pod| !pod.starts_with('-')).count() <= 6, "{:?}", shown(&cluster));
        cluster.run_pods();
        cluster.settle();
    }
    assert_eq!(shown(&cluster), ["n1 v2", "n2 v2", "n3 v2", "n4 v2"]);
    // A broken one beside the old one does no harm.
    patch_spec(&mut cluster, json!({"template": template("broken")}));
    cluster.settle_with_pods();
    let all = shown(&cluster);
    assert_eq!((all.len(), all.iter().filter(|pod| pod.ends_with("v2")).count()), (6, 4), "{all:?}");
}

#[test]
fn surging_ends_pods_where_none_would_start_when_others_serve() {
    for (image, works, expected) in [("v2", true, vec!["n2 v2"]), ("broken", false, vec!["n1 v1", "n2 broken"])] {
        let mut cluster = cluster(&["n1", "n2"]);
        create(&mut cluster, json!({"updateStrategy": rolling(json!(0), json!(1))}));
        cluster.settle_with_pods();
        cluster.patch("nodes", "", "n1", json!({"spec": {"taints": [{"key": "k", "effect": "NoSchedule"}]}}));
        if !works {
            let pods = cluster.objects("pods");
            let other = pods.iter().find(|pod| pod.text(&["spec", "nodeName"]) == "n2").unwrap();
            let unready = json!({"conditions": [{"type": "Ready", "status": "False"}]});
            cluster.patch_status("pods", "default", other.name(), unready);
        }
        cluster.settle_with_pods();
        assert_eq!(shown(&cluster), ["n1 v1", "n2 v1"], "those that run may stay");
        patch_spec(&mut cluster, json!({"template": template(image)}));
        cluster.settle_with_pods();
        assert_eq!(shown(&cluster), expected);
    }
}

#[test]
fn on_delete_waits_for_somebody_to_delete() {
    let mut cluster = cluster(&["n1", "n2"]);
    create(&mut cluster, json!({"updateStrategy": {"type": "OnDelete"}}));
    cluster.settle_with_pods();
    patch_spec(&mut cluster, json!({"template": template("v2")}));
    cluster.settle_with_pods();
    assert_eq!(
        (shown(&cluster), status(&cluster, "updatedNumberScheduled")),
        (vec!["n1 v1".to_owned(), "n2 v1".to_owned()], 0)
    );
    let name =
        cluster.objects("pods").iter().find(|pod| pod.text(&["spec", "nodeName"]) == "n1").unwrap().name().to_owned();
    cluster.delete("pods", "default", &name, DeleteOptions::default());
    cluster.settle_with_pods();
    assert_eq!(
        (shown(&cluster), status(&cluster, "updatedNumberScheduled")),
        (vec!["n1 v2".to_owned(), "n2 v1".to_owned()], 1)
    );
}

#[test]
fn availability_takes_its_time() {
    let mut cluster = cluster(&["n1", "n2"]);
    create(&mut cluster, json!({"minReadySeconds": 20}));
    cluster.settle_with_pods();
    assert_eq!((status(&cluster, "numberReady"), status(&cluster, "numberAvailable")), (2, 0));
    cluster.advance(SECONDS(20));
    cluster.settle();
    assert_eq!(status(&cluster, "numberAvailable"), 2);
    patch_spec(&mut cluster, json!({"template": template("v2")}));
    cluster.settle_with_pods();
    assert_eq!(status(&cluster, "updatedNumberScheduled"), 1, "the second waits until the first is available");
    cluster.advance(SECONDS(20));
    cluster.settle_with_pods();
    assert_eq!(status(&cluster, "updatedNumberScheduled"), 2);
}

#[test]
fn revisions_are_kept_up_to_a_limit() {
    let mut cluster = cluster(&["n1"]);
    create(&mut cluster, json!({"revisionHistoryLimit": 1}));
    cluster.settle_with_pods();
    let first = &cluster.objects(REVISIONS)[0];
    let hash = first.label(HASH_LABEL).unwrap();
    assert_eq!((first.name(), first.label("app")), (format!("d-{hash}").as_str(), Some("d")));
    assert_eq!(cluster.objects("pods")[0].label(HASH_LABEL), Some(hash));
    for image in ["v2", "v3", "v4"] {
        patch_spec(&mut cluster, json!({"template": template(image)}));
        cluster.settle_with_pods();
    }
    let mut numbers: Vec<_> = cluster.objects(REVISIONS).iter().map(|r| r.integer(&["revision"]).unwrap()).collect();
    numbers.sort_unstable();
    assert_eq!(numbers, [3, 4]);
}

#[test]
fn pods_are_adopted_and_released() {
    let mut cluster = cluster(&["n1", "n2"]);
    cluster.create(
        "pods",
        json!({"metadata": {"name": "orphan", "namespace": "default", "labels": {"app": "d"}},
        "spec": {"nodeName": "n1", "containers": [{"name": "c", "image": "v1"}]}}),
    );
    create(&mut cluster, json!({"updateStrategy": {"type": "OnDelete"}}));
    cluster.settle_with_pods();
    assert_eq!(shown(&cluster), ["n1 v1", "n2 v1"]);
    assert_eq!(cluster.object("pods", "default", "orphan").unwrap().controller().unwrap().uid, set(&cluster).uid());
    cluster.patch("pods", "default", "orphan", json!({"metadata": {"labels": {"app": "x"}}}));
    cluster.settle_with_pods();
    assert!(cluster.object("pods", "default", "orphan").unwrap().controller().is_none());
    assert_eq!(shown(&cluster).len(), 3, "it was replaced");
}

#[test]
fn a_set_tells_how_many_pods_it_has_although_more_are_refused() {
    let mut cluster = cluster(&["n1", "n2", "n3"]);
    cluster.limit("pods", 2);
    create(&mut cluster, json!({}));
    cluster.settle_with_pods();
    let counts = ["desiredNumberScheduled", "currentNumberScheduled", "numberReady"];
    assert_eq!(counts.map(|field| status(&cluster, field)), [3, 2, 2]);
    assert!(told(&cluster, "FailedCreate: Error creating: pods ") > 0);
}

#[test]
fn what_is_wrong_is_reported() {
    let mut cluster = cluster(&["n1"]);
    create(&mut cluster, json!({}));
    let controller = DaemonSetController::new(Arc::default());
    let reconcile = controller.reconcile(&cluster.context(), &ObjectName::new("default", "d"));
    let error = barque_api::StatusError::forbidden("", "pods", "d-x", "exceeded quota");
    let on_failure = reconcile.batches.into_iter().find_map(|batch| batch.on_failure).unwrap();
    let event = on_failure(&error).events.remove(0);
    assert_eq!(
        (event.reason, event.message.as_str()),
        ("FailedCreate", "Error creating: pods \"d-x\" is forbidden: exceeded quota")
    );
    patch_spec(&mut cluster, json!({"selector": {"matchLabels": null}}));
    cluster.settle();
    assert!(cluster.objects("pods").is_empty());
    assert_eq!(
        told(&cluster, "SelectingAll: This daemon set is selecting all pods. A non-empty selector is required."),
        1
    );
}

#[test]
fn an_update_ends_well_whenever_the_leader_dies() {
    for surge in [0, 1] {
        let scenario = |cluster: &mut Cluster| {
            create(cluster, json!({"updateStrategy": rolling(json!(1 - surge), json!(surge))}));
            cluster.settle_with_pods();
            patch_spec(cluster, json!({"template": template("v2")}));
            cluster.settle_with_pods();
            cluster.delete("nodes", "", "n1", DeleteOptions::default());
            cluster.settle_with_pods();
            let counts = ["desiredNumberScheduled", "numberReady", "updatedNumberScheduled", "numberMisscheduled"];
            (shown(cluster), counts.map(|field| status(cluster, field)), cluster.objects(REVISIONS).len())
        };
        let nodes = ["n1", "n2", "n3"];
        let mut reference = cluster(&nodes);
        let expected = scenario(&mut reference);
        assert_eq!((expected.1, expected.2), ([2, 2, 2, 0], 2));
        for after in 0..reference.writes() {
            let mut cluster = cluster(&nodes);
            cluster.die_after(after);
            assert_eq!(scenario(&mut cluster), expected, "the leader died after {after} writes, surge {surge}");
        }
    }
}
