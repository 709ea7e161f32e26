//! Volumes as far as they decide where a Pod can run (upstream's
//! `VolumeBinding`, `VolumeZone`, `VolumeRestrictions`, `NodeVolumeLimits`).
//!
//! Claims of classes that wait for their first consumer are bound here: the
//! scheduler picks the node, and with it a volume that exists there, or writes
//! the node on the claim for whoever makes the volume. The Pod is bound when
//! all of its claims are.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use barque_api::k8s_openapi::api::core::v1::{
    Node, NodeSelector, PersistentVolume, PersistentVolumeClaim, PersistentVolumeClaimSpec, TopologySelectorTerm,
};
use barque_api::k8s_openapi::api::storage::v1::{
    CSIDriver, CSINode, CSIStorageCapacity, StorageClass, VolumeAttachment,
};
use barque_api::k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use barque_api::uniqueness::Access;
use barque_api::volume_copies::Current;
use barque_api::volume_move::{Move, Phase};
use barque_api::volume_properties::{Backing, Client, NodeStorage, Properties, data_path, is_declared_shared};
use barque_api::volume_restore::{self, Restore};
use barque_runtime::ObjectName;

use crate::devices::{ClaimStep, Given};
use crate::failure::{Causes, Missing, Rejection};
use crate::node::{HOSTNAME, NodeInfo};
use crate::pod::{ClaimRef, NodeTerm, PodInfo};
use crate::reach::{Demand, Reports, Required};
use crate::resources::milli;
use crate::selector::{Labels, Requirement, Selector};

/// Annotation of a claim: the node of the Pod that waits for it.
pub const SELECTED_NODE: &str = "volume.kubernetes.io/selected-node";
/// Annotation of a claim: its binding is complete.
const BIND_COMPLETED: &str = "pv.kubernetes.io/bind-completed";
/// Annotation: the class, from before there was a field.
const CLASS_ANNOTATION: &str = "volume.beta.kubernetes.io/storage-class";
/// The provisioner of classes of which all volumes are made by people.
const NO_PROVISIONER: &str = "kubernetes.io/no-provisioner";
/// Labels of volumes that must be those of the node.
const ZONE_LABELS: [&str; 4] = [
    "topology.kubernetes.io/zone",
    "topology.kubernetes.io/region",
    "failure-domain.beta.kubernetes.io/zone",
    "failure-domain.beta.kubernetes.io/region",
];
/// Between the zones in such a label.
const ZONE_SEPARATOR: &str = "__";

/// The name that a label of a zone or a region has today.
fn renamed(key: &str) -> &str {
    let [zone, region, old_zone, old_region] = ZONE_LABELS;
    if key == old_zone {
        zone
    } else if key == old_region {
        region
    } else {
        key
    }
}

/// A claim.
#[derive(Debug, Clone, PartialEq)]
pub struct Claim {
    /// Namespace and name.
    pub name: ObjectName,
    /// Its uid.
    pub uid: String,
    class: String,
    volume: String,
    bound: bool,
    lost: bool,
    terminating: bool,
    selected: Option<Arc<str>>,
    /// Who may use it.
    access: Access,
    bytes: i128,
    modes: Vec<String>,
    block: bool,
    selector: Option<Selector>,
    /// Its VolumeAttributesClass, "" if none.
    attributes: String,
    /// Uids of its owners.
    owners: Vec<String>,
}

fn bytes(quantity: Option<&Quantity>) -> i128 {
    quantity.and_then(|quantity| milli(&quantity.0)).unwrap_or(0)
}

