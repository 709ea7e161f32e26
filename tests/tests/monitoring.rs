//! What is measured: the dashboard and the alerts of `cluster-configs/` name
//! nothing that masters do not export, and names stay bounded.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use barque_tests::wait::eventually_by_command;
use barque_tests::{Cluster, Member, Options, Suite, data, eventually, process, tools, wait_for, workspace_root};
use http_body_util::{BodyExt, Full};
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use tokio::net::TcpListener;

/// Beginnings of names of metrics; labels and functions have others.
const PREFIXES: &[&str] =
    &["apiserver_", "barque_", "leader_election_", "process_", "scheduler_", "workqueue_", "kubernetes_"];

/// Every name of a metric in an expression.
fn names(expression: &str) -> BTreeSet<String> {
    // What stands between quotes is a value.
    let bare: String = expression.split('"').step_by(2).collect::<Vec<_>>().join("\"\"");
    bare.split(|c: char| !(c.is_ascii_alphanumeric() || c == '_' || c == ':'))
        .filter(|word| PREFIXES.iter().any(|prefix| word.starts_with(prefix)))
        .map(ToOwned::to_owned)
        .collect()
}

/// Every name before a `{`, to be sure that none begins differently.
fn selected(expression: &str) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    for (at, _) in expression.match_indices('{') {
        let before = &expression[..at];
        let start = before.rfind(|c: char| !(c.is_ascii_alphanumeric() || c == '_')).map_or(0, |i| i + 1);
        found.insert(before[start..].to_owned());
    }
    found
}

fn collect<'a>(value: &'a Value, key: &str, into: &mut Vec<&'a str>) {
    match value {
        Value::Object(map) => {
            for (name, inner) in map {
                match inner {
                    Value::String(text) if name == key => into.push(text),
                    inner => collect(inner, key, into),
                }
            }
        }
        Value::Array(items) => items.iter().for_each(|item| collect(item, key, into)),
        _ => {}
    }
}

/// Names of the samples of a page: what queries can ask for.
fn exported(page: &str) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    for line in page.lines() {
        let Some((name, kind)) = line.strip_prefix("# TYPE ").and_then(|rest| rest.split_once(' ')) else { continue };
        if kind == "histogram" {
            found.extend(["bucket", "sum", "count"].map(|end| format!("{name}_{end}")));
        } else {
            found.insert(name.to_owned());
        }
    }
    found
}

#[test]
fn names_are_found_in_expressions() {
    let expression = "sum by (instance) (rate(barque_x_total{job=\"process_y\"}[5m])) / process_max_fds";
    assert_eq!(names(expression), BTreeSet::from(["barque_x_total".to_owned(), "process_max_fds".to_owned()]));
    assert_eq!(selected(expression), BTreeSet::from(["barque_x_total".to_owned()]));
    let page = "# TYPE a_b_total counter\na_b_total 1\n# TYPE c histogram\n# TYPE d gauge\n";
    let expected = ["a_b_total", "c_bucket", "c_sum", "c_count", "d"];
    assert_eq!(exported(page), expected.into_iter().map(ToOwned::to_owned).collect());
}

/// The cases that only read come first: they must hold on a cluster that nobody has used.
#[tokio::test(flavor = "multi_thread")]
async fn on_simulated_nodes() {
    let config = "backup: {directory: backups, everyMinutes: 600}\nlog: {json: true}\n";
    let cluster = Cluster::start(Options::simulated(2).config(config)).await;
    cluster.await_nodes(2).await;
    let mut suite = Suite::new();
    suite.case("dashboard and alerts", dashboard_and_alerts_name_what_masters_export(&cluster)).await;
    suite.case("top", top_shows_all_masters(&cluster)).await;
    suite.case("metrics and logs", what_happens_is_counted_and_logged(&cluster)).await;
    suite.case("a dead webhook", crate::dead_webhook::is_a_finding_until_it_is_deleted(&cluster)).await;
    suite.case("certificates", certificates_are_shown_and_taken_without_a_restart(&cluster)).await;
    suite.finish();
}

