//! The pure core, and its rules against the kernel.

use std::collections::BTreeMap;
use std::sync::Arc;

use barque_model::load_balancer::CONDITION;
use barque_model::pod_network::Backend;
use barque_model::typed;
use ipnet::IpNet;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};

use crate::attachments::{Attachment, Attachments, HostPort};
use crate::balancer::{NODE_ADDRESSES, node_addresses_message};
use crate::cni::CniOptions;
use crate::kernel::nft;
use crate::policy::PodFacts;
use crate::records::Protocol;
use crate::rules::{Fragment, Owner, Ruleset, Site, access, base, identifier, listing, pods, proxies, services};
use crate::services::{Offer, Services};
use crate::topology::{Host, Interface, Mesh, PeerRoute, Plan, Tag, Topology};

fn net(text: &str) -> IpNet {
    text.parse().unwrap()
}

fn host() -> Host {
    let eth0 = Interface { index: 2, name: "eth0".into(), mtu: 9000, addresses: vec![net("192.0.2.1/24")] };
    Host { interfaces: vec![eth0], routes: vec![net("10.0.0.0/8")] }
}

fn topology() -> Topology {
    let peer = |name: &str, address: &str, range: &str| json!({"name": name, "address": address, "podCidrs": [range], "state": "up"});
    serde_json::from_value(json!({
        "settings": {"backend": "vxlan", "clusterCidrs": ["10.244.0.0/16"], "serviceCidrs": ["10.96.0.0/16", "192.0.2.0/28"]},
        "peers": [
            peer("a", "192.0.2.1", "10.244.0.0/24"),
            peer("b-same-machine", "192.0.2.1", "10.244.1.0/24"),
            peer("c-same-subnet", "192.0.2.3", "10.244.2.0/24"),
            peer("d-routed", "198.51.100.4", "10.244.3.0/24"),
            peer("e-outside-the-range", "192.0.2.5", "0.0.0.0/0"),
            peer("f-our-range", "192.0.2.6", "10.244.0.0/24"),
        ],
    }))
    .unwrap()
}

fn plan(edit: impl FnOnce(&mut Topology, &mut Host)) -> Result<Plan, String> {
    let (mut topology, mut host) = (topology(), host());
    edit(&mut topology, &mut host);
    topology.plan("a", [192, 0, 2, 1].into(), &host, false).map_err(|error| error.to_string())
}

#[test]
fn routes_and_mtu_follow_backend_and_uplink() {
    let summary =
        |plan: Plan| (plan.pod_mtu, plan.routes.iter().map(|it| (it.range, it.tunnel.is_some())).collect::<Vec<_>>());
    let (near, far) = (net("10.244.2.0/24"), net("10.244.3.0/24"));
    assert_eq!(summary(plan(|_, _| ()).unwrap()), (8950, vec![(near, true), (far, true)]));
    assert_eq!(
        summary(plan(|it, _| it.settings.backend = Backend::Direct).unwrap()),
        (9000, vec![(near, false), (far, true)])
    );
    let on_loopback = plan(|_, host| host.interfaces[0].name = "lo".into());
    assert_eq!(on_loopback.unwrap().pod_mtu, 1450, "the loopback device's MTU says nothing about the network");
    let configured = plan(|it, host| {
        it.settings.mtu = Some(8000);
        host.interfaces[0].name = "lo".into();
    });
    assert_eq!(configured.unwrap().pod_mtu, 8000);
    assert_eq!(plan(|it, _| it.peers.truncate(2)).unwrap().tunnel, None);
    assert_eq!(topology().rejected_ranges(&host()), [net("10.96.0.0/16")], "the hosts' own range is not rejected");
}

#[test]
fn an_impossible_plan_names_its_cause() {
    for (result, cause) in [
        (plan(|it, _| it.settings.mtu = Some(9000)), "the uplink allows 8950"),
        (plan(|it, _| drop(it.peers.remove(0))), "no podCIDR"),
        (plan(|_, host| host.routes.push(net("10.244.7.0/24"))), "the route to 10.244.7.0/24"),
        (plan(|_, host| host.interfaces[0].addresses.push(net("10.1.1.1/8"))), "the address 10.1.1.1/8 of eth0"),
        (plan(|_, host| host.interfaces.clear()), "192.0.2.1 is on none of its interfaces"),
    ] {
        assert!(result.as_ref().is_err_and(|error| error.contains(cause)), "{cause}: {result:?}");
    }
}

