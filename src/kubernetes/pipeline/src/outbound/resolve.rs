//! From a Service to addresses: the ready endpoints of its EndpointSlices,
//! those of its Endpoints object, or its cluster IP.
//!
//! Masters need not run a service proxy, so the endpoints come first; the
//! messages are those of `k8s.io/apiserver/pkg/util/proxy`.

use barque_api::Object;
use barque_outbound::OutboundError;
use barque_store::Snapshot;
use serde_json::Value;

use super::route::find_pod;

/// Storage names.
const SERVICES: &str = "services";
const ENDPOINTS: &str = "endpoints";
const ENDPOINT_SLICES: &str = "endpointslices.discovery.k8s.io";
/// Label of slices that says whose they are.
const SERVICE_NAME: &str = "kubernetes.io/service-name";
/// Addresses tried of one Service, at most.
const MAX_ADDRESSES: usize = 64;

/// A host (name or IP address) with a port.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct HostPort {
    /// A name, or an IP address without brackets.
    pub host: String,
    /// The port.
    pub port: u16,
}

impl std::fmt::Display for HostPort {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if self.host.contains(':') {
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
}

/// Identifies a Pod.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct PodRef {
    /// Its namespace.
    pub namespace: String,
    /// Its name.
    pub name: String,
    /// Its uid; "" matches any.
    pub uid: String,
}

impl PodRef {
    /// A reference to a Pod, with its uid.
    pub fn of(pod: &Object) -> Self {
        Self { namespace: pod.namespace().to_owned(), name: pod.name().to_owned(), uid: pod.uid().to_owned() }
    }
}

/// An address, and what is known about its owner: on Docker's bridge, Pods of
/// different nodes have the same addresses.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Endpoint {
    /// Host and port.
    pub server: HostPort,
    /// The namespace of the Service that lists it.
    pub namespace: Option<String>,
    /// The Pod that has the address.
    pub pod: Option<PodRef>,
}

impl Endpoint {
    /// From an entry of an EndpointSlice or an Endpoints object.
    fn listed(entry: &Value, namespace: &str, host: &str, port: u16) -> Self {
        let text = |field: &str| entry["targetRef"][field].as_str();
        let pod = (text("kind") == Some("Pod")).then(|| PodRef {
            namespace: text("namespace").unwrap_or(namespace).to_owned(),
            name: text("name").unwrap_or_default().to_owned(),
            uid: text("uid").unwrap_or_default().to_owned(),
        });
        Self { server: HostPort { host: host.to_owned(), port }, namespace: Some(namespace.to_owned()), pod }
    }
}

impl From<HostPort> for Endpoint {
    fn from(server: HostPort) -> Self {
        Self { server, namespace: None, pod: None }
    }
}

/// How the port of a Service is named.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ServicePort<'a> {
    /// By `spec.ports[].port`.
    Number(u16),
    /// By `spec.ports[].name`; "" takes the only port.
    Name(&'a str),
}

fn list<'a>(value: &'a Value, field: &str) -> &'a [Value] {
    value.get(field).and_then(Value::as_array).map_or(&[], Vec::as_slice)
}

fn port_number(value: &Value) -> Option<u16> {
    value.as_u64().and_then(|port| u16::try_from(port).ok()).filter(|port| *port > 0)
}

/// Where the Service leads at this moment. The list is not empty.
///
/// # Errors
/// When it does not exist, has no such port, or no endpoints.
pub fn resolve(
    snapshot: &Snapshot,
    namespace: &str,
    name: &str,
    port: ServicePort<'_>,
) -> Result<Vec<HostPort>, OutboundError> {
    Ok(endpoints(snapshot, namespace, name, port)?.into_iter().map(|endpoint| endpoint.server).collect())
}

