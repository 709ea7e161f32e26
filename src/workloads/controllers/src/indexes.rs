//! The look-ups that several controllers share. They are caches that follow
//! the log by themselves, so they stay warm across terms.

use std::collections::HashMap;
use std::sync::Arc;

use barque_api::k8s_openapi::api::apps::v1::{ControllerRevision, ReplicaSet};
use barque_api::k8s_openapi::api::batch::v1::Job;
use barque_api::k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim, Pod};
use barque_api::k8s_openapi::api::discovery::v1::EndpointSlice;
use barque_api::k8s_openapi::api::resource::v1::{ResourceClaim, ResourceSlice};
use barque_api::k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta};
use barque_api::typed::Decode;
use barque_api::validation::Fields as _;
use barque_runtime::{Event, Index, ObjectName, Outline, Picture, Record};

use crate::attachdetach::ATTACHMENTS;
use crate::binder::{self, CLAIMS, VOLUMES};
use crate::device_taints::SLICES as DEVICE_SLICES;
use crate::endpointslice::{SERVICE_NAME, SLICES, follows_processors};
use crate::owners::controller_of;
use crate::protection::claims_of;
use crate::resource_claims::CLAIMS as DEVICE_CLAIMS;
use crate::selecting::{Labels, SELECTING, filed_by_selector, place_of_selector, places_of_labels, selector_of};
use crate::{labels, pods};

/// Key of all claims that are not bound.
const OPEN: &str = "open";
/// Key of all Services whose hints follow the processors of zones.
const HINTED: &str = "hinted";

/// Shared by all controllers of a process.
pub struct Indexes {
    pods_by_controller: Index,
    replica_sets_by_controller: Index,
    pods_by_node: Index,
    pods_by_labels: Index,
    pods_by_claim: Index,
    revisions_by_controller: Index,
    jobs_by_controller: Index,
    slices_by_service: Index,
    hinted_services: Index,
    volumes_by_claim: Index,
    open_claims: Index,
    attachments_by_end: Index,
    device_claims_by_pod: Index,
    device_claims_by_pool: Index,
    device_slices_by_pool: Index,
    /// Objects that select others, by the kind.
    selecting: HashMap<&'static str, Index>,
}

impl Default for Indexes {
    fn default() -> Self {
        Self {
            pods_by_controller: Index::new("pods", pod_controller),
            replica_sets_by_controller: Index::new("replicasets.apps", replica_set_controller),
            pods_by_node: Index::new("pods", pod_node),
            pods_by_labels: Index::new("pods", pod_labels),
            pods_by_claim: Index::new("pods", pod_claims),
            revisions_by_controller: Index::new("controllerrevisions.apps", revision_controller),
            jobs_by_controller: Index::new("jobs.batch", job_controller),
            slices_by_service: Index::new(SLICES, slice_service),
            hinted_services: Index::new("services", hinted_service),
            volumes_by_claim: Index::new(VOLUMES, volume_claim),
            open_claims: Index::new(CLAIMS, open_claim),
            attachments_by_end: Index::new(ATTACHMENTS, attachment_ends),
            device_claims_by_pod: Index::new(DEVICE_CLAIMS, device_claim_pods),
            device_claims_by_pool: Index::new(DEVICE_CLAIMS, device_claim_pools),
            device_slices_by_pool: Index::new(DEVICE_SLICES, device_slice_pool),
            selecting: SELECTING.into_iter().map(|kind| (kind, Index::new(kind, filed_by_selector))).collect(),
        }
    }
}

/// A record with its typed view.
pub struct Typed<T> {
    /// The record.
    pub record: Arc<Record>,
    /// The same, by fields.
    pub value: Arc<T>,
}

impl<T> Clone for Typed<T> {
    fn clone(&self) -> Self {
        Self { record: Arc::clone(&self.record), value: Arc::clone(&self.value) }
    }
}

impl Indexes {
    /// Pods managed by the object with this uid, and those that it selects and
    /// nobody manages.
    pub fn pods_of(&self, picture: &Picture, namespace: &str, uid: &str, selector: &LabelSelector) -> Vec<Typed<Pod>> {
        typed(with_orphans(&self.pods_by_controller, picture, namespace, uid, selector))
    }

    /// The same Pods in outline.
    pub fn outlines_of(
        &self,
        picture: &Picture,
        namespace: &str,
        uid: &str,
        selector: &LabelSelector,
    ) -> Vec<Typed<Outline>> {
        outlined(with_orphans(&self.pods_by_controller, picture, namespace, uid, selector))
    }

