//! The cluster undoes a bad release by itself, also under another leader.

use barque_tests::kubectl::Output;
use barque_tests::{Client, Cluster, Options, Suite, eventually, process, wait};
use http::Method;
use serde_json::{Value, json};
use tokio::process::Command;

use super::{config_map, find, object, request};

/// `barque.dev/stable-for` and `stableFor` of a version that crashes. It is never reached.
const LONG: u32 = 600;

#[tokio::test(flavor = "multi_thread")]
async fn a_bad_release_is_undone() {
    let cluster = Cluster::start(Options::simulated(2)).await;
    cluster.await_nodes(2).await;
    let namespace = &cluster.namespace("releases").await;
    let mut suite = Suite::new();
    suite.case("overtaken", overtaken(&cluster)).await;
    suite.case("probes", probes(&cluster)).await;
    suite.case("early configuration", early_configuration(&cluster)).await;
    suite.case("failure output", failure_output(&cluster)).await;
    suite.case("status rights", status_rights(&cluster)).await;
    suite.case("failover", failover(&cluster, namespace)).await;
    suite.case("verdicts", verdicts(&cluster.client_of(&cluster.leader().await), namespace)).await;
    suite.case("serving", serving(&cluster.client_of(&cluster.leader().await), namespace)).await;
    suite.case("annotation", annotation(&cluster.client_of(&cluster.leader().await), namespace)).await;
    suite.case("namespace deletion", namespace_deletion(&cluster.client_of(&cluster.leader().await), namespace)).await;
    suite.finish();
}

/// Any version but 1 crashes. A `gate` keeps its Pods waiting until it is opened.
fn deployment(name: &str, version: u32, gate: &str) -> Value {
    let crash = json!({
        "simulated.barque.io/run-seconds": "0.2",
        "simulated.barque.io/exit-code": "1",
        "simulated.barque.io/ready": "false",
    });
    let container =
        json!({"name": "main", "image": format!("app:{version}"), "readinessProbe": {"exec": {"command": ["true"]}}});
    let mut template = json!({"metadata": {"labels": {"app": name}}, "spec": {"containers": [container]}});
    if version != 1 {
        template["metadata"]["annotations"] = crash;
    }
    if !gate.is_empty() {
        template["spec"]["nodeSelector"] = json!({gate: "open"});
    }
    let spec = json!({"replicas": 1, "selector": {"matchLabels": {"app": name}}, "template": template});
    object("apps/v1/Deployment", name, json!({"spec": spec}))
}

fn application(version: u32, gate: &str) -> Vec<Value> {
    let value = version.to_string();
    let password = if version == 1 { "b2xk" } else { "bmV3" };
    let secret = object("v1/Secret", "s", json!({"data": {"password": password}}));
    vec![config_map("a", &value), config_map("b", &value), secret, deployment("web", version, gate)]
}

/// Rides out elections: the key makes a repeat harmless.
async fn send(client: &Client, key: &str, query: &str, objects: &[Value]) -> Value {
    let response = eventually(key, || async {
        let sent = request(client, query, objects).header("idempotency-key", key);
        let response = sent.send().await.map_err(|error| error.to_string())?;
        if response.status.is_server_error() { Err(response.text()) } else { Ok(response) }
    })
    .await;
    response.expect(200).json()
}

/// Waits until a field has a value, and returns the whole response.
async fn expect(client: &Client, path: &str, pointer: &str, expected: Value) -> Value {
    eventually(&format!("{pointer} of {path} is {expected}"), || async {
        let response = client.get(path).await.map_err(|error| error.to_string())?;
        let body: Value = serde_json::from_str(&response.text()).map_err(|error| error.to_string())?;
        if body.pointer(pointer) == Some(&expected) { Ok(body) } else { Err(body.to_string()) }
    })
    .await
}

async fn patch(client: &Client, path: &str, patch: Value) {
    eventually(path, || async {
        let response = client.patch(path, "merge", &patch).await.map_err(|error| error.to_string())?;
        if response.status == 200 { Ok(()) } else { Err(response.text()) }
    })
    .await;
}