impl Claim {
    /// From a PersistentVolumeClaim.
    #[must_use]
    pub fn of(claim: &PersistentVolumeClaim) -> Self {
        let meta = &claim.metadata;
        let empty = PersistentVolumeClaimSpec::default();
        let spec = claim.spec.as_ref().unwrap_or(&empty);
        let annotation = |key: &str| meta.annotations.as_ref().and_then(|all| all.get(key));
        let modes = spec.access_modes.clone().unwrap_or_default();
        let requests = spec.resources.as_ref().and_then(|resources| resources.requests.as_ref());
        Self {
            name: ObjectName::new(
                meta.namespace.as_deref().unwrap_or_default(),
                meta.name.as_deref().unwrap_or_default(),
            ),
            uid: meta.uid.clone().unwrap_or_default(),
            class: annotation(CLASS_ANNOTATION).or(spec.storage_class_name.as_ref()).cloned().unwrap_or_default(),
            volume: spec.volume_name.clone().unwrap_or_default(),
            bound: annotation(BIND_COMPLETED).is_some() && spec.volume_name.as_ref().is_some_and(|v| !v.is_empty()),
            lost: claim.status.as_ref().and_then(|status| status.phase.as_deref()) == Some("Lost"),
            terminating: meta.deletion_timestamp.is_some(),
            selected: annotation(SELECTED_NODE).map(|node| Arc::from(node.as_str())),
            access: Access::of(&modes),
            bytes: bytes(requests.and_then(|requests| requests.get("storage"))),
            modes,
            block: spec.volume_mode.as_deref() == Some("Block"),
            selector: spec.selector.as_ref().map(|selector| Selector::of(Some(selector))),
            attributes: spec.volume_attributes_class_name.clone().unwrap_or_default(),
            owners: meta.owner_references.iter().flatten().map(|owner| owner.uid.clone()).collect(),
        }
    }
}

/// A volume.
#[derive(Debug, Clone, PartialEq)]
pub struct Volume {
    /// Its name.
    pub name: Arc<str>,
    /// `metadata.resourceVersion`.
    pub version: String,
    class: String,
    bytes: i128,
    modes: Vec<String>,
    block: bool,
    attributes: String,
    labels: Labels,
    /// One of them must hold for a node.
    affinity: Option<Vec<NodeTerm>>,
    /// Hosts to which the affinity limits it.
    hosts: Option<Vec<String>>,
    zones: Vec<(String, Vec<String>)>,
    /// Claim and uid that it is for.
    claim: Option<(ObjectName, String)>,
    available: bool,
    /// Its data is being copied to another node.
    moving: bool,
    /// A restore waits for the Pods to stop, to replace its data.
    restoring: bool,
    /// Driver and handle.
    csi: Option<(String, String)>,
    /// Its client or driver.
    demand: Option<Demand>,
    /// Its `hostPath`, if not every node may have the data.
    data: Option<String>,
}

/// Host names to which a node selector limits, if every term does.
fn hosts(selector: &NodeSelector) -> Option<Vec<String>> {
    let mut hosts = Vec::new();
    for term in &selector.node_selector_terms {
        let named = term.match_expressions.iter().flatten().find(|e| e.key == HOSTNAME && e.operator == "In")?;
        hosts.extend(named.values.iter().flatten().cloned());
    }
    Some(hosts)
}

impl Volume {
    /// From a PersistentVolume.
    #[must_use]
    pub fn of(volume: &PersistentVolume) -> Self {
        let meta = &volume.metadata;
        let spec = volume.spec.clone().unwrap_or_default();
        let labels = meta.labels.clone().unwrap_or_default();
        let required = spec.node_affinity.as_ref().and_then(|affinity| affinity.required.as_ref());
        let annotated = meta.annotations.as_ref().and_then(|all| all.get(CLASS_ANNOTATION)).cloned();
        let zones = ZONE_LABELS.iter().filter_map(|key| {
            let zones: Vec<String> = labels.get(*key)?.split(ZONE_SEPARATOR).map(ToOwned::to_owned).collect();
            // A list with a gap says nothing.
            zones.iter().all(|zone| !zone.is_empty()).then(|| ((*key).to_owned(), zones))
        });
        let phase = volume.status.as_ref().and_then(|status| status.phase.as_deref()).unwrap_or("Pending");
        Self {
            name: Arc::from(meta.name.as_deref().unwrap_or_default()),
            version: meta.resource_version.clone().unwrap_or_default(),
            class: annotated.or(spec.storage_class_name).unwrap_or_default(),
            bytes: bytes(spec.capacity.as_ref().and_then(|capacity| capacity.get("storage"))),
            modes: spec.access_modes.unwrap_or_default(),
            block: spec.volume_mode.as_deref() == Some("Block"),
            attributes: spec.volume_attributes_class_name.unwrap_or_default(),
            affinity: required.map(|selector| selector.node_selector_terms.iter().map(NodeTerm::of).collect()),
            hosts: required.and_then(hosts),
            zones: zones.collect(),
            claim: spec.claim_ref.map(|claim| {
                let name = claim.name.unwrap_or_default();
                (ObjectName::new(claim.namespace.unwrap_or_default(), name), claim.uid.unwrap_or_default())
            }),
            available: matches!(phase, "Available" | "Pending") && meta.deletion_timestamp.is_none(),
            moving: Move::in_annotations(meta.annotations.as_ref()).is_some_and(|it| it.phase == Phase::Copying),
            restoring: Restore::phase_in(meta.annotations.as_ref()) == Some(volume_restore::Phase::Switching)
                || Current::in_annotations(meta.annotations.as_ref()).is_some_and(|current| current.from.is_some()),
            csi: spec.csi.map(|csi| (csi.driver, csi.volume_handle)),
            demand: Properties::of(volume).and_then(Demand::of),
            data: spec.host_path.as_ref().and_then(|host| data_path(meta, host)).map(str::to_owned),
            labels,
        }
    }

