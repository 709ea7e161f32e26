//! The network records of nodes' assignments: settings, peers and resolved
//! NetworkPolicies. They are derived once for all sessions, and only in clusters
//! with nodes that ask for them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use barque_api::json::{member, without_managed_fields};
use barque_api::k8s_openapi::api::core::v1::{Node, Pod};
use barque_api::k8s_openapi::api::networking::v1::{NetworkPolicySpec, ServiceCIDRSpec};
use barque_api::typed;
use barque_model::pod_network::{Backend, Settings};
use barque_network::policy::{Compiled, Labels, Namespace, PodFacts};
use barque_network::records;
use barque_network::records::{Peer, cidr, digest};
use barque_pki::revocation::records::{REVOKED_NODES, RevokedNode};
use barque_runtime::{Event, EventKind, Key, Outline, Record, Revision, Snapshot};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tracing::error;

use crate::active::NODES;
use crate::index::PODS;

const POLICIES: &str = "networkpolicies.networking.k8s.io";
const SERVICE_CIDRS: &str = "servicecidrs.networking.k8s.io";
const NAMESPACES: &str = "namespaces";
/// Peers are spread over this many records: few enough for each session to compare,
/// and small enough to send again when one node changes.
const SHARDS: u128 = 64;

/// Gives the changes of a resource after a revision; `None` if the history no longer
/// reaches back.
pub type History<'a> = &'a dyn Fn(&str, Revision) -> Option<Vec<Arc<Event>>>;

/// See the module's documentation.
#[derive(Default)]
pub struct NetworkIndex {
    configured: Settings,
    /// The option `ports.allAddresses`.
    all_addresses: bool,
    /// The revision that it reflects; `None` before first use.
    at: Option<Revision>,
    peers: BTreeMap<u128, BTreeMap<String, Peer>>,
    /// The records of settings and peers.
    common: BTreeMap<Key, Arc<Record>>,
    /// By namespace and name, with the record unless that is outdated.
    policies: BTreeMap<String, BTreeMap<String, (Compiled, Option<Arc<Record>>)>>,
    /// Kept only while there are policies.
    namespaces: Option<BTreeMap<String, Namespace>>,
}

