//! The EndpointSlice controller: where the Pods behind each Service can be
//! reached.
//!
//! Ports are target ports, resolved by name in each Pod, so Pods that resolve
//! them differently go into different slices. Labels, conditions and limits
//! are those of upstream's `pkg/controller/endpointslice`.

mod mirror;
mod slices;
mod trigger;
mod zones;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use barque_api::StatusError;
use barque_api::k8s_openapi::api::core::v1::{Node, ObjectReference, Pod, Service, ServicePort};
use barque_api::k8s_openapi::api::discovery::v1::{
    Endpoint, EndpointConditions, EndpointHints, EndpointSlice, ForNode, ForZone,
};
use barque_api::k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use barque_api::pod_move::stands_by_for;
use barque_runtime::{
    Aftermath, Batch, Controller, Event, EventKind, EventNote, EventSource, EventType, ObjectName, OnFailure, Picture,
    Planned, Reconcile, ReconcileContext, Record,
};
use parking_lot::Mutex;

use crate::indexes::{Indexes, Typed, decode};
use crate::selecting::pairs;
use crate::{namespace, owners, patch, pods};

pub use mirror::EndpointSliceMirroringController;
pub use slices::Port;
use slices::{Group, Owner};
pub use trigger::{LAST_CHANGE, Listed, trigger_time};
pub use zones::follows_processors;

const SERVICES: &str = "services";
const NODES: &str = "nodes";
/// Storage name of EndpointSlices.
pub const SLICES: &str = "endpointslices.discovery.k8s.io";
/// Label of a slice: whose endpoints it holds.
pub const SERVICE_NAME: &str = "kubernetes.io/service-name";
const MANAGED_BY: &str = "endpointslice.kubernetes.io/managed-by";
const MANAGER: &str = "endpointslice-controller.k8s.io";
const HEADLESS: &str = "service.kubernetes.io/headless";
const ZONE: &str = "topology.kubernetes.io/zone";

/// Services with more Pods gather changes...
const MANY_PODS: usize = 100;
/// ...for this long: with each of them all slices are compared anew.
const PAUSE: Duration = Duration::from_millis(500);

/// How long a Service with so many Pods rests after a look at them.
pub fn rest(pods: usize) -> Option<Duration> {
    (pods > MANY_PODS).then_some(PAUSE)
}

/// See the module's documentation.
pub struct EndpointSliceController {
    indexes: Arc<Indexes>,
    /// By Service, the address types with hints that follow processors. Only a
    /// cache: a new leader finds out anew, and does not tell of hints that ended
    /// before.
    hinted: Mutex<HashMap<ObjectName, BTreeSet<String>>>,
}

impl EndpointSliceController {
    /// A controller that shares look-ups with others.
    pub fn new(indexes: Arc<Indexes>) -> Self {
        Self { indexes, hinted: Mutex::default() }
    }

    /// Services that a change of a node concerns: those with Pods there, if it has
    /// got another zone (a new node has no Pods yet), and those whose hints follow
    /// the processors of zones.
    fn concerned(&self, event: &Event, picture: &Picture) -> Vec<ObjectName> {
        let (node, previous) = (&event.record, event.previous.as_deref());
        let mut services = Vec::new();
        if previous.is_some_and(|previous| zone_of(previous) != zone_of(node)) {
            for pod in self.indexes.pods_on(picture, &node.key().object.name) {
                let (namespace, labels) = (&pod.record.key().object.namespace, pod.value.metadata.labels.as_ref());
                services.extend(self.indexes.selecting(picture, SERVICES, namespace, labels));
            }
        }
        let part = if event.kind == EventKind::Deleted { None } else { zones::part(node) };
        if previous.and_then(zones::part) != part {
            services.extend(self.indexes.services_by_processors(picture));
        }
        services.sort();
        services.dedup();
        services
    }
}

/// The zone that a node is in.
fn zone_of(node: &Record) -> Option<String> {
    node.typed::<Node>().ok()?.metadata.labels.as_ref()?.get(ZONE).cloned()
}

