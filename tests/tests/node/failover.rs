//! Automatic failover of a StatefulSet's Pod. `barque-jepsen fencing` covers the other faults.

use std::time::Duration;

use barque_tests::hosts::{self, Hosts, Plan, Role};
use barque_tests::{docker, eventually};
use serde_json::json;

use super::{Node, container, pod};

/// The default, which load does not expire.
const LEASE: Duration = Duration::from_secs(20);
/// Records that take a writer at least five seconds.
const RECORDS: usize = 50;

/// Keeps out: a Pod that waits for a person, two writers at once, and a partition that hits other Pods.
#[tokio::test(flavor = "multi_thread")]
async fn a_partitioned_writer_is_replaced_without_overlap_and_spares_its_host() {
    // On an overloaded machine Docker may miss the agent's time to stop, and a reset is then correct.
    for _ in 0..3 {
        let roles = [Role::MasterAndNode, Role::Node];
        let plan = Plan { old_docker: true, agent_config: Some(hosts::fencing_config(LEASE)), ..Plan::new(&roles) };
        let Some(hosts) = Hosts::launch(plan).await else { return };
        if fails_over_without_reset(&Node { hosts }).await {
            return;
        }
    }
    panic!("a plain partition reset the host three times");
}

async fn fails_over_without_reset(node: &Node) -> bool {
    let (bed, kubectl) = (node.hosts.bed(), node.kubectl());
    kubectl.ok("cordon h1").await;
    create_writer(node).await;
    let bystander = node.run(&pod("bystander", "exec sleep 3600", json!({"nodeName": "h2"}), json!({}))).await;
    let format = "'{{.State.Running}} {{.State.StartedAt}}'";
    let inspect = format!("docker inspect --format {format} {}", docker::container_ids(&bystander)[0]);
    let started = node.hosts.sh("h2", &inspect).await.ok();
    node.hosts.assert_engine("h2", "pod=bystander").await;

    let records = || -> Vec<String> {
        let log = std::fs::read_to_string(bed.shared_dir().join("log")).unwrap_or_default();
        log.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n')).map(str::to_owned).collect()
    };
    let count = |host: &str| records().iter().filter(|record| *record == host).count();
    let was_reset = || bed.watchdog("h2").unwrap().resets > 0;
    eventually("the watchdog of h2 runs", || async {
        if bed.watchdog("h2").unwrap().running { Ok(()) } else { Err("it is stopped") }
    })
    .await;
    // Several renewals pass meanwhile.
    let wanted = count("h2") + RECORDS;
    eventually("the Pod writes on h2", || async {
        if count("h2") >= wanted || was_reset() { Ok(()) } else { Err(count("h2")) }
    })
    .await;
    kubectl.ok("cordon h2").await;
    kubectl.ok("uncordon h1").await;

    bed.partition(&["h2"]).unwrap();
    eventually("the Pod writes on h1", || async { if count("h1") >= RECORDS { Ok(()) } else { Err(count("h1")) } })
        .await;
    let mut writers = records();
    writers.dedup();
    assert_eq!(writers, ["h2", "h1"]);
    if was_reset() {
        return false;
    }
    assert_eq!(node.hosts.sh("h2", &inspect).await.ok(), started);
    true
}

/// A StatefulSet that opts in, and appends its node's name to a file that both hosts share.
async fn create_writer(node: &Node) {
    let (size, labels) = (json!({"storage": "1Gi"}), json!({"app": "writer"}));
    let volume = json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": "shared"}, "spec": {
        "storageClassName": "", "accessModes": ["ReadWriteOnce"], "capacity": size,
        "hostPath": {"path": node.hosts.bed().shared_dir().display().to_string()},
    }});
    let claim = json!({"metadata": {"name": "data"}, "spec": {
        "storageClassName": "", "accessModes": ["ReadWriteOnce"], "resources": {"requests": size},
    }});
    let mut writer = container("writer", r#"while :; do echo "$NODE" >>/data/log; usleep 100000; done"#);
    writer["env"] = json!([{"name": "NODE", "valueFrom": {"fieldRef": {"fieldPath": "spec.nodeName"}}}]);
    writer["volumeMounts"] = json!([{"name": "data", "mountPath": "/data"}]);
    let template = json!({
        "metadata": {"labels": labels, "annotations": {"barque.dev/failover": "fence", "barque.dev/shared-paths": "/"}},
        "spec": {"containers": [writer]},
    });
    let set = json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "writer"}, "spec": {
        "serviceName": "writer", "selector": {"matchLabels": labels}, "template": template,
        "volumeClaimTemplates": [claim],
    }});
    for object in [volume, set] {
        node.kubectl().apply(&object.to_string()).await;
    }
}
