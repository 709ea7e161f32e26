//! The metrics API (`kubectl top`): what agents have told the leader, as
//! objects. The other masters ask the leader, and keep the answer for a moment.

use std::sync::Arc;
use std::time::Duration;

use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::quantity::Quantity;
use barque_api::world::format_time;
use barque_api::{Object, Reason, StatusError};
use barque_master_core::member_endpoint::member_endpoint;
use barque_pipeline::pipeline::Measurements;
use barque_pki::certificates::Certificates;
use barque_pki::tls::TlsError;
use barque_proto::v1::sessions_client::SessionsClient;
use barque_proto::v1::{ContainerUsage, NodeUsage, PodUsage, UsageRequest};
use barque_raft::RaftStore;
use barque_sessions::UsageTable;
use barque_store::{Record, Snapshot, Store};
use futures::future::BoxFuture;
use futures::{FutureExt, TryStreamExt};
use serde_json::{Value, json};
use tokio::sync::Mutex;
use tokio::time::Instant;
use tonic::transport::Channel;

/// How long a leader's answer is used again.
const FRESH: Duration = Duration::from_secs(3);
/// For the whole answer of the leader.
const PATIENCE: Duration = Duration::from_secs(10);
/// Bytes that the figures of one node may have.
const MAX_MESSAGE: usize = 64 << 20;

type Figures = Arc<Vec<Arc<NodeUsage>>>;

/// See the module's documentation.
pub struct UsageMetrics {
    store: RaftStore,
    own: Arc<UsageTable>,
    certificates: Certificates,
    kept: Mutex<Option<(Instant, Figures)>>,
}

impl UsageMetrics {
    /// With what this master is told while it leads.
    pub fn new(store: RaftStore, own: Arc<UsageTable>, certificates: Certificates) -> Self {
        Self { store, own, certificates, kept: Mutex::default() }
    }

    /// The latest report of each node, which may be two minutes old.
    pub async fn figures(&self) -> Result<Figures, StatusError> {
        if self.store.leadership().borrow().established {
            return Ok(Arc::new(self.own.all()));
        }
        // Whoever comes while the leader is asked waits for the same answer.
        let mut kept = self.kept.lock().await;
        if let Some((_, figures)) = kept.as_ref().filter(|(at, _)| at.elapsed() < FRESH) {
            return Ok(Arc::clone(figures));
        }
        let unavailable = |why: String| {
            StatusError::new(Reason::ServiceUnavailable, format!("metrics not available: cannot ask the leader: {why}"))
        };
        let asked = tokio::time::timeout(PATIENCE, self.ask_leader()).await;
        let answer = asked.unwrap_or_else(|_| Err("it does not respond".to_owned())).map_err(unavailable)?;
        let figures = Arc::new(answer);
        *kept = Some((Instant::now(), Arc::clone(&figures)));
        Ok(figures)
    }

    async fn ask_leader(&self) -> Result<Vec<Arc<NodeUsage>>, String> {
        let status = self.store.status();
        let leader = status.members.iter().find(|member| Some(member.member.id) == status.leader);
        let leader = &leader.ok_or("there is none")?.member;
        let channel = self.connect(leader).await.map_err(|error| error.to_string())?;
        let mut client = SessionsClient::new(channel).max_decoding_message_size(MAX_MESSAGE);
        let told = |status: tonic::Status| status.message().to_owned();
        let answer = client.usage(UsageRequest {}).await.map_err(told)?;
        answer.into_inner().map_ok(Arc::new).try_collect().await.map_err(told)
    }

    async fn connect(&self, leader: &barque_raft_model::options::Member) -> Result<Channel, TlsError> {
        Ok(member_endpoint(&self.certificates, leader)?.connect().await?)
    }
}

impl Measurements for UsageMetrics {
    fn objects<'a>(&'a self, storage: &'a str, namespace: &'a str) -> BoxFuture<'a, Result<Vec<Object>, StatusError>> {
        async move {
            let figures = self.figures().await?;
            let snapshot = self.store.view().snapshot();
            Ok(match storage {
                "nodes.metrics.k8s.io" => nodes(&figures, &snapshot),
                _ => pods(&figures, &snapshot, namespace),
            })
        }
        .boxed()
    }

    fn node_summary<'a>(&'a self, node: &'a str) -> BoxFuture<'a, Result<Value, StatusError>> {
        async move {
            let figures = self.figures().await?;
            let snapshot = self.store.view().snapshot();
            let measured = figures.iter().find(|usage| usage.node_name == node);
            measured.and_then(|usage| summary(usage, &snapshot)).ok_or_else(|| {
                let text = format!("metrics not available: node {node:?} has not reported any recently");
                StatusError::new(Reason::ServiceUnavailable, text)
            })
        }
        .boxed()
    }
}

