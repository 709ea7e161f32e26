//! A log line says which request, reconciled key or session it is about.
//!
//! `node::Node::warnings` checks the lines of a Pod's worker.

use barque_tests::{Cluster, Options, eventually};
use http::Method;
use serde_json::json;

/// Waits for a line about a failed webhook call that has these fields after its own.
async fn await_line(cluster: &Cluster, fields: &str) {
    eventually(&format!("a line has {fields}"), || async {
        let logs = cluster.logs();
        let found = logs.lines().any(|line| line.contains(": webhook call failed url=") && line.contains(fields));
        if found { Ok(()) } else { Err(logs) }
    })
    .await;
}

/// The code that calls a webhook does not know for whom it does.
#[tokio::test(flavor = "multi_thread")]
async fn a_failed_webhook_call_names_its_cause() {
    let options = Options { masters: 1, ..Options::simulated(1) };
    let cluster = Cluster::start(options.config("log: {level: 'info,openraft=error,barque_pipeline=debug'}")).await;
    let client = cluster.client();
    let webhook = json!({
        "name": "dead.example.com", "sideEffects": "None", "admissionReviewVersions": ["v1"], "failurePolicy": "Ignore",
        "clientConfig": {"service": {"namespace": "default", "name": "gone"}},
        "rules": [{"operations": ["CREATE", "UPDATE"], "apiGroups": [""], "apiVersions": ["v1"],
            "resources": ["configmaps", "pods/status"]}],
    });
    let path = "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations";
    let _ = client.post(path, &json!({"metadata": {"name": "dead"}, "webhooks": [webhook]})).await.unwrap().expect(201);

    let request = client.request(Method::POST, "/api/v1/namespaces/default/configmaps").header("audit-id", "a\" b");
    let _ = request.json(&json!({"metadata": {"name": "a"}})).send().await.unwrap().expect(201);
    await_line(&cluster, r#" audit_id="a\" b""#).await;

    let namespace = cluster.namespace("ids").await;
    await_line(&cluster, r#" controller="root-ca-cert-publisher" key=""#).await;

    let pod = json!({"metadata": {"name": "a"}, "spec": {"containers": [{"name": "main", "image": "app"}]}});
    let _ = client.post(&format!("/api/v1/namespaces/{namespace}/pods"), &pod).await.unwrap().expect(201);
    await_line(&cluster, r#" node=""#).await;
}
