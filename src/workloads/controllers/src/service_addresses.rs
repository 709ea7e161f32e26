//! Keeps Services and the IPAddresses that say which addresses are taken in
//! agreement. Somebody may delete or change an IPAddress; without repair the
//! next Service could get an address that is in use.
//!
//! Rules and texts are those of upstream's repair loop
//! (`pkg/registry/core/service/ipallocator/controller`). Here a Service and its
//! IPAddress are written in one transaction, so none has to be given time.

use std::net::IpAddr;

use barque_api::Object;
use barque_api::service_addresses::{self, FAMILY, MANAGED_BY, MANAGER, addresses};
use barque_runtime::{
    Controller, Event, EventKind, EventSource, EventType, ObjectName, Picture, Reconcile, ReconcileContext, Record,
    Snapshot, WriteKind,
};
use serde_json::json;

use crate::patch;
use crate::servicecidr::{BLOCKS, is_out_of_range};

const SERVICES: &str = "services";
const ADDRESSES: &str = "ipaddresses.networking.k8s.io";

/// See the module's documentation.
pub struct ServiceAddresses;

impl Controller for ServiceAddresses {
    fn name(&self) -> &'static str {
        "ipallocator-repair-controller"
    }

    fn source(&self) -> EventSource {
        EventSource("ipallocator-repair-controller")
    }

    fn watches(&self) -> &'static [&'static str] {
        &[SERVICES, ADDRESSES, BLOCKS]
    }

    /// Names of Services have a namespace, those of IPAddresses have none.
    fn keys(&self, event: &Event, picture: &Picture) -> Vec<ObjectName> {
        let (key, object) = (event.record.key(), event.record.object());
        if &*key.resource == BLOCKS {
            if event.kind != EventKind::Deleted {
                return Vec::new();
            }
            return picture.list(SERVICES, None).map(|service| service.key().object.clone()).collect();
        }
        let mut keys: Vec<ObjectName> = if &*key.resource == SERVICES {
            addresses(object).into_iter().map(|address| ObjectName::new("", address.to_string())).collect()
        } else {
            parent_of(object).into_iter().collect()
        };
        keys.push(key.object.clone());
        keys
    }

    fn reconcile(&self, context: &ReconcileContext, key: &ObjectName) -> Reconcile {
        if key.namespace.is_empty() {
            check_address(&context.snapshot, &key.name)
        } else {
            check_service(&context.snapshot, key)
        }
    }
}

/// The Service that an IPAddress refers to.
fn parent_of(address: &Object) -> Option<ObjectName> {
    service_addresses::service(address).map(|(namespace, name)| ObjectName::new(namespace, name))
}

/// The IPAddresses of a Service are there and say so.
fn check_service(snapshot: &Snapshot, key: &ObjectName) -> Reconcile {
    let mut reconcile = Reconcile::default();
    if let Some(service) = snapshot.find(SERVICES, &key.namespace, &key.name) {
        for address in addresses(service.object()) {
            check_one(snapshot, service, address, &mut reconcile);
        }
    }
    reconcile
}

fn check_one(snapshot: &Snapshot, service: &Record, address: IpAddr, reconcile: &mut Reconcile) {
    let key = &service.key().object;
    let family = service_addresses::family(address);
    let name = address.to_string();
    let warn = |reason, message: String| patch::note(SERVICES, service, EventType::Warning, reason, message);
    if is_out_of_range(snapshot, address) {
        // It is kept taken all the same: a block that has it may come.
        let why = "is not within any configured Service CIDR; please recreate service";
        reconcile.events.push(warn("ClusterIPOutOfRange", format!("Cluster IP [{family}]: {name} {why}")));
    }
    let mut message = format!("Cluster IP [{family}]: {name} is not allocated; repairing");
    if let Some(record) = snapshot.find(ADDRESSES, "", &name) {
        let (object, parent) = (record.object(), parent_of(record.object()));
        if parent.as_ref() == Some(key) {
            if object.label(MANAGED_BY) == Some(MANAGER) && object.label(FAMILY) == Some(family) {
                return;
            }
            // It is not made anew: another Service could get the address in between.
            let labels = json!({FAMILY: family, MANAGED_BY: MANAGER});
            let change = json!({"metadata": {"uid": record.uid(), "labels": labels}});
            reconcile.writes.push(patch::write_to(ADDRESSES, record, WriteKind::Patch(change)));
            return;
        }
        let holder = parent.and_then(|parent| snapshot.find(SERVICES, &parent.namespace, &parent.name));
        if holder.is_some_and(|other| addresses(other.object()).contains(&address)) {
            message =
                format!("Cluster IP [{family}]:{name} was assigned to multiple services; please recreate service");
            reconcile.events.push(warn("ClusterIPAlreadyAllocated", message));
            return;
        }
        message = format!("the ClusterIP [{family}]: {name} for Service {key} has a wrong reference; repairing");
        reconcile.writes.push(patch::delete(ADDRESSES, record));
    }
    let object = service_addresses::object(address, &key.namespace, &key.name);
    reconcile.writes.push(patch::create(ADDRESSES, Object::from_value(object).unwrap_or_default()));
    reconcile.events.push(warn("ClusterIPNotAllocated", message));
}

