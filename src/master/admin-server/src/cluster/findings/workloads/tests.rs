use barque_api::Object;
use barque_api::volume_restore::{Phase, RESTORE, Restore};
use barque_store::{Draft, Key, Op};
use serde_json::{Value, json};

use super::*;
use crate::cluster::findings::nodes;

const START: &str = "1970-01-01T00:00:00Z";
const DEAD_WEBHOOK: &str = "failed calling webhook \"hook.example\": connection refused";

/// It has the nodes `a` and `b`. Everything happens at second 0, and an object's uid is its name.
struct Cluster(Snapshot, Addons);

impl Cluster {
    fn new() -> Self {
        let mut cluster = Self(Snapshot::default(), Addons::default());
        cluster.node("a", json!({}), "Ready", "True");
        cluster.node("b", json!({}), "Ready", "True");
        cluster
    }

    fn put(&mut self, resource: &str, path: &str, mut object: Value) {
        let (namespace, name) = path.split_once('/').unwrap_or(("", path));
        for (field, text) in [("namespace", namespace), ("name", name), ("uid", name), ("creationTimestamp", START)] {
            object["metadata"][field] = json!(text);
        }
        let draft = Draft::encode(&Object::from_value(object).unwrap());
        self.0.stage(&Op::Put(Key::new(resource, namespace, name), draft));
    }

    fn node(&mut self, name: &str, spec: Value, kind: &str, status: &str) {
        let conditions = json!([{"type": kind, "status": status}, {"type": "Ready", "status": "True"}]);
        let conditions = if kind == "Ready" { json!([conditions[0]]) } else { conditions };
        let status = json!({"conditions": conditions, "allocatable": {"cpu": "2", "pods": "110"}});
        self.put("nodes", name, json!({"metadata": {"labels": {"host": name}}, "spec": spec, "status": status}));
    }

    /// Takes all CPUs of both nodes.
    fn fill(&mut self) {
        for node in ["a", "b"] {
            let container = json!({"name": "c", "resources": {"requests": {"cpu": "2"}}});
            self.put("pods", &format!("other/{node}"), json!({"spec": {"nodeName": node, "containers": [container]}}));
        }
    }

    /// A Deployment with the add-on's label, and its one Pod.
    fn app(&mut self, path: &str, mut pod: Value) {
        let name = path.split_once('/').unwrap().1;
        let owner = |kind: &str, uid: &str| {
            let owner = json!({"apiVersion": "apps/v1", "kind": kind, "name": uid, "uid": uid, "controller": true});
            json!({"ownerReferences": [owner]})
        };
        let ready = u8::from(pod["status"]["conditions"][0]["status"] == "True");
        let mut workload = json!({"metadata": {"labels": {"app.kubernetes.io/managed-by": "barque"}},
            "spec": {"replicas": 1}, "status": {"replicas": 1, "readyReplicas": ready}});
        self.put("deployments.apps", path, workload.clone());
        workload["metadata"] = owner("Deployment", name);
        self.put("replicasets.apps", &format!("{path}-1"), workload);
        pod["metadata"] = owner("ReplicaSet", &format!("{name}-1"));
        self.put("pods", &format!("{path}-1-x"), pod);
    }

    /// With a volume on node `a`.
    fn database(&mut self, mut pod: Value, annotations: Value) {
        let term = json!({"matchExpressions": [{"key": "host", "operator": "In", "values": ["a"]}]});
        let spec = json!({"nodeAffinity": {"required": {"nodeSelectorTerms": [term]}}});
        self.put("persistentvolumes", "v", json!({"metadata": {"annotations": annotations}, "spec": spec}));
        self.put("persistentvolumeclaims", "shop/data", json!({"spec": {"volumeName": "v"}}));
        pod["spec"]["volumes"] = json!([{"name": "v", "persistentVolumeClaim": {"claimName": "data"}},
            {"name": "s", "secret": {"secretName": "s", "items": [{"key": "k", "path": "k"}]}},
            {"name": "p", "projected": {"sources": [{"configMap": {"name": "absent", "optional": true}}]}}]);
        self.app("shop/db", pod);
    }

