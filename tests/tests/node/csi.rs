//! CSI volumes, with a driver that mounts loop devices on two hosts.

mod storage;

use barque_tests::hosts::Daemon;

use self::storage::Storage;
use super::*;

/// A driver with attachments, and without a CSIDriver object.
const DISKS: &str = "disks.test";
/// A driver without attachments that wants Pod information, tokens and republishing.
const VAULT: &str = "vault.test";
const ATTACHMENTS: &str = "/apis/storage.k8s.io/v1/volumeattachments";
const CSI_NODE: &str = "/apis/storage.k8s.io/v1/csinodes/h1";
/// Exits on request, so that a case can have its container restarted.
const IDLE: &str = "until rm /data/exit 2>/dev/null; do sleep 0.5; done";

/// A Pod on a host with a claim at `/data`. `spec` is a merge patch.
fn user(name: &str, host: &str, claim: &str, spec: Value) -> Value {
    let volumes = json!([{"name": "data", "persistentVolumeClaim": {"claimName": claim}}]);
    let mounts = json!({"volumeMounts": [{"name": "data", "mountPath": "/data"}]});
    let mut user = pod(name, IDLE, json!({"nodeName": host, "volumes": volumes}), mounts);
    json_patch::merge(&mut user["spec"], &spec);
    user
}

fn in_use(node: &Value, handle: &str) -> bool {
    let name = json!(format!("kubernetes.io/csi/{DISKS}^{handle}"));
    node["status"]["volumesInUse"].as_array().is_some_and(|all| all.contains(&name))
}

async fn restarted(node: &Node, pod: &str, count: u64) {
    node.wait(pod, "runs again", |pod| is_ready(pod) && pod["status"]["containerStatuses"][0]["restartCount"] == count)
        .await;
}

#[tokio::test]
async fn volumes_follow_their_pods() {
    let Some(storage) = &Storage::launch().await else { return };
    let cases = async {
        registration(storage).await;
        tokio::join!(
            sharing(storage),
            inline(storage),
            block(storage),
            failures(storage),
            lost_mount(storage),
            reboot_and_drain(storage)
        );
        crash(storage).await;
        nothing_is_left(storage).await;
    };
    tokio::select! { () = Box::pin(cases) => {}, () = storage.attach() => {} }
}

async fn registration(storage: &Storage) {
    for (host, driver) in [("h1", DISKS), ("h2", DISKS), ("h1", VAULT)] {
        storage.start_driver(host, driver);
    }
    for name in ["stage", "publish", "expand"] {
        let secret = json!({"metadata": {"name": name}, "stringData": {"key": format!("for-{name}")}});
        storage.post("/api/v1/namespaces/kube-system/secrets", secret).await;
    }
    let spec = json!({"attachRequired": false, "podInfoOnMount": true, "fsGroupPolicy": "None",
        "volumeLifecycleModes": ["Ephemeral", "Persistent"], "requiresRepublish": true,
        "tokenRequests": [{"audience": "vault"}], "serviceAccountTokenInSecrets": true});
    storage.post("/apis/storage.k8s.io/v1/csidrivers", json!({"metadata": {"name": VAULT}, "spec": spec})).await;

    let listed = storage.node.wait_at(CSI_NODE, "has two drivers", |it| it["spec"]["drivers"][1].is_object()).await;
    let entry =
        json!({"name": DISKS, "nodeID": "id-h1", "topologyKeys": ["disks.test/host"], "allocatable": {"count": 20}});
    assert!(listed["spec"]["drivers"].as_array().unwrap().contains(&entry), "{listed}");
    let node = &storage.node.hosts.get("/api/v1/nodes/h1").await.unwrap()["metadata"];
    assert_eq!(listed["metadata"]["ownerReferences"][0]["uid"], node["uid"]);
    assert_eq!(node["labels"]["disks.test/host"], "h1");
    assert_eq!(
        node["annotations"]["csi.volume.kubernetes.io/nodeid"],
        r#"{"disks.test":"id-h1","vault.test":"id-h1"}"#
    );
}

