//! A Pod as the scheduler sees it. What identical Pods have in common is a
//! [`Shape`], shared between them and compared by value, so that a pass works
//! out once per shape which nodes are suitable.

use std::sync::Arc;

use barque_api::k8s_openapi::api::core::v1::{
    Affinity, NodeSelectorTerm, Pod, PodAffinityTerm, PodCondition, PodSpec, PodStatus, Toleration,
    TopologySpreadConstraint,
};
use barque_api::k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use barque_api::kinds::unsupported_fields;
use barque_api::tolerations::{Operator, Rule};
use barque_api::{typed, uniqueness};
use barque_faults::Bug;
use barque_runtime::{Alike, ObjectName, Record};

use crate::SCHEDULER_NAME;
use crate::affinity::{Term, Terms, WeightedTerm};
use crate::devices::{DeviceClaim, ExtendedResources};
use crate::failure::{Causes, Missing};
use crate::node::{RECURSIVE_READ_ONLY, TaintInfo, image_name};
use crate::reach::Demand;
use crate::resources::Requests;
use crate::selector::{Labels, Requirement};
use crate::spread::Constraint;

/// Annotation: so many Pods of the same owner shall be left when any one zone
/// is lost.
pub const SURVIVORS: &str = "scheduling.barque.io/zone-loss-survivors";

/// The annotation of a surge Pod, with the only node that it may be placed on. It preempts nothing.
pub(crate) const MOVE_TO: &str = barque_api::pod_move::MOVE_TO;

/// One Pod.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PodInfo {
    /// Namespace and name.
    pub name: ObjectName,
    /// Uid.
    pub uid: String,
    /// `metadata.generation`.
    pub generation: Option<i64>,
    /// Labels.
    pub labels: Arc<Labels>,
    /// Uid of the controller that owns the Pod.
    pub owner: Option<Arc<str>>,
    /// Somebody makes a new Pod, for any node, when this one is evicted.
    pub replaceable: bool,
    /// Priority; higher ones are placed first.
    pub priority: i32,
    /// Seconds since 1970 of its creation.
    pub created: i64,
    /// `spec.nodeName`.
    pub node: Option<Arc<str>>,
    /// Is marked for deletion.
    pub terminating: bool,
    /// The scheduler has pushed it out.
    pub preempted: bool,
    /// Has ended: uses nothing any more.
    pub terminal: bool,
    /// `schedulerName`.
    pub scheduler: Arc<str>,
    /// `schedulerName` is that of one of our profiles.
    pub ours: bool,
    /// Place of its profile.
    pub profile: usize,
    /// `status.nominatedNodeName`: a node on which room is kept for it.
    pub nominated: Option<Arc<str>>,
    /// Seconds since 1970 of `status.startTime`; who has not started comes after
    /// all others.
    pub started: i64,
    /// Name of the PodGroup that it belongs to.
    pub group: Option<Arc<str>>,
    /// Has scheduling gates.
    pub gated: bool,
    /// The condition `PodScheduled` as stored.
    pub condition: Option<Condition>,
    /// What it asks for.
    pub shape: Arc<Shape>,
}

/// The condition `PodScheduled`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Condition {
    /// `True` or `False`.
    pub status: String,
    /// CamelCase.
    pub reason: String,
    /// For people.
    pub message: String,
    /// When `status` last changed, as stored.
    pub since: Option<String>,
}

/// A port on the host.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct HostPort {
    /// Port number.
    pub port: i32,
    /// `TCP`, `UDP`, `SCTP`.
    pub protocol: String,
    /// Address; `0.0.0.0` is all of them.
    pub ip: String,
}

impl HostPort {
    /// Whether both cannot be open on one host.
    #[must_use]
    pub fn conflicts(&self, other: &Self) -> bool {
        self.port == other.port
            && self.protocol == other.protocol
            && (self.ip == other.ip || self.ip == ANY_ADDRESS || other.ip == ANY_ADDRESS)
    }
}

/// Binds on all addresses.
const ANY_ADDRESS: &str = "0.0.0.0";

/// A toleration, in comparable form.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Tolerated {
    key: String,
    operator: Operator,
    value: String,
    effect: String,
}