/// Runs `barque` in a namespace. An apply gets the objects as its file.
async fn barque(cluster: &Cluster, namespace: &str, arguments: &str, objects: &[Value]) -> Output {
    let mut command = Command::new(process::barque());
    command.current_dir(cluster.scratch()).env("KUBECONFIG", cluster.kubeconfig());
    command.args(arguments.split_whitespace()).args(["-n", namespace]);
    if !objects.is_empty() {
        let list = json!({"apiVersion": "v1", "kind": "List", "items": objects});
        std::fs::write(cluster.scratch().join("app.json"), list.to_string()).unwrap();
        command.args(["-f", "app.json"]);
    }
    let output = process::run(command, b"", wait::DEADLINE).await.unwrap();
    let [stdout, stderr] = [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap());
    Output { call: format!("barque {arguments}"), status: output.status, stdout, stderr }
}

/// Keeps out an apply that builds slowly, and then replaces a later one.
async fn overtaken(cluster: &Cluster) {
    let (client, namespace) = (&cluster.client_of(&cluster.leader().await), &cluster.namespace("order").await);
    let ticket = async || {
        let list = client.get(&format!("/barque/v1/releases/{namespace}/-")).await.unwrap().expect(200).json();
        list["ticket"].as_str().unwrap().to_owned()
    };
    let apply = async |ticket: &str, name: &str, value: &str| {
        let request = request(client, &format!("{namespace}&release=app"), &[config_map(name, value)]);
        request.header("barque-ticket", ticket).send().await.unwrap()
    };
    let first = ticket().await;
    let _ = apply(&first, "a", "1").await.expect(200);
    let second = ticket().await;
    let _ = apply(&first, "a", "2").await.expect(200);
    let _ = apply(&second, "a", "3").await.expect(200);
    apply(&first, "a", "4").await.expect_reason(409, "Conflict");
    // It would replace nothing.
    let _ = apply(&first, "a", "3").await.expect(200);

    // The command takes a ticket, which counts although its apply changes nothing.
    barque(cluster, namespace, "apply --field-manager test", &[config_map("a", "3")]).await.ok();
    assert!(apply(&second, "a", "5").await.expect(409).text().contains("overtaken"));
    assert_eq!(find(client, &format!("{namespace}/configmaps/a")).await.unwrap()["data"]["value"], "3");
    apply("soon", "a", "6").await.expect_reason(400, "BadRequest");
    // Neither an apply without a ticket is refused, nor one of other objects.
    send(client, "no-ticket", &format!("{namespace}&release=app"), &[config_map("a", "7")]).await;
    let _ = apply(&first, "b", "1").await.expect(200);
}

/// Only a new image of a workload that stops first costs a probe, and none is left behind.
async fn probes(cluster: &Cluster) {
    let (client, namespace) = (&cluster.client_of(&cluster.leader().await), &cluster.namespace("probes").await);
    let pods = format!("/api/v1/namespaces/{namespace}/pods?labelSelector=barque.dev%2Finspect-image");
    let since = client.get(&pods).await.unwrap().expect(200).revision();
    let mut watch = client.watch(&format!("{pods}&resourceVersion={since}")).await.unwrap();
    let apply = async |web: &str, db: &str, setting: &str| {
        let objects = [("web", web, "RollingUpdate"), ("db", db, "Recreate")].map(|(name, image, strategy)| {
            let mut workload = deployment(name, 1, "");
            workload["spec"]["strategy"] = json!({"type": strategy});
            let container = &mut workload["spec"]["template"]["spec"]["containers"][0];
            container["image"] = json!(image);
            container["args"] = json!([setting]);
            workload
        });
        let output = barque(cluster, namespace, "apply --wait --stable-for 0s", &objects).await;
        assert!(!output.stderr.contains("Warning: deployment"), "{}", output.stderr);
        output.ok();
    };
    apply("web:1", "db:1", "a").await;
    apply("web:2", "db:1", "b").await;
    apply("web:2", "db:2", "b").await;
    let first = watch.expect(wait::DEADLINE).await.object;
    assert_eq!(first["spec"]["containers"][0]["image"], "db:2", "{first}");
    expect(client, &pods, "/items", json!([])).await;

    // The probe stays while the command waits for a replacement that fits nowhere.
    let mut db = deployment("db", 1, "");
    db["spec"]["strategy"] = json!({"type": "Recreate"});
    let container = &mut db["spec"]["template"]["spec"]["containers"][0];
    container["image"] = json!("db:3");
    container["resources"] = json!({"requests": {"cpu": "1000"}});
    std::fs::write(cluster.scratch().join("app.json"), db.to_string()).unwrap();
    let mut command = Command::new(process::barque());
    command.current_dir(cluster.scratch()).env("KUBECONFIG", cluster.kubeconfig()).kill_on_drop(true);
    let mut child = command.args(["apply", "-f", "app.json", "-n", namespace]).spawn().unwrap();
    let db = format!("/apis/apps/v1/namespaces/{namespace}/deployments/db");
    expect(client, &db, "/spec/template/spec/containers/0/image", json!("db:3")).await;
    expect(client, &pods, "/items/0/spec/containers/0/image", json!("db:3")).await;
    assert!(Command::new("kill").arg(child.id().unwrap().to_string()).status().await.unwrap().success());
    assert_eq!(child.wait().await.unwrap().code(), Some(143));
    expect(client, &pods, "/items", json!([])).await;
}

