//! What the node has been told to run: one complete set, then chained changes.
//! Orders of a lower term than one already obeyed are ignored, and a change
//! that does not follow on what is held is refused rather than guessed at.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use barque_api::json::without_managed_fields;
use barque_api::k8s_openapi::api::core::v1::{
    ConfigMap, PersistentVolume, PersistentVolumeClaim, Pod, Secret, Service,
};
use barque_api::k8s_openapi::api::discovery::v1::EndpointSlice;
use barque_api::k8s_openapi::api::node::v1::RuntimeClass;
use barque_api::node_volumes::FINALIZER;
use barque_api::typed::{self, Decode};
use barque_network::services::Services;
use barque_proto::fingerprint::{self, Fingerprint};
use barque_proto::v1::{AssignedObject, Assignment, ObjectRef};
use bytes::Bytes;

use crate::pods::model::{Desired, claims, ephemeral, references};

/// Objects one assignment may hold. A node has at most a few hundred Pods; what
/// is far beyond that is a mistake, not an order.
const MAX_OBJECTS: usize = 100_000;

/// Storage name of Pods.
pub(crate) const PODS: &str = "pods";
/// Storage name of RuntimeClasses.
const RUNTIME_CLASSES: &str = "runtimeclasses.node.k8s.io";
/// Storage name of EndpointSlices.
const SLICES: &str = "endpointslices.discovery.k8s.io";

/// Place of an assigned object.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Key {
    /// `pods`, `configmaps`, `secrets`, `persistentvolumeclaims`,
    /// `persistentvolumes`, `runtimeclasses.node.k8s.io`, `services`,
    /// `endpointslices.discovery.k8s.io`.
    pub resource: String,
    /// Namespace.
    pub namespace: String,
    /// Name.
    pub name: String,
}

/// An assigned object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Held {
    /// Its uid.
    pub uid: String,
    /// Revision it was stored at.
    pub revision: u64,
    /// Its JSON; empty after [`Assignments::drop_decoded`].
    pub json: Bytes,
}

/// Everything assigned to a node, and who said so.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Assignments {
    /// The cluster the node belongs to; empty before first contact.
    pub cluster_id: String,
    /// Highest term obeyed.
    pub highest_term: u64,
    /// `results_in` of the last change, 0 for none.
    pub version: u64,
    /// The node was cut off for too long and has fenced itself: what must be
    /// unique stays stopped, also after a restart, until a leader has said anew
    /// what belongs here.
    pub fenced: bool,
    /// The objects.
    pub objects: BTreeMap<Key, Held>,
}

/// Why an assignment was not taken.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Rejected {
    /// An old leader speaks.
    #[error("command from stale term {got}; the current term is {held}")]
    LowerTerm {
        /// Its term.
        got: u64,
        /// The highest term so far.
        held: u64,
    },
    /// A change is missing.
    #[error("the change applies to version {applies_to}, but this node has version {held}")]
    Gap {
        /// Version it needs.
        applies_to: u64,
        /// Version that is there.
        held: u64,
    },
    /// A complete one leaves out what is not here.
    #[error("the update refers to objects that this node does not have")]
    NotHeld,
    /// It cannot be an order.
    #[error("malformed assignment: {0}")]
    Malformed(&'static str),
}

/// What an assignment may have changed.
#[derive(Debug, PartialEq, Eq)]
pub enum Touched {
    /// Any object.
    Anything,
    /// Only the Pods at these places, as most do; with the uids that were there
    /// before.
    Pods(BTreeMap<Key, Option<String>>),
}

