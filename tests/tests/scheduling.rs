//! Decisions of the scheduler as clients see them, on simulated nodes: the
//! cases of upstream's conformance tests for preemption, groups, volumes that
//! wait for their Pod, and `barque schedule`.

use std::path::{Path, PathBuf};
use std::process::Command;

use barque_tests::{Client, Cluster, Options, Suite, eventually, process};
use serde_json::{Value, json};

const NODES: usize = 3;
const RESOURCE: &str = "example.com/seat";

#[tokio::test(flavor = "multi_thread")]
async fn on_simulated_nodes() {
    let cluster = Cluster::start(Options::simulated(NODES as u32)).await;
    cluster.await_nodes(NODES).await;
    let client = cluster.client();
    for (name, value) in [("low", 1), ("medium", 100), ("high", 1000)] {
        let class = json!({"metadata": {"name": name}, "value": value});
        let _ = client.post("/apis/scheduling.k8s.io/v1/priorityclasses", &class).await.unwrap().expect(201);
    }
    let nodes = names(&client).await;
    let mut suite = Suite::new();
    suite.case("the least important Pod makes room", basic_preemption(&cluster, &nodes)).await;
    suite.case("not more Pods than necessary make room", running_path(&cluster, &nodes[0])).await;
    suite.case("a group runs together or not at all", gang(&cluster)).await;
    suite.case("a Pod and its late volume find each other", late_volume(&cluster, &nodes[1])).await;
    suite.case("a device serves one Pod after another", devices(&cluster, &nodes[2])).await;
    suite.case("decisions are explained, recorded and replayed", explained(&cluster)).await;
    suite.case("Pods get better places as their budget allows", budgeted_moves(&cluster, &nodes)).await;
    suite.finish();
}

async fn names(client: &Client) -> Vec<String> {
    let list = client.get("/api/v1/nodes").await.unwrap().expect(200).json();
    let names = list["items"].as_array().unwrap().iter();
    names.map(|node| node["metadata"]["name"].as_str().unwrap().to_owned()).collect()
}

/// As tests of others do it: only the capacity is written.
async fn offer(client: &Client, node: &str, resource: &str, count: &str) {
    let patch = json!({"status": {"capacity": {resource: count}}});
    let _ = client.patch(&format!("/api/v1/nodes/{node}/status"), "strategic-merge", &patch).await.unwrap().expect(200);
}

fn spec(class: &str, resource: &str, count: &str) -> Value {
    let amounts = json!({resource: count});
    json!({
        "priorityClassName": class, "terminationGracePeriodSeconds": 1,
        "containers": [{"name": "c", "image": "i", "resources": {"requests": amounts, "limits": amounts}}],
    })
}

async fn create(client: &Client, namespace: &str, name: &str, spec: Value) {
    let pod = json!({"metadata": {"name": name}, "spec": spec});
    let _ = client.post(&format!("/api/v1/namespaces/{namespace}/pods"), &pod).await.unwrap().expect(201);
}

async fn find(client: &Client, namespace: &str, name: &str) -> Option<Value> {
    let answer = client.get(&format!("/api/v1/namespaces/{namespace}/pods/{name}")).await.unwrap();
    (answer.status == 200).then(|| answer.json())
}

async fn runs_on(client: &Client, namespace: &str, name: &str) -> String {
    eventually(&format!("{name} runs"), || async {
        let pod = find(client, namespace, name).await.ok_or("it is gone")?;
        let node = pod["spec"]["nodeName"].as_str().map(ToOwned::to_owned);
        node.filter(|_| pod["status"]["phase"] == "Running").ok_or("it waits")
    })
    .await
}

