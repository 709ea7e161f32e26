//! A default team runs ordinary applications, is told what lifts a refusal, and gives CI an account.

use barque_tests::wait::eventually_by_command;
use barque_tests::{Client, Cluster, eventually};
use http::Method;
use serde_json::{Value, json};

use super::{RBAC, access, barque, deployment, expect, ingress, ingresses, pod, send};

const PODS: &str = "/api/v1/namespaces/blog/pods";
const SERVICES: &str = "/api/v1/namespaces/blog/services";

fn service(kind: &str) -> Value {
    json!({"metadata": {"name": "s"}, "spec": {"type": kind, "ports": [{"port": 8089}]}})
}

fn pod_with(field: &str, value: Value) -> Value {
    let mut changed = pod(&json!({}), None);
    changed["spec"][field] = value;
    changed
}

fn requesting(requests: Value) -> Value {
    pod_with("containers", json!([{"name": "c", "image": "i", "resources": {"requests": requests}}]))
}

async fn set(cluster: &Cluster, flags: &str) {
    let arguments = format!("team create blog --existing {}", flags.replace('\'', ""));
    eventually_by_command(&arguments, || barque(cluster, &arguments)).await;
}

pub async fn a_refusal_names_the_flag_that_lifts_it(cluster: &Cluster) {
    set(cluster, "--hosts blog.test --to blog.kubeconfig").await;
    let blog = Client::new(&access(cluster, "blog"));
    // As of cert-manager's HTTP-01 solver, and of a Compose project's ports.
    for kind in ["NodePort", "LoadBalancer"] {
        expect(&blog, SERVICES, &service(kind), "").await;
    }
    set(cluster, "--load-balancers 0 --node-ports 0 --quota count/secrets=0").await;
    let routes = ingresses("blog");
    for (path, object, flags) in [
        (SERVICES, service("LoadBalancer"), "--load-balancers 1 --node-ports 1"),
        ("/api/v1/namespaces/blog/secrets", json!({"metadata": {"name": "s"}}), "--quota count/secrets=1"),
        (PODS, requesting(json!({"cpu": "5"})), "--cpu 5"),
        (PODS, pod_with("priorityClassName", json!("system-node-critical")), "--critical-pods 1"),
        (PODS, pod_with("hostNetwork", json!(true)), "--pod-security privileged"),
        (routes.as_str(), ingress("i", "www.blog.test"), "--hosts 'blog.test,www.blog.test'"),
    ] {
        expect(&blog, path, &object, &format!("`barque cluster team create blog --existing {flags}`")).await;
        set(cluster, flags).await;
        expect(&blog, path, &object, "").await;
    }

    let (deployments, large) = ("/apis/apps/v1/namespaces/blog/deployments", requesting(json!({"memory": "1Gi"})));
    send(&blog, Method::POST, deployments, &deployment(&large)).await;
    eventually("the Deployment's status names the flag", || async {
        let text = blog.get(deployments).await.map_err(|error| error.to_string())?.text();
        if text.contains("--existing --default-memory") { Ok(()) } else { Err(text) }
    })
    .await;
    set(cluster, "--default-memory 1Gi --pod-security baseline").await;
    expect(&blog, PODS, &large, "").await;
}

pub async fn its_administrator_gives_ci_an_account(cluster: &Cluster) {
    let refusal = barque(cluster, "--kubeconfig blog.kubeconfig team account create ci").await.unwrap_err();
    assert!(refusal.contains("--existing --role admin --to FILE"), "{refusal}");
    set(cluster, "--role admin --to lead.kubeconfig").await;
    let account = async |arguments: &str| {
        barque(cluster, &format!("--kubeconfig lead.kubeconfig team account {arguments}")).await
    };
    account("create ci").await.unwrap();
    assert!(account("create ci --to other").await.unwrap_err().contains("exists"));
    assert!(account("create other -n shop").await.unwrap_err().contains("forbidden"));
    assert!(account("list").await.unwrap().contains("\nci "));

    let ci = Client::new(&access(cluster, "ci"));
    let config = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "c"}});
    let list = json!({"apiVersion": "v1", "kind": "List", "items": [config]});
    let _ =
        send(&ci, Method::POST, "/barque/v1/apply?fieldManager=ci&namespace=blog&release=c", &list).await.expect(200);
    expect(&ci, "/api/v1/namespaces/shop/configmaps", &config, "cannot create").await;
    expect(&ci, &format!("{RBAC}/namespaces/blog/roles"), &json!({"metadata": {"name": "r"}}), "--role admin").await;

    account("revoke ci").await.unwrap();
    assert!(account("revoke ci").await.unwrap_err().contains("there is no account"));
    account("create ci --to other").await.unwrap();
    eventually("the revoked token is refused, although its name is in use again", || async {
        let response = ci.get(PODS).await.map_err(|error| error.to_string())?;
        if response.status == 401 { Ok(()) } else { Err(response.text()) }
    })
    .await;
}