/// Keeps out a rollback that leaves the bad value in a ConfigMap that came before the migration.
async fn early_configuration(cluster: &Cluster) {
    let (client, namespace) = (&cluster.client_of(&cluster.leader().await), &cluster.namespace("early").await);
    let apply = async |value: &str, version: &str| {
        let (mut hook, mut first) = (config_map("hook", value), config_map("first", value));
        hook["metadata"]["annotations"] = json!({"helm.sh/hook": "pre-install,pre-upgrade"});
        first["metadata"]["annotations"] = json!({"barque.dev/run-first": "true"});
        let mut web = deployment("web", 1, "");
        web["spec"]["template"]["spec"]["containers"][0]["envFrom"] =
            json!([{"configMapRef": {"name": "hook"}}, {"configMapRef": {"name": "first"}}]);
        barque(cluster, namespace, "apply", &[hook, first, web, config_map("version", version)]).await.ok();
    };
    let assert_values = async |expected: &str| {
        for name in ["hook", "first"] {
            let found = find(client, &format!("{namespace}/configmaps/{name}")).await.unwrap();
            assert_eq!(found["data"]["value"], expected, "{name}");
        }
    };
    apply("good", "1").await;
    apply("bad", "2").await;
    assert_values("bad").await;
    barque(cluster, namespace, "rollback app", &[]).await.ok();
    assert_values("good").await;
    apply("good", "3").await;
    barque(cluster, namespace, "rollback app --to 1", &[]).await.ok();
    assert_values("good").await;
}

/// Keeps out a status that tells a user of objects that the user may not read, or that needs a right to its URL.
async fn status_rights(cluster: &Cluster) {
    let (client, namespace) = (&cluster.client_of(&cluster.leader().await), &cluster.namespace("status").await);
    barque(cluster, namespace, "apply --release app", &[deployment("web", 1, "")]).await.ok();
    let path = format!("/barque/v1/releases/{namespace}/app/status");
    expect(client, &path, "/workloads/0/live/ready", json!(1)).await;

    // Each right adds to the earlier ones.
    for (group, resource, verb, code, expected) in [
        ("", "configmaps", "get", 404, "has no release app that you may read"),
        ("apps", "deployments", "get", 403, "cannot list resource"),
        ("", "pods", "list", 200, "deployment/web"),
    ] {
        let rules = json!({"rules": [{"apiGroups": [group], "resources": [resource], "verbs": [verb]}]});
        let binding = json!({
            "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "Role", "name": resource},
            "subjects": [{"apiGroup": "rbac.authorization.k8s.io", "kind": "User", "name": "guest"}],
        });
        let rights = [
            object("rbac.authorization.k8s.io/v1/Role", resource, rules),
            object("rbac.authorization.k8s.io/v1/RoleBinding", resource, binding),
        ];
        send(client, &format!("status-{resource}"), namespace, &rights).await;
        let asked = client.request(Method::GET, &path).header("impersonate-user", "guest");
        let shown = asked.send().await.unwrap().expect(code).text();
        assert!(shown.contains(expected), "{shown}");
        assert_eq!(shown.contains("web-"), code == 200, "{shown}");
    }

    // A Secret hides the newest revision, but not the state of what runs.
    let objects = [deployment("web", 1, ""), deployment("hidden", 1, ""), object("v1/Secret", "key", json!({}))];
    barque(cluster, namespace, "apply --release app", &objects).await.ok();
    let status = client.request(Method::GET, &path).header("impersonate-user", "guest").send().await.unwrap();
    let status = status.expect(200).json();
    assert_eq!(status["workloads"][0]["state"], "healthy");
    assert!(!status.to_string().contains("hidden"), "{status}");
}

