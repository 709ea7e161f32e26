//! Each object is authorized and audited as if it were applied alone.

use barque_tests::{Client, Cluster, eventually};
use serde_json::{Value, json};

use super::{apply, config_map, find, new_namespace, object, rejected, request, results};

pub const TOKENS: &str = "alice-token,alice,1\nbob-token,bob,2\n";
pub const AUDIT_POLICY: &str = "
apiVersion: audit.k8s.io/v1
kind: Policy
omitStages: [RequestReceived]
rules:
- {level: Metadata, namespaces: [audited], resources: [{group: '', resources: [secrets]}]}
- {level: RequestResponse, namespaces: [audited]}
- {level: RequestResponse, nonResourceURLs: [/barque/v1/apply]}
";
const RBAC: &str = "rbac.authorization.k8s.io";

fn user(cluster: &Cluster, token: Option<&str>) -> Client {
    Client::anonymous(cluster.access(), &cluster.access().server, token)
}

fn rule(verbs: &[&str], resources: &[&str]) -> Value {
    json!({"apiGroups": ["*"], "verbs": verbs, "resources": resources})
}

/// A binding, and after it its role.
fn grant(kind: &str, name: &str, user: &str, rules: &[Value]) -> Vec<Value> {
    let binding = json!({
        "roleRef": {"apiGroup": RBAC, "kind": kind, "name": name},
        "subjects": [{"apiGroup": RBAC, "kind": "User", "name": user}],
    });
    let kind = format!("{RBAC}/v1/{kind}");
    vec![object(&format!("{kind}Binding"), name, binding), object(&kind, name, json!({"rules": rules}))]
}

fn secret() -> Value {
    object("v1/Secret", "s", json!({"data": {"password": "aHVudGVyMg=="}}))
}

pub async fn authorization(cluster: &Cluster) {
    let (admin, alice) = (&cluster.client(), &user(cluster, Some("alice-token")));
    let namespace = &cluster.namespace("rights").await;
    let objects = [config_map("a", "1"), secret(), object("v1/ServiceAccount", "a", json!({}))];
    apply(&user(cluster, None), namespace, &objects).await.expect_reason(401, "Unauthorized");

    let rules = [rule(&["create", "patch"], &["configmaps", "roles", "rolebindings"]), rule(&["patch"], &["secrets"])];
    let rights = grant("Role", "writer", "alice", &rules);
    let _ = apply(admin, &format!("{namespace}&dryRun=All"), &rights).await.expect(200);
    rejected(apply(alice, namespace, &objects[..1]).await, 403, &[(0, "cannot patch")]);
    let _ = apply(admin, namespace, &rights).await.expect(200);
    rejected(apply(alice, namespace, &objects).await, 403, &[(1, "cannot create"), (2, "cannot patch")]);
    assert_eq!(find(admin, &format!("{namespace}/configmaps/a")).await, None);

    let held = grant("Role", "held", "carol", &[rule(&["patch"], &["configmaps"])]);
    assert_eq!(results(apply(alice, namespace, &held).await), "created created");
    let more = [grant("Role", "more", "alice", &[rule(&["create"], &["secrets"])]), vec![secret()]].concat();
    let expected = [(0, "not found"), (1, "not currently held"), (2, "cannot create")];
    rejected(apply(alice, namespace, &more).await, 422, &expected);
}

pub async fn impersonation(cluster: &Cluster) {
    let constrained = [
        rule(&["impersonate:user-info"], &["users"]),
        rule(&["impersonate-on:user-info:patch"], &["configmaps"]),
        json!({"verbs": ["impersonate-on:user-info:post"], "nonResourceURLs": ["/barque/v1/apply"]}),
    ];
    let rights =
        [grant("ClusterRole", "bob", "bob", &constrained), grant("Role", "dave", "dave", &[rule(&["*"], &["*"])])];
    let _ = apply(&cluster.client(), "default", &rights.concat()).await.expect(200);
    let sent = request(&user(cluster, Some("bob-token")), "default", &[config_map("a", "1"), secret()]);
    rejected(sent.header("impersonate-user", "dave").send().await.unwrap(), 403, &[(1, "impersonate")]);
}

pub async fn audit(cluster: &Cluster) {
    let master = cluster.follower().await;
    let client = cluster.client_of(&master);
    let objects = [config_map("Bad", "1"), new_namespace("audited"), config_map("a", "1"), secret()];
    for (id, objects, expected) in [
        (
            "failed",
            &objects[..],
            json!([
                ["Bad", 422, true],
                ["audited", 424, true],
                ["a", 424, true],
                ["s", 424, false],
                [null, 422, false]
            ]),
        ),
        (
            "passed",
            &objects[1..],
            json!([["audited", 201, true], ["a", 201, true], ["s", 201, false], [null, 200, false]]),
        ),
    ] {
        request(&client, "audited", objects).header("audit-id", id).send().await.unwrap();
        eventually("an event for each object, and one for the request", || async {
            let log = std::fs::read_to_string(master.data_dir.join("audit.log")).unwrap_or_default();
            assert!(!log.contains("aHVudGVyMg"), "the Secret is in the log");
            let events = log.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
            let summary = |event: Value| {
                json!([event["objectRef"]["name"], event["responseStatus"]["code"], event["requestObject"].is_object()])
            };
            let found: Value = events.filter(|event| event["auditID"] == id).map(summary).collect();
            if found == expected { Ok(()) } else { Err(found) }
        })
        .await;
    }
}