impl Assignments {
    /// Takes over an assignment.
    pub fn apply(&mut self, assignment: Assignment) -> Result<Touched, Rejected> {
        let Assignment { term, complete, applies_to, results_in, upserts, removals, kept } = assignment;
        if term < self.highest_term {
            return Err(Rejected::LowerTerm { got: term, held: self.highest_term });
        }
        if !complete && applies_to != self.version {
            return Err(Rejected::Gap { applies_to, held: self.version });
        }
        if upserts.iter().any(|object| object.r#ref.is_none()) {
            return Err(Rejected::Malformed("an object without a reference"));
        }
        let replaced = if complete { self.all_but(&kept)? } else { Vec::new() };
        if upserts.len() + self.objects.len() - replaced.len() > MAX_OBJECTS {
            return Err(Rejected::Malformed("too many objects"));
        }
        let named = removals.iter().chain(upserts.iter().filter_map(|object| object.r#ref.as_ref()));
        let touched = if complete || named.clone().any(|reference| reference.resource != PODS) {
            Touched::Anything
        } else {
            let with_uid = |place: Key| {
                let uid = self.objects.get(&place).map(|held| held.uid.clone());
                (place, uid)
            };
            Touched::Pods(named.cloned().map(key).map(with_uid).collect())
        };
        for place in &replaced {
            self.objects.remove(place);
        }
        self.highest_term = term;
        self.version = results_in;
        for reference in removals {
            let uid = reference.uid.clone();
            let key = key(reference);
            // A namesake that came in the meantime stays.
            if self.objects.get(&key).is_some_and(|held| uid.is_empty() || held.uid == uid) {
                self.objects.remove(&key);
            }
        }
        for AssignedObject { r#ref, revision, json } in upserts {
            let Some(reference) = r#ref else { continue };
            let uid = reference.uid.clone();
            // As it comes, it is a part of the connection's buffer and would keep all of that.
            let json = Bytes::copy_from_slice(&json);
            self.objects.insert(key(reference), Held { uid, revision, json });
        }
        Ok(touched)
    }

    /// Divides a change that is about to be applied into its Pods, as in [`Touched::Pods`], and its
    /// EndpointSlices. `None` if it has other objects, which may concern every Pod.
    pub(crate) fn pods_and_slices(&self, places: &[Key]) -> Option<(BTreeMap<Key, Option<String>>, Vec<Key>)> {
        let (mut pods, mut slices) = (BTreeMap::new(), Vec::new());
        for place in places {
            if place.resource == PODS {
                pods.insert(place.clone(), self.objects.get(place).map(|held| held.uid.clone()));
            } else if place.resource == SLICES {
                slices.push(place.clone());
            } else {
                return None;
            }
        }
        Some((pods, slices))
    }

    /// The fingerprints of all objects, one after the other.
    pub fn fingerprints(&self) -> Vec<u8> {
        self.objects.iter().flat_map(|(key, held)| fingerprint_of(key, held)).collect()
    }

    /// The places of all objects but those with these fingerprints, each of which
    /// must be there: a Pod that is missing would be taken for one that has to go.
    fn all_but(&self, kept: &[u8]) -> Result<Vec<Key>, Rejected> {
        let mut kept: HashSet<Fingerprint> = fingerprint::all_in(kept).iter().copied().collect();
        let others = self.objects.iter().filter(|(key, held)| !kept.remove(&fingerprint_of(key, held)));
        let others: Vec<Key> = others.map(|(key, _)| key.clone()).collect();
        if kept.is_empty() { Ok(others) } else { Err(Rejected::NotHeld) }
    }

    /// The Pods, by namespace and name.
    pub fn pods(&self) -> impl Iterator<Item = (&Key, &Held)> {
        self.of(PODS)
    }

    /// The objects of one resource.
    pub(crate) fn of<'a>(&'a self, resource: &'a str) -> impl Iterator<Item = (&'a Key, &'a Held)> {
        let first = Key { resource: resource.to_owned(), namespace: String::new(), name: String::new() };
        self.objects.range(first..).take_while(move |(key, _)| key.resource == resource)
    }

    /// Frees the JSON of touched Pods that `views` have decoded. Only for
    /// assignments that are never written to disk.
    pub fn drop_decoded(&mut self, views: &Views, touched: &Touched) {
        let free = |held: &mut Held| {
            if views.pods.get(&held.uid).is_some_and(|(revision, _)| *revision == held.revision) {
                held.json = Bytes::new();
            }
        };
        match touched {
            Touched::Anything => {
                self.objects.iter_mut().filter(|(key, _)| key.resource == PODS).for_each(|(_, held)| free(held));
            }
            Touched::Pods(places) => {
                for key in places.keys() {
                    if let Some(held) = self.objects.get_mut(key) {
                        free(held);
                    }
                }
            }
        }
    }
}

/// The places that an assignment changes; `None` for a complete one.
pub(crate) fn places_of(assignment: &Assignment) -> Option<Vec<Key>> {
    let named = assignment.removals.iter().chain(assignment.upserts.iter().filter_map(|object| object.r#ref.as_ref()));
    (!assignment.complete).then(|| named.cloned().map(key).collect())
}

fn fingerprint_of(key: &Key, held: &Held) -> Fingerprint {
    fingerprint::of(&key.resource, &key.namespace, &key.name, &held.uid, held.revision)
}

fn key(reference: ObjectRef) -> Key {
    Key { resource: reference.resource, namespace: reference.namespace, name: reference.name }
}

/// A Pod that changed.
#[derive(Debug, Clone)]
pub enum PodChange {
    /// New or different.
    Upsert(Arc<Desired>),
    /// No longer assigned.
    Remove(String),
}

/// An object that cannot be read as what it claims to be.
#[derive(Debug)]
pub struct Unreadable {
    /// Where it is.
    pub key: Key,
    /// Its uid.
    pub uid: String,
    /// What is wrong.
    pub problem: String,
}

/// Typed views of the assigned objects, decoded once per revision.
#[derive(Debug, Default)]
pub struct Views {
    pods: HashMap<String, (u64, Arc<Desired>)>,
    config_maps: HashMap<Key, (String, u64, Arc<ConfigMap>)>,
    secrets: HashMap<Key, (String, u64, Arc<Secret>)>,
    claims: HashMap<Key, (String, u64, Arc<PersistentVolumeClaim>)>,
    volumes: HashMap<Key, (String, u64, Arc<PersistentVolume>)>,
    runtime_classes: HashMap<Key, (String, u64, Arc<RuntimeClass>)>,
    offered: HashMap<Key, (String, u64, Arc<Service>)>,
    slices: HashMap<Key, (String, u64, Arc<EndpointSlice>)>,
    services: Arc<Services>,
}

impl Views {
    /// Follows the assignments and tells which Pods changed, the oldest first:
    /// who comes first holds what two of them want. `touched` is what has
    /// happened to them since the last time.
    pub fn refresh(&mut self, assignments: &Assignments, touched: &Touched) -> (Vec<PodChange>, Vec<Unreadable>) {
        let mut unreadable = Vec::new();
        let (needs_changed, pods, earlier): (bool, Vec<_>, BTreeSet<String>) = match touched {
            Touched::Anything => {
                let needs_changed = self.follow_others(assignments, &mut unreadable);
                (needs_changed, assignments.pods().collect(), self.pods.keys().cloned().collect())
            }
            Touched::Pods(places) => {
                let pods = places.keys().filter_map(|key| assignments.objects.get_key_value(key));
                (false, pods.collect(), places.values().flatten().cloned().collect())
            }
        };
        let mut upserts = Vec::new();
        let mut assigned = BTreeSet::new();
        for (key, held) in pods {
            // Uids become names of directories and containers.
            if held.uid.is_empty() || !held.uid.chars().all(|c| c.is_ascii_alphanumeric() || c == '-') {
                unreadable.push(Unreadable::new(key, held, "an invalid uid"));
                continue;
            }
            assigned.insert(held.uid.as_str());
            let before = self.pods.get(&held.uid);
            let pod = match before.filter(|(revision, _)| *revision == held.revision) {
                Some(_) if !needs_changed => continue,
                Some((_, desired)) => Arc::clone(&desired.pod),
                None => match decode::<Pod>(&held.json) {
                    Ok(pod) if pod.spec.is_some() => Arc::new(pod),
                    Ok(_) => {
                        unreadable.push(Unreadable::new(key, held, "a Pod without a spec"));
                        continue;
                    }
                    Err(error) => {
                        unreadable.push(Unreadable::new(key, held, error));
                        continue;
                    }
                },
            };
            let desired = self.desired(pod, &key.namespace);
            let same = before.is_some_and(|(revision, old)| *revision == held.revision && old.key == desired.key);
            if !same {
                let desired = Arc::new(desired);
                self.pods.insert(held.uid.clone(), (held.revision, Arc::clone(&desired)));
                upserts.push((held.revision, desired));
            }
        }
        upserts.sort_by_key(|(revision, _)| *revision);
        let mut changes: Vec<_> = upserts.into_iter().map(|(_, desired)| PodChange::Upsert(desired)).collect();
        for uid in earlier {
            if !assigned.contains(uid.as_str()) && self.pods.remove(&uid).is_some() {
                changes.push(PodChange::Remove(uid));
            }
        }
        (changes, unreadable)
    }

    /// Follows a change of these EndpointSlices without looking at other objects;
    /// false if one cannot be decoded, which [`Self::refresh`] reports.
    pub(crate) fn refresh_slices(&mut self, assignments: &Assignments, places: Vec<Key>) -> bool {
        if places.is_empty() {
            // Another `Arc` would announce a change.
            return true;
        }
        let services = Arc::make_mut(&mut self.services);
        for place in places {
            let new =
                assignments.objects.get(&place).map(|held| decode(&held.json).map(|slice| (held, Arc::new(slice))));
            let Ok(new) = new.transpose() else { return false };
            if let Some((.., old)) = self.slices.remove(&place) {
                services.remove_slice(&old);
            }
            if let Some((held, slice)) = new {
                services.add_slice(Arc::clone(&slice));
                self.slices.insert(place, (held.uid.clone(), held.revision, slice));
            }
        }
        true
    }

    /// Follows everything but Pods; gives whether something changed that Pods
    /// may need.
    fn follow_others(&mut self, assignments: &Assignments, unreadable: &mut Vec<Unreadable>) -> bool {
        let needs_changed = [
            follow(&mut self.config_maps, assignments, "configmaps", unreadable),
            follow(&mut self.secrets, assignments, "secrets", unreadable),
            follow(&mut self.claims, assignments, "persistentvolumeclaims", unreadable),
            follow(&mut self.volumes, assignments, "persistentvolumes", unreadable),
            follow(&mut self.runtime_classes, assignments, RUNTIME_CLASSES, unreadable),
        ]
        .contains(&true);
        let offered = follow(&mut self.offered, assignments, "services", unreadable);
        if follow(&mut self.slices, assignments, SLICES, unreadable) || offered {
            let services = self.offered.values().map(|(_, _, service)| Arc::clone(service));
            let slices = self.slices.values().map(|(_, _, slice)| Arc::clone(slice));
            self.services = Arc::new(Services::new(services, slices));
        }
        needs_changed
    }

    /// The Pods, in no particular order.
    pub fn pods(&self) -> impl Iterator<Item = &Arc<Desired>> {
        self.pods.values().map(|(_, desired)| desired)
    }

    /// A Pod by uid.
    pub fn pod(&self, uid: &str) -> Option<&Arc<Desired>> {
        self.pods.get(uid).map(|(_, desired)| desired)
    }

    /// The access modes of a claim.
    pub(crate) fn access_modes(&self, namespace: &str, claim: &str) -> Option<Vec<String>> {
        let key = Key {
            resource: "persistentvolumeclaims".to_owned(),
            namespace: namespace.to_owned(),
            name: claim.to_owned(),
        };
        self.claims.get(&key)?.2.spec.as_ref()?.access_modes.clone()
    }

    /// The Services; another [`Arc`] after each change.
    pub fn services(&self) -> &Arc<Services> {
        &self.services
    }

    /// PersistentVolumes whose data is to be deleted: those come for no other
    /// reason while they are being deleted and nobody else holds them.
    pub fn to_be_emptied(&self) -> impl Iterator<Item = &Arc<PersistentVolume>> {
        self.volumes.values().map(|(_, _, volume)| volume).filter(|volume| {
            let is_node_local = volume.metadata.deletion_timestamp.is_some()
                && volume.metadata.finalizers.as_ref().is_some_and(|all| *all == [FINALIZER]);
            is_node_local || barque_api::nfs_volumes::is_to_be_emptied(volume)
        })
    }

    /// The PersistentVolumes of a Pod's claims, by the claims' names. Those
    /// that are missing are not bound yet.
    fn volumes_of(
        &self,
        pod: &Pod,
        namespace: &str,
        hasher: &mut DefaultHasher,
    ) -> BTreeMap<String, Arc<PersistentVolume>> {
        let key = |resource: &str, namespace: &str, name: &str| Key {
            resource: resource.to_owned(),
            namespace: namespace.to_owned(),
            name: name.to_owned(),
        };
        let mut found = BTreeMap::new();
        for (name, is_own) in claims(pod) {
            let Some((claim_uid, _, claim)) = self.claims.get(&key("persistentvolumeclaims", namespace, &name)) else {
                continue;
            };
            let owners = claim.metadata.owner_references.iter().flatten();
            if is_own && !owners.into_iter().any(|owner| Some(&owner.uid) == pod.metadata.uid.as_ref()) {
                // Of the same name by chance.
                continue;
            }
            let volume = claim.spec.as_ref().and_then(|spec| spec.volume_name.as_deref()).unwrap_or_default();
            let Some((uid, _, volume)) = self.volumes.get(&key("persistentvolumes", "", volume)) else { continue };
            // Only which volume it is, and its size: other changes do not concern the Pod.
            let growable = volume.spec.as_ref().filter(|spec| spec.csi.is_some() || spec.rbd.is_some());
            growable.and_then(|spec| Some(&spec.capacity.as_ref()?.get("storage")?.0)).hash(hasher);
            (&name, claim_uid, uid).hash(hasher);
            crate::pods::node_volumes::hash_settings(pod, volume, hasher);
            found.insert(name, Arc::clone(volume));
        }
        found
    }

    fn desired(&self, pod: Arc<Pod>, namespace: &str) -> Desired {
        let mut hasher = DefaultHasher::new();
        pod.metadata.labels.hash(&mut hasher);
        pod.metadata.annotations.hash(&mut hasher);
        let (maps, secrets) = pod.spec.as_ref().map(references).unwrap_or_default();
        let class = pod.spec.as_ref().and_then(|spec| spec.runtime_class_name.clone()).map(|name| Key {
            resource: RUNTIME_CLASSES.to_owned(),
            namespace: String::new(),
            name,
        });
        let class = class.and_then(|class| self.runtime_classes.get(&class));
        let runtime_handler = class.map(|(_, _, class)| class.handler.clone());
        runtime_handler.hash(&mut hasher);
        Desired {
            runtime_handler,
            volumes: self.volumes_of(&pod, namespace, &mut hasher),
            config_maps: pick(&self.config_maps, "configmaps", namespace, maps, &mut hasher),
            secrets: pick(&self.secrets, "secrets", namespace, secrets, &mut hasher),
            key: hasher.finish(),
            removed: false,
            fenced: false,
            unconfirmed: false,
            resize_pending: None,
            refused: None,
            ephemeral: ephemeral(&pod),
            pod,
        }
    }
}

impl Unreadable {
    fn new(key: &Key, held: &Held, problem: impl ToString) -> Self {
        Self { key: key.clone(), uid: held.uid.clone(), problem: problem.to_string() }
    }
}

/// An object without its `managedFields`: nobody asks for them here, and they
/// would be most of the work and of the memory.
fn decode<T: Decode>(json: &[u8]) -> Result<T, serde_json::Error> {
    typed::from_slice(without_managed_fields(json).as_deref().unwrap_or(json))
}

/// Brings the views of one resource up to date; gives whether any changed.
fn follow<T: Decode>(
    views: &mut HashMap<Key, (String, u64, Arc<T>)>,
    assignments: &Assignments,
    resource: &str,
    unreadable: &mut Vec<Unreadable>,
) -> bool {
    let before = views.len();
    views.retain(|key, _| assignments.objects.contains_key(key));
    let mut changed = views.len() != before;
    for (key, held) in assignments.of(resource) {
        if views.get(key).is_some_and(|(uid, revision, _)| *uid == held.uid && *revision == held.revision) {
            continue;
        }
        match decode::<T>(&held.json) {
            Ok(object) => {
                views.insert(key.clone(), (held.uid.clone(), held.revision, Arc::new(object)));
                changed = true;
            }
            Err(error) => unreadable.push(Unreadable::new(key, held, error)),
        }
    }
    changed
}

fn pick<T>(
    views: &HashMap<Key, (String, u64, Arc<T>)>,
    resource: &str,
    namespace: &str,
    names: BTreeSet<String>,
    hasher: &mut DefaultHasher,
) -> BTreeMap<String, Arc<T>> {
    let mut found = BTreeMap::new();
    for name in names {
        let key = Key { resource: resource.to_owned(), namespace: namespace.to_owned(), name };
        if let Some((uid, revision, object)) = views.get(&key) {
            (&key.name, uid, revision).hash(hasher);
            found.insert(key.name, Arc::clone(object));
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn object(resource: &str, name: &str, uid: &str, revision: u64, body: serde_json::Value) -> AssignedObject {
        let mut json = body;
        json["metadata"] = json!({"name": name, "namespace": "ns", "uid": uid});
        AssignedObject { r#ref: Some(reference(resource, name, uid)), revision, json: Bytes::from(json.to_string()) }
    }

    fn reference(resource: &str, name: &str, uid: &str) -> ObjectRef {
        ObjectRef { resource: resource.into(), namespace: "ns".into(), name: name.into(), uid: uid.into() }
    }

    fn pod(name: &str, uid: &str, revision: u64) -> AssignedObject {
        let env = json!([{"name": "A", "valueFrom": {"configMapKeyRef": {"name": "cm", "key": "k"}}}]);
        object("pods", name, uid, revision, json!({"spec": {"containers": [{"name": "a", "env": env}]}}))
    }

    fn complete(term: u64, results_in: u64, upserts: Vec<AssignedObject>) -> Assignment {
        Assignment { term, complete: true, results_in, upserts, ..Assignment::default() }
    }

    fn change(term: u64, from: u64, upserts: Vec<AssignedObject>, removals: Vec<ObjectRef>) -> Assignment {
        Assignment { term, applies_to: from, results_in: from + 1, upserts, removals, ..Assignment::default() }
    }

    fn uids(changes: &[PodChange]) -> Vec<String> {
        changes
            .iter()
            .map(|change| match change {
                PodChange::Upsert(desired) => format!("+{}", desired.uid()),
                PodChange::Remove(uid) => format!("-{uid}"),
            })
            .collect()
    }

    #[test]
    fn changes_chain_and_old_leaders_are_ignored() {
        let mut held = Assignments::default();
        held.apply(complete(5, 10, vec![pod("a", "1", 1)])).expect("taken");
        let old = held.apply(complete(4, 99, vec![]));
        assert_eq!(old, Err(Rejected::LowerTerm { got: 4, held: 5 }));
        assert_eq!(held.apply(change(5, 9, vec![], vec![])), Err(Rejected::Gap { applies_to: 9, held: 10 }));
        held.apply(change(6, 10, vec![pod("b", "2", 2)], vec![reference("pods", "a", "1")])).expect("taken");
        assert_eq!((held.version, held.highest_term, held.objects.len()), (11, 6, 1));
        // The removal of an older namesake does not touch the newer one.
        held.apply(change(6, 11, vec![], vec![reference("pods", "b", "old")])).expect("taken");
        assert_eq!(held.objects.len(), 1);
    }

    #[test]
    fn a_complete_assignment_keeps_what_it_names_and_nothing_else() {
        let (mut held, mut views) = (Assignments::default(), Views::default());
        let touched =
            held.apply(complete(5, 1, vec![pod("a", "1", 1), pod("b", "2", 1), pod("c", "3", 1)])).expect("taken");
        views.refresh(&held, &touched);
        held.drop_decoded(&views, &touched);
        let keeping = |term: u64, revision: u64| Assignment {
            kept: fingerprint::of("pods", "ns", "a", "1", revision).to_vec().into(),
            ..complete(term, 9, vec![pod("b", "2", 2)])
        };
        let before = held.clone();
        assert_eq!(held.apply(keeping(4, 1)), Err(Rejected::LowerTerm { got: 4, held: 5 }));
        assert_eq!(held.apply(keeping(6, 2)), Err(Rejected::NotHeld));
        assert_eq!(held, before);
        let touched = held.apply(keeping(6, 1)).expect("taken");
        let (changes, unreadable) = views.refresh(&held, &touched);
        assert_eq!(uids(&changes), ["+2", "-3"]);
        assert!(unreadable.is_empty());
        assert_eq!((held.version, held.highest_term, held.objects.len()), (9, 6, 2));
    }

    #[test]
    fn pods_follow_their_objects() {
        let mut held = Assignments::default();
        let mut views = Views::default();
        let touched = held.apply(complete(1, 1, vec![pod("a", "1", 1), pod("b", "2", 1)])).expect("taken");
        assert_eq!(uids(&views.refresh(&held, &touched).0), ["+1", "+2"]);
        assert!(views.refresh(&held, &Touched::Anything).0.is_empty());
        let map = |revision| object("configmaps", "cm", "c", revision, json!({"data": {"k": "v"}}));
        let touched = held.apply(change(1, 1, vec![map(2)], vec![])).expect("taken");
        assert_eq!(uids(&views.refresh(&held, &touched).0), ["+1", "+2"]);
        assert!(views.pod("1").expect("there").config_maps.contains_key("cm"));
        let touched =
            held.apply(change(1, 2, vec![pod("a", "1", 3)], vec![reference("pods", "b", "2")])).expect("taken");
        assert_eq!(uids(&views.refresh(&held, &touched).0), ["+1", "-2"]);
        // Recreated under the same name.
        let touched = held.apply(change(1, 3, vec![pod("a", "9", 4)], vec![])).expect("taken");
        assert_eq!(uids(&views.refresh(&held, &touched).0), ["+9", "-1"]);
    }

    #[test]
    fn a_change_of_pods_alone_concerns_no_other_pod() {
        let (mut held, mut views) = (Assignments::default(), Views::default());
        let broken = object("pods", "x", "7", 1, json!({"spec": {"containers": 5}}));
        let touched = held.apply(complete(1, 1, vec![pod("a", "1", 1), broken])).expect("taken");
        assert_eq!(views.refresh(&held, &touched).1.len(), 1);
        let touched =
            held.apply(change(1, 1, vec![pod("b", "2", 2)], vec![reference("pods", "a", "old")])).expect("taken");
        let (changes, unreadable) = views.refresh(&held, &touched);
        assert_eq!(uids(&changes), ["+2"]);
        assert!(unreadable.is_empty(), "it was not read again");
    }

    #[test]
    fn decoded_pods_do_without_their_json() {
        let (mut held, mut views) = (Assignments::default(), Views::default());
        let map = object("configmaps", "cm", "c", 3, json!({"data": {"k": "v"}}));
        for (assignment, expected) in [
            (complete(1, 1, vec![pod("a", "1", 1)]), vec!["+1"]),
            (change(1, 1, vec![pod("b", "2", 2)], vec![]), vec!["+2"]),
            (change(1, 2, vec![map], vec![]), vec!["+1", "+2"]),
        ] {
            let touched = held.apply(assignment).expect("taken");
            assert_eq!(uids(&views.refresh(&held, &touched).0), expected);
            held.drop_decoded(&views, &touched);
            assert!(held.pods().all(|(_, one)| one.json.is_empty()));
        }
    }

    #[test]
    fn pods_have_the_handler_of_their_class() {
        let spec = json!({"spec": {"containers": [], "runtimeClassName": "vm"}});
        let mut class = object(RUNTIME_CLASSES, "vm", "r", 2, json!({"handler": "kata"}));
        class.r#ref.as_mut().expect("set").namespace.clear();
        let (mut held, mut views) = (Assignments::default(), Views::default());
        let touched = held.apply(complete(1, 1, vec![object("pods", "a", "1", 1, spec)])).expect("taken");
        views.refresh(&held, &touched);
        assert_eq!(views.pod("1").expect("there").runtime_handler, None);
        let touched = held.apply(change(1, 1, vec![class], vec![])).expect("taken");
        assert_eq!(uids(&views.refresh(&held, &touched).0), ["+1"]);
        assert_eq!(views.pod("1").expect("there").runtime_handler.as_deref(), Some("kata"));
    }

    #[test]
    fn managed_fields_are_left_out_and_nothing_else() {
        let mut json = json!({"data": {"managedFields": "[]"}, "metadata": {"name": "a", "uid": "u"}});
        let expected: ConfigMap = typed::from_value(json.clone()).expect("a ConfigMap");
        assert_eq!(decode::<ConfigMap>(json.to_string().as_bytes()).expect("a ConfigMap"), expected);
        json["metadata"]["managedFields"] = json!([{"manager": "m", "fieldsV1": {"f:data": {}}}]);
        for text in [json.to_string(), format!("{json:#}")] {
            assert_eq!(decode::<ConfigMap>(text.as_bytes()).expect("a ConfigMap"), expected);
        }
    }

    #[test]
    fn older_pods_come_first() {
        let mut held = Assignments::default();
        let touched = held.apply(complete(1, 1, vec![pod("a", "1", 9), pod("b", "2", 3)])).expect("taken");
        assert_eq!(uids(&Views::default().refresh(&held, &touched).0), ["+2", "+1"]);
    }

    #[test]
    fn what_cannot_be_read_is_told_and_harms_nothing_else() {
        let mut held = Assignments::default();
        let broken = object("pods", "x", "7", 1, json!({"spec": {"containers": 5}}));
        let touched = held.apply(complete(1, 1, vec![pod("a", "1", 1), broken])).expect("taken");
        let (changes, unreadable) = Views::default().refresh(&held, &touched);
        assert_eq!(uids(&changes), ["+1"]);
        assert_eq!(unreadable[0].uid, "7");
    }
}
