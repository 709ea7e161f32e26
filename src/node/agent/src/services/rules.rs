//! The Service rules of a node on a Docker network, as one program for `nft`. The
//! rules themselves are those of [`barque_network::rules`].

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV4};

use barque_network::rules::base::{self, Base};
use barque_network::rules::{self, Owner, Ruleset};
use barque_network::services::Services;

/// The node's part in its rules.
#[derive(Debug, Clone)]
pub struct Site {
    /// Name of the table.
    pub table: String,
    /// Name of the node.
    pub node: String,
    /// Its zone, if its agent knows one.
    pub zone: Option<String>,
    /// What connects its Pods with the host, if that is a bridge.
    pub bridge: Option<String>,
    /// Answers of Pods to their neighbours do not pass the host's rules, so
    /// the host must be the sender of what goes from one to another.
    pub masquerade_all: bool,
    /// Where Pods ask for names, and where they are answered.
    pub names: (Ipv4Addr, SocketAddrV4),
}

impl From<&Site> for rules::Site {
    fn from(site: &Site) -> Self {
        Self { node: site.node.clone(), zone: site.zone.clone(), bridge: site.bridge.clone(), dns: site.names }
    }
}

/// The chains and sets that a program for `nft`, or its list of a table,
/// names: `chain NAME` and `set NAME`.
pub fn parts(text: &str) -> BTreeSet<&str> {
    let lines = text.lines().filter_map(|line| line.trim().strip_suffix('{')).map(str::trim);
    lines.filter(|line| line.starts_with("chain ") || line.starts_with("set ")).collect()
}

/// The way of packets to Services.
#[derive(Debug, Default, PartialEq)]
pub struct Rules {
    /// A program for `nft` that replaces the table.
    pub program: String,
    /// The IPv4 endpoints of each UDP destination; `None` stands for all addresses
    /// of the host.
    pub datagrams: BTreeMap<(Option<Ipv4Addr>, u16), BTreeSet<SocketAddrV4>>,
}