impl Tolerated {
    fn of(toleration: &Toleration) -> Self {
        Self {
            key: toleration.key.clone().unwrap_or_default(),
            operator: Operator::parse(toleration.operator.as_deref()),
            value: toleration.value.clone().unwrap_or_default(),
            effect: toleration.effect.clone().unwrap_or_default(),
        }
    }

    /// Whether the taint is tolerated.
    #[must_use]
    pub fn tolerates(&self, taint: &TaintInfo) -> bool {
        let rule = Rule { key: &self.key, operator: self.operator, value: &self.value, effect: &self.effect };
        rule.matches(&taint.key, &taint.value, &taint.effect)
    }
}

/// A term of a node selector: all must hold.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct NodeTerm {
    labels: Vec<Requirement>,
    /// Names allowed by `matchFields`; `None` allows all.
    names: Option<Vec<String>>,
    forbidden: Vec<String>,
    never: bool,
}

impl NodeTerm {
    /// Only the node of this name.
    #[must_use]
    pub fn named(name: &str) -> Self {
        Self { labels: vec![], names: Some(vec![name.to_owned()]), forbidden: vec![], never: false }
    }

    /// From a term of a node selector.
    #[must_use]
    pub fn of(term: &NodeSelectorTerm) -> Self {
        let labels: Vec<_> = term.match_expressions.iter().flatten().map(Requirement::of_node).collect();
        let fields = term.match_fields.as_deref().unwrap_or_default();
        let mut built = Self { never: labels.is_empty() && fields.is_empty(), labels, names: None, forbidden: vec![] };
        for field in fields {
            let values = field.values.clone().unwrap_or_default();
            match (field.key.as_str(), field.operator.as_str()) {
                ("metadata.name", "In") => {
                    let narrowed = match built.names.take() {
                        Some(names) => names.into_iter().filter(|name| values.contains(name)).collect(),
                        None => values,
                    };
                    built.names = Some(narrowed);
                }
                ("metadata.name", "NotIn") => built.forbidden.extend(values),
                _ => built.never = true,
            }
        }
        built
    }

    /// Whether a node fulfils the term.
    #[must_use]
    pub fn matches(&self, name: &str, labels: &Labels) -> bool {
        !self.never
            && self.names.as_ref().is_none_or(|names| names.iter().any(|n| n == name))
            && !self.forbidden.iter().any(|n| n == name)
            && self.labels.iter().all(|requirement| requirement.matches(labels))
    }
}

/// What a Pod asks for, without its identity.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct Shape {
    /// Resources.
    pub requests: Requests,
    /// Ports on the host.
    pub ports: Vec<HostPort>,
    /// `nodeSelector`.
    pub node_selector: Vec<(String, String)>,
    /// Required node affinity: one term must hold.
    pub required_nodes: Option<Vec<NodeTerm>>,
    /// Preferred node affinity with weights.
    pub preferred_nodes: Vec<(i32, NodeTerm)>,
    /// Tolerations.
    pub tolerations: Vec<Tolerated>,
    /// Explicit spread constraints that must hold.
    pub hard_spread: Vec<Constraint>,
    /// Explicit spread constraints that should hold.
    pub soft_spread: Vec<Constraint>,
    /// Affinity towards other Pods.
    pub terms: Option<Arc<Terms>>,
    /// `preemptionPolicy: Never`.
    pub never_preempts: bool,
    /// Claims of its volumes, in its namespace.
    pub claims: Vec<ClaimRef>,
    /// Disks that it mounts without a claim, and that not everybody may share.
    pub disks: Vec<Disk>,
    /// Images of its containers and volumes.
    pub images: Vec<Arc<str>>,
    /// So many Pods of its owner shall be left when any one zone is lost.
    pub survivors: u32,
    /// Its claims for devices, in its namespace.
    pub devices: Vec<DeviceClaim>,
    /// Extended resources that devices may provide.
    pub(crate) extended: ExtendedResources,
    /// Its namespace, and its value of [`uniqueness::ANNOTATION`].
    pub(crate) unique: Option<ObjectName>,
    /// What its volumes ask of a node, as far as its own spec shows.
    pub(crate) demands: Vec<Demand>,
    /// What nodes have to declare.
    pub features: Vec<&'static str>,
    /// The first of its fields that some or all Docker nodes cannot run.
    pub unsupported: Option<&'static str>,
    /// Something the Pod refers to and that is not there.
    pub missing: Option<Missing>,
}