/// Keeps out a failure that says only "exit code 1", and a log that whoever may list Pods can read.
async fn failure_output(cluster: &Cluster) {
    let (client, namespace) = (&cluster.client_of(&cluster.leader().await), &cluster.namespace("output").await);
    let mut crashing = deployment("task", 2, "")["spec"]["template"].take();
    crashing["spec"]["restartPolicy"] = json!("Never");
    let (log, pod) = ("  | simulated container main of pod task", object("v1/Pod", "task", crashing));
    let failure = barque(cluster, namespace, "apply --release app --wait", &[pod]).await.fails();
    assert!(failure.contains(log), "{failure}");
    let history = barque(cluster, namespace, "history app --logs", &[]).await.ok();
    assert!(history.contains(log), "{history}");

    for (name, resource, is_shown) in [("pods", "pods", false), ("logs", "pods/log", true)] {
        let rules = json!({"rules": [{"apiGroups": [""], "resources": [resource], "verbs": ["get"]}]});
        let binding = json!({
            "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "Role", "name": name},
            "subjects": [{"apiGroup": "rbac.authorization.k8s.io", "kind": "User", "name": "guest"}],
        });
        let rights = [
            object("rbac.authorization.k8s.io/v1/Role", name, rules),
            object("rbac.authorization.k8s.io/v1/RoleBinding", name, binding),
        ];
        send(client, &format!("output-{name}"), namespace, &rights).await;
        for query in ["", "?revision=1"] {
            let asked = client.request(Method::GET, &format!("/barque/v1/releases/{namespace}/app{query}"));
            let shown = asked.header("impersonate-user", "guest").send().await.unwrap().expect(200).text();
            assert!(shown.contains("Failed"), "{shown}");
            assert_eq!(shown.contains("simulated container"), is_shown, "{shown}");
        }
    }

    let mut spec = deployment("check", 2, "")["spec"]["template"].take();
    spec["spec"]["restartPolicy"] = json!("Never");
    spec["metadata"]["annotations"]["helm.sh/hook"] = json!("post-install");
    spec["metadata"]["annotations"]["helm.sh/hook-delete-policy"] = json!("hook-failed");
    let objects = [object("v1/Secret", "login", json!({})), object("v1/Pod", "check", spec)];
    let log = "simulated container main of pod check";
    let failure = barque(cluster, namespace, "apply --release chart", &objects).await.fails();
    assert!(failure.contains(log) && failure.contains("barque history chart"), "{failure}");
    let history = barque(cluster, namespace, "history chart --logs", &[]).await.ok();
    assert!(history.contains(log), "{history}");
    for (user, is_shown) in [("guest", true), ("stranger", false)] {
        let asked = client.request(Method::GET, &format!("/barque/v1/releases/{namespace}/chart"));
        let shown = asked.header("impersonate-user", user).send().await.unwrap().expect(200).json();
        assert_eq!(shown["items"], json!([]));
        assert_eq!(shown["hidden"].is_array(), is_shown, "{shown}");
        assert_eq!(shown.to_string().contains(log), is_shown, "{shown}");
        assert!(!shown.to_string().contains("login"), "{shown}");
    }
}

