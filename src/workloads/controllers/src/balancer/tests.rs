//! Plans, and statuses, from data.

use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::{Object, typed};
use barque_model::load_balancer::Holder;
use barque_network::addresses::DIAL_OUT;
use barque_network::host::listeners::Report;
use barque_network::records::Protocol::{Tcp, Udp};
use barque_network::vip::Subnets;
use serde_json::{Value, json};

use crate::balancer::forecast::forecast;
use crate::balancer::model::{Candidate, Cluster, Placement, Request};
use crate::balancer::plan::plan;
use crate::balancer::status;

fn cluster(nodes: u8, pools: Value) -> Cluster {
    let node = |n: u8| Candidate {
        name: format!("n{n}"),
        ready: true,
        addresses: vec![[10, 0, 0, n].into()],
        ..Candidate::default()
    };
    let pools = serde_json::from_value(pools).unwrap();
    Cluster {
        revision: 9,
        pools,
        nodes: (1..=nodes).map(node).collect(),
        node_ports: Some(30_000..=32_767),
        ..Cluster::default()
    }
}

fn service(name: &str) -> Request {
    Request { name: name.into(), ports: vec![(Tcp, 80)], families: vec![true], ..Request::default() }
}

fn holding(name: &str, last: u8, node: &str) -> Request {
    Request {
        holder: Some(Holder { addresses: vec![[10, 0, 0, last].into()], node: node.into(), epoch: 1 }),
        ..service(name)
    }
}

/// Each decision, as text, starts with what is expected.
#[track_caller]
fn check(cluster: &Cluster, cases: &[(Request, &str)]) {
    let requests: Vec<_> = cases.iter().map(|it| it.0.clone()).collect();
    for (decision, (request, expected)) in plan(cluster, &requests).into_iter().zip(cases) {
        let placement = match decision.placement {
            Placement::Pending => "pending".to_owned(),
            Placement::Nodes(addresses, _, withdrawn) if withdrawn.is_empty() => format!("{addresses:?}"),
            Placement::Nodes(addresses, _, withdrawn) => format!("{addresses:?} and {withdrawn:?}"),
            Placement::Virtual(holder) => holder.to_string(),
        };
        let text = format!("{placement}; {}", decision.warning.map_or("ok".to_owned(), |it| it.1));
        assert!(text.starts_with(expected), "{}: {text}", request.name);
    }
}

#[test]
fn a_port_stays_with_the_service_that_has_it() {
    check(
        &cluster(1, json!([])),
        &[
            (service("older"), "pending; Port 80/TCP is used by Service owner"),
            (
                Request { ports: vec![(Tcp, 80), (Tcp, 81)], granted: vec![(Tcp, 81)], ..service("grown") },
                "[10.0.0.1]; Port 80/TCP",
            ),
            (Request { granted: vec![(Tcp, 80)], ..service("owner") }, "[10.0.0.1]; ok"),
            (Request { ports: vec![(Udp, 80)], ..service("udp") }, "[10.0.0.1]; ok"),
            (
                Request { ports: vec![(Tcp, 30_001)], ..service("high") },
                "pending; Port 30001/TCP is used by the node port",
            ),
        ],
    );
}

#[test]
fn node_addresses_are_bounded_and_outlast_the_loss_of_all_nodes() {
    let mut cluster = cluster(200, json!([]));
    assert!(matches!(&plan(&cluster, &[service("a")])[0].placement, Placement::Nodes(all, ..) if all.len() == 100));
    for node in &mut cluster.nodes {
        node.ready = false;
    }
    check(&cluster, &[(Request { shown: vec![[10, 0, 0, 7].into()], ..service("a") }, "[10.0.0.7]; ok")]);
    check(&cluster, &[(service("a"), "pending; No ready node")]);
}