/// The figures of a node as `k8s.io/kubelet/pkg/apis/stats/v1alpha1` has them,
/// as far as agents measure. A Pod uses what its containers use.
fn summary(measured: &NodeUsage, snapshot: &Snapshot) -> Option<Value> {
    let time = measured_at(measured)?;
    let with_figures = |mut of: Value, cpu_nanocores: u64, cpu_total_nanos: Option<u64>, memory_bytes: u64| {
        of["cpu"] = json!({"time": time, "usageNanoCores": cpu_nanocores});
        if let Some(total) = cpu_total_nanos {
            of["cpu"]["usageCoreNanoSeconds"] = json!(total);
        }
        of["memory"] = json!({"time": time, "workingSetBytes": memory_bytes});
        of
    };
    let pod = |usage: &PodUsage| {
        let record = snapshot.find("pods", &usage.namespace, &usage.name).filter(|pod| pod.uid() == usage.uid)?;
        let pod = record.object();
        let container = |c: &ContainerUsage| {
            let of = json!({"name": c.name, "startTime": started(pod, &c.name)});
            with_figures(of, c.cpu_nanocores, c.cpu_total_nanos, c.memory_bytes)
        };
        let of = json!({
            "podRef": {"name": usage.name, "namespace": usage.namespace, "uid": usage.uid},
            "startTime": pod.get(&["status", "startTime"]),
            "containers": usage.containers.iter().map(container).collect::<Vec<_>>(),
        });
        let sum = |figure: fn(&ContainerUsage) -> u64| usage.containers.iter().map(figure).fold(0, u64::saturating_add);
        let mut containers = usage.containers.iter();
        let total = containers.try_fold(0_u64, |sum, c| Some(sum.saturating_add(c.cpu_total_nanos?)));
        Some(with_figures(of, sum(|c| c.cpu_nanocores), total, sum(|c| c.memory_bytes)))
    };
    let pods: Vec<Value> = measured.pods.iter().filter_map(pod).collect();
    let node = json!({"nodeName": measured.node_name});
    let node = with_figures(node, measured.cpu_nanocores, measured.cpu_total_nanos, measured.memory_bytes);
    Some(json!({"node": node, "pods": pods}))
}

/// Since when a container runs, as its Pod's status says.
fn started<'a>(pod: &'a Object, container: &str) -> Option<&'a Value> {
    let lists = ["containerStatuses", "initContainerStatuses", "ephemeralContainerStatuses"];
    let mut statuses = lists.iter().filter_map(|list| pod.get(&["status", list])?.as_array()).flatten();
    statuses.find(|status| status["name"] == container)?.get("state")?.get("running")?.get("startedAt")
}

fn nodes(figures: &[Arc<NodeUsage>], snapshot: &Snapshot) -> Vec<Object> {
    let object = |usage: &Arc<NodeUsage>| {
        let node = snapshot.find("nodes", "", &usage.node_name)?;
        let amounts = amounts(usage.cpu_nanocores, usage.memory_bytes);
        metrics("NodeMetrics", node, usage, &json!({"usage": amounts}))
    };
    figures.iter().filter_map(object).collect()
}

/// By namespace and name, as lists are.
fn pods(figures: &[Arc<NodeUsage>], snapshot: &Snapshot, namespace: &str) -> Vec<Object> {
    let all = figures.iter().flat_map(|node| node.pods.iter().map(move |pod| (node, pod)));
    let mut wanted: Vec<(&Arc<NodeUsage>, &PodUsage)> =
        all.filter(|(_, pod)| namespace.is_empty() || pod.namespace == namespace).collect();
    wanted.sort_by(|(_, a), (_, b)| (&a.namespace, &a.name).cmp(&(&b.namespace, &b.name)));
    let object = |(node, usage): (&Arc<NodeUsage>, &PodUsage)| {
        let pod = snapshot.find("pods", &usage.namespace, &usage.name).filter(|pod| pod.uid() == usage.uid)?;
        let containers: Vec<Value> = usage
            .containers
            .iter()
            .map(|c| json!({"name": c.name, "usage": amounts(c.cpu_nanocores, c.memory_bytes)}))
            .collect();
        metrics("PodMetrics", pod, node, &json!({"containers": containers}))
    };
    wanted.into_iter().filter_map(object).collect()
}

fn measured_at(measured: &NodeUsage) -> Option<String> {
    Timestamp::from_millisecond(i64::try_from(measured.measured_at_ms).ok()?).ok().map(format_time)
}

