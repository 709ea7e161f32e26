//! LoadBalancer Services and the API's virtual IP, seen from outside the cluster.

use std::io::ErrorKind::{ConnectionRefused, TimedOut};
use std::net::IpAddr;

use barque_tests::hosts::Role::{MasterAndNode, Node, Outside};
use barque_tests::hosts::{Daemon, Hosts, Plan};
use barque_tests::wait::eventually;
use serde_json::{Value, json};

use super::echo::Echo;
use super::{create, dual_stack, pod, service, until};

const MACHINES: [&str; 3] = ["h1", "h2", "h3"];

/// Creates a LoadBalancer Service for the Pods labelled `app=web`.
async fn balancer(hosts: &Hosts, name: &str, port: u16, more: Value) {
    let ports = json!([{"name": "a", "port": port, "targetPort": 80}]);
    let mut spec = json!({"type": "LoadBalancer", "selector": {"app": "web"}, "ports": ports});
    json_patch::merge(&mut spec, &more);
    service(hosts, name, spec).await;
}

async fn patch(hosts: &Hosts, name: &str, patch: Value) {
    let part = if patch["status"].is_null() { "" } else { "--subresource=status" };
    until(hosts, "h1", &format!("kubectl patch service {name} {part} --type=merge -p '{patch}'")).await;
}

/// Waits until a Service shows exactly these addresses.
async fn shows(hosts: &Hosts, name: &str, expected: &[IpAddr]) {
    eventually(&format!("{name} shows {expected:?}"), || async {
        let status = &hosts.get(&format!("/api/v1/namespaces/default/services/{name}")).await?["status"];
        let shown: Vec<_> =
            status["loadBalancer"]["ingress"].as_array().into_iter().flatten().map(|it| &it["ip"]).collect();
        if json!(shown) == json!(expected) { Ok(()) } else { Err(status.to_string()) }
    })
    .await;
}

async fn warns(hosts: &Hosts, name: &str, text: &str) {
    until(hosts, "h1", &format!("kubectl events --for service/{name} --types Warning | grep -F '{text}'")).await;
}

/// Waits until exactly one of the machines has the address, and returns it.
async fn holder<'a>(hosts: &Hosts, among: &[&'a str], ip: IpAddr) -> &'a str {
    eventually(&format!("one of {among:?} holds {ip}"), || async {
        let mut found = Vec::new();
        for host in among {
            if !hosts.sh(host, &format!("ip address show to {ip}")).await.ok().is_empty() {
                found.push(*host);
            }
        }
        if found.len() == 1 { Ok(found[0]) } else { Err(format!("{found:?}")) }
    })
    .await
}

fn without(host: &str) -> Vec<&'static str> {
    MACHINES.into_iter().filter(|it| *it != host).collect()
}

