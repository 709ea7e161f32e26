//! Keeps Services and the records that say which node ports are taken in
//! agreement. Without repair, a port whose record is lost could be given to a
//! second Service, and one whose record is left over to none.
//!
//! Rules and texts are those of upstream's repair loop
//! (`pkg/registry/core/service/portallocator/controller`). Here a Service and
//! the records of its ports are written in one transaction, so none has to be
//! given time.

use barque_api::service_addresses::{NODE_PORTS, node_ports, port_holder, port_record};
use barque_runtime::{
    Controller, Event, EventSource, EventType, ObjectName, Picture, Reconcile, ReconcileContext, Snapshot,
};

use crate::patch;

const SERVICES: &str = "services";

/// See the module's documentation.
pub struct ServicePorts;

impl Controller for ServicePorts {
    fn name(&self) -> &'static str {
        "portallocator-repair-controller"
    }

    fn source(&self) -> EventSource {
        EventSource("portallocator-repair-controller")
    }

    fn watches(&self) -> &'static [&'static str] {
        &[SERVICES, NODE_PORTS]
    }

    /// Names of Services have a namespace, those of ports have none.
    fn keys(&self, event: &Event, _: &Picture) -> Vec<ObjectName> {
        let (key, object) = (event.record.key(), event.record.object());
        let mut keys = vec![key.object.clone()];
        if &*key.resource == SERVICES {
            keys.extend(node_ports(object).into_iter().map(|port| ObjectName::new("", port.to_string())));
        } else {
            let (namespace, name) = port_holder(object);
            keys.push(ObjectName::new(namespace, name));
        }
        keys
    }

    fn reconcile(&self, context: &ReconcileContext, key: &ObjectName) -> Reconcile {
        if key.namespace.is_empty() {
            check_port(&context.snapshot, &key.name)
        } else {
            check_service(&context.snapshot, key)
        }
    }
}

/// Whether there is a Service of a name that has a node port.
fn has(snapshot: &Snapshot, (namespace, name): (&str, &str), port: &str) -> bool {
    let service = snapshot.find(SERVICES, namespace, name);
    service.is_some_and(|service| node_ports(service.object()).iter().any(|number| number.to_string() == port))
}

/// The records of a Service's ports are there and say so.
fn check_service(snapshot: &Snapshot, key: &ObjectName) -> Reconcile {
    let Some(service) = snapshot.find(SERVICES, &key.namespace, &key.name) else { return Reconcile::done() };
    let mut reconcile = Reconcile::default();
    for number in node_ports(service.object()) {
        let port = number.to_string();
        let record = snapshot.find(NODE_PORTS, "", &port);
        let holder = record.map(|record| port_holder(record.object()));
        if holder == Some((&*key.namespace, &*key.name)) {
            continue;
        }
        let (reason, message) = if holder.is_some_and(|holder| has(snapshot, holder, &port)) {
            let message = format!("Port {port} was assigned to multiple services; please recreate service");
            ("PortAlreadyAllocated", message)
        } else {
            reconcile.writes.extend(record.map(|record| patch::delete(NODE_PORTS, record)));
            reconcile.writes.push(patch::create(NODE_PORTS, port_record(number, service.object())));
            ("PortNotAllocated", format!("Port {port} is not allocated; repairing"))
        };
        reconcile.events.push(patch::note(SERVICES, service, EventType::Warning, reason, message));
    }
    reconcile
}

/// A record goes when its Service does not have the port.
fn check_port(snapshot: &Snapshot, port: &str) -> Reconcile {
    let record = snapshot.find(NODE_PORTS, "", port);
    let left_over = record.filter(|record| !has(snapshot, port_holder(record.object()), port));
    left_over.map_or_else(Reconcile::done, |record| Reconcile::write(patch::delete(NODE_PORTS, record)))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::testing::Cluster;
    use barque_api::Object;
    use barque_runtime::DeleteOptions;
    use serde_json::{Value, json};

    fn cluster() -> Cluster {
        Cluster::with(|_| vec![Arc::new(ServicePorts) as _])
    }

    fn service(cluster: &mut Cluster, name: &str, port: u16) {
        let metadata = json!({"name": name, "namespace": "default"});
        let spec = json!({"type": "NodePort", "ports": [{"port": 80, "nodePort": port}]});
        cluster.create(SERVICES, json!({"metadata": metadata, "spec": spec}));
    }

    /// Ports with the names of the Services that have them.
    fn taken(cluster: &Cluster) -> Vec<(String, String)> {
        let entry = |record: &Object| (record.name().to_owned(), port_holder(record).1.to_owned());
        cluster.objects(NODE_PORTS).iter().map(entry).collect()
    }

    fn pair(port: &str, service: &str) -> (String, String) {
        (port.to_owned(), service.to_owned())
    }

    #[test]
    fn a_lost_record_comes_back() {
        let mut cluster = cluster();
        service(&mut cluster, "web", 30_080);
        cluster.settle();
        assert_eq!(taken(&cluster), [pair("30080", "web")]);
        cluster.delete(NODE_PORTS, "", "30080", DeleteOptions::default());
        cluster.settle();
        assert_eq!(taken(&cluster), [pair("30080", "web")]);
        let told = cluster.told();
        assert_eq!(told, ["PortNotAllocated: Port 30080 is not allocated; repairing"; 2]);
        let writes = cluster.writes();
        cluster.patch(SERVICES, "default", "web", json!({"metadata": {"labels": {"a": "b"}}}));
        cluster.settle();
        assert_eq!(cluster.writes(), writes);
    }

    #[test]
    fn records_of_ports_that_no_service_has_go() {
        let mut cluster = cluster();
        service(&mut cluster, "web", 30_080);
        cluster.settle();
        let web = cluster.object(SERVICES, "default", "web").unwrap();
        cluster.create(NODE_PORTS, Value::Object(port_record(30_081, &web).0));
        cluster.settle();
        assert_eq!(taken(&cluster), [pair("30080", "web")]);
        cluster.delete(SERVICES, "default", "web", DeleteOptions::default());
        cluster.settle();
        assert!(taken(&cluster).is_empty());
    }

    #[test]
    fn two_services_with_one_port_are_told_until_one_has_gone() {
        let mut cluster = cluster();
        service(&mut cluster, "first", 30_080);
        cluster.settle();
        service(&mut cluster, "second", 30_080);
        cluster.settle();
        assert_eq!(taken(&cluster), [pair("30080", "first")]);
        let text = "PortAlreadyAllocated: Port 30080 was assigned to multiple services; please recreate service";
        assert!(cluster.told().iter().any(|told| told == text), "{:?}", cluster.told());
        cluster.delete(SERVICES, "default", "first", DeleteOptions::default());
        cluster.settle();
        assert!(taken(&cluster).is_empty());
        // As at each resync, every Service is looked at.
        cluster.new_leader();
        cluster.settle();
        assert_eq!(taken(&cluster), [pair("30080", "second")]);
    }
}