#[test]
fn addresses_rotate_across_restarts_until_the_range_is_used_up() {
    let dir = tempfile::tempdir().unwrap();
    let open = || Attachments::open(dir.path()).unwrap();
    let allocate = |sandbox: &str| {
        let mut attachment = Attachment { sandbox: sandbox.into(), ..Attachment::default() };
        open()
            .allocate(&mut attachment, &[net("10.0.0.8/29")], &BTreeMap::new())
            .map_or_else(|it| it.to_string(), |()| attachment.addresses[0].to_string())
    };
    assert_eq!(["a", "b"].map(allocate), ["10.0.0.10", "10.0.0.11"]);
    crate::attachments::remove(dir.path(), "b").unwrap();
    std::fs::write(dir.path().join("attachments/torn.json"), "").unwrap();
    assert_eq!(["c", "d", "e", "f"].map(allocate), ["10.0.0.12", "10.0.0.13", "10.0.0.14", "10.0.0.11"]);
    assert_eq!(allocate("g"), "no free address in the node's podCIDR 10.0.0.8/29");
}

#[test]
fn a_published_address_is_kept_for_its_pod() {
    let dir = tempfile::tempdir().unwrap();
    let mut all = Attachments::open(dir.path()).unwrap();
    let published = [("10.0.0.2", "a"), ("fd00::9", "a"), ("10.0.0.1", "gateway"), ("172.17.0.2", "bridge")];
    let published = BTreeMap::from(published.map(|(address, uid)| (address.parse().unwrap(), uid)));
    let mut allocate = |sandbox: &str, uid: &str| {
        let mut attachment = Attachment { sandbox: sandbox.into(), uid: uid.into(), ..Attachment::default() };
        all.allocate(&mut attachment, &[net("10.0.0.0/24"), net("fd00::/64")], &published).unwrap();
        format!("{:?}", attachment.addresses)
    };
    assert_eq!(allocate("1", "new"), "[10.0.0.3, fd00::2]");
    assert_eq!(allocate("2", "a"), "[10.0.0.2, fd00::9]");
    assert_eq!(allocate("3", "a"), "[10.0.0.4, fd00::3]", "its other sandbox still has them");
    assert_eq!(allocate("4", "gateway"), "[10.0.0.5, fd00::4]");
    assert_eq!(allocate("5", "bridge"), "[10.0.0.6, fd00::5]");
}