impl NetworkIndex {
    /// Resources whose changes matter, besides Pods and Nodes.
    pub const RESOURCES: [&'static str; 4] = [POLICIES, SERVICE_CIDRS, NAMESPACES, REVOKED_NODES];

    pub fn new(configured: Settings, all_addresses: bool) -> Self {
        let record = |key: Key| (key.clone(), derived(key, &serde_json::Map::new()));
        let common = all_addresses.then(|| record(Key::new(records::ALL_ADDRESSES, "", "cluster")));
        Self { configured, all_addresses, common: common.into_iter().collect(), ..Self::default() }
    }

    pub fn is_in_use(&self) -> bool {
        self.at.is_some()
    }

    /// Catches up with a snapshot; returns whether any record may have changed.
    pub fn refresh(&mut self, snapshot: &Snapshot, history: History<'_>) -> bool {
        if self.at >= Some(snapshot.revision()) {
            return false;
        }
        let changed = self.follow(snapshot, history).or_else(|| {
            *self = Self::new(self.configured.clone(), self.all_addresses);
            self.follow(snapshot, history).map(|_| true)
        });
        self.at = Some(snapshot.revision());
        changed.unwrap_or(true)
    }

    fn follow(&mut self, snapshot: &Snapshot, history: History<'_>) -> Option<bool> {
        // Each changed object, and whether it exists.
        let changes = |resource: &str, since: Option<Revision>| -> Option<Vec<(Arc<Record>, bool)>> {
            let change = |event: &Arc<Event>| (Arc::clone(&event.record), event.kind != EventKind::Deleted);
            Some(match since {
                None => snapshot.list(resource, None).map(|record| (Arc::clone(record), true)).collect(),
                Some(since) if snapshot.changed(resource) <= since => Vec::new(),
                Some(since) => history(resource, since)?.iter().map(change).collect(),
            })
        };
        let mut changed = self.at < Some(snapshot.changed(SERVICE_CIDRS));
        if changed {
            self.derive_settings(snapshot);
        }
        if self.configured.backend != Backend::None {
            let mut nodes = changes(NODES, self.at)?;
            // A revocation changes a peer, but not its Node.
            for (revocation, _) in changes(REVOKED_NODES, self.at)? {
                let node = snapshot.find(NODES, "", &revocation.key().object.name);
                nodes.extend(node.map(|node| (Arc::clone(node), true)));
            }
            changed |= self.take_nodes(snapshot, &nodes);
        }
        for (record, exists) in changes(POLICIES, self.at)? {
            self.take_policy(&record, exists);
            changed = true;
        }
        let known = self.namespaces.take();
        if !self.policies.is_empty() {
            let since = self.at.filter(|_| known.is_some());
            let mut namespaces = known.unwrap_or_default();
            for (record, exists) in changes(NAMESPACES, since)? {
                changed |= self.take_namespace(&mut namespaces, &record, exists);
            }
            for (record, exists) in changes(PODS, since)? {
                changed |= self.take_pod(&mut namespaces, &record, exists);
            }
            self.namespaces = Some(namespaces);
        }
        Some(changed)
    }

    fn derive_settings(&mut self, snapshot: &Snapshot) {
        let mut settings = self.configured.clone();
        let specs =
            snapshot.list(SERVICE_CIDRS, None).filter_map(|record| field::<ServiceCIDRSpec>(record.bytes(), "spec"));
        settings.service_cidrs.extend(specs.flat_map(|spec| spec.cidrs.unwrap_or_default()).filter_map(|it| cidr(&it)));
        settings.service_cidrs.sort();
        settings.service_cidrs.dedup();
        let key = Key::new(records::SETTINGS, "", "cluster");
        if settings == Settings::default() {
            self.common.remove(&key);
        } else {
            self.common.insert(key.clone(), derived(key, &settings));
        }
    }

    fn take_nodes(&mut self, snapshot: &Snapshot, changes: &[(Arc<Record>, bool)]) -> bool {
        let mut outdated = BTreeSet::new();
        for (record, exists) in changes {
            let name = &*record.key().object.name;
            // A Node that cannot be read keeps its routes.
            let Some(peer) =
                (if *exists { record.typed::<Node>().ok().map(|node| Peer::of(&node)) } else { Some(None) })
            else {
                continue;
            };
            let is_revoked = RevokedNode::find(snapshot, name).is_some_and(|it| it.admitted_keys.is_empty());
            let peer = peer.map(|peer| if is_revoked { Peer { keys: None, revoked: true, ..peer } } else { peer });
            let number = digest(name.as_bytes()) % SHARDS;
            let shard = self.peers.entry(number).or_default();
            if shard.remove(name) != peer {
                outdated.insert(number);
            }
            shard.extend(peer.map(|peer| (name.to_owned(), peer)));
        }
        for number in &outdated {
            let key = Key::new(records::PEERS, "", number.to_string());
            self.common.insert(key.clone(), derived(key, &self.peers[number].values().collect::<Vec<_>>()));
        }
        !outdated.is_empty()
    }

    fn take_policy(&mut self, record: &Record, exists: bool) {
        let (namespace, name) = (&*record.key().object.namespace, &*record.key().object.name);
        let policies = self.policies.entry(namespace.to_owned()).or_default();
        policies.remove(name);
        if exists {
            let spec = field(record.bytes(), "spec").unwrap_or_else(|| {
                error!(namespace, name, "a NetworkPolicy cannot be decoded; it counts as denying all traffic");
                NetworkPolicySpec { policy_types: Some(vec!["Ingress".into(), "Egress".into()]), ..Default::default() }
            });
            policies.insert(name.to_owned(), (Compiled::new(namespace, name, &spec), None));
        } else if policies.is_empty() {
            self.policies.remove(namespace);
        }
    }

    fn take_namespace(&mut self, all: &mut BTreeMap<String, Namespace>, record: &Record, exists: bool) -> bool {
        let name = &*record.key().object.name;
        if exists {
            let labels = member(record.bytes(), "metadata").and_then(|it| field(it, "labels")).unwrap_or_default();
            let namespace = all.entry(name.to_owned()).or_default();
            if namespace.labels == labels {
                return false;
            }
            namespace.labels = labels;
        } else {
            all.remove(name);
        }
        self.invalidate(|_| true)
    }

    fn take_pod(&mut self, all: &mut BTreeMap<String, Namespace>, record: &Record, exists: bool) -> bool {
        let (place, name) = (&*record.key().object.namespace, &*record.key().object.name);
        let Some(namespace) = all.get_mut(place) else { return false };
        // Not `Record::typed`, which would keep every Pod decoded.
        let decode = || {
            typed::from_slice::<Pod>(without_managed_fields(record.bytes()).as_deref().unwrap_or(record.bytes())).ok()
        };
        let has_address = exists && member(record.bytes(), "status").and_then(|it| member(it, "podIPs")).is_some();
        let mut now = has_address.then(decode).flatten().map(|pod| PodFacts::of(&pod)).unwrap_or_default();
        // An address on a Docker bridge would stand for another container on each node.
        now.addresses.retain(|address| self.configured.cluster_cidrs.iter().any(|range| range.contains(address)));
        let now = Some(now).filter(|pod| !pod.addresses.is_empty());
        let before = namespace.pods.remove(name);
        let changed = before != now
            && self.invalidate(|policy| {
                before.iter().chain(&now).any(|pod| policy.depends_on(place, &namespace.labels, pod))
            });
        namespace.pods.extend(now.map(|pod| (name.to_owned(), pod)));
        changed
    }

    fn invalidate(&mut self, affected: impl Fn(&Compiled) -> bool) -> bool {
        let mut any = false;
        for (policy, record) in self.policies.values_mut().flat_map(BTreeMap::values_mut) {
            any |= record.take_if(|_| affected(policy)).is_some();
        }
        any
    }

    /// The records for a node whose assignment has these objects. A Pod thus arrives
    /// in the same message as its policies.
    pub fn records(&mut self, assigned: &[Arc<Record>]) -> Vec<Arc<Record>> {
        let mut wanted: Vec<_> = self.common.values().cloned().collect();
        let Some(namespaces) = &self.namespaces else { return wanted };
        let none = Labels::new();
        for pod in assigned.iter().filter(|record| &*record.key().resource == PODS) {
            let namespace = &*pod.key().object.namespace;
            let outline = Outline::of(pod);
            for (name, (policy, record)) in self.policies.get_mut(namespace).into_iter().flatten() {
                if outline.as_ref().is_none_or(|pod| policy.isolates(pod.metadata.labels.as_ref().unwrap_or(&none))) {
                    let resolve =
                        || derived(Key::new(records::POLICIES, namespace, name.as_str()), &policy.resolve(namespaces));
                    wanted.push(Arc::clone(record.get_or_insert_with(resolve)));
                }
            }
        }
        wanted
    }
}

fn field<T: DeserializeOwned>(object: &[u8], name: &str) -> Option<T> {
    serde_json::from_slice(member(object, name)?).ok()
}

/// The digest of its content serves as a record's uid. It is the same under every
/// leader, so a failover sends nothing again.
pub(crate) fn derived(key: Key, content: &impl Serialize) -> Arc<Record> {
    let json = serde_json::to_vec(content).expect("records have only string keys");
    Arc::new(Record::from_parts(key, format!("{:032x}", digest(&json)), json.into(), 0, Revision(0)))
}

#[cfg(test)]
mod tests {
    use barque_store::Store;
    use serde_json::json;