async fn failover(cluster: &Cluster, namespace: &str) {
    let follower = cluster.follower().await;
    let client = &cluster.client_of(&follower);
    let core = |path: &str| format!("/api/v1/namespaces/{namespace}/{path}");
    let web = format!("/apis/apps/v1/namespaces/{namespace}/deployments/web");
    let history = format!("/barque/v1/releases/{namespace}/shop");
    let armed = |stable: u32| format!("{namespace}&release=shop&rollbackOnFailure=true&prune=true&stableFor={stable}");

    let mut first = application(1, "");
    first.push(object("v1/Service", "old", json!({"spec": {"ports": [{"port": 80}]}})));
    assert_eq!(send(client, "first", &armed(1), &first).await["release"]["revision"], 1);
    expect(client, &history, "/items/0/phase", json!("Healthy")).await;

    let mut second = application(2, "gate");
    let claim = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}});
    second.extend([object("v1/PersistentVolumeClaim", "data", json!({"spec": claim})), config_map("new", "2")]);
    let applied = send(client, "second", &armed(LONG), &second).await;
    assert_eq!(applied["pruned"], json!(["service/old"]), "{applied:#}");
    let repeated = send(client, "second", &armed(LONG), &second).await;
    assert_eq!((&repeated["release"], &repeated["pruned"]), (&applied["release"], &applied["pruned"]));
    patch(client, &core("configmaps/b"), json!({"data": {"value": "edited"}})).await;

    // The Pods start, and crash, only under the next leader.
    let leader = cluster.leader().await;
    cluster.kill(&leader).await;
    let survivor = cluster.masters().into_iter().find(|master| master.name != leader.name).unwrap();
    let client = &cluster.client_of(&survivor);
    let nodes = expect(client, "/api/v1/nodes", "/kind", json!("NodeList")).await;
    let node = format!("/api/v1/nodes/{}", nodes["items"][0]["metadata"]["name"].as_str().unwrap());
    patch(client, &node, json!({"metadata": {"labels": {"gate": "open"}}})).await;

    let revisions = expect(client, &history, "/items/1/phase", json!("RolledBack")).await;
    let (failed, undoing) = (&revisions["items"][1], &revisions["items"][2]);
    assert!(failed["message"].as_str().unwrap().contains("deployment.apps/web"), "{failed:#}");
    assert_eq!(undoing["undoes"], 2, "{undoing:#}");
    // Just after an election, the node may not be reachable yet. `failure_output` checks the log.
    assert_eq!(failed["output"]["container"], "main", "{failed:#}");
    let kept = ["persistentvolumeclaim/data: it holds data", "configmap/b: data.value was changed since"];
    assert_eq!(undoing["kept"], json!(kept));
    for (path, pointer, value) in [
        (core("configmaps/a"), "/data/value", json!("1")),
        (core("configmaps/b"), "/data/value", json!("edited")),
        (core("configmaps/new"), "/code", json!(404)),
        (core("secrets/s"), "/data/password", json!("b2xk")),
        (core("services/old"), "/spec/ports/0/port", json!(80)),
        (web, "/spec/template/spec/containers/0/image", json!("app:1")),
    ] {
        expect(client, &path, pointer, value).await;
    }
    let claim = expect(client, &core("persistentvolumeclaims/data"), "/kind", json!("PersistentVolumeClaim")).await;
    assert!(claim["metadata"]["deletionTimestamp"].is_null(), "{claim:#}");

    // The rollback owns no field that the next apply would have to take from it.
    let mut third = application(3, "");
    third.remove(1);
    third.push(object("v1/Service", "old", json!({"spec": {"ports": [{"port": 80, "targetPort": 81}]}})));
    send(client, "third", &format!("{namespace}&dryRun=All"), &third).await;

    let stale = client.request(Method::POST, &format!("{history}/rollback?revision=2&to=1"));
    stale.send().await.unwrap().expect_reason(409, "Conflict");
}

