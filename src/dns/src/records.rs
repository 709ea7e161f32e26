//! The records of a zone, by the Kubernetes DNS specification and, where that is
//! silent, by CoreDNS's `kubernetes` plugin. Pure.

use std::collections::{HashMap, HashSet};
use std::net::IpAddr;
use std::sync::OnceLock;

use hickory_proto::rr::rdata::{CNAME, NS, PTR, SOA, SRV, TXT};
use hickory_proto::rr::{Name, RData, Record, RecordType};

use crate::zone::{Port, Service, Zone};

/// TTL of records and of negative answers.
const TTL_SECONDS: u32 = 5;
/// The version of the specification that is implemented.
const SCHEMA_VERSION: &str = "1.1.0";

/// What the zone says about a name and a record type.
#[derive(Debug, PartialEq)]
pub enum Lookup {
    /// The name is outside the zone.
    Forward,
    /// The name does not exist.
    NxDomain,
    /// The name exists. No answers means NODATA.
    Found {
        /// Records of the type, or a CNAME.
        answers: Vec<Record>,
        /// The addresses of SRV and NS targets.
        additionals: Vec<Record>,
    },
}

/// A zone that is ready for look-ups.
#[derive(Debug)]
pub struct Records {
    zone: Zone,
    /// Names by address, relative to the domain. Built on first use: most
    /// versions of a zone never see a reverse look-up.
    reverse: OnceLock<HashMap<IpAddr, Vec<(Rank, String)>>>,
}

/// The order of an address's PTR records. `getnameinfo` returns only the first.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    ClusterIp,
    Hostname,
    HeadlessEndpoint,
    OtherEndpoint,
}

/// One address behind a name below a Service.
struct Target<'a> {
    /// The endpoint's label; `None` for a cluster IP.
    label: Option<String>,
    address: IpAddr,
    ports: Vec<&'a Port>,
}

/// The data at a name; it may hold more types than were asked for.
#[derive(Default)]
struct Node {
    data: Vec<RData>,
    additionals: Vec<Record>,
}

impl Node {
    fn of(data: impl IntoIterator<Item = RData>) -> Self {
        Self { data: data.into_iter().collect(), additionals: Vec::new() }
    }
}

impl Records {
    /// Unless the zone has a Service `kube-dns` in `kube-system`, that name is
    /// given to this server: many charts configure it as their resolver.
    pub fn new(mut zone: Zone) -> Self {
        let port = |name: &str, protocol: &str| Port { name: name.into(), protocol: protocol.into(), number: 53 };
        let ports = vec![port("dns", "udp"), port("dns-tcp", "tcp")];
        let own = Service { addresses: vec![zone.server], ports, ..Service::default() };
        zone.namespaces.entry("kube-system".into()).or_default().entry("kube-dns".into()).or_insert(own);
        Self { zone, reverse: OnceLock::new() }
    }

    /// Looks a name up, ignoring case. CNAMEs are not followed.
    pub fn lookup(&self, name: &Name, kind: RecordType) -> Lookup {
        let node = if let Some(labels) = self.labels(name) {
            let labels: Vec<&str> = labels.iter().map(String::as_str).collect();
            let Some(node) = self.node(&labels, kind) else { return Lookup::NxDomain };
            node
        } else {
            let Some(node) = self.pointers(name) else { return Lookup::Forward };
            node
        };
        let wanted = |data: &RData| kind == RecordType::ANY || [kind, RecordType::CNAME].contains(&data.record_type());
        let answers = node.data.into_iter().filter(wanted).map(|data| record(name.clone(), data)).collect();
        Lookup::Found { answers, additionals: node.additionals }
    }

    /// The SOA record for a negative answer about `name`; clients cache by it (RFC 2308).
    pub(crate) fn authority(&self, name: &Name) -> Option<Record> {
        // The only other zones are in-addr.arpa and ip6.arpa.
        let apex = if self.labels(name).is_some() { absolute(&self.zone.domain)? } else { name.trim_to(2) };
        Some(record(apex, self.soa()?))
    }

    /// The labels of a name below the domain, from the right.
    fn labels(&self, name: &Name) -> Option<Vec<String>> {
        let mut labels = name.iter().rev().map(|label| String::from_utf8_lossy(label).to_ascii_lowercase());
        let inside = self.zone.domain.rsplit('.').all(|part| labels.next().as_deref() == Some(part));
        inside.then(|| labels.collect())
    }

    fn name(&self, relative: &str) -> Option<Name> {
        absolute(&format!("{relative}.{}", self.zone.domain))
    }

    fn soa(&self) -> Option<RData> {
        let (primary, mailbox) = (self.name("ns.dns")?, self.name("hostmaster")?);
        let (refresh, retry, expire) = (7_200, 1_800, 86_400);
        Some(RData::SOA(SOA::new(primary, mailbox, self.zone.serial, refresh, retry, expire, TTL_SECONDS)))
    }

