//! From Services and EndpointSlices to the DNS zone. Pure.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use barque_api::compose::{ADDRESS_OF, ALL_PORTS, DNS_NAMES};
use barque_api::k8s_openapi::api::discovery::v1::{self as discovery, EndpointSlice};
use barque_network::dns::zone::{Endpoint, Port, Service, Slice, Zone};
use barque_network::services::{Offer, Services};

use super::is_ready;

/// As in Swarm, an alias with this prefix lists the endpoints of a Service that has a virtual address.
const TASKS: &str = "tasks.";
const MAX_ALIASES: usize = 256;

/// The zone below `domain` (`cluster.local`), with serial 0, for a server that Pods reach at `server`.
pub fn zone(services: &Services, domain: &str, server: Ipv4Addr) -> Zone {
    let mut namespaces: BTreeMap<String, BTreeMap<String, Service>> = BTreeMap::new();
    for offer in services.iter() {
        let mut record = service(offer);
        if let Some(other) = virtual_address(services, offer) {
            record.addresses = service(other).addresses;
        }
        if offer.annotation(ALL_PORTS).is_some() {
            // Reverse look-ups are to give the name that users know.
            record.slices.clear();
        }
        namespaces.entry(offer.namespace().to_owned()).or_default().insert(offer.name().to_owned(), record);
    }
    let domain = domain.trim_end_matches('.').to_lowercase();
    for offer in services.iter() {
        let (Some(aliases), namespace) = (aliases(offer), offer.namespace()) else { continue };
        let names = namespaces.entry(namespace.to_owned()).or_default();
        for alias in aliases.split(',').take(MAX_ALIASES).map(str::trim).filter(|alias| !alias.is_empty()) {
            let alias = alias.to_ascii_lowercase();
            // Pods try their namespace first, so such an alias would capture another Service's full name.
            if [domain.as_str(), "svc"].iter().any(|end| alias.strip_suffix(*end).is_some_and(|it| it.ends_with('.'))) {
                continue;
            }
            let record = if alias.starts_with(TASKS) && virtual_address(services, offer).is_some() {
                service(offer)
            } else {
                Service {
                    external_name: Some(format!("{}.{namespace}.svc.{domain}", offer.name())),
                    ..Service::default()
                }
            };
            names.entry(alias).or_insert(record);
        }
    }
    Zone { domain, server: server.into(), serial: 0, namespaces }
}

fn aliases(offer: &Offer) -> Option<&str> {
    offer.annotation(DNS_NAMES)
}

/// The Service whose cluster IPs stand for a headless one.
fn virtual_address<'a>(services: &'a Services, headless: &Offer) -> Option<&'a Offer> {
    let other = services.get(headless.namespace(), headless.annotation(ADDRESS_OF)?)?;
    (headless.cluster_ip().is_none() && other.annotation(ALL_PORTS).is_some() && other.is_proxied()).then_some(other)
}

fn is_staying(endpoint: &discovery::Endpoint) -> bool {
    endpoint.conditions.as_ref().is_none_or(|conditions| conditions.terminating != Some(true))
}

fn service(offer: &Offer) -> Service {
    let Some(spec) = offer.spec() else { return Service::default() };
    if spec.type_.as_deref() == Some("ExternalName") {
        return Service { external_name: spec.external_name.clone(), ..Service::default() };
    }
    let cluster_ips = spec.cluster_ips.as_deref().filter(|ips| !ips.is_empty()).unwrap_or(spec.cluster_ip.as_slice());
    // Not `publishNotReadyAddresses`, which would send the clients of a rollout to its broken Pods.
    let falls_back = aliases(offer).is_some() && !offer.endpoints().any(is_ready);
    let is_served: fn(&discovery::Endpoint) -> bool = if falls_back { is_staying } else { is_ready };
    Service {
        addresses: cluster_ips.iter().filter_map(|ip| ip.parse().ok()).collect(),
        external_name: None,
        ports: spec.ports.iter().flatten().filter_map(|it| port(&it.name, &it.protocol, it.port)).collect(),
        slices: offer.slices.iter().map(|it| slice(it, is_served)).collect(),
    }
}

fn slice(slice: &EndpointSlice, is_served: fn(&discovery::Endpoint) -> bool) -> Slice {
    let mut endpoints = Vec::new();
    for endpoint in slice.endpoints.iter().flatten().filter(|endpoint| is_served(endpoint)) {
        let hostname = endpoint.hostname.as_ref().filter(|name| !name.is_empty());
        let addresses = endpoint.addresses.iter().filter_map(|address| address.parse().ok());
        endpoints.extend(addresses.map(|address| Endpoint { address, hostname: hostname.cloned() }));
    }
    let ports = slice.ports.iter().flatten().filter_map(|it| port(&it.name, &it.protocol, it.port?)).collect();
    Slice { ports, endpoints }
}

fn port(name: &Option<String>, protocol: &Option<String>, number: i32) -> Option<Port> {
    let protocol = protocol.as_deref().unwrap_or("TCP").to_lowercase();
    Some(Port { name: name.clone().unwrap_or_default(), protocol, number: number.try_into().ok()? })
}

#[cfg(test)]
mod tests {
    use barque_network::dns::{Lookup, Records};
    use hickory_proto::rr::{Name, RecordType};
    use serde_json::json;

    use super::*;
    use crate::services::testing::services;

