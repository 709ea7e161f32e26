//! What the loss of a zone would do to the ways into the cluster and to volumes.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use barque_admin::survival::{Fate, ResourceReport};
use barque_api::k8s_openapi::api::core::v1::{Node, PersistentVolume, Service};
use barque_api::validation::Fields as _;
use barque_config::PoolConfig;
use barque_controllers::balancer::Candidate;
use barque_master_core::vip;
use barque_model::load_balancer::Holder;
use barque_model::member::MemberRole;
use barque_network::services::SERVICE_NAME;
use barque_raft::MemberStatus;
use barque_scheduler::node::NodeInfo;
use barque_scheduler::storage::Volume;
use barque_store::{Record, Snapshot};

/// A fate and its cause; the lesser is the worse.
type Outcome = (Fate, String);

/// The configured virtual IPs.
#[derive(Debug, Default)]
pub(crate) struct VirtualIps {
    pub api: Option<IpAddr>,
    pub pools: Vec<PoolConfig>,
}

/// The loss of one zone.
pub(super) struct Loss<'a> {
    pub snapshot: &'a Snapshot,
    pub virtual_ips: &'a VirtualIps,
    pub zone: &'a str,
    pub members: &'a [MemberStatus],
    pub has_quorum: bool,
    pub nodes: &'a [NodeInfo],
    pub lost: &'a BTreeSet<&'a str>,
    /// The Pods on those nodes by namespace and name, with their workloads' fates.
    pub pods: BTreeMap<(&'a str, &'a str), Fate>,
}

fn row(kind: &str, namespace: &str, name: &str, (fate, why): Outcome) -> ResourceReport {
    ResourceReport { fate, kind: kind.to_owned(), namespace: namespace.to_owned(), name: name.to_owned(), why }
}

/// The load balancer addresses of a Service or an Ingress.
fn addresses(record: &Record) -> BTreeSet<&str> {
    let all = record.object().at("status").at("loadBalancer").list("ingress");
    all.iter().filter_map(|it| it["ip"].as_str().or(it["hostname"].as_str())).collect()
}

