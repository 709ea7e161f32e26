//! Eviction, garbage collection and graceful shutdown. The host's two disks are small
//! tmpfs mounts and its Pods share a small cgroup, so the machine is never short of anything.

use std::os::unix::fs::PermissionsExt as _;

use barque_tests::hosts::Daemon;
use barque_tests::process;

use super::*;

const NODE: &str = "/api/v1/nodes/h1";
const IDLE: &str = "trap exit TERM; sleep 3600 & wait";
/// Memory of all Pods together, in MiB.
const POD_MEMORY: u64 = 250;
/// Leaves `$1` MiB free on Docker's disk of 200 MiB, whose threshold is 30 MiB.
const LEAVE: &str = "leave() { cd /var/lib/docker; rm -f ballast; fallocate -l $(($(df -m --output=avail . | tail -1) - $1))M ballast; }";

#[tokio::test]
async fn the_node_protects_itself() {
    let Some(node) = launch().await else { return };
    let critical = json!({"priorityClassName": "system-node-critical"});
    node.run(&recording("critical", 0, critical)).await;
    node.run(&pod("bystander", IDLE, json!({}), json!({}))).await;
    let import = "mkdir /run/i; cd /run/i
        image() { head -c $2 /dev/urandom > f; tar c f | docker import - $1; }
        image archived:1 1K; image foreign:1 1K; image local:1 20M; docker tag local:1 alias:1
        docker create --name foreign foreign:1 none
        mkdir -p /var/lib/barque-agent/images; docker save -o /var/lib/barque-agent/images/a.tar archived:1";
    node.sh(import).await.ok();

    tokio::join!(memory(&node), limits(&node));
    disks(&node).await;
    garbage(&node).await;
    let bystander = node.get("bystander").await;
    assert!(is_ready(&bystander) && first(&bystander)["restartCount"] == 0, "{bystander}");
    pids(&node).await;
    shutdown(&node).await;
}

async fn launch() -> Option<Node> {
    let node = Node { hosts: Hosts::bare(Plan::new(&[Role::MasterAndNode])).await? };
    let hosts = &node.hosts;
    node.sh("kill $(cat /run/docker.pid)").await.ok();
    node.until("! test -e /run/docker.pid").await;
    let disks = "mount -t tmpfs -o size=200m tmpfs /var/lib/docker
        mount -t tmpfs -o size=100m,nr_inodes=4000 tmpfs /var/lib/barque-agent
        awk '/MemTotal/ {print $2}' /proc/meminfo";
    let total_kib: u64 = node.sh(disks).await.ok().trim().parse().unwrap();
    hosts.bed().start_docker(HOST).unwrap();
    hosts.bed().load_images(&[docker::IMAGE]).unwrap();

    // A host has no systemd: its `systemctl` prints a file.
    let bin = hosts.bed().disk(HOST).unwrap();
    let barque = format!("PATH='{}':$PATH exec '{}' \"$@\"", bin.display(), process::barque().display());
    for (name, script) in [("barque", barque.as_str()), ("systemctl", "cat /run/state || echo running")] {
        std::fs::write(bin.join(name), format!("#!/bin/sh\n{script}\n")).unwrap();
        std::fs::set_permissions(bin.join(name), std::fs::Permissions::from_mode(0o755)).unwrap();
    }
    hosts.install(HOST, Daemon::Master).await;
    hosts.start(HOST, Daemon::Master);
    hosts.master_ready(HOST).await;
    hosts.install(HOST, Daemon::Agent).await;
    let config = json!({"reservedMemory": format!("{}Ki", total_kib - (POD_MEMORY << 10)),
        "eviction": {"pressureTransitionPeriodSeconds": 0}, "imageGc": {"periodSeconds": 3600}});
    hosts.configure(HOST, Daemon::Agent, &config.to_string());
    hosts.set_program(HOST, &bin.join("barque"));
    hosts.start(HOST, Daemon::Agent);
    hosts.node_ready(HOST).await;
    let allocatable = &hosts.get(NODE).await.unwrap()["status"]["allocatable"];
    assert_eq!([&allocatable["memory"], &allocatable["ephemeral-storage"]], ["150Mi", "90Mi"]);
    Some(node)
}

async fn restart(node: &Node, config: &str) {
    node.hosts.stop(HOST, Daemon::Agent).await;
    node.hosts.configure(HOST, Daemon::Agent, config);
    node.hosts.start(HOST, Daemon::Agent);
}

fn first(pod: &Value) -> &Value {
    &pod["status"]["containerStatuses"][0]
}

/// A Pod that needs `seconds` to stop, and then adds its name to the host's /run/out/order.
fn recording(name: &str, seconds: u32, mut spec: Value) -> Value {
    spec["terminationGracePeriodSeconds"] = json!(3600);
    spec["volumes"] = json!([{"name": "out", "hostPath": {"path": "/run/out", "type": "DirectoryOrCreate"}}]);
    let script = format!("trap 'sleep {seconds}; echo {name} >> /out/order; exit' TERM; sleep 3600 & wait");
    pod(name, &script, spec, json!({"volumeMounts": [{"name": "out", "mountPath": "/out"}]}))
}

