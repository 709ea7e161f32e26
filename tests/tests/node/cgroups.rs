//! Pod cgroups, resize, PID limits, OOM scores and security contexts, as the kernel shows them.

use barque_tests::hosts::Daemon;

use super::*;

const CONFIG: &str = "{reservedCpu: 250m, reservedMemory: 512Mi, runtime: {docker: {podPidsLimit: 60}}}";
const SLEEP: &str = "exec sleep 3600";
const MIB: u64 = 1 << 20;
/// Interface files: the v1 controller, and the names on v1 and v2.
type File = [&'static str; 3];
const MEMORY: File = ["memory", "memory.limit_in_bytes", "memory.max"];
const QUOTA: File = ["cpu", "cpu.cfs_quota_us", "cpu.max"];
const WEIGHT: File = ["cpu", "cpu.shares", "cpu.weight"];
const PIDS: File = ["pids", "pids.max", "pids.max"];

fn is_v2() -> bool {
    std::path::Path::new("/sys/fs/cgroup/cgroup.controllers").exists()
}

fn weight(shares: u64) -> u64 {
    if is_v2() { 1 + (shares - 2) * 9999 / 262_142 } else { shares }
}

fn parent(cgroup: &str) -> &str {
    cgroup.rsplit_once('/').unwrap().0
}

fn sized(cpu: &str, memory: &str) -> Value {
    let amounts = json!({"cpu": cpu, "memory": memory});
    json!({"resources": {"requests": amounts, "limits": amounts}})
}

/// A file in `/proc` of a container's first process. The sandbox is called `POD`.
async fn process(node: &Node, pod: &str, container: &str, file: &str) -> String {
    let id = format!("$(docker ps -q -f label=barque.io/pod={pod} -f label=barque.io/container={container})");
    node.until(&format!("cat /proc/$(docker inspect -f '{{{{.State.Pid}}}}' {id} || echo none)/{file}")).await
}

async fn cgroup(node: &Node, pod: &str, container: &str) -> String {
    let all = process(node, pod, container, "cgroup").await;
    all.lines().find_map(|line| line.split_once(if is_v2() { "0::" } else { ":memory:" })).unwrap().1.to_owned()
}

/// Waits for a value. Hosts share the machine's cgroup file system.
async fn has(cgroup: &str, [controller, v1, v2]: File, value: u64) {
    let path = if is_v2() {
        format!("/sys/fs/cgroup{cgroup}/{v2}")
    } else {
        format!("/sys/fs/cgroup/{controller}{cgroup}/{v1}")
    };
    eventually(&format!("{path} is {value}"), || async {
        let text = std::fs::read_to_string(&path).map_err(|error| error.to_string())?;
        if text.split_whitespace().next() == Some(value.to_string().as_str()) { Ok(()) } else { Err(text) }
    })
    .await;
}

async fn is_removed(node: &Node, cgroup: &str) {
    node.until(&format!("! ls -d /sys/fs/cgroup{cgroup} /sys/fs/cgroup/*{cgroup} 2>/dev/null | grep .")).await;
}

async fn resize(node: &Node, pod: &str, spec: Value) {
    let patch = json!({"spec": spec}).to_string();
    node.kubectl().args(&["patch", "pod", pod, "--subresource=resize", "-p", &patch]).await.ok();
}

async fn resize_main(node: &Node, pod: &str, mut container: Value) {
    container["name"] = json!("main");
    resize(node, pod, json!({"containers": [container]})).await;
}

#[tokio::test]
async fn pods_are_confined() {
    let Some(node) = Node::launch(CONFIG).await else { return };
    tokio::join!(guaranteed(&node), shared_limits(&node), best_effort(&node), seccomp(&node), out_of_memory(&node));
    agent_restart(&node).await;
}

/// Overhead, reservations, the sandbox, and a resize in both directions.
async fn guaranteed(node: &Node) {
    let class = json!({"apiVersion": "node.k8s.io/v1", "kind": "RuntimeClass", "metadata": {"name": "heavy"},
        "handler": "runc", "overhead": {"podFixed": {"cpu": "50m", "memory": "8Mi"}}});
    node.kubectl().apply(&class.to_string()).await;
    node.run(&pod("sure", SLEEP, json!({"runtimeClassName": "heavy"}), sized("200m", "64Mi"))).await;
    let main = cgroup(node, "sure", "main").await;
    let (own, root) = (parent(&main), parent(parent(&main)));
    assert_eq!(parent(&cgroup(node, "sure", "POD").await), own);
    has(own, MEMORY, 72 * MIB).await;
    has(own, WEIGHT, weight(256)).await;

    let info = node.sh("docker info -f '{{.NCPU}} {{.MemTotal}}'").await.ok();
    let info: Vec<u64> = info.split_whitespace().map(|number| number.parse().unwrap()).collect();
    has(root, WEIGHT, weight(info[0] * 1024 - 256)).await;
    has(root, MEMORY, info[1] - 512 * MIB).await;

    let status = process(node, "sure", "POD", "status").await;
    for line in ["Uid:\t65535", "Gid:\t65535", "CapBnd:\t0000000000000000", "NoNewPrivs:\t1", "Seccomp:\t2"] {
        assert!(status.contains(line), "{line}: {status}");
    }
    let may_lower = node.sh("echo -1000 >/proc/self/oom_score_adj").await.status.success();
    for (container, score) in [("main", "-997"), ("POD", "-998")] {
        assert_eq!(process(node, "sure", container, "oom_score_adj").await.trim(), if may_lower { score } else { "0" });
    }

    for (cpu, memory) in [(400, 32), (100, 128)] {
        resize_main(node, "sure", sized(&format!("{cpu}m"), &format!("{memory}Mi"))).await;
        has(&main, QUOTA, cpu * 100).await;
        has(&main, MEMORY, memory * MIB).await;
        has(own, QUOTA, (cpu + 50) * 100).await;
        has(own, MEMORY, (memory + 8) * MIB).await;
    }
}

/// Pod-level limits cover the sum of the containers, and are not lowered below it.
async fn shared_limits(node: &Node) {
    let fill = |name| container(name, &format!("dd if=/dev/zero of=/dev/shm/{name} bs=1M count=25; {SLEEP}"));
    let mut spec = json!({"containers": [fill("a"), fill("b")],
        "resources": {"requests": {"cpu": "125m", "memory": "16Mi"}, "limits": {"memory": "96Mi"}}});
    spec["containers"][0]["env"] =
        json!([{"name": "LIMIT", "valueFrom": {"resourceFieldRef": {"resource": "limits.memory"}}}]);
    node.run(&pod("shared", "", spec, json!({}))).await;
    let first = cgroup(node, "shared", "a").await;
    let own = parent(&first);
    assert!(parent(own).ends_with("/burstable"), "{own}");
    has(own, MEMORY, 96 * MIB).await;
    has(&first, MEMORY, 96 * MIB).await;
    has(parent(own), WEIGHT, weight(128)).await;
    let filled = "until [ $(du -sm /dev/shm | cut -f1) -ge 50 ]; do sleep 0.1; done; echo $LIMIT";
    assert_eq!(node.exec("shared", filled).await.ok().trim(), (96 * MIB).to_string());

    resize(node, "shared", json!({"resources": {"limits": {"memory": "44Mi"}}})).await;
    let stuck =
        node.wait("shared", "cannot shrink", |pod| condition(pod, "PodResizeInProgress")["reason"] == "Error").await;
    assert_eq!(stuck["status"]["resources"]["limits"]["memory"], "96Mi");
    assert!(node.event("shared", "ResizeError").await.contains("below current usage"));
    node.exec("shared", "rm /dev/shm/a /dev/shm/b").await.ok();
    let done = node.wait("shared", "has shrunk", |pod| pod["status"]["resources"]["limits"]["memory"] == "44Mi").await;
    assert!(condition(&done, "PodResizeInProgress").is_null());
    has(own, MEMORY, 44 * MIB).await;
    has(&first, MEMORY, 44 * MIB).await;
}

/// The PID limit holds, and an ended Pod's cgroup goes while its object stays.
async fn best_effort(node: &Node) {
    let script = "until [ -e /go ]; do sleep 0.2; done; for i in $(seq 80); do sleep 3600 & done";
    let message = json!({"terminationMessagePolicy": "FallbackToLogsOnError"});
    node.run(&pod("forks", script, json!({"restartPolicy": "Never"}), message)).await;
    let main = cgroup(node, "forks", "main").await;
    assert!(main.contains("/besteffort/pod"), "{main}");
    has(parent(&main), PIDS, 60).await;
    assert_eq!(process(node, "forks", "main", "oom_score_adj").await.trim(), "1000");
    // The container may end before the command does.
    let _ = node.exec("forks", "touch /go").await;
    let status = node.phase("forks", "Failed").await["status"].to_string();
    assert!(status.contains("can't fork"), "{status}");
    is_removed(node, parent(&main)).await;
}

/// The Pod's limit is reached before the container's equal one; it is an OOM kill all the same.
async fn out_of_memory(node: &Node) {
    let (script, limit) =
        ("sleep 2; exec dd if=/dev/zero of=/dev/null bs=100M count=1", json!({"limits": {"memory": "32Mi"}}));
    node.create(&pod("greedy", script, json!({"restartPolicy": "Never"}), json!({"resources": limit}))).await;
    let ended = node.phase("greedy", "Failed").await;
    assert_eq!(ended["status"]["containerStatuses"][0]["state"]["terminated"]["reason"], "OOMKilled");
    assert_eq!(
        node.warnings("greedy", "container failed"),
        ["container=main exit_code=137 reason=OOMKilled restarts=0"]
    );
}

/// A Localhost profile is waited for, and confines init, main and ephemeral containers.
async fn seccomp(node: &Node) {
    let denied = "mkdir /tmp/x 2>&1 | grep 'not permitted'";
    let spec = json!({"initContainers": [container("init", denied)], "securityContext": {
        "seccompProfile": {"type": "Localhost", "localhostProfile": "no-mkdir.json"},
        "seLinuxOptions": {"level": "s0:c1,c2"}, "windowsOptions": {"runAsUserName": "x"}}});
    let capabilities = json!({"capabilities": {"add": ["ALL", "CHOWN", "KILL"], "drop": ["ALL", "KILL"]}});
    node.create(&pod("filtered", SLEEP, spec, json!({"securityContext": capabilities}))).await;
    assert!(node.event("filtered", "Failed").await.contains("cannot load seccomp profile"));
    let profile = json!({"defaultAction": "SCMP_ACT_ALLOW", "syscalls": [{"names": ["mkdir", "mkdirat"], "action": "SCMP_ACT_ERRNO"}]});
    node.sh(&format!("cd /var/lib/kubelet && mkdir -p seccomp && echo '{profile}' >seccomp/no-mkdir.json")).await.ok();
    node.wait("filtered", "is ready", is_ready).await;
    node.exec("filtered", &format!("{denied}; grep 'CapEff:.0000000000000001' /proc/1/status")).await.ok();
    assert!(node.event("filtered", "SecurityContextIgnored").await.starts_with("seLinuxOptions"));

    let mut root = container("root", "true");
    root["securityContext"] = json!({"runAsNonRoot": true});
    let patch = json!({"spec": {"ephemeralContainers": [container("debug", denied), root]}}).to_string();
    node.kubectl().args(&["patch", "pod", "filtered", "--subresource=ephemeralcontainers", "-p", &patch]).await.ok();
    node.wait("filtered", "confines ephemeral containers", |pod| {
        let all = &pod["status"]["ephemeralContainerStatuses"];
        all[0]["state"]["terminated"]["exitCode"] == 0
            && all[1]["state"]["waiting"]["reason"] == "CreateContainerConfigError"
    })
    .await;
    let image =
        node.sh("docker inspect -f '{{.Config.Image}}' $(docker ps -q -f name=barque_main_filtered)").await.ok();
    assert!(image.starts_with("sha256:"), "{image}");
}

/// A new agent process adopts cgroups, and removes those of Pods that were deleted meanwhile.
async fn agent_restart(node: &Node) {
    let (kept, stale) = (cgroup(node, "sure", "main").await, cgroup(node, "shared", "a").await);
    node.hosts.kill(HOST, Daemon::Agent).await;
    node.kubectl().ok("delete pod shared --force --grace-period=0").await;
    resize_main(node, "sure", sized("300m", "48Mi")).await;
    node.hosts.start(HOST, Daemon::Agent);
    has(&kept, QUOTA, 30_000).await;
    has(parent(&kept), MEMORY, 56 * MIB).await;
    is_removed(node, parent(&stale)).await;
    has(parent(parent(&stale)), WEIGHT, weight(2)).await;
    node.delete("sure").await;
    is_removed(node, parent(&kept)).await;
}