async fn basic_preemption(cluster: &Cluster, nodes: &[String]) {
    let (client, namespace) = (cluster.client(), cluster.namespace("preempt").await);
    for (at, node) in nodes.iter().enumerate() {
        offer(&client, node, RESOURCE, "3").await;
        let mut spec = spec(if at == 0 { "low" } else { "medium" }, RESOURCE, "2");
        let field = json!({"key": "metadata.name", "operator": "In", "values": [node]});
        let terms = json!({"nodeSelectorTerms": [{"matchFields": [field]}]});
        spec["affinity"] = json!({"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": terms}});
        create(&client, &namespace, &format!("victim-{at}"), spec).await;
    }
    for at in 0..nodes.len() {
        runs_on(&client, &namespace, &format!("victim-{at}")).await;
    }
    create(&client, &namespace, "preemptor", spec("high", RESOURCE, "2")).await;
    assert_eq!(runs_on(&client, &namespace, "preemptor").await, nodes[0]);
    assert!(find(&client, &namespace, "victim-0").await.is_none(), "its room is in use");
    for at in 1..nodes.len() {
        let spared = find(&client, &namespace, &format!("victim-{at}")).await.unwrap();
        assert_eq!(spared["metadata"]["deletionTimestamp"], Value::Null);
    }
    events(&client, &namespace, "Preempted", 1).await;
}

/// Events of a reason, as soon as there are so many.
async fn events(client: &Client, namespace: &str, reason: &str, count: usize) {
    eventually(&format!("{count} events {reason}"), || async {
        let path = format!("/api/v1/namespaces/{namespace}/events?fieldSelector=reason={reason}");
        let found = client.get(&path).await.unwrap().expect(200).json()["items"].as_array().unwrap().len();
        if found == count { Ok(()) } else { Err(format!("{found}")) }
    })
    .await;
}

async fn running_path(cluster: &Cluster, node: &str) {
    const FAKE: &str = "example.com/fakecpu";
    let (client, namespace) = (cluster.client(), cluster.namespace("path").await);
    offer(&client, node, FAKE, "1000").await;
    for value in 1..=4 {
        let class = json!({"metadata": {"name": format!("p{value}")}, "value": value});
        let _ = client.post("/apis/scheduling.k8s.io/v1/priorityclasses", &class).await.unwrap().expect(201);
    }
    let sets = format!("/apis/apps/v1/namespaces/{namespace}/replicasets");
    for (name, class, count) in [("rs1", "p1", "200"), ("rs2", "p2", "300"), ("rs3", "p3", "450")] {
        let labels = json!({"name": name});
        let template = json!({"metadata": {"labels": labels}, "spec": spec(class, FAKE, count)});
        let set = json!({"metadata": {"name": name}, "spec": {"replicas": 1, "selector": {"matchLabels": labels}, "template": template}});
        let _ = client.post(&sets, &set).await.unwrap().expect(201);
    }
    eventually("all run", || async {
        let list = client.get(&sets).await.unwrap().expect(200).json();
        let available = list["items"].as_array().unwrap().iter().filter(|set| set["status"]["availableReplicas"] == 1);
        if available.count() == 3 { Ok(()) } else { Err(list["items"].to_string()) }
    })
    .await;
    create(&client, &namespace, "pod4", spec("p4", FAKE, "500")).await;
    runs_on(&client, &namespace, "pod4").await;
    // Two had to go; those that are made instead of them wait, and push nobody.
    events(&client, &namespace, "Preempted", 2).await;
    let pods = client.get(&format!("/api/v1/namespaces/{namespace}/pods")).await.unwrap().expect(200).json();
    let placed = pods["items"].as_array().unwrap().iter().filter(|pod| pod["spec"]["nodeName"].is_string());
    let mut placed: Vec<_> = placed.map(|pod| pod["spec"]["priority"].as_i64().unwrap()).collect();
    placed.sort_unstable();
    assert_eq!(placed, [3, 4]);
}

async fn gang(cluster: &Cluster) {
    let (client, namespace) = (cluster.client(), cluster.namespace("gang").await);
    let group = json!({"metadata": {"name": "g"}, "spec": {"schedulingPolicy": {"gang": {"minCount": 2}}}});
    let groups = format!("/apis/scheduling.k8s.io/v1alpha2/namespaces/{namespace}/podgroups");
    let _ = client.post(&groups, &group).await.unwrap().expect(201);
    let member = || json!({"schedulingGroup": {"podGroupName": "g"}, "containers": [{"name": "c", "image": "i"}]});
    create(&client, &namespace, "one", member()).await;
    let says = |pod: &Value| pod["status"]["conditions"][0]["message"].as_str().unwrap_or_default().to_owned();
    eventually("it waits for the other", || async {
        let message = says(&find(&client, &namespace, "one").await.unwrap());
        if message.contains("waiting for minCount pods") { Ok(()) } else { Err(message) }
    })
    .await;
    create(&client, &namespace, "two", member()).await;
    runs_on(&client, &namespace, "one").await;
    runs_on(&client, &namespace, "two").await;
}