/// The rules for these Services.
pub fn rules(site: &Site, services: &Services) -> Rules {
    let (node, mut ruleset) = (site.into(), Ruleset::default());
    ruleset
        .put(Owner::Base, base::fragment(&node, &Base { masquerade_bridge: site.masquerade_all, ..Base::default() }));
    for offer in services.iter() {
        let name = (offer.namespace().to_owned(), offer.name().to_owned());
        ruleset.put(Owner::Service(name.into()), rules::services::fragment(&node, &[], offer));
    }
    let datagrams = ruleset.udp().into_iter().filter_map(|((address, port), targets)| {
        let address = match address {
            Some(IpAddr::V6(_)) => return None,
            Some(IpAddr::V4(address)) => Some(address),
            None => None,
        };
        let targets = targets.into_iter().filter_map(|it| if let SocketAddr::V4(it) = it { Some(it) } else { None });
        Some(((address, port), targets.collect()))
    });
    Rules { program: ruleset.replacement(&site.table), datagrams: datagrams.collect() }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::services::testing::services;

    fn site() -> Site {
        Site {
            table: "barque-c-n1".into(),
            node: "n1".into(),
            zone: Some("east".into()),
            bridge: Some("docker0".into()),
            masquerade_all: false,
            names: ("169.254.32.1".parse().unwrap(), "172.17.0.1:5353".parse().unwrap()),
        }
    }

    #[test]
    fn the_table_of_a_cluster() {
        let ports = json!([{"name": "", "port": 8080}]);
        let all = services(json!([
            {"name": "one", "spec": {"clusterIP": "10.96.0.1", "ports": [{"port": 80}]},
             "endpoints": [{"addresses": ["172.17.0.2"]}], "ports": ports},
            {"name": "two", "spec": {"clusterIP": "10.96.0.2", "type": "NodePort", "externalIPs": ["192.0.2.9"],
                "ports": [{"port": 80, "nodePort": 30080}, {"name": "other", "port": 81}]},
             "endpoints": [{"addresses": ["172.17.0.3"]}, {"addresses": ["172.17.0.2"]},
                {"addresses": ["172.17.0.4"], "conditions": {"ready": false, "serving": true, "terminating": true}}],
             "ports": ports},
            {"name": "here", "spec": {"clusterIP": "10.96.0.3", "sessionAffinity": "ClientIP",
                "sessionAffinityConfig": {"clientIP": {"timeoutSeconds": 10}},
                "internalTrafficPolicy": "Local", "externalTrafficPolicy": "Local",
                "ports": [{"port": 53, "protocol": "UDP", "nodePort": 30053}]},
             "endpoints": [{"addresses": ["172.17.0.5"], "nodeName": "n1"}, {"addresses": ["172.17.0.6"], "nodeName": "n2"},
                {"addresses": ["172.17.0.7"], "nodeName": "n1"}],
             "ports": [{"name": "", "port": 53, "protocol": "UDP"}]},
            {"name": "headless", "spec": {"clusterIP": "None", "ports": [{"port": 80}]},
             "endpoints": [{"addresses": ["172.17.0.2"]}], "ports": ports},
            {"name": "last", "spec": {"clusterIP": "10.96.0.4", "ports": [{"port": 80}]},
             "endpoints": [{"addresses": ["172.17.0.8"], "conditions": {"ready": false, "serving": true, "terminating": true}}],
             "ports": ports},
            {"name": "other", "labels": {"service.kubernetes.io/service-proxy-name": "x"},
             "spec": {"clusterIP": "10.96.0.5", "ports": [{"port": 80}]}},
            {"name": "nobody", "labels": {"service.kubernetes.io/headless": ""},
             "spec": {"clusterIP": "10.96.0.6", "ports": [{"port": 80}]}},
        ]));
        let Rules { program, datagrams } = rules(&site(), &all);
        assert_eq!(program, include_str!("rules.nft"));
        let parts = parts(&program);
        assert!(
            parts.contains("chain nat-postrouting") && parts.contains("set affinity/ns/here/udp-53/172.17.0.5-53"),
            "{parts:?}"
        );
        let shown: Vec<_> = datagrams.iter().map(|((ip, port), to)| (ip.map(|ip| ip.to_string()), *port, to)).collect();
        let at = |ip: &&str| format!("{ip}:53").parse().unwrap();
        let here: BTreeSet<SocketAddrV4> = ["172.17.0.5", "172.17.0.7"].iter().map(at).collect();
        let all: BTreeSet<SocketAddrV4> = ["172.17.0.5", "172.17.0.6", "172.17.0.7"].iter().map(at).collect();
        let names = BTreeSet::from([site().names.1]);
        let service = |ip: &str| Some(ip.to_owned());
        assert_eq!(
            shown,
            [(None, 30053, &all), (service("10.96.0.3"), 53, &here), (service("169.254.32.1"), 53, &names)]
        );
    }

    #[test]
    fn endpoints_meant_for_the_node_or_its_zone_are_preferred() {
        let chosen = |hints: [Value; 3], local: Option<&str>| -> Vec<u8> {
            // What is not ready need not say for whom it is meant.
            let mut endpoints = vec![json!({"addresses": ["10.0.0.9"], "conditions": {"ready": false}})];
            endpoints.extend((1..).zip(hints).map(|(n, hints)| {
                let address = format!("10.0.0.{n}");
                json!({"addresses": [address], "nodeName": "n1", "hints": hints})
            }));
            let all = services(json!([
                {"name": "web", "endpoints": endpoints, "ports": [{"name": "", "port": 80, "protocol": "UDP"}],
                 "spec": {"clusterIP": "10.96.0.1", "internalTrafficPolicy": local.map(|_| "Local"),
                    "ports": [{"port": 80, "protocol": "UDP"}]}},
            ]));
            rules(&site(), &all).datagrams[&(Some([10, 96, 0, 1].into()), 80)]
                .iter()
                .map(|to| to.ip().octets()[3])
                .collect()
        };
        let zone = |zone: &str| json!({"forZones": [{"name": zone}]});
        let both = |node: &str, zone: &str| json!({"forNodes": [{"name": node}], "forZones": [{"name": zone}]});
        assert_eq!(chosen([zone("east"), zone("west"), zone("east")], None), [1, 3]);
        assert_eq!(chosen([zone("west"), zone("west"), zone("north")], None), [1, 2, 3], "none is meant for here");
        assert_eq!(chosen([zone("east"), zone("west"), Value::Null], None), [1, 2, 3], "one does not say");
        assert_eq!(chosen([both("n2", "east"), both("n1", "east"), both("n3", "west")], None), [2]);
        assert_eq!(chosen([both("n2", "east"), both("n2", "west"), both("n3", "west")], None), [1], "the zone is next");
        assert_eq!(chosen([both("n1", "east"), zone("west"), zone("east")], None), [1, 3], "one names no node");
        assert_eq!(chosen([zone("east"), zone("west"), zone("east")], Some("n1")), [1, 2, 3], "a policy counts alone");
    }
}