    fn event(&mut self, about: &str, reason: &str, message: &str) {
        let event = json!({"involvedObject": {"uid": about}, "reason": reason, "message": message,
            "firstTimestamp": START, "lastTimestamp": START});
        self.put("events", &format!("shop/{about}.1"), event);
    }

    fn at(&self, second: i64) -> Health {
        let (mut health, now) = (Health::default(), Timestamp::from_second(second).unwrap());
        health.findings.extend(nodes::of_nodes(&self.0).1);
        health.findings.extend(nodes::findings(&self.0, now));
        add(&mut health, &self.0, now, self.1, &Arc::default());
        health
    }

    /// Expects the codes of the cluster's findings, a bar, and those of the applications.
    #[track_caller]
    fn check(&self, second: i64, expected: &str) -> Health {
        let health = self.at(second);
        let codes = |all: &[Finding]| all.iter().map(|it| it.code.as_str()).collect::<Vec<_>>().join(" ");
        assert_eq!(format!("{}|{}", codes(&health.findings), codes(&health.applications)), expected, "{health:#?}");
        health
    }
}

fn bound(ready: &str, state: Value) -> Value {
    let container =
        json!({"name": "c", "image": "i", "imageID": "", "ready": false, "restartCount": 0, "state": state});
    json!({"spec": {"nodeName": "a", "containers": [{"name": "c", "image": "i"}]},
        "status": {"conditions": [{"type": "Ready", "status": ready}], "containerStatuses": [container]}})
}

fn waiting(reason: &str) -> Value {
    bound("False", json!({"waiting": {"reason": reason}}))
}

fn unscheduled(cpu: &str, message: &str) -> Value {
    let condition = json!({"type": "PodScheduled", "status": "False", "reason": "Unschedulable", "message": message});
    json!({"spec": {"containers": [{"name": "c", "resources": {"requests": {"cpu": cpu}}}]},
        "status": {"conditions": [condition]}})
}

#[test]
fn a_cause_is_reported_after_its_grace() {
    for (pod, grace, expected) in [
        (waiting("ImagePullBackOff"), 30, "|ImageUnavailable"),
        (waiting("CreateContainerConfigError"), 30, "|PodMisconfigured"),
        (waiting("ContainerCreating"), 300, "|ReplicasMissing"),
        (bound("False", json!({"terminated": {"exitCode": 3}})), 30, "|CrashLoop"),
        (bound("False", json!({"running": {}})), 300, "|NotReady"),
        (bound("True", json!({"running": {}})), 300, "|"),
        (unscheduled("1", "2 Insufficient cpu"), 30, "NoCapacity|"),
        (unscheduled("3", "2 Insufficient cpu"), 30, "|Unschedulable"),
    ] {
        let mut cluster = Cluster::new();
        cluster.fill();
        cluster.app("shop/web", pod);
        cluster.check(grace - 1, "|");
        cluster.check(grace, expected);
    }
}

#[test]
fn a_pin_that_nothing_supplies_is_the_clusters_finding() {
    let by_digest = format!("web:1@sha256:{}", "a".repeat(64));
    for (image, is_pinned, expected) in [
        (by_digest.as_str(), "true", "PinUnavailable|"),
        (by_digest.as_str(), "false", "|ImageUnavailable"),
        ("web:1", "true", "|ImageUnavailable"),
    ] {
        let (mut cluster, mut pod) = (Cluster::new(), waiting("ImagePullBackOff"));
        pod["spec"]["containers"][0]["image"] = json!(image);
        cluster.app("shop/web", pod);
        let metadata = json!({"annotations": {"barque.dev/pinned-images": is_pinned}});
        let workload = json!({"metadata": metadata, "spec": {"replicas": 1}, "status": {"replicas": 1}});
        cluster.put("deployments.apps", "shop/web", workload);
        cluster.check(29, "|");
        for finding in cluster.check(30, expected).findings {
            assert!(finding.problem.contains("web:1@aaaaaaaaaaaa: "), "{finding:?}");
            assert_eq!(finding.severity, Severity::Critical);
        }
    }
}