    #[test]
    fn names_of_services_endpoints_and_pods() {
        let all = services(json!([
            {"name": "web", "spec": {"clusterIP": "10.96.0.7", "ports": [{"name": "http", "port": 80}]}},
            {"name": "db", "spec": {"clusterIP": "None", "ports": [{"name": "sql", "port": 5432}]},
             "endpoints": [
                {"addresses": ["172.17.0.5"], "hostname": "db-0"}, {"addresses": ["172.17.0.6"]},
                {"addresses": ["172.17.0.7"], "conditions": {"ready": false}}],
             "ports": [{"name": "sql", "port": 5432, "protocol": "TCP"}]},
            {"name": "out", "spec": {"type": "ExternalName", "externalName": "example.com"}},
            {"name": "my-db", "annotations": {DNS_NAMES: "my_db,tasks.my_db,x.db,web,db-0.db,a.b.svc,a.b.svc.cluster.local"},
             "spec": {"clusterIP": "None"},
             "endpoints": [
                {"addresses": ["172.17.1.1"], "conditions": {"ready": false}},
                {"addresses": ["172.17.1.2"], "conditions": {"ready": false, "terminating": true}}]},
            {"name": "app", "annotations": {DNS_NAMES: "my_app,tasks.app", ADDRESS_OF: "app-vip"},
             "spec": {"clusterIP": "None"}, "endpoints": [{"addresses": ["172.17.2.1"]}]},
            {"name": "app-vip", "annotations": {ALL_PORTS: "true"}, "spec": {"clusterIP": "10.96.0.9"},
             "endpoints": [{"addresses": ["172.17.2.1"]}]},
            {"name": "lone", "annotations": {ADDRESS_OF: "web"},
             "spec": {"clusterIP": "None"}, "endpoints": [{"addresses": ["172.17.2.2"]}]},
            {"name": "rolling", "annotations": {DNS_NAMES: ""}, "spec": {"clusterIP": "None"},
             "endpoints": [{"addresses": ["172.17.1.3"]}, {"addresses": ["172.17.1.4"], "conditions": {"ready": false}}]},
        ]));
        let records = Records::new(zone(&all, "Cluster.local.", Ipv4Addr::LOCALHOST));
        for (name, kind, expected) in [
            ("web.ns.svc.cluster.local", RecordType::A, "10.96.0.7"),
            ("WEB.ns.svc.Cluster.local", RecordType::A, "10.96.0.7"),
            ("web.ns.svc.cluster.local", RecordType::AAAA, ""),
            ("_http._tcp.web.ns.svc.cluster.local", RecordType::SRV, "0 100 80 web.ns.svc.cluster.local."),
            ("_http._udp.web.ns.svc.cluster.local", RecordType::SRV, "unknown"),
            ("db.ns.svc.cluster.local", RecordType::A, "172.17.0.5 172.17.0.6"),
            ("db-0.db.ns.svc.cluster.local", RecordType::A, "172.17.0.5"),
            ("172-17-0-6.db.ns.svc.cluster.local", RecordType::A, "172.17.0.6"),
            ("db-7.db.ns.svc.cluster.local", RecordType::A, "unknown"),
            (
                "_sql._tcp.db.ns.svc.cluster.local",
                RecordType::SRV,
                "0 100 5432 db-0.db.ns.svc.cluster.local. 0 100 5432 172-17-0-6.db.ns.svc.cluster.local.",
            ),
            ("out.ns.svc.cluster.local", RecordType::A, "example.com."),
            ("my-db.ns.svc.cluster.local", RecordType::A, "172.17.1.1"),
            ("app.ns.svc.cluster.local", RecordType::A, "10.96.0.9"),
            ("my_app.ns.svc.cluster.local", RecordType::A, "app.ns.svc.cluster.local."),
            ("tasks.app.ns.svc.cluster.local", RecordType::A, "172.17.2.1"),
            ("1.2.17.172.in-addr.arpa", RecordType::PTR, "172-17-2-1.app.ns.svc.cluster.local."),
            ("lone.ns.svc.cluster.local", RecordType::A, "172.17.2.2"),
            ("rolling.ns.svc.cluster.local", RecordType::A, "172.17.1.3"),
            ("my_db.ns.svc.cluster.local", RecordType::A, "my-db.ns.svc.cluster.local."),
            ("tasks.my_db.ns.svc.cluster.local", RecordType::A, "my-db.ns.svc.cluster.local."),
            ("x.db.ns.svc.cluster.local", RecordType::A, "my-db.ns.svc.cluster.local."),
            ("a.b.svc.ns.svc.cluster.local", RecordType::A, "unknown"),
            ("a.b.svc.cluster.local.ns.svc.cluster.local", RecordType::A, "unknown"),
            ("y.my_db.ns.svc.cluster.local", RecordType::A, "unknown"),
            ("10-1-2-3.ns.pod.cluster.local", RecordType::A, "10.1.2.3"),
            ("ns.svc.cluster.local", RecordType::A, ""),
            ("web.svc.cluster.local", RecordType::A, "unknown"),
            ("web.cluster.local", RecordType::A, "unknown"),
            ("7.0.96.10.in-addr.arpa", RecordType::PTR, "web.ns.svc.cluster.local."),
            ("5.0.17.172.in-addr.arpa", RecordType::PTR, "db-0.db.ns.svc.cluster.local."),
            ("8.8.8.8.in-addr.arpa", RecordType::PTR, "elsewhere"),
            ("example.com", RecordType::A, "elsewhere"),
            ("notcluster.local", RecordType::A, "elsewhere"),
        ] {
            let told = match records.lookup(&Name::from_ascii(format!("{name}.")).unwrap(), kind) {
                Lookup::Forward => "elsewhere".to_owned(),
                Lookup::NxDomain => "unknown".to_owned(),
                Lookup::Found { answers, .. } => {
                    answers.iter().map(|it| it.data.to_string()).collect::<Vec<_>>().join(" ")
                }
            };
            assert_eq!(told, expected, "{name} {kind}");
        }
    }
}