/// Two Pods share one staging, which follows the attachment and ends with the last of them.
async fn sharing(storage: &Storage) {
    let node = &storage.node;
    storage.volume("shared", json!({})).await;
    let attaching = storage.hang("shared", "Attach");
    let mut writer = user(
        "writer",
        "h1",
        "shared",
        json!({"restartPolicy": "Never", "securityContext": {"runAsUser": 5, "fsGroup": 7}}),
    );
    writer["spec"]["containers"][0]["volumeMounts"][0]["subPath"] = json!("part");
    node.create(&writer).await;
    node.wait_at("/api/v1/nodes/h1", "uses the volume", |node| in_use(node, "shared")).await;
    assert_eq!(storage.history("shared"), "");
    drop(attaching);
    node.wait("writer", "is ready", is_ready).await;
    assert_eq!(node.exec("writer", "echo hello >/data/file; stat -c %g /data/file").await.ok().trim(), "7");

    let [stage, publish] = &storage.calls("shared")[..] else { panic!("{}", storage.history("shared")) };
    let capability = json!({"mount": {"fsType": "ext4", "mountFlags": ["noatime"]}, "accessMode": {"mode": "SINGLE_NODE_MULTI_WRITER"}});
    for (call, secret) in [(stage, "for-stage"), (publish, "for-publish")] {
        assert_eq!(call["secrets"], json!({"key": secret}));
        assert_eq!(call["publishContext"], json!({"slot": "h1"}));
        assert_eq!(call["volumeContext"], json!({"pool": "fast"}));
        assert_eq!(call["volumeCapability"], capability);
    }
    node.sh("! grep -rqs for-stage /var/lib/barque-agent").await.ok();

    let volumes = json!([{"name": "data", "persistentVolumeClaim": {"claimName": "shared", "readOnly": true}}]);
    node.run(&user("reader", "h1", "shared", json!({"volumes": volumes}))).await;
    assert_eq!(node.exec("reader", "cat /data/part/file; ! touch /data/new").await.ok().trim(), "hello");
    assert_eq!(storage.calls("shared")[2]["readonly"], true);
    node.delete("reader").await;
    assert_eq!(storage.history("shared"), "h1:Stage h1:Publish h1:Publish h1:Unpublish");
    // A Pod that has ended holds no volume.
    node.sh(&format!("touch {}/part/exit", stage["stagingTargetPath"])).await.ok();
    node.phase("writer", "Succeeded").await;
    storage.until_history_ends("shared", "h1:Unpublish h1:Unpublish h1:Unstage").await;
}

async fn inline(storage: &Storage) {
    let node = &storage.node;
    node.create(&json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "login"}, "stringData": {"password": "old"}})).await;
    let csi = json!({"driver": VAULT, "readOnly": true, "nodePublishSecretRef": {"name": "login"}});
    node.run(&user("inline", "h1", "", json!({"volumes": [{"name": "data", "csi": csi}]}))).await;
    assert_eq!(node.exec("inline", "cat /data/password; ! touch /data/new").await.ok(), "old");

    let tokens: Value =
        serde_json::from_str(&node.exec("inline", "cat /data/serviceAccount.tokens").await.ok()).unwrap();
    let review = json!({"apiVersion": "authentication.k8s.io/v1", "kind": "TokenReview",
        "spec": {"token": tokens["vault"]["token"], "audiences": ["vault"]}});
    let review = storage.post("/apis/authentication.k8s.io/v1/tokenreviews", review).await;
    assert_eq!(review["status"]["user"]["username"], "system:serviceaccount:default:default");

    storage.patch(&format!("{NAMESPACE}/secrets/login"), json!({"stringData": {"password": "new"}})).await;
    storage.patch(&format!("{NAMESPACE}/pods/inline"), json!({"metadata": {"annotations": {"refresh": "now"}}})).await;
    node.exec("inline", "until grep -q new /data/password; do sleep 0.2; done").await.ok();
    node.delete("inline").await;
}

