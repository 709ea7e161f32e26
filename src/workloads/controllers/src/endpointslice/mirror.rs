//! The mirroring controller: Endpoints that people write for a Service without
//! selector become EndpointSlices, which is what readers look at.
//!
//! Rules are those of upstream's `pkg/controller/endpointslicemirroring`.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use barque_api::k8s_openapi::api::core::v1::{EndpointAddress, EndpointPort, EndpointSubset, Endpoints, Service};
use barque_api::k8s_openapi::api::discovery::v1::{Endpoint, EndpointConditions};
use barque_runtime::{
    Controller, Event, EventSource, EventType, ObjectName, Picture, Reconcile, ReconcileContext, Snapshot,
};

use super::slices::{self, Group, Owner, Port};
use super::{LAST_CHANGE, MANAGED_BY, SERVICE_NAME, SERVICES, SLICES, apply, slices_of};
use crate::indexes::{Indexes, Typed, decode};
use crate::{namespace, owners, patch};

const ENDPOINTS: &str = "endpoints";
const MANAGER: &str = "endpointslicemirroring-controller.k8s.io";
/// Label of Endpoints that are not to be mirrored.
const SKIP: &str = "endpointslice.kubernetes.io/skip-mirror";
/// Annotation of Endpoints that were used to elect a leader.
const ELECTION: &str = "control-plane.alpha.kubernetes.io/leader";
/// Annotations that are about the Endpoints object itself.
const NOT_COPIED: &[&str] = &["kubectl.kubernetes.io/last-applied-configuration", LAST_CHANGE];
/// Most addresses of one subset that are mirrored.
const MAX_PER_SUBSET: usize = 1_000;

/// See the module's documentation.
pub struct EndpointSliceMirroringController {
    indexes: Arc<Indexes>,
}

impl EndpointSliceMirroringController {
    /// A controller that shares look-ups with others.
    pub fn new(indexes: Arc<Indexes>) -> Self {
        Self { indexes }
    }
}

impl Controller for EndpointSliceMirroringController {
    fn name(&self) -> &'static str {
        "endpointslicemirroring"
    }

    fn source(&self) -> EventSource {
        EventSource("endpoint-slice-mirroring-controller")
    }

    fn watches(&self) -> &'static [&'static str] {
        &[ENDPOINTS, SERVICES, SLICES]
    }

    fn keys(&self, event: &Event, _: &Picture) -> Vec<ObjectName> {
        let key = event.record.key();
        if &*key.resource != SLICES {
            return vec![key.object.clone()];
        }
        let object = event.record.object();
        if object.label(MANAGED_BY) != Some(MANAGER) {
            return Vec::new();
        }
        let service = object.label(SERVICE_NAME);
        service.map(|name| ObjectName::new(Arc::clone(&key.object.namespace), name)).into_iter().collect()
    }

    fn reconcile(&self, context: &ReconcileContext, key: &ObjectName) -> Reconcile {
        let existing = slices_of(&self.indexes, context, key, MANAGER);
        if namespace::is_terminating(&context.snapshot, &key.namespace) {
            return Reconcile::done();
        }
        let Some(endpoints) = mirrored(&context.snapshot, key) else {
            return apply(existing.iter().map(|slice| patch::delete(SLICES, &slice.record).into()).collect());
        };
        let (groups, skipped) = groups(endpoints.value.subsets.as_deref().unwrap_or_default());
        let mut reconcile = apply(slices::plan(context, &owner(&endpoints), existing, groups));
        if skipped > 0 {
            let text = format!(
                "A max of {MAX_PER_SUBSET} addresses can be mirrored to EndpointSlices per Endpoints subset. \
                 {skipped} addresses were skipped"
            );
            let note = patch::note(ENDPOINTS, &endpoints.record, EventType::Warning, "TooManyAddressesToMirror", text);
            reconcile.events.push(note);
        }
        reconcile
    }
}

