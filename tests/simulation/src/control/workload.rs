//! A Deployment without a readiness probe runs in one zone, a second zone joins, and something fails.
//!
//! Whether a Pod works follows from the fault, and not from its status: a ready Pod may serve nobody.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use barque_agent::member::Member;
use barque_agent::options::SimulatedOptions;
use barque_api::Object;
use barque_api::k8s_openapi::api::core::v1::NodeCondition;
use barque_api::patch::PatchType;
use barque_pipeline::{Door, Patch, RequestContext};
use barque_store::Store;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::outcome::{Metric, Outcome};
use crate::nodes::{self, Shape};
use crate::office::{self, NODES, Office, Outlook, Powered, RESTLESS, Settings};
use crate::unique::store::{ADDRESS, EpochStore};

const OLD_ZONE: [u32; 2] = [0, 1];
const NEW_ZONE: [u32; 2] = [2, 3];
/// For nodes to register, and for Pods to start.
const STARTUP: Duration = Duration::from_secs(3);
const REPLACE_AFTER: Duration = Duration::from_secs(15);
const EXIT_AFTER_MS: u64 = 20_000;
/// They are spread evenly over the Service's ready endpoints.
const REQUESTS_PER_SECOND: usize = 60;

/// What fails when, or after, the second zone joins.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum NodeFault {
    /// The Pod network between the zones is blocked, and the agents report it. Clients are in the old zone.
    BlockedZone,
    /// No new Pod serves. In the new zone, where moves lead, their containers exit after 20 s.
    NewPodsExit,
    /// A node of the old zone loses power before any move.
    NodeLost,
    /// The old zone loses power once the replicas have had time to spread.
    ZoneLost,
}

struct Cluster {
    office: Office,
    powered: Powered,
    /// The agents and power switches of the nodes that are on.
    running: BTreeMap<u32, (Arc<Member>, CancellationToken)>,
}

fn node_name(number: u32) -> String {
    format!("{NODES}-{number}")
}

impl Cluster {
    async fn bootstrap(acts: bool) -> Self {
        let (masters, powered) = (Arc::new(EpochStore::empty()), Powered::default());
        let store: Arc<dyn Store> = masters.clone();
        let settings = Settings {
            switched_off: HashSet::from([RESTLESS.to_owned()]),
            replace_after: acts.then_some(REPLACE_AFTER),
            powered: Arc::clone(&powered),
            rebalances: acts,
            replaces_stuck_pods: acts,
            ..Settings::default()
        };
        let office = Office::open(Arc::clone(&store), masters, settings, |client| {
            vec![Outlook { store, client: Arc::new(client) }]
        });
        let context = RequestContext::internal("bootstrap", None);
        office.pipeline.bootstrap(&context, None).await.expect("the store has a quorum");
        Self { office, powered, running: BTreeMap::new() }
    }

    fn add_zone(&mut self, zone: &str, numbers: [u32; 2], containers_exit: bool) {
        let leader = self.office.clone();
        let masters = office::masters(vec![ADDRESS.to_owned()], None, move |_: &str| Some(leader.clone()));
        let shape = Shape { cpus: 4, zone: Some(zone.to_owned()), start_delay_ms: 100 };
        let crash_rate = f64::from(containers_exit);
        for number in numbers {
            let runtime = SimulatedOptions { crash_rate, crash_after_ms: EXIT_AFTER_MS, ..SimulatedOptions::default() };
            self.running.insert(number, nodes::start_with(number, &shape, &masters, runtime));
            self.powered.lock().insert(nodes::address(number));
        }
    }