/// A claim that a Pod mounts.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct ClaimRef {
    /// Its name.
    pub name: Arc<str>,
    /// It is made for this Pod, and goes with it.
    pub ephemeral: bool,
}

/// A disk that a Pod mounts without a claim.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Disk {
    /// What is mounted; the same text means the same disk.
    pub id: String,
    /// Mounted for reading only: others may do the same.
    pub read_only: bool,
}

impl Disk {
    /// Whether both cannot be mounted on one node.
    #[must_use]
    pub fn conflicts(&self, other: &Self) -> bool {
        self.id == other.id && !(self.read_only && other.read_only)
    }
}

impl Shape {
    /// Whether the placement depends on other Pods or on volumes, not only on
    /// nodes and sums.
    #[must_use]
    pub fn looks_at_pods(&self) -> bool {
        self.terms.is_some()
            || !self.hard_spread.is_empty()
            || !self.soft_spread.is_empty()
            || self.uses_storage()
            || self.needs_devices()
            || self.survivors > 0
    }

    /// Whether the volume filters apply to it.
    pub(crate) fn uses_storage(&self) -> bool {
        !self.claims.is_empty() || !self.disks.is_empty() || self.unique.is_some() || !self.demands.is_empty()
    }

    /// Whether it needs devices, on some nodes at least.
    #[must_use]
    pub fn needs_devices(&self) -> bool {
        !self.devices.is_empty() || self.extended.claim().is_some()
    }

    /// Whether `nodeSelector` and required affinity admit a node.
    #[must_use]
    pub fn selects(&self, name: &str, labels: &Labels) -> bool {
        self.node_selector.iter().all(|(key, value)| labels.get(key) == Some(value))
            && self.required_nodes.as_ref().is_none_or(|terms| terms.iter().any(|term| term.matches(name, labels)))
    }

    /// When every term of the required affinity names nodes: those names.
    #[must_use]
    pub fn named_nodes(&self) -> Option<Vec<&str>> {
        let mut names = Vec::new();
        for term in self.required_nodes.as_ref()? {
            names.extend(term.names.as_ref()?.iter().map(String::as_str));
        }
        Some(names)
    }

    /// Whether a taint is tolerated.
    #[must_use]
    pub fn tolerates(&self, taint: &TaintInfo) -> bool {
        self.tolerations.iter().any(|toleration| toleration.tolerates(taint))
    }

    /// It may look only at what Pods that are [`Alike`] have in common.
    fn of(pod: &Pod, labels: &Labels, spec: &PodSpec) -> Self {
        let (meta, status) = (&pod.metadata, pod.status.as_ref());
        let namespace = meta.namespace.as_deref().unwrap_or_default();
        let pod_name = meta.name.as_deref().unwrap_or_default();
        let survivors = meta.annotations.as_ref().and_then(|all| all.get(SURVIVORS)?.parse().ok());
        let affinity = spec.affinity.as_ref();
        let node_affinity = affinity.and_then(|a| a.node_affinity.as_ref());
        let required = node_affinity.and_then(|a| a.required_during_scheduling_ignored_during_execution.as_ref());
        let preferred = node_affinity.and_then(|a| a.preferred_during_scheduling_ignored_during_execution.as_ref());
        let mut required_nodes: Option<Vec<NodeTerm>> =
            required.map(|r| r.node_selector_terms.iter().map(NodeTerm::of).collect());
        let target = meta.annotations.as_ref().and_then(|all| all.get(MOVE_TO));
        if let Some(target) = target {
            for term in required_nodes.get_or_insert_with(|| vec![NodeTerm::named(target)]) {
                term.names.get_or_insert_with(|| vec![target.clone()]).retain(|name| name == target);
            }
        }
        let unique = uniqueness::key(meta.annotations.as_ref()).filter(|_| !barque_faults::bug(Bug::TwinStartsEarly));
        let (devices, missing) = devices(pod_name, spec, status);
        let constraints = spec.topology_spread_constraints.as_deref().unwrap_or_default();
        let spread = |hard: bool| {
            let wanted = |c: &&TopologySpreadConstraint| (c.when_unsatisfiable == "DoNotSchedule") == hard;
            constraints.iter().filter(wanted).map(|c| Constraint::of(c, labels)).collect::<Vec<_>>()
        };
        Self {
            requests: Requests::of(spec, status),
            ports: host_ports(spec),
            node_selector: spec.node_selector.iter().flatten().map(|(k, v)| (k.clone(), v.clone())).collect(),
            required_nodes,
            preferred_nodes: preferred.into_iter().flatten().map(|p| (p.weight, NodeTerm::of(&p.preference))).collect(),
            tolerations: spec.tolerations.iter().flatten().map(Tolerated::of).collect(),
            hard_spread: spread(true),
            soft_spread: spread(false),
            terms: affinity.and_then(|a| terms(namespace, a)).map(Arc::new),
            never_preempts: target.is_some() || spec.preemption_policy.as_deref() == Some("Never"),
            claims: claims(pod_name, spec),
            disks: disks(spec),
            images: images(spec),
            survivors: survivors.unwrap_or(0),
            devices,
            extended: ExtendedResources::of(spec),
            unique: unique.map(|key| ObjectName::new(namespace, key)),
            demands: Demand::of_pod(pod),
            features: features(spec),
            unsupported: unsupported(spec),
            missing,
        }
    }
}