#[test]
fn a_crash_loop_outlasts_a_moment_of_readiness() {
    let (mut cluster, mut pod) = (Cluster::new(), bound("True", json!({"running": {}})));
    let end = json!({"exitCode": 137, "reason": "OOMKilled", "startedAt": START, "finishedAt": START});
    pod["status"]["containerStatuses"][0]["lastState"] = json!({"terminated": end});
    pod["status"]["containerStatuses"][0]["restartCount"] = json!(2);
    cluster.app("shop/web", pod.clone());
    assert!(cluster.check(1, "|OutOfMemory").applications[0].problem.contains("exit code 137 (OOMKilled)"));
    cluster.check(60, "|");
    pod["status"]["containerStatuses"][0]["lastState"]["terminated"]["exitCode"] = json!(255);
    cluster.app("shop/web", pod);
    cluster.check(1, "|");
}

#[test]
fn a_dead_node_hides_no_fault_of_the_workload() {
    let (mut cluster, mut second) = (Cluster::new(), unscheduled("1", ""));
    cluster.node("b", json!({}), "Ready", "Unknown");
    cluster.app("shop/web", waiting("ErrImagePull"));
    let first = cluster.0.find("pods", "shop", "web-1-x").unwrap();
    second["metadata"] = json!({"ownerReferences": first.field(&["metadata", "ownerReferences"])});
    cluster.put("pods", "shop/web-1-y", second);
    cluster.check(30, "NodeNotReady|ImageUnavailable");
}

#[test]
fn a_pinned_pod_is_the_impact_of_its_nodes_fault() {
    let taint = |key: &str| json!({"taints": [{"key": key, "effect": "NoExecute"}]});
    for (spec, kind, status, expected) in [
        (json!({}), "Ready", "Unknown", "NodeNotReady|"),
        (json!({}), "DiskPressure", "True", "NodeDiskLow|"),
        (taint("node.kubernetes.io/out-of-service"), "Ready", "True", "NodeOutOfService|"),
        (taint("repair"), "Ready", "True", "NodeTainted|"),
    ] {
        let mut cluster = Cluster::new();
        cluster.node("a", spec, kind, status);
        cluster.database(unscheduled("1", ""), json!({}));
        let found = cluster.check(30, expected).findings.remove(0);
        assert_eq!((found.severity, &*found.impact), (Severity::Critical, "Deployment shop/db (0 of 1 ready)"));
    }
}

#[test]
fn an_unrelated_fault_is_not_blamed() {
    let mut cluster = Cluster::new();
    cluster.node("a", json!({}), "DiskLow", "True");
    cluster.node("b", json!({}), "Ready", "Unknown");
    cluster.database(unscheduled("1", ""), json!({}));
    cluster.check(30, "NodeNotReady NodeDiskLow|Unschedulable");
}

#[test]
fn a_drain_and_a_restore_are_no_problem_of_the_cluster() {
    let mut cluster = Cluster::new();
    cluster.node("a", json!({"unschedulable": true}), "Ready", "True");
    cluster.database(unscheduled("1", ""), json!({}));
    cluster.check(3599, "|WaitingForNode");
    cluster.check(3600, "NodeCordoned|");
    let restore = Restore::new("0123456789abcdef".into(), Phase::Filling, "r".into());
    cluster.database(unscheduled("1", ""), json!({RESTORE: json!(restore).to_string()}));
    cluster.check(3600, "|");
}