/// Keeps out panels that stay empty and alerts that never fire, because a
/// name was changed.
async fn dashboard_and_alerts_name_what_masters_export(cluster: &Cluster) {
    let directory = workspace_root().join("cluster-configs/monitoring");
    let read = |name: &str| std::fs::read_to_string(directory.join(name)).unwrap();
    let dashboard: Value = serde_json::from_str(&read("grafana-dashboard.json")).unwrap();
    let alerts: Value = serde_yaml::from_str(&read("barque-alerts.yaml")).unwrap();
    let prometheus: Value = serde_yaml::from_str(&read("prometheus.yaml")).unwrap();
    assert_eq!(prometheus["scrape_configs"][0]["job_name"], "barque", "as the alerts call it");
    let mut expressions = Vec::new();
    collect(&dashboard, "expr", &mut expressions);
    let panels = expressions.len();
    collect(&alerts, "expr", &mut expressions);
    assert!(panels > 60 && expressions.len() > panels + 15, "{panels} of {}", expressions.len());
    let mut wanted = BTreeSet::new();
    for expression in &expressions {
        let found = names(expression);
        for name in selected(expression) {
            assert!(found.contains(&name) || name == "up", "{name} in {expression} begins like no metric");
        }
        wanted.extend(found);
    }
    for alert in alerts["groups"].as_array().unwrap().iter().flat_map(|group| group["rules"].as_array().unwrap()) {
        assert!(["critical", "warning"].contains(&alert["labels"]["severity"].as_str().unwrap()), "{alert}");
        assert!(alert["annotations"]["summary"].is_string() && alert["annotations"]["action"].is_string(), "{alert}");
    }

    // A family is shown from its first series on: a webhook, a refusal or a
    // watch must have come first.
    let later = |name: &&String| {
        [
            "apiserver_admission_webhook_",
            "apiserver_flowcontrol_",
            "apiserver_longrunning_",
            "apiserver_watch_",
            "barque_acme_",
            "scheduler_",
        ]
        .iter()
        .any(|start| name.starts_with(start))
            || name.ends_with("_failures_total")
    };
    eventually("all of them are exported", || async {
        let mut shown = BTreeSet::new();
        for client in cluster.clients() {
            let page = client.get("/metrics").await.map_err(|error| error.to_string())?.expect(200).text();
            let types = ["counter", "gauge", "histogram"];
            let mut lines = page.lines().filter(|line| line.starts_with("# TYPE "));
            assert!(lines.all(|line| types.iter().any(|kind| line.ends_with(kind))), "types that every reader knows");
            shown.extend(exported(&page));
        }
        let missing: Vec<_> = wanted.difference(&shown).filter(|name| !later(name)).collect();
        if missing.is_empty() { Ok(()) } else { Err(format!("{missing:#?}")) }
    })
    .await;
    let text = std::fs::read_to_string(data("../../docs/operate/monitoring.md")).unwrap();
    assert!(text.contains("barque-alerts.yaml"), "docs/operate/monitoring.md says how to use them");

    let reference = std::fs::read_to_string(data("../../docs/reference/metrics.md")).unwrap();
    for client in cluster.clients() {
        let page = client.get("/metrics").await.unwrap().expect(200).text();
        let families = page.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.split(' ').next());
        let missing: Vec<_> = families.filter(|name| !reference.contains(&format!("`{name}`"))).collect();
        assert!(missing.is_empty(), "docs/reference/metrics.md lacks {missing:?}");
    }
}

