//! Teams share a cluster, as in docs/operate/teams.md.

mod add_ons;
mod credentials;
mod ordinary;
mod walk;

use barque_tests::kubeconfig::Kubeconfig;
use barque_tests::wait::{DEADLINE, eventually_by_command};
use barque_tests::{Client, Cluster, Options, Response, eventually, process};
use futures::future::join_all;
use http::Method;
use serde_json::{Value, json};
use tokio::process::Command;

const RBAC: &str = "/apis/rbac.authorization.k8s.io/v1";

/// `barque cluster` as the administrator. An error has all that it printed.
async fn barque(cluster: &Cluster, arguments: &str) -> Result<String, String> {
    let mut command = Command::new(process::barque());
    command.arg("cluster").args(arguments.split(' ')).current_dir(cluster.scratch());
    command.env("KUBECONFIG", cluster.kubeconfig()).env("XDG_CACHE_HOME", cluster.scratch());
    let output = process::run(command, b"", DEADLINE).await?;
    let [out, err] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes).into_owned());
    if output.status.success() { Ok(out) } else { Err(out + &err) }
}

/// Sends a request until the cluster, which may still be starting or electing, gives a final response.
async fn send(client: &Client, method: Method, path: &str, body: &Value) -> Response {
    eventually(path, || async {
        let request = client.request(method.clone(), path).json(body);
        let response = request.send().await.map_err(|error| error.to_string())?;
        if response.status.is_server_error() { Err(response.text()) } else { Ok(response) }
    })
    .await
}

/// Repeats a dry run until it is admitted (`why` is empty), or refused for that reason.
async fn expect(client: &Client, path: &str, object: &Value, why: &str) {
    eventually(&format!("{path} {object}: {why:?}"), || async {
        let response = send(client, Method::POST, &format!("{path}?dryRun=All"), object).await;
        let is_right = if why.is_empty() {
            response.status == 201
        } else {
            response.status == 403 && response.text().contains(why)
        };
        if is_right { Ok(()) } else { Err(response.text()) }
    })
    .await;
}

fn ingresses(namespace: &str) -> String {
    format!("/apis/networking.k8s.io/v1/namespaces/{namespace}/ingresses")
}

fn ingress(name: &str, host: &str) -> Value {
    json!({"metadata": {"name": name}, "spec": {"rules": [{"host": host}]}})
}

fn pod(annotations: &Value, volume: Option<Value>) -> Value {
    let spec = json!({"containers": [{"name": "c", "image": "i"}], "volumes": Vec::from_iter(volume)});
    json!({"metadata": {"name": "p", "labels": {"app": "p"}, "annotations": annotations}, "spec": spec})
}

fn deployment(template: &Value) -> Value {
    let spec = json!({"selector": {"matchLabels": {"app": "p"}}, "template": template});
    json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "p"}, "spec": spec})
}

fn access(cluster: &Cluster, name: &str) -> barque_tests::kubeconfig::Access {
    Kubeconfig::read(&cluster.scratch().join(format!("{name}.kubeconfig"))).unwrap().access(None).unwrap()
}

async fn grant(cluster: &Cluster, name: &str, scope: &str) -> Client {
    let arguments = format!("access grant {name} {scope}");
    eventually_by_command(&arguments, || barque(cluster, &arguments)).await;
    Client::new(&access(cluster, name))
}

async fn checklist(cluster: &Cluster, level: &str, text: &str) {
    eventually_by_command(&format!("the checklist says {level}: {text}"), || async {
        let printed = barque(cluster, "survive --production").await.unwrap_or_else(|printed| printed);
        let is_it = |line: &str| line.split_whitespace().take(2).eq([level, "teams"]) && line.contains(text);
        if printed.lines().any(is_it) { Ok(()) } else { Err(printed) }
    })
    .await;
}

async fn a_team_has_only_its_own(cluster: &Cluster, shop: &Client) {
    let (pods, deployments) = ("/api/v1/namespaces/shop/pods", "/apis/apps/v1/namespaces/shop/deployments");
    let plain = pod(&json!({}), None);
    expect(shop, pods, &plain, "").await;
    for (pointer, value, why) in [
        ("hostNetwork", json!(true), "PodSecurity"),
        ("priorityClassName", json!("system-node-critical"), "exceeded quota: team-priority"),
        (
            "containers",
            json!([{"name": "c", "image": "i", "resources": {"requests": {"cpu": "5"}}}]),
            "exceeded quota: team",
        ),
    ] {
        let mut greedy = plain.clone();
        greedy["spec"][pointer] = value;
        expect(shop, pods, &greedy, why).await;
    }
    for (host, why) in [("a.shop.test", ""), ("free.test", "not one of this namespace's"), ("", "without a host")] {
        expect(shop, &ingresses("shop"), &ingress("i", host), why).await;
    }

    let nfs = deployment(&pod(&json!({}), Some(json!({"name": "v", "nfs": {"server": "10.9.9.9", "path": "/"}}))));
    let ports = |port: u16| json!({"metadata": {"name": "s"}, "spec": {"externalIPs": ["10.9.9.9"], "ports": [{"port": port}]}});
    let services = "/api/v1/namespaces/shop/services";
    for (verb, whys) in [
        ("deny", ["use nfs.barque.dev", "use externalips.barque.dev"]),
        ("allow", ["", ""]),
        ("deny", ["use nfs", "use externalips"]),
    ] {
        let arguments = format!("team {verb} shop nfs externalips");
        eventually_by_command(&arguments, || barque(cluster, &arguments)).await;
        expect(shop, deployments, &nfs, whys[0]).await;
        expect(shop, services, &ports(80), whys[1]).await;
    }
    let node =
        json!({"metadata": {"name": "n"}, "status": {"addresses": [{"type": "InternalIP", "address": "10.9.9.9"}]}});
    send(&cluster.client(), Method::POST, "/api/v1/nodes", &node).await;
    let master = cluster.client_of(&cluster.masters()[0]);
    let api_port = master.address().rsplit(':').next().unwrap().parse().unwrap();
    expect(&master, services, &ports(api_port), "is reserved for the masters").await;
}