fn host_ports(spec: &PodSpec) -> Vec<HostPort> {
    let sidecars = spec.init_containers.iter().flatten().filter(|c| c.restart_policy.as_deref() == Some("Always"));
    let mut ports: Vec<_> = spec
        .containers
        .iter()
        .chain(sidecars)
        .flat_map(|container| container.ports.iter().flatten())
        .filter_map(|port| {
            let number = port.host_port.filter(|number| *number > 0)?;
            let text = |value: &Option<String>, default: &str| match value.as_deref() {
                None | Some("") => default.to_owned(),
                Some(value) => value.to_owned(),
            };
            Some(HostPort { port: number, protocol: text(&port.protocol, "TCP"), ip: text(&port.host_ip, ANY_ADDRESS) })
        })
        .collect();
    ports.sort();
    ports.dedup();
    ports
}

fn terms(namespace: &str, affinity: &Affinity) -> Option<Terms> {
    let term = |t: &PodAffinityTerm| Term::of(t, namespace);
    let mut terms = Terms::default();
    if let Some(a) = &affinity.pod_affinity {
        terms.required = a.required_during_scheduling_ignored_during_execution.iter().flatten().map(term).collect();
        for p in a.preferred_during_scheduling_ignored_during_execution.iter().flatten() {
            terms.preferred.push(WeightedTerm { weight: i64::from(p.weight), term: term(&p.pod_affinity_term) });
        }
    }
    if let Some(a) = &affinity.pod_anti_affinity {
        terms.anti = a.required_during_scheduling_ignored_during_execution.iter().flatten().map(term).collect();
        for p in a.preferred_during_scheduling_ignored_during_execution.iter().flatten() {
            terms.preferred.push(WeightedTerm { weight: -i64::from(p.weight), term: term(&p.pod_affinity_term) });
        }
    }
    let empty = terms.required.is_empty() && terms.anti.is_empty() && terms.preferred.is_empty();
    (!empty).then_some(terms)
}

fn claims(pod_name: &str, spec: &PodSpec) -> Vec<ClaimRef> {
    let mut claims: Vec<_> = spec
        .volumes
        .iter()
        .flatten()
        .filter_map(|volume| match &volume.persistent_volume_claim {
            Some(claim) => Some(ClaimRef { name: Arc::from(claim.claim_name.as_str()), ephemeral: false }),
            None => volume
                .ephemeral
                .as_ref()
                .map(|_| ClaimRef { name: Arc::from(format!("{pod_name}-{}", volume.name)), ephemeral: true }),
        })
        .collect();
    claims.sort();
    claims.dedup();
    claims
}