/// An unused address of the hosts' subnet.
fn spare(hosts: &Hosts, last: u8) -> IpAddr {
    let [a, b, c, _] = hosts.ipv4("h1").octets();
    [a, b, c, last].into()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_port_stays_with_whoever_had_it_first() {
    let Some(hosts) = Hosts::launch(Plan::new(&[MasterAndNode, Node, Outside])).await else { return };
    let _pods = Echo::pods(&hosts, [pod("a", "h2")]).await;
    hosts.kubectl("h1").ok("label pod a app=web").await;
    let outside = Echo::on_host(&hosts, "h3");
    let nodes = ["h1", "h2"].map(|host| IpAddr::from(hosts.ipv4(host)));
    balancer(&hosts, "first", 81, json!({})).await;
    shows(&hosts, "first", &nodes).await;

    // The node's proxy takes port 81 at loopback, after which no program can listen at all addresses.
    until(&hosts, "h2", "ss -Hltn src 127.0.0.1:81 | grep .").await;
    let site = Echo::on_host_at(&hosts, "h2", nodes[1]);
    until(&hosts, "h1", &format!("kubectl get node h2 -o json | grep -F 'tcp {} 80-82'", nodes[1])).await;
    balancer(&hosts, "second", 82, json!({})).await;
    warns(&hosts, "second", "on node h2").await;
    shows(&hosts, "second", &nodes[..1]).await;
    outside.reaches(nodes[0], 82, &["a"]).await;
    outside.reaches(nodes[1], 82, &["h2"]).await;
    shows(&hosts, "first", &nodes).await;
    outside.reaches(nodes[1], 81, &["a"]).await;

    drop(site);
    shows(&hosts, "second", &nodes).await;
    outside.reaches(nodes[1], 82, &["a"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn services_are_served_at_node_addresses_unless_they_clash_or_are_anothers() {
    let Some(hosts) = Hosts::launch(Plan::new(&[MasterAndNode, Node, Outside])).await else { return };
    let kubectl = hosts.kubectl("h1");
    let mut published = pod("a", "h2");
    published["spec"]["containers"][0]["ports"] = json!([{"containerPort": 80, "hostPort": 8003}]);
    let _pods = Echo::pods(&hosts, [published]).await;
    let outside = Echo::on_host(&hosts, "h3");
    let nodes = ["h1", "h2"].map(|host| IpAddr::from(hosts.ipv4(host)));
    kubectl.ok("label pod a app=web").await;

    balancer(&hosts, "classed", 8000, json!({"loadBalancerClass": "example.com/other"})).await;
    balancer(&hosts, "web", 8000, json!({"allocateLoadBalancerNodePorts": false})).await;
    shows(&hosts, "web", &nodes).await;
    shows(&hosts, "classed", &[]).await;
    for node in nodes {
        outside.reaches(node, 8000, &["a"]).await;
    }
    balancer(&hosts, "local", 8001, json!({"externalTrafficPolicy": "Local"})).await;
    shows(&hosts, "local", &nodes[1..]).await;
    assert_eq!(outside.reaches(nodes[1], 8001, &["a"]).await.client, outside.ips[0]);

    for (port, user) in
        [(8000, "Service default/web"), (6444, "the masters"), (10250, "the agents"), (22, "the machines")]
    {
        let name = format!("port-{port}");
        balancer(&hosts, &name, port, json!({})).await;
        warns(&hosts, &name, &format!("Port {port}/TCP is used by {user}")).await;
        shows(&hosts, &name, &[]).await;
    }
    balancer(&hosts, "beside", 8003, json!({})).await;
    warns(&hosts, "beside", "is used by Pod default/a").await;
    shows(&hosts, "beside", &nodes[..1]).await;

    // The cleanup finalizer comes and goes with the type, and lets a deletion finish.
    let finalizers = "kubectl get service port-22 -o jsonpath={.metadata.finalizers}";
    let held = format!("{finalizers} | grep -F service.kubernetes.io/load-balancer-cleanup");
    until(&hosts, "h1", &held).await;
    patch(&hosts, "port-22", json!({"spec": {"type": "NodePort"}})).await;
    until(&hosts, "h1", &format!("list=$({finalizers}) && test -z \"$list\"")).await;
    patch(&hosts, "port-22", json!({"spec": {"type": "LoadBalancer"}})).await;
    until(&hosts, "h1", &held).await;
    kubectl.ok("delete service port-22 --timeout=30s").await;

    // A port that is added later does not capture the API, which `warns` connects to.
    let ports = [8000, 8002, 6443].map(|port| json!({"name": format!("p{port}"), "port": port, "targetPort": 80}));
    patch(&hosts, "web", json!({"spec": {"ports": ports}})).await;
    outside.reaches(nodes[0], 8002, &["a"]).await;
    warns(&hosts, "web", "Port 6443/TCP is used by the masters").await;
    kubectl.ok("annotate service web service.beta.kubernetes.io/load-balancer-source-ranges=203.0.113.0/24").await;
    outside.fails(nodes[0], 8000, TimedOut).await;

    // Another controller takes a Service over, which frees its port.
    let foreign = IpAddr::from([192, 0, 2, 1]);
    patch(&hosts, "web", json!({"status": {"loadBalancer": {"ingress": [{"ip": foreign}]}}})).await;
    shows(&hosts, "port-8000", &nodes).await;
    outside.reaches(nodes[0], 8000, &["a"]).await;

    let place =
        json!({"matchExpressions": [{"key": "topology.kubernetes.io/zone", "operator": "In", "values": ["zone-2"]}]});
    let (size, modes) = (json!({"storage": "1Mi"}), ["ReadWriteOnce"]);
    let volume = json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": "disk"}, "spec": {
        "capacity": size, "accessModes": modes, "local": {"path": "/var/lib/disk"},
        "nodeAffinity": {"required": {"nodeSelectorTerms": [place]}}}});
    let claim = json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "data"},
        "spec": {"storageClassName": "", "accessModes": modes, "resources": {"requests": size}}});
    kubectl.apply(&volume.to_string()).await;
    create(&hosts, &claim).await;
    kubectl.ok("create ingress site --rule=/=port-8000:8000").await;
    until(&hosts, "h1", "kubectl get pv disk | grep Bound").await;
    let report = hosts.barque("h1", &["cluster", "survive"]).await.ok();
    for line in [
        "degraded: default Service/port-8000: clients of 1 of its 2 node addresses",
        "LOST: default Ingress/site: all ready endpoints of its backend port-8000",
        "LOST: default PersistentVolumeClaim/data",
        "is only the master h1",
    ] {
        assert!(report.contains(line), "{line}\n{report}");
    }

    // A virtual IP for the API can be added.
    let vip = spare(&hosts, 200);
    hosts.kill("h1", Daemon::Master).await;
    hosts.configure("h1", Daemon::Master, &format!("vip: {vip}"));
    hosts.start("h1", Daemon::Master);
    until(&hosts, "h3", &format!("kubectl --server https://{vip}:6443 --request-timeout 5s get nodes")).await;
    hosts.master_ready("h1").await;
    until(&hosts, "h3", &format!("kubectl get service port-8000 | grep -F {}", nodes[0])).await;

    // Switching load balancers off removes their addresses.
    hosts.kill("h1", Daemon::Master).await;
    hosts.configure("h1", Daemon::Master, "{loadBalancers: {enabled: false}}");
    hosts.start("h1", Daemon::Master);
    shows(&hosts, "port-8000", &[]).await;
    shows(&hosts, "web", &[foreign]).await;
    outside.fails(nodes[0], 8000, ConnectionRefused).await;
}