/// Each of two namespaces asks another master for the same names.
async fn a_name_is_taken_once(cluster: &Cluster) {
    let mut rivals = Vec::new();
    for master in &cluster.masters()[..2] {
        let namespace = cluster.namespace("rival").await;
        grant(cluster, &namespace, &format!("--role edit -n {namespace}")).await;
        let client =
            Client::at(&access(cluster, &namespace), &format!("https://{}", cluster.client_of(master).address()));
        expect(&client, &ingresses(&namespace), &ingress("i", "a.shop.test"), "belongs to another namespace").await;
        rivals.push((ingresses(&namespace), client));
    }
    for round in 0..20 {
        let wanted = ingress(&format!("i{round}"), &format!("n{round}.test"));
        let responses = join_all(rivals.iter().map(|(path, client)| send(client, Method::POST, path, &wanted))).await;
        let texts: Vec<String> = responses.iter().map(Response::text).collect();
        assert_eq!(texts.iter().filter(|text| text.contains("belongs to another namespace")).count(), 1, "{texts:?}");
    }
}

async fn settings_that_are_not_named_stay(cluster: &Cluster) {
    let (admin, path) = (cluster.client(), |resource: &str| format!("/api/v1/namespaces/shop/{resource}/team"));
    let limits = json!({"limits": [{"type": "Container", "default": {"memory": "2Gi"}}]});
    for (resource, spec) in [("resourcequotas", json!({"hard": {"count/pods": "7"}})), ("limitranges", limits)] {
        let patched = admin.patch(&path(resource), "merge", &json!({"spec": spec})).await;
        let _ = patched.unwrap().expect(200);
    }
    barque(cluster, "team create shop --existing --cpu 8").await.unwrap();
    let spec = async |resource: &str| admin.get(&path(resource)).await.unwrap().json()["spec"].take();
    let hard = spec("resourcequotas").await["hard"].take();
    assert_eq!(
        ["requests.cpu", "requests.storage", "count/pods"].map(|key| hard[key].as_str().unwrap()),
        ["8", "7Gi", "7"]
    );
    assert_eq!(spec("limitranges").await["limits"][0]["default"]["memory"], "2Gi");
    let _ = admin.get("/apis/networking.k8s.io/v1/namespaces/shop/networkpolicies/team").await.unwrap().expect(200);
}

#[tokio::test(flavor = "multi_thread")]
async fn one_command_makes_a_team_that_cannot_take_from_others() {
    const ROLES: &str = "/apis/rbac.authorization.k8s.io/v1/namespaces/shop/roles";
    let cluster = Cluster::start(Options::default()).await;
    // Waits for the roles and the feature level.
    grant(&cluster, "first", "--role view --cluster-wide").await;
    let create = "team create shop --hosts *.shop.test --existing --to shop.kubeconfig";
    eventually_by_command(create, || barque(&cluster, create)).await;
    for (arguments, why) in
        [("shop", "pass --existing"), ("x --hosts a_b", "expected a host name"), ("kube-x", "cluster's own")]
    {
        let error = barque(&cluster, &format!("team create {arguments}")).await.unwrap_err();
        assert!(error.contains(why), "{error}");
    }
    barque(&cluster, "team create shop --existing --storage 7Gi").await.unwrap();
    let kept = barque(&cluster, "team create shop --existing").await.unwrap();
    assert!(kept.contains("7Gi of storage") && kept.contains("hosts: *.shop.test"), "{kept}");
    let copy = json!({"metadata": {"name": "copy"}, "rules": [{"apiGroups": ["barque.dev"], "resources": ["iscsi"], "verbs": ["use"]}]});
    expect(&cluster.client(), ROLES, &copy, "").await;
    send(&cluster.client(), Method::POST, ROLES, &copy).await;
    assert!(barque(&cluster, "team deny shop iscsi").await.unwrap_err().contains("the Role copy also has"));
    checklist(&cluster, "ok", "1 belong to teams").await;
    let shop = Client::new(&access(&cluster, "shop"));
    a_team_has_only_its_own(&cluster, &shop).await;
    a_name_is_taken_once(&cluster).await;
    ordinary::a_refusal_names_the_flag_that_lifts_it(&cluster).await;
    ordinary::its_administrator_gives_ci_an_account(&cluster).await;
    checklist(&cluster, "WARN", "no team's: rival").await;
    send(&shop, Method::DELETE, "/apis/networking.k8s.io/v1/namespaces/shop/networkpolicies/team", &json!({})).await;
    checklist(&cluster, "FAIL", "team shop has no NetworkPolicy").await;
    settings_that_are_not_named_stay(&cluster).await;
    send(&cluster.client(), Method::DELETE, "/api/v1/namespaces/shop/resourcequotas/team", &json!({})).await;
    checklist(&cluster, "FAIL", "team shop has no ResourceQuota").await;
}