impl Controller for EndpointSliceController {
    fn name(&self) -> &'static str {
        "endpointslice"
    }

    fn source(&self) -> EventSource {
        EventSource("endpoint-slice-controller")
    }

    fn watches(&self) -> &'static [&'static str] {
        &[SERVICES, "pods", SLICES, NODES]
    }

    fn surveys(&self) -> &'static [&'static str] {
        &[SERVICES, SLICES]
    }

    fn keys(&self, event: &Event, snapshot: &Picture) -> Vec<ObjectName> {
        let key = event.record.key();
        match &*key.resource {
            SERVICES => vec![key.object.clone()],
            SLICES => {
                let service = event.record.object().label(SERVICE_NAME);
                service.map(|name| ObjectName::new(Arc::clone(&key.object.namespace), name)).into_iter().collect()
            }
            NODES => self.concerned(event, snapshot),
            _ => self.indexes.selecting_pod(snapshot, SERVICES, event),
        }
    }

    fn reconcile(&self, context: &ReconcileContext, key: &ObjectName) -> Reconcile {
        let hinted = self.hinted.lock().remove(key).unwrap_or_default();
        let existing = slices_of(&self.indexes, context, key, MANAGER);
        let service = context.snapshot.find(SERVICES, &key.namespace, &key.name);
        let Some(service) = service.and_then(|record| decode::<Service>(Arc::clone(record))) else {
            // The garbage collector would do it too, later.
            return apply(existing.iter().map(|slice| patch::delete(SLICES, &slice.record).into()).collect());
        };
        let spec = service.value.spec.clone().unwrap_or_default();
        let selects = spec.selector.as_ref().is_some_and(|selector| !selector.is_empty());
        if !selects || spec.type_.as_deref() == Some("ExternalName") || service.record.object().is_terminating() {
            return Reconcile::done();
        }
        if namespace::is_terminating(&context.snapshot, &key.namespace) {
            return Reconcile::done();
        }
        let families = spec.ip_families.clone().unwrap_or_else(|| vec!["IPv4".to_owned()]);
        let pods = self.indexes.pods_selected(context, &key.namespace, &pairs(spec.selector.unwrap_or_default()));
        let pods = without_unproven(pods);
        let mut groups = group_endpoints(context, &service, &families, &pods);
        let (mut events, mut ended) = (Vec::new(), Vec::new());
        if follows_processors(&service.record) {
            events = zones::hint(&context.snapshot, &service, &existing, &mut groups);
            let hinted = zones::hinted(&groups);
            if !hinted.is_empty() {
                self.hinted.lock().insert(key.clone(), hinted);
            }
        } else {
            ended = zones::ended(&service, families.iter().filter(|family| hinted.contains(*family)));
        }
        let before = existing.clone();
        let mut writes = slices::plan(context, &owner(&service), existing, groups);
        if !writes.is_empty() {
            let known = (!before.is_empty()).then(|| listed(&before));
            let time = trigger_time(&service, known.as_ref(), &listable(&families, &pods), &pods);
            slices::annotate(&mut writes, LAST_CHANGE, time.as_deref());
        }
        let mut reconcile = Reconcile { events, rest: rest(pods.len()), ..apply(writes) };
        for batch in &mut reconcile.batches {
            // The next pass does not know that hints ended: it is told even if a write fails.
            batch.on_failure = Some(failed(&service.record, ended.clone()));
        }
        reconcile.events.extend(ended);
        reconcile
    }
}

/// Tells that the slices of a Service could not be written, after other events.
fn failed(service: &Record, mut events: Vec<EventNote>) -> OnFailure {
    let note = patch::note(SERVICES, service, EventType::Warning, "FailedToUpdateEndpointSlices", String::new());
    Box::new(move |error: &StatusError| {
        let message = format!("Error updating Endpoint Slices for Service {}: {error}", note.object);
        events.push(EventNote { message, ..note });
        Aftermath { writes: Vec::new(), events }
    })
}

fn apply(writes: Vec<Planned>) -> Reconcile {
    if writes.is_empty() {
        return Reconcile::done();
    }
    Reconcile { batches: vec![Batch { writes, ..Batch::default() }], ..Reconcile::default() }
}

/// The slices of a Service that one of the controllers manages.
fn slices_of(indexes: &Indexes, picture: &Picture, service: &ObjectName, manager: &str) -> Vec<Typed<EndpointSlice>> {
    let managed_by = |slice: &Typed<EndpointSlice>| {
        let labels = slice.value.metadata.labels.as_ref();
        labels.and_then(|labels| labels.get(MANAGED_BY)).is_some_and(|by| by == manager)
    };
    let mut slices = indexes.slices_of(picture, service);
    slices.retain(managed_by);
    slices
}

