//! The Pod network, Services and NetworkPolicy on separate hosts.

mod application;
mod dead_master;
mod dial_out;
mod echo;
mod external;
mod failover;
mod faults;
mod load_balancers;
mod migration;
mod pods;
mod policy;
mod published;
mod readdress;
mod services;
mod wireguard;

use std::net::IpAddr;

use barque_tests::docker;
use barque_tests::hosts::{Hosts, Plan, Role};
use barque_tests::wait::{eventually, eventually_by_command};
use serde_json::{Value, json};

fn dual_stack(roles: &[Role]) -> Plan {
    let ranges = vec!["--pod-cidr", "10.244.0.0/16,fd10:244::/56", "--service-cidr", "10.96.0.0/16,fd10:96::/112"];
    Plan { init_arguments: ranges, ..Plan::new(roles) }
}

/// Whether nodes can encrypt here. If not, that is reported.
fn has_wireguard() -> bool {
    let runs = |program| std::process::Command::new(program).arg("--version").output().is_ok();
    let has_device = std::path::Path::new("/sys/module/wireguard").exists() || runs("wireguard-go");
    barque_prerequisites::check(runs("wg") && has_device, "wg, and the wireguard module or wireguard-go (make deps)")
}

/// An idle Pod on a node, labelled with its name.
fn pod(name: &str, node: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "Pod",
        "metadata": {"name": name, "namespace": "default", "labels": {"name": name}},
        "spec": {"nodeName": node, "terminationGracePeriodSeconds": 1, "automountServiceAccountToken": false,
            "containers": [{"name": "main", "image": docker::IMAGE, "command": ["sleep", "3600"]}]}})
}

/// Creates an object of the core group, and returns it as stored.
async fn create(hosts: &Hosts, object: &Value) -> Value {
    let namespace = object["metadata"]["namespace"].as_str().unwrap_or("default");
    let path = format!("/api/v1/namespaces/{namespace}/{}s", object["kind"].as_str().unwrap().to_lowercase());
    // A new namespace takes Pods once it has its ServiceAccount.
    eventually("an object is created", || async {
        let response = hosts.client("h1").post(&path, object).await.unwrap();
        if response.status == 403 { Err(response.text()) } else { Ok(response.expect(201).json()) }
    })
    .await
}

/// Creates a Service in the default namespace, and returns its cluster IPs.
async fn service(hosts: &Hosts, name: &str, spec: Value) -> Vec<IpAddr> {
    service_in(hosts, "default", name, spec).await
}

async fn service_in(hosts: &Hosts, namespace: &str, name: &str, mut spec: Value) -> Vec<IpAddr> {
    spec["ipFamilyPolicy"] = json!("PreferDualStack");
    let metadata = json!({"name": name, "namespace": namespace});
    let created =
        create(hosts, &json!({"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": spec})).await;
    serde_json::from_value(created["spec"]["clusterIPs"].clone()).unwrap()
}

/// Waits until a node's `NetworkUnavailable` condition, as `STATUS REASON: MESSAGE`, contains a text.
async fn condition(hosts: &Hosts, node: &str, expected: &str) -> String {
    eventually(&format!("{node} reports {expected:?}"), || async {
        let node = hosts.get(&format!("/api/v1/nodes/{node}")).await?;
        let mut all = node["status"]["conditions"].as_array().unwrap().iter();
        let found = all.find(|it| it["type"] == "NetworkUnavailable").ok_or("no condition")?;
        let text = format!("{} {}: {}", found["status"], found["reason"], found["message"]).replace('"', "");
        if text.contains(expected) { Ok(text) } else { Err(text) }
    })
    .await
}

/// Waits until a script succeeds on a host.
async fn until(hosts: &Hosts, host: &str, script: &str) -> String {
    eventually_by_command(script, || async {
        let output = hosts.sh(host, script).await;
        if output.status.success() { Ok(output.stdout) } else { Err(output.stdout + &output.stderr) }
    })
    .await
}
