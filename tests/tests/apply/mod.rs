//! Atomic apply: the route, the command, and a Compose application.

mod access;
mod command;
mod compose;
mod compose_data;
mod compose_files;
mod compose_images;
mod compose_run;
mod hook_settings;
mod move_in;
mod release_commands;
mod releases;
mod transactions;

use barque_tests::client::Request;
use barque_tests::{Client, Cluster, Options, Response, Suite};
use http::Method;
use serde_json::{Value, json};

#[tokio::test(flavor = "multi_thread")]
async fn objects_are_applied_together_or_not_at_all() {
    let files = [("tokens.csv", access::TOKENS), ("audit.yaml", access::AUDIT_POLICY)];
    let options = Options { files: files.map(|(name, text)| (name.into(), text.into())).into(), ..Options::default() };
    let config = "{auth: {tokenFile: tokens.csv}, audit: {policyFile: audit.yaml, logFile: audit.log}}";
    let cluster = Cluster::start(options.config(config)).await;
    let client = cluster.client_of(&cluster.follower().await);
    let mut suite = Suite::new();
    suite.case("failures", transactions::failures(&client)).await;
    suite.case("namespace", transactions::namespace(&client)).await;
    suite.case("quota", transactions::quota(&cluster)).await;
    suite.case("services", transactions::services(&client)).await;
    suite.case("definitions", transactions::definitions(&client)).await;
    suite.case("retries", transactions::retries(&cluster)).await;
    suite.case("races", transactions::races(&cluster)).await;
    suite.case("limits", transactions::limits(&client)).await;
    suite.case("authorization", access::authorization(&cluster)).await;
    suite.case("impersonation", access::impersonation(&cluster)).await;
    suite.case("audit", access::audit(&cluster)).await;
    suite.case("manifests", command::manifests(&cluster)).await;
    suite.case("compose", command::compose(&cluster)).await;
    suite.case("hook settings", hook_settings::a_rollback_restores_what_hooks_have_set(&cluster)).await;
    suite.finish();
}

/// An object from its `apiVersion/Kind`, name and other fields.
fn object(kind: &str, name: &str, mut fields: Value) -> Value {
    let (version, kind) = kind.rsplit_once('/').unwrap();
    fields["apiVersion"] = json!(version);
    fields["kind"] = json!(kind);
    fields["metadata"]["name"] = json!(name);
    fields
}

fn new_namespace(name: &str) -> Value {
    object("v1/Namespace", name, json!({}))
}

fn config_map(name: &str, value: &str) -> Value {
    object("v1/ConfigMap", name, json!({"data": {"value": value}}))
}

/// Multi-document YAML. Further parameters may follow the namespace.
fn request(client: &Client, namespace: &str, objects: &[Value]) -> Request {
    let body = objects.iter().map(Value::to_string).collect::<Vec<_>>().join("\n---\n");
    let path = format!("/barque/v1/apply?fieldManager=test&namespace={namespace}");
    client.request(Method::POST, &path).body("application/yaml", body)
}

async fn apply(client: &Client, namespace: &str, objects: &[Value]) -> Response {
    request(client, namespace, objects).send().await.unwrap()
}

/// What became of each object.
#[track_caller]
fn results(response: Response) -> String {
    let body = response.expect(200).json();
    body["items"].as_array().unwrap().iter().map(|item| item["result"].as_str().unwrap()).collect::<Vec<_>>().join(" ")
}

/// Exactly these objects were rejected, with these words.
#[track_caller]
fn rejected(response: Response, code: u16, expected: &[(usize, &str)]) {
    let status = response.expect(code).json();
    let causes = status["details"]["causes"].as_array().unwrap();
    assert_eq!(causes.len(), expected.len(), "{status:#}");
    for (cause, (index, words)) in causes.iter().zip(expected) {
        assert_eq!(cause["field"], format!("items[{index}]"), "{status:#}");
        assert!(cause["message"].as_str().unwrap().contains(words), "no {words:?} in {cause}");
    }
}

/// The object at a path below `/api/v1/namespaces`, if it exists.
async fn find(client: &Client, path: &str) -> Option<Value> {
    let response = client.get(&format!("/api/v1/namespaces/{path}")).await.unwrap();
    (response.status != 404).then(|| response.expect(200).json())
}