async fn late_volume(cluster: &Cluster, node: &str) {
    let (client, namespace) = (cluster.client(), cluster.namespace("volume").await);
    let class = json!({
        "metadata": {"name": "late-local"}, "provisioner": "kubernetes.io/no-provisioner",
        "volumeBindingMode": "WaitForFirstConsumer",
    });
    let _ = client.post("/apis/storage.k8s.io/v1/storageclasses", &class).await.unwrap().expect(201);
    let expression = json!({"key": "kubernetes.io/hostname", "operator": "In", "values": [node]});
    let volume = json!({"metadata": {"name": "late-volume"}, "spec": {
        "storageClassName": "late-local", "accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1Gi"},
        "local": {"path": "/tmp"},
        "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [expression]}]}},
    }});
    let _ = client.post("/api/v1/persistentvolumes", &volume).await.unwrap().expect(201);
    let claim = json!({"metadata": {"name": "data"}, "spec": {
        "storageClassName": "late-local", "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}},
    }});
    let claims = format!("/api/v1/namespaces/{namespace}/persistentvolumeclaims");
    let _ = client.post(&claims, &claim).await.unwrap().expect(201);
    let volumes = json!([{"name": "v", "persistentVolumeClaim": {"claimName": "data"}}]);
    create(&client, &namespace, "p", json!({"volumes": volumes, "containers": [{"name": "c", "image": "i"}]})).await;
    let placed = eventually("it has a node", || async {
        let pod = find(&client, &namespace, "p").await.unwrap();
        pod["spec"]["nodeName"].as_str().map(ToOwned::to_owned).ok_or_else(|| pod["status"].to_string())
    })
    .await;
    assert_eq!(placed, node);
    let claim = client.get(&format!("{claims}/data")).await.unwrap().expect(200).json();
    assert_eq!(claim["spec"]["volumeName"], "late-volume");
}

/// The test is the driver: it lists the only device.
async fn devices(cluster: &Cluster, node: &str) {
    const API: &str = "/apis/resource.k8s.io/v1";
    const DRIVER: &str = "gpu.example.com";
    let (client, namespace) = (cluster.client(), cluster.namespace("devices").await);
    let pool = json!({"name": node, "generation": 1, "resourceSliceCount": 1});
    let device = json!({"name": "gpu-0", "attributes": {"model": {"string": "a"}}});
    let slice = json!({"driver": DRIVER, "nodeName": node, "pool": pool, "devices": [device]});
    let selector = json!({"cel": {"expression": format!("device.attributes['{DRIVER}'].model == 'a'")}});
    let request = json!({"name": "gpu", "exactly": {"deviceClassName": "gpu"}});
    for (path, object) in [
        (format!("{API}/resourceslices"), json!({"metadata": {"name": "gpus"}, "spec": slice})),
        (format!("{API}/deviceclasses"), json!({"metadata": {"name": "gpu"}, "spec": {"selectors": [selector]}})),
        (
            format!("{API}/namespaces/{namespace}/resourceclaimtemplates"),
            json!({"metadata": {"name": "gpu"}, "spec": {"spec": {"devices": {"requests": [request]}}}}),
        ),
    ] {
        let _ = client.post(&path, &object).await.unwrap().expect(201);
    }
    let spec = || {
        json!({
            "terminationGracePeriodSeconds": 1, "containers": [{"name": "c", "image": "i"}],
            "resourceClaims": [{"name": "gpu", "resourceClaimTemplateName": "gpu"}],
        })
    };
    create(&client, &namespace, "first", spec()).await;
    assert_eq!(runs_on(&client, &namespace, "first").await, node);
    create(&client, &namespace, "second", spec()).await;
    eventually("the other one waits", || async {
        let pod = find(&client, &namespace, "second").await.unwrap();
        let message = pod["status"]["conditions"][0]["message"].as_str().unwrap_or_default();
        if message.contains("3 cannot allocate all claims") { Ok(()) } else { Err(pod["status"].to_string()) }
    })
    .await;
    let claims = client.get(&format!("{API}/namespaces/{namespace}/resourceclaims")).await.unwrap().expect(200).json();
    let devices = claims["items"].as_array().unwrap().iter().map(|claim| &claim["status"]["allocation"]["devices"]);
    let devices: Vec<_> = devices.filter_map(|devices| devices["results"][0]["device"].as_str()).collect();
    assert_eq!(devices, ["gpu-0"]);
    let _ = client.delete(&format!("/api/v1/namespaces/{namespace}/pods/first")).await.unwrap().expect(200);
    assert_eq!(runs_on(&client, &namespace, "second").await, node);
}

