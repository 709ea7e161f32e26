//! Pods without a sandbox container, on a current Docker (RFD 0028).

use std::time::Duration;

use barque_tests::hosts::{fencing_config, has_current_docker};
use barque_tests::process;
use futures::future::join_all;

use super::*;

const SHIM: &str = "/run/shims/containerd-shim-barque-v2";
const SANDBOX_CONTAINERS: &str = "docker ps -aq -f label=barque.io/container=POD";
const LEASE: Duration = Duration::from_secs(10);
/// Exits with 0 when Docker stops.
const IDLE: &str = "trap 'exit 0' TERM; sleep 3600 & wait";

/// A shell expression for the ids of a Pod's running containers `main`.
fn running(pod: &str) -> String {
    format!("$(docker ps -q -f label=barque.io/pod={pod} -f label=barque.io/container=main)")
}

fn annotated(name: &str, key: &str, value: &str, spec: Value) -> Value {
    let mut pod = pod(name, IDLE, spec, json!({}));
    pod["metadata"]["annotations"] = json!({key: value});
    pod
}

async fn restarted(node: &Node, pod: &str, statuses: &str) -> Value {
    node.wait(pod, "has restarted", |pod| {
        is_ready(pod) && pod["status"][statuses][0]["restartCount"].as_u64() > Some(0)
    })
    .await
}

async fn start_master(node: &Node) {
    node.hosts.start(HOST, Daemon::Master);
    node.hosts.master_ready(HOST).await;
}

#[tokio::test]
async fn pods_need_no_sandbox_container_and_fail_closed() {
    if !has_current_docker() {
        return;
    }
    let plan = Plan { agent_config: Some(fencing_config(LEASE)), ..Plan::new(&[Role::MasterAndNode]) };
    let Some(hosts) = Hosts::launch(plan).await else { return };
    let node = &Node { hosts };
    let pods = [
        pod("web", &format!("httpd -h /etc; {IDLE}"), json!({}), json!({"securityContext": {"privileged": true}})),
        annotated("stray", "barque.io/namespaces", "/proc/1/ns", json!({})),
        annotated("once", "barque.dev/restart", "no", json!({})),
        annotated("unique", "barque.dev/unique", "db", json!({})),
    ];
    join_all(pods.iter().map(|pod| node.run(pod))).await;
    let doctor = node.hosts.barque(HOST, &["doctor"]).await.stdout;
    assert!(doctor.contains("new sandboxes are mounted namespaces"), "{doctor}");
    node.hosts.assert_engine(HOST, "namespace=default").await;
    assert_eq!(node.sh(SANDBOX_CONTAINERS).await.ok(), "");

    a_restart_keeps_the_namespaces(node).await;
    a_lost_container_does_not_run_twice(node).await;
    fencing_ends_the_sandbox(node).await;
    dockers_restart_ends_the_sandbox(node).await;
    nothing_starts_by_hand_after_a_reboot(node).await;
    turning_it_off_restarts_nothing(node).await;
    a_rollback_keeps_the_sandbox(node).await;
}

async fn a_restart_keeps_the_namespaces(node: &Node) {
    let sysctl = "/proc/sys/net/ipv4/ip_unprivileged_port_start";
    let change = format!("cat {sysctl}; echo 500 >{sysctl}; echo kept >/dev/shm/file; touch /dev/mqueue/queue");
    assert_eq!(node.exec("web", &change).await.ok(), "0\n");
    let before = node.get("web").await;
    let address = before["status"]["podIP"].as_str().unwrap();
    node.sh(&format!("docker kill {}", running("web"))).await.ok();
    assert_eq!(restarted(node, "web", "containerStatuses").await["status"]["podIP"], address);
    node.until(&format!("busybox wget -Y off -qO- http://{address}/hostname | grep -x web")).await;
    let look = format!("hostname; wget -qO- http://127.0.0.1/hostname; cat {sysctl} /dev/shm/file; ls /dev/mqueue");
    assert_eq!(node.exec("web", &look).await.ok(), "web\nweb\n500\nkept\nqueue\n");
    let metrics = format!("kubectl get --raw /api/v1/nodes/{HOST}/proxy/metrics/cadvisor");
    node.until(&format!("{metrics} | grep '^container_network_receive_bytes_total.*pod=\"web\"'")).await;
}