/// A raw device grows while its Pod runs.
async fn block(storage: &Storage) {
    let node = &storage.node;
    storage.volume("raw", json!({"volumeMode": "Block"})).await;
    let mut main = container("main", "sleep 600");
    main["volumeDevices"] = json!([{"name": "data", "devicePath": "/dev/data"}]);
    node.run(&user("raw", "h1", "raw", json!({"containers": [main]}))).await;
    assert_eq!(
        node.exec("raw", "echo written >/dev/data; blockdev --getsize64 /dev/data").await.ok().trim(),
        "16777216"
    );

    // The external resizer's steps.
    let claim = format!("{NAMESPACE}/persistentvolumeclaims/raw/status");
    let state = |state: &str, condition: &str| json!({"status": {"allocatedResourceStatuses": {"storage": state}, "conditions": [{"type": condition, "status": "True"}]}});
    storage.patch(&claim, state("ControllerResizeInProgress", "Resizing")).await;
    node.sh(&format!("truncate -s 32M {}/raw.img", storage.dir.display())).await.ok();
    storage.patch("/api/v1/persistentvolumes/raw", json!({"spec": {"capacity": {"storage": "32Mi"}}})).await;
    storage.patch(&claim, state("NodeResizePending", "FileSystemResizePending")).await;

    let status =
        &node.wait_at(&claim, "has grown", |claim| claim["status"]["capacity"]["storage"] == "32Mi").await["status"];
    assert!(status["conditions"][0].is_null() && status["allocatedResourceStatuses"].is_null(), "{status}");
    assert_eq!(node.exec("raw", "blockdev --getsize64 /dev/data").await.ok().trim(), "33554432");
    assert_eq!(storage.calls("raw")[2]["secrets"]["key"], "for-expand");
    node.delete("raw").await;
    assert_eq!(storage.history("raw"), "h1:Stage h1:Publish h1:Expand h1:Unpublish h1:Unstage");
    assert!(std::fs::read(storage.dir.join("raw.img")).unwrap().starts_with(b"written"));
}

/// A Pod whose volume cannot be mounted says why, starts no container, and can be deleted.
async fn failures(storage: &Storage) {
    let node = &storage.node;
    storage.volume("gone", json!({"csi": {"volumeHandle": "unknown"}})).await;
    let cases = [
        ("no-disk", "persistentVolumeClaim", json!({"claimName": "gone"}), "no such disk"),
        ("no-driver", "csi", json!({"driver": "absent.test"}), "not found in the list of registered CSI drivers"),
        ("no-inline", "csi", json!({"driver": DISKS}), "\"Ephemeral\" not supported"),
        (
            "no-secret",
            "csi",
            json!({"driver": VAULT, "nodePublishSecretRef": {"name": "absent"}}),
            "\"absent\" not found",
        ),
    ];
    futures::future::join_all(cases.map(|(name, kind, source, reason)| async move {
        node.create(&user(name, "h1", "", json!({"volumes": [{"name": "data", kind: source}]}))).await;
        let says = |event: &Value| event["message"].as_str().unwrap().contains(reason);
        let events = format!("{NAMESPACE}/events?fieldSelector=involvedObject.name={name},reason=FailedMount");
        node.wait_at(&events, reason, |list| list["items"].as_array().unwrap().iter().any(says)).await;
        node.wait(name, "waits", |pod| {
            pod["status"]["containerStatuses"][0]["state"]["waiting"]["reason"] == "ContainerCreating"
        })
        .await;
        node.delete(name).await;
    }))
    .await;
}

/// A container never restarts on the empty directory below a mount that has vanished,
/// and no other Pod gets its `ReadWriteOncePod` volume.
async fn lost_mount(storage: &Storage) {
    let node = &storage.node;
    storage.volume("lost", json!({"csi": {"driver": VAULT}, "accessModes": ["ReadWriteOncePod"]})).await;
    node.run(&user("lost", "h1", "lost", json!({"securityContext": {"fsGroup": 7}}))).await;
    assert_eq!(node.exec("lost", "echo kept >/data/file; stat -c %g /data").await.ok().trim(), "0", "fsGroupPolicy");
    let publish = &storage.calls("lost")[1];
    assert_eq!(publish["volumeContext"]["csi.storage.k8s.io/pod.name"], "lost");
    assert!(publish["publishContext"].is_null());
    node.sh(&format!("umount {}; touch {}/exit", publish["targetPath"], publish["stagingTargetPath"])).await.ok();
    restarted(node, "lost", 1).await;
    assert_eq!(node.exec("lost", "cat /data/file").await.ok().trim(), "kept");

    node.create(&user("second", "h1", "lost", json!({}))).await;
    assert!(node.event("second", "WaitingForTwin").await.contains("ReadWriteOncePod"));
    assert!(node.event("second", "FailedMount").await.contains("ReadWriteOncePod, and already in use"));
    tokio::join!(node.delete("second"), node.delete("lost"));
}

