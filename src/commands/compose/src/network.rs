//! Ports and Services. Compose services reach each other by name on any port,
//! declared or not, so each has a headless Service. Its names resolve to the cluster IP of a second
//! Service, which forwards all ports: a proxy that has looked a name up once must survive an update.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::ops::RangeInclusive;

use barque_api::compose::{ADDRESS_OF, ALL_PORTS, DNS_NAMES, SINGLE};
use barque_api::names::dns_1035_label;
use barque_api::published::{Binding, LOOPBACK, LOOPBACK_PORTS};
use serde_json::{Value, json};

use crate::Error;
use crate::mounts::name_for;
use crate::names::Names;
use crate::node::{INGRESS_WAIVER, Node};
use crate::project::{Project, object_name};

/// The workload behind a Service. Dependents name only the Service, so that a Job's new name does not restart them.
const WORKLOAD: &str = "barque.dev/workload";
/// Ports in one range.
const MAX_RANGE: usize = 1_000;
/// A Service with a cluster IP must name a port. This one is `discard`.
const UNUSED_PORT: u16 = 9;

/// The virtual address of a service.
pub struct Address {
    /// The Service that has it.
    name: String,
    is_single: bool,
}

impl Address {
    /// `None` for a service whose names resolve to its Pods.
    pub fn of(
        project: &Project<'_>,
        names: &BTreeMap<String, Names>,
        service: &str,
        deploy: &Node<'_>,
        is_single: bool,
    ) -> Result<Option<Self>, Error> {
        let mode =
            deploy.get("endpoint_mode").parse("vip or dnsrr", |it| matches!(it, "vip" | "dnsrr").then_some(it))?;
        if mode == Some("dnsrr") {
            return Ok(None);
        }
        let plain = format!("{}-vip", object_name(service));
        let is_taken = project.services()?.iter().any(|(other, _)| object_name(other) == plain)
            || names.values().any(|names| names.services.contains(&plain) || names.listed.contains(&plain));
        let name = if is_taken || !dns_1035_label(&plain).is_empty() { name_for(&plain) } else { plain };
        Ok(Some(Self { name, is_single }))
    }
}

/// One entry of `ports` or `expose`, as written.
struct Mapping<'a> {
    host: &'a str,
    published: &'a str,
    target: &'a str,
    protocol: &'a str,
}

impl<'a> Mapping<'a> {
    fn read(item: &Node<'a>) -> Result<Self, Error> {
        let Some(text) = item.value.as_str() else {
            return Ok(Self {
                host: item.get("host_ip").text()?.unwrap_or_default(),
                published: item.get("published").text()?.unwrap_or_default(),
                target: item.get("target").required()?,
                protocol: item.get("protocol").text()?.unwrap_or("tcp"),
            });
        };
        let (rest, protocol) = text.split_once('/').unwrap_or((text, "tcp"));
        let (rest, target) = rest.rsplit_once(':').unwrap_or(("", rest));
        let (host, published) = rest.rsplit_once(':').unwrap_or(("", rest));
        Ok(Self { host: host.trim_matches(['[', ']']), published, target, protocol })
    }

    fn protocol(&self, item: &Node<'_>) -> Result<&'static str, Error> {
        let known = ["TCP", "UDP", "SCTP"].into_iter().find(|known| known.eq_ignore_ascii_case(self.protocol));
        known.ok_or_else(|| item.error(format!("expected tcp, udp or sctp, found {:?}", self.protocol)))
    }

    /// Its ports with their targets, if they are fixed, at `127.0.0.1` or `::1`, and of a protocol that nodes proxy.
    fn at_loopback(
        &self,
        item: &Node<'_>,
        protocol: &str,
        targets: RangeInclusive<u16>,
    ) -> Option<Vec<(Binding, u16)>> {
        let host = self.host.parse::<IpAddr>().ok().filter(|host| LOOPBACK.contains(host))?;
        let ports =
            range(item, self.published).ok().filter(|ports| targets.len() == 1 || ports.len() == targets.len())?;
        ports.zip(targets).map(|(port, target)| Some((Binding::new(host, port, protocol)?, target))).collect()
    }
}

fn range(item: &Node<'_>, text: &str) -> Result<RangeInclusive<u16>, Error> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    match (first.parse::<u16>(), last.parse::<u16>()) {
        (Ok(first @ 1..), Ok(last)) if first <= last && usize::from(last - first) < MAX_RANGE => Ok(first..=last),
        _ => Err(item.error(format!("expected a port or a range of at most {MAX_RANGE} ports, found {text:?}"))),
    }
}