    /// Pods managed by the object with this uid.
    pub fn pods_managed_by(&self, picture: &Picture, uid: &str) -> Vec<Typed<Pod>> {
        typed(find(&self.pods_by_controller, picture, uid))
    }

    /// The same Pods in outline.
    pub fn outlines_managed_by(&self, picture: &Picture, uid: &str) -> Vec<Typed<Outline>> {
        outlined(find(&self.pods_by_controller, picture, uid))
    }

    /// Pods that have a place in common with those that a selector selects: see
    /// [`selecting`](crate::selecting).
    pub fn pods_at(&self, picture: &Picture, place: &str) -> Vec<Typed<Pod>> {
        typed(find(&self.pods_by_labels, picture, place))
    }

    /// Pods that a selector selects.
    pub fn pods_selected(&self, picture: &Picture, namespace: &str, selector: &LabelSelector) -> Vec<Typed<Pod>> {
        let mut pods = self.pods_at(picture, &place_of_selector(namespace, selector));
        pods.retain(|pod| labels::matches(selector, pod.value.metadata.labels.as_ref()));
        pods
    }

    /// Pods that use a claim.
    pub fn pods_with_claim(&self, picture: &Picture, claim: &ObjectName) -> Vec<Typed<Pod>> {
        typed(find(&self.pods_by_claim, picture, &claim.to_string()))
    }

    /// Pods bound to a node.
    pub fn pods_on(&self, picture: &Picture, node: &str) -> Vec<Typed<Pod>> {
        typed(find(&self.pods_by_node, picture, node))
    }

    /// Those of them that have volumes that are claims.
    pub fn pods_with_claims_on(&self, picture: &Picture, node: &str) -> Vec<Typed<Pod>> {
        let records = find(&self.pods_by_node, picture, node).into_iter();
        records.filter_map(|record| pods::with_claims(&record).map(|value| Typed { record, value })).collect()
    }

    /// ReplicaSets managed by the object with this uid, and those that it
    /// selects and nobody manages.
    pub fn replica_sets_of(
        &self,
        picture: &Picture,
        namespace: &str,
        uid: &str,
        selector: &LabelSelector,
    ) -> Vec<Typed<ReplicaSet>> {
        typed(with_orphans(&self.replica_sets_by_controller, picture, namespace, uid, selector))
    }

    /// ReplicaSets managed by the object with this uid.
    pub fn replica_sets_managed_by(&self, picture: &Picture, uid: &str) -> Vec<Typed<ReplicaSet>> {
        typed(find(&self.replica_sets_by_controller, picture, uid))
    }

    /// ControllerRevisions managed by the object with this uid, and those that
    /// it selects and nobody manages.
    pub fn revisions_of(
        &self,
        picture: &Picture,
        namespace: &str,
        uid: &str,
        selector: &LabelSelector,
    ) -> Vec<Typed<ControllerRevision>> {
        typed(with_orphans(&self.revisions_by_controller, picture, namespace, uid, selector))
    }

    /// ControllerRevisions managed by the object with this uid.
    pub fn revisions_managed_by(&self, picture: &Picture, uid: &str) -> Vec<Typed<ControllerRevision>> {
        typed(find(&self.revisions_by_controller, picture, uid))
    }

    /// Jobs managed by the object with this uid.
    pub fn jobs_managed_by(&self, picture: &Picture, uid: &str) -> Vec<Typed<Job>> {
        typed(find(&self.jobs_by_controller, picture, uid))
    }

    /// EndpointSlices of a Service, whoever writes them.
    pub fn slices_of(&self, picture: &Picture, service: &ObjectName) -> Vec<Typed<EndpointSlice>> {
        typed(find(&self.slices_by_service, picture, &service.to_string()))
    }

    /// Services whose hints follow the processors of zones.
    pub fn services_by_processors(&self, picture: &Picture) -> Vec<ObjectName> {
        find(&self.hinted_services, picture, HINTED).iter().map(|service| service.key().object.clone()).collect()
    }

    /// PersistentVolumes that refer to a claim of this name, or to none.
    pub fn volumes_for(&self, picture: &Picture, claim: Option<&ObjectName>) -> Vec<Typed<PersistentVolume>> {
        typed(find(&self.volumes_by_claim, picture, &claim.map(ToString::to_string).unwrap_or_default()))
    }

    /// Claims that are not bound.
    pub fn open_claims(&self, picture: &Picture) -> Vec<ObjectName> {
        find(&self.open_claims, picture, OPEN).iter().map(|claim| claim.key().object.clone()).collect()
    }

