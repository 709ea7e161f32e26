//! Where a Service or an Ingress answers, and why it does not.

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::loopback::{Skipped, bindings};
use super::title;
use crate::machine::without_services;
use crate::validation::Fields as _;

/// Stands for the address of any node.
const ANY_NODE: &str = "ANY-NODE";

/// The addresses of a Service or an Ingress.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Addresses {
    /// `service/web`.
    pub title: String,
    pub kind: String,
    pub namespace: String,
    pub name: String,
    /// For Pods of its namespace.
    pub inside: Vec<String>,
    /// Only those that answer.
    pub outside: Vec<Address>,
    /// If it lacks an address that it asks for: how to reach it, or where to read why not. Commands are in backticks.
    pub advice: Option<String>,
    /// Why ports that it asks for at `localhost` do not lead to it.
    pub skipped_ports: Vec<String>,
}

/// An address outside the cluster.
#[derive(Debug, Serialize, Deserialize)]
pub struct Address {
    pub text: String,
    /// For a browser. It is `None` for UDP, and where the text names no single host that others can reach.
    pub url: Option<String>,
}

fn balancers(object: &Value) -> &[Value] {
    object["status"]["loadBalancer"].list("ingress")
}

/// Whether the load balancer has refused a Service one of its ports.
fn is_refused(service: &Value, port: &Value) -> bool {
    let listed = service["status"]["loadBalancer"]["ingress"][0].list("ports");
    listed
        .iter()
        .any(|own| own["port"] == port["port"] && own["protocol"] == port["protocol"] && !own["error"].is_null())
}

/// Until an Ingress has an address, its host name leads to whatever else is on port 80. Other controllers than the
/// add-on may serve it without writing one.
fn awaits_addon(object: &Value) -> bool {
    let annotated = object["metadata"]["annotations"]["kubernetes.io/ingress.class"].as_str();
    let class = object["spec"]["ingressClassName"].as_str().or(annotated);
    object["kind"] == "Ingress" && class.is_none_or(|class| class == "traefik") && balancers(object).is_empty()
}

/// Whether a Service or an Ingress asks for access from outside, and has not got all of it.
pub(super) fn is_unserved(object: &Value, has_services: bool) -> bool {
    let spec = &object["spec"];
    match spec.text("type") {
        "LoadBalancer" => {
            balancers(object).is_empty() || spec.list("ports").iter().any(|port| is_refused(object, port))
        }
        "NodePort" => !has_services,
        _ => awaits_addon(object),
    }
}

fn advice(object: &Value, has_services: bool) -> String {
    let (namespace, name) = (object["metadata"].text("namespace"), title(object));
    if !has_services {
        let why = without_services(namespace, object["metadata"].text("name"), object["spec"].list("ports"));
        format!("{name} has no address, {why}")
    } else if object["kind"] == "Ingress" {
        format!("{name} has no address from an ingress controller; see `barque cluster status`")
    } else {
        format!("{name} lacks an address for some of its ports; see `kubectl -n {namespace} describe {name}`")
    }
}

fn bracketed(host: &str) -> String {
    if host.contains(':') { format!("[{host}]") } else { host.to_owned() }
}

/// Nothing says what a TCP port speaks, so it is taken for a web server's.
fn url_of(address: &str, port: &Value) -> Option<String> {
    let has_tls = port["port"] == 443 || port["appProtocol"] == "https";
    (port["protocol"] == "TCP").then(|| format!("{}://{address}/", if has_tls { "https" } else { "http" }))
}

