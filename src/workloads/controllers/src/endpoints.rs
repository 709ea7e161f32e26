//! The Endpoints controller: the older list of where the Pods behind a Service
//! can be reached, one object a Service.
//!
//! Rules and texts are those of upstream's `pkg/controller/endpoint`.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use barque_api::Object;
use barque_api::k8s_openapi::api::core::v1::{
    EndpointAddress, EndpointPort, EndpointSubset, Endpoints, ObjectReference, Pod, Service,
};
use barque_runtime::{
    Batch, Controller, Event, EventSource, EventType, ObjectName, OnFailure, Picture, Planned, Reconcile,
    ReconcileContext, WriteKind,
};
use serde_json::json;

use crate::endpointslice::{LAST_CHANGE, Listed, Port, address, resolve_port, rest, trigger_time, without_unproven};
use crate::indexes::{Indexes, Typed, decode};
use crate::selecting::pairs;
use crate::{namespace, patch, pods};

const SERVICES: &str = "services";
const ENDPOINTS: &str = "endpoints";
const HEADLESS: &str = "service.kubernetes.io/headless";
/// Label: who writes an Endpoints object.
const MANAGED_BY: &str = "endpoints.kubernetes.io/managed-by";
const MANAGER: &str = "endpoint-controller";
/// Annotation of an object that does not hold all addresses.
const OVER_CAPACITY: &str = "endpoints.kubernetes.io/over-capacity";
/// Most addresses of one object.
const MAX_ADDRESSES: usize = 1_000;

/// See the module's documentation.
pub struct EndpointsController {
    indexes: Arc<Indexes>,
}

impl EndpointsController {
    /// A controller that shares look-ups with others.
    pub fn new(indexes: Arc<Indexes>) -> Self {
        Self { indexes }
    }
}

impl Controller for EndpointsController {
    fn name(&self) -> &'static str {
        "endpoints"
    }

    fn source(&self) -> EventSource {
        EventSource("endpoint-controller")
    }

    fn watches(&self) -> &'static [&'static str] {
        &[SERVICES, "pods", ENDPOINTS]
    }

    fn surveys(&self) -> &'static [&'static str] {
        &[SERVICES, ENDPOINTS]
    }

    fn keys(&self, event: &Event, snapshot: &Picture) -> Vec<ObjectName> {
        let key = event.record.key();
        if &*key.resource != "pods" {
            return vec![key.object.clone()];
        }
        self.indexes.selecting_pod(snapshot, SERVICES, event)
    }

    fn reconcile(&self, context: &ReconcileContext, key: &ObjectName) -> Reconcile {
        let snapshot = &context.snapshot;
        let existing = snapshot.find(ENDPOINTS, &key.namespace, &key.name);
        let existing = existing.and_then(|record| decode::<Endpoints>(Arc::clone(record)));
        let service = snapshot.find(SERVICES, &key.namespace, &key.name);
        let Some(service) = service.and_then(|record| decode::<Service>(Arc::clone(record))) else {
            // What people wrote without a Service is theirs.
            let ours = existing.filter(|endpoints| endpoints.record.object().label(MANAGED_BY) == Some(MANAGER));
            return ours.map_or_else(Reconcile::done, |old| Reconcile::write(patch::delete(ENDPOINTS, &old.record)));
        };
        let Some(spec) = &service.value.spec else { return Reconcile::done() };
        let selects = spec.selector.as_ref().is_some_and(|selector| !selector.is_empty());
        let idle = !selects
            || spec.type_.as_deref() == Some("ExternalName")
            || service.record.object().is_terminating()
            || namespace::is_terminating(snapshot, &key.namespace);
        if idle {
            return Reconcile::done();
        }
        let selector = pairs(spec.selector.clone().unwrap_or_default());
        let pods = without_unproven(self.indexes.pods_selected(context, &key.namespace, &selector));
        Reconcile { rest: rest(pods.len()), ..write(&service, existing, subsets(&service, &pods), &pods) }
    }
}

fn is_headless(service: &Service) -> bool {
    service.spec.as_ref().and_then(|spec| spec.cluster_ip.as_deref()) == Some("None")
}