#[test]
fn users_text_cannot_leave_a_name() {
    let long = "x".repeat(300);
    let names = ["a\"; flush ruleset\n", "a\": flush ruleset\n", &long, &long[1..]].map(identifier);
    assert!(
        names.iter().all(|it| it.len() < 128 && it.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')),
        "{names:?}"
    );
    assert!(names[0] != names[1] && names[2] != names[3]);
}

#[test]
fn a_bad_cni_configuration_is_named() {
    let dir = tempfile::tempdir().unwrap();
    let options = CniOptions { config_dir: dir.path().into(), bin_dirs: vec!["/bin".into()] };
    let load = |text: &str| {
        std::fs::write(dir.path().join("a.conf"), text).unwrap();
        options.load(&[]).map_err(|error| error.to_string())
    };
    load("\u{feff}{\"cniVersion\": \"1.0.0\",\r\n\"name\": \"n\", \"type\": \"true\"}").unwrap();
    for (text, cause) in [
        ("{\n,", "line 2"),
        (r#"{"type": "../bin/true"}"#, "must be a file name"),
        (r#"{"type": "absent"}"#, "is in none of /bin"),
        (r#"{"type": "true"}"#, "cniVersion is missing"),
        (r#"{"plugins": []}"#, "is empty"),
    ] {
        assert!(load(text).is_err_and(|error| error.contains("a.conf") && error.contains(cause)), "{:?}", load(text));
    }
}

fn site() -> Site {
    let dns = ([169, 254, 32, 1].into(), "169.254.32.1:5353".parse().unwrap());
    Site { node: "a".into(), zone: None, bridge: Some("docker0".into()), dns }
}

fn offer(number: u8, mut spec: Value, endpoints: &[u8]) -> Offer {
    spec["clusterIPs"] = json!([format!("10.96.0.{number}"), format!("fd96::{number}")]);
    let slice = |prefix: &str| {
        let endpoint =
            |n: &u8| json!({"addresses": [format!("{prefix}{n}")], "nodeName": if *n < 3 { "a" } else { "b" }});
        let endpoints: Vec<_> = endpoints.iter().map(endpoint).collect();
        Arc::new(
            typed::from_value(json!({"addressType": "", "endpoints": endpoints, "ports": [{"port": 8080}]})).unwrap(),
        )
    };
    let status = json!({"loadBalancer": {"ingress": spec.get("type").map(|_| [json!({"ip": "203.0.113.1"})])}});
    let service =
        json!({"metadata": {"namespace": "ns", "name": format!("s{number}")}, "spec": spec, "status": status});
    Offer { service: Arc::new(typed::from_value(service).unwrap()), slices: vec![slice("10.244.0."), slice("fd44::")] }
}

#[test]
fn a_slice_that_is_labelled_headless_gets_no_traffic() {
    let rules = |offer: &Offer| {
        let mut ruleset = Ruleset::default();
        ruleset.put(Owner::Service(Arc::new(("ns".into(), "s1".into()))), services::fragment(&site(), &[], offer));
        ruleset.replacement("t")
    };
    let mut web = offer(1, json!({"ports": [{"port": 80}]}), &[2]);
    assert!(rules(&web).contains("10.244.0.2"));
    let labels = [("service.kubernetes.io/headless".to_owned(), String::new())];
    Arc::make_mut(&mut web.slices[0]).metadata.labels = Some(labels.into());
    let table = rules(&web);
    assert!(!table.contains("10.244.0.2") && table.contains("fd44::2"), "{table}");
    assert_eq!((web.proxied_endpoints().count(), web.endpoints().count()), (1, 2));
}

#[test]
fn a_withdrawn_address_is_served_like_a_listed_one() {
    let rules = |listed: &[&str], message: String| {
        let mut web = offer(1, json!({"ports": [{"port": 80}]}), &[2]);
        let ingress: Vec<_> =
            listed.iter().map(|ip| json!({"ip": ip, "ports": [{"port": 80, "protocol": "TCP"}]})).collect();
        let condition = json!({"type": CONDITION, "status": "True", "reason": NODE_ADDRESSES, "message": message,
            "lastTransitionTime": "2027-01-01T00:00:00Z"});
        let status = json!({"conditions": [condition], "loadBalancer": {"ingress": ingress}});
        Arc::make_mut(&mut web.service).status = Some(serde_json::from_value(status).unwrap());
        services::fragment(&site(), &[], &web)
    };
    let withdrawn = rules(&["192.0.2.1"], node_addresses_message(&[[192, 0, 2, 2].into()]));
    assert_eq!(withdrawn, rules(&["192.0.2.1", "192.0.2.2"], node_addresses_message(&[])));
    assert_ne!(withdrawn, rules(&["192.0.2.1"], node_addresses_message(&[])));
}

#[test]
fn an_endpoint_change_touches_only_its_elements() {
    let mut ruleset = Ruleset::default();
    let put = |ruleset: &mut Ruleset, number: u8, endpoints: &[u8]| {
        let fragment = services::fragment(&site(), &[], &offer(number, json!({"ports": [{"port": 80}]}), endpoints));
        ruleset.put(Owner::Service(Arc::new(("ns".into(), number.to_string()))), fragment);
    };
    (1..100).for_each(|number| put(&mut ruleset, number, &[2, 3 + number % 2]));
    ruleset.commit();
    put(&mut ruleset, 8, &[2, 4]);
    assert_eq!(
        ruleset.update("t"),
        "delete element inet t cluster/addresses/ip/2 { 10.96.0.8 . tcp . 80 . 1 }\n\
         delete element inet t cluster/addresses/ip6/2 { fd96::8 . tcp . 80 . 1 }\n\
         add element inet t cluster/addresses/ip/2 {\n  10.96.0.8 . tcp . 80 . 1 : 10.244.0.4 . 8080\n}\n\
         add element inet t cluster/addresses/ip6/2 {\n  fd96::8 . tcp . 80 . 1 : fd44::4 . 8080\n}\n"
    );
}

/// Keeps out a run of `nft` in the start and the end of every Pod.
#[test]
fn only_policies_and_host_ports_give_a_pod_rules() {
    let has_rules = |host_ports: Vec<HostPort>, isolation: pods::Isolation| {
        let attachment = Attachment { addresses: vec![[10, 244, 0, 2].into()], host_ports, ..Attachment::default() };
        pods::sandbox(&attachment, &PodFacts::default(), &[], isolation) != Fragment::default()
    };
    assert!(!has_rules(Vec::new(), [false, false]));
    assert!(has_rules(Vec::new(), [true, false]) && has_rules(Vec::new(), [false, true]));
    assert!(has_rules(vec![HostPort { protocol: Protocol::Tcp, address: None, port: 80, target: 80 }], [false, false]));
}

#[test]
fn only_the_api_service_opens_the_hosts_firewall_to_pods() {
    let opened = |namespace: &str| {
        let mut offer = offer(1, json!({"ports": [{"port": 443}]}), &[2]);
        let metadata = &mut Arc::make_mut(&mut offer.service).metadata;
        (metadata.namespace, metadata.name) = (Some(namespace.to_owned()), Some("kubernetes".to_owned()));
        let mut ruleset = Ruleset::default();
        ruleset.put(Owner::Base, services::fragment(&site(), &[], &offer));
        ruleset.update("t").contains("add element inet t api/ip {\n  10.244.0.2 . 8080\n}")
    };
    assert_eq!(["default", "other"].map(opened), [true, false]);
}

#[test]
fn clear_text_is_dropped_only_for_peers_that_have_switched() {
    let mut plan = plan(|_, _| ()).unwrap();
    plan.routes[0].slot = Some(0);
    let table = |accepted: Vec<IpNet>| {
        let mesh = Mesh { devices: Tag::of("c").wireguard(), ports: [8473, 8474], mtu: 1420, accepted };
        let base = base::Base { plan: Some(Plan { wireguard: Some(mesh), ..plan.clone() }), ..base::Base::default() };
        let mut ruleset = Ruleset::default();
        ruleset.put(Owner::Base, base::fragment(&site(), &base));
        ruleset.update("t")
    };
    let rule = "oifname != \"bqv*\" ip daddr { 10.244.2.0/24 } counter drop";
    assert!(table(Vec::new()).contains(rule));
    assert!(!table(vec![plan.routes[0].range]).contains(rule), "its route may not have moved yet");
    assert!(table(Vec::new()).contains("ip daddr 192.0.2.1 udp dport { 8473, 8474 } accept"));
}

#[tokio::test]
async fn a_proxy_is_kept_from_dead_endpoints_only_while_there_are_any() {
    let isolated = nix::sched::unshare(nix::sched::CloneFlags::CLONE_NEWNET).is_ok();
    if !barque_prerequisites::check(isolated && nft::check().await.is_ok(), "root and nftables") {
        return;
    }
    let mut pods = Fragment::default();
    for (value, address) in [("true", "10.244.0.7"), ("false", "10.244.0.8")] {
        let labels = BTreeMap::from([("barque.dev/avoid-dead-nodes".to_owned(), value.to_owned())]);
        proxies::enroll(&mut pods, &labels, address.parse().unwrap());
    }
    let mut ruleset = Ruleset::default();
    ruleset.put(Owner::Base, base::fragment(&site(), &base::Base::default()));
    ruleset.put(Owner::Sandbox("pods".into()), pods);
    nft::apply(&ruleset.replacement("t")).await.unwrap();
    for dead in [vec!["10.244.2.2", "fd44::2"], vec!["fd44::2"], vec![]] {
        ruleset.commit();
        ruleset.put(proxies::owner(), proxies::avoided(&dead.iter().map(|it| it.parse().unwrap()).collect()));
        nft::apply(&ruleset.update("t")).await.unwrap();
        let table = nft::list(&["table", "inet", "t"]).await.unwrap();
        assert!(listing::agrees(&table, &ruleset), "{table}");
        assert!(table.contains("10.244.0.7") && !table.contains("10.244.0.8"), "{table}");
        assert!(dead.iter().all(|address| table.contains(*address)), "{table}");
        assert_eq!(table.contains("avoid-dead"), !dead.is_empty(), "{table}");
    }
}

/// The Services here also compete for one load balancer address.
#[tokio::test]
async fn random_updates_leave_the_kernel_with_the_table_of_a_fresh_start() {
    let isolated = nix::sched::unshare(nix::sched::CloneFlags::CLONE_NEWNET).is_ok();
    if !barque_prerequisites::check(isolated && nft::check().await.is_ok(), "root and nftables") {
        return;
    }
    let empty = || {
        let mut ruleset = Ruleset::default();
        // In the middle of the switch to WireGuard, every kind of rule is there.
        let mut plan = plan(|it, _| it.settings.backend = Backend::Direct).unwrap();
        let accepted = plan.routes.iter().map(|route| route.range).collect();
        plan.routes.push(PeerRoute { range: net("10.244.9.0/24"), slot: Some(0), ..plan.routes[0].clone() });
        plan.wireguard = Some(Mesh { devices: Tag::of("c").wireguard(), ports: [8473, 8474], mtu: 1420, accepted });
        let base = base::Base { plan: Some(plan), rejected: vec![net("10.96.0.0/16")], masquerade_bridge: true };
        let external = json!({"interfaces": ["eth0", "wg*"], "sources": ["192.0.2.0/24", "fd00::1"]});
        ruleset.put(Owner::Base, access::fragment(&site(), &base, &serde_json::from_value(external).unwrap()));
        ruleset
    };
    let follow = |ruleset: &mut Ruleset, now: &Services, before: &Services| {
        for (name, offer) in now.changes_since(before) {
            ruleset.put(
                Owner::Service(name.clone()),
                offer.map(|it| services::fragment(&site(), &[], it)).unwrap_or_default(),
            );
        }
    };
    let pieces = |listing: &str| {
        let mut pieces: Vec<_> = listing.split(['\n', ',', '{', '}']).skip(1).map(|it| it.trim().to_owned()).collect();
        pieces.retain(|piece| !piece.is_empty());
        pieces.sort();
        pieces
    };
    let (mut rng, mut ruleset, mut all) = (StdRng::seed_from_u64(1), empty(), Services::default());
    nft::apply(&ruleset.replacement("updated")).await.unwrap();
    for step in 0..40 {
        ruleset.commit();
        for _ in 0..rng.random_range(1..4) {
            let (before, number) = (all.clone(), rng.random_range(1..5));
            let spec = json!({
                "type": "LoadBalancer", "ports": [{"port": 80, "nodePort": 30_000 + u16::from(number)}],
                "sessionAffinity": (["None", "ClientIP"].choose(&mut rng)),
                "externalTrafficPolicy": (["Cluster", "Local"].choose(&mut rng)),
                "internalTrafficPolicy": (["Cluster", "Local"].choose(&mut rng)),
                "loadBalancerSourceRanges": (["10.0.0.0/8", "10.1.0.0/16"][..rng.random_range(0..3)]),
            });
            let endpoints: Vec<u8> = (1..5).filter(|_| rng.random()).collect();
            let offer = rng.random_bool(0.8).then(|| Arc::new(offer(number, spec, &endpoints)));
            all.set(&Arc::new(("ns".into(), number.to_string())), offer);
            follow(&mut ruleset, &all, &before);
        }
        let mut fresh = empty();
        follow(&mut fresh, &all, &Services::default());
        nft::apply(&ruleset.update("updated")).await.unwrap();
        nft::apply(&fresh.replacement("fresh")).await.unwrap();
        let updated = nft::list(&["table", "inet", "updated"]).await.unwrap();
        assert_eq!(pieces(&updated), pieces(&nft::list(&["table", "inet", "fresh"]).await.unwrap()), "step {step}");
        assert!(listing::agrees(&updated, &ruleset), "step {step}: {updated}");
    }
}