/// A Pod named after its node, which is not evicted while that is unreachable.
fn lasting_pod(node: &str) -> Value {
    let mut pod = pod(node, node);
    pod["spec"]["tolerations"] = json!([{"operator": "Exists"}]);
    pod
}

/// Three masters and nodes, a client `h4`, the API at `.200`, and a pool from `.210`.
async fn cluster_with_virtual_ips() -> Option<Hosts> {
    let plan = dual_stack(&[MasterAndNode, MasterAndNode, MasterAndNode, Outside]);
    let ranges = plan.init_arguments.join(" ");
    let hosts = Hosts::bare(plan).await?;
    let pool = format!("{}-{},fd77:0:0:1::a0-fd77:0:0:1::af", spare(&hosts, 210), spare(&hosts, 212));
    let init = async |vip: IpAddr| {
        let line = format!(
            "init --name h1 --zone zone-1 --address {} {ranges} --vip {vip} --load-balancer-pool {pool}",
            hosts.ipv4("h1")
        );
        hosts.barque("h1", &line.split(' ').collect::<Vec<_>>()).await
    };
    assert!(init([192, 0, 2, 1].into()).await.fails().contains("none of this machine's subnets"));
    assert!(init(spare(&hosts, 211)).await.fails().contains("overlaps the API's virtual IP"));
    init(spare(&hosts, 200)).await.ok();
    for host in MACHINES {
        if host != "h1" {
            hosts.install(host, Daemon::Master).await;
        }
        hosts.start(host, Daemon::Master);
        hosts.master_ready(host).await;
        until(&hosts, host, "kubectl --kubeconfig /etc/barque/kubeconfig --request-timeout 5s get namespaces").await;
        hosts.install(host, Daemon::Agent).await;
        hosts.start(host, Daemon::Agent);
    }
    for host in MACHINES {
        hosts.node_ready(host).await;
    }
    Some(hosts)
}