    /// Whether its node affinity and zone labels allow a node.
    #[must_use]
    pub fn is_reachable_from(&self, node: &NodeInfo) -> bool {
        self.admits(node) && self.in_zone_of(node)
    }

    fn admits(&self, node: &NodeInfo) -> bool {
        self.selects(&node.name, &node.labels)
    }

    fn selects(&self, node: &str, labels: &Labels) -> bool {
        self.affinity.as_ref().is_none_or(|terms| terms.iter().any(|term| term.matches(node, labels)))
    }

    /// Nodes without any such label are not in a zone at all.
    fn in_zone_of(&self, node: &NodeInfo) -> bool {
        let zone = |key: &String| node.labels.get(key).or_else(|| node.labels.get(renamed(key)));
        !ZONE_LABELS.iter().any(|key| node.labels.contains_key(*key))
            || self.zones.iter().all(|(key, zones)| zone(key).is_some_and(|zone| zones.contains(zone)))
    }

    /// Whether it could serve a claim, wherever it is.
    fn suits(&self, claim: &Claim) -> bool {
        self.available
            && self.claim.is_none()
            && self.class == claim.class
            && self.block == claim.block
            && self.attributes == claim.attributes
            && self.bytes >= claim.bytes
            && claim.modes.iter().all(|mode| self.modes.contains(mode))
            && claim.selector.as_ref().is_none_or(|selector| selector.matches(&self.labels))
    }
}

/// A class of volumes.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Class {
    delayed: bool,
    provisioner: String,
    /// One of them must hold for a node; none admits all.
    topologies: Vec<Vec<Requirement>>,
}

impl Class {
    /// From a StorageClass.
    #[must_use]
    pub fn of(class: &StorageClass) -> Self {
        let term = |term: &TopologySelectorTerm| {
            let expressions = term.match_label_expressions.iter().flatten();
            expressions.map(|e| Requirement::In(e.key.clone(), e.values.clone())).collect()
        };
        Self {
            delayed: class.volume_binding_mode.as_deref() == Some("WaitForFirstConsumer"),
            provisioner: class.provisioner.clone(),
            topologies: class.allowed_topologies.iter().flatten().map(term).collect(),
        }
    }

    /// Whether a volume can be made on a node.
    fn provisions(&self, node: &NodeInfo) -> bool {
        !self.provisioner.is_empty()
            && self.provisioner != NO_PROVISIONER
            && (self.topologies.is_empty()
                || self.topologies.iter().any(|term| term.iter().all(|r| r.matches(&node.labels))))
    }
}

/// Free storage for volumes of a class in a part of the cluster.
#[derive(Debug, Clone, PartialEq)]
pub struct Capacity {
    class: String,
    /// Nodes that reach it; absent is none.
    nodes: Selector,
    bytes: i128,
}

impl Capacity {
    /// From a CSIStorageCapacity.
    #[must_use]
    pub fn of(capacity: &CSIStorageCapacity) -> Self {
        Self {
            class: capacity.storage_class_name.clone(),
            nodes: Selector::of(capacity.node_topology.as_ref()),
            bytes: bytes(capacity.maximum_volume_size.as_ref().or(capacity.capacity.as_ref())),
        }
    }
}

/// A volume that is attached to a node, or shall be.
#[derive(Debug, Clone, PartialEq)]
pub struct Attachment {
    node: Arc<str>,
    driver: String,
    volume: String,
}

impl Attachment {
    /// From a VolumeAttachment.
    #[must_use]
    pub fn of(attachment: &VolumeAttachment) -> Self {
        let spec = &attachment.spec;
        Self {
            node: Arc::from(spec.node_name.as_str()),
            driver: spec.attacher.clone(),
            volume: spec.source.persistent_volume_name.clone().unwrap_or_default(),
        }
    }
}