/// Source: upstream's `VolumeRestrictions`.
fn disks(spec: &PodSpec) -> Vec<Disk> {
    let mut disks = Vec::new();
    for volume in spec.volumes.iter().flatten() {
        if let Some(disk) = &volume.gce_persistent_disk {
            disks.push(Disk { id: format!("gce {}", disk.pd_name), read_only: disk.read_only == Some(true) });
        }
        if let Some(disk) = &volume.aws_elastic_block_store {
            disks.push(Disk { id: format!("aws {}", disk.volume_id), read_only: false });
        }
        if let Some(disk) = &volume.iscsi {
            disks.push(Disk { id: format!("iscsi {}", disk.iqn), read_only: disk.read_only == Some(true) });
        }
        if let Some(disk) = &volume.rbd {
            let pool = disk.pool.as_deref().unwrap_or("rbd");
            for monitor in &disk.monitors {
                let id = format!("rbd {monitor} {pool} {}", disk.image);
                disks.push(Disk { id, read_only: disk.read_only == Some(true) });
            }
        }
    }
    disks.sort();
    disks
}

fn images(spec: &PodSpec) -> Vec<Arc<str>> {
    let containers = spec.init_containers.iter().flatten().chain(&spec.containers);
    let volumes = spec.volumes.iter().flatten().filter_map(|volume| volume.image.as_ref()?.reference.as_deref());
    containers.filter_map(|container| container.image.as_deref()).chain(volumes).map(image_name).collect()
}

/// What a Pod needs that not every node can do, by upstream's names
/// (`nodedeclaredfeatures`).
fn features(spec: &PodSpec) -> Vec<&'static str> {
    let containers = spec.init_containers.iter().flatten().chain(&spec.containers);
    let mut rules = containers.flat_map(|container| container.restart_policy_rules.iter().flatten());
    let restarts_all = rules.any(|rule| rule.action == "RestartAllContainers");
    restarts_all.then_some("RestartAllContainersOnContainerExits").into_iter().collect()
}

fn unsupported(spec: &PodSpec) -> Option<&'static str> {
    let containers = spec.init_containers.iter().flatten().chain(&spec.containers);
    let mut mounts = containers.flat_map(|container| container.volume_mounts.iter().flatten());
    let recursive = mounts.any(|mount| mount.recursive_read_only.as_deref() == Some("Enabled"));
    let everywhere = unsupported_fields(&typed::to_value(spec)).first().map(|field| field.pattern);
    everywhere.or(recursive.then_some(RECURSIVE_READ_ONLY))
}

/// The claims for devices, and one that has not been made yet.
fn devices(pod_name: &str, spec: &PodSpec, status: Option<&PodStatus>) -> (Vec<DeviceClaim>, Option<Missing>) {
    let mut devices = Vec::new();
    for claim in spec.resource_claims.iter().flatten() {
        if let Some(name) = &claim.resource_claim_name {
            devices.push(DeviceClaim { name: Arc::from(name.as_str()), made: false });
            continue;
        }
        let mut made = status.iter().flat_map(|status| status.resource_claim_statuses.iter().flatten());
        let Some(made) = made.find(|made| made.name == claim.name) else {
            let text = format!("pod \"{pod_name}\": resource claim \"{}\" not created yet", claim.name);
            return (devices, Some(Missing { text, causes: Causes::NODES }));
        };
        // Without a name there, the Pod does not need the claim.
        let name = made.resource_claim_name.as_deref();
        devices.extend(name.map(|name| DeviceClaim { name: Arc::from(name), made: true }));
    }
    devices.sort();
    devices.dedup();
    (devices, None)
}

fn controller(meta: &ObjectMeta) -> Option<&OwnerReference> {
    meta.owner_references.iter().flatten().find(|o| o.controller == Some(true))
}

fn replaces(owner: &OwnerReference) -> bool {
    !matches!(owner.kind.as_str(), "DaemonSet" | "Node")
}

fn has_ended(phase: &str) -> bool {
    matches!(phase, "Succeeded" | "Failed")
}

fn scheduled(conditions: &[PodCondition]) -> Option<Condition> {
    conditions.iter().find(|c| c.type_ == "PodScheduled").map(|c| Condition {
        status: c.status.clone(),
        reason: c.reason.clone().unwrap_or_default(),
        message: c.message.clone().unwrap_or_default(),
        since: c.last_transition_time.as_ref().map(|t| barque_api::world::format_time(t.0)),
    })
}

