//! `barque volume`: a StatefulSet's claim is imported, or listed, moved to another node, and abandoned there.

use barque_tests::wait::eventually_by_command;

use super::*;

const CLAIM: &str = "data-db-0";
const VOLUMES: &str = "/var/lib/barque-agent/volumes";
/// Files of each kind that a move must keep.
const WRITE: &str = "cd /data; mkdir -m 750 dir; seq 200000 >dir/rows; ln dir/rows hard; ln -s dir/rows soft
    dd if=/dev/zero of=sparse bs=1 count=1 seek=1000000000; chown -R 70:71 dir; touch -d '2020-01-02 03:04:05' hard";
const DESCRIBE: &str =
    "cd /data; stat -c '%N %a %u %g %Y' . dir hard soft sparse; stat -c '%h %s' hard sparse; md5sum soft";

fn stateful_set() -> Value {
    let mut main = container("main", "exec sleep 86400");
    main["volumeMounts"] = json!([{"name": "data", "mountPath": "/data"}]);
    let labels = json!({"app": "db"});
    let claim = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "2Gi"}}});
    json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "db"}, "spec": {
        "serviceName": "db", "selector": {"matchLabels": labels},
        "template": {"metadata": {"labels": labels}, "spec": {"terminationGracePeriodSeconds": 1, "containers": [main]}},
        "volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": claim}],
    }})
}

async fn volume(node: &Node, arguments: &str) -> Output {
    let arguments: Vec<&str> = ["volume"].into_iter().chain(arguments.split(' ')).collect();
    node.hosts.barque(HOST, &arguments).await
}

async fn runs_on(node: &Node, host: &str) {
    let what = format!("runs on {host}");
    node.wait("db-0", &what, |pod| is_ready(pod) && pod["spec"]["nodeName"] == host).await;
}

#[tokio::test]
async fn a_claim_moves_with_its_data_and_is_abandoned_with_its_node() {
    let Some(hosts) = Hosts::launch(Plan::new(&[Role::MasterAndNode, Role::Node])).await else { return };
    let node = Node { hosts };
    let kubectl = node.kubectl();
    kubectl.ok("cordon h2").await;
    kubectl.apply(&stateful_set().to_string()).await;
    runs_on(&node, "h1").await;
    node.exec("db-0", WRITE).await.ok();
    let before = node.exec("db-0", DESCRIBE).await.ok();
    let listed = eventually_by_command("the usage is listed", || async {
        let list: Value = serde_json::from_str(&volume(&node, "list -o json").await.ok()).unwrap();
        let item = list["items"][0].clone();
        if item["usedBytes"].as_u64() > Some(1_000_000) { Ok(item) } else { Err(item.to_string()) }
    })
    .await;
    assert_eq!(json!([listed["claim"], listed["node"], listed["sizeBytes"]]), json!([CLAIM, "h1", 2_u64 << 30]));
    let class = node.hosts.get("/apis/storage.k8s.io/v1/storageclasses/node-local").await.unwrap();
    assert_eq!(class["metadata"]["annotations"]["barque.dev/enforce-size"], "true");

    // A failed copy holds the Pod until the move is cancelled, and the target keeps nothing.
    let to_h2 = format!("move {CLAIM} --to h2");
    assert!(volume(&node, &to_h2).await.fails().contains("is cordoned"));
    kubectl.ok("uncordon h2").await;
    let staging = format!("{VOLUMES}/.{}.partial", listed["volume"].as_str().unwrap());
    node.hosts.sh("h2", &format!("mkdir -p {staging}; mount -t tmpfs obstacle {staging}")).await.ok();
    let error = volume(&node, &to_h2).await.fails();
    assert!(error.contains("unfinished") && error.contains("is a mount point"), "{error}");
    let is_held = |pod: &Value| condition(pod, "PodScheduled")["message"].to_string().contains("is being moved");
    node.wait("db-0", "waits for the move", is_held).await;
    node.hosts.sh("h2", &format!("umount {staging}")).await.ok();
    volume(&node, &format!("move {CLAIM} --cancel")).await.ok();
    assert_eq!(node.hosts.sh("h2", &format!("ls -A {VOLUMES}")).await.ok(), "");
    runs_on(&node, "h1").await;

    volume(&node, &to_h2).await.ok();
    runs_on(&node, "h2").await;
    assert_eq!(node.exec("db-0", DESCRIBE).await.ok(), before);
    node.exec("db-0", "test $(du -k /data/sparse | cut -f1) -lt 10000").await.ok();
    assert_eq!(node.sh(&format!("ls -A {VOLUMES}")).await.ok(), "");

    assert!(volume(&node, "abandon --node h2 --yes").await.fails().contains("is Ready"));
    node.hosts.bed().power_off("h2").unwrap();
    node.wait_at("/api/v1/nodes/h2", "is not ready", |found| !is_ready(found)).await;
    let unconfirmed = volume(&node, "abandon --node h2").await;
    assert!(unconfirmed.stdout.contains(CLAIM) && !unconfirmed.status.success(), "{unconfirmed:?}");
    // The scheduler must not choose the dead node before it is tainted.
    kubectl.ok("cordon h2").await;
    volume(&node, "abandon --node h2 --yes").await.ok();
    runs_on(&node, "h1").await;
    assert_eq!(node.exec("db-0", "ls -A /data").await.ok(), "");
    assert!(volume(&node, "abandon --node h2 --yes").await.ok().contains("No claim"));
}

/// The guides for k3s and Swarm pipe an archive into the command.
#[tokio::test]
async fn a_pod_starts_only_on_a_whole_import() {
    let Some(hosts) = Hosts::launch(Plan::new(&[Role::MasterAndNode, Role::Node])).await else { return };
    let node = Node { hosts };
    let on_host = |script: &str| script.replace("/data", "~/files");
    let prepare = format!("mkdir -m 700 /data; chown 70:70 /data; {WRITE}; tar --numeric-owner -Scf ~/files.tar .");
    node.sh(&on_host(&prepare)).await.ok();
    let barque = barque_tests::process::barque().display().to_string();
    let import = |archive: &str| format!("{archive} | '{barque}' volume import {CLAIM} - --size 2Gi --node h2");

    assert!(node.sh(&import("head -c 1200000 ~/files.tar")).await.fails().contains("is incomplete"));
    node.kubectl().apply(&stateful_set().to_string()).await;
    let events = "/api/v1/namespaces/default/events";
    node.wait_at(events, "say why the Pod waits", |found| found.to_string().contains("has not ended")).await;

    node.sh(&import("cat ~/files.tar")).await.ok();
    runs_on(&node, "h2").await;
    let describe = DESCRIBE.replace("%N", "%n");
    assert_eq!(node.exec("db-0", &describe).await.ok(), node.sh(&on_host(&describe)).await.ok());
    node.exec("db-0", "test $(du -k /data/sparse | cut -f1) -lt 10000").await.ok();
    assert!(node.sh(&import("cat ~/files.tar")).await.fails().contains("has a volume already"));
}
