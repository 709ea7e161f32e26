//! Workloads and their Pods as controllers and agents leave them.

use barque_api::manifest::RevisionDetails;
use barque_store::{Draft, Key, Op};
use serde_json::json;

use super::*;
use crate::pipeline::releases::record::{Changed, Member, Phase, Release};

const SINCE: i64 = 1000;
const HEALTHY: Health = Health::Healthy { restarts: 0 };

fn time(seconds: i64) -> String {
    Timestamp::from_second(seconds).unwrap().to_string()
}

fn waiting(text: &str) -> Health {
    Health::Waiting(text.to_owned())
}

fn failed(text: &str) -> Health {
    Health::Failed(text.to_owned())
}

fn running(restarts: u64) -> Value {
    json!({"name": "main", "ready": true, "restartCount": restarts, "state": {"running": {}}})
}

fn blocked(reason: &str) -> Value {
    json!({"name": "main", "state": {"waiting": {"reason": reason}}})
}

fn crashed(restarts: u64) -> Value {
    json!({"name": "main", "restartCount": restarts, "state": {"waiting": {"reason": "CrashLoopBackOff"}},
        "lastState": {"terminated": {"reason": "Error", "exitCode": 3}}})
}

fn ended(code: i64) -> Value {
    json!({"name": "main", "state": {"terminated": {"reason": "Error", "exitCode": code}}})
}

fn revision(revision: u64) -> Release {
    let [namespace, namespace_uid, name] = ["ns", "ns", "shop"].map(str::to_owned);
    let objects = vec![Member { uid: "web".to_owned(), ..Member::default() }];
    Release { namespace, namespace_uid, name, revision, objects, ..Release::default() }
}

/// The workload is called `web`. Each object's uid is its name.
#[derive(Default)]
struct Scene(Snapshot);

impl Scene {
    fn put(&mut self, resource: &str, name: &str, owner: &str, object: Value) {
        let mut object = Object::from_value(object).unwrap();
        let owners = json!([{"apiVersion": "apps/v1", "kind": "Any", "name": owner, "uid": owner}]);
        for (field, value) in [("name", json!(name)), ("uid", json!(name)), ("ownerReferences", owners)] {
            object.set(&["metadata", field], value);
        }
        object.set(&["metadata", "generation"], json!(2));
        self.0.stage(&Op::Put(Key::new(resource, "ns", name), Draft::encode(&object)));
    }

    fn pod(&mut self, name: &str, owner: &str, revision: &str, created: i64, container: Value) {
        let ready = if container.flag("ready") { "True" } else { "False" };
        let pod = json!({
            "metadata": {"creationTimestamp": time(created), "labels": {REVISION_LABEL: revision}},
            "status": {"phase": "Running", "conditions": [{"type": "Ready", "status": ready}],
                "containerStatuses": [container]},
        });
        self.put("pods", name, owner, pod);
    }

    /// A Deployment of one replica whose new Pod has `container`, while the old one is in a crash loop.
    fn deployment(restart: &str, created: i64, container: Value) -> Self {
        let mut scene = Self::default();
        let template = |version: &str| json!({"metadata": {"labels": {"v": version}}});
        let available = i64::from(container.flag("ready"));
        for (name, revision, available) in [("a", "10", available), ("b", "9", 0), ("c", "8", 0)] {
            let mut template = template(name);
            template["metadata"]["labels"]["pod-template-hash"] = json!(name);
            let set = json!({"metadata": {"annotations": {"deployment.kubernetes.io/revision": revision}},
                "spec": {"template": template}, "status": {"availableReplicas": available}});
            scene.put("replicasets.apps", name, "web", set);
        }
        let mut template = template("a");
        if !restart.is_empty() {
            template["metadata"]["annotations"] = json!({"barque.dev/restart": restart});
        }
        let status = json!({"observedGeneration": 2, "replicas": 2 - available, "updatedReplicas": 1});
        scene.put(DEPLOYMENTS, "web", "", json!({"spec": {"replicas": 1, "template": template}, "status": status}));
        scene.pod("new", "a", "", created, container);
        scene.pod("old", "b", "", SINCE, crashed(9));
        scene
    }

    fn workload(&self) -> &Record {
        WORKLOADS.iter().find_map(|resource| self.0.find(resource, "ns", "web")).unwrap()
    }

    fn set(&mut self, path: &[&str], value: Value) {
        let (key, mut object) = (self.workload().key().clone(), Object::clone(self.workload().object()));
        object.set(path, value);
        self.0.stage(&Op::Put(key, Draft::encode(&object)));
    }

