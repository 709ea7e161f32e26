//! Services, policies and listeners in; rules, proxied ports and gaps out.

use barque_model::load_balancer::CONDITION;
use barque_model::published::LOOPBACK_PORTS;
use barque_model::typed::from_value;
use rtnetlink::packet_route::address::AddressAttribute;
use serde_json::{Value, json};

use super::*;
use crate::balancer::{NODE_ADDRESSES, node_addresses_message};
use crate::host::listeners::Report;
use crate::rules::{Ruleset, Site};
use crate::services::SERVICE_NAME;

const EVERYWHERE: [&str; 2] = ["127.0.0.1:80", "[::]:80"];
const ONLY_LOOPBACK: [&str; 2] = ["127.0.0.1:80", "[::1]:80"];

/// A load balancer for the port 80 at one address, with a port 81 that it was refused.
fn balancer(address: &str, withdrawn: &[IpAddr]) -> Value {
    let ports = json!([{"port": 80, "protocol": "TCP"}, {"port": 81, "protocol": "TCP", "error": "PortInUse"}]);
    let condition = json!({
        "type": CONDITION, "status": "True", "reason": NODE_ADDRESSES, "message": node_addresses_message(withdrawn),
        "lastTransitionTime": "2026-01-01T00:00:00Z",
    });
    json!({
        "metadata": {"namespace": "ns", "name": "web", "creationTimestamp": "2026-01-02T00:00:00Z"},
        "spec": {"clusterIP": "10.96.0.1", "selector": {"app": "web"},
                 "ports": [{"port": 80, "targetPort": 8080}, {"name": "b", "port": 81}]},
        "status": {"conditions": [condition], "loadBalancer": {"ingress": [{"ip": address, "ports": ports}]}},
    })
}

fn own() -> Value {
    balancer("192.0.2.1", &[])
}

/// The rules, the proxy's ports and the gaps, on the node 192.0.2.1 with one Pod of `ns/web`.
fn check(services: &[Value], ingress: Value, listeners: &[Listener]) -> (String, Vec<String>, Vec<String>) {
    let slice = json!({
        "metadata": {"namespace": "ns", "labels": {SERVICE_NAME: "web"}}, "addressType": "IPv4",
        "endpoints": [{"addresses": ["10.244.0.2"]}], "ports": [{"port": 8080}],
    });
    let services = services.iter().map(|service| Arc::new(from_value(service.clone()).unwrap()));
    let pod = json!({"metadata": {"namespace": "ns", "labels": {"app": "web"}}, "spec": {"containers": []}});
    let policy = json!({"namespace": "ns", "name": "p", "podSelector": {}, "ingress": ingress});
    let dns = ([169, 254, 32, 1].into(), "169.254.32.1:5353".parse().unwrap());
    let plan = plan(&Facts {
        site: &Site { node: "a".into(), zone: None, bridge: None, dns },
        own: &[IpAddr::from([192, 0, 2, 1])],
        limits_clients: false,
        services: &Services::new(services, std::iter::once(Arc::new(from_value(slice).unwrap()))),
        inputs: &Inputs {
            policies: vec![Arc::new(serde_json::from_value(policy).unwrap())],
            pods: [("uid".to_owned(), Arc::new(from_value(pod).unwrap()))].into(),
            ..Inputs::default()
        },
        dead: &DeadPeers::default(),
        listeners: Some(listeners),
    });
    let mut ruleset = Ruleset::default();
    ruleset.put(owner(), plan.rules);
    (ruleset.update("t"), plan.forwards.keys().map(Binding::to_string).collect(), plan.gaps.into_iter().collect())
}

#[test]
fn only_a_port_that_is_granted_here_is_served() {
    for service in [own(), balancer("192.0.2.2", &[[192, 0, 2, 1].into()])] {
        let (rules, proxied, _) = check(&[service], Value::Null, &[]);
        assert!(rules.contains("t ports/ip {\n  tcp . 80 comment") && !rules.contains("tcp . 81"), "{rules}");
        assert_eq!(proxied, EVERYWHERE);
    }
    let (rules, proxied, _) = check(&[balancer("192.0.2.2", &[])], Value::Null, &[]);
    assert!(rules.is_empty() && proxied.is_empty(), "{rules}");
}

