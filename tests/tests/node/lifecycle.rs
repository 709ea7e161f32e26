//! Termination, hooks, probes, deadlines, and Pods that a node cannot run.

use futures::FutureExt as _;

use super::*;

const IDLE: &str = "exec sleep 900";

#[tokio::test]
async fn pods_start_and_end_as_under_a_kubelet() {
    let plan = Plan { old_docker: true, ..Plan::new(&[Role::MasterAndNode]) };
    let Some(hosts) = Hosts::launch(plan).await else { return };
    let node = &Node { hosts };
    futures::future::join_all([
        hooks_begin_together_and_sidecars_end_last(node).boxed_local(),
        a_shorter_grace_period_ends_a_hook(node).boxed_local(),
        a_forced_deletion_does_not_wait(node).boxed_local(),
        a_failed_post_start_hook_keeps_a_container_unready(node).boxed_local(),
        probes_reach_the_node_address(node).boxed_local(),
        exec_probes_leave_no_process(node).boxed_local(),
        an_engine_error_is_no_failed_probe(node).boxed_local(),
        an_unhealthy_container_restarts_after_a_clean_exit(node).boxed_local(),
        a_pod_succeeds_after_its_sidecar_with_the_end_of_its_message(node).boxed_local(),
        a_command_that_cannot_start_is_logged_once(node).boxed_local(),
        unsupported_fields_are_named(node).boxed_local(),
        a_sandbox_is_created_by_image_id(node).boxed_local(),
    ])
    .await;
}

fn command(script: &str) -> Value {
    json!({"exec": {"command": ["sh", "-c", script]}})
}

fn main_status(pod: &Value) -> &Value {
    &pod["status"]["containerStatuses"][0]
}

fn main_id(pod: &Value) -> &str {
    main_status(pod)["containerID"].as_str().unwrap().trim_start_matches("docker://")
}

/// A container that notes its start and its SIGTERM in files of the host.
fn noting(name: &str, pre_stop: &str) -> Value {
    let mut noting =
        container(name, &format!("trap 'echo {name} >>/v/ends; exit' TERM; touch /v/{name}; sleep 900 & wait"));
    noting["volumeMounts"] = json!([{"name": "v", "mountPath": "/v"}]);
    noting["lifecycle"] = json!({"preStop": command(pre_stop)});
    noting
}

fn noting_pod(name: &str, pre_stop: &str, sidecars: &[Value]) -> Value {
    let volume = json!({"name": "v", "hostPath": {"path": format!("/run/{name}"), "type": "DirectoryOrCreate"}});
    let spec = json!({"terminationGracePeriodSeconds": 900, "volumes": [volume], "initContainers": sidecars});
    pod(name, "", spec, noting("main", pre_stop))
}

fn sidecar(mut container: Value) -> Value {
    container["restartPolicy"] = json!("Always");
    container
}

async fn hooks_begin_together_and_sidecars_end_last(node: &Node) {
    let sidecars = [noting("first", "touch /v/hook"), noting("second", "true")].map(sidecar);
    node.run(&noting_pod("order", "until [ -e /v/hook ]; do sleep 0.2; done", &sidecars)).await;
    node.until("cd /run/order && ls main first second").await;
    node.delete("order").await;
    assert_eq!(node.sh("cat /run/order/ends").await.ok(), "main\nsecond\nfirst\n");
}

async fn a_shorter_grace_period_ends_a_hook(node: &Node) {
    node.run(&noting_pod("shorter", "touch /v/hook; sleep 900", &[])).await;
    node.kubectl().ok("delete pod shorter --wait=false").await;
    node.until("cd /run/shorter && ls main hook").await;
    node.kubectl().ok("delete pod shorter --grace-period=1 --wait=false").await;
    node.until("grep main /run/shorter/ends").await;
}

async fn a_forced_deletion_does_not_wait(node: &Node) {
    let pod = node.run(&pod("forced", IDLE, json!({"terminationGracePeriodSeconds": 900}), json!({}))).await;
    node.hosts.assert_engine(HOST, "pod=forced").await;
    node.kubectl().ok("delete pod forced --force").await;
    node.until(&format!("docker inspect {} 2>&1 | grep -i 'no such'", main_id(&pod))).await;
}