    fn node(&self, labels: &[&str], kind: RecordType) -> Option<Node> {
        match *labels {
            [] => {
                let server = self.name("ns.dns")?;
                let mut node = Node::of([self.soa()?, RData::NS(NS(server.clone()))]);
                if kind == RecordType::NS {
                    node.additionals.push(record(server, self.zone.server.into()));
                }
                Some(node)
            }
            ["svc" | "pod" | "dns"] | ["pod", _] => Some(Node::default()),
            ["dns", "ns"] => Some(Node::of([self.zone.server.into()])),
            ["dns-version"] => {
                Some(Node::of([RData::TXT(TXT::try_new(std::iter::once(SCHEMA_VERSION.as_bytes())).ok()?)]))
            }
            // As CoreDNS's `pods insecure`: a node does not know the Pods of the others.
            ["pod", _, dashed] => {
                let address = [".", ":"].iter().find_map(|it| dashed.replace('-', it).parse::<IpAddr>().ok())?;
                Some(Node::of([address.into()]))
            }
            ["svc", namespace] => self.zone.namespaces.contains_key(namespace).then(Node::default),
            ["svc", namespace, name, ref below @ ..] => {
                let service = self.zone.namespaces.get(namespace)?.get(name)?;
                self.service_node(service, &format!("{name}.{namespace}.svc"), below, kind)
            }
            _ => None,
        }
    }

    fn service_node(&self, service: &Service, name: &str, below: &[&str], kind: RecordType) -> Option<Node> {
        if let Some(external) = &service.external_name {
            let alias = RData::CNAME(CNAME(absolute(external)?));
            return below.is_empty().then(|| Node::of([alias]));
        }
        let targets = match *below {
            [] => targets(service),
            [protocol] if protocol.starts_with('_') => {
                let mut ports = targets(service).into_iter().flat_map(|target| target.ports);
                return ports
                    .any(|port| !port.name.is_empty() && matches(protocol, &port.protocol))
                    .then(Node::default);
            }
            [host] => endpoints(service).filter(|target| target.label.as_deref() == Some(host)).collect(),
            [protocol, port] => {
                let mut targets = targets(service);
                targets.retain_mut(|target| {
                    target.ports.retain(|it| matches(port, &it.name) && matches(protocol, &it.protocol));
                    !target.ports.is_empty()
                });
                targets
            }
            _ => return None,
        };
        if targets.is_empty() {
            return None;
        }
        if kind == RecordType::SRV {
            return Some(self.srv_node(name, &targets));
        }
        // An endpoint can be in several slices at once.
        let mut seen = HashSet::new();
        Some(Node::of(targets.iter().map(|it| it.address).filter(|address| seen.insert(*address)).map(RData::from)))
    }

    fn srv_node(&self, service: &str, targets: &[Target<'_>]) -> Node {
        let mut node = Node::default();
        let (mut seen_ports, mut seen_addresses) = (HashSet::new(), HashSet::new());
        for Target { label, address, ports } in targets.iter().filter(|target| !target.ports.is_empty()) {
            let host = label.as_ref().map_or_else(|| service.to_owned(), |label| format!("{label}.{service}"));
            let Some(host) = self.name(&host) else { continue };
            for port in ports.iter().filter(|port| seen_ports.insert((label, port.number))) {
                node.data.push(RData::SRV(SRV::new(0, 100, port.number, host.clone())));
            }
            if seen_addresses.insert((label, address)) {
                node.additionals.push(record(host, RData::from(*address)));
            }
        }
        node
    }

    fn pointers(&self, name: &Name) -> Option<Node> {
        let network = name.parse_arpa_name().ok().filter(|it| it.prefix_len() == it.max_prefix_len())?;
        let names = self.reverse.get_or_init(|| reverse_index(&self.zone)).get(&network.addr())?;
        Some(Node::of(names.iter().filter_map(|(_, name)| Some(RData::PTR(PTR(self.name(name)?))))))
    }
}

/// Whether an SRV label names a port or protocol. The underscore is optional, as in CoreDNS.
fn matches(label: &str, name: &str) -> bool {
    !name.is_empty() && label.strip_prefix('_').unwrap_or(label) == name
}

/// A Service's cluster IPs, or its endpoints if it is headless.
fn targets(service: &Service) -> Vec<Target<'_>> {
    if service.addresses.is_empty() {
        return endpoints(service).collect();
    }
    let addresses = service.addresses.iter();
    addresses.map(|&address| Target { label: None, address, ports: service.ports.iter().collect() }).collect()
}

fn endpoints(service: &Service) -> impl Iterator<Item = Target<'_>> {
    service.slices.iter().flat_map(|slice| {
        slice.endpoints.iter().map(move |endpoint| Target {
            label: Some(endpoint.label()),
            address: endpoint.address,
            ports: slice.ports.iter().collect(),
        })
    })
}

fn reverse_index(zone: &Zone) -> HashMap<IpAddr, Vec<(Rank, String)>> {
    let mut index: HashMap<IpAddr, Vec<(Rank, String)>> = HashMap::new();
    for (namespace, services) in &zone.namespaces {
        for (name, service) in services.iter().filter(|(_, service)| service.external_name.is_none()) {
            let name = format!("{name}.{namespace}.svc");
            for address in &service.addresses {
                index.entry(*address).or_default().push((Rank::ClusterIp, name.clone()));
            }
            for endpoint in service.slices.iter().flat_map(|slice| &slice.endpoints) {
                let rank = match endpoint.hostname {
                    Some(_) => Rank::Hostname,
                    None if service.addresses.is_empty() => Rank::HeadlessEndpoint,
                    None => Rank::OtherEndpoint,
                };
                index.entry(endpoint.address).or_default().push((rank, format!("{}.{name}", endpoint.label())));
            }
        }
    }
    for names in index.values_mut() {
        names.sort();
        names.dedup();
    }
    index
}

fn record(name: Name, data: RData) -> Record {
    Record::from_rdata(name, TTL_SECONDS, data)
}

fn absolute(name: &str) -> Option<Name> {
    Name::from_ascii(format!("{}.", name.trim_end_matches('.'))).ok()
}