/// Keeps out "healthy" for a workload that was not seen so, and "not checked" for a Job that cleans up after itself.
async fn verdicts(client: &Client, namespace: &str) {
    let history = |name: &str| format!("/barque/v1/releases/{namespace}/{name}");
    let watched = |name: &str| format!("{namespace}&release={name}&rollbackOnFailure=true&stableFor=0");
    for name in ["deleted", "idle"] {
        send(client, name, &watched(name), &[deployment(name, 1, "closed")]).await;
        let path = format!("/apis/apps/v1/namespaces/{namespace}/deployments/{name}");
        if name == "idle" {
            patch(client, &path, json!({"spec": {"replicas": 0}})).await;
        } else {
            let _ = client.delete(&path).await.unwrap().expect(200);
        }
        let found = expect(client, &history(name), "/items/0/phase", json!("Failed")).await;
        let message = found["items"][0]["message"].as_str().unwrap();
        assert!(message.starts_with(&format!("not checked: deployment.apps/{name}: ")), "{message}");
    }
    let mut crashing = deployment("bare", 2, "")["spec"]["template"].take();
    crashing["spec"]["restartPolicy"] = json!("Never");
    send(client, "bare", &format!("{namespace}&release=bare"), &[object("v1/Pod", "bare", crashing)]).await;
    expect(client, &history("bare"), "/items/0/phase", json!("Failed")).await;
    let pod = json!({"metadata": {"annotations": {"simulated.barque.io/run-seconds": "0.1"}},
                     "spec": {"restartPolicy": "Never", "containers": [{"name": "main", "image": "task"}]}});
    let job = object("batch/v1/Job", "brief", json!({"spec": {"ttlSecondsAfterFinished": 0, "template": pod}}));
    send(client, "brief", &watched("brief"), &[job]).await;
    expect(client, &history("brief"), "/items/0/phase", json!("Healthy")).await;
}

/// Keeps out "healthy" for a Service that reaches nothing, and a rollback that would not help.
async fn serving(client: &Client, namespace: &str) {
    let history = format!("/barque/v1/releases/{namespace}/served");
    let apply = async |revision: usize, target: &str, rollback: bool, phase: &str| {
        let mut workload = deployment("served", 1, "");
        workload["metadata"]["annotations"] = json!({"barque.dev/restart-on-change": "false"});
        let container = &mut workload["spec"]["template"]["spec"]["containers"][0];
        container["ports"] = json!([{"name": "http", "containerPort": 80}]);
        container["envFrom"] = json!([{"configMapRef": {"name": "served"}}]);
        // Simulated nodes give it no address, which fails nothing.
        let ports = json!([{"port": 80, "targetPort": target}]);
        let service = json!({"spec": {"type": "LoadBalancer", "selector": {"app": "served"}, "ports": ports}});
        let objects = [workload, object("v1/Service", "served", service), config_map("served", &revision.to_string())];
        let query = format!("{namespace}&release=served&rollbackOnFailure={rollback}&stableFor=0");
        let applied = send(client, &format!("served-{revision}"), &query, &objects).await;
        let found = expect(client, &history, &format!("/items/{}/phase", revision - 1), json!(phase)).await;
        format!("{} {}", applied["items"][0]["warnings"], found["items"][revision - 1]["message"])
    };
    assert!(apply(1, "htp", false, "Failed").await.contains("service/served: no container has a port named"));
    assert!(apply(2, "htp", true, "Failed").await.contains("going back one revision would not fix that"));
    assert!(apply(3, "http", true, "Healthy").await.contains("keep earlier values of configmap/served"));
    assert!(apply(4, "htp", true, "RolledBack").await.contains("service/served"));
}

async fn annotation(client: &Client, namespace: &str) {
    let path = format!("/apis/apps/v1/namespaces/{namespace}/deployments/alone");
    send(client, "plain", namespace, &[deployment("alone", 1, "")]).await;
    expect(client, &path, "/status/availableReplicas", json!(1)).await;

    let mut bad = deployment("alone", 2, "");
    bad["metadata"]["annotations"] =
        json!({"barque.dev/rollback-on-failure": "true", "barque.dev/stable-for": LONG.to_string()});
    send(client, "annotated", namespace, &[bad]).await;
    expect(client, &path, "/spec/template/spec/containers/0/image", json!("app:1")).await;
    let events =
        format!("/api/v1/namespaces/{namespace}/events?fieldSelector=reason=RolledBack,involvedObject.name=alone");
    expect(client, &events, "/items/0/type", json!("Warning")).await;
}

/// Keeps out records of releases that the namespace controller waits for.
async fn namespace_deletion(client: &Client, namespace: &str) {
    let path = format!("/api/v1/namespaces/{namespace}");
    eventually("the deletion is accepted", || async {
        let response = client.delete(&path).await.map_err(|error| error.to_string())?;
        if response.status.is_server_error() { Err(response.text()) } else { Ok(()) }
    })
    .await;
    expect(client, &path, "/code", json!(404)).await;
}