fn is_preempted(conditions: &[PodCondition]) -> bool {
    conditions.iter().any(|c| {
        c.type_ == "DisruptionTarget" && c.status == "True" && c.reason.as_deref() == Some("PreemptionByScheduler")
    })
}

impl PodInfo {
    /// From a Pod object.
    #[must_use]
    pub fn of(pod: &Pod) -> Self {
        let empty = PodSpec::default();
        let spec = pod.spec.as_ref().unwrap_or(&empty);
        let status = pod.status.as_ref();
        let meta = &pod.metadata;
        let namespace = meta.namespace.as_deref().unwrap_or_default();
        let name = meta.name.as_deref().unwrap_or_default();
        let labels = meta.labels.clone().unwrap_or_default();
        let owner = controller(meta);
        let scheduler = spec.scheduler_name.as_deref().unwrap_or(SCHEDULER_NAME);
        let conditions = status.and_then(|s| s.conditions.as_deref()).unwrap_or_default();
        let created = meta.creation_timestamp.as_ref().map_or(0, |t| t.0.as_second());
        let scheduler = if scheduler.is_empty() { SCHEDULER_NAME } else { scheduler };
        Self {
            name: ObjectName::new(namespace, name),
            uid: meta.uid.clone().unwrap_or_default(),
            generation: meta.generation,
            owner: owner.map(|o| Arc::from(o.uid.as_str())),
            replaceable: owner.is_some_and(replaces),
            priority: spec.priority.unwrap_or(0),
            created,
            node: spec.node_name.as_deref().filter(|n| !n.is_empty()).map(Arc::from),
            terminating: meta.deletion_timestamp.is_some(),
            preempted: is_preempted(conditions),
            terminal: status.and_then(|s| s.phase.as_deref()).is_some_and(has_ended),
            scheduler: Arc::from(scheduler),
            ours: scheduler == SCHEDULER_NAME,
            profile: 0,
            nominated: status
                .and_then(|s| s.nominated_node_name.as_deref())
                .filter(|node| !node.is_empty())
                .map(Arc::from),
            started: status.and_then(|s| s.start_time.as_ref()).map_or(i64::MAX, |t| t.0.as_second()),
            group: spec.scheduling_group.as_ref().and_then(|group| group.pod_group_name.as_deref()).map(Arc::from),
            gated: spec.scheduling_gates.as_ref().is_some_and(|gates| !gates.is_empty()),
            condition: scheduled(conditions),
            shape: Arc::new(Shape::of(pod, &labels, spec)),
            labels: Arc::new(labels),
        }
    }

    /// The same as [`PodInfo::of`] for a stored Pod, which is not decoded if one
    /// like it has been. `None` if it cannot be read.
    pub fn read(record: &Record, alike: &mut Alike<Self>) -> Option<Self> {
        let (pod, like) = alike.get(record, Self::of)?;
        let meta = &pod.metadata;
        let owner = controller(meta);
        let named = |node: &str| (!node.is_empty()).then(|| Arc::<str>::from(node));
        Some(Self {
            name: record.key().object.clone(),
            uid: record.uid().to_owned(),
            generation: meta.generation,
            owner: owner.map(|o| Arc::from(o.uid.as_str())),
            replaceable: owner.is_some_and(replaces),
            created: meta.creation_timestamp.as_ref().map_or(0, |t| t.0.as_second()),
            node: named(&pod.node_name),
            terminating: meta.deletion_timestamp.is_some(),
            preempted: is_preempted(&pod.conditions),
            terminal: has_ended(&pod.phase),
            nominated: named(&pod.nominated_node_name),
            started: pod.start_time.as_ref().map_or(i64::MAX, |t| t.0.as_second()),
            condition: scheduled(&pod.conditions),
            labels: Arc::clone(&like.labels),
            priority: like.priority,
            scheduler: Arc::clone(&like.scheduler),
            ours: like.ours,
            profile: like.profile,
            group: like.group.clone(),
            gated: like.gated,
            shape: Arc::clone(&like.shape),
        })
    }

    /// Whether the scheduler has to find a node for it now.
    #[must_use]
    pub fn is_pending(&self) -> bool {
        self.ours && self.node.is_none() && !self.gated && !self.terminating && !self.terminal
    }