#[tokio::test(flavor = "multi_thread")]
async fn virtual_ips_have_one_holder_through_partitions_power_loss_and_outages() {
    let Some(hosts) = cluster_with_virtual_ips().await else { return };
    let _pods = Echo::pods(&hosts, MACHINES.map(lasting_pod)).await;
    let outside = Echo::on_host(&hosts, "h4");
    let kubectl =
        async |arguments: &str| until(&hosts, "h4", &format!("kubectl --request-timeout 5s {arguments}")).await;
    kubectl("label pods --all --overwrite app=web").await;
    // The client never resolves an address again: only announcements redirect it.
    hosts
        .sh("h4", "for v in 4 6; do echo 3600 > /proc/sys/net/ipv$v/neigh/eth0/delay_first_probe_time; done")
        .await
        .ok();

    let (api, requested) = (spare(&hosts, 200), spare(&hosts, 212));
    let web = [spare(&hosts, 210), "fd77:0:0:1::a0".parse().unwrap()];
    let serves = async |servers: &[&str]| {
        for ip in web {
            outside.reaches(ip, 80, servers).await;
        }
    };
    balancer(&hosts, "web", 80, json!({})).await;
    shows(&hosts, "web", &web).await;
    serves(&MACHINES).await;
    balancer(&hosts, "thief", 80, json!({"loadBalancerIP": web[0]})).await;
    warns(&hosts, "thief", "is used by Service default/web").await;
    balancer(&hosts, "local", 80, json!({"loadBalancerIP": requested, "externalTrafficPolicy": "Local"})).await;
    for host in ["h2", "h3"] {
        patch(&hosts, "local", json!({"spec": {"selector": {"name": host}}})).await;
        assert_eq!(outside.reaches(requested, 80, &[host]).await.client, outside.ips[0]);
    }
    patch(&hosts, "local", json!({"spec": {"loadBalancerSourceRanges": ["203.0.113.0/24"]}})).await;
    outside.fails(requested, 80, TimedOut).await;
    kubectl("delete service local thief --ignore-not-found").await;
    until(&hosts, "h3", &format!("test -z \"$(ip address show to {requested})\"")).await;
    let report = hosts.barque("h4", &["cluster", "survive"]).await.ok();
    assert!(report.contains("API VirtualIP/") && report.contains("default Service/web: the virtual IP"), "{report}");
    assert!(!report.contains("is only the master"), "{report}");

    // A holder that hears nobody keeps its address. Once it hears its successor it
    // gives way, though it still reaches no master.
    let isolated = holder(&hosts, &MACHINES, web[0]).await;
    let deaf =
        "table netdev deaf { chain c { type filter hook ingress device eth0 priority 0; ether type 0x88b5 drop; }; }";
    hosts.sh(isolated, &format!("nft '{deaf}'")).await.ok();
    hosts.bed().partition(&[isolated]).unwrap();
    holder(&hosts, &without(isolated), web[0]).await;
    holder(&hosts, &[isolated], web[0]).await;
    hosts.sh(isolated, "nft delete table netdev deaf").await.ok();
    for ip in [web[0], web[1], api] {
        until(&hosts, isolated, &format!("test -z \"$(ip address show to {ip})\"")).await;
    }
    serves(&without(isolated)).await;
    kubectl("get nodes").await;
    hosts.bed().heal(&[isolated]).unwrap();
    hosts.master_ready(isolated).await;
    hosts.node_ready(isolated).await;

    // An address leaves a link without carrier, though its holder still reaches the cluster.
    // The more specific subnet puts it on an interface whose peer is down.
    let unplugged = format!(
        "ip link add dead up type veth peer name dead-peer && ip address add {}/27 dev dead noprefixroute",
        spare(&hosts, 193)
    );
    for ip in [api, web[0]] {
        let host = holder(&hosts, &MACHINES, ip).await;
        hosts.sh(host, &unplugged).await.ok();
        holder(&hosts, &without(host), ip).await;
        hosts.sh(host, "ip link delete dead").await.ok();
    }

    // A master that stops hands the API's address over.
    let stopped = holder(&hosts, &MACHINES, api).await;
    hosts.stop(stopped, Daemon::Master).await;
    assert_ne!(holder(&hosts, &MACHINES, api).await, stopped);
    hosts.start(stopped, Daemon::Master);
    hosts.master_ready(stopped).await;

    let dead = holder(&hosts, &MACHINES, web[0]).await;
    let answers = async || {
        for ip in web {
            eventually("an answer", || outside.tcp(ip, 80)).await;
        }
    };
    hosts.bed().power_off(dead).unwrap();
    answers().await;
    kubectl("get nodes").await;

    // Without any master, a holder that restarts takes its address from its stored assignment.
    for host in without(dead) {
        hosts.kill(host, Daemon::Master).await;
    }
    let last = holder(&hosts, &without(dead), web[0]).await;
    hosts.stop(last, Daemon::Agent).await;
    answers().await;
    hosts.sh(last, &format!("ip address flush to {}", web[0])).await.ok();
    hosts.start(last, Daemon::Agent);
    holder(&hosts, &[last], web[0]).await;
    answers().await;
    for host in without(dead) {
        until(&hosts, host, &format!("test -z \"$(ip address show to {api})\"")).await;
    }
}