/// Keeps out lists of containers that look up an image for each Pod.
async fn a_sandbox_is_created_by_image_id(node: &Node) {
    node.run(&pod("by-id", IDLE, json!({"shareProcessNamespace": true}), json!({}))).await;
    let sandbox = "$(docker ps -q -f label=barque.io/pod=by-id -f label=barque.io/container=POD)";
    let format = r#"{{eq .Image .Config.Image}} {{index .Config.Labels "barque.io/image"}}"#;
    assert_eq!(node.sh(&format!("docker inspect -f '{format}' {sandbox}")).await.ok(), "true barque/pause:1\n");
}

async fn a_failed_post_start_hook_keeps_a_container_unready(node: &Node) {
    let hook = json!({"lifecycle": {"postStart": command("echo no; exit 3")}});
    node.create(&pod("hook", IDLE, json!({"terminationGracePeriodSeconds": 900}), hook)).await;
    let failed = |pod: &Value| main_status(pod)["state"]["waiting"]["reason"] == "PostStartHookError";
    assert!(!is_ready(&node.wait("hook", "shows the failure", failed).await));
    assert_eq!(node.event("hook", "FailedPostStartHook").await, "PostStartHook failed: command exited with 3: no");
    node.event("hook", "Killing").await;
}

async fn probes_reach_the_node_address(node: &Node) {
    let main = json!({
        "env": [{"name": "IP", "valueFrom": {"fieldRef": {"fieldPath": "status.podIP"}}}],
        "startupProbe": {"tcpSocket": {"port": 19100}, "periodSeconds": 1, "failureThreshold": 900},
        "readinessProbe": {"httpGet": {"path": "/hosts", "port": 19100}, "periodSeconds": 1},
    });
    node.run(&pod("host", "exec httpd -f -h /etc -p $IP:19100", json!({"hostNetwork": true}), main)).await;
}

async fn exec_probes_leave_no_process(node: &Node) {
    let mut probe = command("[ -e /tmp/tried ] || { touch /tmp/tried; sleep $(LONG); sleep $(LONG); }");
    (probe["periodSeconds"], probe["timeoutSeconds"]) = (json!(2), json!(2));
    let main = json!({"env": [{"name": "LONG", "value": "777"}], "readinessProbe": probe});
    node.run(&pod("leak", IDLE, json!({}), main)).await;
    assert_eq!(node.event("leak", "Unhealthy").await, "Readiness probe failed: command timed out after 2s");
    let processes = node.exec("leak", "ps -o args").await.ok();
    assert!(!processes.lines().any(|line| line == "sleep 777"), "{processes}");
    node.delete("leak").await;
}

async fn an_engine_error_is_no_failed_probe(node: &Node) {
    let probe = json!({"exec": {"command": ["true"]}, "initialDelaySeconds": 10, "periodSeconds": 3, "timeoutSeconds": 60, "failureThreshold": 2});
    let before = node.run(&pod("paused", IDLE, json!({}), json!({"livenessProbe": probe}))).await;
    // Docker refuses to run commands in a paused container.
    node.until(&format!("docker pause {}", main_id(&before))).await;
    let events = format!("{NAMESPACE}/events?fieldSelector=involvedObject.name=paused,reason=Unhealthy");
    let repeated =
        |event: &Value| event["count"].as_i64() > Some(2) && event["message"].to_string().contains("errored");
    node.wait_at(&events, "has errors", |list| list["items"].as_array().into_iter().flatten().any(repeated)).await;
    node.sh(&format!("docker unpause {}", main_id(&before))).await.ok();
    assert_eq!(main_id(&node.get("paused").await), main_id(&before));
}