/// Keeps out refused connections at the nodes that are the last to return from an outage.
#[test]
fn a_silent_node_keeps_its_address_until_it_is_tainted_for_eviction() {
    let mut cluster = cluster(2, json!([]));
    let served = || Request { shown: vec![[10, 0, 0, 1].into(), [10, 0, 0, 2].into()], ..service("a") };
    for (effect, expected) in
        [("NoSchedule", "[10.0.0.1, 10.0.0.2]; ok"), ("NoExecute", "[10.0.0.1] and [10.0.0.2]; ok")]
    {
        let node = json!({
            "metadata": {"name": "n2"},
            "spec": {"taints": [{"key": "node.kubernetes.io/unreachable", "effect": effect}]},
            "status": {
                "addresses": [{"type": "InternalIP", "address": "10.0.0.2"}],
                "conditions": [{"type": "Ready", "status": "Unknown"}, {"type": "NetworkUnavailable", "status": "False"}],
            },
        });
        cluster.nodes[1] = Candidate::of(&typed::from_value(node).unwrap()).unwrap();
        check(&cluster, &[(served(), expected)]);
        check(&cluster, &[(service("new"), "[10.0.0.1]; ok")]);
    }
}

#[test]
fn a_service_lists_the_addresses_that_clients_reach() {
    let node = |name: &str, internal: &str, external: &str, dial_out: &str| {
        let node = json!({
            "metadata": {"name": name, "annotations": {DIAL_OUT: dial_out}},
            "status": {
                "addresses": [{"type": "InternalIP", "address": internal}, {"type": "ExternalIP", "address": external}],
                "conditions": [{"type": "Ready", "status": "True"}, {"type": "NetworkUnavailable", "status": "False"}],
            },
        });
        Candidate::of(&typed::from_value(node).unwrap()).unwrap()
    };
    let mut cluster = cluster(0, json!([]));
    cluster.nodes = vec![
        node("translated", "10.0.0.1", "203.0.113.1", "false"),
        node("ipv6", "10.0.0.2", "2001:db8::2", "false"),
        node("home", "192.168.0.3", "", "true"),
    ];
    check(&cluster, &[(service("a"), "[10.0.0.2, 203.0.113.1]; ok")]);
    let local = Some([("home".to_owned(), true)].into());
    check(&cluster, &[(Request { local, ..service("a") }, "[192.168.0.3]; ok")]);
    cluster.used_locally.insert(([10, 0, 0, 1].into(), (Tcp, 80)), "Service b".into());
    check(&cluster, &[(service("a"), "[10.0.0.2]; Port 80/TCP is used by Service b")]);
}

#[test]
fn requests_come_first_and_take_nothing_from_others() {
    let manual = json!({"name": "manual", "addresses": ["10.0.0.60"], "autoAssign": false});
    let mut cluster = cluster(2, json!([{"addresses": ["10.0.0.50-10.0.0.53"]}, manual]));
    cluster.used_addresses.insert([10, 0, 0, 51].into(), "a master".into());
    let asks = |request: Request, text: &str| Request { requested: vec![text.into()], ..request };
    check(
        &cluster,
        &[
            (service("a"), "10.0.0.53 held by n2"),
            (asks(service("b"), "10.0.0.50"), "10.0.0.50 held by n1"),
            (asks(service("c"), "10.0.0.52"), "pending; The requested address 10.0.0.52 is used by Service d"),
            (asks(holding("d", 52, "n1"), "typo"), "10.0.0.52 held by n1 since revision 1; The requested address"),
            (asks(service("e"), "10.0.0.99"), "pending; No matching pool"),
            (asks(service("f"), "fd00::1"), "pending; Cannot request"),
            (holding("duplicate", 52, "n2"), "pending; No free address"),
            (Request { pool: Some("manual".into()), ..service("g") }, "10.0.0.60 held by"),
            (Request { pool: Some("other".into()), ..service("h") }, "pending; There is no pool"),
        ],
    );
}

#[test]
fn an_address_moves_only_if_another_node_serves_it_better() {
    let mut cluster = cluster(3, json!([{"addresses": ["10.0.0.50"]}]));
    let (held, stays) = (|| holding("a", 50, "n2"), "10.0.0.50 held by n2 since revision 1");
    cluster.nodes[1].cordoned = true;
    check(&cluster, &[(held(), stays)]);
    check(&cluster, &[(Request { local: Some([].into()), ..held() }, stays)]);
    let local = Some([("n2".to_owned(), false), ("n3".to_owned(), true)].into());
    check(&cluster, &[(Request { local, ..held() }, "10.0.0.50 held by n3 since revision 9")]);
    cluster.down.insert("n2".into());
    check(&cluster, &[(held(), "10.0.0.50 held by n1 since revision 9")]);
    cluster.pools[0].node_selector.insert("edge".into(), "true".into());
    check(&cluster, &[(held(), &format!("{stays}; No ready node"))]);
}