    /// Attachments of volumes to a node.
    pub fn attachments_to(&self, picture: &Picture, node: &str) -> Vec<Arc<Record>> {
        find(&self.attachments_by_end, picture, &format!("node/{node}"))
    }

    /// Attachments of a PersistentVolume to nodes.
    pub fn attachments_of(&self, picture: &Picture, volume: &str) -> Vec<Arc<Record>> {
        find(&self.attachments_by_end, picture, &format!("volume/{volume}"))
    }

    /// Claims for devices that were made for the Pod with this uid, or are
    /// reserved for it.
    pub fn device_claims_of(&self, picture: &Picture, uid: &str) -> Vec<Arc<Record>> {
        find(&self.device_claims_by_pod, picture, uid)
    }

    /// Claims that have devices of a pool, by its [`pool_key`].
    pub fn device_claims_from(&self, picture: &Picture, pool: &str) -> Vec<Typed<ResourceClaim>> {
        typed(find(&self.device_claims_by_pool, picture, pool))
    }

    /// Lists of the devices of a pool, by its [`pool_key`].
    pub fn device_slices_of(&self, picture: &Picture, pool: &str) -> Vec<Typed<ResourceSlice>> {
        typed(find(&self.device_slices_by_pool, picture, pool))
    }

    /// The objects of a kind that select an object of their namespace with
    /// these labels, in LIST order. The kind is one of [`SELECTING`].
    pub fn selecting(
        &self,
        picture: &Picture,
        kind: &str,
        namespace: &str,
        labels: Option<&Labels>,
    ) -> Vec<ObjectName> {
        let Some(index) = self.selecting.get(kind).filter(|_| picture.count(kind) > 0) else { return Vec::new() };
        let filed = places_of_labels(namespace, labels).flat_map(|place| find(index, picture, &place));
        let selects = |record: &Arc<Record>| selector_of(record).is_some_and(|it| labels::matches(&it, labels));
        let mut names: Vec<_> = filed.filter(selects).map(|record| record.key().object.clone()).collect();
        names.sort();
        names
    }

    /// The objects of a kind that select a Pod, or did before it changed.
    pub fn selecting_pod(&self, picture: &Picture, kind: &str, event: &Event) -> Vec<ObjectName> {
        let Some(pod) = Outline::of(&event.record) else { return Vec::new() };
        let namespace = &event.record.key().object.namespace;
        let mut names = self.selecting(picture, kind, namespace, pod.metadata.labels.as_ref());
        let previous = event.previous.as_deref().and_then(Outline::of);
        if let Some(previous) = previous.filter(|other| other.metadata.labels != pod.metadata.labels) {
            names.extend(self.selecting(picture, kind, namespace, previous.metadata.labels.as_ref()));
            names.sort();
            names.dedup();
        }
        names
    }
}

fn find(index: &Index, picture: &Picture, key: &str) -> Vec<Arc<Record>> {
    index.lookup(&picture.view, &picture.snapshot, key)
}

fn with_orphans(
    index: &Index,
    picture: &Picture,
    namespace: &str,
    uid: &str,
    selector: &LabelSelector,
) -> Vec<Arc<Record>> {
    let mut records = find(index, picture, uid);
    records.extend(find(index, picture, &orphan(&place_of_selector(namespace, selector))));
    records
}

fn typed<T: Decode>(records: Vec<Arc<Record>>) -> Vec<Typed<T>> {
    records.into_iter().filter_map(decode).collect()
}

fn outlined(records: Vec<Arc<Record>>) -> Vec<Typed<Outline>> {
    records.into_iter().filter_map(|record| Outline::of(&record).map(|value| Typed { record, value })).collect()
}

/// The typed view of a record. The store holds only validated objects, so a
/// failure is a bug; it is reported and the object left alone.
pub fn decode<T: Decode>(record: Arc<Record>) -> Option<Typed<T>> {
    match record.typed::<T>() {
        Ok(value) => Some(Typed { record, value }),
        Err(error) => {
            tracing::error!(object = %record.key(), %error, "a stored object cannot be decoded and is ignored");
            None
        }
    }
}

/// Where an object is filed that nobody manages, by its labels.
fn orphan(place: &str) -> String {
    format!("orphans/{place}")
}

fn controller_keys(metadata: &ObjectMeta) -> Vec<Arc<str>> {
    if let Some(owner) = controller_of(metadata) {
        return vec![Arc::from(owner.uid.as_str())];
    }
    let namespace = metadata.namespace.as_deref().unwrap_or_default();
    places_of_labels(namespace, metadata.labels.as_ref()).map(|place| Arc::from(orphan(&place))).collect()
}

