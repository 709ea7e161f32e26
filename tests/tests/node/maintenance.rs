//! An administrator stops, starts, pauses and removes containers, and restarts Docker's daemons. Nothing runs twice,
//! and no application is blamed. `barque-jepsen maintenance` does the same in random orders.

use std::time::Duration;

use barque_tests::engine;
use barque_tests::hosts::has_current_docker;
use barque_tests::wait::poll;
use futures::future::join_all;

use super::*;

/// Mounted namespaces, and a sandbox container.
const SANDBOXES: [&str; 2] = ["mounted", "sandbox"];
/// The services have these names. They restart only after an interruption.
const SERVICES: [&str; 2] = ["service-mounted", "service-sandbox"];
const IDLE: &str = "trap 'exit 0' TERM; sleep 3600 & wait";
/// A container that is interrupted again within 5 s backs off, so this one shows when it is older.
const AGES: &str = "trap 'exit 0' TERM; sleep 6 & wait; touch /tmp/aged; sleep 3600 & wait";
/// Exits with 0 on SIGTERM, as it does after its work.
const WORK: &str = "trap 'exit 0' TERM; until [ -e /host/done ]; do sleep 0.2 & wait; done";
/// `/host` in the Pods of Jobs.
const DIR: &str = "/var/lib/kubelet/test";
const JOBS: &str = "/apis/batch/v1/namespaces/default/jobs";
const GRACE_SECONDS: u32 = 7;
/// For a kill "at once" on a busy machine.
const KILL_TIMEOUT: Duration = Duration::from_secs(20);
/// First in containerd's `PATH`.
const RUNC: &str = "/run/shims/runc";

/// A Pod that gets a sandbox container if its name ends in `sandbox`.
fn pod_in_sandbox(name: &str, script: &str, spec: Value, main: Value) -> Value {
    let mut pod = pod(name, script, spec, main);
    pod["spec"]["terminationGracePeriodSeconds"] = json!(GRACE_SECONDS);
    if name.ends_with("sandbox") {
        pod["spec"]["securityContext"] = json!({"sysctls": [{"name": "net.ipv4.tcp_syncookies", "value": "1"}]});
    }
    pod
}

fn service(name: &str) -> Value {
    let mut pod = pod_in_sandbox(name, AGES, json!({}), json!({}));
    pod["metadata"]["annotations"] = json!({"barque.dev/restart": "no"});
    pod["spec"]["containers"].as_array_mut().unwrap().push(container("side", IDLE));
    pod
}

/// A Job that fails with its first Pod, unless that was disrupted.
fn job(name: &str) -> Value {
    let volume = json!({"name": "host", "hostPath": {"path": DIR, "type": "DirectoryOrCreate"}});
    let spec = json!({"restartPolicy": "Never", "volumes": [volume]});
    let pod = pod_in_sandbox(name, WORK, spec, json!({"volumeMounts": [{"name": "host", "mountPath": "/host"}]}));
    let rule = json!({"action": "Ignore", "onPodConditions": [{"type": "DisruptionTarget", "status": "True"}]});
    json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": name}, "spec": {
        "backoffLimit": 0, "podFailurePolicy": {"rules": [rule]},
        "template": {"metadata": {"labels": {"name": name}}, "spec": pod["spec"]},
    }})
}

fn main_of(pod: &Value) -> &Value {
    &pod["status"]["containerStatuses"][0]
}

fn main_id(pod: &Value) -> String {
    docker::container_ids(pod).into_iter().next().unwrap_or_default()
}

fn name_of(pod: &Value) -> &str {
    pod["metadata"]["name"].as_str().unwrap()
}

async fn services(node: &Node) -> Vec<Value> {
    join_all(SERVICES.map(|name| node.wait(name, "is ready", is_ready))).await
}

async fn docker_state(node: &Node, id: &str) -> String {
    node.sh(&format!("docker ps --all --filter id={id} --format '{{{{.State}}}}'")).await.ok().trim().to_owned()
}

async fn aged(node: &Node, pod: &Value) {
    node.until(&format!("docker exec {} test -e /tmp/aged", main_id(pod))).await;
}

/// Waits until a Pod has another container `main`, and returns how the last one ended.
async fn restarted(node: &Node, before: &Value) -> Value {
    let pod = node.wait(name_of(before), "has restarted", |pod| is_ready(pod) && main_id(pod) != main_id(before)).await;
    main_of(&pod)["lastState"]["terminated"].clone()
}

/// Asserts that Pods become ready with the containers that they had, and that Docker runs those.
async fn assert_kept(node: &Node, pods: &[Value]) {
    for before in pods {
        let after = node.wait(name_of(before), "is ready", is_ready).await;
        assert_eq!(docker::container_ids(&after), docker::container_ids(before), "{after}");
        assert_eq!(docker_state(node, &main_id(before)).await, "running");
    }
}

