//! A copy of a node's disk on another machine.

use std::process::Command;

use barque_tests::hosts::{Daemon, Hosts, Plan, Role};
use barque_tests::wait::eventually_by_command;
use serde_json::json;

use super::container;

const RUNNING: &str = "docker ps --quiet --filter label=barque.io/container=db";
const OUT_OF_SERVICE: &str = "node.kubernetes.io/out-of-service";

/// Keeps out a StatefulSet's Pod on two machines, and a moved disk that can never become its node.
#[tokio::test(flavor = "multi_thread")]
async fn a_copy_runs_nothing_until_its_original_is_declared_off() {
    let Some(hosts) = Hosts::launch(Plan::new(&[Role::Master, Role::Node, Role::Spare])).await else { return };
    let (kubectl, labels) = (hosts.kubectl("h1"), json!({"app": "db"}));
    let spec = json!({"terminationGracePeriodSeconds": 1, "containers": [container("db", "exec sleep 3600")]});
    let set = json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "db"}, "spec": {
        "selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": spec},
    }});
    kubectl.apply(&set.to_string()).await;
    hosts.pod_ready("default", "db-0").await;
    let original = hosts.sh("h2", RUNNING).await.ok();

    let copy_from = |host: &str, path: &str| {
        let [from, to] = [host, "h3"].map(|host| hosts.bed().disk(host).unwrap().join(path));
        std::fs::create_dir_all(to.parent().unwrap()).unwrap();
        assert!(Command::new("cp").arg("-aT").args([from, to]).status().unwrap().success());
    };
    // A master's copy that has never started is not the member either.
    copy_from("h1", "etc/barque/.");
    let reset = hosts.barque("h3", &["reset", "--yes", "--server", &hosts.url("h1")]).await.ok();
    assert!(reset.contains("the original stays in the cluster"), "{reset}");

    for path in ["etc/barque-agent/.", "var/lib/barque-agent/agent", "var/lib/barque-agent/local-address"] {
        copy_from("h2", path);
    }
    hosts.start("h3", Daemon::Agent);
    let [first, copy] = ["h2", "h3"].map(|host| hosts.ipv4(host).to_string());
    let reports = async |what: &str| {
        eventually_by_command(what, || async {
            let problems = hosts.get("/barque/v1/cluster").await?["problems"].to_string();
            if [what, &first, &copy].iter().all(|text| problems.contains(text)) { Ok(()) } else { Err(problems) }
        })
        .await;
    };
    reports("claims to be it too").await;
    assert!(hosts.log("h3", Daemon::Agent).contains("claims to be it too"));
    assert!(hosts.barque("h3", &["doctor"]).await.stdout.contains("another one is h2"));
    assert_eq!(hosts.sh("h2", RUNNING).await.ok(), original);
    assert_eq!(hosts.sh("h3", "docker ps --all --quiet --filter label=barque.io/uid").await.ok(), "");

    hosts.bed().power_off("h2").unwrap();
    reports("may still run Pods that must be unique").await;
    assert_eq!(hosts.sh("h3", "docker ps --all --quiet --filter label=barque.io/uid").await.ok(), "");
    kubectl.ok(&format!("taint node h2 {OUT_OF_SERVICE}=:NoExecute")).await;
    eventually_by_command("the copy is the node", || async {
        let addresses = hosts.get("/api/v1/nodes/h2").await?["status"]["addresses"].to_string();
        if addresses.contains(&copy) { Ok(()) } else { Err(addresses) }
    })
    .await;
    kubectl.ok(&format!("taint node h2 {OUT_OF_SERVICE}-")).await;
    eventually_by_command("db-0 runs on the copy", || async {
        if hosts.sh("h3", RUNNING).await.ok().is_empty() { Err("it does not") } else { Ok(()) }
    })
    .await;
}