/// What `barque schedule` says.
fn schedule(cluster: &Cluster, arguments: &[&str]) -> String {
    schedule_as(&cluster.kubeconfig(), arguments)
}

/// The kubeconfig of a user who may evict Pods, and list what the scheduler reads, but of `apps` only these resources.
async fn evictor(cluster: &Cluster, name: &str, apps: &[&str]) -> PathBuf {
    let (client, rbac) = (cluster.client(), "rbac.authorization.k8s.io");
    let groups = ["", "policy", "resource.k8s.io", "scheduling.k8s.io", "storage.k8s.io"];
    let role = json!({"metadata": {"name": name}, "rules": [
        {"apiGroups": groups, "resources": ["*"], "verbs": ["list"]},
        {"apiGroups": ["apps"], "resources": apps, "verbs": ["list"]},
        {"apiGroups": [""], "resources": ["pods/eviction"], "verbs": ["create"]},
    ]});
    let binding = json!({
        "metadata": {"name": name}, "subjects": [{"apiGroup": rbac, "kind": "User", "name": name}],
        "roleRef": {"apiGroup": rbac, "kind": "ClusterRole", "name": name},
    });
    for (resource, object) in [("clusterroles", role), ("clusterrolebindings", binding)] {
        let _ = client.post(&format!("/apis/{rbac}/v1/{resource}"), &object).await.unwrap().expect(201);
    }
    let mut config: Value = serde_yaml::from_slice(&std::fs::read(cluster.kubeconfig()).unwrap()).unwrap();
    config["users"][0]["user"]["as"] = json!(name);
    let path = cluster.kubeconfig().with_extension(name);
    std::fs::write(&path, config.to_string()).unwrap();
    path
}

fn schedule_as(kubeconfig: &Path, arguments: &[&str]) -> String {
    let mut command = Command::new(process::barque());
    command.arg("schedule").args(arguments).arg("--kubeconfig").arg(kubeconfig);
    let output = command.output().unwrap();
    let text = format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success(), "{arguments:?}: {text}");
    text
}

async fn explained(cluster: &Cluster) {
    let barque = |arguments: &[&str]| schedule(cluster, arguments);
    let scratch = cluster.scratch();
    let file = scratch.join("web.yaml");
    let template = json!({"spec": {"containers": [{"name": "c", "image": "i"}]}});
    std::fs::write(
        &file,
        json!({"kind": "Deployment", "metadata": {"name": "web"}, "spec": {"template": template}}).to_string(),
    )
    .unwrap();
    let told = barque(&["explain", "-f", file.to_str().unwrap()]);
    assert!(
        told.contains("default/web-0 (default-scheduler): goes to ") && told.contains("PodTopologySpread*2"),
        "{told}"
    );
    let snapshot = scratch.join("snapshot.json");
    barque(&["record", "--to", snapshot.to_str().unwrap()]);
    let replayed = barque(&["replay", snapshot.to_str().unwrap(), "--anew", "-o", "json"]);
    let replayed: Value = serde_json::from_str(&replayed).unwrap();
    assert!(!replayed["bound"].as_array().unwrap().is_empty());
    assert!(barque(&["rebalance", "--dry-run"]).ends_with('\n'));
}

async fn cordon(client: &Client, nodes: &[String], cordoned: bool) {
    for node in nodes {
        let patch = json!({"spec": {"unschedulable": cordoned}});
        let _ = client.patch(&format!("/api/v1/nodes/{node}"), "merge", &patch).await.unwrap().expect(200);
    }
}

