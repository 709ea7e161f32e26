//! `networks` and `network_mode` as Pod labels and NetworkPolicies, and the keys
//! that confine a container in ways that Kubernetes lacks.

use std::collections::BTreeSet;

use barque_api::names::qualified_name;
use serde_json::{Map, Value, json};

use crate::Error;
use crate::network::Port;
use crate::node::Node;
use crate::project::{NAME_LABEL, Project, checksum};

/// The label of Pods with a policy. An agent that cannot enforce policies does not start them.
pub const CONFINED: &str = "barque.dev/confined";
/// Followed by a network's name, the label of its Pods.
const MEMBER_OF: &str = "network.barque.dev/";
const DEFAULT: &str = "default";
/// The driver options that restrict a network, each with the value that does not.
const RESTRICTIONS: [(&str, &str); 4] = [
    ("com.docker.network.bridge.enable_icc", "true"),
    ("com.docker.network.bridge.enable_ip_masquerade", "true"),
    ("com.docker.network.bridge.host_binding_ipv4", "0.0.0.0"),
    ("encrypted", "false"),
];

/// A network that a service joins.
pub struct Network {
    /// Its name in Docker.
    pub name: String,
    is_default: bool,
    is_internal: bool,
    /// External or named, so that other projects can join it.
    is_shared: bool,
}

impl Network {
    fn read(project: &Project<'_>, key: &str) -> Result<Self, Error> {
        let definition = project.root.get("networks").get(key);
        let external = definition.get("external");
        let is_external = external.value.is_object() || external.flag()? == Some(true);
        let old_name = if external.value.is_object() { external.get("name").text()? } else { None };
        let name = definition.get("name").text()?.or(old_name).or(is_external.then_some(key));
        let driver = definition.get("driver");
        if !matches!(driver.text()?, None | Some("bridge" | "overlay")) {
            driver.refuse("the services would join the Pod network instead");
        }
        for (key, harmless) in RESTRICTIONS {
            if definition.value["driver_opts"].get(key).is_some_and(|value| value != harmless) {
                definition.get("driver_opts").get(key).refuse("the network would lose this protection");
            }
        }
        definition.get("attachable").ignore();
        Ok(Self {
            name: name.map_or_else(|| format!("{}_{key}", project.docker_name()), str::to_owned),
            is_default: key == DEFAULT,
            is_internal: definition.get("internal").flag()?.unwrap_or(false),
            is_shared: name.is_some(),
        })
    }

    fn label(&self) -> String {
        let label = format!("{MEMBER_OF}{}", self.name);
        if qualified_name(&label).is_empty() { label } else { format!("{MEMBER_OF}{}", checksum(&self.name)) }
    }

    /// Its members, as a peer of a policy.
    fn peer(&self) -> Value {
        let label = self.label();
        let namespaces = self.is_shared.then(|| json!({}));
        json!({"podSelector": {"matchLabels": {label: "true"}}, "namespaceSelector": namespaces})
    }
}

/// The networks of a service: none in the modes `host` and `none`.
pub fn networks(project: &Project<'_>, service: &Node<'_>) -> Result<Vec<Network>, Error> {
    let (mode, listed) = (service.get("network_mode"), service.get("networks"));
    match mode.text()? {
        Some(text @ ("host" | "none" | "bridge")) => {
            listed.skip("network_mode takes precedence");
            let bridge = Network { name: text.to_owned(), is_default: true, is_internal: false, is_shared: true };
            return Ok(if text == "bridge" { vec![bridge] } else { Vec::new() });
        }
        None | Some("" | DEFAULT) => {}
        Some(_) => mode.refuse("the service would get a network of its own; only containers of one Pod share one"),
    }
    let entries = listed.entries()?;
    let keys = entries.iter().map(|(key, _)| *key).chain(entries.is_empty().then_some(DEFAULT));
    keys.map(|key| Network::read(project, key)).collect()
}