/// An address with whether it is ready; ordered by the address.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Place {
    ip: IpAddr,
    pod: ObjectName,
    ready: bool,
}

/// The addresses of a Service's Pods, those with the same ports together.
fn subsets(service: &Typed<Service>, pods: &[Typed<Pod>]) -> Vec<EndpointSubset> {
    let Some(spec) = &service.value.spec else { return Vec::new() };
    let all = spec.publish_not_ready_addresses == Some(true);
    let family = spec.ip_families.as_ref().and_then(|families| families.first()).map_or("IPv4", String::as_str);
    let mut addresses: BTreeMap<Place, EndpointAddress> = BTreeMap::new();
    let mut by_ports: BTreeMap<Place, BTreeSet<Port>> = BTreeMap::new();
    for pod in pods {
        let value = &pod.value;
        let listed = !pods::is_terminal(value) && (all || value.metadata.deletion_timestamp.is_none());
        let Some(ip) = address(value, family).filter(|_| listed) else { continue };
        let Ok(parsed) = ip.parse() else { continue };
        let ports: BTreeSet<Port> = spec.ports.iter().flatten().filter_map(|port| resolve_port(port, value)).collect();
        if ports.is_empty() && !(is_headless(&service.value) && spec.ports.as_ref().is_none_or(Vec::is_empty)) {
            continue;
        }
        let place = Place { ip: parsed, pod: pod.record.key().object.clone(), ready: all || pods::is_ready(value) };
        addresses.insert(place.clone(), endpoint_address(service, pod, ip));
        by_ports.insert(place, ports);
    }
    let mut groups: BTreeMap<BTreeSet<Port>, Vec<Place>> = BTreeMap::new();
    for (place, ports) in by_ports {
        groups.entry(ports).or_default().push(place);
    }
    let list = |places: &[Place], ready: bool| {
        let list: Vec<_> =
            places.iter().filter(|place| place.ready == ready).filter_map(|p| addresses.get(p).cloned()).collect();
        (!list.is_empty()).then_some(list)
    };
    groups
        .into_iter()
        .map(|(ports, places)| EndpointSubset {
            addresses: list(&places, true),
            not_ready_addresses: list(&places, false),
            ports: Some(ports.into_iter().map(endpoint_port).collect()).filter(|ports: &Vec<_>| !ports.is_empty()),
        })
        .collect()
}

fn endpoint_port((name, protocol, port, app_protocol): Port) -> EndpointPort {
    EndpointPort { name: Some(name).filter(|name| !name.is_empty()), port, protocol: Some(protocol), app_protocol }
}

fn endpoint_address(service: &Typed<Service>, pod: &Typed<Pod>, ip: String) -> EndpointAddress {
    let spec = pod.value.spec.as_ref();
    let name = &pod.record.key().object;
    let in_subdomain = spec.and_then(|spec| spec.subdomain.as_deref()) == Some(&*service.record.key().object.name);
    EndpointAddress {
        ip,
        hostname: spec.filter(|_| in_subdomain).and_then(|spec| spec.hostname.clone()),
        node_name: Some(pods::node_name(&pod.value).to_owned()).filter(|node| !node.is_empty()),
        target_ref: Some(ObjectReference {
            kind: Some("Pod".to_owned()),
            namespace: Some(name.namespace.to_string()),
            name: Some(name.name.to_string()),
            uid: Some(pod.record.uid().to_owned()),
            ..ObjectReference::default()
        }),
    }
}

/// Leaves out addresses beyond the limit, those that are not ready first.
/// Whether there were any.
fn truncate(subsets: &mut Vec<EndpointSubset>) -> bool {
    let mut left = MAX_ADDRESSES;
    let mut cut = false;
    let lists: [fn(&mut EndpointSubset) -> &mut Option<Vec<EndpointAddress>>; 2] =
        [|subset| &mut subset.addresses, |subset| &mut subset.not_ready_addresses];
    for list in lists {
        for subset in subsets.iter_mut() {
            let Some(addresses) = list(subset) else { continue };
            cut |= addresses.len() > left;
            addresses.truncate(left);
            left -= addresses.len();
            if addresses.is_empty() {
                *list(subset) = None;
            }
        }
    }
    subsets.retain(|subset| subset.addresses.is_some() || subset.not_ready_addresses.is_some());
    cut
}