fn metrics(kind: &str, of: &Record, measured: &NodeUsage, more: &Value) -> Option<Object> {
    let time = measured_at(measured)?;
    let name = &of.key().object;
    let mut value = json!({
        "apiVersion": "metrics.k8s.io/v1beta1", "kind": kind,
        "metadata": {"name": &*name.name, "creationTimestamp": time},
        "timestamp": time, "window": go_duration(measured.window_ms),
    });
    if !name.namespace.is_empty() {
        value["metadata"]["namespace"] = json!(&*name.namespace);
    }
    if let Some(labels) = of.excerpt(|_, field| field == "labels").object.labels() {
        value["metadata"]["labels"] = json!(labels);
    }
    for (key, part) in more.as_object()? {
        value[key] = part.clone();
    }
    Object::from_value(value).ok()
}

/// As agents of other clusters tell it: billionths of a processor, KiB.
fn amounts(cpu_nanocores: u64, memory_bytes: u64) -> Value {
    let memory = i64::try_from(memory_bytes / 1024 * 1024).unwrap_or(i64::MAX);
    json!({"cpu": format!("{cpu_nanocores}n"), "memory": Quantity::from_bytes(memory).to_string()})
}

/// A time as Go writes it: `10.05s`, `1m0s`.
fn go_duration(ms: u32) -> String {
    let (minutes, rest) = (ms / 60_000, ms % 60_000);
    let seconds = format!("{}.{:03}", rest / 1_000, rest % 1_000);
    let seconds = seconds.trim_end_matches('0').trim_end_matches('.');
    if minutes > 0 { format!("{minutes}m{seconds}s") } else { format!("{seconds}s") }
}

#[cfg(test)]
mod tests {
    use barque_store::{Draft, Key, Limits, MemoryStore, Op, RequestId, Txn};

    use super::*;

    #[tokio::test]
    async fn a_summary_has_what_is_measured_of_pods_that_exist() {
        let pod = Object::from_value(json!({
            "apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p", "namespace": "default", "uid": "u"},
            "status": {
                "startTime": "then",
                "containerStatuses": [{"name": "a", "state": {"running": {"startedAt": "later"}}}],
            },
        }))
        .unwrap();
        let store = MemoryStore::new(Limits::default());
        let ops = vec![Op::Put(Key::new("pods", "default", "p"), Draft::encode(&pod))];
        let txn = Txn { request_id: RequestId(1), actor_term: None, preconditions: vec![], ops };
        store.propose(txn, Duration::from_secs(5)).await.unwrap();

        let container = |name: &str, cpu_nanocores, cpu_total_nanos| ContainerUsage {
            name: name.into(),
            cpu_nanocores,
            memory_bytes: 7,
            cpu_total_nanos,
        };
        let containers = vec![container("a", 1, Some(10)), container("b", 2, Some(20))];
        let known = PodUsage { namespace: "default".into(), name: "p".into(), uid: "u".into(), containers };
        let replaced = PodUsage { uid: "old".into(), ..known.clone() };
        let measured = NodeUsage {
            node_name: "n".into(),
            measured_at_ms: 5_000,
            cpu_nanocores: 9,
            memory_bytes: 20,
            pods: vec![known, replaced],
            cpu_total_nanos: Some(90),
            ..NodeUsage::default()
        };
        let time = "1970-01-01T00:00:05Z";
        let cpu =
            |nanocores: u64| json!({"time": time, "usageNanoCores": nanocores, "usageCoreNanoSeconds": nanocores * 10});
        let memory = |bytes: u64| json!({"time": time, "workingSetBytes": bytes});
        let expected = json!({
            "node": {"nodeName": "n", "cpu": cpu(9), "memory": memory(20)},
            "pods": [{
                "podRef": {"name": "p", "namespace": "default", "uid": "u"}, "startTime": "then",
                "cpu": cpu(3), "memory": memory(14),
                "containers": [
                    {"name": "a", "startTime": "later", "cpu": cpu(1), "memory": memory(7)},
                    {"name": "b", "startTime": null, "cpu": cpu(2), "memory": memory(7)},
                ],
            }],
        });
        assert_eq!(summary(&measured, &store.view().snapshot()), Some(expected));

        // An agent that tells no sums, or not all of them.
        let mut measured = measured;
        measured.cpu_total_nanos = None;
        measured.pods[0].containers[1].cpu_total_nanos = None;
        let shown = summary(&measured, &store.view().snapshot()).unwrap();
        let has_sum = |of: &Value| of["cpu"].get("usageCoreNanoSeconds").is_some();
        assert!(!has_sum(&shown["node"]) && !has_sum(&shown["pods"][0]) && has_sum(&shown["pods"][0]["containers"][0]));
    }
}
