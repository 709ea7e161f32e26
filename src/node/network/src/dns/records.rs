//! The records of a zone, by the Kubernetes DNS specification and, where that is
//! silent, by CoreDNS's `kubernetes` plugin. Pure.

use std::collections::{HashMap, HashSet};
use std::net::IpAddr;
use std::sync::OnceLock;

use hickory_proto::rr::rdata::{CNAME, NS, PTR, SOA, SRV, TXT};
use hickory_proto::rr::{Name, RData, Record, RecordType};

use crate::dns::zone::{Endpoint, Port, Service, Zone};

/// TTL of records and of negative answers.
const TTL_SECONDS: u32 = 5;
/// The version of the specification that is implemented.
const SCHEMA_VERSION: &str = "1.1.0";
/// Records in one section. A 64 KiB message holds fewer, so a cut answer is always marked as truncated.
const MAX_RECORDS: usize = 4_096;
/// Pairs of host and port that an SRV query examines, counting those that several slices repeat.
const MAX_SRV_CANDIDATES: usize = 16 * MAX_RECORDS;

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

/// The addresses behind a name that have the same ports: a slice's, or the cluster IPs.
struct Group<'a> {
    /// A cluster IP has no endpoint.
    targets: Vec<(IpAddr, Option<&'a Endpoint>)>,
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
        Self { data: data.into_iter().take(MAX_RECORDS).collect(), additionals: Vec::new() }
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
            ["pod", _, dashed] => Some(Node::of([undash(dashed)?.into()])),
            ["svc", namespace] => self.zone.namespaces.contains_key(namespace).then(Node::default),
            ["svc", namespace, name, ref below @ ..] => {
                let services = self.zone.namespaces.get(namespace)?;
                let find = |name: &str, below: &[&str]| {
                    self.service_node(services.get(name)?, &format!("{name}.{namespace}.svc"), below, kind)
                };
                // An alias may have dots, unlike a Service's name. It never hides a Service's own records.
                find(name, below)
                    .or_else(|| find(&labels[2..].iter().rev().copied().collect::<Vec<_>>().join("."), &[]))
            }
            _ => None,
        }
    }

    fn service_node(&self, service: &Service, name: &str, below: &[&str], kind: RecordType) -> Option<Node> {
        if let Some(external) = &service.external_name {
            let alias = RData::CNAME(CNAME(absolute(external)?));
            return below.is_empty().then(|| Node::of([alias]));
        }
        let groups = match *below {
            [] => groups(service),
            [protocol] if protocol.starts_with('_') => {
                let mut ports = groups(service).into_iter().flat_map(|group| group.ports);
                return ports
                    .any(|port| !port.name.is_empty() && matches(protocol, &port.protocol))
                    .then(Node::default);
            }
            [host] => {
                // Parsed once, so that not every endpoint's label has to be formatted.
                let address = undash(host);
                slices(service, |endpoint| match &endpoint.hostname {
                    Some(hostname) => hostname == host,
                    None => Some(endpoint.address) == address && endpoint.label() == host,
                })
            }
            [protocol, port] => {
                let mut groups = groups(service);
                groups.retain_mut(|group| {
                    group.ports.retain(|it| matches(port, &it.name) && matches(protocol, &it.protocol));
                    !group.ports.is_empty()
                });
                groups
            }
            _ => return None,
        };
        if groups.is_empty() {
            return None;
        }
        if kind == RecordType::SRV {
            return Some(self.srv_node(name, &groups));
        }
        // Filtered before the limit applies, so that one address family cannot displace the other.
        let wanted = |address: &IpAddr| match kind {
            RecordType::A => address.is_ipv4(),
            RecordType::AAAA => address.is_ipv6(),
            _ => kind == RecordType::ANY,
        };
        let addresses = groups.iter().flat_map(|group| &group.targets).map(|(address, _)| *address).filter(wanted);
        // An endpoint can be in several slices at once.
        let mut seen = HashSet::new();
        Some(Node::of(addresses.filter(|address| seen.insert(*address)).map(RData::from)))
    }

    fn srv_node(&self, service: &str, groups: &[Group<'_>]) -> Node {
        let mut node = Node::default();
        let (mut seen_ports, mut seen_addresses) = (HashSet::new(), HashSet::new());
        let mut candidates = 0;
        for group in groups.iter().filter(|group| !group.ports.is_empty()) {
            let (mut seen_numbers, mut seen_labels) = (HashSet::new(), HashSet::new());
            let numbers = group.ports.iter().map(|port| port.number);
            let numbers: Vec<u16> = numbers.filter(|number| seen_numbers.insert(*number)).take(MAX_RECORDS).collect();
            for &(address, endpoint) in &group.targets {
                if node.data.len() >= MAX_RECORDS || candidates >= MAX_SRV_CANDIDATES {
                    return node;
                }
                candidates += 1;
                let label = endpoint.map(Endpoint::label);
                let host = label.as_ref().map_or_else(|| service.to_owned(), |label| format!("{label}.{service}"));
                let Some(host) = self.name(&host) else { continue };
                if seen_labels.insert(label.clone()) {
                    candidates += numbers.len();
                    let room = MAX_RECORDS - node.data.len();
                    let new = numbers.iter().copied().filter(|number| seen_ports.insert((label.clone(), *number)));
                    node.data.extend(new.take(room).map(|number| RData::SRV(SRV::new(0, 100, number, host.clone()))));
                }
                if node.additionals.len() < MAX_RECORDS && seen_addresses.insert((label, address)) {
                    node.additionals.push(record(host, RData::from(address)));
                }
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
fn groups(service: &Service) -> Vec<Group<'_>> {
    if service.addresses.is_empty() {
        return slices(service, |_| true);
    }
    let targets = service.addresses.iter().map(|&address| (address, None)).collect();
    vec![Group { targets, ports: service.ports.iter().collect() }]
}

/// The wanted endpoints of each slice that has any.
fn slices(service: &Service, wanted: impl Fn(&Endpoint) -> bool) -> Vec<Group<'_>> {
    let groups = service.slices.iter().filter_map(|slice| {
        let targets: Vec<_> = slice.endpoints.iter().filter(|it| wanted(it)).map(|it| (it.address, Some(it))).collect();
        (!targets.is_empty()).then(|| Group { targets, ports: slice.ports.iter().collect() })
    });
    groups.collect()
}

/// The address in a label such as `10-244-0-5`.
fn undash(label: &str) -> Option<IpAddr> {
    [".", ":"].iter().find_map(|separator| label.replace('-', separator).parse().ok())
}

fn reverse_index(zone: &Zone) -> HashMap<IpAddr, Vec<(Rank, String)>> {
    let mut index: HashMap<IpAddr, Vec<(Rank, String)>> = HashMap::new();
    for (namespace, services) in &zone.namespaces {
        // A name with a dot is an alias.
        for (name, service) in services.iter().filter(|(name, it)| it.external_name.is_none() && !name.contains('.')) {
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

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;
    use crate::dns::zone::Slice;

    /// A headless Service with 20,000 ports, 30,000 IPv4 endpoints and then an IPv6 one.
    fn huge(hostname: Option<&str>, highest_port: u16) -> Service {
        let port = |n: u16| Port { name: format!("p{n}"), protocol: "tcp".into(), number: n.min(highest_port) };
        let addresses = (0..30_000).map(|n| IpAddr::V4(Ipv4Addr::from_bits(n))).chain(undash("fd00--1"));
        let endpoints = addresses.map(|address| Endpoint { address, hostname: hostname.map(str::to_owned) }).collect();
        Service { slices: vec![Slice { ports: (1..=20_000).map(port).collect(), endpoints }], ..Service::default() }
    }

    #[test]
    fn answers_about_huge_slices_are_bounded() {
        let services = [("wide".to_owned(), huge(None, u16::MAX)), ("same".to_owned(), huge(Some("h"), 2))];
        let namespaces = [("ns".to_owned(), services.into())].into();
        let records =
            Records::new(Zone { domain: "test".into(), server: Ipv4Addr::LOCALHOST.into(), serial: 0, namespaces });
        for (name, kind, expected) in [
            ("wide", RecordType::A, (MAX_RECORDS, 0)),
            ("wide", RecordType::AAAA, (1, 0)),
            ("wide", RecordType::SRV, (MAX_RECORDS, 1)),
            ("_p20000._tcp.wide", RecordType::SRV, (MAX_RECORDS, MAX_RECORDS)),
            ("_tcp.wide", RecordType::SRV, (0, 0)),
            ("fd00--1.wide", RecordType::AAAA, (1, 0)),
            ("h.same", RecordType::SRV, (2, MAX_RECORDS)),
        ] {
            let lookup = records.lookup(&absolute(&format!("{name}.ns.svc.test")).unwrap(), kind);
            let Lookup::Found { answers, additionals } = lookup else { panic!("{name} does not exist") };
            assert_eq!((answers.len(), additionals.len()), expected, "{name} {kind}");
        }
    }
}