impl Loss<'_> {
    /// What is affected, the worst first.
    pub fn resources(&self) -> Vec<ResourceReport> {
        let backends = self.backends();
        let mut rows: Vec<_> = self.api().into_iter().collect();
        let mut entrances = Vec::new();
        for record in self.snapshot.list("services", None).filter(|it| !addresses(it).is_empty()) {
            let service = record.object();
            let (namespace, name) = (service.namespace(), service.name());
            let outcome = self.balancer(record).into_iter().chain(backends.get(&(namespace, name)).cloned()).min();
            let Some((fate, why)) = outcome else { continue };
            // Nothing in the API links an Ingress to its controller's Service.
            if service.at("spec").list("ports").iter().any(|it| matches!(it.int("port"), Some(80 | 443))) {
                entrances.push((addresses(record), (fate, format!("it is served through Service {namespace}/{name}"))));
            }
            rows.push(row("Service", namespace, name, (fate, why)));
        }
        for record in self.snapshot.list("ingresses.networking.k8s.io", None) {
            let (ingress, own) = (record.object(), addresses(record));
            if barque_api::traefik::is_guard(ingress) {
                continue;
            }
            let spec = ingress.at("spec");
            let paths = spec.list("rules").iter().flat_map(|rule| rule.at("http").list("paths"));
            let behind =
                paths.map(|path| path.at("backend")).chain([spec.at("defaultBackend")]).filter_map(|backend| {
                    let name = backend.at("service").text("name");
                    let (fate, _) = backends.get(&(ingress.namespace(), name))?;
                    Some((*fate, format!("all ready endpoints of its backend {name} are in the zone")))
                });
            let before = entrances.iter().filter(|(theirs, _)| !theirs.is_disjoint(&own)).map(|it| it.1.clone());
            rows.extend(before.chain(behind).min().map(|it| row("Ingress", ingress.namespace(), ingress.name(), it)));
        }
        let users = self.claim_users();
        rows.extend(self.snapshot.list("persistentvolumes", None).filter_map(|it| self.volume(it, &users)));
        rows.sort();
        rows
    }

    fn moves(&self, holder: &str, has_successor: bool) -> Outcome {
        match (self.has_quorum, has_successor) {
            (false, _) => (Fate::Lost, format!("the virtual IP cannot move from {holder} without a quorum")),
            (true, false) => (Fate::Lost, format!("no machine outside the zone can take the virtual IP from {holder}")),
            (true, true) => (Fate::Kept, format!("the virtual IP moves from {holder} to another machine")),
        }
    }

    fn api(&self) -> Option<ResourceReport> {
        let address = self.virtual_ips.api?;
        let id = vip::holder(self.snapshot, address).ok()??.id;
        let holder = self.members.iter().find(|it| it.member.id == id && it.member.zone == self.zone)?;
        let can_hold =
            |it: &MemberStatus| it.connected && it.member.zone != self.zone && it.member.role != MemberRole::Witness;
        Some(row(
            "VirtualIP",
            "",
            &address.to_string(),
            self.moves(&holder.member.name, self.members.iter().any(can_hold)),
        ))
    }

    fn balancer(&self, service: &Record) -> Option<Outcome> {
        if let Some(holder) = Holder::of(&*service.typed::<Service>().ok()?) {
            self.lost.get(holder.node.as_str())?;
            let pool = self.virtual_ips.pools.iter().find(|pool| holder.addresses.iter().any(|it| pool.contains(*it)));
            let mut nodes =
                self.snapshot.list("nodes", None).filter_map(|it| Candidate::of(&*it.typed::<Node>().ok()?));
            let can_hold = |it: Candidate| {
                it.ready && !self.lost.contains(it.name.as_str()) && pool.is_some_and(|pool| it.may_hold(pool))
            };
            return Some(self.moves(&holder.node, nodes.any(can_hold)));
        }
        let own = addresses(service);
        let nodes = self.lost.iter().filter_map(|name| self.snapshot.find("nodes", "", name));
        let gone = nodes.flat_map(|node| node.object().at("status").list("addresses")).map(|it| it.text("address"));
        match gone.filter(|it| own.contains(it)).collect::<BTreeSet<_>>().len() {
            0 => None,
            count if count == own.len() => {
                Some((Fate::Lost, "all its addresses belong to nodes in the zone".to_owned()))
            }
            count => Some((
                Fate::Reduced,
                format!("clients of {count} of its {} node addresses must switch to another", own.len()),
            )),
        }
    }

    /// The Services whose ready endpoints are all in the zone.
    fn backends(&self) -> BTreeMap<(&str, &str), Outcome> {
        let mut best = BTreeMap::new();
        for slice in self.snapshot.list("endpointslices.discovery.k8s.io", None).map(|it| it.object()) {
            let Some(service) = slice.label(SERVICE_NAME) else { continue };
            for endpoint in slice.list("endpoints").iter().filter(|it| it["conditions"]["ready"] != false) {
                let fate = if self.lost.contains(endpoint.text("nodeName")) {
                    let pod = self.pods.get(&(slice.namespace(), endpoint.at("targetRef").text("name")));
                    pod.filter(|_| self.has_quorum).map_or(Fate::Lost, |fate| Fate::Interrupted.min(*fate))
                } else {
                    Fate::Kept
                };
                let known = best.entry((slice.namespace(), service)).or_insert(fate);
                *known = fate.max(*known);
            }
        }
        let affected = best.into_iter().filter(|(_, fate)| *fate != Fate::Kept);
        affected.map(|(name, fate)| (name, (fate, "all its ready endpoints are in the zone".to_owned()))).collect()
    }

    /// The claims of the zone's Pods, with their workloads' fates. An ephemeral volume
    /// is created anew with its Pod.
    fn claim_users(&self) -> BTreeMap<(&str, String), Fate> {
        let mut users = BTreeMap::new();
        for (&(namespace, name), &fate) in &self.pods {
            let Some(pod) = self.snapshot.find("pods", namespace, name) else { continue };
            for volume in pod.object().at("spec").list("volumes") {
                if let Some(claim) = volume.given("persistentVolumeClaim") {
                    users.insert((namespace, claim.text("claimName").to_owned()), fate);
                } else if volume.given("ephemeral").is_some() {
                    users.insert((namespace, format!("{name}-{}", volume.text("name"))), Fate::Kept);
                }
            }
        }
        users
    }

    fn volume(&self, record: &Record, users: &BTreeMap<(&str, String), Fate>) -> Option<ResourceReport> {
        let volume = record.typed::<PersistentVolume>().ok()?;
        let spec = volume.spec.as_ref().filter(|_| record.object().text(&["status", "phase"]) == "Bound")?;
        let placement = Volume::of(&volume);
        // Data that any node could reach is not on the nodes, even if all of them are lost.
        if spec.node_affinity.is_none() && self.nodes.iter().all(|node| placement.is_reachable_from(node)) {
            return None;
        }
        let mut nodes = self.nodes.iter().filter(|node| placement.is_reachable_from(node)).peekable();
        nodes.peek()?;
        if nodes.any(|node| !self.lost.contains(&*node.name)) {
            return None;
        }
        let claim = spec.claim_ref.as_ref()?;
        let (namespace, name) = (claim.namespace.as_deref()?, claim.name.as_deref()?);
        let outcome = if users.get(&(namespace, name.to_owned())).is_some_and(|fate| *fate > Fate::Lost) {
            (Fate::Reduced, "its data is only in the zone; its workload goes on without it")
        } else {
            (Fate::Lost, "its data is only in the zone")
        };
        Some(row("PersistentVolumeClaim", namespace, name, (outcome.0, outcome.1.to_owned())))
    }
}