/// The Pods in some slices.
fn listed(slices: &[Typed<EndpointSlice>]) -> Listed<'_> {
    let endpoints = slices.iter().flat_map(|slice| slice.value.endpoints.iter().flatten());
    endpoints
        .filter_map(|endpoint| {
            let serves = endpoint.conditions.as_ref()?.serving?;
            Some((endpoint.target_ref.as_ref()?.uid.as_deref()?, serves))
        })
        .collect()
}

/// The Pods that belong into a Service's slices, with whether they serve.
fn listable<'a>(families: &[String], pods: &'a [Typed<Pod>]) -> Listed<'a> {
    let has_address = |pod: &Pod| families.iter().any(|family| address(pod, family).is_some());
    let listed = pods.iter().filter(|pod| !pods::is_terminal(&pod.value) && has_address(&pod.value));
    listed.map(|pod| (pod.record.uid(), pods::is_ready(&pod.value))).collect()
}

/// Whether a restored dump is about to replace the Pod's data. It is not even listed as unready, because a Compose
/// service's name falls back to such endpoints.
fn is_loading(pod: &Pod) -> bool {
    let mut conditions = pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
    conditions.any(|condition| condition.type_ == "Ready" && condition.reason.as_deref() == Some("LoadingDump"))
}

/// Leaves out the new Pod of a move while nothing shows that it works, and the old one serves.
pub(crate) fn without_unproven(mut selected: Vec<Typed<Pod>>) -> Vec<Typed<Pod>> {
    if selected.iter().any(|pod| stands_by_for(&pod.value).is_some()) {
        let serving = selected.iter().filter(|pod| pods::is_ready(&pod.value) && pods::is_active(&pod.value));
        let serving: BTreeSet<String> = serving.map(|pod| pod.record.uid().to_owned()).collect();
        selected.retain(|pod| stands_by_for(&pod.value).is_none_or(|old| !serving.contains(old)));
    }
    selected
}

fn group_endpoints(
    context: &ReconcileContext,
    service: &Typed<Service>,
    families: &[String],
    pods: &[Typed<Pod>],
) -> BTreeMap<Group, Vec<Endpoint>> {
    let spec = service.value.spec.clone().unwrap_or_default();
    let publish_not_ready = spec.publish_not_ready_addresses.unwrap_or(false);
    let mut groups: BTreeMap<Group, Vec<Endpoint>> = BTreeMap::new();
    for family in families {
        // A Service without endpoints has one empty slice.
        groups.insert(Group { address_type: family.clone(), ports: Vec::new() }, Vec::new());
    }
    for pod in
        pods.iter().filter(|pod| !pods::is_terminal(&pod.value) && (publish_not_ready || !is_loading(&pod.value)))
    {
        let ports: Vec<_> = spec.ports.iter().flatten().filter_map(|port| resolve_port(port, &pod.value)).collect();
        for family in families {
            let Some(address) = address(&pod.value, family) else { continue };
            let group = Group { address_type: family.clone(), ports: ports.clone() };
            let endpoint = endpoint(context, service, pod, address, publish_not_ready);
            groups.entry(group).or_default().push(endpoint);
        }
    }
    // The empty slice only stands in for others of its family.
    let served: Vec<String> =
        groups.iter().filter(|(_, list)| !list.is_empty()).map(|(group, _)| group.address_type.clone()).collect();
    groups.retain(|group, list| !list.is_empty() || !served.contains(&group.address_type));
    groups
}

pub fn address(pod: &Pod, family: &str) -> Option<String> {
    let status = pod.status.as_ref()?;
    let all = status.pod_ips.iter().flatten().map(|ip| &ip.ip).chain(&status.pod_ip);
    let ip = all.into_iter().find(|ip| ip.contains(':') == (family == "IPv6"))?;
    // Slices take an IPv6 address in its canonical form only.
    Some(ip.parse::<std::net::Ipv6Addr>().map_or_else(|_| ip.clone(), |ip| ip.to_string()))
}