async fn await_budget(client: &Client, path: &str, desired: u32) {
    eventually("the budget counts three Pods", || async {
        let status = client.get(path).await.unwrap().expect(200).json()["status"].clone();
        if status["currentHealthy"] == 3 && status["desiredHealthy"] == desired {
            Ok(())
        } else {
            Err(status.to_string())
        }
    })
    .await;
}

/// Three Pods should leave their node, and do so once their budget allows it, each after its replacement runs.
async fn budgeted_moves(cluster: &Cluster, nodes: &[String]) {
    let (client, namespace) = (cluster.client(), cluster.namespace("budget").await);
    cordon(&client, &nodes[1..], true).await;
    let labels = json!({"app": "web"});
    let selector = json!({"matchLabels": labels});
    // Without a probe, a move takes over a minute.
    let container = json!({"name": "c", "image": "i", "readinessProbe": {"tcpSocket": {"port": 80}}});
    let template = json!({"metadata": {"labels": labels}, "spec": {"containers": [container]}});
    let sets = format!("/apis/apps/v1/namespaces/{namespace}/replicasets");
    let set = json!({"metadata": {"name": "web"}, "spec": {"replicas": 3, "selector": selector, "template": template}});
    let _ = client.post(&sets, &set).await.unwrap().expect(201);
    let budgets = format!("/apis/policy/v1/namespaces/{namespace}/poddisruptionbudgets");
    let budget = json!({"metadata": {"name": "web"}, "spec": {"minAvailable": 4, "selector": selector}});
    let _ = client.post(&budgets, &budget).await.unwrap().expect(201);
    await_budget(&client, &format!("{budgets}/web"), 4).await;
    cordon(&client, &nodes[1..], false).await;
    cordon(&client, &nodes[..1], true).await;
    let results = |moves: &str| {
        let moves: Value =
            serde_json::from_str(&schedule(cluster, &["rebalance", "--moves", moves, "-o", "json"])).unwrap();
        let own = moves.as_array().unwrap().iter().filter(|done| done["namespace"] == namespace.as_str());
        own.map(|done| done["result"].as_str().unwrap().to_owned()).collect::<Vec<_>>()
    };
    let refused = "Cannot evict pod as it would violate the pod's disruption budget.";
    assert_eq!(results("20"), [refused; 3]);
    // Only an extra Pod leaves room for an eviction.
    let all = json!({"spec": {"minAvailable": 3}});
    let _ = client.patch(&format!("{budgets}/web"), "merge", &all).await.unwrap().expect(200);
    await_budget(&client, &format!("{budgets}/web"), 3).await;
    let evictions = schedule(cluster, &["rebalance", "--evict", "--moves", "1"]);
    assert!(evictions.contains(refused), "{evictions}");
    for (user, apps, warning) in [
        ("reads-sets", &["replicasets", "statefulsets"][..], "you may not list Deployments"),
        ("reads-all", &["*"][..], "you may not create Pods"),
    ] {
        let kubeconfig = evictor(cluster, user, apps).await;
        let dry = schedule_as(&kubeconfig, &["rebalance", "--moves", "1", "--dry-run"]);
        assert!(dry.contains(warning), "{dry}");
        let real = schedule_as(&kubeconfig, &["rebalance", "--moves", "1"]);
        assert!(real.contains(warning) && real.contains(refused), "{real}");
    }
    assert_eq!(results("1"), ["evicted"]);
    eventually("one of three ordinary Pods runs elsewhere", || async {
        let list = client.get(&format!("/api/v1/namespaces/{namespace}/pods")).await.unwrap().expect(200).json();
        let pods = list["items"].as_array().unwrap();
        let moved = pods.iter().filter(|pod| pod["spec"]["nodeName"] != nodes[0].as_str()).count();
        let is_marked = pods.iter().any(|pod| pod["metadata"]["labels"]["barque.dev/replaces"].is_string());
        if pods.len() == 3 && moved == 1 && !is_marked { Ok(()) } else { Err(list.to_string()) }
    })
    .await;
    cordon(&client, &nodes[..1], false).await;
}