    fn after(&self, seconds: i64) -> Health {
        health(&self.0, self.workload(), SINCE, SINCE + seconds)
    }

    /// What a revision that replaces the template of `web` would record.
    fn must_keep_running(&self, release: &Release) -> Vec<String> {
        let [storage, namespace, name, uid] = [DEPLOYMENTS, "ns", "web", "web"].map(str::to_owned);
        let member = Member { storage, namespace, name, uid, ..Member::default() };
        let version = |restart: &str| json!({"metadata": {"annotations": {"barque.dev/restart": restart}}});
        let [before, after] = ["on-failure", "no"].map(|restart| Some(json!({"spec": {"template": version(restart)}})));
        exits::must_keep_running(&self.0, release, &[Changed { member, before, after, ..Changed::default() }]).unwrap()
    }

    fn record(&mut self, release: &Release, must_keep_running: Vec<String>) {
        let namespace = Object::from_value(json!({"metadata": {"name": "ns", "uid": "ns"}})).unwrap();
        self.0.stage(&Op::Put(Key::new("namespaces", "", "ns"), Draft::encode(&namespace)));
        let details = RevisionDetails { must_keep_running, ..RevisionDetails::default() };
        self.0.stage(&Release { details, ..release.clone() }.put());
    }

    fn stuck(&self) -> Vec<String> {
        stuck_pods(&self.0, self.workload()).iter().map(|pod| pod.uid().to_owned()).collect()
    }
}

#[test]
fn a_deployment_is_judged_by_its_new_pods() {
    let crash = "Pod new, container main: CrashLoopBackOff: exit code 3 (Error), restarts:";
    let pull = "Pod new, container main: ImagePullBackOff";
    for (created, container, seconds, expected) in [
        (SINCE, running(2), 0, Health::Healthy { restarts: 2 }),
        (SINCE, blocked("ContainerCreating"), 99, waiting("0 of 1 ready")),
        (SINCE, crashed(1), 0, waiting(&format!("0 of 1 ready; {crash} 1"))),
        (SINCE, crashed(2), 0, failed(&format!("{crash} 2"))),
        (SINCE - 1, crashed(2), 0, waiting(&format!("0 of 1 ready; {crash} 2"))),
        (SINCE, blocked("ImagePullBackOff"), 19, waiting(&format!("0 of 1 ready; {pull}"))),
        (SINCE, blocked("ImagePullBackOff"), 20, failed(pull)),
        (SINCE, blocked("InvalidImageName"), 0, failed("Pod new, container main: InvalidImageName")),
        (SINCE, ended(0), 0, waiting("0 of 1 ready")),
    ] {
        assert_eq!(Scene::deployment("", created, container).after(seconds), expected);
    }
}

#[test]
fn a_dependency_fails_a_rollout_only_while_it_is_stopped() {
    let message = barque_api::compose::awaits_stopped("ns", "db");
    let gated = json!({"type": "PodScheduled", "status": "False", "reason": "SchedulingGated", "message": message});
    let mut scene = Scene::deployment("", SINCE, blocked(""));
    scene.put("pods", "new", "a", json!({"metadata": {}, "status": {"phase": "Pending", "conditions": [gated]}}));
    scene.put(DEPLOYMENTS, "db", "", json!({"metadata": {}, "spec": {"replicas": 0}}));
    assert_eq!(scene.after(0), failed(&format!("Pod new: {message}")));
    scene.put(DEPLOYMENTS, "db", "", json!({"metadata": {}, "spec": {"replicas": 1}}));
    assert!(matches!(scene.after(0), Health::Waiting(_)));
}

#[test]
fn a_container_that_is_not_restarted_is_judged_by_its_exit_code() {
    let judge = |restart: &str, container: Value| Scene::deployment(restart, SINCE, container).after(0);
    assert_eq!([judge("no", ended(0)), judge("on-failure", ended(0))], [HEALTHY, HEALTHY]);
    assert_eq!(judge("no", ended(1)), failed("Pod new, container main: exit code 1 (Error), restarts: 0"));
    assert!(matches!(judge("on-failure", crashed(1)), Health::Waiting(_)));
    assert!(matches!(judge("on-failure:1", crashed(1)), Health::Failed(_)));
}