/// A Pod with an emptyDir at /v that ignores SIGTERM, and asks for an hour of grace.
fn greedy(name: &str, script: &str, empty_dir: Value) -> Value {
    let spec = json!({"terminationGracePeriodSeconds": 3600, "volumes": [{"name": "v", "emptyDir": empty_dir}]});
    pod(name, &format!("{script}; sleep 3600"), spec, json!({"volumeMounts": [{"name": "v", "mountPath": "/v"}]}))
}

async fn failed(node: &Node, name: &str, reason: &str, message: &str, disruption: bool) {
    let pod = node.phase(name, "Failed").await;
    let status = &pod["status"];
    assert!(status["reason"] == reason && status["message"].as_str().unwrap().contains(message), "{status}");
    assert_eq!(condition(&pod, "DisruptionTarget")["reason"] == "TerminationByKubelet", disruption, "{status}");
}

async fn node_condition(node: &Node, kind: &str, status: &str) {
    node.wait_at(NODE, &format!("has {kind}={status}"), |node| condition(node, kind)["status"] == status).await;
}

async fn memory(node: &Node) {
    // Once it is admitted, which it would not be under pressure.
    node.wait("limited", "is accepted", |pod| pod["status"]["startTime"].is_string()).await;
    node.create(&greedy("memory", "fallocate -l 150M /v/f", json!({"medium": "Memory"}))).await;
    failed(node, "memory", "Evicted", "low on resource: memory. Threshold quantity: 100Mi", true).await;
    node.event(HOST, "NodeHasInsufficientMemory").await;
    node.event(HOST, "NodeHasSufficientMemory").await;
}

/// Exceeding its own limit is no disruption: a Job that ignores disruptions would retry for ever.
async fn limits(node: &Node) {
    node.create(&greedy("limited", "fallocate -l 2M /v/f", json!({"sizeLimit": "1Mi"}))).await;
    failed(node, "limited", "Evicted", "exceeds the limit \"1Mi\"", false).await;
}

/// Each disk is charged with what lies on it.
async fn disks(node: &Node) {
    node.run(&greedy("volume", "fallocate -l 40M /v/f", json!({}))).await;
    node.run(&greedy("layer", "until test -e /go; do sleep 0.2; done; cat /dev/zero > /f", json!({}))).await;
    // To the last byte, so that Docker cannot record the container's exit.
    let pid = "$(docker inspect -f '{{.State.Pid}}' $(docker ps -q -f name=barque_main_layer))";
    node.sh(&format!("{LEAVE}; leave 37; touch /proc/{pid}/root/go")).await.ok();
    failed(node, "layer", "Evicted", "ephemeral-storage. Threshold quantity: 30Mi", true).await;
    node.event(HOST, "NodeHasNoDiskPressure").await;
    assert_eq!(first(&node.get("layer").await)["state"]["terminated"]["exitCode"], 137);
    // It cannot be pulled again.
    node.sh("docker image inspect local:1; rm /var/lib/docker/ballast").await.ok();

    // No inode is left, not even for the agent's own files.
    node.create(&greedy("inodes", "cd /v; seq 4000 | xargs touch 2>&-", json!({}))).await;
    failed(node, "inodes", "Evicted", "low on resource: inodes", true).await;
    node_condition(node, "DiskPressure", "False").await;
    assert!(is_ready(&node.get("volume").await));
    node.kubectl().args(&["delete", "pod", "volume", "--now", "--wait=false"]).await.ok();
}

async fn garbage(node: &Node) {
    restart(node, "imageGc: {includeLocal: true}").await;
    node.create(&pod("done", "fallocate -l 20M /f", json!({"restartPolicy": "Never"}), json!({}))).await;
    let done = node.phase("done", "Succeeded").await;
    let containers = "$(docker ps -aq -f label=barque.io/pod=done)";
    node.sh(&format!("{LEAVE}; leave 25")).await.ok();
    node.until("! docker image inspect local:1 && ! docker image inspect alias:1").await;
    node.until("test $(df -m --output=avail /var/lib/docker | tail -1) -gt 40").await;
    node.sh(&format!("test -n \"{containers}\"; {LEAVE}; leave 25")).await.ok();
    node.until(&format!("test -z \"{containers}\"")).await;

    // Above the collector's threshold, and below that of eviction.
    restart(node, "imageGc: {periodSeconds: 1, minimumAgeSeconds: 0}").await;
    node.sh(&format!("tar cT /dev/null | docker import - late:1; {LEAVE}; leave 37")).await.ok();
    node.until("! docker image inspect late:1").await;
    node.event(HOST, "FreeDiskSpaceFailed").await;
    node.sh("docker inspect archived:1 foreign:1 foreign; rm /var/lib/docker/ballast").await.ok();
    assert_eq!(first(&node.get("done").await)["state"], first(&done)["state"]);
}