/// The Pods in some subsets.
fn listed(subsets: &[EndpointSubset]) -> Listed<'_> {
    let mut listed = Listed::new();
    for subset in subsets {
        for (addresses, ready) in [(&subset.addresses, true), (&subset.not_ready_addresses, false)] {
            let uids = addresses.iter().flatten().filter_map(|address| address.target_ref.as_ref()?.uid.as_deref());
            listed.extend(uids.map(|uid| (uid, ready)));
        }
    }
    listed
}

fn write(
    service: &Typed<Service>,
    existing: Option<Typed<Endpoints>>,
    mut subsets: Vec<EndpointSubset>,
    pods: &[Typed<Pod>],
) -> Reconcile {
    let cut = truncate(&mut subsets);
    let name = &service.record.key().object;
    let mut labels = service.value.metadata.labels.clone().unwrap_or_default();
    labels.remove(HEADLESS);
    if is_headless(&service.value) {
        labels.insert(HEADLESS.to_owned(), String::new());
    }
    labels.insert(MANAGED_BY.to_owned(), MANAGER.to_owned());
    let over = cut.then_some("truncated");
    let before = existing.as_ref().map(|old| old.value.subsets.as_deref().unwrap_or_default());
    let same = existing.as_ref().is_some_and(|old| {
        before == Some(subsets.as_slice())
            && old.value.metadata.labels.as_ref() == Some(&labels)
            && old.record.object().annotation(OVER_CAPACITY) == over
    });
    if same {
        return Reconcile::done();
    }
    let time = trigger_time(service, before.map(listed).as_ref(), &listed(&subsets), pods);
    let mut object = match &existing {
        None => {
            let metadata = json!({"name": &*name.name, "namespace": &*name.namespace});
            let value = json!({"apiVersion": "v1", "kind": "Endpoints", "metadata": metadata});
            Object::from_value(value).unwrap_or_default()
        }
        Some(old) => Object::clone(old.record.object()),
    };
    object.set(&["subsets"], json!(subsets));
    object.set(&["metadata", "labels"], json!(labels));
    patch::annotate(&mut object, OVER_CAPACITY, over);
    patch::annotate(&mut object, LAST_CHANGE, time.as_deref());
    let planned = match &existing {
        None => patch::create(ENDPOINTS, object),
        Some(old) => patch::write_to(ENDPOINTS, &old.record, WriteKind::Update(object)),
    };
    let on_failure = Some(failed(service, existing.as_ref()));
    let batch = Batch { writes: vec![Planned::from(planned)], on_failure, best_effort: false };
    Reconcile { batches: vec![batch], ..Reconcile::default() }
}