/// An IPAddress that was made for a Service goes when no Service has it.
fn check_address(snapshot: &Snapshot, name: &str) -> Reconcile {
    let Some(record) = snapshot.find(ADDRESSES, "", name) else { return Reconcile::done() };
    let object = record.object();
    // Those that people make for other things are theirs.
    if object.label(MANAGED_BY) != Some(MANAGER) || object.is_terminating() {
        return Reconcile::done();
    }
    let parent = parent_of(object);
    let service = parent.as_ref().and_then(|parent| snapshot.find(SERVICES, &parent.namespace, &parent.name));
    let (reason, message) = match (parent, service) {
        (None, _) => {
            let why = "appears to have been modified, not referencing a Service: cleaning up";
            ("IPAddressNotAllocated", format!("IPAddress {name} {why}"))
        }
        (Some(parent), None) => {
            let message = format!("IPAddress: {name} for Service {parent} appears to have leaked: cleaning up");
            ("IPAddressNotAllocated", message)
        }
        (Some(parent), Some(service)) => {
            if addresses(service.object()).iter().any(|address| address.to_string() == name) {
                return Reconcile::done();
            }
            let message = format!("IPAddress: {name} for Service {parent} has a wrong reference; cleaning up");
            ("IPAddressWrongReference", message)
        }
    };
    let note = patch::note(ADDRESSES, record, EventType::Warning, reason, message);
    Reconcile { events: vec![note], ..Reconcile::write(patch::delete(ADDRESSES, record)) }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::testing::Cluster;
    use barque_runtime::DeleteOptions;
    use serde_json::Value;

    fn service(cluster: &mut Cluster, name: &str, address: &str) {
        let metadata = json!({"name": name, "namespace": "default"});
        cluster.create(SERVICES, json!({"metadata": metadata, "spec": {"clusterIP": address}}));
    }

    fn address(cluster: &mut Cluster, name: &str, parent: Value) {
        let metadata = json!({"name": name, "labels": {FAMILY: "IPv4", MANAGED_BY: MANAGER}});
        cluster.create(ADDRESSES, json!({"metadata": metadata, "spec": {"parentRef": parent}}));
    }

    /// Addresses with the names of what they refer to.
    fn taken(cluster: &Cluster) -> Vec<(String, String)> {
        let parent = |object: &Object| object.text(&["spec", "parentRef", "name"]).to_owned();
        cluster.objects(ADDRESSES).iter().map(|object| (object.name().to_owned(), parent(object))).collect()
    }

    fn pairs(all: &[(&str, &str)]) -> Vec<(String, String)> {
        all.iter().map(|(address, parent)| ((*address).to_owned(), (*parent).to_owned())).collect()
    }

    #[test]
    fn a_deleted_address_of_a_live_service_comes_back() {
        let mut cluster = Cluster::with(|_| vec![Arc::new(ServiceAddresses) as _]);
        service(&mut cluster, "web", "10.0.0.7");
        service(&mut cluster, "headless", "None");
        cluster.settle();
        assert_eq!(taken(&cluster), pairs(&[("10.0.0.7", "web")]));
        cluster.delete(ADDRESSES, "", "10.0.0.7", DeleteOptions::default());
        cluster.settle();
        assert_eq!(taken(&cluster), pairs(&[("10.0.0.7", "web")]));
        let told = "ClusterIPNotAllocated: Cluster IP [IPv4]: 10.0.0.7 is not allocated; repairing";
        assert!(cluster.told().iter().any(|text| text == told), "{:?}", cluster.told());
        let before = cluster.object(ADDRESSES, "", "10.0.0.7").unwrap();
        cluster.patch(ADDRESSES, "", "10.0.0.7", json!({"metadata": {"labels": null}}));
        cluster.settle();
        let after = cluster.object(ADDRESSES, "", "10.0.0.7").unwrap();
        assert_eq!((after.uid(), after.labels()), (before.uid(), before.labels()), "mended, never free");
    }

    #[test]
    fn a_service_of_both_families_has_two_addresses() {
        let mut cluster = Cluster::with(|_| vec![Arc::new(ServiceAddresses) as _]);
        let spec = json!({"clusterIP": "10.0.0.7", "clusterIPs": ["10.0.0.7", "fd00::7"]});
        cluster.create(SERVICES, json!({"metadata": {"name": "web", "namespace": "default"}, "spec": spec}));
        cluster.settle();
        assert_eq!(taken(&cluster), pairs(&[("10.0.0.7", "web"), ("fd00::7", "web")]));
        assert_eq!(cluster.object(ADDRESSES, "", "fd00::7").unwrap().label(FAMILY), Some("IPv6"));
        cluster.delete(ADDRESSES, "", "fd00::7", DeleteOptions::default());
        cluster.settle();
        assert_eq!(taken(&cluster), pairs(&[("10.0.0.7", "web"), ("fd00::7", "web")]));
    }

    #[test]
    fn addresses_that_no_service_has_go() {
        let mut cluster = Cluster::with(|_| vec![Arc::new(ServiceAddresses) as _]);
        let of = |name: &str| json!({"resource": SERVICES, "namespace": "default", "name": name});
        service(&mut cluster, "web", "10.0.0.7");
        address(&mut cluster, "10.0.0.7", of("gone"));
        address(&mut cluster, "10.0.0.8", of("web"));
        address(&mut cluster, "10.0.0.9", json!({"group": "example.com", "resource": "things", "name": "x"}));
        let theirs = json!({"parentRef": {"group": "example.com", "resource": "things", "name": "gate"}});
        cluster.create(ADDRESSES, json!({"metadata": {"name": "10.0.0.10"}, "spec": theirs}));
        cluster.settle();
        assert_eq!(taken(&cluster), pairs(&[("10.0.0.10", "gate"), ("10.0.0.7", "web")]));
    }

    #[test]
    fn an_address_that_no_block_has_is_told_of() {
        let mut cluster = Cluster::with(|_| vec![Arc::new(ServiceAddresses) as _]);
        for (name, cidr) in [("first", "10.0.0.0/24"), ("second", "10.0.1.0/24")] {
            cluster.create(BLOCKS, json!({"metadata": {"name": name}, "spec": {"cidrs": [cidr]}}));
        }
        service(&mut cluster, "web", "10.0.1.7");
        cluster.settle();
        let text = "ClusterIPOutOfRange: Cluster IP [IPv4]: 10.0.1.7 is not within any configured Service CIDR; \
                    please recreate service";
        assert!(!cluster.told().iter().any(|told| told == text));
        cluster.delete(BLOCKS, "", "second", DeleteOptions::default());
        cluster.settle();
        assert!(cluster.told().iter().any(|told| told == text), "{:?}", cluster.told());
    }

    #[test]
    fn two_services_with_one_address_are_told() {
        let mut cluster = Cluster::with(|_| vec![Arc::new(ServiceAddresses) as _]);
        service(&mut cluster, "first", "10.0.0.7");
        cluster.settle();
        service(&mut cluster, "second", "10.0.0.7");
        let writes = cluster.writes();
        cluster.settle();
        assert_eq!(taken(&cluster), pairs(&[("10.0.0.7", "first")]));
        assert_eq!(cluster.writes(), writes);
        assert!(cluster.told().iter().any(|text| text.starts_with("ClusterIPAlreadyAllocated: ")));
    }
}
