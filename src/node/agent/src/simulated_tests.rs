//! Simulated Pods from assignment to report.

use super::*;
use crate::pods::testing::desired;
use serde_json::{Value, json};

/// Longest wait for anything.
const PATIENCE: Duration = Duration::from_mins(1);

struct Simulation {
    runtime: Arc<SimulatedRuntime>,
    outbox: Arc<Outbox>,
    shutdown: tokio_util::sync::DropGuard,
}

fn simulation(options: SimulatedOptions) -> Simulation {
    let runtime = SimulatedRuntime::new(options, World::system());
    let outbox = Arc::new(Outbox::default());
    runtime.add_node("n-0", Arc::clone(&outbox), "127.0.0.1".to_owned());
    let shutdown = CancellationToken::new();
    tokio::spawn(Arc::clone(&runtime).run(shutdown.clone()));
    Simulation { runtime, outbox, shutdown: shutdown.drop_guard() }
}

impl Simulation {
    fn set(&self, pod: &Desired) {
        let changes = vec![PodChange::Upsert(Arc::new(pod.clone()))];
        Arc::clone(&self.runtime).update("n-0", Update { changes, assigned: None });
    }

    /// Reports until one fits.
    async fn until(&self, fits: impl Fn(&PodStatusUpdate, &Value) -> bool) -> Value {
        let wait = async {
            loop {
                if let Some(batch) = self.outbox.next_batch() {
                    for update in &batch.pods {
                        let status: Value = serde_json::from_slice(&update.status).expect("JSON");
                        if fits(update, &status) {
                            self.outbox.reset();
                            return status;
                        }
                    }
                    let (sequence, term) = (batch.sequence, 1);
                    self.outbox.receipt(&barque_proto::v1::StatusReceipt { sequence, term, refused: vec![] });
                    continue;
                }
                self.outbox.changed().await;
            }
        };
        tokio::time::timeout(PATIENCE, wait).await.expect("in time")
    }
}

fn quick() -> SimulatedOptions {
    SimulatedOptions { start_delay_min_ms: 1, start_delay_max_ms: 5, ..SimulatedOptions::default() }
}

