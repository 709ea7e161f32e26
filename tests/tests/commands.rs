//! Every command of `kubectl`: each has a scenario in `tests/data/kubectl` or
//! here, run with clients of several releases, or a line in
//! `docs/reference/kubectl.md` that says what it waits for.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::process::Command;

use barque_tests::kubeconfig::Access;
use barque_tests::kubectl::Kubectl;
use barque_tests::script::{self, Place};
use barque_tests::{Client, Cluster, Options, Suite, eventually, skip_unless, tools};
use serde_json::Value;

/// The clients on this machine: the stock one, and what `make clients` fetches.
fn programs() -> Vec<PathBuf> {
    let mut programs = Vec::new();
    if barque_tests::process::on_path("kubectl") {
        programs.push(PathBuf::from("kubectl"));
    }
    for tool in [tools::KUBECTL, tools::KUBECTL_NEXT] {
        if tool.available() {
            programs.push(tool.path());
        }
    }
    programs
}

/// One cluster for all files and all clients.
#[tokio::test(flavor = "multi_thread")]
async fn scenarios() {
    skip_unless!(!programs().is_empty(), "kubectl");
    let cluster = Cluster::start(Options::simulated(3)).await;
    cluster.await_nodes(3).await;
    let server = cluster.masters()[0].url.clone().unwrap();
    let mut suite = Suite::new();
    for program in programs() {
        let k = Kubectl::new(&cluster).program(&program);
        let minor = k.minor().await;
        for file in script::files() {
            let name = file.file_stem().unwrap().to_string_lossy().into_owned();
            suite
                .case(&format!("{name} with kubectl 1.{minor}"), async {
                    let namespace = cluster.namespace(&name).await;
                    let directory = cluster.scratch().join(&namespace);
                    let place =
                        Place { kubectl: &k, minor, namespace: &namespace, directory: &directory, server: &server };
                    script::run(&file, &place).await;
                })
                .await;
        }
        suite.case(&format!("proxy with kubectl 1.{minor}"), proxy(&cluster, &k)).await;
        suite.case(&format!("watches with kubectl 1.{minor}"), watches(&cluster, &k)).await;
        suite.case(&format!("port-forward with kubectl 1.{minor}"), port_forward(&cluster, &k)).await;
    }
    suite.finish();
}

/// `kubectl proxy`: plain HTTP for whoever is on this machine.
async fn proxy(cluster: &Cluster, k: &Kubectl) {
    let namespace = cluster.namespace("proxy").await;
    let mut stream = k.stream("proxy --port=0 --reject-methods=DELETE --www-prefix=/none/");
    let lines = stream.until(|line| line.starts_with("Starting to serve on ")).await;
    let address = lines.last().unwrap().trim_start_matches("Starting to serve on ").trim().to_owned();
    let access = Access { server: format!("http://{address}"), tls: None, anonymous_tls: None, token: None };
    let client = Client::new(&access);
    let path = format!("/api/v1/namespaces/{namespace}/configmaps");
    let object = serde_json::json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "through"}});
    let _ = client.post(&path, &object).await.unwrap().expect(201);
    let mut watch = client.watch(&format!("{path}?fieldSelector=metadata.name%3Dthrough")).await.unwrap();
    assert_eq!(watch.expect(barque_tests::wait::DEADLINE).await.kind, "ADDED");
    let _ = client.delete(&format!("{path}/through")).await.unwrap().expect(403);
    let _ = client.get("/api/v1/namespaces/none/pods/none/exec?command=x").await.unwrap().expect(403);
    drop(stream);
}

/// Output that goes on until it is stopped.
async fn watches(cluster: &Cluster, k: &Kubectl) {
    let namespace = cluster.namespace("watches").await;
    let k = k.clone().namespace(&namespace);
    k.ok("create configmap before").await;
    let mut only = k.stream("get configmaps --watch-only --output-watch-events -o json");
    let mut names = k.stream("get configmaps -w -o name");
    let mut table = k.stream("get configmaps -w --output-watch-events");
    names.until(|line| line == "configmap/before").await;
    table.until(|line| line.contains("ADDED") && line.contains("before")).await;
    // The watch above may begin only now: changes are made until it shows one.
    let turn = std::cell::Cell::new(0);
    let first = async {
        let lines = only.until(|line| line.starts_with('{')).await;
        serde_json::from_str::<Value>(lines.last().unwrap()).unwrap()
    };
    let changes = async {
        loop {
            turn.set(turn.get() + 1);
            k.ok(&format!("annotate configmap before turn={} --overwrite", turn.get())).await;
        }
    };
    let event = tokio::select! {
        event = first => event,
        () = changes => unreachable!("it goes on for ever"),
    };
    assert_eq!((&event["type"], &event["object"]["metadata"]["name"]), (&"MODIFIED".into(), &"before".into()));
    k.ok("delete configmap before").await;
    table.until(|line| line.contains("DELETED") && line.contains("before")).await;

    k.ok("create deployment web --image=barque-test/none:1").await;
    let mut events = k.stream("events --watch --for deployment/web");
    events.until(|line| line.contains("ScalingReplicaSet")).await;
    let rollout = k.stream("rollout status deployment/web --watch");
    let lines = rollout.finish().await;
    assert!(lines.iter().any(|line| line.contains("successfully rolled out")), "{lines:?}");
}

