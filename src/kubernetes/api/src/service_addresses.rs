//! Addresses and node ports of Services: what the server that gives them away
//! and the controllers that repair what is said about them must agree on.

use std::collections::BTreeSet;
use std::net::IpAddr;

pub use barque_model::service_range::{Block, InvalidBlock, family};
use serde_json::{Value, json};

use crate::object::Object;
use crate::validation::Fields as _;

/// Label: the family of the address.
pub const FAMILY: &str = "ipaddress.kubernetes.io/ip-family";
/// Label: who looks after the IPAddress.
pub const MANAGED_BY: &str = "ipaddress.kubernetes.io/managed-by";
/// Who looks after those of Services.
pub const MANAGER: &str = "ipallocator.k8s.io";
/// Storage name of the records of node ports in use. They are no resource of
/// the API: clients do not see them.
pub const NODE_PORTS: &str = "portallocations";

/// The IPAddress of a Service, without what the server adds.
#[must_use]
pub fn object(address: IpAddr, namespace: &str, service: &str) -> Value {
    json!({
        "apiVersion": "networking.k8s.io/v1",
        "kind": "IPAddress",
        "metadata": {
            "name": address.to_string(),
            "labels": {FAMILY: family(address), MANAGED_BY: MANAGER},
        },
        "spec": {"parentRef": {"resource": "services", "namespace": namespace, "name": service}},
    })
}

/// The addresses that a Service holds: none, or one of each of its families.
#[must_use]
pub fn addresses(service: &Object) -> Vec<IpAddr> {
    let spec = service.at("spec");
    if spec.text("type") == "ExternalName" {
        return Vec::new();
    }
    let mut all: Vec<&str> = spec.texts("clusterIPs").collect();
    if all.is_empty() {
        all.push(spec.text("clusterIP"));
    }
    // A headless one says "None".
    all.into_iter().filter_map(|address| address.parse().ok()).collect()
}

/// Namespace and name of the Service that an IPAddress refers to; `None` if it
/// is somebody else's.
#[must_use]
pub fn service(address: &Object) -> Option<(&str, &str)> {
    let parent = address.at("spec").at("parentRef");
    let is_service = parent.text("group").is_empty() && parent.text("resource") == "services";
    is_service.then(|| (parent.text("namespace"), parent.text("name")))
}

/// The node port of an entry of `spec.ports`, if it has one.
#[must_use]
pub fn node_port(port: &Value) -> Option<u16> {
    port.get("nodePort").and_then(Value::as_u64).filter(|n| *n != 0).and_then(|n| u16::try_from(n).ok())
}

/// The node ports that a Service holds, the one of its health check included.
#[must_use]
pub fn node_ports(service: &Object) -> BTreeSet<u16> {
    let health = service.get(&["spec", "healthCheckNodePort"]).and_then(Value::as_u64).filter(|n| *n != 0);
    let ports = service.get(&["spec", "ports"]).and_then(Value::as_array).into_iter().flatten();
    ports.filter_map(node_port).chain(health.and_then(|n| u16::try_from(n).ok())).collect()
}

/// The record that says that a Service has a node port.
#[must_use]
pub fn port_record(number: u16, service: &Object) -> Object {
    let record = json!({
        "apiVersion": "internal.barque/v1",
        "kind": "NodePortAllocation",
        "metadata": {"name": number.to_string(), "uid": service.uid()},
        "spec": {"service": {"namespace": service.namespace(), "name": service.name(), "uid": service.uid()}},
    });
    Object::from_value(record).unwrap_or_default()
}

/// Namespace and name of the Service that has a node port, by its record.
#[must_use]
pub fn port_holder(record: &Object) -> (&str, &str) {
    (record.text(&["spec", "service", "namespace"]), record.text(&["spec", "service", "name"]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_service_holds_an_address_of_each_family() {
        for (spec, expected) in [
            (json!({"clusterIP": "10.0.0.7", "clusterIPs": ["10.0.0.7", "fd00::7"]}), vec!["10.0.0.7", "fd00::7"]),
            (json!({"clusterIP": "10.0.0.7"}), vec!["10.0.0.7"]),
            (json!({"clusterIP": "None", "clusterIPs": ["None"]}), vec![]),
            (json!({"type": "ExternalName", "clusterIP": "10.0.0.7"}), vec![]),
            (json!({}), vec![]),
        ] {
            let held = addresses(&crate::testing::object(json!({"spec": spec})));
            assert_eq!(held.iter().map(ToString::to_string).collect::<Vec<_>>(), expected);
        }
    }

    #[test]
    fn an_address_refers_to_its_service() {
        let address = crate::testing::object(object(IpAddr::from([10, 0, 0, 7]), "default", "web"));
        assert_eq!((address.name(), address.label(FAMILY)), ("10.0.0.7", Some("IPv4")));
        assert_eq!(service(&address), Some(("default", "web")));
        let parent = json!({"group": "example.com", "resource": "services", "namespace": "default", "name": "web"});
        assert_eq!(service(&crate::testing::object(json!({"spec": {"parentRef": parent}}))), None);
    }

    #[test]
    fn a_service_holds_the_ports_that_it_names() {
        let ports = json!([{"port": 80, "nodePort": 30_080}, {"port": 81}, {"port": 82, "nodePort": 0}]);
        let service = crate::testing::object(json!({
            "metadata": {"namespace": "default", "name": "web", "uid": "u"},
            "spec": {"ports": ports, "healthCheckNodePort": 30_100},
        }));
        assert_eq!(node_ports(&service), BTreeSet::from([30_080, 30_100]));
        let record = port_record(30_080, &service);
        assert_eq!((record.name(), record.uid(), port_holder(&record)), ("30080", "u", ("default", "web")));
    }
}