/// The Endpoints of a name, if they are to be mirrored.
fn mirrored(snapshot: &Snapshot, key: &ObjectName) -> Option<Typed<Endpoints>> {
    let endpoints = decode::<Endpoints>(Arc::clone(snapshot.find(ENDPOINTS, &key.namespace, &key.name)?))?;
    let object = endpoints.record.object();
    let skipped =
        object.label(SKIP) == Some("true") || object.annotation(ELECTION).is_some() || object.is_terminating();
    let service = decode::<Service>(Arc::clone(snapshot.find(SERVICES, &key.namespace, &key.name)?))?;
    let selects = service.value.spec.as_ref().is_some_and(|spec| spec.selector.as_ref().is_some_and(|s| !s.is_empty()));
    (!skipped && !selects).then_some(endpoints)
}

fn owner(endpoints: &Typed<Endpoints>) -> Owner {
    let metadata = &endpoints.value.metadata;
    let name = endpoints.record.key().object.clone();
    let mut labels = metadata.labels.clone().unwrap_or_default();
    labels.insert(SERVICE_NAME.to_owned(), name.name.to_string());
    labels.insert(MANAGED_BY.to_owned(), MANAGER.to_owned());
    let mut annotations = metadata.annotations.clone().unwrap_or_default();
    annotations.retain(|key, _| !NOT_COPIED.contains(&key.as_str()));
    let reference = owners::controller_reference("v1", "Endpoints", metadata);
    Owner { name, reference, labels, annotations: Some(annotations) }
}

/// IP and uid of the Pod by which addresses are told apart.
type Identity<'a> = (&'a str, &'a str);

/// Endpoints by ports. Ports that the same addresses have go together, in
/// however many subsets they were written (upstream's `RepackSubsets`). With
/// them, how many addresses were too many.
fn groups(subsets: &[EndpointSubset]) -> (BTreeMap<Group, Vec<Endpoint>>, usize) {
    let mut addresses: BTreeMap<Identity, &EndpointAddress> = BTreeMap::new();
    // A subset without ports counts as one with a port of its own.
    let mut by_port: BTreeMap<Option<Port>, BTreeMap<Identity, bool>> = BTreeMap::new();
    for subset in subsets {
        let mut ports: Vec<Option<Port>> = subset.ports.iter().flatten().map(|port| Some(port_of(port))).collect();
        if ports.is_empty() {
            ports.push(None);
        }
        let ready = subset.addresses.iter().flatten().map(|address| (address, true));
        let others = subset.not_ready_addresses.iter().flatten().map(|address| (address, false));
        for (address, ready) in ready.chain(others) {
            let uid = address.target_ref.as_ref().and_then(|reference| reference.uid.as_deref());
            let identity = (address.ip.as_str(), uid.unwrap_or_default());
            addresses.entry(identity).or_insert(address);
            for port in &ports {
                // Who is listed as both is not ready.
                *by_port.entry(port.clone()).or_default().entry(identity).or_insert(ready) &= ready;
            }
        }
    }
    let mut by_addresses: BTreeMap<BTreeMap<Identity, bool>, Vec<Port>> = BTreeMap::new();
    for (port, reached) in by_port {
        by_addresses.entry(reached).or_default().extend(port);
    }
    let mut groups: BTreeMap<Group, Vec<Endpoint>> = BTreeMap::new();
    let mut skipped = 0;
    for (reached, ports) in by_addresses {
        skipped += reached.len().saturating_sub(MAX_PER_SUBSET);
        let (ready, others): (Vec<_>, Vec<_>) = reached.into_iter().partition(|(_, ready)| *ready);
        for (identity, ready) in ready.into_iter().chain(others).take(MAX_PER_SUBSET) {
            let address = addresses[&identity];
            let Ok(ip) = address.ip.parse::<IpAddr>() else { continue };
            let address_type = if ip.is_ipv6() { "IPv6" } else { "IPv4" }.to_owned();
            let group = Group { address_type, ports: ports.clone() };
            groups.entry(group).or_default().push(endpoint(ip, address, ready));
        }
    }
    (groups, skipped)
}

