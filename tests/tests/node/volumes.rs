//! Volumes as containers and the node's users see them, and what is left afterwards.

use barque_tests::hosts::Daemon;
use barque_tests::wait::eventually_by_command;

use super::*;

const TOKEN: &str = "/var/run/secrets/kubernetes.io/serviceaccount/token";
/// Runs until `/tmp/end` exists.
const IDLE: &str = "until [ -e /tmp/end ]; do sleep 1; done";

fn uid(pod: &Value) -> &str {
    pod["metadata"]["uid"].as_str().unwrap()
}

/// The Pod's directory on the host.
async fn directory(node: &Node, pod: &Value) -> String {
    let find = format!("find /var/lib/barque-agent -maxdepth 3 -path '*/pods/{}' | grep .", uid(pod));
    node.until(&find).await.trim().to_owned()
}

/// Where backup tools look for the Pod's volumes.
fn published(pod: &Value) -> String {
    format!("/var/lib/kubelet/pods/{}", uid(pod))
}

async fn until_in(node: &Node, pod: &str, script: &str) {
    eventually_by_command(script, || async {
        let output = node.exec(pod, script).await;
        if output.status.success() { Ok(()) } else { Err(output.stderr) }
    })
    .await;
}

#[tokio::test]
async fn volumes_behave_as_with_a_kubelet() {
    let Some(node) = Node::launch("").await else { return };
    tokio::join!(
        secrets_are_private_and_go_when_the_pod_ends(&node),
        host_directories_survive_their_pod(&node),
        links_do_not_lead_out_of_a_volume(&node),
        a_lost_claim_is_not_replaced(&node),
        start_database(&node),
        dev_fresh_empties_no_mount(&node),
    );
    updates_and_restarts_change_neither_modes_nor_memory(&node).await;
}