#[test]
fn a_shortage_does_not_depend_on_the_schedulers_wording() {
    let (mut cluster, mut pod) = (Cluster::new(), unscheduled("1", "reworded"));
    cluster.app("shop/web", pod.clone());
    cluster.check(30, "|Unschedulable");
    cluster.fill();
    cluster.check(30, "NoCapacity|");
    pod["spec"]["volumes"] = json!([{"name": "v", "persistentVolumeClaim": {"claimName": "data"}}]);
    cluster.app("shop/web", pod);
    cluster.put("persistentvolumeclaims", "shop/data", json!({"spec": {"storageClassName": "c"}}));
    for (mode, expected) in [("Immediate", "VolumeUnavailable|"), ("WaitForFirstConsumer", "NoCapacity|")] {
        cluster.put("storageclasses.storage.k8s.io", "c", json!({"provisioner": "p", "volumeBindingMode": mode}));
        cluster.check(300, expected);
    }
}

#[test]
fn a_failed_mount_is_the_clusters_unless_a_secret_is_missing() {
    let mut cluster = Cluster::new();
    cluster.database(waiting("ContainerCreating"), json!({}));
    cluster.event("db-1-x", "FailedMount", "reworded");
    cluster.check(30, "|PodMisconfigured");
    for (key, expected) in [("k", "VolumeUnavailable|"), ("other", "|PodMisconfigured")] {
        cluster.put("secrets", "shop/s", json!({"data": {key: "eA=="}}));
        cluster.check(30, expected);
    }
}

#[test]
fn a_dead_webhook_is_one_finding_if_it_exists() {
    let mut cluster = Cluster::new();
    let status = json!({"conditions": [{"reason": "FailedCreate", "message": DEAD_WEBHOOK}]});
    cluster.put("deployments.apps", "shop/web", json!({"spec": {"replicas": 2}, "status": status}));
    cluster.put("deployments.apps", "shop/off", json!({"spec": {"replicas": 0}, "status": status}));
    cluster.put("statefulsets.apps", "shop/db", json!({"spec": {"replicas": 1}}));
    cluster.event("db", "FailedCreate", DEAD_WEBHOOK);
    cluster.check(30, "|PodsRefused PodsRefused");
    let hooks = json!({"webhooks": [{"name": "hook.example"}]});
    cluster.put("validatingwebhookconfigurations.admissionregistration.k8s.io", "hooks", hooks);
    let found = cluster.check(30, "WebhookFailing|").findings.remove(0);
    assert_eq!(found.key(), "api/WebhookFailing/hook.example");
    assert_eq!(found.impact, "StatefulSet shop/db (0 of 1 ready), Deployment shop/web (0 of 2 ready)");
}

#[test]
fn a_team_neither_fails_the_cluster_nor_crowds_out_others() {
    let mut cluster = Cluster::new();
    cluster.put("namespaces", "shop", json!({"metadata": {"labels": {"barque.dev/team": "shop"}}}));
    cluster.fill();
    for number in 0..MAX_APPLICATIONS {
        cluster.app(&format!("shop/web{number}"), unscheduled("1", "2 Insufficient cpu"));
    }
    cluster.app("zoo/traefik", waiting("ErrImagePull"));
    let Health { findings, applications, .. } = cluster.at(30);
    assert_eq!(findings, []);
    assert_eq!(applications[1].subject, "Deployment zoo/traefik");
    assert_eq!(applications.last().unwrap().problem, "90 more workloads lack replicas");
    assert!(applications.last().unwrap().affected.iter().any(|it| it == "Deployment shop/web99 is down"));
}

#[test]
fn the_ingress_addon_must_exist_run_and_have_an_address() {
    let enabled = Addons { ingress: true, load_balancers: true };
    Cluster(Snapshot::default(), enabled).check(30, "|");
    let mut cluster = Cluster(Cluster::new().0, enabled);
    let says = |cluster: &Cluster, text: &str| cluster.check(30, "AddonFailing|").findings[0].problem.contains(text);
    cluster.check(29, "|");
    assert!(says(&cluster, "not installed"));
    cluster.put("services", "kube-system/traefik", json!({"spec": {"type": "LoadBalancer"}}));
    cluster.app("kube-system/traefik", waiting("ErrImagePull"));
    assert!(says(&cluster, "ErrImagePull"));
    cluster.app("kube-system/traefik", bound("True", json!({"running": {}})));
    cluster.check(30, "|");
    cluster.node("a", json!({}), "NetworkUnavailable", "False");
    assert!(says(&cluster, "no address"));
}