fn port_of(port: &EndpointPort) -> Port {
    let protocol = port.protocol.clone().unwrap_or_else(|| "TCP".to_owned());
    (port.name.clone().unwrap_or_default(), protocol, port.port, port.app_protocol.clone())
}

fn endpoint(ip: IpAddr, address: &EndpointAddress, ready: bool) -> Endpoint {
    Endpoint {
        addresses: vec![ip.to_string()],
        conditions: Some(EndpointConditions { ready: Some(ready), ..EndpointConditions::default() }),
        hostname: address.hostname.clone().filter(|name| !name.is_empty()),
        node_name: address.node_name.clone(),
        target_ref: address.target_ref.clone(),
        ..Endpoint::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Cluster;
    use barque_api::Object;
    use barque_runtime::DeleteOptions;
    use serde_json::{Value, json};

    fn cluster(selector: Value, metadata: Value) -> Cluster {
        let mut cluster =
            Cluster::with(|indexes| vec![Arc::new(EndpointSliceMirroringController::new(Arc::clone(indexes))) as _]);
        let spec = json!({"selector": selector, "ports": [{"port": 80}]});
        cluster.create(SERVICES, json!({"metadata": {"name": "db", "namespace": "default"}, "spec": spec}));
        let mut all = json!({"name": "db", "namespace": "default"});
        for (key, value) in metadata.as_object().unwrap() {
            all[key] = value.clone();
        }
        let subset = json!({
            "addresses": [{"ip": "10.1.0.1", "hostname": "a", "nodeName": "n1"}, {"ip": "fd00::1"}],
            "notReadyAddresses": [{"ip": "10.1.0.2"}],
            "ports": [{"name": "sql", "port": 5432}],
        });
        cluster.create(ENDPOINTS, json!({"metadata": all, "subsets": [subset]}));
        cluster.settle();
        cluster
    }

    fn shown(cluster: &Cluster) -> Vec<(String, usize)> {
        let mut all: Vec<_> = cluster
            .objects(SLICES)
            .iter()
            .map(|slice| {
                let count = slice.get(&["endpoints"]).and_then(Value::as_array).map_or(0, Vec::len);
                (slice.text(&["addressType"]).to_owned(), count)
            })
            .collect();
        all.sort();
        all
    }

    #[test]
    fn endpoints_without_selector_are_mirrored() {
        let annotations = json!({"team": "a", "kubectl.kubernetes.io/last-applied-configuration": "{}"});
        let mut cluster = cluster(json!(null), json!({"labels": {"tier": "db"}, "annotations": annotations}));
        assert_eq!(shown(&cluster), [("IPv4".to_owned(), 2), ("IPv6".to_owned(), 1)]);
        let slice = cluster.objects(SLICES).into_iter().find(|slice| slice.text(&["addressType"]) == "IPv4").unwrap();
        assert_eq!(
            (slice.label("tier"), slice.label(SERVICE_NAME), slice.label(MANAGED_BY)),
            (Some("db"), Some("db"), Some(MANAGER))
        );
        assert_eq!((slice.annotation("team"), slice.annotation(NOT_COPIED[0])), (Some("a"), None));
        assert_eq!(slice.controller().unwrap().kind, "Endpoints");
        let endpoints = slice.get(&["endpoints"]).unwrap();
        let ready = |at: usize| endpoints[at]["conditions"]["ready"].clone();
        assert_eq!((ready(0), ready(1)), (json!(true), json!(false)));
        assert_eq!((&endpoints[0]["hostname"], &endpoints[0]["nodeName"]), (&json!("a"), &json!("n1")));
        assert_eq!(slice.get(&["ports"]).unwrap()[0]["port"], 5432);
        let writes = cluster.writes();
        let change = json!({
            "metadata": {"annotations": {"team": null, "floor": "2"}},
            "subsets": [{"addresses": [{"ip": "10.1.0.9"}]}],
        });
        cluster.patch(ENDPOINTS, "default", "db", change);
        cluster.settle();
        assert_eq!(shown(&cluster), [("IPv4".to_owned(), 1)]);
        assert_eq!(cluster.objects(SLICES)[0].get(&["metadata", "annotations"]), Some(&json!({"floor": "2"})));
        assert!(cluster.writes() > writes);
        cluster.delete(ENDPOINTS, "default", "db", DeleteOptions::default());
        cluster.settle();
        assert!(shown(&cluster).is_empty());
    }

    #[test]
    fn ports_of_the_same_addresses_share_a_slice() {
        let mut cluster = cluster(json!(null), json!({}));
        let subset = |list: &str, ip: &str, name: &str, port: u16| {
            let ports = json!([{"name": name, "port": port}]);
            json!({list: [{"ip": ip}], "ports": ports})
        };
        let sql = subset("addresses", "10.1.0.1", "sql", 5432);
        for (metrics, expected) in [
            (subset("addresses", "10.1.0.1", "metrics", 9187), vec![2_usize]),
            (subset("addresses", "10.1.0.2", "metrics", 9187), vec![1, 1]),
            (subset("notReadyAddresses", "10.1.0.1", "metrics", 9187), vec![1, 1]),
            (subset("notReadyAddresses", "10.1.0.1", "sql", 5432), vec![1]),
        ] {
            cluster.patch(ENDPOINTS, "default", "db", json!({"subsets": [sql, metrics]}));
            cluster.settle();
            let slices = cluster.objects(SLICES);
            let ports = |slice: &Object| slice.get(&["ports"]).and_then(Value::as_array).map_or(0, Vec::len);
            assert_eq!(slices.iter().map(ports).collect::<Vec<_>>(), expected, "{metrics}");
        }
        let endpoints = cluster.objects(SLICES)[0].get(&["endpoints"]).cloned().unwrap();
        assert_eq!(endpoints[0]["conditions"]["ready"], false, "who is listed as both is not ready");
    }

    #[test]
    fn addresses_that_are_too_many_are_told_of() {
        let mut cluster = cluster(json!(null), json!({}));
        let address = |at: usize| json!({"ip": format!("10.1.{}.{}", at / 200, at % 200 + 1)});
        let addresses: Vec<_> = (0..MAX_PER_SUBSET + 2).map(address).collect();
        cluster.patch(ENDPOINTS, "default", "db", json!({"subsets": [{"addresses": addresses}]}));
        cluster.settle();
        let text = "TooManyAddressesToMirror: A max of 1000 addresses can be mirrored to EndpointSlices per Endpoints \
                    subset. 2 addresses were skipped";
        assert!(cluster.told().iter().any(|told| told == text), "{:?}", cluster.told());
    }

    #[test]
    fn some_endpoints_are_not_mirrored() {
        for (selector, metadata) in [
            (json!({"app": "x"}), json!({})),
            (json!(null), json!({"labels": {SKIP: "true"}})),
            (json!(null), json!({"annotations": {ELECTION: "{}"}})),
        ] {
            let cluster = cluster(selector, metadata.clone());
            assert!(shown(&cluster).is_empty(), "{metadata}");
        }
    }

    #[test]
    fn a_selector_ends_the_mirroring() {
        let mut cluster = cluster(json!(null), json!({}));
        assert_eq!(shown(&cluster).len(), 2);
        cluster.patch(SERVICES, "default", "db", json!({"spec": {"selector": {"app": "x"}}}));
        cluster.settle();
        assert!(shown(&cluster).is_empty());
        // What the controller wrote for the selector is the people's from now on.
        let labels = json!({"endpoints.kubernetes.io/managed-by": "endpoint-controller"});
        cluster.patch(ENDPOINTS, "default", "db", json!({"metadata": {"labels": labels}}));
        cluster.patch(SERVICES, "default", "db", json!({"spec": {"selector": null}}));
        cluster.settle();
        assert_eq!(shown(&cluster).len(), 2);
    }
}
