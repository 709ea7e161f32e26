//! A Service whose Pods nobody touches: it loses no ready endpoint at any revision,
//! whatever happens to the control plane.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use barque_chaos::history::Violation;
use http::Method;
use serde_json::json;

use super::placement::Log;
use super::{Answer, Run};
use crate::cluster::{RUNS, SIMULATED_AGENT};
use crate::failure::violation;
use crate::scenario::{Event, Scenario};

/// The Service's EndpointSlices.
pub const SLICES: &str = "/apis/discovery.k8s.io/v1/namespaces/jepsen-endpoints/endpointslices";
const NAMESPACE: &str = "jepsen-endpoints";
const REPLICAS: usize = 3;
/// Half of the time for which a leader waits when most nodes are silent.
const TOLERATED_SILENCE: Duration = Duration::from_secs(15);

/// Creates the Service and its Deployment.
///
/// # Errors
/// Says what was refused.
pub async fn prepare(run: &Run) -> Result<(), String> {
    let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": NAMESPACE}});
    let (metadata, labels) = (json!({"name": "steady"}), json!({"app": "steady"}));
    let spec = json!({
        "nodeSelector": {RUNS: "nothing"}, "containers": [{"name": "c", "image": "simulated:1"}],
        // A taint costs an endpoint at once.
        "tolerations": [
            {"key": "node.kubernetes.io/unreachable", "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 0},
        ],
    });
    let deployment = json!({
        "apiVersion": "apps/v1", "kind": "Deployment", "metadata": metadata,
        "spec": {
            "replicas": REPLICAS, "selector": {"matchLabels": labels},
            "template": {"metadata": {"labels": labels}, "spec": spec},
        },
    });
    let service = json!({
        "apiVersion": "v1", "kind": "Service", "metadata": metadata,
        "spec": {"clusterIP": "None", "selector": labels, "ports": [{"port": 80}]},
    });
    for (path, object) in [
        ("/api/v1/namespaces".to_owned(), namespace),
        (format!("/apis/apps/v1/namespaces/{NAMESPACE}/deployments"), deployment),
        (format!("/api/v1/namespaces/{NAMESPACE}/services"), service),
    ] {
        let answer = run.call(&run.any(), Method::POST, &path, Some(&object)).await;
        if !matches!(answer, Answer::Done(_) | Answer::Present) {
            return Err(format!("{path}: {answer:?}"));
        }
    }
    Ok(())
}

/// Whether faults have hit the Pods' own agent so that they may rightly leave the Service.
/// `nodes` are simulated by that agent, and `docker` have an agent each.
pub fn is_excused(events: &[Event], nodes: usize, docker: usize) -> bool {
    let mut silence = Duration::ZERO;
    for event in events.iter().filter(|event| event.victims == [SIMULATED_AGENT]) {
        match event.fault {
            // Simulated containers end with their agent.
            Scenario::Kill | Scenario::Restart => return true,
            // Without other agents, the leader hears no node at all.
            Scenario::Pause | Scenario::IsolateAgents if docker > 0 => {
                silence += Duration::from_nanos(event.to - event.from);
            }
            _ => {}
        }
    }
    silence > if nodes > docker { TOLERATED_SILENCE } else { Duration::ZERO }
}

/// Reports each revision at which a ready endpoint turned unready or disappeared.
pub fn check(log: &Log) -> Vec<Violation> {
    let mut found = Vec::new();
    let mut slices: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    let mut before: BTreeSet<&str> = BTreeSet::new();
    for (revision, (kind, slice)) in log {
        let endpoints = slice["endpoints"].as_array().into_iter().flatten();
        let ready = endpoints.filter(|endpoint| kind != "DELETED" && endpoint["conditions"]["ready"] == true);
        let pods = ready.filter_map(|endpoint| endpoint["targetRef"]["name"].as_str());
        slices.insert(slice["metadata"]["name"].as_str().unwrap_or_default(), pods.collect());
        let now: BTreeSet<&str> = slices.values().flatten().copied().collect();
        let lost: Vec<&str> = before.difference(&now).copied().collect();
        if !lost.is_empty() {
            found.push(violation("endpoint-lost", format!("healthy Pods left their Service at {revision}: {lost:?}")));
        }
        before = now;
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Versions of one slice, with a letter for each Pod: upper case if it is ready.
    fn violations(versions: &[&str]) -> usize {
        let endpoint = |pod: char| {
            let name = pod.to_ascii_lowercase().to_string();
            json!({"targetRef": {"name": name}, "conditions": {"ready": pod.is_ascii_uppercase()}})
        };
        let version = |pods: &&str| {
            let endpoints: Vec<_> = pods.chars().map(endpoint).collect();
            ("MODIFIED".to_owned(), json!({"metadata": {"name": "s"}, "endpoints": endpoints}))
        };
        let log: Log = (0_u64..).zip(versions.iter().map(version)).collect();
        check(&log).len()
    }

    #[test]
    fn an_endpoint_that_was_lost_for_one_revision_is_reported() {
        assert_eq!(violations(&["", "ab", "Ab", "AB", "BA"]), 0);
        assert_eq!(violations(&["AB", "Ab", "AB"]), 1);
        assert_eq!(violations(&["AB", "A", "AC"]), 1);
    }

    #[test]
    fn only_faults_of_the_pods_own_agent_excuse_a_loss() {
        for (fault, victims, seconds, nodes, docker, expected) in [
            (Scenario::Outage, "m1 m2 m3", 60, 6, 3, false),
            (Scenario::IsolateAgents, "nodes d1", 60, 6, 1, false),
            (Scenario::IsolateAgents, "nodes", 60, 6, 0, false),
            (Scenario::IsolateAgents, "nodes", 5, 6, 3, false),
            (Scenario::IsolateAgents, "nodes", 60, 6, 3, true),
            (Scenario::Pause, "nodes", 5, 2, 3, true),
            (Scenario::Kill, "nodes", 1, 6, 0, true),
            (Scenario::Kill, "d1", 60, 6, 3, false),
        ] {
            let victims = victims.split(' ').map(str::to_owned).collect();
            let events = [Event { from: 0, to: seconds * 1_000_000_000, fault, victims, detail: String::new() }];
            assert_eq!(is_excused(&events, nodes, docker), expected, "{events:?}");
        }
    }
}
