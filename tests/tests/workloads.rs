//! Jobs, CronJobs, StatefulSets, DaemonSets and ReplicationControllers with the
//! stock `kubectl`, on simulated nodes, and through the death of a leader.

use std::collections::{BTreeMap, BTreeSet};

use barque_tests::docker::{self, IMAGE};
use barque_tests::kubectl::{self, Kubectl};
use barque_tests::wait::eventually_by_command;
use barque_tests::{Cluster, Options, Suite, eventually, process, skip_unless};
use serde_json::{Value, json};

const NODES: u32 = 4;

#[tokio::test(flavor = "multi_thread")]
async fn on_simulated_nodes() {
    skip_unless!(kubectl::available(), "kubectl");
    let cluster = Cluster::start(Options::simulated(NODES)).await;
    cluster.await_nodes(NODES as usize).await;
    let k = Kubectl::new(&cluster);
    k.ok("create namespace work").await;
    let k = k.namespace("work");
    let mut suite = Suite::new();

    suite.case("a Job completes", job_completes(&k)).await;
    suite.case("an Indexed Job completes", indexed_job(&k)).await;
    suite.case("a Job fails", job_fails(&k)).await;
    suite.case("a Job is suspended and resumed", job_suspended(&k)).await;
    suite.case("an ended Job is deleted after its time", job_ttl(&k)).await;
    suite.case("a CronJob makes Jobs", cron_job(&k)).await;
    suite.case("a StatefulSet rolls out, back, and scales", stateful_set(&k)).await;
    suite.case("a DaemonSet rolls out and back", daemon_set(&k)).await;
    suite.case("a ReplicationController scales", replication_controller(&k)).await;
    suite.case("a leader dies in the midst", leader_dies(&cluster, &k)).await;
    suite.finish();
}

fn parse(text: &str) -> Value {
    serde_json::from_str(text).unwrap_or_else(|error| panic!("{error}: {text}"))
}

async fn object(k: &Kubectl, what: &str) -> Value {
    parse(&k.ok(&format!("get {what} -o json")).await)
}

async fn pods(k: &Kubectl, selector: &str) -> Vec<Value> {
    object(k, &format!("pods -l {selector}")).await["items"].as_array().unwrap().clone()
}

async fn apply(k: &Kubectl, object: &Value) {
    k.apply(&object.to_string()).await;
}

/// A Job whose Pods run for half a second and end with a code.
fn job(name: &str, code: u8, spec: Value) -> Value {
    let mut all = json!({"template": template(name, Some(code))});
    all["template"]["spec"]["restartPolicy"] = json!("Never");
    for (key, value) in spec.as_object().unwrap() {
        all[key] = value.clone();
    }
    json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": name}, "spec": all})
}

fn template(name: &str, code: Option<u8>) -> Value {
    let mut metadata = json!({"labels": {"app": name}});
    if let Some(code) = code {
        metadata["annotations"] =
            json!({"simulated.barque.io/run-seconds": "0.5", "simulated.barque.io/exit-code": code.to_string()});
    }
    let container = json!({"name": "main", "image": "example.com/app:1"});
    json!({"metadata": metadata, "spec": {"terminationGracePeriodSeconds": 1, "containers": [container]}})
}

fn condition(job: &Value, kind: &str) -> Option<String> {
    let conditions = job["status"]["conditions"].as_array()?;
    let found = conditions.iter().find(|condition| condition["type"] == kind && condition["status"] == "True")?;
    Some(found["reason"].as_str().unwrap_or_default().to_owned())
}

async fn job_completes(k: &Kubectl) {
    apply(k, &job("pi", 0, json!({"completions": 5, "parallelism": 2}))).await;
    k.ok("wait --for=condition=complete job/pi --timeout=120s").await;
    let done = object(k, "job pi").await;
    assert_eq!((&done["status"]["succeeded"], &done["status"]["failed"]), (&json!(5), &Value::Null));
    assert_eq!(condition(&done, "SuccessCriteriaMet").as_deref(), Some("CompletionsReached"));
    let pods = pods(k, "job-name=pi").await;
    assert_eq!(pods.len(), 5);
    for pod in &pods {
        assert_eq!(pod["status"]["phase"], "Succeeded");
        assert_eq!(pod["metadata"]["finalizers"], Value::Null);
        assert_eq!(pod["metadata"]["labels"]["batch.kubernetes.io/job-name"], "pi");
    }
    let shown = k.ok("get job pi").await;
    assert!(shown.contains("Complete") && shown.contains("5/5"), "{shown}");
    eventually_by_command("events tell of it", || async {
        let described = k.ok("describe job pi").await;
        let right = described.contains("SuccessfulCreate") && described.contains("Job completed");
        if right { Ok(()) } else { Err(described) }
    })
    .await;
}