async fn an_unhealthy_container_restarts_after_a_clean_exit(node: &Node) {
    let mut probe = command("[ ! -e /tmp/trapped ]");
    json_patch::merge(&mut probe, &json!({"periodSeconds": 1, "timeoutSeconds": 60, "failureThreshold": 1}));
    let script = "trap 'exit 0' TERM; touch /tmp/trapped; sleep 900 & wait";
    let spec = json!({"restartPolicy": "OnFailure", "terminationGracePeriodSeconds": 60});
    node.create(&pod("clean", script, spec, json!({"livenessProbe": probe}))).await;
    let pod = node.wait("clean", "restarts", |pod| main_status(pod)["restartCount"].as_i64() > Some(0)).await;
    assert_eq!(main_status(&pod)["lastState"]["terminated"]["exitCode"], 0);
    assert_eq!(node.warnings("clean", "stopping an unhealthy container")[0], "container=main probe=liveness");
}

async fn a_pod_succeeds_after_its_sidecar_with_the_end_of_its_message(node: &Node) {
    let spec = json!({"restartPolicy": "Never", "initContainers": [sidecar(container("side", IDLE))]});
    node.create(&pod("job", "seq 5000 >/dev/termination-log", spec, json!({}))).await;
    let pod = node.phase("job", "Succeeded").await;
    assert_eq!(pod["status"]["initContainerStatuses"][0]["state"]["terminated"]["exitCode"], 137);
    assert!(node.warnings("job", "container failed").is_empty(), "a requested stop is no failure");
    let message = main_status(&pod)["state"]["terminated"]["message"].as_str().unwrap();
    assert_eq!((message.len(), message.lines().last()), (4096, Some("5000")));
}

async fn a_command_that_cannot_start_is_logged_once(node: &Node) {
    node.create(&pod("typo", "", json!({"restartPolicy": "Always"}), json!({"command": ["/absent"]}))).await;
    node.wait("typo", "is retried", |pod| main_status(pod)["restartCount"].as_i64() > Some(0)).await;
    let lines = node.warnings("typo", "Pod setup failed");
    assert!(lines.len() == 1 && lines[0].starts_with("container=main reason=RunContainerError"), "{lines:?}");
    node.delete("typo").await;
}

async fn unsupported_fields_are_named(node: &Node) {
    let template = pod("users", IDLE, json!({"hostUsers": false}), json!({}));
    let deployment = json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "users"},
        "spec": {"selector": {"matchLabels": {"name": "users"}},
            "template": {"metadata": template["metadata"], "spec": template["spec"]}}});
    let created = node.kubectl().with_input(&["create", "-f", "-"], &deployment.to_string()).await;
    assert!(created.stderr.contains("Warning: spec.template.spec.hostUsers: false is not supported"), "{created:?}");
    let says_why = |list: &Value| condition(&list["items"][0], "PodScheduled").to_string().contains("spec.hostUsers");
    let pods = node.wait_at(&format!("{NAMESPACE}/pods?labelSelector=name%3Dusers"), "says why", says_why).await;
    assert_eq!(pods["items"].as_array().unwrap().len(), 1);
    let has_revision = |object: &Value| object["metadata"]["annotations"]["deployment.kubernetes.io/revision"] == "1";
    let stored =
        node.wait_at("/apis/apps/v1/namespaces/default/deployments/users", "has a revision", has_revision).await;
    assert_eq!(stored["metadata"]["generation"], 1);

    node.create(&pod("bound", IDLE, json!({"hostUsers": false, "nodeName": HOST}), json!({}))).await;
    let bound =
        node.wait("bound", "waits", |pod| main_status(pod)["state"]["waiting"]["reason"] == "Unsupported").await;
    assert_eq!(bound["status"]["phase"], "Pending");
    node.delete("bound").await;

    let sysctl = json!({"securityContext": {"sysctls": [{"name": "kernel.msgmax", "value": "1"}]}});
    node.create(&pod("rejected", IDLE, sysctl, json!({}))).await;
    node.phase("rejected", "Failed").await;
    let row = node.kubectl().ok("get pod rejected").await;
    assert!(row.contains("SysctlForbidden"), "{row}");
}
