//! What deploys leave in the user's Docker, and what gives way on a full disk.

use barque_tests::cluster::is_ready;
use barque_tests::hosts::Plan;
use barque_tests::site::assert_has;
use serde_json::json;

use super::workstation::{Workstation, on};
use crate::node::pod;

const DISK: &str = "/var/lib/barque-agent";

#[tokio::test(flavor = "multi_thread")]
async fn builds_leave_nothing_behind_and_an_unused_image_goes_before_a_pod() {
    // Docker's disk is the machine's, which may be nearly full.
    let config = "{eviction: {hard: {imagefs.available: 0, imagefs.inodesFree: 0}}, imageGc: {enabled: false}}";
    let plan = Plan { data_disks: true, agent_config: Some(config.to_owned()), ..Plan::default() };
    let Some(user) = Workstation::launch(plan).await else { return };
    user.write_project("shop", json!({"build": ".", "deploy": on("h2")}));
    user.sh("kubectl cordon h4").await.ok();
    for page in ["one", "two", "three"] {
        user.write("page", page);
        user.sh("barque apply").await.ok();
    }
    assert_has(&user.sh("printf four >page; barque apply 2>&1").await.ok(), "Using cache");
    assert_eq!(user.sh("docker images --quiet --filter dangling=true").await.ok(), "");

    // It holds more than 1% of the threshold, and so is worth evicting.
    let script = "fallocate -l 20M /v/f; sleep 3600";
    let spec = json!({"nodeName": "h2", "volumes": [{"name": "v", "emptyDir": {}}]});
    user.cluster
        .run(&pod("bystander", script, spec, json!({"volumeMounts": [{"name": "v", "mountPath": "/v"}]})))
        .await;

    let ship = "head -c 40M /dev/urandom >page; docker build --quiet --tag unused:1 .; barque image ship unused:1";
    user.sh(ship).await.ok();
    let files = format!("find {DISK}/shipped-images -type f -size +30M");
    assert_ne!(user.hosts().sh("h2", &files).await.ok(), "");
    // 10 MiB past the threshold of 10%.
    let fill = format!(
        "set -- $(df --block-size=1 --output=size,avail {DISK} | tail -1)
        fallocate --length $(($2 - $1 / 10 + 10 * 1048576)) {DISK}/ballast"
    );
    user.hosts().sh("h2", &fill).await.ok();
    user.hosts().until("h2", &format!("test -z \"$({files})\"")).await;
    let bystander = user.cluster.get("bystander").await;
    assert!(is_ready(&bystander), "{bystander}");
    user.serves("shop", "h2", "four").await;
}