/// What takes one of the places that a node has for volumes of a CSI driver.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Mount<'a> {
    /// A volume, by its handle.
    Volume(&'a str),
    /// The volume that a claim will have.
    Claim(&'a ObjectName),
}

/// All of them.
#[derive(Debug, Default)]
pub struct Storage {
    claims: HashMap<ObjectName, Arc<Claim>>,
    volumes: BTreeMap<Arc<str>, Arc<Volume>>,
    classes: HashMap<Arc<str>, Arc<Class>>,
    /// Volumes that a node takes, by driver.
    limits: HashMap<Arc<str>, HashMap<String, usize>>,
    pub(crate) reports: Reports,
    attachments: HashMap<Arc<str>, Attachment>,
    /// Names of the attachments of a node.
    attached: HashMap<Arc<str>, BTreeSet<Arc<str>>>,
    /// Drivers that tell how much storage is left...
    telling: HashSet<Arc<str>>,
    /// ... and what they tell.
    capacities: HashMap<ObjectName, Arc<Capacity>>,
    /// By claim, the Pod and the node of a step that is being written.
    assumed: HashMap<ObjectName, (ObjectName, Arc<str>)>,
}

/// Puts a value in a map or takes it out; true if that changes something.
fn replace<K: std::hash::Hash + Eq, V: PartialEq>(map: &mut HashMap<K, V>, key: K, value: Option<V>) -> bool {
    match value {
        None => map.remove(&key).is_some(),
        Some(value) if map.get(&key) == Some(&value) => false,
        Some(value) => {
            map.insert(key, value);
            true
        }
    }
}

impl Storage {
    /// Takes a claim in, or out. These and the following say whether anything
    /// has changed.
    pub fn set_claim(&mut self, name: &ObjectName, claim: Option<Claim>) -> bool {
        replace(&mut self.claims, name.clone(), claim.map(Arc::new))
    }

    /// Takes a volume in, or out.
    pub fn set_volume(&mut self, name: &Arc<str>, volume: Option<Volume>) -> bool {
        match volume {
            None => self.volumes.remove(name).is_some(),
            Some(volume) => {
                let same =
                    |known: &Arc<Volume>| Volume { version: volume.version.clone(), ..Volume::clone(known) } == volume;
                let changed = !self.volumes.get(name).is_some_and(same);
                self.volumes.insert(Arc::clone(name), Arc::new(volume));
                changed
            }
        }
    }

    /// Takes a class in, or out.
    pub fn set_class(&mut self, name: &Arc<str>, class: Option<Class>) -> bool {
        replace(&mut self.classes, Arc::clone(name), class.map(Arc::new))
    }

    /// Takes in what a node says about its drivers.
    pub fn set_limits(&mut self, node: &Arc<str>, drivers: Option<&CSINode>) -> bool {
        let limits = drivers.map(|drivers| {
            let limit = |driver: &barque_api::k8s_openapi::api::storage::v1::CSINodeDriver| {
                let count = driver.allocatable.as_ref()?.count?;
                Some((driver.name.clone(), usize::try_from(count).unwrap_or(0)))
            };
            drivers.spec.drivers.iter().filter_map(limit).collect::<HashMap<_, _>>()
        });
        let names = drivers.map(|all| all.spec.drivers.iter().map(|driver| driver.name.clone()).collect());
        let has_other_drivers = replace(&mut self.reports.drivers, Arc::clone(node), names);
        replace(&mut self.limits, Arc::clone(node), limits.filter(|limits| !limits.is_empty())) || has_other_drivers
    }

    /// Takes in what a node says about its clients and shares.
    pub(crate) fn set_report(&mut self, name: &Arc<str>, node: Option<&Node>) -> bool {
        let report = node.and_then(|it| Some((NodeStorage::of(it)?, it.metadata.labels.clone().unwrap_or_default())));
        replace(&mut self.reports.storage, Arc::clone(name), report)
    }

    /// Takes an attachment in, or out.
    pub fn set_attachment(&mut self, name: &Arc<str>, attachment: Option<Attachment>) -> bool {
        if let Some(before) = self.attachments.get(name)
            && let Some(names) = self.attached.get_mut(&before.node)
        {
            names.remove(name);
            if names.is_empty() {
                self.attached.remove(&before.node);
            }
        }
        if let Some(attachment) = &attachment {
            self.attached.entry(Arc::clone(&attachment.node)).or_default().insert(Arc::clone(name));
        }
        replace(&mut self.attachments, Arc::clone(name), attachment)
    }

    /// Takes in whether a driver tells how much storage is left.
    pub fn set_driver(&mut self, name: &Arc<str>, driver: Option<&CSIDriver>) -> bool {
        let tells = driver.is_some_and(|driver| driver.spec.storage_capacity == Some(true));
        if tells { self.telling.insert(Arc::clone(name)) } else { self.telling.remove(name) }
    }

    /// Takes in how much storage is left.
    pub fn set_capacity(&mut self, name: &ObjectName, capacity: Option<Capacity>) -> bool {
        replace(&mut self.capacities, name.clone(), capacity.map(Arc::new))
    }

    fn volume_of(&self, claim: &Claim) -> Option<&Arc<Volume>> {
        self.volumes.get(claim.volume.as_str())
    }

    /// What a Pod mounts through CSI, by driver. Where there is no volume yet,
    /// the class of the claim says who will make it.
    fn mounts<'a>(&'a self, pod: &'a PodInfo) -> impl Iterator<Item = (&'a str, Mount<'a>)> {
        pod.shape.claims.iter().filter_map(|claim| {
            let name = ObjectName::new(Arc::clone(&pod.name.namespace), Arc::clone(&claim.name));
            let claim = self.claims.get(&name)?;
            if let Some(volume) = self.volume_of(claim) {
                let (driver, handle) = volume.csi.as_ref()?;
                return Some((driver.as_str(), Mount::Volume(handle)));
            }
            let class = self.classes.get(claim.class.as_str())?;
            Some((class.provisioner.as_str(), Mount::Claim(&claim.name)))
        })
    }

    /// What is attached to a node, also after the last Pod with it has gone.
    fn attached<'a>(&'a self, node: &str) -> impl Iterator<Item = (&'a str, Mount<'a>)> + use<'a> {
        self.attached.get(node).into_iter().flatten().filter_map(|name| {
            let attachment = self.attachments.get(name)?;
            let (_, handle) = self.volumes.get(attachment.volume.as_str())?.csi.as_ref()?;
            Some((attachment.driver.as_str(), Mount::Volume(handle)))
        })
    }

    fn claim_of(&self, pod: &PodInfo, name: &str) -> Option<&Arc<Claim>> {
        self.claims.get(&ObjectName::new(Arc::clone(&pod.name.namespace), name))
    }

    /// Whether a Pod and its bound volumes all select a node.
    fn may_use(&self, pod: &PodInfo, node: &str, labels: &Labels) -> bool {
        let mut volumes = pod.shape.claims.iter().filter_map(|it| self.volume_of(self.claim_of(pod, &it.name)?));
        pod.shape.selects(node, labels) && volumes.all(|volume| volume.selects(node, labels))
    }

    /// That of a claim's volume, or of the one that its class will create.
    fn demand(&self, claim: &Claim) -> Option<Demand> {
        if let Some(volume) = self.volume_of(claim) {
            return volume.demand.clone();
        }
        match self.classes.get(claim.class.as_str())?.provisioner.as_str() {
            barque_api::rbd::PROVISIONER => Some(Demand::Client(Client::Rbd)),
            other => self.reports.has_driver(other).then(|| Demand::Driver(other.to_owned())),
        }
    }

    /// What a node must have for a Pod's volumes.
    pub(crate) fn required(&self, pod: &PodInfo) -> Required {
        let inline = pod.shape.demands.iter().cloned();
        let claimed = pod.shape.claims.iter().filter_map(|it| self.demand(self.claim_of(pod, &it.name)?));
        let (mut required, mut paths) = (Required::default(), Vec::<(String, bool)>::new());
        for demand in inline.chain(claimed) {
            match demand {
                Demand::Client(client) => required.clients.push(client),
                Demand::Driver(driver) => required.drivers.push(driver),
                Demand::Data(path) => paths.push((path, true)),
                Demand::Claim { name, shared } => {
                    let path = self.claim_of(pod, &name).and_then(|claim| self.volume_of(claim)?.data.clone());
                    paths.extend(path.filter(|path| !is_declared_shared(&shared, path)).map(|path| (path, false)));
                }
            }
        }
        for (path, is_inline) in paths {
            let mut backings = self.reports.backings(&path, |node, labels| self.may_use(pod, node, labels));
            // Replicas may each keep their own data in a path of their template.
            backings.retain(|backing| !is_inline || *backing != Backing::OwnDisk);
            required.data.push((path, backings));
        }
        required
    }

    /// What the other nodes that a bound Pod may use lack for its volumes. Empty unless all of them lack something.
    #[must_use]
    pub fn lacking_elsewhere(&self, pod: &PodInfo, nodes: &[NodeInfo]) -> BTreeSet<Rejection> {
        let required = self.required(pod);
        let others =
            nodes.iter().filter(|it| pod.node.as_ref() != Some(&it.name) && self.may_use(pod, &it.name, &it.labels));
        others
            .map(|node| self.reports.reject(&required, &node.name).map(Rejection::Lacks))
            .collect::<Option<BTreeSet<_>>>()
            .unwrap_or_default()
    }

    /// False if a claim is absent, is being deleted, or was created for another Pod.
    pub(crate) fn may_use_claims(&self, pod: &PodInfo) -> bool {
        pod.shape.claims.iter().all(|ClaimRef { name, ephemeral }| {
            let key = ObjectName::new(Arc::clone(&pod.name.namespace), Arc::clone(name));
            self.claims.get(&key).is_some_and(|it| !it.terminating && (!*ephemeral || it.owners.contains(&pod.uid)))
        })
    }

    /// What a Pod's claims mean for its placement.
    ///
    /// # Errors
    /// What is missing, when no node can help.
    pub fn needs(&self, pod: &PodInfo) -> Result<Needs, Missing> {
        let missing = |text: String| Missing { text, causes: Causes::VOLUMES };
        let mut needs = Needs::default();
        let mut immediate = false;
        for ClaimRef { name, ephemeral } in &pod.shape.claims {
            let key = ObjectName::new(Arc::clone(&pod.name.namespace), Arc::clone(name));
            let Some(claim) = self.claims.get(&key) else {
                return Err(missing(if *ephemeral {
                    format!("waiting for ephemeral volume controller to create the persistentvolumeclaim \"{name}\"")
                } else {
                    format!("persistentvolumeclaim \"{name}\" not found")
                }));
            };
            if claim.lost {
                let volume = &claim.volume;
                return Err(missing(format!(
                    "persistentvolumeclaim \"{name}\" bound to non-existent persistentvolume \"{volume}\""
                )));
            }
            if claim.terminating {
                return Err(missing(format!("persistentvolumeclaim \"{name}\" is being deleted")));
            }
            if *ephemeral && !claim.owners.contains(&pod.uid) {
                return Err(missing(format!("PVC {key} was not created for pod {} (pod is not owner)", pod.name)));
            }
            match claim.access {
                Access::OnePod => needs.exclusive.push(key),
                Access::OneNode if self.demand(claim) == Some(Demand::Client(Client::Rbd)) => needs.of_rbd.push(key),
                Access::OneNode => needs.of_one_node.push(key),
                Access::Shared => {}
            }
            if claim.bound {
                match self.volume_of(claim) {
                    Some(volume) if volume.moving => {
                        return Err(missing(format!("persistentvolumeclaim \"{name}\" is being moved")));
                    }
                    Some(volume) if volume.restoring => {
                        return Err(missing(format!("persistentvolumeclaim \"{name}\" is being restored")));
                    }
                    Some(volume) => needs.bound.push(Arc::clone(volume)),
                    None => needs.lost = true,
                }
                continue;
            }
            match self.classes.get(claim.class.as_str()).filter(|class| class.delayed && claim.volume.is_empty()) {
                Some(class) => needs.open.push(self.open(claim, class)),
                None => immediate = true,
            }
        }
        if immediate {
            return Err(missing("pod has unbound immediate PersistentVolumeClaims".to_owned()));
        }
        // The smallest claim chooses first.
        needs.open.sort_by_key(|open| open.claim.bytes);
        Ok(needs)
    }

    /// Makes later plans keep to a Pod's steps until [`Self::forget`], so that Pods with a common claim choose one node.
    pub(crate) fn assume(&mut self, pod: &ObjectName, steps: &[Step], node: &Arc<str>) {
        for step in steps {
            if let Step::Keep { claim, .. } | Step::Select { claim, .. } = step {
                self.assumed.insert(claim.clone(), (pod.clone(), Arc::clone(node)));
            }
        }
    }

    /// Keeps a volume for a claim, as writing a [`Step::Keep`] would.
    pub(crate) fn reserve(&mut self, volume: &str, claim: &ObjectName, uid: &str) {
        if let Some(volume) = self.volumes.get_mut(volume) {
            Arc::make_mut(volume).claim = Some((claim.clone(), uid.to_owned()));
        }
    }

    /// The steps of a Pod are written, or have failed. Returns whether any were assumed.
    pub(crate) fn forget(&mut self, pod: &ObjectName) -> bool {
        self.assumed.extract_if(|_, (of, _)| of == pod).count() > 0
    }

    fn open(&self, claim: &Arc<Claim>, class: &Arc<Class>) -> Open {
        let tells = self.telling.contains(class.provisioner.as_str());
        let enough = |capacity: &&Arc<Capacity>| capacity.class == claim.class && capacity.bytes >= claim.bytes;
        let room = tells.then(|| self.capacities.values().filter(enough).cloned().collect());
        let mut open = Open {
            claim: Arc::clone(claim),
            class: Arc::clone(class),
            selected: self.assumed.get(&claim.name).map(|(_, node)| node).or(claim.selected.as_ref()).cloned(),
            kept: None,
            room,
            by_host: HashMap::new(),
            anywhere: vec![],
        };
        for volume in self.volumes.values() {
            let is_for =
                |(name, uid): &(ObjectName, String)| *name == claim.name && (uid.is_empty() || *uid == claim.uid);
            if volume.claim.as_ref().is_some_and(is_for) {
                open.kept = Some(Arc::clone(volume));
            } else if volume.suits(claim) {
                match &volume.hosts {
                    Some(hosts) => {
                        for host in hosts {
                            open.by_host.entry(host.clone()).or_default().push(Arc::clone(volume));
                        }
                    }
                    None => open.anywhere.push(Arc::clone(volume)),
                }
            }
        }
        open
    }
}

