//! Device plugins, with `tests/clients/devices/plugin.py`.

use std::process::Command;

use barque_tests::hosts::Daemon;
use barque_tests::{tools, workspace_root};
use tokio::time::Instant;

use super::*;

const RESOURCE: &str = "example.com/zero";

/// A Pod whose container has one device. It exits whenever `/tmp/exit` appears.
fn with_device(name: &str, spec: Value) -> Value {
    let main = json!({"resources": {"limits": {RESOURCE: "1"}}, "env": [{"name": "OVERRIDDEN", "value": "own"}]});
    pod(name, "until [ -e /tmp/exit ]; do sleep 1; done", spec, main)
}

/// Checks what the plugin has added to a Pod's container, and returns the ID of its device.
async fn device_of(node: &Node, pod: &str) -> String {
    let script = r#"[ "$(echo /dev/zero-*)" = "/dev/zero-$ZERO" ]
        [ "$(head -c 4 "/dev/zero-$ZERO" | wc -c)" -eq 4 ]
        [ "$OVERRIDDEN" = own ]
        grep -q "$ZERO" /plugin/starts
        if touch /plugin/written; then exit 1; fi
        echo "$ZERO""#;
    node.exec(pod, script).await.ok().trim().to_owned()
}

async fn offers(node: &Node, capacity: &str, allocatable: &str) {
    let what = format!("has {capacity} devices, {allocatable} allocatable");
    node.wait_at(&format!("/api/v1/nodes/{HOST}"), &what, |node| {
        node["status"]["capacity"][RESOURCE] == capacity && node["status"]["allocatable"][RESOURCE] == allocatable
    })
    .await;
}

#[tokio::test]
async fn a_plugin_gives_pods_their_devices() {
    if !tools::PYTHON.available() {
        return;
    }
    let Some(node) = Node::launch("").await else { return };
    let since = Instant::now();
    let step = |what: &str| println!("{:5.1} s  {what}", since.elapsed().as_secs_f64());

    step("the plugin registers");
    let state = node.hosts.bed().dir().join("plugin");
    std::fs::create_dir(&state).unwrap();
    node.until("test -S /var/lib/kubelet/device-plugins/kubelet.sock").await;
    let mut plugin = Command::new("python3");
    plugin.arg("-B").arg(workspace_root().join("tests/clients/devices/plugin.py")).arg(&state);
    let libraries = [tools::PYTHON.path(), workspace_root().join("src/node/node-plugins/proto")];
    plugin.env("PYTHONPATH", std::env::join_paths(libraries).unwrap());
    node.hosts.bed().host(HOST).unwrap().spawn(&plugin, &node.hosts.bed().dir().join("plugin.log")).unwrap();
    offers(&node, "2", "2").await;

    step("a Pod gets the preferred device, and passes it on from its init container");
    let mut init = container("init", "test -c /dev/zero-b");
    init["resources"] = json!({"limits": {RESOURCE: "1"}});
    node.run(&with_device("first", json!({"initContainers": [init]}))).await;
    assert_eq!(device_of(&node, "first").await, "b");

    step("a second Pod gets the other device, and a third waits");
    node.run(&with_device("second", json!({"restartPolicy": "Never"}))).await;
    assert_eq!(device_of(&node, "second").await, "a");
    node.create(&with_device("third", json!({}))).await;
    let message = node.event("third", "FailedScheduling").await;
    assert!(message.contains(RESOURCE), "{message}");

    step("the agent is killed, and the plugin registers again with an unhealthy device");
    node.hosts.kill(HOST, Daemon::Agent).await;
    std::fs::write(state.join("b.unhealthy"), "").unwrap();
    node.hosts.start(HOST, Daemon::Agent);
    offers(&node, "2", "1").await;
    assert_eq!(device_of(&node, "first").await, "b");
    std::fs::remove_file(state.join("b.unhealthy")).unwrap();
    offers(&node, "2", "2").await;

    step("the second Pod ends; the third gets its device, although the plugin prefers the first Pod's");
    // The container may exit before the command's status is reported.
    node.exec("second", "touch /tmp/exit").await;
    node.phase("second", "Succeeded").await;
    node.wait("third", "is ready", is_ready).await;
    assert_eq!(device_of(&node, "third").await, "a");
    assert_eq!(node.get("first").await["status"]["containerStatuses"][0]["restartCount"], 0);
}