async fn reboot_and_drain(storage: &Storage) {
    let (node, hosts) = (&storage.node, &storage.node.hosts);
    storage.volume("moving", json!({})).await;
    node.run(&user("before", "h2", "moving", json!({}))).await;
    node.exec("before", "echo one | dd of=/data/file conv=fsync").await.ok();

    let bed = hosts.bed();
    bed.power_off("h2").unwrap();
    bed.boot("h2").unwrap();
    hosts.start("h2", Daemon::Agent);
    storage.start_driver("h2", DISKS);
    restarted(node, "before", 1).await;
    node.exec("before", "echo two >>/data/file").await.ok();

    node.create(&user("after", "h1", "moving", json!({}))).await;
    assert!(node.event("after", "FailedAttachVolume").await.contains("Multi-Attach"));
    node.kubectl().ok("drain h2 --force").await;
    node.wait("after", "is ready", is_ready).await;
    assert_eq!(node.exec("after", "cat /data/file").await.ok(), "one\ntwo\n");
    let expected = "h2:Stage h2:Publish h2:Stage h2:Publish h2:Unpublish h2:Unstage h1:Stage h1:Publish";
    assert_eq!(storage.history("moving"), expected);
}

/// The agent dies during a call. It comes back without a master, and one of its Pods is gone.
async fn crash(storage: &Storage) {
    let (node, hosts) = (&storage.node, &storage.node.hosts);
    storage.volume("orphan", json!({})).await;
    let publishing = storage.hang("orphan", "NodePublishVolume");
    node.create(&user("orphan", "h1", "orphan", json!({}))).await;
    storage.until_history_ends("orphan", "h1:Publish").await;
    hosts.kill("h1", Daemon::Agent).await;
    // The next agent may repeat the call before it learns that the Pod is gone.
    drop(publishing);
    node.kubectl().ok("delete pod orphan --force").await;
    hosts.kill("h1", Daemon::Master).await;

    // A container with an adopted mount restarts: only a second run removes the file again.
    let calls = storage.calls("moving");
    let target = &calls.last().unwrap()["targetPath"];
    let exit = format!("touch {target}/exit; while [ -e {target}/exit ]; do sleep 0.2; done");
    node.sh(&exit).await.ok();
    hosts.start("h1", Daemon::Agent);
    node.sh(&exit).await.ok();
    assert_eq!(storage.calls("moving"), calls);

    hosts.start("h1", Daemon::Master);
    hosts.master_ready("h1").await;
    storage.until_history_ends("orphan", "h1:Unpublish h1:Unstage").await;

    // The Pod and its attachment stay until the driver has responded.
    let unstaging = storage.hang("moving", "NodeUnstageVolume");
    node.kubectl().ok("delete pod after --wait=false").await;
    storage.until_history_ends("moving", "h1:Unstage").await;
    let status = node.wait_at("/api/v1/nodes/h1", "has released the orphan", |node| !in_use(node, "orphan")).await;
    assert!(in_use(&status, "moving"));
    node.wait("after", "has ended", |pod| matches!(pod["status"]["phase"].as_str(), Some("Failed" | "Succeeded")))
        .await;
    drop(unstaging);
    node.wait("after", "is gone", |status| status["code"] == 404).await;
}

async fn nothing_is_left(storage: &Storage) {
    let node = &storage.node;
    node.sh("rm /var/lib/kubelet/plugins_registry/*").await.ok();
    node.wait_at(ATTACHMENTS, "is empty", |list| list["items"] == json!([])).await;
    for host in ["h1", "h2"] {
        let left =
            "cd /var/lib/kubelet; find pods plugins/kubernetes.io/csi/*.test /var/lib/barque-agent/csi -mindepth 1";
        assert_eq!(node.hosts.sh(host, left).await.ok(), "");
        node.hosts.sh(host, "! grep /var/lib/kubelet/ /proc/mounts").await.ok();
    }
    node.wait_at(CSI_NODE, "has no drivers", |it| it["spec"]["drivers"][0].is_null()).await;
}
