//! Huge pages: capacity, scheduling and volumes. The host is shown a pool that the machine does not
//! have, so no page is used here; `tests/tools/machines/hugepages.py` does that.

use std::path::Path;

use barque_tests::hosts::Daemon;

use super::*;

const SYSFS: &str = "/sys/kernel/mm/hugepages";

fn asking(name: &str, amount: &str, medium: &str, mut spec: Value) -> Value {
    spec["volumes"] = json!([{"name": "pages", "emptyDir": {"medium": medium}}]);
    let main = json!({"resources": {"limits": {"memory": "64Mi", "hugepages-2Mi": amount}},
        "volumeMounts": [{"name": "pages", "mountPath": "/pages"}]});
    pod(name, "exec sleep 3600", spec, main)
}

#[tokio::test]
async fn huge_pages_are_scheduled_and_mounted() {
    let has_size = Path::new(SYSFS).join("hugepages-2048kB").exists();
    if !barque_prerequisites::check(has_size, "a kernel with huge pages of 2 MiB") {
        return;
    }
    let Some(node) = Node::launch("").await else { return };
    let start = tokio::time::Instant::now();
    let step = |what: &str| println!("{:5.1} s: {what}", start.elapsed().as_secs_f64());

    step("the node reports its pool");
    node.hosts.stop(HOST, Daemon::Agent).await;
    // The host has a mount namespace of its own. The file is written before the mount, never in sysfs.
    let pool = "/run/pools/hugepages-2048kB";
    node.sh(&format!("mkdir -p {pool}; echo 4 >{pool}/nr_hugepages; mount --bind /run/pools {SYSFS}")).await.ok();
    node.hosts.start(HOST, Daemon::Agent);
    let has_pool = |object: &Value| object["status"]["allocatable"]["hugepages-2Mi"] == "8Mi";
    let reported = node.wait_at(&format!("/api/v1/nodes/{HOST}"), "has huge pages", has_pool).await;
    assert_eq!(reported["status"]["capacity"]["hugepages-2Mi"], "8Mi");

    step("a Pod gets a hugetlbfs, and an event if its limits cannot be enforced");
    node.run(&asking("first", "6Mi", "HugePages", json!({"securityContext": {"fsGroup": 7}}))).await;
    let seen = node.exec("first", "grep ' /pages ' /proc/mounts; stat -c '%a %g' /pages").await.ok();
    for part in ["hugetlbfs", "pagesize=2M", "size=6291456", "3777 7"] {
        assert!(seen.contains(part), "{part}: {seen}");
    }
    let controller = "test -d /sys/fs/cgroup/hugetlb || grep -w hugetlb /sys/fs/cgroup/cgroup.controllers";
    if !node.sh(controller).await.status.success() {
        node.event("first", "HugePagesNotEnforced").await;
    }

    step("a Pod that does not fit waits, or is rejected if it bypasses the scheduler");
    node.create(&asking("second", "4Mi", "HugePages-1Gi", json!({}))).await;
    let is_short = |pod: &Value| condition(pod, "PodScheduled").to_string().contains("Insufficient hugepages-2Mi");
    node.wait("second", "lacks huge pages", is_short).await;
    node.create(&asking("bound", "4Mi", "HugePages", json!({"nodeName": HOST}))).await;
    assert_eq!(node.phase("bound", "Failed").await["status"]["reason"], "OutOfhugepages-2Mi");

    step("a deletion frees the pages and the mount; a size that was not requested is refused");
    node.delete("first").await;
    let refusal = node.event("second", "FailedMount").await;
    assert!(refusal.contains("medium HugePages-1Gi needs huge pages"), "{refusal}");
    node.until("! grep 'hugetlbfs.*size=6291456' /proc/mounts").await;
}