#[tokio::test]
async fn a_pod_runs_and_ends() {
    let simulation = simulation(quick());
    let mut pod = desired(json!({"initContainers": [{"name": "i", "image": "i"}],
        "containers": [{"name": "a", "image": "i", "readinessProbe": {"tcpSocket": {"port": 1}}}]}));
    simulation.set(&pod);
    let up = simulation.until(|_, status| status["phase"] == "Running").await;
    assert_eq!(up["podIP"], "10.64.0.1");
    let ready = simulation
        .until(|_, s| s["conditions"].as_array().is_some_and(|all| all.iter().all(|c| c["status"] == "True")))
        .await;
    assert_eq!(ready["initContainerStatuses"][0]["state"]["terminated"]["reason"], "Completed");
    let metadata = &mut Arc::make_mut(&mut pod.pod).metadata;
    metadata.deletion_timestamp =
        Some(barque_api::k8s_openapi::apimachinery::pkg::apis::meta::v1::Time(World::system().now()));
    simulation.set(&pod);
    simulation.until(|update, _| update.terminated).await;
    Arc::clone(&simulation.runtime)
        .update("n-0", Update { changes: vec![PodChange::Remove("u".into())], assigned: None });
    let gone = async {
        while !simulation.runtime.inner.lock().pods.is_empty() {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(PATIENCE, gone).await.expect("in time");
    drop(simulation.shutdown);
}

/// Keeps out two Pods on one port after a restore that undoes a deletion.
#[tokio::test]
async fn a_pod_whose_deletion_is_undone_has_its_port_again() {
    let simulation = simulation(quick());
    let port = json!({"containerPort": 80, "hostPort": 8080});
    let pod = desired(json!({"containers": [{"name": "a", "image": "i", "ports": [port]}]}));
    simulation.set(&pod);
    simulation.until(|_, status| status["phase"] == "Running").await;
    let mut deleted = pod.clone();
    Arc::make_mut(&mut deleted.pod).metadata.deletion_timestamp =
        Some(barque_api::k8s_openapi::apimachinery::pkg::apis::meta::v1::Time(World::system().now()));
    simulation.set(&deleted);
    simulation.until(|update, _| update.terminated).await;
    simulation.set(&pod);
    simulation.until(|_, status| status["phase"] == "Running").await;
    let mut other = pod.clone();
    Arc::make_mut(&mut other.pod).metadata.uid = Some("other".to_owned());
    simulation.set(&other);
    let first = simulation.until(|update, _| update.uid == "other").await;
    assert_eq!(first["reason"], "NodePorts");
}

#[tokio::test]
async fn failures_come_at_their_rates() {
    let crashing = simulation(SimulatedOptions { crash_rate: 1.0, crash_after_ms: 1, ..quick() });
    crashing.set(&desired(json!({"containers": [{"name": "a", "image": "i"}]})));
    let looping =
        crashing.until(|_, s| s["containerStatuses"][0]["state"]["waiting"]["reason"] == "CrashLoopBackOff").await;
    assert_eq!(looping["containerStatuses"][0]["restartCount"], 1);
    let failing = simulation(SimulatedOptions { image_failure_rate: 1.0, ..quick() });
    failing.set(&desired(json!({"containers": [{"name": "a", "image": "i"}]})));
    failing.until(|_, s| s["containerStatuses"][0]["state"]["waiting"]["reason"] == "ErrImagePull").await;
}

#[tokio::test]
async fn a_pod_that_sets_what_is_not_its_own_is_refused() {
    let pod = desired(json!({"containers": [{"name": "a", "image": "i"}],
        "securityContext": {"sysctls": [{"name": "kernel.shmmax", "value": "1"}]}}));
    let strict = simulation(quick());
    strict.set(&pod);
    let status = strict.until(|_, status| status["phase"] == "Failed").await;
    assert_eq!(status["reason"], "SysctlForbidden");
    assert_eq!(status["message"], "Pod was rejected: forbidden sysctl: \"kernel.shmmax\" not allowlisted");
    let lenient = simulation(SimulatedOptions { allowed_unsafe_sysctls: vec!["kernel.shm*".to_owned()], ..quick() });
    lenient.set(&pod);
    lenient.until(|_, status| status["phase"] == "Running").await;
}

#[tokio::test]
async fn jobs_complete() {
    let simulation = simulation(SimulatedOptions { run_seconds: 1, ..quick() });
    simulation.set(&desired(json!({"restartPolicy": "Never", "containers": [{"name": "a", "image": "i"}]})));
    simulation.until(|update, status| status["phase"] == "Succeeded" && update.terminated).await;
}

#[tokio::test]
async fn a_pod_may_say_when_and_how_it_ends() {
    let annotated = |pairs: &[(&str, &str)]| {
        let mut pod = desired(json!({"restartPolicy": "Never", "containers": [{"name": "a", "image": "i"}]}));
        let pairs = pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
        Arc::make_mut(&mut pod.pod).metadata.annotations = Some(pairs.collect());
        pod
    };
    for (pairs, phase, code) in
        [(vec![(RUN_SECONDS, "0.01")], "Succeeded", 0), (vec![(RUN_SECONDS, "0"), (EXIT_CODE, "42")], "Failed", 42)]
    {
        let simulation = simulation(quick());
        simulation.set(&annotated(&pairs));
        let status = simulation.until(|_, status| status["phase"] == phase).await;
        assert_eq!(status["containerStatuses"][0]["state"]["terminated"]["exitCode"], code);
    }
    let simulation = simulation(quick());
    simulation.set(&annotated(&[(RUN_SECONDS, "soon")]));
    simulation.until(|_, status| status["phase"] == "Running").await;
}

#[tokio::test]
async fn running_containers_use_something() {
    let simulation = simulation(quick());
    assert!(simulation.runtime.usage("n-0").expect("known").pods.is_empty());
    let pod = desired(json!({"containers": [{"name": "a", "image": "i"}]}));
    simulation.set(&pod);
    simulation.until(|_, status| status["phase"] == "Running").await;
    let usage = simulation.runtime.usage("n-0").expect("known");
    assert_eq!((usage.pods[0].uid.as_str(), usage.pods[0].containers[0].name.as_str()), ("u", "a"));
    assert!(usage.cpu_nanocores > usage.pods[0].containers[0].cpu_nanocores);
    let container = |usage: &NodeUsage| usage.pods[0].containers[0].cpu_total_nanos;
    let has_grown = |now: &NodeUsage| now.cpu_total_nanos > usage.cpu_total_nanos && container(now) > container(&usage);
    let more = async {
        while !simulation.runtime.usage("n-0").as_ref().is_some_and(has_grown) {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(PATIENCE, more).await.expect("in time");
    assert!(simulation.runtime.usage("elsewhere").is_none());
}