/// A claim that is bound when its Pod has a node.
#[derive(Debug)]
struct Open {
    claim: Arc<Claim>,
    class: Arc<Class>,
    /// The node that is chosen for it already.
    selected: Option<Arc<str>>,
    /// The volume that is kept for it already.
    kept: Option<Arc<Volume>>,
    /// Where there is enough storage for a new volume, if anybody tells.
    room: Option<Vec<Arc<Capacity>>>,
    by_host: HashMap<String, Vec<Arc<Volume>>>,
    anywhere: Vec<Arc<Volume>>,
}

impl Open {
    /// Whether a volume can be made on a node.
    fn can_be_made(&self, node: &NodeInfo) -> bool {
        let reached = |capacity: &Arc<Capacity>| capacity.nodes.matches(&node.labels);
        self.class.provisions(node) && self.room.as_ref().is_none_or(|room| room.iter().any(reached))
    }
}

/// What has to be written before a Pod can run on a node.
#[derive(Debug, Clone, PartialEq)]
pub enum Step {
    /// This volume is kept for the claim.
    Keep {
        /// The volume.
        volume: Arc<str>,
        /// The version of it that is free.
        version: String,
        /// The claim.
        claim: ObjectName,
        /// The claim's uid.
        uid: String,
    },
    /// The node is written on the claim; whoever makes its volume does the rest.
    Select {
        /// The claim.
        claim: ObjectName,
        /// The claim's uid.
        uid: String,
    },
    /// The Pod gets devices, or may use those of others.
    Devices(ClaimStep),
}