/// By Prometheus' own checker: the alerts, and the dashboard's queries as if they
/// were rules. Keeps out a file that Prometheus does not load, and panels that
/// only show an error.
#[tokio::test]
async fn prometheus_understands_alerts_and_dashboard() {
    if !tools::PROMTOOL.available() {
        return;
    }
    let directory = workspace_root().join("cluster-configs/monitoring");
    let dashboard = std::fs::read_to_string(directory.join("grafana-dashboard.json")).unwrap();
    // Grafana puts in how far a rate looks back.
    let dashboard: Value = serde_json::from_str(&dashboard.replace("$__rate_interval", "5m")).unwrap();
    let mut queries = Vec::new();
    collect(&dashboard, "expr", &mut queries);
    let rules = queries.iter().enumerate().map(|(at, query)| json!({"record": format!("query:{at}"), "expr": query}));
    let rules = json!({"groups": [{"name": "dashboard", "rules": rules.collect::<Vec<_>>()}]});
    let scratch = tempfile::tempdir().unwrap();
    let queries = scratch.path().join("dashboard.yaml");
    std::fs::write(&queries, rules.to_string()).unwrap();
    let mut command = tokio::process::Command::new(tools::PROMTOOL.path());
    command.args(["check", "rules"]).arg(directory.join("barque-alerts.yaml")).arg(queries);
    let output = process::run(command, b"", barque_tests::wait::DEADLINE).await.unwrap();
    let (out, err) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success(), "{out}{err}");
}

fn value(page: &str, start: &str) -> Option<f64> {
    page.lines().find(|line| line.starts_with(start))?.rsplit_once(' ')?.1.parse().ok()
}

/// What a member with `log.json` has logged so far: nothing but JSON.
fn logged(member: &Member) -> Vec<Value> {
    let text = std::fs::read_to_string(member.data_dir.join("output.log")).unwrap();
    // The last line may be under way.
    let lines = text.split_inclusive('\n').filter(|line| line.ends_with('\n'));
    lines.map(|line| serde_json::from_str(line).unwrap_or_else(|error| panic!("{error}: {line}"))).collect()
}