impl Addresses {
    /// Node ports need nodes that have Services.
    pub(super) fn of(object: &Value, has_services: bool, skipped: &Skipped) -> Self {
        let (name, spec) = (object["metadata"].text("name"), &object["spec"]);
        let hosts: Vec<&str> =
            balancers(object).iter().filter_map(|entry| entry["ip"].as_str().or(entry["hostname"].as_str())).collect();
        let (mut inside, mut outside) = (Vec::new(), Vec::new());
        for rule in spec.list("rules") {
            let Some(address) = hosts.first().copied().or((!awaits_addon(object)).then_some(ANY_NODE)) else { break };
            let host = rule["host"].as_str().map_or_else(|| bracketed(address), str::to_owned);
            let has_tls = spec.list("tls").iter().any(|tls| tls.list("hosts").contains(&rule["host"]));
            let scheme = if has_tls { "https" } else { "http" };
            for path in rule["http"].list("paths") {
                let text = format!("{scheme}://{host}{}", path.text("path"));
                let url = (host != ANY_NODE && !host.starts_with('*')).then(|| text.clone());
                outside.push(Address { text, url });
            }
        }
        for port in spec.list("ports") {
            let protocol = match port.text("protocol") {
                "TCP" => String::new(),
                other => format!("/{}", other.to_lowercase()),
            };
            inside.push(format!("{name}:{}{protocol}", port["port"]));
            if !hosts.is_empty() && !is_refused(object, port) {
                for host in &hosts {
                    let text = format!("{}:{}{protocol}", bracketed(host), port["port"]);
                    let url = url_of(&text, port);
                    outside.push(Address { text, url });
                }
            } else if let Some(number) = port["nodePort"].as_u64().filter(|_| has_services) {
                outside.push(Address { text: format!("{ANY_NODE}:{number}{protocol}"), url: None });
            }
        }
        let served = bindings(object).filter(|binding| skipped.note(object, *binding).is_none());
        outside.extend(served.map(|binding| Address { text: binding.to_string(), url: None }));
        if object["kind"] == "Service" && inside.is_empty() {
            inside.push(name.to_owned());
        }
        outside.sort_by(|one, other| one.text.cmp(&other.text));
        outside.dedup_by(|one, other| one.text == other.text);
        Self {
            title: title(object),
            kind: object.text("kind").to_owned(),
            namespace: object["metadata"].text("namespace").to_owned(),
            name: name.to_owned(),
            inside,
            outside,
            advice: is_unserved(object, has_services).then(|| advice(object, has_services)),
            skipped_ports: skipped.notes(object),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Each address, and its URL.
    fn outside(object: &Value, has_services: bool) -> Value {
        let found = Addresses::of(object, has_services, &Skipped::default()).outside;
        found.iter().map(|address| json!([address.text, address.url])).collect()
    }

    #[test]
    fn an_address_that_does_not_answer_is_not_shown() {
        let ports = json!([{"port": 80, "protocol": "TCP", "nodePort": 30_080}, {"port": 81, "protocol": "TCP"}]);
        let mut service = json!({"kind": "Service", "spec": {"type": "LoadBalancer", "ports": ports}});
        assert_eq!(outside(&service, true), json!([["ANY-NODE:30080", null]]));
        assert_eq!(outside(&service, false), json!([]));
        let ports = json!([{"port": 80, "protocol": "TCP"}, {"port": 81, "protocol": "TCP", "error": "in use"}]);
        service["status"] = json!({"loadBalancer": {"ingress": [{"ip": "10.0.0.1", "ports": ports}]}});
        assert_eq!(outside(&service, true), json!([["10.0.0.1:80", "http://10.0.0.1:80/"]]));
        assert!(is_unserved(&service, true));

        let rule = json!({"host": "shop.test", "http": {"paths": [{"path": "/"}]}});
        let mut ingress = json!({"kind": "Ingress", "spec": {"rules": [rule]}});
        let served = json!([["http://shop.test/", "http://shop.test/"]]);
        assert_eq!(outside(&ingress, true), json!([]));
        ingress["spec"]["ingressClassName"] = json!("nginx");
        assert_eq!(outside(&ingress, true), served);
        ingress["spec"]["ingressClassName"] = json!("traefik");
        ingress["status"] = service["status"].clone();
        assert_eq!(outside(&ingress, true), served);
    }

    #[test]
    fn only_what_a_browser_can_open_has_a_url() {
        let ports = json!([{"port": 443, "protocol": "TCP"}, {"port": 53, "protocol": "UDP"}]);
        let status = json!({"loadBalancer": {"ingress": [{"ip": "fd00::1"}]}});
        let service = json!({"kind": "Service", "spec": {"ports": ports}, "status": status});
        let expected = json!([["[fd00::1]:443", "https://[fd00::1]:443/"], ["[fd00::1]:53/udp", null]]);
        assert_eq!(outside(&service, true), expected);

        let http = json!({"paths": [{"path": "/"}]});
        let rules = json!([{"host": "*.shop.test", "http": http}, {"http": http}]);
        let ingress = json!({"kind": "Ingress", "spec": {"ingressClassName": "nginx", "rules": rules}});
        assert_eq!(outside(&ingress, true), json!([["http://*.shop.test/", null], ["http://ANY-NODE/", null]]));
    }
}