#[test]
fn a_shared_machine_is_advisory_until_an_ingress_needs_its_port() {
    let mut cluster = Cluster(Snapshot::default(), Addons { ingress: true, load_balancers: true });
    let conditions = json!([{"type": "Ready", "status": "True"}, {"type": "NetworkUnavailable", "status": "False"},
        {"type": "ListenersUnknown", "status": "False", "message": "tcp 0.0.0.0 80 process nginx; tcp :: 80 process nginx"}]);
    let addresses = json!([{"type": "InternalIP", "address": "10.0.0.1"}]);
    cluster.put("nodes", "a", json!({"status": {"conditions": conditions, "addresses": addresses}}));
    let addon = json!({"metadata": {"labels": {"app.kubernetes.io/managed-by": "barque"}},
        "spec": {"replicas": 1, "selector": {}, "template": {"spec": {"containers": [{"name": "traefik"}]}}},
        "status": {"replicas": 1, "readyReplicas": 1}});
    cluster.put("deployments.apps", "kube-system/traefik", addon);
    let mut service = json!({"spec": {"type": "LoadBalancer", "ports": [{"port": 80, "protocol": "TCP"}]}});
    cluster.put("services", "kube-system/traefik", service.clone());
    let advisory = |cluster: &Cluster, codes: &str| {
        let mut health = cluster.check(30, codes);
        health.mark_advisory();
        assert!(health.findings[0].advisory);
        health.findings.remove(0).problem
    };
    assert_eq!(
        advisory(&cluster, "PortInUse|"),
        "Service kube-system/traefik leaves port 80/TCP to the process nginx on node a"
    );
    cluster.put("ingresses.networking.k8s.io", "shop/site", json!({}));
    assert!(cluster.check(30, "AddonFailing PortInUse|").findings[0].problem.contains("the process nginx on node a"));
    let granted = json!({"type": "barque.io/LoadBalancer", "status": "True", "reason": "NodeAddresses", "message": "",
        "lastTransitionTime": START});
    let ingress = json!([{"ip": "10.0.0.1", "ports": service["spec"]["ports"]}]);
    service["status"] = json!({"conditions": [granted], "loadBalancer": {"ingress": ingress}});
    cluster.put("services", "kube-system/traefik", service);
    assert!(advisory(&cluster, "PortShadowed|").contains("takes the clients of port 80/TCP"));
}

#[test]
fn an_ingress_counts_as_refused_only_once_its_guard_exists() {
    let (mut cluster, ingresses) = (Cluster::new(), "ingresses.networking.k8s.io");
    let pod = json!({"containers": [{"name": "c", "env": [{"name": "BARQUE_STRICT"}]}]});
    let addon = json!({"metadata": {"labels": {"app.kubernetes.io/managed-by": "barque"}},
        "spec": {"replicas": 0, "template": {"spec": pod}}});
    cluster.put("deployments.apps", "kube-system/traefik", addon);
    cluster.put(ingresses, "shop/admin", json!({"metadata": {"annotations": {"ingress.kubernetes.io/auth-url": "u"}}}));
    let mut health = cluster.check(0, "IngressUnprotected|");
    health.mark_advisory();
    assert!(!health.findings[0].advisory);
    let mut guards = barque_runtime::ingress::Addon::of(&cluster.0).map(|it| it.guards(it.routes()[0])).unwrap();
    cluster.put(ingresses, "kube-system/guard", guards.remove(0).1);
    cluster.check(0, "IngressRefused|");
    cluster.put("namespaces", "shop", json!({"metadata": {"labels": {"barque.dev/team": "true"}}}));
    cluster.check(0, "|IngressRefused");
}