/// A Service's port as a number in a Pod; `None` if no container of the Pod, nor
/// a sidecar, has a port of that name.
pub fn resolve_port(port: &ServicePort, pod: &Pod) -> Option<Port> {
    let protocol = port.protocol.clone().unwrap_or_else(|| "TCP".to_owned());
    let number = match &port.target_port {
        None | Some(IntOrString::Int(0)) => port.port,
        Some(IntOrString::Int(number)) => *number,
        Some(IntOrString::String(name)) => {
            let spec = pod.spec.as_ref()?;
            let containers = spec.containers.iter().chain(pods::sidecars(spec));
            containers
                .flat_map(|container| container.ports.iter().flatten())
                .find(|candidate| {
                    candidate.name.as_ref() == Some(name) && candidate.protocol.as_deref().unwrap_or("TCP") == protocol
                })?
                .container_port
        }
    };
    Some((port.name.clone().unwrap_or_default(), protocol, number, port.app_protocol.clone()))
}

fn endpoint(
    context: &ReconcileContext,
    service: &Typed<Service>,
    pod: &Typed<Pod>,
    address: String,
    publish_not_ready: bool,
) -> Endpoint {
    let terminating = pod.value.metadata.deletion_timestamp.is_some();
    let serving = pods::is_ready(&pod.value);
    let ready = publish_not_ready || (serving && !terminating);
    let node = Some(pods::node_name(&pod.value).to_owned()).filter(|node| !node.is_empty());
    let zone = node.as_ref().and_then(|node| {
        let record = context.snapshot.find(NODES, "", node)?;
        zone_of(record)
    });
    let distribution = distribution(service).filter(|_| ready);
    let spec = pod.value.spec.as_ref();
    let in_subdomain = spec.and_then(|spec| spec.subdomain.as_deref()) == Some(&*service.record.key().object.name);
    Endpoint {
        addresses: vec![address],
        conditions: Some(EndpointConditions {
            ready: Some(ready),
            serving: Some(serving),
            terminating: Some(terminating),
        }),
        hints: distribution.and_then(|wish| hints(wish, node.as_deref(), zone.as_deref())),
        hostname: spec.filter(|_| in_subdomain).and_then(|spec| spec.hostname.clone()),
        node_name: node,
        zone,
        target_ref: Some(ObjectReference {
            kind: Some("Pod".to_owned()),
            namespace: Some(pod.record.key().object.namespace.to_string()),
            name: Some(pod.record.key().object.name.to_string()),
            uid: Some(pod.record.uid().to_owned()),
            ..ObjectReference::default()
        }),
        ..Endpoint::default()
    }
}

/// `spec.trafficDistribution`, unless an annotation asks for the older hints.
fn distribution(service: &Typed<Service>) -> Option<&str> {
    let wish = service.value.spec.as_ref()?.traffic_distribution.as_deref();
    wish.filter(|_| !follows_processors(&service.record))
}

/// Whose clients are to prefer an endpoint: those of its zone, and with
/// `PreferSameNode` first those of its node.
fn hints(distribution: &str, node: Option<&str>, zone: Option<&str>) -> Option<EndpointHints> {
    let node = node.filter(|_| distribution == "PreferSameNode");
    let hints = EndpointHints {
        for_nodes: node.map(|name| vec![ForNode { name: name.to_owned() }]),
        for_zones: zone.map(|name| vec![ForZone { name: name.to_owned() }]),
    };
    (hints != EndpointHints::default()).then_some(hints)
}

fn owner(service: &Typed<Service>) -> Owner {
    Owner {
        name: service.record.key().object.clone(),
        reference: owners::controller_reference("v1", "Service", &service.value.metadata),
        labels: slice_labels(service),
        annotations: None,
    }
}

fn slice_labels(service: &Typed<Service>) -> BTreeMap<String, String> {
    let mut labels = service.value.metadata.labels.clone().unwrap_or_default();
    labels.remove(HEADLESS);
    labels.insert(SERVICE_NAME.to_owned(), service.record.key().object.name.to_string());
    labels.insert(MANAGED_BY.to_owned(), MANAGER.to_owned());
    let spec = service.value.spec.as_ref();
    if spec.and_then(|spec| spec.cluster_ip.as_deref()) == Some("None") {
        labels.insert(HEADLESS.to_owned(), String::new());
    }
    labels
}

#[cfg(test)]
mod tests;