/// Asserts that a Pod under `Never` fails as interrupted, although its process exits with 0.
async fn assert_disrupted(node: &Node, name: &str) {
    let has_ended = |pod: &Value| pod["status"]["phase"] == "Failed" || pod["status"]["phase"] == "Succeeded";
    let pod = node.wait(name, "ends", has_ended).await;
    assert!(pod["status"]["phase"] == "Failed" && pod["status"]["reason"] == "Interrupted", "{pod}");
    assert_eq!(condition(&pod, "DisruptionTarget")["status"], "True", "{pod}");
    assert_interrupted(&main_of(&pod)["state"]["terminated"], 0);
}

#[track_caller]
fn assert_interrupted(exit: &Value, code: i32) {
    assert!(exit["reason"] == "Interrupted" && exit["exitCode"] == code, "{exit}");
}

/// Waits until a Job has a ready Pod, and returns that.
async fn job_pod(node: &Node, job: &str) -> Value {
    let ready = |list: &Value| list["items"].as_array().into_iter().flatten().find(|pod| is_ready(pod)).cloned();
    let path = format!("{NAMESPACE}/pods?labelSelector=name%3D{job}");
    ready(&node.wait_at(&path, "has a ready Pod", |list| ready(list).is_some()).await).unwrap()
}

/// Waits until the node is unfit for that reason, or else until it is fit.
async fn unfit(node: &Node, reason: Option<&str>) {
    let holds = |node: &Value| {
        let unfit = condition(node, "Unfit");
        unfit["reason"].as_str().filter(|_| unfit["status"] == "True") == reason
    };
    node.wait_at(&format!("/api/v1/nodes/{HOST}"), &format!("is unfit for {reason:?}"), holds).await;
}

#[tokio::test]
async fn pods_survive_dockers_maintenance() {
    if !has_current_docker() {
        return;
    }
    let Some(hosts) = engine::launch().await else { return };
    let node = &Node { hosts };
    let pods = SERVICES.map(service);
    join_all(pods.iter().map(|pod| node.run(pod))).await;
    node.hosts.assert_engine(HOST, "pod=service-mounted").await;
    node.sh("docker ps -q -f label=barque.io/pod=service-sandbox -f label=barque.io/container=POD | grep .").await.ok();

    tokio::join!(
        join_all(SERVICES.map(|name| a_container_runs_once_and_is_replaced_at_once(node, name))),
        join_all(SANDBOXES.map(|sandbox| a_stopped_pod_never_succeeds(node, sandbox))),
        a_pause_is_undone(node),
    );
    turning_on_live_restore_interrupts_all(node).await;
    live_restore_keeps_containers_and_results(node).await;
    probes_without_containerd_count_for_nothing(node).await;
    only_the_nodes_failed_starts_make_it_unfit(node).await;
}

async fn a_container_runs_once_and_is_replaced_at_once(node: &Node, name: &str) {
    let first = node.get(name).await;
    let (id, side) = (main_id(&first), docker::container_ids(&first).remove(1));
    let timeout = node.sh(&format!("docker inspect -f '{{{{json .Config.StopTimeout}}}}' {id}")).await.ok();
    assert_eq!(timeout.trim(), GRACE_SECONDS.to_string());
    let hosts_file = format!("docker exec {side} stat -c '%i %y' /etc/hosts");
    let written = node.sh(&hosts_file).await.ok();

    node.sh(&format!("docker stop {id}")).await.ok();
    assert_interrupted(&restarted(node, &first).await, 0);
    let second = node.get(name).await;
    let start = node.sh(&format!("docker start {id}")).await;
    assert!(name.ends_with("sandbox") || !start.status.success(), "the shim refuses a second start");
    let killed = poll(KILL_TIMEOUT, Duration::from_millis(250), || async {
        if docker_state(node, &id).await == "running" { Err("the old container still runs") } else { Ok(()) }
    });
    killed.await.unwrap();
    assert_kept(node, std::slice::from_ref(&second)).await;

    aged(node, &second).await;
    node.sh(&format!("docker kill {}", main_id(&second))).await.ok();
    assert_interrupted(&restarted(node, &second).await, 137);
    let third = node.get(name).await;
    aged(node, &third).await;
    node.sh(&format!("docker rm --force {}", main_id(&third))).await.ok();
    let exit = restarted(node, &third).await;
    assert!(exit["reason"] == "Interrupted" || exit["reason"] == "ContainerStatusUnknown", "{exit}");

    let back_offs = format!("{NAMESPACE}/events?fieldSelector=involvedObject.name={name},reason=BackOff");
    assert_eq!(node.hosts.get(&back_offs).await.unwrap()["items"][0], Value::Null);
    assert_eq!(node.sh(&hosts_file).await.ok(), written, "a sibling's start leaves /etc/hosts alone");
}

