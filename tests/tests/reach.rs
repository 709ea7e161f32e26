//! Masters reach servers in Pods on other hosts, whether or not they are nodes.

use barque_tests::hosts::{Daemon, Hosts, Plan, Role};
use barque_tests::wait::DEADLINE;
use barque_tests::{Client, Response, eventually, process, webhook_pod};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};

const DEFAULT: &str = "/api/v1/namespaces/default";
const THING: &str = "/apis/pod.example.com/v1/things/a";

async fn get(client: &Client, path: &str) -> Value {
    eventually(path, || async {
        let response = client.get(path).await.unwrap();
        if response.status.is_success() { Ok(response.json()) } else { Err(response.text()) }
    })
    .await
}

async fn proxy(client: &Client, target: &str) -> Value {
    get(client, &format!("{DEFAULT}/{target}/proxy/")).await
}

async fn assert_proxy_fails(client: &Client, target: &str, cause: &str) {
    let text = client.get(&format!("{DEFAULT}/{target}/proxy/")).await.unwrap().expect(503).text();
    assert!(text.contains(cause), "{text}");
}

async fn status(hosts: &Hosts) -> Value {
    serde_json::from_str(&hosts.barque("h1", &["cluster", "status", "--output", "json"]).await.ok()).unwrap()
}

async fn deny_all_ingress(client: &Client, name: &str) -> Response {
    let policy = json!({
        "apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": {"name": name},
        "spec": {"podSelector": {}},
    });
    client.post("/apis/networking.k8s.io/v1/namespaces/default/networkpolicies", &policy).await.unwrap()
}

async fn assert_conversion_works(client: &Client, config: &Value) {
    let schema = json!({"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}});
    let versions =
        ["v1", "v2"].map(|name| json!({"name": name, "served": true, "storage": name == "v1", "schema": schema}));
    let definition = json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": "widgets.example.com"},
        "spec": {
            "group": "example.com", "scope": "Cluster", "names": {"plural": "widgets", "kind": "Widget"},
            "versions": versions,
            "conversion": {"strategy": "Webhook", "webhook": {"clientConfig": config, "conversionReviewVersions": ["v1"]}},
        },
    });
    let _ =
        client.post("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", &definition).await.unwrap().expect(201);
    get(client, "/apis/example.com/v1/widgets").await;
    let widget = json!({"apiVersion": "example.com/v1", "kind": "Widget", "metadata": {"name": "a"}});
    let _ = client.post("/apis/example.com/v1/widgets", &widget).await.unwrap().expect(201);
    assert_eq!(get(client, "/apis/example.com/v2/widgets/a").await["convertedBy"], "hook");
}

async fn assert_aggregation_works(client: &Client, config: &Value) {
    let service = json!({
        "apiVersion": "apiregistration.k8s.io/v1", "kind": "APIService", "metadata": {"name": "v1.pod.example.com"},
        "spec": {
            "group": "pod.example.com", "version": "v1", "groupPriorityMinimum": 100, "versionPriority": 1,
            "service": config["service"], "caBundle": config["caBundle"],
        },
    });
    let _ = client.post("/apis/apiregistration.k8s.io/v1/apiservices", &service).await.unwrap().expect(201);
    assert_eq!(get(client, THING).await["pod"], "hook");
    assert_eq!(get(client, "/apis/pod.example.com/v1").await["resources"][0]["name"], "things");

    let upgraded = async {
        let mut lines = BufReader::new(client.open().await.unwrap()).lines();
        let request = format!("GET {THING} HTTP/1.1\r\nHost: h1\r\nConnection: Upgrade\r\nUpgrade: echo\r\n\r\n");
        lines.get_mut().write_all(request.as_bytes()).await.unwrap();
        assert_eq!(lines.next_line().await.unwrap().unwrap(), "HTTP/1.1 101 Switching Protocols");
        while !lines.next_line().await.unwrap().unwrap().is_empty() {}
        lines.get_mut().write_all(b"hello\n").await.unwrap();
        lines.next_line().await.unwrap().unwrap()
    };
    assert_eq!(tokio::time::timeout(DEADLINE, upgraded).await.unwrap(), "hello");
}

