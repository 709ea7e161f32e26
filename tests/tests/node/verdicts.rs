//! The same broken updates under Barque and under a judge: `docker compose up --wait` or `helm upgrade --wait`.

use barque_tests::kubectl::Output;
use barque_tests::{docker, process, tools};
use futures::StreamExt as _;
use serde_json::{Value, json};

use self::Expected::{Fails, Passes, TimesOut};
use super::Node;

const ROWS_AT_ONCE: usize = 6;
/// The timeout where it is expected to expire, in seconds.
const SHORT: u32 = 10;
/// The timeout elsewhere. It is long, so that a slow machine is not taken for a verdict.
const LONG: u32 = 90;

/// What Barque makes of an update.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Expected {
    Passes,
    /// With these words.
    Fails(&'static str),
    TimesOut,
}

/// Each has a Compose project or a namespace of its name.
struct Row {
    name: &'static str,
    is_compose: bool,
    /// The good version and the update: Compose files, or lists of manifests.
    versions: [Value; 2],
    expected: Expected,
}

fn merged(mut value: Value, patch: &Value) -> Value {
    json_patch::merge(&mut value, patch);
    value
}

fn service(command: &str) -> Value {
    json!({"image": docker::IMAGE, "pull_policy": "never", "command": command, "stop_grace_period": "1s"})
}

/// `web` is merged into the good version's server, and `update` into its services.
fn compose(name: &'static str, web: &Value, update: Value, expected: Expected) -> Row {
    let mut good = json!({"name": name, "services": {"web": merged(service("httpd -f"), web)}});
    if web["volumes"].is_array() {
        good["volumes"] = json!({"data": {}});
    }
    let next = merged(good.clone(), &json!({"services": update}));
    Row { name, is_compose: true, versions: [good, next], expected }
}

/// `container` is merged into its server.
fn deployment(container: &Value) -> Value {
    let main = json!({"name": "web", "image": docker::IMAGE, "command": ["httpd", "-f"],
        "readinessProbe": {"tcpSocket": {"port": 80}, "periodSeconds": 1}});
    let pod = json!({"terminationGracePeriodSeconds": 1, "containers": [merged(main, container)]});
    json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web"}, "spec": {
        "selector": {"matchLabels": {"app": "web"}}, "template": {"metadata": {"labels": {"app": "web"}}, "spec": pod},
    }})
}

fn chart(name: &'static str, update: Value, expected: Expected) -> Row {
    Row { name, is_compose: false, versions: [json!([deployment(&json!({}))]), update], expected }
}

/// Those that take longest come first.
fn rows() -> Vec<Row> {
    let bare = &json!({});
    let checked = &json!({"healthcheck": {"test": "nc 127.0.0.1 80 </dev/null", "interval": "2s", "retries": 2}});
    let restarted = &merged(json!({"restart": "always"}), checked);
    let runs = |command: &str| json!({"web": {"command": command}});
    let migration = json!({"migrate": service("false"),
        "web": {"depends_on": {"migrate": {"condition": "service_completed_successfully"}}}});
    let with = |container: Value| json!([deployment(&container)]);
    let task = json!({"restartPolicy": "Never", "containers": [super::container("main", "false")]});
    let hook = json!({"apiVersion": "batch/v1", "kind": "Job", "spec": {"backoffLimit": 0, "template": {"spec": task}},
        "metadata": {"name": "migrate", "annotations": {"helm.sh/hook": "pre-upgrade"}}});
    // Without `-f`, httpd goes to the background, and its container ends with 0.
    let ended = Fails("exit code 0");
    vec![
        chart("chart-lacks-input", with(json!({"envFrom": [{"configMapRef": {"name": "absent"}}]})), Fails("absent")),
        chart("chart-crashes", with(json!({"command": ["false"]})), Fails("exit code 1")),
        compose("ends-and-restarts", restarted, runs("httpd"), ended),
        chart("chart-fails-probe", with(json!({"command": ["sleep", "999"]})), TimesOut),
        chart("chart-too-large", with(json!({"resources": {"requests": {"cpu": "1000"}}})), TimesOut),
        compose("fails-check", checked, runs("sleep 999"), TimesOut),
        chart("chart-hook-fails", json!([hook, deployment(&json!({"workingDir": "/tmp"}))]), Fails("migrate")),
        compose("ends-with-volume", &json!({"volumes": ["data:/data"]}), runs("httpd"), ended),
        compose("ends-with-check", checked, runs("httpd"), ended),
        compose("ends-with-port", &json!({"expose": [80], "restart": "on-failure"}), runs("httpd"), ended),
        compose("ends", bare, runs("httpd"), ended),
        compose("crashes", bare, runs("false"), Fails("exit code 1")),
        compose("lacks-program", bare, runs("absent"), Fails("container web")),
        compose("migration-fails", bare, migration, Fails("migrate")),
        compose("harmless", checked, runs("httpd -f -h /tmp"), Passes),
        // The one difference: Compose fails this too.
        compose("adds-one-time-service", bare, json!({"once": service("true")}), Passes),
    ]
}