fn failed(service: &Typed<Service>, existing: Option<&Typed<Endpoints>>) -> OnFailure {
    let (resource, record, reason, what) = match existing {
        None => (SERVICES, &service.record, "FailedToCreateEndpoint", "create endpoint for service"),
        Some(old) => (ENDPOINTS, &old.record, "FailedToUpdateEndpoint", "update endpoint"),
    };
    let message = format!("Failed to {what} {}", service.record.key().object);
    patch::tell_failure(patch::note(resource, record, EventType::Warning, reason, message), None)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Cluster;
    use barque_runtime::DeleteOptions;
    use serde_json::Value;

    fn cluster(more: Value) -> Cluster {
        let mut cluster = Cluster::with(|indexes| vec![Arc::new(EndpointsController::new(Arc::clone(indexes))) as _]);
        let mut spec = json!({"selector": {"app": "web"}, "clusterIP": "10.0.0.1",
            "ports": [{"name": "http", "port": 80, "targetPort": "web", "protocol": "TCP"}]});
        for (key, value) in more.as_object().unwrap() {
            spec[key] = value.clone();
        }
        let metadata = json!({"name": "web", "namespace": "default", "labels": {"a": "b"}});
        cluster.create(SERVICES, json!({"metadata": metadata, "spec": spec}));
        cluster
    }

    fn pod(cluster: &mut Cluster, name: &str, ip: &str, port: u16, ready: bool) {
        let status = if ready { "True" } else { "False" };
        cluster.create(
            "pods",
            json!({"metadata": {"name": name, "namespace": "default", "labels": {"app": "web"}},
                "spec": {"nodeName": "n1", "hostname": name, "subdomain": "web", "containers": [{"name": "c", "ports": [
                    {"name": "web", "containerPort": port, "protocol": "TCP"}]}]},
                "status": {"phase": "Running", "podIP": ip, "podIPs": [{"ip": ip}],
                    "conditions": [{"type": "Ready", "status": status}]}}),
        );
    }

    /// Ready and other addresses and ports of each subset.
    fn shown(cluster: &Cluster) -> Vec<(Vec<String>, Vec<String>, Vec<i64>)> {
        let endpoints = cluster.object(ENDPOINTS, "default", "web").unwrap();
        let subsets = endpoints.get(&["subsets"]).and_then(Value::as_array).cloned().unwrap_or_default();
        let list =
            |subset: &Value, field: &str| -> Vec<Value> { subset[field].as_array().cloned().unwrap_or_default() };
        let ips = |list: Vec<Value>| list.iter().map(|a| a["ip"].as_str().unwrap().to_owned()).collect::<Vec<_>>();
        subsets
            .iter()
            .map(|subset| {
                let ports = list(subset, "ports").iter().map(|port| port["port"].as_i64().unwrap()).collect();
                (ips(list(subset, "addresses")), ips(list(subset, "notReadyAddresses")), ports)
            })
            .collect()
    }

    fn text(list: &[&str]) -> Vec<String> {
        list.iter().map(|text| (*text).to_owned()).collect()
    }

    #[test]
    fn addresses_are_grouped_by_ports() {
        let mut cluster = cluster(json!({}));
        pod(&mut cluster, "a", "10.1.0.2", 8080, true);
        pod(&mut cluster, "b", "10.1.0.1", 8080, false);
        pod(&mut cluster, "c", "10.1.0.10", 8080, true);
        pod(&mut cluster, "d", "10.1.0.3", 9090, true);
        cluster.settle();
        assert_eq!(
            shown(&cluster),
            [
                (text(&["10.1.0.2", "10.1.0.10"]), text(&["10.1.0.1"]), vec![8080]),
                (text(&["10.1.0.3"]), vec![], vec![9090]),
            ]
        );
        let endpoints = cluster.object(ENDPOINTS, "default", "web").unwrap();
        assert_eq!((endpoints.label("a"), endpoints.label(MANAGED_BY)), (Some("b"), Some(MANAGER)));
        let address = &endpoints.get(&["subsets"]).unwrap()[0]["addresses"][0];
        assert_eq!((&address["hostname"], &address["nodeName"]), (&json!("a"), &json!("n1")));
        assert_eq!((&address["targetRef"]["kind"], &address["targetRef"]["name"]), (&json!("Pod"), &json!("a")));
        let writes = cluster.writes();
        cluster.patch("pods", "default", "a", json!({"metadata": {"annotations": {"x": "y"}}}));
        cluster.settle();
        assert_eq!(cluster.writes(), writes, "nothing changed for the Service");
        cluster.delete("pods", "default", "a", DeleteOptions::default());
        cluster.settle();
        assert_eq!(shown(&cluster)[0].0, text(&["10.1.0.10"]));
    }

    #[test]
    fn a_service_without_pods_has_empty_endpoints_that_go_with_it() {
        let mut cluster = cluster(json!({}));
        cluster.settle();
        assert!(shown(&cluster).is_empty());
        cluster.delete(SERVICES, "default", "web", DeleteOptions::default());
        cluster.settle();
        assert!(cluster.object(ENDPOINTS, "default", "web").is_none());
    }

    #[test]
    fn services_may_publish_what_is_not_ready() {
        let mut cluster = cluster(json!({"publishNotReadyAddresses": true}));
        pod(&mut cluster, "a", "10.1.0.1", 8080, false);
        cluster.settle();
        assert_eq!(shown(&cluster), [(text(&["10.1.0.1"]), vec![], vec![8080])]);
    }

    #[test]
    fn headless_services_may_have_no_ports() {
        let mut cluster = cluster(json!({"clusterIP": "None", "ports": []}));
        pod(&mut cluster, "a", "10.1.0.1", 8080, true);
        cluster.settle();
        assert_eq!(shown(&cluster), [(text(&["10.1.0.1"]), vec![], vec![])]);
        assert_eq!(cluster.object(ENDPOINTS, "default", "web").unwrap().label(HEADLESS), Some(""));
    }

    #[test]
    fn what_people_write_stays() {
        for spec in [json!({"selector": null}), json!({"type": "ExternalName"})] {
            let mut cluster = cluster(spec);
            let subsets = json!([{"addresses": [{"ip": "10.9.9.9"}], "ports": [{"port": 1}]}]);
            cluster.create(ENDPOINTS, json!({"metadata": {"name": "web", "namespace": "default"}, "subsets": subsets}));
            cluster.settle();
            assert_eq!(shown(&cluster), [(text(&["10.9.9.9"]), vec![], vec![1])]);
            cluster.delete(SERVICES, "default", "web", DeleteOptions::default());
            cluster.settle();
            assert!(cluster.object(ENDPOINTS, "default", "web").is_some());
        }
    }

    #[test]
    fn more_than_a_thousand_addresses_are_cut() {
        let address = |number: usize| EndpointAddress {
            ip: format!("10.0.{}.{}", number / 250, number % 250),
            ..Default::default()
        };
        let subset = |ready: usize, other: usize| EndpointSubset {
            addresses: Some((0..ready).map(address).collect()),
            not_ready_addresses: Some((0..other).map(address).collect()),
            ports: None,
        };
        let mut subsets = vec![subset(600, 100), subset(350, 100)];
        assert!(truncate(&mut subsets));
        let count = |list: &Option<Vec<EndpointAddress>>| list.as_ref().map_or(0, Vec::len);
        let counts: Vec<_> =
            subsets.iter().map(|subset| (count(&subset.addresses), count(&subset.not_ready_addresses))).collect();
        assert_eq!(counts, [(600, 50), (350, 0)]);
        assert!(!truncate(&mut vec![subset(900, 100)]));
    }

    #[test]
    fn endpoints_say_when_that_happened_of_which_they_tell() {
        let mut cluster = cluster(json!({}));
        let told = |cluster: &mut Cluster| {
            cluster.settle();
            let endpoints = cluster.object(ENDPOINTS, "default", "web").unwrap();
            endpoints.annotation(LAST_CHANGE).map(ToOwned::to_owned)
        };
        assert_eq!(told(&mut cluster), Some(cluster.now_text()), "when the Service was made");
        pod(&mut cluster, "a", "10.1.0.1", 8080, true);
        let time = "2026-01-01T00:00:05Z";
        let ready = json!({"type": "Ready", "status": "True", "lastTransitionTime": time});
        cluster.patch_status("pods", "default", "a", json!({"conditions": [ready]}));
        assert_eq!(told(&mut cluster).as_deref(), Some(time));
        cluster.patch(SERVICES, "default", "web", json!({"metadata": {"labels": {"a": "c"}}}));
        assert_eq!(told(&mut cluster), None, "no Pod was the reason");
    }

    #[test]
    fn refusals_are_reported() {
        let cluster = cluster(json!({}));
        let controller = EndpointsController::new(Arc::default());
        let mut reconcile = controller.reconcile(&cluster.context(), &ObjectName::new("default", "web"));
        let error = barque_api::StatusError::forbidden("", "endpoints", "web", "exceeded quota");
        let event = reconcile.batches.remove(0).on_failure.unwrap()(&error).events.remove(0);
        assert_eq!(event.reason, "FailedToCreateEndpoint");
        let text = "Failed to create endpoint for service default/web: endpoints \"web\" is forbidden: exceeded quota";
        assert_eq!(event.message, text);
    }
}