async fn secrets_are_private_and_go_when_the_pod_ends(node: &Node) {
    node.create(&json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "s"}, "stringData": {"k": "old"}}))
        .await;
    let spec = json!({"restartPolicy": "Never", "securityContext": {"runAsUser": 1000},
        "volumes": [{"name": "s", "secret": {"secretName": "s"}}, {"name": "tmp", "emptyDir": {}}]});
    let mounts = json!({"volumeMounts": [{"name": "s", "mountPath": "relative/s"}, {"name": "tmp", "mountPath": "/tmp"},
        {"name": "s", "mountPath": "/key", "subPath": "k"}]});
    let running = node.run(&pod("secret", &format!("{IDLE}; echo done"), spec, mounts)).await;
    let dir = directory(node, &running).await;
    let seen = node.exec("secret", &format!("stat -fc %T /relative/s {TOKEN}; stat -Lc %u:%a {TOKEN} /key")).await;
    assert_eq!(seen.ok(), "tmpfs\ntmpfs\n1000:600\n0:644\n");
    assert_eq!(node.sh(&format!("stat -c %u:%g:%a {dir} {dir}/..")).await.ok(), "0:0:750\n0:0:750\n");

    node.kubectl().args(&["patch", "secret", "s", "-p", r#"{"stringData":{"k":"new"}}"#]).await.ok();
    until_in(node, "secret", "grep new /relative/s/k").await;
    assert_eq!(node.exec("secret", "cat /key").await.ok(), "old");

    let public = published(&running);
    let listed = node.sh(&format!("stat -c %u:%g:%a {public}; ls {public}/volumes")).await;
    assert_eq!(listed.ok(), "0:0:750\nkubernetes.io~empty-dir\n");
    node.sh(&format!("touch {public}/volumes/kubernetes.io~empty-dir/tmp/end")).await.ok();
    node.phase("secret", "Succeeded").await;
    node.until(&format!("! ls {dir}/volumes | grep . && ! grep {dir} /proc/self/mountinfo")).await;
    node.sh(&format!("test ! -e {public}")).await.ok();
    assert_eq!(node.kubectl().ok("logs secret").await, "done\n");
}

async fn a_lost_claim_is_not_replaced(node: &Node) {
    let claim = node
        .create(&json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "rows"},
        "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}}}))
        .await;
    let name = format!("pvc-{}", uid(&claim));
    let spec = json!({"volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "rows"}}]});
    let mounts = json!({"volumeMounts": [{"name": "v", "mountPath": "/data"}]});
    let user = pod("rows", IDLE, spec, mounts);
    node.run(&user).await;
    let is_used = |volume: &Value| volume["metadata"]["annotations"]["barque.dev/unused"].is_null();
    let volume = node.wait_at(&format!("/api/v1/persistentvolumes/{name}"), "is used", is_used).await;
    node.delete("rows").await;

    // As on a reinstalled machine, only the cluster knows of the volume.
    let path = volume["spec"]["local"]["path"].as_str().unwrap();
    node.sh(&format!("cd {path}/.. && rm -r {name} ../agent/volumes/{name}")).await.ok();
    node.create(&user).await;
    let events = format!("{NAMESPACE}/events?fieldSelector=involvedObject.name=rows,reason=FailedMount");
    let command = format!("touch {path}.accept-empty");
    node.wait_at(&events, "say how to go on", |list| list.to_string().contains(&command)).await;
    node.sh(&format!("test ! -e {path} && {command}")).await.ok();
    node.wait("rows", "is ready", is_ready).await;
}

async fn host_directories_survive_their_pod(node: &Node) {
    node.sh("mkdir -p /run/site/disk /run/site/part/late && mount -t tmpfs tmpfs /run/site/disk").await.ok();
    let spec = json!({"volumes": [{"name": "h", "hostPath": {"path": "/run/site"}}, {"name": "e", "emptyDir": {}}]});
    let mounts = json!({"volumeMounts": [
        {"name": "h", "mountPath": "/plain", "readOnly": true},
        {"name": "h", "mountPath": "/deep", "readOnly": true, "recursiveReadOnly": "IfPossible"},
        {"name": "h", "mountPath": "/part", "subPath": "part", "mountPropagation": "HostToContainer"},
        {"name": "e", "mountPath": "/e", "mountPropagation": "HostToContainer"}]});
    let running = node.run(&pod("host", IDLE, spec, mounts)).await;
    let dir = directory(node, &running).await;

    let object = node.hosts.get(&format!("/api/v1/nodes/{HOST}")).await.unwrap();
    let recursive = object["status"]["runtimeHandlers"][0]["features"]["recursiveReadOnlyMounts"].as_bool().unwrap();
    let reported = &running["status"]["containerStatuses"][0]["volumeMounts"][1]["recursiveReadOnly"];
    assert_eq!(reported, if recursive { "Enabled" } else { "Disabled" });
    let writable = "for dir in /plain /plain/disk /deep/disk; do if touch $dir/f; then echo $dir; fi; done";
    assert_eq!(
        node.exec("host", writable).await.ok(),
        if recursive { "/plain/disk\n" } else { "/plain/disk\n/deep/disk\n" }
    );

    let inner = format!("{dir}/volumes/e/inner");
    node.sh(&format!(
        "mount -t tmpfs tmpfs /run/site/part/late && mkdir {inner} && mount --bind /run/site/disk {inner}"
    ))
    .await
    .ok();
    node.exec("host", "touch /part/a /part/late/b /e/inner/c").await.ok();
    node.delete("host").await;
    node.until(&format!("! ls {dir} && ! grep {dir} /proc/self/mountinfo")).await;
    node.sh(&format!("test ! -e {}", published(&running))).await.ok();
    node.sh("cd /run/site && ls part/a part/late/b disk/c").await.ok();
}

async fn links_do_not_lead_out_of_a_volume(node: &Node) {
    node.sh("mkdir /run/outside && echo \"A='host'\" >/run/outside/env").await.ok();
    let mut init = container("init", "ln -s /run/outside /v/out; echo \"A='own'\" >/v/env");
    init["volumeMounts"] = json!([{"name": "v", "mountPath": "/v"}]);
    let user = |name: &str, file: &str, sub_path: &str| {
        let mut user = container(name, "test $A = own && touch /v/file");
        user["env"] =
            json!([{"name": "A", "valueFrom": {"fileKeyRef": {"volumeName": "v", "path": file, "key": "A"}}}]);
        user["volumeMounts"] = json!([{"name": "v", "mountPath": "/v", "subPathExpr": sub_path}]);
        user
    };
    let spec = json!({"restartPolicy": "Never", "initContainers": [init], "volumes": [{"name": "v", "emptyDir": {}}],
        "containers": [user("a", "env", "$(A)/new"), user("b", "env", "out/new"), user("c", "out/env", "c")]});
    node.create(&pod("links", "", spec, json!({}))).await;
    let waiting = node
        .wait("links", "runs only the first container", |pod| {
            let state = |index: usize| &pod["status"]["containerStatuses"][index]["state"];
            let refused = |index| state(index)["waiting"]["message"].to_string().contains("leads out of the volume");
            state(0)["terminated"]["exitCode"] == 0 && refused(1) && refused(2)
        })
        .await;
    let dir = directory(node, &waiting).await;
    assert_eq!(node.sh(&format!("ls {dir}/volumes/v/own/new; ls /run/outside")).await.ok(), "file\nenv\n");
}

async fn start_database(node: &Node) {
    node.create(&json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "db"}, "stringData": {"k": "v"}}))
        .await;
    let claim = json!({"spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}}});
    let spec = json!({"securityContext": {"runAsUser": 999, "fsGroup": 77}, "volumes": [
        {"name": "data", "ephemeral": {"volumeClaimTemplate": claim}},
        {"name": "memory", "emptyDir": {"medium": "Memory"}},
        {"name": "secret", "secret": {"secretName": "db", "defaultMode": 0o400}},
        {"name": "about", "downwardAPI": {"items": [{"path": "labels", "fieldRef": {"fieldPath": "metadata.labels"}}]}}]});
    let mounts =
        ["data", "memory", "secret", "about"].map(|name| json!({"name": name, "mountPath": format!("/{name}")}));
    node.run(&pod("db", IDLE, spec, json!({"volumeMounts": mounts, "resources": {"limits": {"memory": "64Mi"}}})))
        .await;
    let script = format!(
        "umask 077; touch /data/key /memory/kept; stat -Lc %g:%a /data /memory /secret /secret/k {TOKEN}
        df -Pm /memory | awk 'NR == 2 {{print $2}}'"
    );
    assert_eq!(node.exec("db", &script).await.ok(), "77:2777\n77:3777\n77:3777\n77:440\n77:640\n64\n");
}

async fn updates_and_restarts_change_neither_modes_nor_memory(node: &Node) {
    node.kubectl().ok("delete secret db").await;
    node.kubectl().ok("label pod db role=primary").await;
    until_in(node, "db", "grep primary /about/labels").await;
    node.hosts.kill(HOST, Daemon::Agent).await;
    // The sandbox too.
    let running = node.get("db").await;
    node.sh(&format!(
        "docker kill $(docker ps --format '{{{{.ID}}}} {{{{.Labels}}}}' | grep {} | cut -d' ' -f1)",
        uid(&running)
    ))
    .await
    .ok();
    node.sh(&super::end_namespaces(running["metadata"]["uid"].as_str().unwrap())).await.ok();
    // As after a reboot, the claim is no longer published.
    let volumes = format!("{}/volumes", published(&running));
    node.sh(&format!("umount {volumes}/kubernetes.io~local-volume/*")).await.ok();
    node.hosts.start(HOST, Daemon::Agent);
    until_in(node, "db", "true").await;
    assert_eq!(node.exec("db", "stat -c %a /data/key /memory/kept; cat /secret/k").await.ok(), "600\n600\nv");
    node.until(&format!("ls {volumes}/kubernetes.io~local-volume/*/key {volumes}/*/memory/kept")).await;
}

async fn dev_fresh_empties_no_mount(node: &Node) {
    // As a killed `barque dev` leaves it, and with a mount of the user's.
    let script = "mkdir /run/old /run/kept && cd /run/old && mkdir -p pki disk a/pods/u/0 \
        && touch pki/ca.crt a/agent.yaml /run/kept/file \
        && mount --bind /run/kept a/pods/u/0 && mount --bind /run/kept disk";
    node.sh(script).await.ok();
    let fresh: Vec<_> =
        "dev --dir /run/old --fresh --masters 1 --agents 0 --base-port 21000 --run true".split(' ').collect();
    let refusal = node.hosts.barque(HOST, &fresh).await.fails();
    assert!(refusal.contains("/run/old/disk is a mount point"), "{refusal}");
    node.sh("umount /run/old/disk").await.ok();
    node.hosts.barque(HOST, &fresh).await.ok();
    node.sh("test -e /run/kept/file && test ! -e /run/old/a").await.ok();
}