async fn a_stopped_pod_never_succeeds(node: &Node, sandbox: &str) {
    let name = format!("never-{sandbox}");
    let pod = node.run(&pod_in_sandbox(&name, IDLE, json!({"restartPolicy": "Never"}), json!({}))).await;
    // The shell has set its trap once it has a child.
    node.until(&format!("docker exec {} pidof sleep", main_id(&pod))).await;
    node.sh(&format!("docker stop {}", main_id(&pod))).await.ok();
    assert_disrupted(node, &name).await;
}

async fn a_pause_is_undone(node: &Node) {
    let before = node.run(&pod("paused", IDLE, json!({}), json!({}))).await;
    node.sh(&format!("docker pause {}", main_id(&before))).await.ok();
    node.wait("paused", "is not ready", |pod| !is_ready(pod)).await;
    assert_kept(node, &[before]).await;
}

/// The dockerd that stops does not have the setting yet.
async fn turning_on_live_restore_interrupts_all(node: &Node) {
    let jobs = SANDBOXES.map(|sandbox| format!("job-{sandbox}"));
    for name in &jobs {
        let _ = node.client().post(JOBS, &job(name)).await.unwrap().expect(201);
    }
    let job_pods = join_all(jobs.iter().map(|name| job_pod(node, name))).await;
    let before = services(node).await;
    engine::stop_docker(&node.hosts).await;
    engine::start_docker(&node.hosts, true);
    for service in &before {
        assert_interrupted(&restarted(node, service).await, 0);
    }
    for (name, pod) in jobs.iter().zip(&job_pods) {
        assert_disrupted(node, name_of(pod)).await;
        job_pod(node, name).await;
    }
}

async fn live_restore_keeps_containers_and_results(node: &Node) {
    let before = services(node).await;
    let ids = [job_pod(node, "job-mounted").await, job_pod(node, "job-sandbox").await].map(|pod| main_id(&pod));
    let pids = node.sh(&format!("docker inspect -f '{{{{.State.Pid}}}}' {}", ids.join(" "))).await.ok();
    engine::stop_docker(&node.hosts).await;
    node.sh(&format!("touch {DIR}/done")).await.ok();
    for pid in pids.lines() {
        node.until(&format!("test ! -e /proc/{pid}/exe")).await;
    }
    engine::start_docker(&node.hosts, true);
    for sandbox in SANDBOXES {
        let is_complete = |job: &Value| condition(job, "Complete")["status"] == "True";
        node.wait_at(&format!("{JOBS}/job-{sandbox}"), "is complete", is_complete).await;
        let pods = node.hosts.get(&format!("{NAMESPACE}/pods?labelSelector=name%3Djob-{sandbox}")).await.unwrap();
        assert_eq!(pods["items"].as_array().unwrap().len(), 2, "no third Pod did the work again: {pods}");
    }
    assert_kept(node, &before).await;
}

/// Only the nemesis stops it for longer than the minute for which Docker holds calls back.
async fn probes_without_containerd_count_for_nothing(node: &Node) {
    let probe = json!({"exec": {"command": ["true"]}, "periodSeconds": 1, "timeoutSeconds": 4, "failureThreshold": 2});
    let before =
        node.run(&pod("probed", IDLE, json!({}), json!({"readinessProbe": probe, "livenessProbe": probe}))).await;
    unfit(node, None).await;
    engine::stop_containerd(&node.hosts).await;
    unfit(node, Some("RuntimeDown")).await;
    let during = node.get("probed").await;
    assert_eq!(main_of(&during)["ready"], true, "{during}");
    engine::start_containerd(&node.hosts).await;
    unfit(node, None).await;
    assert_kept(node, &[before]).await;
    node.delete("probed").await;
}

async fn only_the_nodes_failed_starts_make_it_unfit(node: &Node) {
    let never = || json!({"restartPolicy": "Never"});
    node.create(&pod("typo", "", never(), json!({"command": ["/absent"]}))).await;
    assert_eq!(main_of(&node.phase("typo", "Failed").await)["state"]["terminated"]["reason"], "StartError");
    let fit = node.hosts.get(&format!("/api/v1/nodes/{HOST}")).await.unwrap();
    assert_ne!(condition(&fit, "Unfit")["status"], "True", "{fit}");

    let broken = format!(
        r#"runc=$(command -v runc)
        printf '#!/bin/sh\ncase " $* " in *" create "*) exit 127; esac\nexec %s "$@"\n' "$runc" >{RUNC}.new
        chmod +x {RUNC}.new; mv {RUNC}.new {RUNC}"#
    );
    node.sh(&broken).await.ok();
    let names = SANDBOXES.map(|sandbox| format!("innocent-{sandbox}"));
    for name in &names {
        node.create(&pod_in_sandbox(name, "true", never(), json!({}))).await;
    }
    unfit(node, Some("StartsFail")).await;
    for name in &names {
        let pod = node.get(name).await;
        assert_eq!(pod["status"]["phase"], "Pending", "{pod}");
    }
    node.sh(&format!("rm {RUNC}")).await.ok();
    unfit(node, None).await;
    join_all(names.iter().map(|name| node.phase(name, "Succeeded"))).await;
}
