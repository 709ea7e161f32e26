//! Planning that panics is a bug, and panics again with the Pod or the node that
//! brings it about. These are found and left out, so that all others go on.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use barque_api::k8s_openapi::api::core::v1::{Container, Pod, PodSpec};
use barque_runtime::panics::report;
use tokio::time::Instant;

use super::{Room, Run};
use crate::metrics::{METRICS, Outcome};
use crate::plan::{Plan, PlanOptions};
use crate::pod::{NodeTerm, PodInfo, Shape};
use crate::state::ClusterState;

/// Makes plans, as [`plan`](crate::plan::plan) does.
pub type Planning = fn(&ClusterState, &[Arc<PodInfo>], &PlanOptions) -> Plan;

/// What a Pod says over which planning panics.
const MESSAGE: &str = "scheduling this pod panicked, which is a bug: see the leader's log";

/// A plan, unless planning panics. What is half done then goes with the plan: the
/// state is only read, and what it remembers of that is whole at any time.
pub fn attempt(planning: Planning, state: &ClusterState, pods: &[Arc<PodInfo>]) -> Option<Plan> {
    let options = PlanOptions { preempt: true, ..PlanOptions::default() };
    catch_unwind(AssertUnwindSafe(|| planning(state, pods, &options))).ok()
}

/// Nodes over which planning panics even for a Pod that wants nothing special. If
/// that is so for all nodes it is not their fault.
fn unfit_nodes(planning: Planning, state: &ClusterState) -> Vec<Arc<str>> {
    let spec = PodSpec { containers: vec![Container::default()], ..PodSpec::default() };
    let anyone = PodInfo::of(&Pod { spec: Some(spec), ..Pod::default() });
    let panics = |node: Option<&str>| {
        let required_nodes = node.map(|name| vec![NodeTerm::named(name)]);
        let shape = Arc::new(Shape { required_nodes, ..Shape::clone(&anyone.shape) });
        let pod = Arc::new(PodInfo { shape, ..anyone.clone() });
        attempt(planning, state, &[pod]).is_none()
    };
    if !panics(None) {
        return Vec::new();
    }
    let names = state.nodes().map(|(_, node)| Arc::clone(&node.name));
    let unfit: Vec<Arc<str>> = names.filter(|name| panics(Some(name))).collect();
    if unfit.len() < state.node_count() { unfit } else { Vec::new() }
}

impl Run<'_> {
    /// Planning for these Pods has panicked. The next plans are for one Pod, for
    /// two, for four and so on: the one over which it panics `alone` has to wait.
    pub(super) async fn panicked(&mut self, pods: Vec<Arc<PodInfo>>, alone: bool, took: Duration) {
        self.at_once = 1;
        if !alone || self.leave_out_nodes().await {
            for pod in &pods {
                self.queue.make_ready(&pod.name);
            }
            return;
        }
        let now = Instant::now();
        for pod in pods {
            report("scheduler", &format_args!("pods {}", pod.name));
            METRICS.attempt(Outcome::Error, took);
            self.queue.pause(&pod, now);
            self.notice(&pod, "SchedulerError", MESSAGE.to_owned(), true, Room::GivenBack);
        }
    }

    /// Forgets nodes over which planning panics for everybody, until they change.
    /// False if there are none.
    async fn leave_out_nodes(&mut self) -> bool {
        let planning = self.planning;
        let unfit = self.look(move |state| unfit_nodes(planning, state)).await;
        for node in &unfit {
            report("scheduler", &format_args!("nodes {node}"));
            let effect = self.state.remove_node(node);
            self.queue.wake(effect.woken.unwrap_or_default(), Instant::now());
        }
        !unfit.is_empty()
    }
}