/// Without the script, Docker reports an exit and leaves the process running.
async fn a_lost_container_does_not_run_twice(node: &Node) {
    let printed = node.sh(&format!("docker inspect -f '{{{{.State.Pid}}}}' {}", running("stray"))).await.ok();
    let pid = printed.trim();
    node.sh(&format!("rm {SHIM}; kill -KILL $(awk '/^PPid/ {{print $2}}' /proc/{pid}/status)")).await.ok();
    restarted(node, "stray", "containerStatuses").await;
    node.sh(&format!("test -x {SHIM}; test ! -e /proc/{pid}/exe")).await.ok();
}

async fn fencing_ends_the_sandbox(node: &Node) {
    let spec = json!({"initContainers": [container("init", "true")]});
    node.run(&annotated("fenced", "barque.dev/failover", "fence", spec)).await;
    node.hosts.kill(HOST, Daemon::Master).await;
    node.until(&format!("test -z \"{}\"", running("fenced"))).await;
    start_master(node).await;
    restarted(node, "fenced", "initContainerStatuses").await;
    join_all(["fenced", "web", "stray"].map(|pod| node.delete(pod))).await;
    eventually("the watchdog stops", || async {
        if node.hosts.bed().watchdog(HOST).unwrap().running { Err("it runs") } else { Ok(()) }
    })
    .await;
}

/// An agent that has heard of no leader holds the unique Pod. The other one's exit is not its own, and so not final.
async fn dockers_restart_ends_the_sandbox(node: &Node) {
    let unique = node.get("unique").await;
    let uid = unique["metadata"]["uid"].as_str().unwrap();
    node.hosts.stop(HOST, Daemon::Agent).await;
    node.hosts.kill(HOST, Daemon::Master).await;
    node.sh("pid=$(cat /run/docker.pid); kill $pid; while kill -0 $pid; do sleep 0.2; done").await.ok();
    node.hosts.bed().start_docker(HOST).unwrap();
    node.hosts.start(HOST, Daemon::Agent);
    node.until(&format!("test -n \"{}\"; ! grep {uid}/sandboxes /proc/mounts", running("once"))).await;
    node.sh(&format!("test -z \"{}\"", running("unique"))).await.ok();
}

async fn nothing_starts_by_hand_after_a_reboot(node: &Node) {
    // A real machine has the script on its disk.
    let id = node.sh(&format!("cp {SHIM} /var/lib/kubelet/shim; echo {}", running("once"))).await.ok();
    node.hosts.bed().power_off(HOST).unwrap();
    node.hosts.bed().boot(HOST).unwrap();
    let refused = node.sh(&format!("cp /var/lib/kubelet/shim {SHIM}; docker start {id}")).await.fails();
    assert!(refused.contains("are gone"), "{refused}");
    start_master(node).await;
    node.hosts.start(HOST, Daemon::Agent);
    restarted(node, "unique", "containerStatuses").await;
    assert_eq!(node.sh(SANDBOX_CONTAINERS).await.ok(), "");
}

async fn turning_it_off_restarts_nothing(node: &Node) {
    let before = node.sh(&format!("echo {}", running("unique"))).await.ok();
    node.hosts.stop(HOST, Daemon::Agent).await;
    node.hosts.configure(HOST, Daemon::Agent, "mountNamespaces: false");
    node.hosts.start(HOST, Daemon::Agent);
    node.run(&pod("later", IDLE, json!({}), json!({}))).await;
    node.sh(&format!("{SANDBOX_CONTAINERS} -f label=barque.io/pod=later | grep .")).await.ok();
    assert_eq!(node.sh(&format!("echo {}", running("unique"))).await.ok(), before);
}

async fn a_rollback_keeps_the_sandbox(node: &Node) {
    let Some(previous) = process::previous_barque() else {
        barque_prerequisites::not_run("the rollback needs the last release: make test-mixed");
        return;
    };
    let old = node.sh(&format!("echo {}", running("unique"))).await.ok();
    node.hosts.stop(HOST, Daemon::Agent).await;
    node.hosts.set_program(HOST, &previous);
    node.hosts.start(HOST, Daemon::Agent);
    // By then the agent has acted on the Pods that it found.
    node.run(&pod("rolled-back", IDLE, json!({}), json!({}))).await;
    let unique = node.wait("unique", "is ready", is_ready).await;
    let address = unique["status"]["podIP"].as_str().unwrap();
    node.until(&format!("kubectl exec unique -- true; busybox ping -c 1 -W 1 {address}")).await;
    assert_eq!(node.sh(&format!("echo {}", running("unique"))).await.ok(), old);
    node.hosts.assert_engine(HOST, "pod=unique").await;
}