#[tokio::test]
async fn masters_on_and_off_the_pod_network_reach_pods() {
    if !webhook_pod::available() {
        return;
    }
    let plan = Plan {
        init_arguments: vec!["--pod-cidr", "10.50.0.0/16", "--service-cidr", "10.60.0.0/16"],
        ..Plan::new(&[Role::Master, Role::MasterAndNode, Role::Node])
    };
    let Some(hosts) = Hosts::launch(plan).await else { return };
    let (off_network, on_network) = (hosts.client("h1"), hosts.client("h2"));
    let config = webhook_pod::install(&off_network, "hook", "h3").await;
    assert_conversion_works(&off_network, &config).await;
    assert_aggregation_works(&off_network, &config).await;
    for client in [&off_network, &on_network] {
        for target in ["pods/hook:8080", "services/hook:http", "services/https:hook:443"] {
            assert_eq!(proxy(client, target).await["pod"], "hook", "{target}");
        }
        assert_proxy_fails(client, "pods/hook:8081", "refused").await;
        assert!(client.certificate_names().await.unwrap().contains("\x0a\x3c\0\x01"), "valid for 10.60.0.1");
        assert_eq!(get(client, "/barque/v1/cluster/network").await["clusterCidrs"], json!(["10.50.0.0/16"]));
    }
    assert_eq!(status(&hosts).await["network"]["problems"], json!([]));

    // Pooled connections must not hold up the agent, and the direct path does not need it.
    hosts.stop("h3", Daemon::Agent).await;
    webhook_pod::check(&on_network, "hook").await.unwrap();
    hosts.start("h3", Daemon::Agent);
    eventually("the agent relays again", || webhook_pod::check(&off_network, "hook")).await;

    let _ = deny_all_ingress(&on_network, "deny").await.expect(201);
    webhook_pod::install(&on_network, "isolated", "h3").await;
}

#[tokio::test]
async fn a_bridge_address_leads_to_the_right_pod_before_and_after_an_agent_upgrade() {
    let previous = process::previous_barque();
    if !webhook_pod::available() {
        return;
    }
    let plan = Plan { init_arguments: vec!["--pod-network", "none"], ..Plan::new(&[Role::Spare, Role::Spare]) };
    let Some(hosts) = Hosts::bare(plan).await else { return };
    hosts.install("h1", Daemon::Master).await;
    hosts.start("h1", Daemon::Master);
    hosts.master_ready("h1").await;
    let client = hosts.client("h1");
    get(&client, DEFAULT).await;
    // No node has said yet that it cannot enforce it.
    let _ = deny_all_ingress(&client, "deny").await.expect(201);
    match &previous {
        Some(previous) => hosts.set_program("h2", previous),
        None => barque_prerequisites::not_run("relaying by an old agent needs the last release: make test-mixed"),
    }
    for host in ["h1", "h2"] {
        hosts.install(host, Daemon::Agent).await;
        hosts.start(host, Daemon::Agent);
        hosts.node_ready(host).await;
    }
    tokio::join!(webhook_pod::install(&client, "near", "h1"), webhook_pod::install(&client, "far", "h2"));
    assert_eq!(proxy(&client, "pods/near:8080").await["pod"], "near");

    let _ = deny_all_ingress(&client, "later").await.expect(403);
    let problems = status(&hosts).await["problems"].to_string();
    for expected in ["duplicate Pod addresses", "(default/far, default/near)", "not enforced: default/deny"] {
        assert!(problems.contains(expected), "{problems}");
    }

    // The old agent waits for open streams when asked to stop; systemd would kill it too.
    hosts.kill("h2", Daemon::Agent).await;
    hosts.set_program("h2", &process::barque());
    hosts.start("h2", Daemon::Agent);
    assert_eq!(proxy(&client, "pods/far:8080").await["pod"], "far");
    assert_proxy_fails(&client, "pods/far:8081", "refused").await;
}