/// The listener opens; what is behind it says that a simulated node has
/// nothing to connect to.
async fn port_forward(cluster: &Cluster, k: &Kubectl) {
    let namespace = cluster.namespace("forward").await;
    let k = k.clone().namespace(&namespace);
    k.ok("run one --image=barque-test/none:1 --port=80").await;
    k.ok("wait --for=condition=Ready pod/one --timeout=120s").await;
    let mut stream = k.stream("port-forward pod/one :80");
    let lines = stream.until(|line| line.starts_with("Forwarding from 127.0.0.1:")).await;
    let port: u16 = {
        let line = lines.last().unwrap();
        let digits = line.trim_start_matches("Forwarding from 127.0.0.1:").split(' ').next().unwrap();
        digits.parse().unwrap()
    };
    eventually("the connection is closed without a byte", || async {
        use tokio::io::{AsyncReadExt, AsyncWriteExt};
        let mut tcp = tokio::net::TcpStream::connect(("127.0.0.1", port)).await.map_err(|error| error.to_string())?;
        // It may be closed before anything is written.
        let _ = tcp.write_all(b"GET / HTTP/1.0\r\n\r\n").await;
        let mut answer = Vec::new();
        let _ = tcp.read_to_end(&mut answer).await;
        if answer.is_empty() { Ok(()) } else { Err(String::from_utf8_lossy(&answer).into_owned()) }
    })
    .await;
}

/// The commands of a client, `config view` and the like, by asking each for
/// its help.
fn commands(program: &PathBuf) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    let mut pending = vec![String::new()];
    while let Some(path) = pending.pop() {
        let output = Command::new(program).args(path.split_whitespace()).arg("--help").output().unwrap();
        let help = String::from_utf8(output.stdout).unwrap();
        let mut within = false;
        let mut inner = Vec::new();
        for line in help.lines() {
            if !line.starts_with(' ') {
                within = line.trim_end().ends_with("Commands:")
                    || (line.trim_end().ends_with(':') && line.contains("Commands ("));
            } else if within && let Some(word) = line.split_whitespace().next() {
                inner.push(format!("{path} {word}").trim().to_owned());
            }
        }
        // `apply` does something by itself as well.
        if inner.is_empty() || matches!(path.as_str(), "apply" | "cluster-info") {
            found.insert(path);
        }
        pending.extend(inner);
    }
    found
}

/// First column of the table in `docs/reference/kubectl.md`: commands in backticks, and
/// the state behind them.
fn documented() -> Vec<(Vec<String>, String)> {
    let text = std::fs::read_to_string(barque_tests::workspace_root().join("docs/reference/kubectl.md")).unwrap();
    let rows = text.lines().filter(|line| line.starts_with("| `"));
    rows.map(|row| {
        let mut cells = row.trim_matches('|').split(" | ");
        let names = cells.next().unwrap().split('`').skip(1).step_by(2).map(str::to_owned).collect();
        (names, cells.next().unwrap_or_default().trim().to_owned())
    })
    .collect()
}

/// Keeps out commands that nobody tried, and lines about commands that do not
/// exist.
#[test]
fn no_command_is_forgotten() {
    skip_unless!(!programs().is_empty(), "kubectl");
    let all: BTreeSet<String> = programs().iter().flat_map(commands).collect();
    assert!(all.len() > 50, "the help was not understood: {all:?}");
    let mut scripted = BTreeSet::new();
    for file in script::files() {
        for step in script::read(&file) {
            let words = script::words(&step.run);
            scripted.extend((1..=words.len().min(3)).map(|count| words[..count].join(" ")));
        }
    }
    let documented = documented();
    let mut problems = Vec::new();
    for command in &all {
        let line = documented.iter().find(|(names, _)| names.contains(command));
        match line {
            None => problems.push(format!("docs/reference/kubectl.md does not name `{command}`")),
            Some((_, state)) if state.starts_with("works") => {
                // What goes on printing is tried by code, not by data.
                let coded = matches!(command.as_str(), "proxy" | "port-forward");
                if !coded && !scripted.contains(command) {
                    problems.push(format!("`{command}` is said to work, and no scenario runs it"));
                }
            }
            Some((_, state)) if state.starts_with("waits for ") => {}
            Some((_, state)) => problems.push(format!("`{command}`: \"works\" or \"waits for ...\", not {state:?}")),
        }
    }
    for name in documented.iter().flat_map(|(names, _)| names) {
        if programs().len() > 1 && !all.contains(name) {
            problems.push(format!("docs/reference/kubectl.md names `{name}`, which is no command"));
        }
    }
    assert!(problems.is_empty(), "{}", problems.join("\n"));
}
