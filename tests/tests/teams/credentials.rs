//! What a credential can still do after its end, and what it can see without the right to read.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use barque_tests::wait::{DEADLINE, eventually_by_command};
use barque_tests::{Client, Cluster, Options, eventually};
use http::Method;
use serde_json::{Value, json};

use super::{RBAC, barque, deployment, grant, pod, send};
use crate::identities::credentials::{Credential, subject};

const POLICY: &str = "{apiVersion: audit.k8s.io/v1, kind: Policy, omitStages: [RequestReceived], rules: [{level: Metadata, users: [stays, leaves, deputy]}]}";
/// Long enough for a busy machine to open a watch.
const LIFETIME: Duration = Duration::from_secs(15);

async fn apply(client: &Client, query: &str, objects: &[Value]) -> Value {
    apply_as(client, None, query, objects).await
}

async fn apply_as(client: &Client, impersonated: Option<&str>, query: &str, objects: &[Value]) -> Value {
    eventually(query, || async {
        let list = json!({"apiVersion": "v1", "kind": "List", "items": objects});
        let mut request = client.request(Method::POST, &format!("/barque/v1/apply?fieldManager=test&{query}"));
        if let Some(user) = impersonated {
            request = request.header("impersonate-user", user);
        }
        let response = request.json(&list).send().await.map_err(|error| error.to_string())?;
        if response.status == 200 { Ok(response.json()) } else { Err(response.text()) }
    })
    .await
}

/// A revision prunes a ConfigMap, and fails once `meanwhile` has run. Returns how it ended, and the audit events.
async fn failed_release(
    cluster: &Cluster,
    user: &str,
    impersonated: Option<&str>,
    meanwhile: impl Future,
) -> (Value, Vec<Value>) {
    let role = if impersonated.is_some() { "--role deputy --cluster-wide" } else { "--role edit -n default" };
    let client = grant(cluster, user, role).await;
    let config = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": user}});
    apply_as(&client, impersonated, &format!("release={user}"), &[config]).await;
    let mut workload = deployment(&pod(&json!({}), None));
    workload["metadata"]["name"] = json!(user);
    apply_as(
        &client,
        impersonated,
        &format!("release={user}&prune=true&rollbackOnFailure=true&healthTimeout=3600"),
        &[workload],
    )
    .await;
    meanwhile.await;
    // Its status says so, because an edit of the spec would leave the revision unchecked.
    let status = format!("/apis/apps/v1/namespaces/default/deployments/{user}/status");
    let timed_out = json!({"type": "Progressing", "status": "False", "reason": "ProgressDeadlineExceeded", "lastUpdateTime": "2100-01-01T00:00:00Z"});
    let patch = json!({"status": {"conditions": [timed_out]}});
    eventually("the revision ends, and is audited", || async {
        // The rollback deletes the Deployment.
        let _ = cluster.client().patch(&status, "merge", &patch).await.map_err(|error| error.to_string())?;
        let path = format!("/barque/v1/releases/default/{user}?revision=2");
        let revision = cluster.client().get(&path).await.map_err(|error| error.to_string())?.json();
        let log = std::fs::read_to_string(cluster.masters()[0].data_dir.join("audit.log")).unwrap_or_default();
        let events = log.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        let events = events.filter(|it| it["userAgent"] == "barque-leader" && it["user"]["username"] == user);
        let events: Vec<Value> =
            events.map(|it| json!([it["objectRef"]["resource"], it["responseStatus"]["code"]])).collect();
        let has_ended = revision["phase"] != "Progressing" && events.last().is_some_and(|last| last[0].is_null());
        if has_ended { Ok((revision, events)) } else { Err(format!("{revision} {events:?}")) }
    })
    .await
}

