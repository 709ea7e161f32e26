//! A node whose agent responds, but cannot run Pods.

use barque_chaos::Program::{Agent, Docker};
use barque_chaos::{Fault, inject};
use barque_tests::cluster::is_ready;
use barque_tests::hosts::{Hosts, Plan, Role};
use barque_tests::{Client, docker};
use serde_json::{Value, json};
use tokio::time::Instant;

use super::{STATUS, has_problem, until};

const SPARED: &str = "h1";
const VICTIM: &str = "h2";
const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/default/deployments";
const PODS: &str = "/api/v1/namespaces/default/pods";

/// Keeps out: a broken node that attracts Pods under a clean status, and a dead Pod that is not replaced.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_cannot_run_pods_is_named_and_its_pods_run_elsewhere() {
    let plan = Plan { data_disks: true, ..Plan::new(&[Role::MasterAndNode, Role::Node]) };
    let Some(hosts) = Hosts::launch(plan).await else { return };
    let (client, kubectl) = (hosts.client(SPARED), hosts.kubectl(SPARED));
    let is_named = |status: &Value| has_problem(status, &[VICTIM, "cannot run Pods"]);
    // A Deployment can start only on the victim meanwhile, however that is ranked.
    let start_on_victim = async |name: &str| {
        kubectl.ok(&format!("cordon {SPARED}")).await;
        deploy(&client, name).await;
        runs_on(&client, name, VICTIM).await;
        kubectl.ok(&format!("uncordon {SPARED}")).await;
    };

    for (name, fault) in [
        ("stopped-docker", Fault::Terminate(Docker)),
        ("hung-disk", Fault::HungDisk(Agent)),
        ("read-only-disk", Fault::ReadOnlyDisk(Agent)),
    ] {
        start_on_victim(name).await;
        let (began, injected) = (Instant::now(), inject(&hosts, fault, &[VICTIM]).unwrap());
        until(&client, STATUS, &format!("{name} is named"), is_named).await;
        // A container may outlive the agent's disk. Its successor must not be sent there.
        if fault != Fault::Terminate(Docker) {
            kubectl.ok(&format!("rollout restart deployment/{name}")).await;
        }
        runs_on(&client, name, SPARED).await;
        eprintln!("{name}: full strength {:.1?} after the fault", began.elapsed());
        let _ = client.delete(&format!("{DEPLOYMENTS}/{name}")).await.unwrap().expect(200);
        injected.heal(&hosts).unwrap();
        until(&client, STATUS, "the problem is gone", |status| !is_named(status)).await;
    }
    start_on_victim("recovered").await;
}

/// One replica, which prefers the victim.
async fn deploy(client: &Client, name: &str) {
    let labels = json!({"app": name});
    let victim = json!({"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": [VICTIM]}]});
    let affinity = json!({"preferredDuringSchedulingIgnoredDuringExecution": [{"weight": 100, "preference": victim}]});
    // It ends at SIGTERM, for which Docker waits.
    let command = ["sh", "-c", "trap exit TERM; sleep 3600 & wait"];
    let pod = json!({
        "affinity": {"nodeAffinity": affinity},
        "containers": [{"name": "main", "image": docker::IMAGE, "command": command}],
    });
    let deployment = json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name}, "spec": {
        "selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": pod},
    }});
    let _ = client.post(DEPLOYMENTS, &deployment).await.unwrap().expect(201);
}

async fn runs_on(client: &Client, name: &str, node: &str) {
    let path = format!("{PODS}?labelSelector=app%3D{name}&fieldSelector=spec.nodeName%3D{node}");
    let has_ready_pod = |list: &Value| list["items"].as_array().into_iter().flatten().any(is_ready);
    until(client, &path, &format!("{name} runs on {node}"), has_ready_pod).await;
}