/// What earlier decisions of the same plan have taken.
#[derive(Debug, Clone, Default)]
pub struct Taken {
    volumes: HashSet<Arc<str>>,
    nodes: HashMap<ObjectName, Arc<str>>,
    /// Devices.
    pub devices: Given,
}

impl Taken {
    /// Remembers the steps of a Pod that goes to `node`.
    pub fn add(&mut self, steps: &[Step], node: &Arc<str>) {
        for step in steps {
            let claim = match step {
                Step::Keep { volume, claim, .. } => {
                    self.volumes.insert(Arc::clone(volume));
                    claim
                }
                Step::Select { claim, .. } => claim,
                Step::Devices(step) => {
                    self.devices.add(step);
                    continue;
                }
            };
            self.nodes.insert(claim.clone(), Arc::clone(node));
        }
    }
}

/// What a Pod's claims mean for its placement.
#[derive(Debug, Default)]
pub struct Needs {
    bound: Vec<Arc<Volume>>,
    /// A claim is bound to a volume that does not exist.
    lost: bool,
    open: Vec<Open>,
    /// Claims that only one Pod may use.
    pub exclusive: Vec<ObjectName>,
    /// Claims that only the Pods of one node may use.
    pub(crate) of_one_node: Vec<ObjectName>,
    /// The same on RBD, where a Pod on another node would wait for ever, whatever the settings.
    pub(crate) of_rbd: Vec<ObjectName>,
}