    /// Whether it is the scheduler's, and held back by scheduling gates.
    #[must_use]
    pub fn is_held(&self) -> bool {
        self.ours && self.node.is_none() && self.gated && !self.terminating
    }
}

#[cfg(test)]
mod tests {
    use barque_api::Object;
    use barque_store::{Draft, Key, Revision};
    use serde_json::{Value, json};

    use super::*;
    use crate::fixtures::{merge, pod_json, pod_of, requests};

    /// Keeps out that a Pod is taken for one that differs in something that counts.
    #[test]
    fn a_pod_that_is_read_among_others_is_what_it_is_when_decoded() {
        let time = "2026-01-02T03:04:05Z";
        let owner =
            |kind: &str| json!([{"apiVersion": "v1", "kind": kind, "name": "o", "uid": kind, "controller": true}]);
        let condition = |kind: &str, reason: &str| {
            let one =
                json!({"type": kind, "status": "True", "reason": reason, "message": "m", "lastTransitionTime": time});
            json!({"status": {"conditions": [one]}})
        };
        let given = |cpu: &str| json!([{"name": "main", "allocatedResources": {"cpu": cpu}}]);
        let claim = json!([{"name": "c", "resourceClaimTemplateName": "t"}]);
        let made = json!([{"name": "c", "resourceClaimName": "made"}]);
        let whole = json!({"resources": {"requests": {"cpu": "1"}}});
        let changes = [
            json!({}),
            json!({"metadata": {"generation": 2, "creationTimestamp": time, "ownerReferences": owner("ReplicaSet")}}),
            json!({"metadata": {"deletionTimestamp": time, "ownerReferences": owner("DaemonSet")}}),
            json!({"metadata": {"labels": {"a": "b"}}}),
            json!({"metadata": {"annotations": {SURVIVORS: "2"}}}),
            json!({"spec": {"nodeName": "n"}, "status": {"phase": "Failed", "startTime": time}}),
            json!({"spec": {"priority": 5, "schedulerName": "other", "schedulingGates": [{"name": "g"}]}}),
            json!({"spec": {"schedulingGroup": {"podGroupName": "g"}, "nodeSelector": {"nodeName": "n"}}}),
            json!({"spec": requests(700, 1)}),
            json!({"spec": {"initContainers": [{"name": "first", "image": "other"}]}}),
            json!({"spec": {"volumes": [{"name": "a", "ephemeral": {}}]}}),
            json!({"spec": {"volumes": [{"name": "b", "ephemeral": {}}]}}),
            json!({"spec": {"volumes": [{"name": "a", "persistentVolumeClaim": {"claimName": "c"}}]}}),
            json!({"spec": {"resourceClaims": claim}}),
            json!({"spec": {"resourceClaims": claim}, "status": {"resourceClaimStatuses": made}}),
            json!({"spec": whole}),
            json!({"spec": whole, "status": {"allocatedResources": {"cpu": "2"}}}),
            json!({"spec": whole, "status": {"resources": {"requests": {"cpu": "3"}}}}),
            json!({"status": {"nominatedNodeName": "n"}}),
            json!({"status": {"containerStatuses": given("2")}}),
            json!({"status": {"containerStatuses": [], "initContainerStatuses": given("3")}}),
            json!({"status": {"containerStatuses": [], "initContainerStatuses": given("4")}}),
            condition("PodScheduled", "Why"),
            condition("DisruptionTarget", "PreemptionByScheduler"),
            condition("PodResizePending", "Deferred"),
            condition("PodResizePending", "Infeasible"),
        ];
        let mut alike = Alike::default();
        for change in changes {
            for name in ["one", "two"] {
                let mut pod: Value = pod_json(name, requests(500, 64));
                pod["status"]["containerStatuses"] = given("100m");
                merge(&mut pod, change.clone());
                let draft = Draft::encode(&Object::from_value(pod.clone()).unwrap());
                let record = Record::seal(Key::new("pods", "default", name), &draft, Revision(1));
                assert_eq!(PodInfo::read(&record, &mut alike), Some(pod_of(pod)), "{change}");
            }
        }
    }
}
