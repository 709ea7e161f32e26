//! An add-on with cluster-wide rights is refused nothing until the cluster has tenants.

use barque_tests::wait::eventually_by_command;
use barque_tests::{Client, Cluster, Options, eventually};
use http::Method;
use serde_json::{Value, json};

use super::{RBAC, access, barque, checklist, expect, grant, ingress, ingresses, send};

const FOREIGN: &str = "belongs to another namespace";

async fn create(client: &Client, path: &str, object: &Value) -> Value {
    eventually(path, || async {
        let response = send(client, Method::POST, path, object).await;
        if matches!(response.status.as_u16(), 201 | 409) { Ok(response.json()) } else { Err(response.text()) }
    })
    .await
}

fn edit_binding(namespace: &str, account: &str) -> Value {
    let role = json!({"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "edit"});
    let subject = json!({"kind": "ServiceAccount", "namespace": namespace, "name": account});
    json!({"metadata": {"name": account}, "roleRef": role, "subjects": [subject]})
}

#[tokio::test(flavor = "multi_thread")]
async fn an_add_on_shares_a_host_until_there_are_tenants() {
    let cluster = Cluster::start(Options { masters: 1, ..Options::default() }).await;
    let person = grant(&cluster, "person", "--role edit --cluster-wide").await;
    let (admin, home) = (cluster.client(), cluster.namespace("add-on").await);
    let accounts = format!("/api/v1/namespaces/{home}/serviceaccounts");
    create(&admin, &accounts, &json!({"metadata": {"name": "operator"}})).await;
    create(&admin, &format!("{RBAC}/clusterrolebindings"), &edit_binding(&home, "operator")).await;
    let token = create(&admin, &format!("{accounts}/operator/token"), &json!({"spec": {}})).await;
    let server = format!("https://{}", cluster.client_of(&cluster.masters()[0]).address());
    let add_on = Client::anonymous(&access(&cluster, "person"), &server, token["status"]["token"].as_str());
    for host in ["shop.test", "blog.test"] {
        create(&admin, &ingresses("default"), &ingress(host, host)).await;
    }

    let (routes, services) = (ingresses(&home), format!("/api/v1/namespaces/{home}/services"));
    let external = json!({"metadata": {"name": "s"}, "spec": {"externalIPs": ["10.9.9.9"], "ports": [{"port": 80}]}});
    let cases = [
        (&routes, ingress("i", "blog.test"), FOREIGN),
        (
            &routes,
            json!({"metadata": {"name": "i"}, "spec": {"rules": [{"host": "a.test"}], "tls": [{"hosts": ["blog.test"]}]}}),
            FOREIGN,
        ),
        (&routes, ingress("i", "*.free.test"), "not one of this namespace's"),
        (&routes, ingress("i", ""), "without a host"),
        (&services, external, "use externalips"),
    ];
    for (path, object, why) in &cases {
        expect(&add_on, path, object, "").await;
        expect(&person, path, object, why).await;
    }
    create(&add_on, &routes, &ingress("login", "shop.test")).await;

    // It could ask the add-on for another's host.
    let bindings = format!("{RBAC}/namespaces/default/rolebindings");
    create(&admin, &bindings, &edit_binding("default", "ci")).await;
    for (path, object, why) in &cases {
        expect(&add_on, path, object, why).await;
    }
    send(&admin, Method::DELETE, &format!("{bindings}/ci"), &json!({})).await;
    expect(&add_on, &routes, &ingress("i", "blog.test"), "").await;

    let team = "team create shop --existing --hosts own.test";
    eventually_by_command(team, || barque(&cluster, team)).await;
    expect(&add_on, &routes, &ingress("i", "blog.test"), FOREIGN).await;
    expect(&add_on, &routes, &ingress("i", "shop.test"), "").await;
    checklist(&cluster, "FAIL", "uses the host shop.test").await;
}