/// Whether the project asks for more than one open network.
pub fn is_segmented(project: &Project<'_>) -> Result<bool, Error> {
    for (_, service) in project.services()? {
        if networks(project, &service)?.iter().any(|network| !network.is_default || network.is_internal) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Refuses the keys that put a container into a sandbox of another kind.
pub fn refuse_sandboxes(service: &Node<'_>) -> Result<(), Error> {
    let (users, runtime) = (service.get("userns_mode"), service.get("runtime"));
    if !matches!(users.text()?, None | Some("" | "host")) {
        users.refuse("the container would run in the node's user namespace");
    }
    match runtime.text()? {
        None | Some("" | "runc") => {}
        Some("nvidia") => runtime.skip("request the GPU from a device plugin in a manifest"),
        Some(_) => runtime.refuse("the container would run under Docker's default runtime"),
    }
    Ok(())
}

/// Whom one service may reach, and who may reach it.
pub struct Confinement {
    networks: Vec<Network>,
    is_segmented: bool,
    has_policy: bool,
    /// No network leads outside, so Docker would publish no port either.
    pub is_closed: bool,
}

impl Confinement {
    pub fn of(project: &Project<'_>, service: &Node<'_>, is_segmented: bool) -> Result<Self, Error> {
        let (networks, mode) = (networks(project, service)?, service.get("network_mode"));
        let (is_host, is_none) = (mode.text()? == Some("host"), mode.text()? == Some("none"));
        let cause = if is_none { mode } else { service.get("networks") };
        let is_wanted = is_none || (is_segmented && !is_host);
        if is_wanted && cause.is_waived() {
            cause.warn("not carried over: the service is not isolated");
        }
        let is_closed = !is_host && networks.iter().all(|network| network.is_internal);
        Ok(Self { networks, is_segmented, has_policy: is_wanted && !cause.is_waived(), is_closed })
    }

    /// Labels for the Pods. The policies of other projects look for those of shared networks.
    pub fn labels(&self) -> Map<String, Value> {
        let joined = self.networks.iter().filter(|network| self.is_segmented || network.is_shared);
        let keys = joined.map(Network::label).chain(self.has_policy.then(|| CONFINED.to_owned()));
        keys.map(|key| (key, json!("true"))).collect()
    }

    /// Adds the service's NetworkPolicy, if it needs one. A rule without peers or
    /// without ports allows all of them, so none is written with an empty list.
    pub fn add_policy(
        &self,
        project: &mut Project<'_>,
        name: &str,
        service: &Node<'_>,
        published: &BTreeSet<Port>,
        routed: &[u16],
    ) -> Result<(), Error> {
        if !self.has_policy {
            return Ok(());
        }
        let (mut ingress, mut egress) = (Vec::new(), Vec::new());
        let peers: Vec<Value> = self.networks.iter().map(Network::peer).collect();
        if !peers.is_empty() {
            ingress.push(json!({"from": peers}));
            if !published.is_empty() {
                ingress.push(json!({"ports": ports(published.iter().copied())}));
            }
            if !routed.is_empty() {
                let routed = ports(routed.iter().map(|port| (*port, "TCP")));
                ingress.push(json!({"from": [system_pods(NAME_LABEL, "traefik")], "ports": routed}));
            }
            if self.is_closed {
                let dns = ports([(53, "UDP"), (53, "TCP")]);
                egress = vec![json!({"to": peers}), json!({"to": [system_pods("k8s-app", "kube-dns")], "ports": dns})];
            }
        }
        // With this label in its selector, a policy that a later apply leaves behind isolates nothing.
        let mut selector = project.selector(name);
        selector[CONFINED] = json!("true");
        let types = if self.is_closed { json!(["Ingress", "Egress"]) } else { json!(["Ingress"]) };
        let spec = json!({"podSelector": {"matchLabels": selector}, "policyTypes": types, "ingress": ingress, "egress": egress});
        let policy = json!({"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "spec": spec});
        project.add(service, name, policy)?;
        Ok(())
    }
}

fn ports(all: impl IntoIterator<Item = Port>) -> Vec<Value> {
    all.into_iter().map(|(port, protocol)| json!({"port": port, "protocol": protocol})).collect()
}

fn system_pods(label: &str, value: &str) -> Value {
    json!({
        "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": "kube-system"}},
        "podSelector": {"matchLabels": {label: value}},
    })
}
