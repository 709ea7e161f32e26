//! The status names a webhook that fails, whichever master has called it.

use barque_tests::{Client, Cluster, eventually};
use serde_json::{Value, json};

const CONFIGURATIONS: &str = "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations";

/// Waits until all masters have reported, and these are the severities of the findings about the API.
async fn await_findings(client: &Client, severities: &[&str]) -> Vec<Value> {
    eventually(&format!("the findings about the API are {severities:?}"), || async {
        let response = client.get("/barque/v1/cluster?full=true").await.map_err(|error| error.to_string())?;
        let mut found = response.json()["findings"].as_array().cloned().ok_or_else(|| response.text())?;
        found.retain(|it| it["area"] == "api");
        let seen: Vec<&str> = found.iter().filter_map(|it| it["severity"].as_str()).collect();
        if seen == severities { Ok(found) } else { Err(response.text()) }
    })
    .await
}

/// A case of `monitoring::on_simulated_nodes`.
pub async fn is_a_finding_until_it_is_deleted(cluster: &Cluster) {
    let masters = cluster.masters();
    let (caller, observer) = (cluster.client_of(&masters[0]), cluster.client_of(&masters[1]));
    let webhook = json!({
        "name": "dead.example.com", "sideEffects": "None", "admissionReviewVersions": ["v1"],
        "clientConfig": {"service": {"namespace": "default", "name": "gone", "path": "/s3cret"}},
        "rules": [{"operations": ["CREATE"], "apiGroups": [""], "apiVersions": ["v1"], "resources": ["configmaps"]}],
        "objectSelector": {"matchLabels": {"checked": "yes"}},
    });
    let configuration = json!({"metadata": {"name": "dead"}, "webhooks": [webhook]});
    let mut configuration = caller.post(CONFIGURATIONS, &configuration).await.unwrap().expect(201).json();
    let checked = json!({"metadata": {"name": "a", "labels": {"checked": "yes"}}});
    let _ = caller.post("/api/v1/namespaces/default/configmaps", &checked).await.unwrap().expect(500);

    let finding = await_findings(&observer, &["critical"]).await.remove(0);
    assert_eq!(finding["code"], "WebhookFailing");
    assert_eq!(finding["subject"], "dead.example.com");
    let text = finding.to_string();
    assert!(text.contains(&format!("(seen by {})", masters[0].name)) && !text.contains("s3cret"), "{text}");

    let path = format!("{CONFIGURATIONS}/dead");
    configuration["webhooks"][0]["failurePolicy"] = json!("Ignore");
    let _ = caller.put(&path, &configuration).await.unwrap().expect(200);
    await_findings(&observer, &["warning"]).await;
    let _ = caller.delete(&path).await.unwrap().expect(200);
    await_findings(&observer, &[]).await;
}