impl Node {
    /// Writes files to a directory, and runs a script there.
    async fn sh_with(&self, directory: &str, files: &[(&str, String)], script: &str) -> Output {
        let directory = self.hosts.bed().shared_dir().join(directory);
        for (name, text) in files {
            let path = directory.join(name);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        }
        self.sh(&format!("cd '{}'; {script}", directory.display())).await
    }

    async fn apply_file(&self, directory: &str, file: (&str, String), arguments: &str) -> Output {
        let script = format!("'{}' apply -f {} --wait {arguments}", process::barque().display(), file.0);
        self.sh_with(directory, &[file], &script).await
    }
}

fn as_yaml(manifests: &Value) -> String {
    let documents = manifests.as_array().unwrap().iter().map(|it| serde_yaml::to_string(it).unwrap());
    documents.collect::<Vec<_>>().join("---\n")
}

/// The result of the update.
async fn under_barque(node: &Node, row: &Row) -> Output {
    let name = row.name;
    let apply = async |version: &Value, stable: u32, timeout: u32| {
        let watch = format!("--stable-for {stable}s --timeout {timeout}s");
        if row.is_compose {
            node.apply_file(name, ("compose.yaml", version.to_string()), &watch).await
        } else {
            node.apply_file(name, ("web.yaml", as_yaml(version)), &format!("-n {name} {watch}")).await
        }
    };
    if !row.is_compose {
        node.sh(&format!("kubectl create namespace {name}")).await.ok();
    }
    apply(&row.versions[0], 1, LONG).await.ok();
    let (stable, timeout) = match row.expected {
        Passes => (3, LONG),
        Fails(_) => (15, LONG),
        TimesOut => (3, SHORT),
    };
    let output = apply(&row.versions[1], stable, timeout).await;
    node.sh(&format!("kubectl delete namespace {name} --wait=false")).await.ok();
    output
}

/// The result of the update.
async fn under_judge(node: &Node, row: &Row) -> Output {
    let name = format!("judge-{}", row.name);
    let program = tools::DOCKER_PLUGINS.path().join("cli-plugins/docker-compose");
    let compose = format!("'{}' -p {name}", program.display());
    let apply = async |version: &Value, timeout: u32| {
        if row.is_compose {
            // A network for each project could overlap the hosts' own.
            let mut file = version.clone();
            for service in file["services"].as_object_mut().unwrap().values_mut() {
                service["network_mode"] = json!("none");
            }
            let script = format!("{compose} up --wait --wait-timeout {timeout}");
            node.sh_with(&name, &[("compose.yaml", file.to_string())], &script).await
        } else {
            let chart = json!({"apiVersion": "v2", "name": "web", "version": "1.0.0"});
            let files = [("Chart.yaml", chart.to_string()), ("templates/web.yaml", as_yaml(version))];
            let script =
                format!("helm upgrade --install web . -n {name} --create-namespace --wait --timeout {timeout}s");
            node.sh_with(&name, &files, &script).await
        }
    };
    apply(&row.versions[0], LONG).await.ok();
    let output = apply(&row.versions[1], if row.expected == Passes { LONG } else { SHORT }).await;
    let removal = if row.is_compose {
        format!("{compose} down --timeout 0")
    } else {
        format!("kubectl delete namespace {name} --wait=false")
    };
    node.sh_with(&name, &[], &removal).await.ok();
    output
}