impl Needs {
    /// Whether all claims are bound.
    #[must_use]
    pub fn are_bound(&self) -> bool {
        self.open.is_empty()
    }

    /// `VolumeBinding`: why a node is not suitable, if it is not.
    #[must_use]
    pub fn reject(&self, node: &NodeInfo, taken: &Taken) -> Option<Rejection> {
        if self.lost {
            return Some(Rejection::VolumeGone);
        }
        if !self.bound.iter().all(|volume| volume.admits(node)) {
            return Some(Rejection::VolumeAffinity);
        }
        if self.open.is_empty() || self.steps(node, taken).is_some() {
            return None;
        }
        // It is the storage if everything else is fine.
        let short = self.open.iter().any(|open| open.class.provisions(node) && !open.can_be_made(node));
        Some(if short { Rejection::StorageFull } else { Rejection::NoVolume })
    }

    /// `VolumeZone`.
    #[must_use]
    pub fn reject_zone(&self, node: &NodeInfo) -> Option<Rejection> {
        (!self.bound.iter().all(|volume| volume.in_zone_of(node))).then_some(Rejection::VolumeZone)
    }

    /// What has to be written so that the open claims are bound on a node.
    /// `None` if they cannot be.
    #[must_use]
    pub fn steps(&self, node: &NodeInfo, taken: &Taken) -> Option<Vec<Step>> {
        let mut steps = Vec::new();
        let mut chosen: Vec<&Arc<str>> = Vec::new();
        for open in &self.open {
            let claim = &open.claim;
            if let Some(selected) = taken.nodes.get(&claim.name).or(open.selected.as_ref()) {
                if **selected != *node.name {
                    return None;
                }
                continue;
            }
            if let Some(kept) = &open.kept {
                if !kept.admits(node) {
                    return None;
                }
                continue;
            }
            let here = node.labels.get(HOSTNAME).and_then(|host| open.by_host.get(host));
            let smallest = here
                .into_iter()
                .flatten()
                .chain(&open.anywhere)
                .filter(|volume| !taken.volumes.contains(&volume.name) && !chosen.contains(&&volume.name))
                .filter(|volume| volume.admits(node))
                .min_by_key(|volume| (volume.bytes, &volume.name));
            let (claim, uid) = (claim.name.clone(), claim.uid.clone());
            if let Some(volume) = smallest {
                chosen.push(&volume.name);
                let (volume, version) = (Arc::clone(&volume.name), volume.version.clone());
                steps.push(Step::Keep { volume, version, claim, uid });
            } else if open.can_be_made(node) {
                steps.push(Step::Select { claim, uid });
            } else {
                return None;
            }
        }
        Some(steps)
    }
}

/// `NodeVolumeLimits`: whether a node takes the volumes of one more Pod.
#[must_use]
pub fn has_slots<'a>(
    storage: &'a Storage,
    node: &NodeInfo,
    pod: &'a PodInfo,
    running: impl Iterator<Item = &'a Arc<PodInfo>>,
) -> bool {
    let Some(limits) = storage.limits.get(&node.name) else { return true };
    let mut new: HashSet<_> = storage.mounts(pod).filter(|(driver, _)| limits.contains_key(*driver)).collect();
    if new.is_empty() {
        return true;
    }
    let drivers: HashSet<&str> = new.iter().map(|(driver, _)| *driver).collect();
    let others = storage.attached(&node.name).chain(running.flat_map(|other| storage.mounts(other)));
    let present: HashSet<_> = others.filter(|(driver, _)| drivers.contains(driver)).collect();
    // However many Pods mount it, a volume takes one place.
    new.retain(|mount| !present.contains(mount));
    let count =
        |mounts: &HashSet<(&str, Mount<'_>)>, driver: &str| mounts.iter().filter(|(of, _)| *of == driver).count();
    new.iter().all(|(driver, _)| count(&present, driver) + count(&new, driver) <= limits[*driver])
}
