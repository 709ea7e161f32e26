//! Decodes the network records of an assignment, each once.

use std::collections::BTreeMap;
use std::sync::Arc;

use barque_network::Inputs;
use barque_network::records::{PEERS, POLICIES, Peer, Policy, SETTINGS};
use barque_network::topology::Topology;
use serde_json::json;

use crate::assignments::{Assignments, Held, Key, Views};

/// See the module's documentation. A record's uid is the digest of its content.
#[derive(Debug, Default)]
pub struct View {
    topology: (Vec<String>, Arc<Topology>),
    policies: BTreeMap<String, Arc<Policy>>,
}

impl View {
    pub fn refresh(&mut self, assignments: &Assignments, views: &Views) -> Inputs {
        let versions: Vec<_> =
            assignments.of(SETTINGS).chain(assignments.of(PEERS)).map(|it| it.1.uid.clone()).collect();
        if versions != self.topology.0 {
            self.topology.0 = versions;
            match topology(assignments) {
                Ok(topology) => self.topology.1 = Arc::new(topology),
                Err(error) => tracing::error!(%error, "cannot decode the network settings; keeping the previous ones"),
            }
        }
        let mut known = std::mem::take(&mut self.policies);
        for (key, held) in assignments.of(POLICIES) {
            self.policies
                .insert(held.uid.clone(), known.remove(&held.uid).unwrap_or_else(|| Arc::new(policy(key, held))));
        }
        Inputs {
            topology: Arc::clone(&self.topology.1),
            policies: self.policies.values().cloned().collect(),
            pods: views.pods().map(|desired| (desired.uid().to_owned(), Arc::clone(&desired.pod))).collect(),
        }
    }
}

fn topology(assignments: &Assignments) -> Result<Topology, serde_json::Error> {
    let mut topology = Topology::default();
    if let Some((_, held)) = assignments.of(SETTINGS).next() {
        topology.settings = serde_json::from_slice(&held.json)?;
    }
    for (_, held) in assignments.of(PEERS) {
        topology.peers.extend(serde_json::from_slice::<Vec<Peer>>(&held.json)?);
    }
    topology.peers.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(topology)
}

fn policy(key: &Key, held: &Held) -> Policy {
    serde_json::from_slice(&held.json).unwrap_or_else(|error| {
        let Key { namespace, name, .. } = key.clone();
        tracing::error!(namespace, name, %error, "a NetworkPolicy cannot be decoded; it counts as denying all traffic");
        Policy { namespace, name, pod_selector: json!({}), ingress: Some(Vec::new()), egress: Some(Vec::new()) }
    })
}