async fn indexed_job(k: &Kubectl) {
    let spec = json!({"completions": 4, "parallelism": 4, "completionMode": "Indexed", "backoffLimitPerIndex": 1});
    apply(k, &job("parts", 0, spec)).await;
    k.ok("wait --for=condition=complete job/parts --timeout=120s").await;
    assert_eq!(object(k, "job parts").await["status"]["completedIndexes"], "0-3");
    let hostnames: BTreeSet<String> = pods(k, "job-name=parts")
        .await
        .iter()
        .map(|pod| pod["spec"]["hostname"].as_str().unwrap().to_owned())
        .collect();
    assert_eq!(hostnames, (0..4).map(|index| format!("parts-{index}")).collect());
}

async fn job_fails(k: &Kubectl) {
    apply(k, &job("doomed", 3, json!({"backoffLimit": 0, "completions": 2, "parallelism": 1}))).await;
    k.ok("wait --for=condition=failed job/doomed --timeout=120s").await;
    let failed = object(k, "job doomed").await;
    assert_eq!(condition(&failed, "Failed").as_deref(), Some("BackoffLimitExceeded"));
    assert_eq!(failed["status"]["failed"], 1);
    let policy = json!({"rules": [{"action": "FailJob", "onExitCodes": {"operator": "In", "values": [42]}}]});
    apply(k, &job("strict", 42, json!({"podFailurePolicy": policy}))).await;
    k.ok("wait --for=condition=failed job/strict --timeout=120s").await;
    assert_eq!(condition(&object(k, "job strict").await, "Failed").as_deref(), Some("PodFailurePolicy"));
}

