//! `--steady`: load and traffic without a fault, which must cause no failover.
//!
//! Terms and container ids keep a trace of an incident, so they are compared before and after.
//! A Node that is ready again may look as it did before, so Nodes are polled.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use barque_admin::remote::Remote;
use barque_chaos::history::gaps;
use barque_chaos::observer::Load;
use reqwest::Method;
use serde::Serialize;
use serde_json::Value;
use tokio::time::{Instant, sleep_until};

use super::application::Application;
use super::impact::{Impact, Route};
use super::pods::Snapshot;
use super::recording::Recording;
use super::victims::Cluster;
use super::{DrillError, ROUND_DEADLINE, nodes};

const NODES: &str = "/api/v1/nodes";
/// Between two looks at the Nodes.
const POLL: Duration = Duration::from_secs(1);

/// What happened while no fault was injected.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Steady {
    pub seconds: u16,
    /// New terms, so also leadership transfers and elections without a winner.
    pub elections: u64,
    pub nodes_not_ready: Vec<String>,
    pub pods_disturbed: Vec<String>,
    pub longest_write_pause_ms: u64,
    pub traffic: Vec<Requests>,
}

/// The requests through one route.
#[derive(Debug, Serialize)]
pub struct Requests {
    pub through: Route,
    pub requests: usize,
    pub failed: usize,
}

impl Steady {
    /// Watches the cluster for so many seconds. The load must be running.
    pub async fn observe(
        entry: &Remote,
        load: &Load,
        application: Option<&Arc<Application>>,
        seconds: u16,
    ) -> Result<Self, DrillError> {
        let before = State::read(entry).await?;
        let (recording, from) = (application.map(|application| Recording::start(application, &[])), load.now());
        let end = Instant::now() + Duration::from_secs(seconds.into());
        let mut always_ready = before.ready_nodes.clone();
        while Instant::now() < end {
            // If no master responds, the pause between writes shows that.
            if let Ok(list) = load.read(NODES).await {
                always_ready = &always_ready & &ready_names(&list);
            }
            sleep_until(end.min(Instant::now() + POLL)).await;
        }
        let to = load.now();
        let impact = match recording {
            Some(recording) => recording.finish(from, to).await?,
            None => Impact::default(),
        };
        let after = State::read(entry).await?;
        let pause = gaps::longest(&load.operations_since(from), gaps::Of::Writes, from, to);
        let requests = |through: Route| {
            impact.figures(through).map(|figures| Requests {
                through,
                requests: figures.requests,
                failed: figures.failed,
            })
        };
        Ok(Self {
            seconds,
            longest_write_pause_ms: pause / 1_000_000,
            traffic: Route::ALL.into_iter().filter_map(requests).collect(),
            ..before.changes(&always_ready, &after)
        })
    }

    /// One line for people.
    pub fn line(&self) -> String {
        let names = |names: &[String]| if names.is_empty() { "none".to_owned() } else { names.join(", ") };
        let mut line = format!(
            "{} s without a fault: {} elections; nodes not ready: {}; Pods disturbed: {}; longest write pause {} ms",
            self.seconds,
            self.elections,
            names(&self.nodes_not_ready),
            names(&self.pods_disturbed),
            self.longest_write_pause_ms
        );
        let failed = |route: &Requests| format!("{} {} of {}", route.through.label(), route.failed, route.requests);
        if !self.traffic.is_empty() {
            line += &format!("; failed requests: {}", self.traffic.iter().map(failed).collect::<Vec<_>>().join(", "));
        }
        line
    }

    /// Fails if the cluster reacted as to a fault.
    pub fn verdict(&self) -> Result<(), DrillError> {
        let (elections, not_ready, disturbed) = (self.elections, self.nodes_not_ready.len(), self.pods_disturbed.len());
        if elections == 0 && not_ready == 0 && disturbed == 0 {
            return Ok(());
        }
        Err(DrillError::Unsteady { elections, not_ready, disturbed })
    }
}

/// What must not change.
struct State {
    term: u64,
    ready_nodes: BTreeSet<String>,
    pods: Snapshot,
}

impl State {
    async fn read(entry: &Remote) -> Result<Self, DrillError> {
        let term = Cluster::settled(entry, ROUND_DEADLINE).await?.term;
        let ready_nodes = ready_names(&entry.json(Method::GET, NODES, None).await?);
        Ok(Self { term, ready_nodes, pods: Snapshot::read(entry).await? })
    }

    /// `always_ready` are the nodes that were ready at each look in between.
    fn changes(&self, always_ready: &BTreeSet<String>, after: &Self) -> Steady {
        let stayed = always_ready & &after.ready_nodes;
        Steady {
            elections: after.term.saturating_sub(self.term),
            nodes_not_ready: self.ready_nodes.difference(&stayed).cloned().collect(),
            pods_disturbed: self.pods.disturbed(&after.pods),
            ..Steady::default()
        }
    }
}

fn ready_names(list: &Value) -> BTreeSet<String> {
    nodes::ready(list).into_iter().map(|node| node.name).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// One Pod with that container.
    fn state(term: u64, ready_nodes: &[&str], container: &str) -> State {
        let mut pods = Snapshot::default();
        pods.add_pods(&[json!({
            "metadata": {"namespace": "shop", "name": "web", "uid": "u1"},
            "status": {"containerStatuses": [{"containerID": container, "state": {"running": {}}}]},
        })]);
        State { term, ready_nodes: ready_nodes.iter().map(|name| (*name).to_owned()).collect(), pods }
    }

    #[test]
    fn any_election_unready_node_or_disturbed_pod_fails() {
        let before = state(3, &["n1"], "c1");
        let (all, none) = (before.ready_nodes.clone(), BTreeSet::new());
        before.changes(&all, &state(3, &["n1", "n2"], "c1")).verdict().unwrap();
        for (always_ready, after, expected) in [
            (&all, state(5, &["n1"], "c1"), "2 elections; nodes not ready: none; Pods disturbed: none"),
            (&all, state(3, &[], "c1"), "0 elections; nodes not ready: n1; Pods disturbed: none"),
            (&none, state(3, &["n1"], "c1"), "0 elections; nodes not ready: n1; Pods disturbed: none"),
            (&all, state(3, &["n1"], "c2"), "0 elections; nodes not ready: none; Pods disturbed: shop/web u1"),
        ] {
            let steady = before.changes(always_ready, &after);
            assert!(steady.verdict().is_err() && steady.line().contains(expected), "{}", steady.line());
        }
    }
}