    async fn deploy(&self, replicas: usize) {
        let labels = json!({"app": "web"});
        let template =
            json!({"metadata": {"labels": labels}, "spec": {"containers": [{"name": "c", "image": "web:1"}]}});
        let deployment = json!({
            "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web", "namespace": "default"},
            "spec": {"replicas": replicas, "selector": {"matchLabels": labels}, "template": template},
        });
        let service = json!({
            "apiVersion": "v1", "kind": "Service", "metadata": {"name": "web", "namespace": "default"},
            "spec": {"selector": labels, "ports": [{"port": 80}]},
        });
        for (resource, body) in [("deployments.apps", deployment), ("services", service)] {
            let target = self.office.pipeline.target(resource, "default", "web").expect("a built-in resource");
            let (context, patch) = (RequestContext::internal("admin", None), Patch { kind: PatchType::Apply, body });
            self.office.pipeline.patch(&context, &target, Door::Main, &patch).await.expect("the object is valid");
        }
    }

    /// Each agent reports what a real one does when it reaches only the nodes of its own zone.
    fn block_pod_network(&self) {
        for (number, (agent, _)) in &self.running {
            let other_zone = if OLD_ZONE.contains(number) { NEW_ZONE } else { OLD_ZONE };
            let peers = other_zone.map(node_name).join(", ");
            let condition = NodeCondition {
                type_: "NetworkUnavailable".to_owned(),
                status: "False".to_owned(),
                reason: Some("PeersUnreachable".to_owned()),
                message: Some(format!("no answer from {peers} over the Pod network")),
                ..NodeCondition::default()
            };
            agent.edit_status(|status| status.conditions.get_or_insert_default().push(condition));
        }
    }

    fn power_off(&mut self, numbers: &[u32]) {
        for number in numbers {
            let (_, power) = self.running.remove(number).expect("a node is lost only once");
            power.cancel();
            self.powered.lock().remove(&nodes::address(*number));
        }
    }

    /// The Pods that are not being deleted, by UID.
    fn pods(&self) -> BTreeMap<String, Arc<Object>> {
        let snapshot = self.office.pipeline.store().view().snapshot();
        let live = snapshot.list("pods", Some("default")).filter(|pod| !pod.object().is_terminating());
        live.map(|pod| (pod.uid().to_owned(), Arc::clone(pod.object()))).collect()
    }

    /// The UIDs of the Pods that get requests.
    fn endpoints(&self) -> Vec<String> {
        let snapshot = self.office.pipeline.store().view().snapshot();
        let slices = snapshot.list("endpointslices.discovery.k8s.io", Some("default"));
        let all = slices.filter_map(|slice| slice.object().get(&["endpoints"])?.as_array()).flatten();
        let ready = all.filter(|endpoint| endpoint["conditions"]["ready"] == true);
        ready.filter_map(|endpoint| endpoint["targetRef"]["uid"].as_str().map(str::to_owned)).collect()
    }

    fn works(&self, pod: &Object, is_original: bool, fault: NodeFault) -> bool {
        let node = self.running.keys().find(|number| node_name(**number) == pod.text(&["spec", "nodeName"]));
        node.is_some_and(|number| match fault {
            NodeFault::BlockedZone => OLD_ZONE.contains(number),
            NodeFault::NewPodsExit => is_original,
            NodeFault::NodeLost | NodeFault::ZoneLost => true,
        })
    }
}

/// One run. Unless it `acts`, no Pod is moved, and only tolerations evict.
pub async fn play(fault: NodeFault, replicas: usize, acts: bool) -> Outcome {
    let mut cluster = Cluster::bootstrap(acts).await;
    cluster.add_zone("old", OLD_ZONE, false);
    sleep(STARTUP).await;
    cluster.deploy(replicas).await;
    sleep(STARTUP).await;
    let original = cluster.pods();
    assert_eq!(cluster.endpoints().len(), replicas, "endpoints before the fault");
    cluster.add_zone("new", NEW_ZONE, fault == NodeFault::NewPodsExit);

    let seconds: u64 = match fault {
        NodeFault::BlockedZone => 180,
        NodeFault::NewPodsExit | NodeFault::NodeLost => 300,
        NodeFault::ZoneLost => 1080,
    };
    let (mut outcome, mut before) = (Outcome::new(seconds), original.clone());
    for second in 0..seconds {
        match (fault, second) {
            (NodeFault::BlockedZone, 0) => cluster.block_pod_network(),
            (NodeFault::NodeLost, 10) => cluster.power_off(&OLD_ZONE[..1]),
            (NodeFault::ZoneLost, 300) => cluster.power_off(&OLD_ZONE),
            _ => {}
        }
        sleep(Duration::from_secs(1)).await;
        let (pods, endpoints) = (cluster.pods(), cluster.endpoints());
        let routed = pods.iter().filter(|(uid, _)| endpoints.contains(uid));
        let working = routed.filter(|(uid, pod)| cluster.works(pod, original.contains_key(*uid), fault)).count();
        outcome.count(Metric::ReplicaSeconds, working.min(replicas));
        outcome.count(Metric::Requests, REQUESTS_PER_SECOND * working / endpoints.len().max(1));
        if pods.keys().ne(before.keys()) {
            outcome.actions.push(second);
        }
        before = pods;
    }
    outcome
}