/// Keeps out metrics that are exported and never change, series that clients
/// can make up, and logs that programs cannot read.
async fn what_happens_is_counted_and_logged(cluster: &Cluster) {
    let client = cluster.client_of(&cluster.leader().await);
    let namespace = cluster.namespace("measured").await;
    let maps = format!("/api/v1/namespaces/{namespace}/configmaps");
    let watch = client.watch(&maps).await.unwrap();
    let object = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "a"}});
    let _ = client.post(&maps, &object).await.unwrap().expect(201);
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p"},
                     "spec": {"containers": [{"name": "c", "image": "i"}]}});
    let _ = client.post(&format!("/api/v1/namespaces/{namespace}/pods"), &pod).await.unwrap().expect(201);
    for index in 0..20 {
        let _ = client.get(&format!("/api/v1/made-up-{index}")).await.unwrap().expect(404);
        let _ = client.get(&format!("/apis/made-up-{index}.example.com/v1/things")).await.unwrap().expect(404);
    }
    let long = "apiserver_longrunning_requests{verb=\"WATCH\",group=\"\",resource=\"configmaps\"";
    let masters = cluster.clients();
    let pages = eventually("everything is counted", || async {
        // Some of it by whoever leads, and that may change.
        let mut pages = Vec::new();
        for master in &masters {
            pages.push(master.get("/metrics").await.map_err(|error| error.to_string())?.text());
        }
        let most = |start: &str| pages.iter().filter_map(|page| value(page, start)).max_by(f64::total_cmp);
        let least = [
            ("apiserver_request_total{verb=\"POST\",group=\"\",resource=\"configmaps\"", 1.0),
            (long, 1.0),
            ("apiserver_admission_step_admission_duration_seconds_count{operation=\"CREATE\"", 2.0),
            ("barque_raft_leads", 1.0),
            ("barque_raft_voters", 3.0),
            ("barque_raft_voters_connected", 3.0),
            ("barque_raft_disk_free_bytes", 1.0),
            ("barque_raft_log_sync_duration_seconds_count", 1.0),
            ("barque_raft_write_duration_seconds_count{way=\"local\"}", 1.0),
            ("barque_raft_leader_changes_total", 1.0),
            ("barque_store_revision", 1.0),
            ("apiserver_storage_objects{resource=\"configmaps\"}", 1.0),
            ("barque_sessions_open", 2.0),
            ("leader_election_master_status{name=\"scheduler\"}", 1.0),
            ("scheduler_schedule_attempts_total{profile=\"default-scheduler\",result=\"scheduled\"}", 1.0),
            ("workqueue_adds_total{name=\"serviceaccount\"}", 1.0),
            ("process_cpu_seconds_total", 0.01),
            ("process_resident_memory_bytes", 1_000_000.0),
        ];
        let missing: BTreeMap<_, _> = least
            .iter()
            .map(|(start, least)| (*start, (most(start), *least)))
            .filter(|(_, (now, least))| now.is_none_or(|now| now < *least))
            .collect();
        if missing.is_empty() { Ok(pages) } else { Err(format!("{missing:?}")) }
    })
    .await;
    assert!(pages.iter().all(|page| !page.contains("made-up")), "clients can make up series");
    drop(watch);
    eventually("a watch that has ended is not counted", || async {
        let page = client.get("/metrics").await.map_err(|error| error.to_string())?.text();
        let others = value(&page, long).unwrap_or_default();
        if others < 1.0 { Ok(()) } else { Err(others.to_string()) }
    })
    .await;
    eventually("a follower does not lead", || async {
        let follower = cluster.client_of(&cluster.follower().await);
        let page = follower.get("/metrics").await.map_err(|error| error.to_string())?.text();
        let leads = value(&page, "barque_raft_leads");
        if leads == Some(0.0) { Ok(()) } else { Err(format!("{leads:?}")) }
    })
    .await;

    let entries: Vec<Value> = cluster.members().iter().flat_map(logged).collect();
    for entry in &entries {
        assert!(["timestamp", "level", "target"].iter().all(|part| entry[*part].is_string()), "{entry}");
    }
    // What it is about stands in fields of its own, of masters and of agents.
    let fields = |message: &str| {
        let found = entries.iter().find(|entry| entry["fields"]["message"] == message);
        found.unwrap_or_else(|| panic!("nobody says {message:?}"))["fields"].clone()
    };
    assert!(fields("leadership established, starting controllers")["term"].is_string());
    assert_eq!(fields("starting simulated nodes")["nodes"], 2);
}

/// A collector of spans: takes what is posted, and remembers it.
async fn collector() -> (String, Arc<Mutex<Vec<(String, Value)>>>) {
    let listener = TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
    let endpoint = format!("http://{}/v1/traces", listener.local_addr().unwrap());
    let spans: Arc<Mutex<Vec<(String, Value)>>> = Arc::default();
    let kept = Arc::clone(&spans);
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let kept = Arc::clone(&kept);
            let service = service_fn(move |request: http::Request<hyper::body::Incoming>| {
                let kept = Arc::clone(&kept);
                async move {
                    let body = request.into_body().collect().await?.to_bytes();
                    let document: Value = serde_json::from_slice(&body).unwrap();
                    for resource in document["resourceSpans"].as_array().unwrap() {
                        let attributes = resource["resource"]["attributes"].as_array().unwrap();
                        let master = attributes.iter().find(|a| a["key"] == "service.instance.id").unwrap();
                        let master = master["value"]["stringValue"].as_str().unwrap();
                        for span in resource["scopeSpans"][0]["spans"].as_array().unwrap() {
                            kept.lock().unwrap().push((master.to_owned(), span.clone()));
                        }
                    }
                    Ok::<_, hyper::Error>(http::Response::new(Full::new(bytes::Bytes::from("{}"))))
                }
            });
            tokio::spawn(hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(stream), service));
        }
    });
    (endpoint, spans)
}

