//! A rollback restores the hooks that are ConfigMaps or Secrets.

use barque_tests::{Client, Cluster};
use http::Method;
use serde_json::{Value, json};

use super::{apply, config_map, find, object, request};

fn hook(value: &str) -> Value {
    let mut hook = config_map("settings", value);
    hook["metadata"]["annotations"] = json!({"helm.sh/hook": "pre-install,pre-upgrade"});
    hook
}

/// A revision that changes the ConfigMap `member`, and records a hook.
fn revision(member: &str, number: u8, value: &str) -> [Value; 2] {
    [config_map(member, &number.to_string()), json!({"kind": "ReleaseHooks", "objects": [hook(value)]})]
}

/// Runs the hook and records the revision, as the command does.
async fn upgrade(client: &Client, namespace: &str, number: u8, value: &str) {
    let _ = apply(client, namespace, &[hook(value)]).await.expect(200);
    let query = format!("{namespace}&release=shop&hooks=true");
    let _ = apply(client, &query, &revision("shop", number, value)).await.expect(200);
}

/// Returns the hook's value afterwards.
async fn roll_back(client: &Client, namespace: &str, release: &str, revision: u8, to: u8) -> Value {
    let path = format!("/barque/v1/releases/{namespace}/{release}/rollback?revision={revision}&to={to}");
    let _ = client.request(Method::POST, &path).send().await.unwrap().expect(200);
    find(client, &format!("{namespace}/configmaps/settings")).await.unwrap()["data"]["value"].take()
}

pub async fn a_rollback_restores_what_hooks_have_set(cluster: &Cluster) {
    let namespace = &cluster.namespace("hooks").await;
    let client = &cluster.client_of(&cluster.leader().await);
    upgrade(client, namespace, 1, "good").await;
    upgrade(client, namespace, 2, "bad").await;
    assert_eq!(roll_back(client, namespace, "shop", 2, 1).await, "good");
    // Undoing the first rollback must not bring the bad value back.
    upgrade(client, namespace, 4, "good").await;
    assert_eq!(roll_back(client, namespace, "shop", 4, 1).await, "good");

    // An administrator's rollback does not write a hook whose author may not.
    let rbac = |kind: &str, fields: Value| object(&format!("rbac.authorization.k8s.io/v1/{kind}"), "own", fields);
    let rule = json!({"apiGroups": [""], "resources": ["configmaps"], "resourceNames": ["own"], "verbs": ["*"]});
    let binding = json!({"roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "Role", "name": "own"},
        "subjects": [{"kind": "User", "name": "guest"}]});
    let rights = [rbac("Role", json!({"rules": [rule]})), rbac("RoleBinding", binding), config_map("own", "0")];
    let _ = apply(client, namespace, &rights).await.expect(200);
    for (number, value) in [(1, "foreign"), (2, "good")] {
        let sent = request(client, &format!("{namespace}&release=own&hooks=true"), &revision("own", number, value));
        let _ = sent.header("impersonate-user", "guest").send().await.unwrap().expect(200);
    }
    assert_eq!(roll_back(client, namespace, "own", 2, 1).await, "good");
}