#[test]
fn a_service_with_a_port_or_its_own_health_check_must_not_end() {
    let failure = || {
        let why = "a service with a port or a health check must keep running";
        failed(&format!("Pod new, container main: exit code 0 (Error), restarts: 0; {why}"))
    };
    let (port, probe) = (json!({"ports": [{"containerPort": 80}]}), json!({"readinessProbe": {}}));
    for (created, container, image, expected) in [
        (SINCE, &port, "null", failure()),
        (SINCE, &probe, r#"{"name": "app"}"#, failure()),
        (SINCE, &probe, r#"{"name": "app", "healthcheck": {"command": ["true"]}}"#, HEALTHY),
        (SINCE - 1, &port, "null", waiting("0 of 1 ready")),
    ] {
        let mut scene = Scene::deployment("no", created, ended(0));
        scene.set(&["spec", "template", "spec", "containers"], json!([container]));
        scene.set(&["metadata", "annotations", "barque.dev/image"], json!(image));
        assert_eq!(scene.after(0), expected, "{container} {image}");
    }
}

#[test]
fn a_service_that_has_ended_is_not_healthy_while_its_predecessor_runs() {
    let mut scene = Scene::deployment("no", SINCE, ended(0));
    scene.set(&["status", "availableReplicas"], json!(1));
    assert_eq!(scene.after(0), waiting("old Pods left: 1"));
    assert_eq!(scene.must_keep_running(&revision(3)), ["web"]);
}

#[test]
fn an_updated_service_may_end_only_if_it_was_not_running() {
    for (before, may_end) in
        [(running(0), false), (ended(1), true), (ended(0), true), (blocked("ImagePullBackOff"), true)]
    {
        let recorded = Scene::deployment("no", 0, before.clone()).must_keep_running(&revision(2));
        let mut scene = Scene::deployment("no", SINCE, ended(0));
        scene.record(&revision(2), recorded);
        let health = scene.after(0);
        assert!(if may_end { health == HEALTHY } else { matches!(health, Health::Failed(_)) }, "{before}: {health:?}");
        scene.record(&revision(3), Vec::new());
        assert_eq!(scene.after(0), HEALTHY, "only the newest revision counts");
    }
}

#[test]
fn a_revision_that_is_superseded_passes_on_what_must_keep_running_except_to_a_rollback() {
    let mut scene = Scene::deployment("no", SINCE, blocked("ContainerCreating"));
    scene.record(&revision(2), vec!["web".to_owned(), "pruned".to_owned()]);
    assert_eq!(scene.must_keep_running(&revision(3)), ["web"]);
    assert!(scene.must_keep_running(&Release { undoes: Some(2), ..revision(3) }).is_empty());
    scene.record(&Release { phase: Phase::Failed, ..revision(2) }, vec!["web".to_owned()]);
    assert!(scene.must_keep_running(&revision(3)).is_empty());
}

#[test]
fn a_deployments_own_status_counts_once_it_is_current() {
    let mut scene = Scene::deployment("", SINCE, running(0));
    scene.set(&["status", "replicas"], json!(2));
    assert_eq!(scene.after(0), waiting("old Pods left: 1"));
    let text = "old Pods left: 1; FailedCreate: quota";
    for (at, expected) in [(SINCE - 1, waiting(text)), (SINCE, failed(&format!("ProgressDeadlineExceeded: {text}")))] {
        let conditions = json!([
            {"type": "Progressing", "status": "False", "reason": "ProgressDeadlineExceeded", "lastUpdateTime": time(at)},
            {"type": "ReplicaFailure", "status": "True", "reason": "FailedCreate", "message": "quota"},
        ]);
        scene.set(&["status", "conditions"], conditions);
        assert_eq!(scene.after(0), expected);
    }
    scene.set(&["status", "observedGeneration"], json!(1));
    assert_eq!(scene.after(0), waiting("the controller has not seen the change yet"));
    scene.set(&["spec", "paused"], json!(true));
    assert_eq!(scene.after(0), HEALTHY);
}

#[test]
fn a_stateful_sets_outdated_unready_pods_are_stuck() {
    let mut scene = Scene::default();
    let set = json!({"spec": {"replicas": 4, "updateStrategy": {"rollingUpdate": {"partition": 0}}},
        "status": {"observedGeneration": 2, "currentRevision": "r1", "updateRevision": "r3",
            "updatedReplicas": 1, "availableReplicas": 1}});
    scene.put(STATEFUL_SETS, "web", "", set);
    scene.pod("web-0", "web", "r1", SINCE, running(0));
    scene.pod("web-1", "web", "r1", SINCE, crashed(5));
    scene.pod("web-2", "web", "r2", SINCE, crashed(5));
    scene.pod("web-3", "web", "r3", SINCE, blocked("ContainerCreating"));
    scene.pod("foreign", "other", "r2", SINCE, crashed(5));
    assert_eq!(scene.after(0), waiting("0 of 4 ready"));
    assert_eq!(scene.stuck(), ["web-1", "web-2"]);
    scene.set(&["spec", "updateStrategy", "rollingUpdate", "partition"], json!(3));
    assert_eq!(scene.stuck(), ["web-2"]);
    scene.set(&["status", "availableReplicas"], json!(4));
    assert_eq!(scene.after(0), HEALTHY);
    scene.set(&["status", "observedGeneration"], json!(1));
    assert!(scene.stuck().is_empty());
}

#[test]
fn a_daemon_set_follows_its_newest_revision() {
    let mut scene = Scene::default();
    let status = json!({"observedGeneration": 2, "desiredNumberScheduled": 2, "updatedNumberScheduled": 1,
        "numberAvailable": 2});
    scene.put(DAEMON_SETS, "web", "", json!({"spec": {"template": {"spec": {"hostname": "b"}}}, "status": status}));
    for (number, hash) in [(1, "a"), (2, "b")] {
        let revision = json!({"metadata": {"labels": {REVISION_LABEL: hash}}, "revision": number,
            "data": {"spec": {"template": {"$patch": "replace", "spec": {"hostname": hash}}}}});
        scene.put("controllerrevisions.apps", hash, "web", revision);
    }
    scene.pod("old", "web", "a", SINCE, running(7));
    scene.pod("new", "web", "b", SINCE, running(0));
    assert_eq!(scene.after(0), waiting("1 of 2 ready"));
    scene.set(&["status", "updatedNumberScheduled"], json!(2));
    assert_eq!(scene.after(0), HEALTHY);
    assert_eq!(previous_template(&scene.0, scene.workload()), Some(json!({"spec": {"hostname": "a"}})));
}

#[test]
fn a_deployments_previous_template_has_no_hash() {
    let scene = Scene::deployment("", SINCE, running(0));
    assert_eq!(previous_template(&scene.0, scene.workload()), Some(json!({"metadata": {"labels": {"v": "b"}}})));
}

#[test]
fn only_its_conditions_decide_a_job() {
    let mut scene = Scene::default();
    scene.put(JOBS, "web", "", json!({"spec": {}}));
    scene.pod("run", "web", "", SINCE, ended(4));
    let cause = "Pod run, container main: exit code 4 (Error), restarts: 0";
    assert_eq!(scene.after(0), waiting(&format!("not complete; {cause}")));
    scene.set(&["status", "conditions"], json!([{"type": "Failed", "status": "True", "reason": "DeadlineExceeded"}]));
    assert_eq!(scene.after(0), failed(&format!("DeadlineExceeded; {cause}")));
    scene.set(&["status", "conditions"], json!([{"type": "Complete", "status": "True"}]));
    assert_eq!(scene.after(0), HEALTHY);
}

#[test]
fn the_suspect_is_a_new_container_with_a_log() {
    let find = |scene: &Scene| suspect(&scene.0, &[Arc::clone(scene.0.find(DEPLOYMENTS, "ns", "web").unwrap())]);
    let unready = json!({"name": "main", "state": {"running": {}}});
    let restarted = json!({"name": "main", "state": {"running": {}}, "lastState": {"terminated": {"exitCode": 137}}});
    for (container, previous) in [
        (crashed(2), Some(true)),
        (restarted, Some(true)),
        (ended(3), Some(false)),
        (ended(0), Some(false)),
        (unready.clone(), Some(false)),
        (running(0), None),
        (blocked("ErrImagePull"), None),
    ] {
        let found = find(&Scene::deployment("", SINCE, container.clone()));
        assert_eq!(found.as_ref().map(|it| (it.pod.uid(), it.previous)), previous.map(|it| ("new", it)), "{container}");
    }

    let mut scene = Scene::deployment("", SINCE, unready);
    for (name, pod, container) in [("a", "new", "main"), ("b", "new", "domain"), ("c", "old", "main")] {
        let about = json!({"uid": pod, "fieldPath": format!("spec.containers{{{container}}}")});
        scene.put("events", name, "", json!({"reason": "Unhealthy", "message": name, "involvedObject": about}));
    }
    assert_eq!(find(&scene).unwrap().probe.as_deref(), Some("a"));
}
