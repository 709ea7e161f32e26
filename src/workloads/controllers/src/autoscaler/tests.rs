use barque_runtime::{ContainerUsage, PodUsage};

use super::*;
use crate::testing::Cluster;

/// Every Pod's only container uses as many thousandths of a processor.
struct Meter(Arc<Mutex<Option<u64>>>, Arc<Mutex<Timestamp>>);

impl Usage for Meter {
    fn pod(&self, _node: &str, _uid: &str) -> Option<PodUsage> {
        let cpu_nanocores = (*self.0.lock())? * 1_000_000;
        let container = ContainerUsage { name: "c".to_owned(), cpu_nanocores, memory_bytes: 1 << 20 };
        Some(PodUsage { measured_at: *self.1.lock(), window: Duration::from_secs(10), containers: vec![container] })
    }
}

struct Bench {
    cluster: Cluster,
    load: Arc<Mutex<Option<u64>>>,
    time: Arc<Mutex<Timestamp>>,
    outside: Arc<Outside>,
}

/// Answers by the beginning of the path.
#[derive(Default)]
struct Outside(Mutex<Vec<(&'static str, Result<Value, String>)>>, Mutex<Vec<String>>);

impl OutsideMetrics for Outside {
    fn get(&self, group: &str, path: &str) -> Option<Result<Arc<Value>, String>> {
        self.1.lock().push(format!("{group}/{path}"));
        let answers = self.0.lock();
        let (_, answer) = answers.iter().find(|(start, _)| path.starts_with(start))?;
        Some(answer.clone().map(Arc::new))
    }
}

const TARGET: &str = "deployments.apps";

impl Bench {
    fn new() -> Self {
        let load: Arc<Mutex<Option<u64>>> = Arc::default();
        let time = Arc::new(Mutex::new(Timestamp::UNIX_EPOCH));
        let outside = Arc::new(Outside::default());
        let usage: Arc<dyn Usage> = Arc::new(Meter(Arc::clone(&load), Arc::clone(&time)));
        let answers: Arc<dyn OutsideMetrics> = Arc::clone(&outside) as _;
        let registry = Arc::new(barque_api::kinds::builtin());
        let cluster = Cluster::with(move |indexes| {
            let registry = Arc::clone(&registry);
            let source: RegistrySource = Arc::new(move || Arc::clone(&registry));
            let options = AutoscalerOptions::default();
            let (usage, answers, indexes) = (Arc::clone(&usage), Arc::clone(&answers), Arc::clone(indexes));
            vec![Arc::new(AutoscalerController::new(options, source, usage, answers, indexes)) as _]
        });
        Self { cluster, load, time, outside }
    }

    /// A target with as many ready Pods.
    fn target(&mut self, replicas: usize) {
        let selector = json!({"matchLabels": {"app": "web"}});
        let spec = json!({"replicas": replicas, "selector": selector});
        let status = json!({"replicas": replicas});
        let metadata = json!({"name": "web", "namespace": "default"});
        self.cluster.create(TARGET, json!({"metadata": metadata, "spec": spec, "status": status}));
        self.pods(0, replicas);
    }

    fn pods(&mut self, from: usize, to: usize) {
        let since = "2025-12-31T00:00:00Z";
        for number in from..to {
            let metadata = json!({"name": format!("web-{number}"), "namespace": "default", "labels": {"app": "web"}});
            let containers = json!([{"name": "c", "resources": {"requests": {"cpu": "100m"}}}]);
            let ready = json!({"type": "Ready", "status": "True", "lastTransitionTime": since});
            let status = json!({"phase": "Running", "startTime": since, "conditions": [ready]});
            let spec = json!({"nodeName": "n", "containers": containers});
            self.cluster.create("pods", json!({"metadata": metadata, "spec": spec, "status": status}));
        }
    }

    fn autoscaler(&mut self, name: &str, more: Value) {
        let cpu = json!({"type": "Utilization", "averageUtilization": 50});
        let mut spec = json!({
            "scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"},
            "minReplicas": 1, "maxReplicas": 10,
            "metrics": [{"type": "Resource", "resource": {"name": "cpu", "target": cpu}}],
        });
        for (key, value) in more.as_object().unwrap() {
            spec[key] = value.clone();
        }
        self.cluster.create(AUTOSCALERS, json!({"metadata": {"name": name, "namespace": "default"}, "spec": spec}));
        self.run();
    }

    fn run(&mut self) {
        *self.time.lock() = self.cluster.context().now;
        self.cluster.settle();
    }

    fn later(&mut self, seconds: u64) {
        self.cluster.advance(Duration::from_secs(seconds));
        self.run();
    }

    fn replicas(&self) -> i64 {
        self.cluster.object(TARGET, "default", "web").unwrap().integer(&["spec", "replicas"]).unwrap()
    }

    fn status(&self) -> Value {
        self.cluster.object(AUTOSCALERS, "default", "a").unwrap().get(&["status"]).cloned().unwrap()
    }

    /// Status and reason of a condition.
    fn condition(&self, kind: &str) -> String {
        let status = self.status();
        let found = status["conditions"].as_array().unwrap().iter().find(|c| c["type"] == kind).unwrap();
        format!("{} {}", found["status"].as_str().unwrap(), found["reason"].as_str().unwrap())
    }
}

#[test]
fn a_busy_target_grows_at_once_and_shrinks_after_a_while() {
    let mut bench = Bench::new();
    *bench.load.lock() = Some(100);
    bench.target(2);
    bench.autoscaler("a", json!({}));
    assert_eq!(bench.replicas(), 4);
    let status = bench.status();
    assert_eq!((&status["currentReplicas"], &status["desiredReplicas"]), (&json!(2), &json!(4)));
    let current = json!({"averageUtilization": 100, "averageValue": "100m"});
    assert_eq!(
        status["currentMetrics"],
        json!([{"type": "Resource", "resource": {"name": "cpu", "current": current}}])
    );
    assert!(status["lastScaleTime"].is_string());
    assert_eq!(bench.condition("AbleToScale"), "True SucceededRescale");
    assert_eq!(bench.condition("ScalingActive"), "True ValidMetricFound");
    assert_eq!(bench.condition("ScalingLimited"), "False DesiredWithinRange");
    let reason = "cpu resource utilization (percentage of request) above target";
    assert_eq!(bench.cluster.told(), [format!("SuccessfulRescale: New size: 4; reason: {reason}")]);

    bench.pods(2, 4);
    *bench.load.lock() = Some(10);
    bench.later(15);
    assert_eq!((bench.replicas(), bench.condition("AbleToScale")), (4, "True ScaleDownStabilized".to_owned()));
    bench.later(301);
    assert_eq!(bench.replicas(), 1);
    assert!(
        bench.cluster.told().contains(&"SuccessfulRescale: New size: 1; reason: All metrics below target".to_owned())
    );
}

#[test]
fn each_direction_has_its_own_tolerance() {
    let rules = |tolerance: &str| {
        let policies = json!([{"type": "Pods", "value": 4, "periodSeconds": 15}]);
        json!({"tolerance": tolerance, "stabilizationWindowSeconds": 0, "selectPolicy": "Max", "policies": policies})
    };
    // Usage is 8 % above the target: within the usual tolerance.
    for (up, down, replicas) in [("50m", "200m", 3), ("200m", "50m", 2)] {
        let mut bench = Bench::new();
        *bench.load.lock() = Some(54);
        bench.target(2);
        bench.autoscaler("a", json!({"behavior": {"scaleUp": rules(up), "scaleDown": rules(down)}}));
        assert_eq!(bench.replicas(), replicas, "{up} up, {down} down");
    }
}

#[test]
fn memory_is_shown_in_binary_notation() {
    let mut bench = Bench::new();
    *bench.load.lock() = Some(10);
    bench.target(2);
    let target = json!({"type": "AverageValue", "averageValue": "1Mi"});
    bench.autoscaler("a", json!({"metrics": [{"type": "Resource", "resource": {"name": "memory", "target": target}}]}));
    let status = bench.status();
    assert_eq!(status["currentMetrics"][0]["resource"]["current"], json!({"averageValue": "1Mi"}));
}

#[test]
fn what_this_controller_writes_makes_it_look_no_sooner() {
    let mut bench = Bench::new();
    *bench.load.lock() = Some(50);
    bench.target(2);
    bench.autoscaler("a", json!({}));
    let writes = bench.cluster.writes();
    *bench.load.lock() = Some(100);
    bench.later(5);
    assert_eq!((bench.cluster.writes(), bench.replicas()), (writes, 2));
    bench.cluster.patch(AUTOSCALERS, "default", "a", json!({"spec": {"maxReplicas": 3}}));
    bench.run();
    assert_eq!((bench.replicas(), bench.condition("ScalingLimited")), (3, "True TooManyReplicas".to_owned()));
}

/// Keeps every change of the leader from being told as a failure of metrics.
#[test]
fn a_new_leader_waits_until_agents_have_told_what_pods_use() {
    let mut bench = Bench::new();
    *bench.load.lock() = Some(50);
    bench.target(2);
    bench.autoscaler("a", json!({}));
    assert_eq!(bench.condition("ScalingActive"), "True ValidMetricFound");
    let before = (bench.cluster.writes(), bench.cluster.told());
    *bench.load.lock() = None;
    bench.cluster.new_leader();
    bench.run();
    bench.later(10);
    assert_eq!((bench.cluster.writes(), bench.cluster.told()), before);
    bench.later(20);
    assert_eq!(bench.condition("ScalingActive"), "False FailedGetResourceMetric", "agents say nothing");
}

#[test]
fn bounds_hold_without_any_metric() {
    for (replicas, expected) in [(0, 0), (1, 2), (5, 4)] {
        let mut bench = Bench::new();
        bench.target(replicas);
        bench.autoscaler("a", json!({"minReplicas": 2, "maxReplicas": 4}));
        assert_eq!(bench.replicas(), expected);
        if replicas == 0 {
            assert_eq!(bench.condition("ScalingActive"), "False ScalingDisabled");
        }
    }
}

#[test]
fn what_is_wrong_is_said() {
    let mut bench = Bench::new();
    bench.autoscaler("a", json!({}));
    assert_eq!(bench.condition("AbleToScale"), "False FailedGetScale");
    assert_eq!(bench.cluster.told(), ["FailedGetScale: deployments.apps \"web\" not found"]);
    bench.target(2);
    bench.later(15);
    assert_eq!(bench.condition("ScalingActive"), "False FailedGetResourceMetric");
    let why = "failed to get cpu utilization: unable to get metrics for resource cpu: no metrics returned from resource metrics API";
    let told = bench.cluster.told();
    assert_eq!(told[1], format!("FailedGetResourceMetric: {why}"));
    let first = format!("first error is: failed to get cpu resource metric value: {why}");
    assert_eq!(told[2], format!("FailedComputeMetricsReplicas: invalid metrics (1 invalid out of 1), {first}"));
    bench.autoscaler("b", json!({}));
    bench.later(15);
    assert_eq!(bench.condition("ScalingActive"), "False AmbiguousSelector");
}

#[test]
fn other_metrics_come_from_other_servers() {
    let item = |name: &str, value: &str| json!({"describedObject": {"name": name}, "value": value});
    let pods = json!({"items": [item("web-0", "15"), item("web-1", "15")]});
    let object = json!({"items": [item("in", "4k")]});
    let external = json!({"items": [{"value": "5"}, {"value": "7"}]});
    let selector = json!({"matchLabels": {"queue": "a b"}});
    for (metric, path, answer, expected, asked) in [
        (
            json!({"type": "Pods", "pods": {"metric": {"name": "hits"}, "target": {"type": "AverageValue", "averageValue": "10"}}}),
            "namespaces/default/pods/*/hits",
            pods,
            3,
            "custom.metrics.k8s.io/namespaces/default/pods/*/hits?labelSelector=app%3Dweb",
        ),
        (
            json!({"type": "Object", "object": {"metric": {"name": "rate"}, "target": {"type": "Value", "value": "2k"},
                "describedObject": {"apiVersion": "networking.k8s.io/v1", "kind": "Ingress", "name": "in"}}}),
            "namespaces/default/ingresses.networking.k8s.io/in/rate",
            object,
            4,
            "custom.metrics.k8s.io/namespaces/default/ingresses.networking.k8s.io/in/rate",
        ),
        (
            json!({"type": "External", "external": {"metric": {"name": "depth", "selector": selector},
                "target": {"type": "AverageValue", "averageValue": "4"}}}),
            "namespaces/default/depth",
            external,
            3,
            "external.metrics.k8s.io/namespaces/default/depth?labelSelector=queue%3Da%20b",
        ),
    ] {
        let mut bench = Bench::new();
        bench.target(2);
        bench.autoscaler("a", json!({"metrics": [metric]}));
        assert_eq!(bench.replicas(), 2, "the answer is on its way");
        bench.outside.0.lock().push((path, Ok(answer)));
        bench.later(1);
        assert_eq!((bench.replicas(), bench.outside.1.lock()[0].as_str()), (expected, asked));
        bench.outside.0.lock()[0].1 = Err("it is closed".to_owned());
        bench.later(15);
        assert!(bench.condition("ScalingActive").starts_with("False FailedGet"));
        if path.ends_with("depth") {
            let why = "unable to get external metric default/depth/queue=a b: \
                       unable to fetch metrics from external metrics API: it is closed";
            let full = format!("failed to get depth external metric value: failed to get depth external metric: {why}");
            let whole = format!("invalid metrics (1 invalid out of 1), first error is: {full}");
            assert_eq!(bench.cluster.told().last(), Some(&format!("FailedComputeMetricsReplicas: {whole}")));
        }
    }
}

#[test]
fn a_metric_that_fails_keeps_the_target_from_shrinking_not_from_growing() {
    let memory = json!({"type": "Resource", "resource": {"name": "memory", "target": {"type": "Utilization", "averageUtilization": 50}}});
    let cpu = json!({"type": "Resource", "resource": {"name": "cpu", "target": {"type": "Utilization", "averageUtilization": 50}}});
    for (load, expected, active) in [(100, 4, "True ValidMetricFound"), (10, 2, "False FailedGetResourceMetric")] {
        let mut bench = Bench::new();
        *bench.load.lock() = Some(load);
        bench.target(2);
        bench.autoscaler("a", json!({"metrics": [memory, cpu]}));
        assert_eq!((bench.replicas(), bench.condition("ScalingActive").as_str()), (expected, active));
        // Clients find them by the place of the metric.
        let status = bench.status();
        let measured = &status["currentMetrics"];
        assert_eq!((&measured[0], &measured[1]["type"]), (&json!({"type": ""}), &json!("Resource")));
    }
}