/// A soft threshold that is always met evicts all but critical Pods, the largest first.
async fn pids(node: &Node) {
    node.run(&recording("forks", 3, json!({}))).await;
    node.exec("forks", "for i in 1 2 3 4 5; do sleep 3600 >/dev/null 2>&1 & done").await.ok();
    restart(node, "eviction: {soft: {pid.available: 1G}, softGracePeriodSeconds: {pid.available: 1}}").await;
    node.wait_at(NODE, "is tainted", |node| node["spec"]["taints"].to_string().contains("pid-pressure")).await;
    node.create(&pod("rejected", IDLE, json!({"nodeName": HOST}), json!({}))).await;
    failed(node, "rejected", "Evicted", "The node had condition: [PIDPressure]", false).await;
    failed(node, "bystander", "Evicted", "low on resource: pids", true).await;
    assert_eq!(node.sh("cat /run/out/order; rm /run/out/order").await.ok(), "forks\n");
}

async fn shutdown(node: &Node) {
    let config = "{eviction: {soft: null, softGracePeriodSeconds: null},
        shutdown: {gracePeriodSeconds: 38, criticalPodsSeconds: 30}}";
    restart(node, config).await;
    let pods = [recording("regular", 1, json!({})), greedy("stubborn", "true", json!({}))];
    let (_, _, web) = tokio::join!(node.run(&pods[0]), node.run(&pods[1]), deploy_web(node));
    node.sh("echo stopping > /run/state").await.ok();
    tokio::join!(node.hosts.stop(HOST, Daemon::Agent), async {
        node_condition(node, "Ready", "False").await;
        node.create(&pod("too-late", IDLE, json!({"nodeName": HOST}), json!({}))).await;
    });
    assert_eq!(node.sh("cat /run/out/order; docker ps -q").await.ok(), "regular\ncritical\n");
    for name in ["regular", "stubborn", "critical"] {
        failed(node, name, "Terminated", "imminent node shutdown", true).await;
    }
    failed(node, "too-late", "NodeShutdown", "shutting down", false).await;
    return_alone(node, &web).await;
}

/// A Deployment behind a node port and a headless Service; returns its Pod once that is ready.
async fn deploy_web(node: &Node) -> Value {
    let labels = json!({"name": "web"});
    let probe = json!({"readinessProbe": {"tcpSocket": {"port": 80}, "periodSeconds": 1}});
    let template = json!({"metadata": {"labels": labels},
        "spec": pod("web", "exec httpd -f -h /etc", json!({}), probe)["spec"]});
    let deployment = json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web"},
        "spec": {"selector": {"matchLabels": labels}, "template": template}});
    node.kubectl().apply(&deployment.to_string()).await;
    for (name, spec) in [
        ("web", json!({"selector": labels, "type": "NodePort", "ports": [{"port": 80, "nodePort": 30080}]})),
        ("peers", json!({"selector": labels, "clusterIP": "None"})),
    ] {
        node.create(&json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": name}, "spec": spec})).await;
    }
    let path = format!("{NAMESPACE}/pods?labelSelector=name%3Dweb");
    let list = node.wait_at(&path, "has a ready Pod", |list| is_ready(&list["items"][0])).await;
    serves(node, &list["items"][0]).await;
    list["items"][0].clone()
}

/// Waits until the node port responds, and the headless name has this Pod's address.
async fn serves(node: &Node, web: &Value) {
    let (name, address) = (web["metadata"]["name"].as_str().unwrap(), web["status"]["podIP"].as_str().unwrap());
    node.until(&format!("timeout 2 busybox wget -Y off -qO- http://{}:30080/group", node.hosts.ipv4(HOST))).await;
    let main = format!("$(docker ps -q -f label=barque.io/pod={name} -f label=barque.io/container=main)");
    node.until(&format!("docker exec {main} nslookup -type=a peers.default.svc.cluster.local. | grep -Fw {address}"))
        .await;
}

/// Without a master, the Deployment's Pod runs again in place of its replacement, until the master is back.
async fn return_alone(node: &Node, web: &Value) {
    let name = web["metadata"]["name"].as_str().unwrap();
    failed(node, name, "Terminated", "imminent node shutdown", true).await;
    node.hosts.kill(HOST, Daemon::Master).await;
    node.hosts.start(HOST, Daemon::Agent);
    serves(node, web).await;
    assert_eq!(node.sh("docker ps -q -f label=barque.io/pod=regular").await.ok(), "", "its end was recorded");

    node.hosts.start(HOST, Daemon::Master);
    node.hosts.master_ready(HOST).await;
    node.hosts.node_ready(HOST).await;
    node.until(&format!("test -z \"$(docker ps -q -f label=barque.io/pod={name})\"")).await;
    failed(node, name, "Terminated", "imminent node shutdown", true).await;
}