    use super::*;
    use crate::SessionOptions;
    use crate::fixtures::Master;

    #[tokio::test]
    async fn a_revoked_node_has_no_keys_until_it_is_readmitted() {
        let master = Master::new(SessionOptions::default()).await;
        let (client, view) = (&master.client, master.client.store.view());
        let mut index = NetworkIndex::new(Settings { backend: Backend::Vxlan, ..Settings::default() }, false);
        // Whether the peer has keys, and whether it is revoked.
        let mut refreshed = || {
            let history = |resource: &str, after: Revision| Some(view.changes(resource, after, 100).ok()?.0);
            assert!(index.refresh(&view.snapshot(), &history));
            let record = index.records(&[]).into_iter().find(|it| &*it.key().resource == records::PEERS).unwrap();
            let peers: Vec<Peer> = serde_json::from_slice(record.bytes()).unwrap();
            (peers[0].keys.is_some(), peers[0].revoked)
        };
        let keys = ["A", "B"].map(|it| records::PublicKey::try_from(format!("{}A=", it.repeat(42))).unwrap());
        let conditions = json!([
            {"type": records::CONDITION, "status": "False"},
            {"type": records::ENCRYPTION, "status": "False", "message": records::encryption_message(Some(&keys), "")},
        ]);
        let node = json!({
            "apiVersion": "v1", "kind": "Node",
            "metadata": {"name": "n", "uid": "n"},
            "spec": {"podCIDRs": ["10.244.0.0/24"]},
            "status": {"addresses": [{"type": "InternalIP", "address": "10.0.0.1"}], "conditions": conditions},
        });
        client.put(NODES, node).await;
        assert_eq!(refreshed(), (true, false));
        for (admitted, expected) in [(json!([]), (false, true)), (json!(["new"]), (true, false))] {
            client.put(REVOKED_NODES, json!({"metadata": {"name": "n", "uid": "r"}, "admittedKeys": admitted})).await;
            assert_eq!(refreshed(), expected);
        }
    }
}