async fn a_rollback_is_a_request(cluster: &Cluster) {
    let (revision, events) = failed_release(cluster, "stays", None, async {}).await;
    assert_eq!(revision["phase"], "RolledBack", "{revision}");
    assert!(
        events.ends_with(&[json!(["configmaps", 200]), json!(["deployments", 200]), json!([null, 200])]),
        "{events:?}"
    );

    let roles = format!("{RBAC}/clusterroles");
    let rule = json!({"apiGroups": [""], "resources": ["users"], "verbs": ["impersonate"]});
    send(&cluster.client(), Method::POST, &roles, &json!({"metadata": {"name": "deputy"}, "rules": [rule]})).await;
    let binding = json!({"metadata": {"name": "boss"}, "roleRef": {"kind": "ClusterRole", "name": "edit"}, "subjects": [{"kind": "User", "name": "boss"}]});
    send(&cluster.client(), Method::POST, &format!("{RBAC}/namespaces/default/rolebindings"), &binding).await;
    let dismiss = async { send(&cluster.client(), Method::DELETE, &format!("{roles}/deputy"), &json!({})).await };
    let (revision, events) = failed_release(cluster, "deputy", Some("boss"), dismiss).await;
    assert!(revision["message"].as_str().unwrap().contains("cannot impersonate"), "{revision}");
    assert_eq!(events, [json!([null, 403])]);

    let revoke = eventually_by_command("revoke", || barque(cluster, "revoke certificate leaves.kubeconfig"));
    let (revision, events) = failed_release(cluster, "leaves", None, revoke).await;
    assert!(revision["message"].as_str().unwrap().contains("is revoked"), "{revision}");
    assert_eq!(events, [json!([null, 401])]);
    let _ = cluster.client().get("/api/v1/namespaces/default/configmaps/leaves").await.unwrap().expect(404);
}

#[expect(clippy::disallowed_methods, reason = "a certificate expires by the real clock")]
async fn a_connection_ends_with_its_certificate(cluster: &Cluster) {
    let mut params = subject("brief", "system:masters", &[]);
    let end = Duration::from_secs((SystemTime::now() + LIFETIME).duration_since(UNIX_EPOCH).unwrap().as_secs());
    params.not_after = rcgen::date_time_ymd(1970, 1, 1) + end;
    let client = Client::new(&Credential::sign(cluster, &params).access(cluster));
    let mut watch = client.watch("/api/v1/namespaces/default/podtemplates?timeoutSeconds=3600").await.unwrap();
    let ended = async { while let Ok(Some(_)) = watch.next().await {} };
    tokio::time::timeout(LIFETIME + DEADLINE, ended).await.expect("the watch ends");
    assert!(SystemTime::now() > UNIX_EPOCH + end, "it ended early");
}

async fn a_dry_run_shows_no_secret(cluster: &Cluster) {
    let (admin, secrets) = (cluster.client(), "/api/v1/namespaces/default/secrets");
    let rule = json!({"apiGroups": [""], "resources": ["secrets"], "verbs": ["patch", "delete", "deletecollection"]});
    send(
        &admin,
        Method::POST,
        &format!("{RBAC}/clusterroles"),
        &json!({"metadata": {"name": "blind"}, "rules": [rule]}),
    )
    .await;
    let metadata = json!({"name": "db", "finalizers": ["example.com/keep"]});
    send(&admin, Method::POST, secrets, &json!({"metadata": metadata, "data": {"password": "aHVudGVyMg=="}})).await;
    let blind = grant(cluster, "blind", "--role blind -n default").await;
    let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "db", "labels": {"a": "b"}}});
    for (client, sees) in [(&admin, true), (&blind, false)] {
        let path = format!("{secrets}/db?dryRun=All");
        let shown = [
            apply(client, "dryRun=All", std::slice::from_ref(&secret)).await.to_string(),
            client.patch(&path, "merge", &json!({})).await.unwrap().expect(200).text(),
            client.delete(&path).await.unwrap().text(),
        ];
        assert!(
            shown.iter().all(|text| text.contains("example.com/keep") && text.contains("aHVudGVyMg") == sees),
            "{shown:?}"
        );
        let guess = json!([{"op": "test", "path": "/data/password", "value": "aHVudGVyMg=="}]);
        let status = if sees { 200 } else { 403 };
        let _ = client.patch(&path, "json", &guess).await.unwrap().expect(status);
        let _ = client.delete(&format!("{secrets}?dryRun=All")).await.unwrap().expect(status);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_credential_does_no_more_and_lasts_no_longer_than_it_should() {
    let options =
        Options { masters: 1, files: vec![("policy.yaml".to_owned(), POLICY.to_owned())], ..Options::default() };
    let cluster = Cluster::start(options.config("audit: {policyFile: policy.yaml, logFile: audit.log}")).await;
    tokio::join!(
        a_rollback_is_a_request(&cluster),
        a_connection_ends_with_its_certificate(&cluster),
        a_dry_run_shows_no_secret(&cluster)
    );
}