/// A port and its protocol.
pub type Port = (u16, &'static str);

fn service_ports(targets: impl IntoIterator<Item = (Port, u16)>) -> Vec<Value> {
    let entry = |((port, protocol), target): (Port, u16)| {
        let name = format!("{}-{port}", protocol.to_ascii_lowercase());
        json!({"name": name, "port": port, "protocol": protocol, "targetPort": target})
    };
    targets.into_iter().map(entry).collect()
}

/// The ports of a Compose service.
pub struct Ports {
    /// Each with its port on the host, if it has one.
    container: BTreeMap<Port, Option<u16>>,
    /// Targets by published port.
    published: BTreeMap<Port, u16>,
    /// Those for which the cluster chooses the published port.
    random: BTreeMap<Port, u16>,
    /// Targets by the port that is published only at loopback, and where.
    loopback: BTreeMap<Port, u16>,
    bindings: BTreeSet<Binding>,
}

impl Ports {
    /// A service that `is_closed` publishes none.
    pub fn read(service: &Node<'_>, is_closed: bool, publishes_at_loopback: bool) -> Result<Self, Error> {
        let mut container: BTreeMap<Port, Option<u16>> = BTreeMap::new();
        let (mut published, mut random) = (BTreeMap::new(), BTreeMap::new());
        let (mut loopback, mut bindings) = (BTreeMap::<Port, u16>::new(), BTreeSet::new());
        for item in service.get("expose").items() {
            let mapping = Mapping::read(&item)?;
            let protocol = mapping.protocol(&item)?;
            container.extend(range(&item, mapping.target)?.map(|port| ((port, protocol), None)));
        }
        for item in service.get("ports").items() {
            let mapping = Mapping::read(&item)?;
            let (protocol, targets) = (mapping.protocol(&item)?, range(&item, mapping.target)?);
            let mode = item
                .option("mode")
                .parse("host or ingress", |mode| matches!(mode, "host" | "ingress").then_some(mode))?;
            for target in targets.clone() {
                container.entry((target, protocol)).or_default();
            }
            // A Service's port has one target, whatever the address.
            let agrees = |(at, target): &(Binding, u16)| {
                loopback.get(&(at.address.port(), protocol)).is_none_or(|earlier| earlier == target)
            };
            if is_closed {
                item.skip(
                    "as in Docker, a service whose networks are all internal, or that has none, publishes no port",
                );
            } else if publishes_at_loopback
                && let Some(pairs) = mapping.at_loopback(&item, protocol, targets.clone())
                && pairs.iter().all(agrees)
            {
                loopback.extend(pairs.iter().map(|(at, target)| ((at.address.port(), protocol), *target)));
                bindings.extend(pairs.iter().map(|(at, _)| *at));
            } else if !mapping.host.is_empty()
                && !mapping.host.parse::<IpAddr>().is_ok_and(|host| host.is_unspecified())
            {
                item.skip(format!("publishing would expose it beyond {}; use kubectl port-forward", mapping.host));
            } else if matches!(mapping.published, "" | "0") {
                random.extend(targets.map(|target| ((target, protocol), target)));
            } else {
                let ports = range(&item, mapping.published)?;
                if targets.len() > 1 && ports.len() != targets.len() {
                    return Err(item.error("the two port ranges differ in length"));
                }
                for (port, target) in ports.zip(targets) {
                    let is_of_ingress = matches!((port, protocol), (80 | 443, "TCP"));
                    if is_of_ingress && mode != Some("host") {
                        if service.get(INGRESS_WAIVER).is_waived() {
                            item.warn(format!("{port} is published at a port that the cluster chooses instead"));
                            random.insert((target, protocol), target);
                            continue;
                        }
                        service.log.note_ingress_port();
                    }
                    let is_taken = if mode == Some("host") {
                        container.insert((target, protocol), Some(port)).flatten().is_some_and(|other| other != port)
                    } else {
                        published.insert((port, protocol), target).is_some_and(|other| other != target)
                    };
                    if is_taken {
                        return Err(item.error("conflicts with an earlier entry"));
                    }
                    if is_of_ingress {
                        item.warn("an ingress controller may hold this port; if so, use an Ingress or another port");
                    }
                }
            }
        }
        Ok(Self { container, published, random, loopback, bindings })
    }

    /// The container's `ports`.
    pub fn of_container(&self) -> Vec<Value> {
        let entry = |(&(port, protocol), host): (&Port, &Option<u16>)| json!({"containerPort": port, "protocol": protocol, "hostPort": host});
        self.container.iter().map(entry).collect()
    }

    /// The container's ports that are reached from outside.
    pub fn open(&self) -> BTreeSet<Port> {
        let targets = self.published.iter().chain(&self.random).map(|(port, target)| (*target, port.1));
        targets.chain(self.container.iter().filter(|(_, host)| host.is_some()).map(|(port, _)| *port)).collect()
    }

    /// Adds the Services of a Compose service that runs as `workload`, such as `deployment/web`.
    pub fn add_services(
        self,
        project: &mut Project<'_>,
        name: &str,
        service: &Node<'_>,
        names: &Names,
        address: Option<Address>,
        workload: &str,
    ) -> Result<(), Error> {
        let selector = project.selector(name);
        let ports = service_ports(self.container.keys().map(|port| (*port, port.0)));
        let headless = |mut annotations: Value| {
            if let Some(address) = &address {
                annotations[ADDRESS_OF] = json!(address.name);
                annotations[SINGLE] = json!(address.is_single.then_some("true"));
            }
            let spec = json!({"clusterIP": "None", "selector": selector, "ports": ports});
            json!({"apiVersion": "v1", "kind": "Service", "metadata": {"annotations": annotations}, "spec": spec})
        };
        project.add(service, name, headless(json!({DNS_NAMES: names.listed.join(","), WORKLOAD: workload})))?;
        for alias in &names.services {
            project.add(service, alias, headless(json!({DNS_NAMES: ""})))?;
        }
        if let Some(address) = &address {
            let spec = json!({"selector": selector, "ports": [{"name": "all", "port": UNUSED_PORT}]});
            let metadata = json!({"annotations": {ALL_PORTS: "true"}});
            let object = json!({"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": spec});
            project.add(service, &address.name, object)?;
        }
        if !self.loopback.is_empty() {
            // Only a cluster IP, so that no version publishes it more widely.
            let bindings: Vec<String> = self.bindings.iter().map(Binding::to_string).collect();
            let metadata = json!({"annotations": {LOOPBACK_PORTS: bindings.join(",")}});
            let spec = json!({"selector": selector, "ports": service_ports(self.loopback)});
            let object = json!({"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": spec});
            project.add(service, &format!("{name}-loopback"), object)?;
        }
        let outside = [("published", "LoadBalancer", self.published), ("nodeport", "NodePort", self.random)];
        for (suffix, kind, targets) in outside {
            if !targets.is_empty() {
                let spec = json!({"type": kind, "selector": selector, "ports": service_ports(targets)});
                let object = json!({"apiVersion": "v1", "kind": "Service", "spec": spec});
                project.add(service, &format!("{name}-{suffix}"), object)?;
            }
        }
        Ok(())
    }
}

/// Stands for the machine's address in `extra_hosts`.
pub const GATEWAY: &str = "host-gateway";

/// Each name in `extra_hosts`, with its address and its entry.
pub fn host_entries<'a>(hosts: &Node<'a>) -> Result<Vec<(&'a str, &'a str, Node<'a>)>, Error> {
    let mut pairs = Vec::new();
    if hosts.value.is_object() {
        for (host, addresses) in hosts.entries()? {
            for item in addresses.items() {
                pairs.push((host, item.required()?, item));
            }
        }
    } else {
        for item in hosts.items() {
            let (host, address) =
                item.required()?.split_once(['=', ':']).ok_or_else(|| item.error("expected HOST=IP"))?;
            pairs.push((host, address, item));
        }
    }
    Ok(pairs.into_iter().map(|(host, address, item)| (host, address.trim_matches(['[', ']']), item)).collect())
}

/// `extra_hosts` as `hostAliases`. A caller that `reads_gateway` accounts for those entries itself.
pub fn host_aliases(hosts: &Node<'_>, reads_gateway: bool) -> Result<Vec<Value>, Error> {
    let mut names: BTreeMap<IpAddr, Vec<&str>> = BTreeMap::new();
    for (host, address, item) in host_entries(hosts)? {
        match address.parse() {
            Ok(address) => names.entry(address).or_default().push(host),
            Err(_) if reads_gateway && address == GATEWAY => {}
            Err(_) => item.skip(format!("{address:?} is not an IP address")),
        }
    }
    Ok(names.into_iter().map(|(address, names)| json!({"ip": address.to_string(), "hostnames": names})).collect())
}