fn pod_controller(record: &Record) -> Vec<Arc<str>> {
    Outline::of(record).map(|pod| controller_keys(&pod.metadata)).unwrap_or_default()
}

fn replica_set_controller(record: &Record) -> Vec<Arc<str>> {
    record.typed::<ReplicaSet>().map(|set| controller_keys(&set.metadata)).unwrap_or_default()
}

fn revision_controller(record: &Record) -> Vec<Arc<str>> {
    record.typed::<ControllerRevision>().map(|revision| controller_keys(&revision.metadata)).unwrap_or_default()
}

fn job_controller(record: &Record) -> Vec<Arc<str>> {
    let Ok(job) = record.typed::<Job>() else { return Vec::new() };
    controller_of(&job.metadata).map(|owner| Arc::from(owner.uid.as_str())).into_iter().collect()
}

fn pod_labels(record: &Record) -> Vec<Arc<str>> {
    let Some(pod) = Outline::of(record) else { return Vec::new() };
    let namespace = &record.key().object.namespace;
    places_of_labels(namespace, pod.metadata.labels.as_ref()).map(Arc::from).collect()
}

fn pod_claims(record: &Record) -> Vec<Arc<str>> {
    let Some(pod) = pods::with_claims(record) else { return Vec::new() };
    let namespace = &record.key().object.namespace;
    claims_of(&pod).map(|claim| Arc::from(ObjectName::new(Arc::clone(namespace), claim).to_string())).collect()
}

fn volume_claim(record: &Record) -> Vec<Arc<str>> {
    let Ok(volume) = record.typed::<PersistentVolume>() else { return Vec::new() };
    let claim = volume.spec.as_ref().and_then(|spec| spec.claim_ref.as_ref());
    let name = claim.map(|claim| binder::name_of(claim).to_string());
    vec![Arc::from(name.unwrap_or_default())]
}

fn open_claim(record: &Record) -> Vec<Arc<str>> {
    let Ok(claim) = record.typed::<PersistentVolumeClaim>() else { return Vec::new() };
    let phase = claim.status.as_ref().and_then(|status| status.phase.as_deref());
    if phase == Some("Bound") { Vec::new() } else { vec![Arc::from(OPEN)] }
}

fn slice_service(record: &Record) -> Vec<Arc<str>> {
    let Ok(slice) = record.typed::<EndpointSlice>() else { return Vec::new() };
    let service = slice.metadata.labels.as_ref().and_then(|labels| labels.get(SERVICE_NAME));
    let namespace = &record.key().object.namespace;
    let name = |service: &String| Arc::from(ObjectName::new(Arc::clone(namespace), service.as_str()).to_string());
    service.map(name).into_iter().collect()
}

fn hinted_service(record: &Record) -> Vec<Arc<str>> {
    if follows_processors(record) { vec![Arc::from(HINTED)] } else { Vec::new() }
}

fn pod_node(record: &Record) -> Vec<Arc<str>> {
    let Some(pod) = Outline::of(record) else { return Vec::new() };
    Some(pod.node_name.as_str()).filter(|node| !node.is_empty()).map(Arc::from).into_iter().collect()
}

fn attachment_ends(record: &Record) -> Vec<Arc<str>> {
    let spec = record.object().at("spec");
    let (node, volume) = (spec.text("nodeName"), spec.at("source").text("persistentVolumeName"));
    vec![format!("node/{node}").into(), format!("volume/{volume}").into()]
}

fn device_claim_pods(record: &Record) -> Vec<Arc<str>> {
    let claim = record.object();
    let users = claim.at("status").list("reservedFor").iter().map(|user| Arc::from(user.text("uid")));
    let mut uids: Vec<Arc<str>> = users.chain(claim.controller().map(|owner| Arc::from(owner.uid))).collect();
    uids.sort();
    uids.dedup();
    uids
}

/// Where the devices of a pool are filed. The names of drivers have no slash.
pub fn pool_key(driver: &str, pool: &str) -> String {
    format!("{driver}/{pool}")
}

fn device_claim_pools(record: &Record) -> Vec<Arc<str>> {
    let claim = record.object();
    let results = claim.at("status").at("allocation").at("devices").list("results").iter();
    let mut pools: Vec<Arc<str>> =
        results.map(|result| pool_key(result.text("driver"), result.text("pool")).into()).collect();
    pools.sort();
    pools.dedup();
    pools
}

fn device_slice_pool(record: &Record) -> Vec<Arc<str>> {
    let spec = record.object().at("spec");
    vec![pool_key(spec.text("driver"), spec.at("pool").text("name")).into()]
}