/// Keeps out traces that end at the first master: a write that a follower
/// forwards is one trace, down to the leader's commit, and so is a read, for which
/// the leader says what must have been applied.
#[tokio::test(flavor = "multi_thread")]
async fn a_trace_follows_a_request_to_the_leader() {
    /// Every trace of this test begins like this.
    const TRACES: &str = "0af7651916cd43dd8448eb21";
    /// Masters send their spans every second.
    const PATIENCE: Duration = Duration::from_secs(20);
    let (endpoint, spans) = collector().await;
    let config = format!("tracing: {{endpoint: '{endpoint}', sampleRatio: 0.0}}");
    let cluster = Cluster::start(Options::default().config(&config)).await;
    let object = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"generateName": "traced-"}});
    let find = |trace: &str, name: &str| {
        let spans = spans.lock().unwrap();
        let found = spans.iter().find(|(_, span)| span["traceId"] == trace && span["name"] == name).cloned();
        found.ok_or_else(|| format!("no {name} among {spans:?}"))
    };
    // When an election comes in between, another write is traced.
    let (follower, ids) = eventually("the leader commits what a follower was asked for", || async {
        let (leader, follower) = (cluster.leader().await.name, cluster.follower().await);
        let trace = format!("{TRACES}{:08x}", rand::random::<u32>());
        let request = cluster
            .client_of(&follower)
            .request(http::Method::POST, "/api/v1/namespaces/default/configmaps")
            .header("traceparent", &format!("00-{trace}-b7ad6b7169203331-01"))
            .json(&object);
        let _ = request.send().await.unwrap().expect(201);
        let ids = eventually("all spans have come", || async {
            let request = find(&trace, "POST configmaps")?;
            let propose = find(&trace, "propose")?;
            let commit = find(&trace, "commit")?;
            Ok::<_, String>([request, propose, commit])
        })
        .await;
        let by = &ids[2].0;
        if *by == leader && *by != follower.name { Ok((follower.name, ids)) } else { Err(format!("{by} did")) }
    })
    .await;
    let [request, propose, commit] = &ids;
    assert_eq!((&request.0, &propose.0), (&follower, &follower));
    assert_eq!(request.1["parentSpanId"], "b7ad6b7169203331");
    assert_eq!(propose.1["parentSpanId"], request.1["spanId"]);
    assert_eq!(commit.1["parentSpanId"], propose.1["spanId"]);
    let (follower, [confirm, index]) = eventually("the leader has a part in a follower's read", || async {
        let follower = cluster.follower().await;
        let trace = format!("{TRACES}{:08x}", rand::random::<u32>());
        let request = cluster
            .client_of(&follower)
            .request(http::Method::GET, "/api/v1/namespaces/default/configmaps")
            .header("traceparent", &format!("00-{trace}-b7ad6b7169203331-01"));
        let _ = request.send().await.unwrap().expect(200);
        let parts = || async { Ok::<_, String>([find(&trace, "confirm read")?, find(&trace, "read index")?]) };
        // Whoever leads by now asks nobody.
        wait_for(PATIENCE, parts).await.map(|parts| (follower.name, parts))
    })
    .await;
    assert_eq!(confirm.0, follower);
    assert_ne!(index.0, follower);
    assert_eq!(index.1["parentSpanId"], confirm.1["spanId"]);
    let is_ours = |span: &Value| span["traceId"].as_str().is_some_and(|trace| trace.starts_with(TRACES));
    let others = spans.lock().unwrap().iter().filter(|(_, span)| !is_ours(span)).count();
    assert_eq!(others, 0, "nobody else asked to be traced");
}

/// `barque cluster top`, once.
async fn top_shows_all_masters(cluster: &Cluster) {
    let text = eventually_by_command("one of them leads", || async {
        let mut command = tokio::process::Command::new(process::barque());
        command.args(["cluster", "top", "--once", "--kubeconfig"]).arg(cluster.kubeconfig());
        let output = process::run(command, b"", barque_tests::wait::DEADLINE).await.unwrap();
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        assert!(output.status.success(), "{text}{}", String::from_utf8_lossy(&output.stderr));
        if text.lines().filter(|line| line.contains("leader")).count() == 1 { Ok(text) } else { Err(text) }
    })
    .await;
    let lines: Vec<_> = text.lines().collect();
    assert!(lines.iter().any(|line| line.starts_with("MASTER")), "{text}");
    for name in ["m1", "m2", "m3"] {
        assert_eq!(lines.iter().filter(|line| line.split_whitespace().next() == Some(name)).count(), 1, "{text}");
    }
}