#[test]
fn an_address_leaves_a_failed_link_only_for_a_working_one() {
    let on = |subnet: &str, has_carrier: bool| Some(Subnets::new([(subnet.parse().unwrap(), has_carrier)]));
    let (up, dead, elsewhere) = (on("10.0.0.0/24", true), on("10.0.0.0/24", false), on("10.9.0.0/24", true));
    let (stays, moves) = ("10.0.0.50 held by n1 since revision 1", "10.0.0.50 held by n3 since revision 9");
    for (reports, expected) in [
        ([&dead, &dead, &up], moves),
        ([&elsewhere, &elsewhere, &up], moves),
        ([&up, &up, &up], stays),
        ([&dead, &dead, &elsewhere], stays),
        // An agent may have reported nothing yet.
        ([&elsewhere, &None, &None], stays),
        ([&None, &up, &up], stays),
    ] {
        let mut cluster = cluster(3, json!([{"addresses": ["10.0.0.50"]}]));
        for (node, report) in cluster.nodes.iter_mut().zip(reports) {
            node.subnets.clone_from(report);
        }
        check(&cluster, &[(holding("a", 50, "n1"), expected)]);
    }
}

#[test]
fn a_status_is_read_back_and_one_of_another_controller_is_left_alone() {
    let holder = holding("a", 50, "n1").holder.unwrap();
    let placement = Placement::Virtual(holder.clone());
    let patch = |service: &Object, placement: &Placement| status::patch(service, placement, Timestamp::UNIX_EPOCH);
    let mut service = Object::from_value(json!({"spec": {"type": "LoadBalancer"}})).unwrap();
    let written = patch(&service, &placement).unwrap().0;
    assert_eq!(Holder::of(&typed::from_value(json!({"metadata": {}, "status": written})).unwrap()), Some(holder));
    service.set(&["status"], written);
    assert!(status::is_ours(&service) && patch(&service, &placement).is_none());
    service.remove(&["status", "conditions"]);
    assert!(!status::is_ours(&service) && patch(&service, &Placement::Pending).is_none());
}

#[test]
fn a_forecast_names_who_has_a_port_and_a_free_one() {
    let taken = |cluster: &Cluster, first: Request| -> Vec<String> {
        let all = forecast(cluster, vec![first, service("b/new")]).into_iter().flat_map(|it| it.taken);
        all.map(|it| format!("{} {}", it.holder.unwrap().object, it.alternative.unwrap())).collect()
    };
    let mut plain = cluster(1, json!([]));
    plain.used_ports.insert((Tcp, 8080), "the masters".to_owned());
    assert_eq!(taken(&plain, service("a/old")), ["a/old 8081"]);
    let moved = Request { ports: vec![(Tcp, 81)], granted: vec![(Tcp, 80)], ..service("a/old") };
    assert!(taken(&plain, moved.clone()).is_empty());
    plain.used_locally.insert(([10, 0, 0, 1].into(), (Tcp, 80)), "Pod c/proxy".to_owned());
    assert_eq!(taken(&plain, moved), ["c/proxy 8081"]);
    let pooled = cluster(1, json!([{"name": "default", "addresses": ["10.0.0.200-10.0.0.201"]}]));
    assert!(taken(&pooled, service("a/old")).is_empty());
    assert!(forecast(&cluster(0, json!([])), vec![service("a/old")]).is_empty());
}

fn listening(message: &str) -> Option<Report> {
    let condition = json!({"type": "ListenersUnknown", "status": "False", "message": message});
    Report::of(&typed::from_value(json!({"metadata": {}, "status": {"conditions": [condition]}})).unwrap())
}

fn served_at(last: u8) -> Request {
    Request { shown: vec![[10, 0, 0, last].into()], granted: vec![(Tcp, 80)], ..service("a") }
}