/// Like [`resolve`], with the Pod behind each address.
pub fn endpoints(
    snapshot: &Snapshot,
    namespace: &str,
    name: &str,
    port: ServicePort<'_>,
) -> Result<Vec<Endpoint>, OutboundError> {
    let service = snapshot
        .find(SERVICES, namespace, name)
        .ok_or_else(|| OutboundError::Service(format!("service {name:?} not found")))?;
    let service = service.object();
    let ports = service.get(&["spec", "ports"]).and_then(Value::as_array).map_or(&[][..], Vec::as_slice);
    let entry = match port {
        ServicePort::Number(number) => ports.iter().find(|p| port_number(&p["port"]) == Some(number)),
        ServicePort::Name("") => ports.first().filter(|_| ports.len() == 1),
        ServicePort::Name(name) => ports.iter().find(|p| p["name"] == name),
    };
    let external = service.text(&["spec", "type"]) == "ExternalName";
    let Some(entry) = entry else {
        if let (true, ServicePort::Number(number)) = (external, port) {
            return Ok(vec![
                HostPort { host: service.text(&["spec", "externalName"]).to_owned(), port: number }.into(),
            ]);
        }
        let asked = match port {
            ServicePort::Number(number) => number.to_string(),
            ServicePort::Name(name) => format!("{name:?}"),
        };
        return Err(OutboundError::Service(format!("no service port {asked} found for service {name:?}")));
    };
    let number = port_number(&entry["port"]).unwrap_or_default();
    if external {
        return Ok(vec![HostPort { host: service.text(&["spec", "externalName"]).to_owned(), port: number }.into()]);
    }
    let port_name = entry["name"].as_str().unwrap_or_default();
    let mut found = of_slices(snapshot, namespace, name, port_name);
    if found.is_empty() {
        found = of_endpoints(snapshot, namespace, name, port_name);
    }
    let selects = service.get(&["spec", "selector"]).and_then(Value::as_object).is_some_and(|s| !s.is_empty());
    if found.is_empty() {
        let address = service.text(&["spec", "clusterIP"]);
        if selects || matches!(address, "" | "None") {
            return Err(OutboundError::Service(format!("no endpoints available for service {name:?}")));
        }
        found.push(HostPort { host: address.to_owned(), port: number }.into());
    }
    found.truncate(MAX_ADDRESSES);
    if !selects {
        // A hand-written targetRef may name anything, such as a Pod of another cluster.
        for Endpoint { server, pod, .. } in &mut found {
            pod.take_if(|pod| server.host.parse().ok().and_then(|ip| find_pod(snapshot, pod, ip)).is_none());
        }
    }
    Ok(found)
}

fn of_slices(snapshot: &Snapshot, namespace: &str, name: &str, port_name: &str) -> Vec<Endpoint> {
    let mut found = Vec::new();
    for record in snapshot.list(ENDPOINT_SLICES, Some(namespace)) {
        let slice = record.object();
        if slice.text(&["metadata", "labels", SERVICE_NAME]) != name || slice.text(&["addressType"]) == "FQDN" {
            continue;
        }
        let ports = slice.get(&["ports"]).and_then(Value::as_array).map_or(&[][..], Vec::as_slice);
        let of_name = |p: &&Value| p["name"].as_str().unwrap_or_default() == port_name;
        let Some(port) = ports.iter().find(of_name).and_then(|p| port_number(&p["port"])) else { continue };
        for endpoint in slice.get(&["endpoints"]).and_then(Value::as_array).into_iter().flatten() {
            // A missing condition counts as ready.
            if endpoint["conditions"]["ready"] == false {
                continue;
            }
            let addresses = list(endpoint, "addresses").iter().filter_map(Value::as_str);
            found.extend(addresses.map(|host| Endpoint::listed(endpoint, namespace, host, port)));
        }
    }
    found
}

fn of_endpoints(snapshot: &Snapshot, namespace: &str, name: &str, port_name: &str) -> Vec<Endpoint> {
    let Some(record) = snapshot.find(ENDPOINTS, namespace, name) else { return Vec::new() };
    let object: &Object = record.object();
    let mut found = Vec::new();
    for subset in object.get(&["subsets"]).and_then(Value::as_array).into_iter().flatten() {
        let of_name = |p: &&Value| p["name"].as_str().unwrap_or_default() == port_name;
        let Some(port) = list(subset, "ports").iter().find(of_name).and_then(|p| port_number(&p["port"])) else {
            continue;
        };
        let addresses = list(subset, "addresses").iter().filter_map(|a| Some((a, a["ip"].as_str()?)));
        found.extend(addresses.map(|(entry, host)| Endpoint::listed(entry, namespace, host, port)));
    }
    found
}