async fn job_suspended(k: &Kubectl) {
    apply(k, &job("later", 0, json!({"suspend": true}))).await;
    k.ok("wait --for=condition=suspended job/later --timeout=60s").await;
    assert!(pods(k, "job-name=later").await.is_empty());
    k.args(&["patch", "job", "later", "--type=merge", "-p", r#"{"spec":{"suspend":false}}"#]).await.ok();
    k.ok("wait --for=condition=complete job/later --timeout=120s").await;
}

async fn job_ttl(k: &Kubectl) {
    apply(k, &job("brief", 0, json!({"ttlSecondsAfterFinished": 1}))).await;
    k.ok("wait --for=delete job/brief --timeout=120s").await;
    eventually_by_command("its Pods go with it", || async {
        let left = pods(k, "job-name=brief").await;
        if left.is_empty() { Ok(()) } else { Err(format!("{} Pods", left.len())) }
    })
    .await;
}

async fn cron_job(k: &Kubectl) {
    let spec = json!({
        "schedule": "@every 2s", "concurrencyPolicy": "Forbid",
        "jobTemplate": {"spec": job("tick", 0, json!({}))["spec"]},
    });
    apply(k, &json!({"apiVersion": "batch/v1", "kind": "CronJob", "metadata": {"name": "tick"}, "spec": spec})).await;
    eventually_by_command("a run has succeeded", || async {
        let tick = object(k, "cronjob tick").await;
        let status = &tick["status"];
        let done = status["lastSuccessfulTime"].is_string() && status["lastScheduleTime"].is_string();
        if done { Ok(()) } else { Err(status.to_string()) }
    })
    .await;
    k.ok("create job by-hand --from=cronjob/tick").await;
    k.ok("wait --for=condition=complete job/by-hand --timeout=120s").await;
    let jobs = object(k, "jobs").await;
    let owned = jobs["items"].as_array().unwrap().iter().filter(|job| {
        job["metadata"]["ownerReferences"][0]["name"] == "tick"
            && job["metadata"]["annotations"]["batch.kubernetes.io/cronjob-scheduled-timestamp"].is_string()
    });
    for job in owned {
        let name = job["metadata"]["name"].as_str().unwrap();
        let minutes: i64 = name.strip_prefix("tick-").unwrap().parse().unwrap();
        assert!(minutes > 20_000_000, "{name}");
    }
    k.ok("delete cronjob tick --timeout=60s").await;
}

async fn stateful_set(k: &Kubectl) {
    let set = json!({
        "apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "db"},
        "spec": {"replicas": 3, "serviceName": "db", "selector": {"matchLabels": {"app": "db"}},
            "template": template("db", None)},
    });
    apply(k, &set).await;
    k.ok("rollout status statefulset/db --timeout=120s").await;
    let names = |pods: &[Value]| -> Vec<String> {
        pods.iter().map(|pod| pod["metadata"]["name"].as_str().unwrap().to_owned()).collect()
    };
    let first = pods(k, "app=db").await;
    assert_eq!(names(&first), ["db-0", "db-1", "db-2"]);
    let created = |pod: &Value| pod["metadata"]["creationTimestamp"].as_str().unwrap().to_owned();
    assert!(first.is_sorted_by_key(created), "one after another");

    k.ok("set image statefulset/db main=example.com/app:2").await;
    k.ok("rollout status statefulset/db --timeout=120s").await;
    let history = k.ok("rollout history statefulset/db").await;
    assert_eq!(history.lines().filter(|line| line.starts_with(['1', '2'])).count(), 2, "{history}");
    let image = |pod: &Value| pod["spec"]["containers"][0]["image"].as_str().unwrap().to_owned();
    assert!(pods(k, "app=db").await.iter().all(|pod| image(pod) == "example.com/app:2"));
    k.ok("rollout undo statefulset/db").await;
    k.ok("rollout status statefulset/db --timeout=120s").await;
    assert!(pods(k, "app=db").await.iter().all(|pod| image(pod) == "example.com/app:1"));

    k.ok("scale statefulset/db --replicas=1").await;
    eventually_by_command("the last ones go", || async {
        let left = names(&pods(k, "app=db").await);
        if left == ["db-0"] { Ok(()) } else { Err(format!("{left:?}")) }
    })
    .await;
    k.ok("delete statefulset db --timeout=60s").await;
}

async fn daemon_set(k: &Kubectl) {
    let set = json!({
        "apiVersion": "apps/v1", "kind": "DaemonSet", "metadata": {"name": "agent"},
        "spec": {"selector": {"matchLabels": {"app": "agent"}}, "template": template("agent", None),
            "updateStrategy": {"type": "RollingUpdate", "rollingUpdate": {"maxUnavailable": 2}}},
    });
    apply(k, &set).await;
    k.ok("rollout status daemonset/agent --timeout=120s").await;
    let on_nodes = |pods: &[Value]| -> BTreeMap<String, usize> {
        pods.iter().fold(BTreeMap::new(), |mut all, pod| {
            *all.entry(pod["spec"]["nodeName"].as_str().unwrap().to_owned()).or_default() += 1;
            all
        })
    };
    let first = on_nodes(&pods(k, "app=agent").await);
    assert_eq!((first.len(), first.values().max()), (NODES as usize, Some(&1)));
    k.ok("set image daemonset/agent main=example.com/app:2").await;
    k.ok("rollout status daemonset/agent --timeout=120s").await;
    let history = k.ok("rollout history daemonset/agent").await;
    assert_eq!(history.lines().filter(|line| line.starts_with(['1', '2'])).count(), 2, "{history}");
    k.ok("rollout undo daemonset/agent").await;
    k.ok("rollout status daemonset/agent --timeout=120s").await;
    let image = |pod: &Value| pod["spec"]["containers"][0]["image"].as_str().unwrap().to_owned();
    let last = pods(k, "app=agent").await;
    assert!(last.iter().all(|pod| image(pod) == "example.com/app:1") && last.len() == NODES as usize);
    k.ok("delete daemonset agent --timeout=60s").await;
}

async fn replication_controller(k: &Kubectl) {
    let controller = json!({
        "apiVersion": "v1", "kind": "ReplicationController", "metadata": {"name": "old"},
        "spec": {"replicas": 1, "selector": {"app": "old"}, "template": template("old", None)},
    });
    apply(k, &controller).await;
    k.ok("scale rc/old --replicas=3").await;
    eventually_by_command("three are ready", || async {
        let status = object(k, "rc old").await["status"].clone();
        if status["readyReplicas"] == 3 { Ok(()) } else { Err(status.to_string()) }
    })
    .await;
    k.ok("delete rc old --timeout=60s").await;
}

/// Every Pod is counted once and no identity exists twice, although the leader
/// dies while they come and go.
async fn leader_dies(cluster: &Cluster, k: &Kubectl) {
    apply(k, &job("many", 0, json!({"completions": 40, "parallelism": 10}))).await;
    let set = json!({
        "apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "ring"},
        "spec": {"replicas": 4, "serviceName": "ring", "selector": {"matchLabels": {"app": "ring"}},
            "template": template("ring", None)},
    });
    apply(k, &set).await;
    eventually("some Pods have ended", || async {
        let status = object(k, "job many").await["status"].clone();
        if status["succeeded"].as_i64() >= Some(3) { Ok(()) } else { Err(status.to_string()) }
    })
    .await;
    let leader = cluster.leader().await;
    cluster.kill(&leader).await;
    k.ok("wait --for=condition=complete job/many --timeout=150s").await;
    let done = object(k, "job many").await;
    assert_eq!((&done["status"]["succeeded"], &done["status"]["failed"]), (&json!(40), &Value::Null));
    let all = pods(k, "job-name=many").await;
    assert_eq!(all.len(), 40, "no more Pods than completions");
    assert!(all.iter().all(|pod| pod["metadata"]["finalizers"].is_null()));
    k.ok("rollout status statefulset/ring --timeout=120s").await;
    assert_eq!(pods(k, "app=ring").await.len(), 4);
    cluster.restart(&leader.name).await;
}

/// Containers that really end: with success, after a restart in place, and
/// with a code that a policy names.
#[tokio::test(flavor = "multi_thread")]
async fn on_docker() {
    skip_unless!(kubectl::available(), "kubectl");
    skip_unless!(docker::available().await, "Docker and busybox-static");
    let cluster = Cluster::start(Options { masters: 1, ..Options::docker() }).await;
    cluster.await_nodes(1).await;
    let k = Kubectl::new(&cluster);
    let real = |name: &str, policy: &str, command: &str, spec: Value| {
        let mut job = job(name, 0, spec);
        let pod = &mut job["spec"]["template"]["spec"];
        pod["restartPolicy"] = json!(policy);
        pod["containers"] = json!([{"name": "main", "image": IMAGE, "imagePullPolicy": "IfNotPresent",
            "command": ["sh", "-c", command],
            "volumeMounts": [{"name": "scratch", "mountPath": "/scratch"}]}]);
        pod["volumes"] = json!([{"name": "scratch", "emptyDir": {}}]);
        job
    };
    let mut suite = Suite::new();
    suite
        .case("Indexed Pods find their index", async {
            let command = "test \"$(hostname)\" = \"index-$JOB_COMPLETION_INDEX\"";
            let spec = json!({"completions": 2, "parallelism": 2, "completionMode": "Indexed"});
            apply(&k, &real("index", "Never", command, spec)).await;
            k.ok("wait --for=condition=complete job/index --timeout=150s").await;
        })
        .await;
    suite
        .case("a container is restarted until it succeeds", async {
            let command = "test -e /scratch/tried || { touch /scratch/tried; exit 1; }";
            apply(&k, &real("again", "OnFailure", command, json!({}))).await;
            k.ok("wait --for=condition=complete job/again --timeout=150s").await;
            let pods = pods(&k, "job-name=again").await;
            assert_eq!(pods[0]["status"]["containerStatuses"][0]["restartCount"], 1);
        })
        .await;
    suite
        .case("a code ends the Job", async {
            let policy = json!({"rules": [{"action": "FailJob", "onExitCodes": {"operator": "In", "values": [42]}}]});
            apply(&k, &real("strict", "Never", "exit 42", json!({"podFailurePolicy": policy}))).await;
            k.ok("wait --for=condition=failed job/strict --timeout=150s").await;
            assert_eq!(condition(&object(&k, "job strict").await, "Failed").as_deref(), Some("PodFailurePolicy"));
        })
        .await;
    if process::on_path("nft") && docker::rules_may_change().await {
        suite.case("Pods reach Services", services(&k)).await;
    } else {
        barque_prerequisites::missing("root and nftables, for Services");
    }
    suite.finish();
}

/// A StatefulSet and a DaemonSet are rolling out, and a CronJob's Job runs, when
/// the leader is killed. Keeps out: rollouts that stick, runs that are never
/// counted, and containers that no Pod knows of.
#[tokio::test(flavor = "multi_thread")]
async fn on_docker_through_the_death_of_a_leader() {
    const AGENTS: u16 = 2;
    const REPLICAS: usize = 3;
    const SETS: [&str; 2] = ["statefulset/db", "daemonset/agent"];
    skip_unless!(kubectl::available(), "kubectl");
    skip_unless!(docker::available().await, "Docker and busybox-static");
    let cluster = Cluster::start(Options { agents: AGENTS, ..Options::default() }).await;
    cluster.await_nodes(AGENTS.into()).await;
    let namespace = cluster.namespace("rolling").await;
    let k = Kubectl::new(&cluster).namespace(&namespace);
    let containers = |name: &str, command: &str| {
        json!([{"name": name, "image": IMAGE, "imagePullPolicy": "IfNotPresent", "command": ["sh", "-c", command],
            "env": [{"name": "VERSION", "value": "1"}]}])
    };
    // Each Pod holds up the next one for seconds: time enough to kill in between.
    let set = |kind: &str, name: &str| {
        let mut template = template(name, None);
        template["spec"]["containers"] = containers("main", "trap 'exit 0' TERM; while true; do sleep 1; done");
        let spec = json!({"minReadySeconds": 2, "selector": {"matchLabels": {"app": name}}, "template": template});
        json!({"apiVersion": "apps/v1", "kind": kind, "metadata": {"name": name}, "spec": spec})
    };
    let mut db = set("StatefulSet", "db");
    db["spec"]["replicas"] = json!(REPLICAS);
    db["spec"]["serviceName"] = json!("db");
    apply(&k, &db).await;
    apply(&k, &set("DaemonSet", "agent")).await;
    for name in SETS {
        k.ok(&format!("rollout status {name} --timeout=120s")).await;
    }

    let mut tick = job("tick", 0, json!({}));
    tick["spec"]["template"]["spec"]["containers"] = containers("tick", "sleep 8");
    let spec = json!({"schedule": "@every 2s", "concurrencyPolicy": "Forbid", "jobTemplate": {"spec": tick["spec"]}});
    apply(&k, &json!({"apiVersion": "batch/v1", "kind": "CronJob", "metadata": {"name": "tick"}, "spec": spec})).await;
    for name in SETS {
        k.ok(&format!("set env {name} VERSION=2")).await;
    }
    let is_new = |pod: &Value| pod["spec"]["containers"][0]["env"][0]["value"] == "2";
    eventually("all three have begun", || async {
        let all = pods(&k, "app").await;
        let has_new = |app: &str| all.iter().any(|pod| pod["metadata"]["labels"]["app"] == app && is_new(pod));
        let has_run = all.iter().any(|pod| pod["metadata"]["labels"]["app"] == "tick");
        let begun = [has_new("db"), has_new("agent"), has_run];
        if begun.contains(&false) { Err(format!("db, agent, tick: {begun:?}")) } else { Ok(()) }
    })
    .await;
    cluster.kill(&cluster.leader().await).await;

    for name in SETS {
        k.ok(&format!("rollout status {name} --timeout=120s")).await;
    }
    let (members, daemons) = (pods(&k, "app=db").await, pods(&k, "app=agent").await);
    let nodes: BTreeSet<_> = daemons.iter().map(|pod| pod["spec"]["nodeName"].as_str()).collect();
    assert_eq!((members.len(), daemons.len(), nodes.len()), (REPLICAS, usize::from(AGENTS), usize::from(AGENTS)));
    for pod in members.iter().chain(&daemons) {
        assert!(is_new(pod) && pod["status"]["containerStatuses"][0]["restartCount"] == 0, "{pod}");
    }
    let known: BTreeSet<String> = members.iter().chain(&daemons).flat_map(docker::container_ids).collect();
    await_containers(&namespace, "barque.io/container=main", &known).await;
    eventually_by_command("a run has succeeded", || async {
        let status = object(&k, "cronjob tick").await["status"].clone();
        if status["lastSuccessfulTime"].is_string() { Ok(()) } else { Err(status.to_string()) }
    })
    .await;

    k.ok("delete statefulset/db daemonset/agent cronjob/tick --timeout=60s").await;
    await_containers(&namespace, "barque.io/container", &BTreeSet::new()).await;
}

/// Waits until, by Docker's word, exactly these containers of a namespace run
/// with a label.
async fn await_containers(namespace: &str, label: &str, expected: &BTreeSet<String>) {
    let ours = format!("--filter=label=barque.io/namespace={namespace}");
    let labelled = format!("--filter=label={label}");
    eventually_by_command("Docker runs what Pods say", || async {
        let listed = docker::docker(&["ps", "--quiet", "--no-trunc", &ours, &labelled]).await?;
        let running: BTreeSet<String> = listed.lines().map(str::to_owned).collect();
        if running == *expected { Ok(()) } else { Err(format!("{running:?} instead of {expected:?}")) }
    })
    .await;
}

/// A Service of two Pods that answer with their names, seen from another Pod.
async fn services(k: &Kubectl) {
    let labels = json!({"app": "names"});
    let container = |command: &str| json!([{"name": "main", "image": IMAGE, "imagePullPolicy": "IfNotPresent", "command": ["sh", "-c", command]}]);
    let pod =
        json!({"terminationGracePeriodSeconds": 0, "containers": container("exec nc -ll -p 8080 -e /bin/hostname")});
    let template = json!({"metadata": {"labels": labels}, "spec": pod});
    let deployment = json!({"replicas": 2, "selector": {"matchLabels": labels}, "template": template});
    apply(
        k,
        &json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "names"}, "spec": deployment}),
    )
    .await;
    let ports = json!([{"port": 80, "targetPort": 8080}]);
    let service = json!({"selector": labels, "ports": ports});
    apply(k, &json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "names"}, "spec": service})).await;
    k.ok("rollout status deployment/names --timeout=150s").await;
    let client = json!({"terminationGracePeriodSeconds": 0, "containers": container("exec sleep 3600")});
    apply(k, &json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "client"}, "spec": client})).await;
    k.ok("wait --for=condition=ready pod/client --timeout=150s").await;

    let address = object(k, "service names").await["spec"]["clusterIP"].as_str().unwrap().to_owned();
    let variable = k.args(&["exec", "client", "--", "sh", "-c", "echo $NAMES_SERVICE_HOST"]).await.ok();
    assert_eq!(variable.trim(), address);
    eventually_by_command("the Service has a name", || async {
        let found = k.run("exec client -- nslookup names.default.svc.cluster.local").await;
        if found.stdout.contains(&address) { Ok(()) } else { Err(format!("{found:?}")) }
    })
    .await;
    // Who answers, after a pause.
    let asked = |pause: u32| {
        let command = format!("sleep {pause}; nc -w 5 {address} 80 </dev/null");
        async move { k.args(&["exec", "client", "--", "sh", "-c", &command]).await.stdout.trim().to_owned() }
    };
    let everybody = async |pause: u32| {
        let seen = std::sync::Mutex::new(BTreeSet::new());
        eventually("both Pods answer", || async {
            let name = asked(pause).await;
            let mut seen = seen.lock().unwrap();
            seen.extend(Some(name).filter(|name| name.starts_with("names-")));
            if seen.len() == 2 { Ok(()) } else { Err(format!("{seen:?}")) }
        })
        .await;
    };
    everybody(0).await;
    let own = pods(k, "app=names").await[0]["metadata"]["name"].as_str().unwrap().to_owned();
    let ask = format!("nc -w 5 {address} 80 </dev/null");
    eventually_by_command("a Pod reaches itself", || async {
        let answer = k.args(&["exec", &own, "--", "sh", "-c", &ask]).await;
        if answer.stdout.trim() == own { Ok(()) } else { Err(format!("{answer:?}")) }
    })
    .await;
    let sticky =
        json!({"spec": {"sessionAffinity": "ClientIP", "sessionAffinityConfig": {"clientIP": {"timeoutSeconds": 3}}}});
    k.args(&["patch", "service", "names", "-p", &sticky.to_string()]).await.ok();
    eventually("a client stays with its Pod", || async {
        let mut names = BTreeSet::new();
        for _ in 0..8 {
            names.insert(asked(0).await);
        }
        if names.len() == 1 { Ok(()) } else { Err(format!("{names:?}")) }
    })
    .await;
    // Until it does not come back in time.
    everybody(4).await;
}