/// Keeps out a rollback after which the old Pod serves, but its successor would read the bad values.
async fn a_restarted_pod_reads_the_restored_configuration(node: &Node) {
    let apply = async |mode: &str| {
        let input = |kind: &str, name: &str, field: &str, annotations: Value| {
            json!({"apiVersion": "v1", "kind": kind, "metadata": {"name": name, "annotations": annotations},
                field: {name.to_uppercase(): mode}})
        };
        let hook = || json!({"helm.sh/hook": "pre-install,pre-upgrade"});
        let script = format!("test {mode} = good && exec httpd -f");
        let sources = json!([
            {"configMapRef": {"name": "hook"}}, {"secretRef": {"name": "secret"}}, {"configMapRef": {"name": "first"}},
        ]);
        let manifests = json!([
            input("ConfigMap", "hook", "data", hook()),
            input("Secret", "secret", "stringData", hook()),
            input("ConfigMap", "first", "data", json!({"barque.dev/run-first": "true"})),
            deployment(&json!({"command": ["sh", "-c", script], "envFrom": sources})),
        ]);
        let arguments = format!("--rollback-on-failure --stable-for 1s --timeout {LONG}s");
        node.apply_file("settings", ("web.yaml", as_yaml(&manifests)), &arguments).await
    };
    apply("good").await.ok();
    apply("bad").await.fails();
    node.sh("kubectl delete pods -l app=web").await.ok();
    let values = node.until("kubectl exec deployment/web -- sh -c 'echo $HOOK $SECRET $FIRST'").await;
    assert_eq!(values.trim(), "good good good");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_update_that_fails_under_compose_or_helm_fails_here() {
    if !(tools::DOCKER_PLUGINS.available() && tools::HELM.available()) {
        return;
    }
    let Some(node) = Node::launch("").await else { return };
    let (node, rows) = (&node, rows());
    let comparisons = futures::stream::iter(&rows).map(|row| async move {
        let (ours, theirs) = tokio::join!(under_barque(node, row), under_judge(node, row));
        (row, ours, theirs.status.success())
    });
    let results = comparisons.buffer_unordered(ROWS_AT_ONCE).collect::<Vec<_>>();
    let (results, ()) = tokio::join!(results, a_restarted_pod_reads_the_restored_configuration(node));

    let word = |passes: bool| if passes { "passes" } else { "fails" };
    for (row, ours, judge_passes) in &results {
        eprintln!("{:24} Barque {:7} the judge {}", row.name, word(ours.status.success()), word(*judge_passes));
    }
    for (row, ours, judge_passes) in &results {
        let says = |words: &str| ours.stderr.contains(words) || ours.stdout.contains(words);
        let is_expected = match row.expected {
            Passes => ours.status.success(),
            Fails(words) => !ours.status.success() && says(words),
            TimesOut => !ours.status.success() && says("not healthy after"),
        };
        assert!(is_expected, "{}: {ours:?}", row.name);
        assert!(*judge_passes || row.name != "harmless", "the judge fails a harmless update");
    }
    // Compose misses an exit that comes after its first look, so it need not fail every row.
    let confirmed = results.iter().filter(|(row, _, judge_passes)| row.expected != Passes && !judge_passes).count();
    assert!(confirmed >= 10, "the judges fail only {confirmed} of the broken updates");
}