/// What `barque cluster certs` tells of all masters; it leaves out those that do
/// not answer in time.
async fn certificates(cluster: &Cluster) -> Value {
    eventually_by_command("all masters tell of their certificates", || async {
        let mut command = tokio::process::Command::new(process::barque());
        command.args(["cluster", "certs", "--json", "--kubeconfig"]).arg(cluster.kubeconfig());
        let output = process::run(command, b"", barque_tests::wait::DEADLINE).await?;
        if !output.status.success() {
            return Err(String::from_utf8_lossy(&output.stderr).into_owned());
        }
        let told: Value = serde_json::from_slice(&output.stdout).unwrap();
        if told.as_object().unwrap().len() == 3 { Ok(told) } else { Err(told.to_string()) }
    })
    .await
}

/// `barque cluster certs`: masters and agents, from anywhere. And a renewed
/// certificate is shown to new connections while old ones go on.
async fn certificates_are_shown_and_taken_without_a_restart(cluster: &Cluster) {
    let before = certificates(cluster).await;
    let of = |all: &Value, master: &str, role: &str| {
        let list = all[master]["certificates"].as_array().unwrap().clone();
        list.into_iter().find(|certificate| certificate["role"] == role).unwrap()
    };
    for master in ["m1", "m2", "m3"] {
        assert_eq!(of(&before, master, "master")["subject"], format!("barque:master:{}", &master[1..]));
        assert!(of(&before, master, "authority")["daysLeft"].as_i64().unwrap() > 3_000);
        assert_eq!(before[master]["signs"], true);
    }
    let agents: Vec<_> = before.as_object().unwrap().values().flat_map(|m| m["agents"].as_array().unwrap()).collect();
    assert!(agents.iter().any(|agent| agent["subject"] == "system:node-group:sim"), "{agents:?}");

    // Another certificate for m1, as an operator would make it.
    let master = cluster.member("m1");
    let old = cluster.client_of(&master);
    let mut watch = old.watch("/api/v1/configmaps").await.unwrap();
    let directory = cluster.dir().join("pki");
    let mut command = tokio::process::Command::new(process::barque());
    command
        .args(["certs", "master", "--id", "1", "--address", "127.0.0.1,renewed.example.com", "--dir"])
        .arg(&directory);
    let made = process::run(command, b"", barque_tests::wait::DEADLINE).await.unwrap();
    assert!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
    for (from, to) in [("master-1.key", "master.key"), ("master-1.crt", "master.crt")] {
        std::fs::copy(directory.join(from), master.data_dir.join("pki").join(to)).unwrap();
    }
    eventually("new connections are shown the new certificate", || async {
        let client = cluster.client_of(&master);
        let names = client.certificate_names().await.map_err(|error| error.to_string())?;
        if names.contains("renewed.example.com") { Ok(()) } else { Err("they are not".to_owned()) }
    })
    .await;
    let after = certificates(cluster).await;
    assert_ne!(of(&after, "m1", "master")["fingerprint"], of(&before, "m1", "master")["fingerprint"]);
    assert_eq!(of(&after, "m2", "master")["fingerprint"], of(&before, "m2", "master")["fingerprint"]);
    // Peers speak with it as well: it goes on taking part.
    let object = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "after"}});
    let _ =
        cluster.client_of(&master).post("/api/v1/namespaces/default/configmaps", &object).await.unwrap().expect(201);
    watch.until(barque_tests::wait::DEADLINE, |event| event.name() == "after").await;
}