#[test]
fn the_proxy_bypasses_no_restriction() {
    for (field, value, rule) in [
        ("loadBalancerSourceRanges", json!(["10.1.0.0/16"]), "ip saddr 10.1.0.0/16"),
        ("externalTrafficPolicy", json!("Local"), "goto external-local/"),
    ] {
        let mut service = own();
        service["spec"][field] = value;
        let (rules, proxied, _) = check(&[service], Value::Null, &[]);
        assert!(rules.contains(rule), "{rules}");
        assert_eq!(proxied, ONLY_LOOPBACK, "{field}");
    }
    for (ingress, expected) in [
        (json!([]), ONLY_LOOPBACK),
        (json!([{"anyPort": true, "pods": ["10.244.0.9"]}]), ONLY_LOOPBACK),
        (json!([{"anyPeer": true, "ports": [["TCP", 80, 80]]}]), ONLY_LOOPBACK),
        (json!([{"anyPeer": true, "ports": [["TCP", 8080, 8080]]}]), EVERYWHERE),
    ] {
        assert_eq!(check(&[own()], ingress.clone(), &[]).1, expected, "{ingress}");
    }
}

#[test]
fn another_program_keeps_what_it_has_bound() {
    let beside = |address: &str| {
        check(&[own()], Value::Null, Report::from_message(&format!("tcp {address} 80 unknown")).listeners())
    };
    let (rules, _, gaps) = beside("198.51.100.1");
    assert!(rules.contains("198.51.100.1 . tcp . 80 : accept"), "{rules}");
    assert_eq!(gaps, ["198.51.100.1:80/tcp: another program has it"]);
    assert_eq!(["0.0.0.0", "::", "127.0.0.1"].map(|address| beside(address).0.is_empty()), [true, true, false]);
    assert!(beside("127.0.0.1").1.is_empty(), "clients of localhost try ::1 first");

    let stopped =
        |entry: &str| check(&[own()], Value::Null, Report::from_message(&format!("{entry} @4000000000")).listeners());
    assert!(stopped("tcp 127.0.0.1 80 process nginx").1.is_empty(), "it may be restarting");
    let (rules, proxied, gaps) = stopped("tcp 0.0.0.0 80 container proxy-1 blog");
    assert!(!rules.is_empty() && proxied == EVERYWHERE && gaps.is_empty(), "the leader has replaced it: {gaps:?}");
}

#[test]
fn a_loopback_port_has_no_rule_and_stays_with_the_older_service() {
    let database = |name: &str, created: &str| {
        let annotations = json!({LOOPBACK_PORTS: "127.0.0.1:5432,127.0.0.1:22"});
        json!({
            "metadata": {"namespace": name, "name": "db", "creationTimestamp": created, "annotations": annotations},
            "spec": {"clusterIP": "10.96.0.2", "ports": [{"port": 5432}]},
        })
    };
    let both = [database("a", "2026-01-02T00:00:00Z"), database("b", "2026-01-01T00:00:00Z")];
    let (rules, proxied, gaps) = check(&both, Value::Null, &[]);
    assert!(rules.is_empty(), "{rules}");
    assert_eq!(proxied, ["127.0.0.1:5432"]);
    assert_eq!(gaps, ["127.0.0.1:5432 for Service a/db: Service b/db has it"]);

    let mut later = database("a", "2026-02-01T00:00:00Z");
    later["metadata"]["annotations"][LOOPBACK_PORTS] = json!("127.0.0.1:80");
    later["spec"]["ports"][0]["port"] = json!(80);
    let (_, proxied, gaps) = check(&[own(), later], Value::Null, &[]);
    assert_eq!(proxied, ["127.0.0.1:80"]);
    assert_eq!(gaps, ["127.0.0.1:80 for Service ns/web: Service a/db has it"]);
}

#[test]
fn the_second_address_is_a_lasting_one_beside_the_first() {
    let ip = |text: &str| text.parse::<IpAddr>().unwrap();
    let all = [
        (2, "192.0.2.1", AddressHeaderFlags::Permanent),
        (3, "2001:db8::1", AddressHeaderFlags::Permanent),
        (2, "2001:db8::2", AddressHeaderFlags::Secondary),
        (2, "2001:db8::3", AddressHeaderFlags::Deprecated),
        (2, "2001:db8::4", AddressHeaderFlags::empty()),
        (2, "fd00::1", AddressHeaderFlags::Permanent),
        (2, "fe80::1", AddressHeaderFlags::Permanent),
    ]
    .map(|(index, address, flags)| {
        let mut message = AddressMessage::default();
        (message.header.index, message.header.flags) = (index, flags);
        message.attributes.push(AddressAttribute::Address(ip(address)));
        message
    });
    assert_eq!(second_address(&all, ip("192.0.2.1"), None), Some(ip("2001:db8::4")));
    assert_eq!(second_address(&all, ip("192.0.2.1"), Some(ip("fd00::1"))), Some(ip("fd00::1")));
    assert_eq!(second_address(&all, ip("2001:db8::1"), None), None);
}