#[test]
fn a_program_keeps_its_port_unless_the_service_was_first() {
    let mut cluster = cluster(2, json!([]));
    let joined = "[10.0.0.1]; Port 80/TCP is used by the process nginx on node n2";
    for (listeners, request, expected) in [
        ("tcp 0.0.0.0 80 process nginx", service("a"), joined),
        ("tcp :: 80 process nginx", served_at(1), joined),
        ("tcp 0.0.0.0 80 process nginx", served_at(2), "[10.0.0.1, 10.0.0.2]; ok"),
        ("tcp 10.9.9.9 80 process nginx; udp :: 80 unknown", served_at(1), "[10.0.0.1, 10.0.0.2]; ok"),
        (
            "tcp 0.0.0.0 80 process nginx",
            Request { is_of_team: true, ..service("a") },
            "[10.0.0.1]; Port 80/TCP is used by another program on",
        ),
        ("tcp :: 80 process nginx @1000", served_at(1), joined),
        ("tcp :: 80 process nginx @1000", Request { created: 1_000, ..service("a") }, "[10.0.0.1, 10.0.0.2]; ok"),
        (
            "tcp :: 80 container web shop @1000",
            Request { projects: ["shop".into()].into(), ..service("a") },
            "[10.0.0.1, 10.0.0.2]; ok",
        ),
        // An added port costs the node nothing that it has.
        (
            "tcp 0.0.0.0 81 process nginx",
            Request { ports: vec![(Tcp, 80), (Tcp, 81)], ..served_at(2) },
            "[10.0.0.1, 10.0.0.2]; Port 81/TCP",
        ),
        ("tcp 0.0.0.0 81 process nginx", Request { ports: vec![(Tcp, 81)], ..served_at(2) }, "[10.0.0.1]; Port 81/TCP"),
        ("tcp 0.0.0.0 80 process nginx", hosted(served_at(2), "n1", true), "[10.0.0.1] and [10.0.0.2]; ok"),
        ("tcp 0.0.0.0 80 process nginx", hosted(served_at(1), "n2", true), "pending; Port 80/TCP"),
    ] {
        cluster.nodes[1].listeners = listening(listeners);
        check(&cluster, &[(request, expected)]);
    }
    cluster.nodes[1].listeners = Some(Report::Unknown(String::new()));
    check(&cluster, &[(served_at(1), "[10.0.0.1]; Port 80/TCP")]);
    check(&cluster, &[(served_at(2), "[10.0.0.1, 10.0.0.2]; ok")]);
}

#[test]
fn a_service_that_was_first_outlasts_its_nodes_absence() {
    let mut cluster = cluster(2, json!([]));
    (cluster.nodes[0].ready, cluster.nodes[0].listeners) = (false, listening("tcp :: 80 process nginx"));
    check(&cluster, &[(served_at(1), "[10.0.0.2] and [10.0.0.1]; ok")]);
    cluster.nodes[1].listeners = listening("tcp :: 80 process caddy");
    check(&cluster, &[(served_at(1), "[10.0.0.1]; Port 80/TCP is used by the process caddy")]);
}

#[test]
fn a_forecast_waits_only_for_the_project_that_a_service_replaces() {
    let mut cluster = cluster(1, json!([]));
    cluster.nodes[0].listeners = listening("tcp :: 80 container web-1 my_shop; tcp :: 8080 process java");
    for (project, is_temporary) in [("my-shop", true), ("blog", false)] {
        let all = forecast(&cluster, vec![Request { projects: [project.to_owned()].into(), ..service("a/web") }]);
        let taken = &all[0].taken[0];
        assert_eq!((taken.is_temporary, taken.alternative, &taken.holder), (is_temporary, Some(8081), &None));
    }
    cluster.nodes.push(Candidate {
        listeners: None,
        addresses: vec![[10, 0, 0, 2].into()],
        ..cluster.nodes[0].clone()
    });
    let all = forecast(&cluster, vec![service("a/web")]);
    assert_eq!((all[0].taken.len(), all[0].taken_at_some.len()), (0, 1));
}

#[test]
fn a_dual_stack_service_lists_both_addresses_of_a_node_or_neither() {
    let mut cluster = cluster(1, json!([]));
    cluster.nodes[0].addresses.push("fd00::1".parse().unwrap());
    let dual = || Request { families: vec![true, false], ..service("a") };
    check(&cluster, &[(dual(), "[10.0.0.1, fd00::1]; ok")]);
    cluster.nodes[0].listeners = listening("tcp 0.0.0.0 80 process nginx");
    check(&cluster, &[(dual(), "pending; Port 80/TCP")]);
}

