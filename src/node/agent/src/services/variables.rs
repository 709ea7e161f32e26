//! The variables by which containers find Services, named as the kubelet names
//! them.

use std::collections::BTreeMap;

use barque_network::services::{Offer, Services};

/// Variables of the API server's Service, and with `links` of all others in a
/// Pod's namespace that have an address.
pub fn variables(services: &Services, namespace: &str, links: bool) -> Vec<(String, String)> {
    let mut told: BTreeMap<&str, &Offer> =
        services.get("default", "kubernetes").map(|it| ("kubernetes", it)).into_iter().collect();
    if links {
        told.extend(
            services
                .iter()
                .filter(|it| it.namespace() == namespace && it.cluster_ip().is_some())
                .map(|it| (it.name(), it)),
        );
    }
    told.values().flat_map(|offer| of_service(offer)).collect()
}

fn of_service(offer: &Offer) -> Vec<(String, String)> {
    let ports = offer.spec().and_then(|spec| spec.ports.as_deref()).unwrap_or_default();
    let (Some(ip), Some(first)) = (offer.cluster_ip(), ports.first()) else { return Vec::new() };
    let name = variable(offer.name());
    let host = if ip.contains(':') { format!("[{ip}]") } else { ip.to_owned() };
    let mut found =
        vec![(format!("{name}_SERVICE_HOST"), ip.to_owned()), (format!("{name}_SERVICE_PORT"), first.port.to_string())];
    for port in ports {
        if let Some(port_name) = port.name.as_deref().filter(|name| !name.is_empty()) {
            found.push((format!("{name}_SERVICE_PORT_{}", variable(port_name)), port.port.to_string()));
        }
    }
    for (index, port) in ports.iter().enumerate() {
        let protocol = port.protocol.as_deref().unwrap_or("TCP");
        let (lower, number) = (protocol.to_lowercase(), port.port);
        let url = format!("{lower}://{host}:{number}");
        if index == 0 {
            found.push((format!("{name}_PORT"), url.clone()));
        }
        let prefix = format!("{name}_PORT_{number}_{}", protocol.to_uppercase());
        found.extend([
            (prefix.clone(), url),
            (format!("{prefix}_PROTO"), lower),
            (format!("{prefix}_PORT"), number.to_string()),
            (format!("{prefix}_ADDR"), ip.to_owned()),
        ]);
    }
    found
}

fn variable(name: &str) -> String {
    name.to_uppercase().replace('-', "_")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::services::testing::services;

    #[test]
    fn services_have_the_names_that_the_kubelet_gives_them() {
        let port = |name: &str, port: u16, protocol: &str| json!({"name": name, "port": port, "protocol": protocol});
        let all = services(json!([
            {"name": "kubernetes", "namespace": "default", "spec": {"clusterIP": "10.96.0.1", "ports": [port("https", 443, "TCP")]}},
            {"name": "other", "namespace": "default", "spec": {"clusterIP": "10.96.0.2", "ports": [{"port": 1}]}},
            {"name": "headless", "spec": {"clusterIP": "None", "ports": [{"port": 1}]}},
            {"name": "my-db", "spec": {"clusterIP": "10.96.0.3", "ports": [port("sql-1", 5432, "TCP"), port("", 53, "UDP")]}},
        ]));
        let lines = |namespace: &str, links: bool| -> Vec<String> {
            variables(&all, namespace, links).into_iter().map(|(name, value)| format!("{name}={value}")).collect()
        };
        let kubernetes = [
            "KUBERNETES_SERVICE_HOST=10.96.0.1",
            "KUBERNETES_SERVICE_PORT=443",
            "KUBERNETES_SERVICE_PORT_HTTPS=443",
            "KUBERNETES_PORT=tcp://10.96.0.1:443",
            "KUBERNETES_PORT_443_TCP=tcp://10.96.0.1:443",
            "KUBERNETES_PORT_443_TCP_PROTO=tcp",
            "KUBERNETES_PORT_443_TCP_PORT=443",
            "KUBERNETES_PORT_443_TCP_ADDR=10.96.0.1",
        ];
        let database = [
            "MY_DB_SERVICE_HOST=10.96.0.3",
            "MY_DB_SERVICE_PORT=5432",
            "MY_DB_SERVICE_PORT_SQL_1=5432",
            "MY_DB_PORT=tcp://10.96.0.3:5432",
            "MY_DB_PORT_5432_TCP=tcp://10.96.0.3:5432",
            "MY_DB_PORT_5432_TCP_PROTO=tcp",
            "MY_DB_PORT_5432_TCP_PORT=5432",
            "MY_DB_PORT_5432_TCP_ADDR=10.96.0.3",
            "MY_DB_PORT_53_UDP=udp://10.96.0.3:53",
            "MY_DB_PORT_53_UDP_PROTO=udp",
            "MY_DB_PORT_53_UDP_PORT=53",
            "MY_DB_PORT_53_UDP_ADDR=10.96.0.3",
        ];
        assert_eq!(lines("ns", true), [&kubernetes[..], &database].concat());
        assert_eq!(lines("ns", false), kubernetes);
        assert_eq!(lines("default", false), kubernetes);
        assert!(variables(&Services::default(), "ns", true).is_empty());
    }
}