#[test]
fn a_workload_that_joins_a_shortage_is_news_for_somebody() {
    let mut cluster = Cluster::new();
    cluster.fill();
    cluster.app("test/big", unscheduled("1", ""));
    let before = cluster.check(30, "NoCapacity|").findings.remove(0).affected;
    cluster.app("shop/web", unscheduled("1", ""));
    let after = cluster.check(30, "NoCapacity|").findings.remove(0).affected;
    assert_eq!(after[..2], ["Deployment shop/web", "Deployment shop/web is down"]);
    cluster.put("namespaces", "shop", json!({"metadata": {"labels": {"barque.dev/team": "shop"}}}));
    assert_eq!(cluster.check(30, "NoCapacity|NoCapacity").findings[0].affected, before);
}

#[test]
fn a_cron_job_is_reported_from_its_second_failure_until_a_success() {
    let hour = |hour: u8| format!("1970-01-01T0{hour}:00:00Z");
    let failed = json!({"conditions": [{"type": "Failed", "status": "True", "reason": "BackoffLimitExceeded"}]});
    let (active, running, stuck) = (json!({"active": [{}]}), json!({"ready": 1}), json!({"ready": 0}));
    for (run, job, mut status, suspend, expected) in [
        (1, Some(&failed), json!({}), false, None),
        (2, Some(&failed), json!({}), false, Some("failed (BackoffLimitExceeded)")),
        (2, Some(&failed), active.clone(), false, Some("failed (BackoffLimitExceeded)")),
        (2, Some(&failed), json!({}), true, None),
        (2, Some(&failed), json!({"lastSuccessfulTime": hour(1)}), false, None),
        (2, Some(&failed), json!({"lastSuccessfulTime": hour(3)}), false, None),
        (2, None, json!({}), false, Some("has been deleted")),
        (2, Some(&running), active.clone(), false, None),
        (1, Some(&stuck), active.clone(), false, Some("has no ready Pod")),
    ] {
        let (mut cluster, spec) =
            (Cluster::new(), json!({"schedule": "0 * * * *", "timeZone": "UTC", "suspend": suspend}));
        status["lastScheduleTime"] = json!(hour(run));
        cluster.put("cronjobs.batch", "shop/dump", json!({"spec": spec, "status": status}));
        if let Some(job) = job {
            let owner = json!({"apiVersion": "batch/v1", "kind": "CronJob", "name": "dump", "uid": "dump"});
            let metadata = json!({"name": "dump-1", "creationTimestamp": hour(run), "ownerReferences": [owner]});
            let job = Object::from_value(json!({"metadata": metadata, "status": job})).unwrap();
            cluster.0.stage(&Op::Put(Key::new("jobs.batch", "shop", "dump-1"), Draft::encode(&job)));
        }
        let mut health = cluster.check(3 * 3_600, if expected.is_some() { "|CronJobFailing" } else { "|" });
        let Some(detail) = expected else { continue };
        assert!(health.applications[0].problem.ends_with(detail), "{health:#?}");
        health.mark_advisory();
        assert!(!health.applications[0].advisory);
    }
}

#[test]
fn ignored_flags_and_fields_are_advisory_findings() {
    let mut cluster = Cluster(Cluster::new().0, Addons { ingress: false, load_balancers: true });
    let pod = json!({"containers": [{"name": "c", "args": ["--providers.file.directory=/tmp"]}]});
    let addon = json!({"metadata": {"labels": {"app.kubernetes.io/managed-by": "barque"}},
        "spec": {"replicas": 0, "template": {"spec": pod}}});
    cluster.put("deployments.apps", "kube-system/traefik", addon);
    let metadata = json!({"annotations": {"metallb.io/address-pool": "lan"}});
    cluster.put("services", "shop/web", json!({"metadata": metadata, "spec": {"type": "LoadBalancer"}}));
    cluster.check(0, "AddonMisconfigured FieldIgnored|");
    cluster.put("namespaces", "shop", json!({"metadata": {"labels": {"barque.dev/team": "true"}}}));
    let mut health = cluster.check(0, "AddonMisconfigured|FieldIgnored");
    health.mark_advisory();
    assert!(health.findings[0].advisory && health.applications[0].advisory);
    cluster.1.load_balancers = false;
    cluster.check(0, "AddonMisconfigured|");
}