#[test]
fn a_team_gains_no_port_of_traefik() {
    let (cluster, team) = (cluster(1, json!([])), Request { yields_to_traefik: true, ..service("team") });
    let waiting = (team.clone(), "pending; Port 80/TCP is used by the ingress controller");
    check(&cluster, &[waiting, (service("traefik"), "[10.0.0.1]; ok")]);
    check(&cluster, &[(Request { granted: vec![(Tcp, 80)], ..team }, "[10.0.0.1]; ok")]);
}

/// A node for each letter: `h`ealthy, `u`nfit, not ready without `d`ocker, `p`artitioned, or missing `s`ome peers.
fn judged(states: &str, pools: Value) -> Cluster {
    let node = |(state, number): (char, u8)| {
        let is = |states: &str| if states.contains(state) { "True" } else { "False" };
        let reason = match state {
            'p' => "TunnelBlocked",
            's' => "PeersUnreachable",
            _ => "PodNetworkReady",
        };
        let node = json!({"metadata": {"name": format!("n{number}")}, "status": {
            "addresses": [{"type": "InternalIP", "address": format!("10.0.0.{number}")}],
            "conditions": [
                {"type": "Ready", "status": is("hups")},
                {"type": "Unfit", "status": is("ud")},
                {"type": "NetworkUnavailable", "status": is("p"), "reason": reason},
            ],
        }});
        Candidate::of(&typed::from_value(node).unwrap()).unwrap()
    };
    Cluster { nodes: states.chars().zip(1..).map(node).collect(), ..cluster(0, pools) }
}

/// With its only endpoint on one node.
fn hosted(request: Request, node: &str, is_local: bool) -> Request {
    Request { hosts: [node.to_owned()].into(), local: is_local.then(|| [(node.to_owned(), true)].into()), ..request }
}

#[test]
fn a_node_address_is_withdrawn_only_for_better_ones_and_is_still_served() {
    let (first, second) = ([10, 0, 0, 1].into(), [10, 0, 0, 2].into());
    let listed = Request { shown: vec![first, second], ..service("a") };
    let withdrawn = Request { shown: vec![second], withdrawn: vec![first], ..service("a") };
    for (states, host, is_local, expected) in [
        ("hh", "n1", false, "[10.0.0.1, 10.0.0.2]; ok"),
        ("dh", "n1", false, "[10.0.0.2] and [10.0.0.1]; ok"),
        ("dh", "n1", true, "[10.0.0.1]; ok"),
        ("du", "n1", false, "[10.0.0.1, 10.0.0.2]; ok"),
        ("dd", "n1", false, "[10.0.0.1, 10.0.0.2]; ok"),
        ("ps", "n2", false, "[10.0.0.2] and [10.0.0.1]; ok"),
        ("pss", "n1", false, "[10.0.0.1]; ok"),
    ] {
        for request in [&listed, &withdrawn] {
            check(&judged(states, json!([])), &[(hosted(request.clone(), host, is_local), expected)]);
        }
    }
    let mut cluster = judged("dh", json!([]));
    cluster.used_locally.insert((first, (Tcp, 80)), "Pod b/proxy".into());
    check(&cluster, &[(withdrawn, "[10.0.0.2]; ok")]);
}

#[test]
fn a_virtual_ip_leaves_a_degraded_node_only_for_a_better_one() {
    for (states, host, is_local, holder) in [
        ("dsh", "n1", false, "n3"),
        ("dhh", "n1", true, "n1"),
        ("duu", "n2", false, "n1"),
        ("pss", "n1", false, "n1"),
        ("pss", "n2", false, "n2"),
        ("shh", "n2", false, "n1"),
    ] {
        let cluster = judged(states, json!([{"addresses": ["10.0.0.50"]}]));
        let expected = format!("10.0.0.50 held by {holder}");
        check(&cluster, &[(hosted(holding("a", 50, "n1"), host, is_local), expected.as_str())]);
    }
}
