//! `barque apply`, `diff`, `history` and `rollback` on two clusters.

use std::collections::BTreeSet;
use std::path::PathBuf;

use barque_tests::kubectl::Output;
use barque_tests::{Client, Cluster, Options, eventually, process, wait};
use serde_json::{Value, json};
use tokio::process::Command;
use tokio::time::Instant;

use super::{config_map, find, object};

const PASSWORD: &str = "aHVudGVyMg==";

/// A user's directory, with a kubeconfig for both clusters.
struct Shell {
    directory: PathBuf,
    started: Instant,
}

impl Shell {
    /// The context `eu,west` is another name of `eu`.
    fn new(eu: &Cluster, us: &Cluster) -> Self {
        let (mut clusters, mut users, mut contexts) = (Vec::new(), Vec::new(), Vec::new());
        for (name, cluster) in [("eu", eu), ("us", us), ("eu,west", eu)] {
            let own: Value = serde_yaml::from_str(&std::fs::read_to_string(cluster.kubeconfig()).unwrap()).unwrap();
            clusters.push(json!({"name": name, "cluster": own["clusters"][0]["cluster"]}));
            users.push(json!({"name": name, "user": own["users"][0]["user"]}));
            contexts.push(json!({"name": name, "context": {"cluster": name, "user": name}}));
        }
        let shell = Self { directory: eu.scratch().to_owned(), started: Instant::now() };
        let kubeconfig = json!({"current-context": "eu", "clusters": clusters, "users": users, "contexts": contexts});
        std::fs::write(shell.directory.join("both"), kubeconfig.to_string()).unwrap();
        shell
    }

    fn write(&self, file: &str, objects: &[Value]) {
        let list = json!({"apiVersion": "v1", "kind": "List", "items": objects});
        std::fs::write(self.directory.join(file), list.to_string()).unwrap();
    }

    async fn run(&self, arguments: &str) -> Output {
        let mut command = Command::new(process::barque());
        command.current_dir(&self.directory).env("KUBECONFIG", self.directory.join("both"));
        command.args(arguments.split_whitespace());
        let began = Instant::now();
        let output = process::run(command, b"", wait::DEADLINE).await.unwrap();
        let [stdout, stderr] = [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap());
        let (at, took) = (self.started.elapsed(), began.elapsed());
        println!("[{at:.1?}] barque {arguments}: {} after {took:.1?}\n{stdout}{stderr}", output.status);
        Output { call: format!("barque {arguments}"), status: output.status, stdout, stderr }
    }

    async fn phases(&self, context: &str) -> Vec<Value> {
        let history = self.run(&format!("history shop --context {context} -o json")).await.ok();
        assert!(!history.contains(PASSWORD));
        let history: Value = serde_json::from_str(&history).unwrap();
        history["items"].as_array().unwrap().iter().map(|item| item["phase"].clone()).collect()
    }
}

fn deployment(name: &str, replicas: u32, version: &str) -> Value {
    let (labels, containers) = (json!({"app": name}), json!([{"name": "web", "image": format!("web:{version}")}]));
    let template = json!({"metadata": {"labels": labels}, "spec": {"containers": containers}});
    let spec = json!({"replicas": replicas, "selector": {"matchLabels": labels}, "template": template});
    object("apps/v1/Deployment", name, json!({"spec": spec}))
}

fn shop(version: &str) -> [Value; 3] {
    let secret = object("v1/Secret", "login", json!({"data": {"password": PASSWORD}}));
    [config_map("settings", version), deployment("web", 1, version), secret]
}

async fn assert_version(client: &Client, version: &str) {
    assert_eq!(find(client, "default/configmaps/settings").await.unwrap()["data"]["value"], version);
    let web = client.get("/apis/apps/v1/namespaces/default/deployments/web").await.unwrap().expect(200).json();
    assert_eq!(web["spec"]["template"]["spec"]["containers"][0]["image"], format!("web:{version}"));
    assert_eq!(find(client, "default/secrets/login").await.unwrap()["data"]["password"], PASSWORD);
}

async fn a_migration_runs_first_and_once(shell: &Shell, client: &Client) {
    let write = |version: &str, exit_code: &str| {
        let notes = json!({"simulated.barque.io/run-seconds": "0.2", "simulated.barque.io/exit-code": exit_code});
        let pod =
            json!({"restartPolicy": "Never", "containers": [{"name": "main", "image": format!("migrate:{version}")}]});
        let job = json!({"metadata": {"annotations": {"barque.dev/run-first": "true"}},
                         "spec": {"backoffLimit": 0, "template": {"metadata": {"annotations": notes}, "spec": pod}}});
        shell.write("shop.json", &[&shop(version)[..], &[object("batch/v1/Job", "migrate", job)]].concat());
    };
    let uid = async || {
        let job = client.get("/apis/batch/v1/namespaces/default/jobs/migrate").await.unwrap().expect(200).json();
        job["metadata"]["uid"].clone()
    };
    write("4", "1");
    let failure = shell.run("apply -f shop.json").await.fails();
    for part in ["job.batch/migrate has failed", "  | simulated container main", "logs job.batch/migrate"] {
        assert!(failure.contains(part), "{failure}");
    }
    assert_version(client, "1").await;
    write("4", "0");
    assert!(shell.run("diff -f shop.json").await.stdout.contains("runs again first"));
    shell.run("apply -f shop.json").await.ok();
    let ran = uid().await;
    shell.run("apply -f shop.json --wait --stable-for 1s").await.ok();
    assert_version(client, "4").await;
    shell.run("rollback shop").await.ok();
    assert_version(client, "1").await;
    write("4", "0");
    shell.run("apply -f shop.json").await.ok();
    write("5", "0");
    shell.write("other.json", &[serde_json::from_slice::<Value>(&std::fs::read(shell.directory.join("shop.json")).unwrap()).unwrap()["items"][3].clone()]);
    assert!(
        shell.run("apply -f other.json --release other").await.fails().contains("belongs to the release default/shop")
    );
    assert_eq!(uid().await, ran);
}

/// A Job that reads the ConfigMap `input`.
fn task(name: &str, annotations: Value, input: &str, exit_code: &str) -> Value {
    let notes = json!({"simulated.barque.io/run-seconds": "0.2", "simulated.barque.io/exit-code": exit_code});
    let container = json!({"name": "main", "image": "task", "envFrom": [{"configMapRef": {"name": input}}]});
    let template =
        json!({"metadata": {"annotations": notes}, "spec": {"restartPolicy": "Never", "containers": [container]}});
    let job = json!({"metadata": {"annotations": annotations}, "spec": {"backoffLimit": 0, "template": template}});
    object("batch/v1/Job", name, job)
}

/// The Jobs that a command has created.
fn started(output: Output, succeeds: bool) -> String {
    assert_eq!(output.status.success(), succeeds, "{}", output.stderr);
    let jobs = output.stderr.lines().filter_map(|line| line.strip_prefix("job.batch/")?.strip_suffix(" created"));
    jobs.collect::<Vec<_>>().join(" ")
}

async fn a_migration_follows_its_script(shell: &Shell, client: &Client) {
    let job = task("schema", json!({"barque.dev/run-first": "true"}), "script", "0");
    let mut stuck = job.clone();
    stuck["spec"]["template"]["spec"]["nodeSelector"] = json!({"no": "such"});
    shell.write("schema.json", &[config_map("script", "1"), stuck]);
    assert_eq!(started(shell.run("apply -f schema.json --timeout 1s").await, false), "schema");
    for (version, expected) in [("1", "schema"), ("1", ""), ("2", "schema"), ("2", "")] {
        shell.write("schema.json", &[config_map("script", version), job.clone()]);
        assert_eq!(started(shell.run("apply -f schema.json").await, true), expected);
    }
    shell.run("rollback schema").await.ok();
    let live = client.get("/apis/batch/v1/namespaces/default/jobs/schema").await.unwrap().expect(200).json();
    let read = live.pointer("/spec/template/spec/containers/0/envFrom/0/configMapRef/name").unwrap().as_str().unwrap();
    for (name, version) in [(read, "2"), ("script", "1")] {
        assert_eq!(find(client, &format!("default/configmaps/{name}")).await.unwrap()["data"]["value"], version);
    }
}

async fn a_migration_follows_the_content_of_a_secret_outside_the_files(shell: &Shell) {
    let mut job = task("grant", json!({"barque.dev/run-first": "true"}), "", "0");
    job["spec"]["template"]["spec"]["containers"][0]["envFrom"] = json!([{"secretRef": {"name": "outside"}}]);
    shell.write("grant.json", std::slice::from_ref(&job));
    for (label, password, expected) in [("a", PASSWORD, "grant"), ("b", PASSWORD, ""), ("b", "bmV3", "grant")] {
        let secret = json!({"metadata": {"labels": {"synced": label}}, "data": {"password": password}});
        shell.write("outside.json", &[object("v1/Secret", "outside", secret)]);
        shell.run("apply -f outside.json").await.ok();
        assert_eq!(started(shell.run("apply -f grant.json").await, true), expected);
    }
    // Its replacement is validated too.
    job["spec"]["template"]["spec"]["containers"][0]["name"] = json!("No_Label");
    shell.write("grant.json", &[job]);
    assert!(shell.run("apply -f grant.json --dry-run").await.fails().contains("No_Label"));
}

async fn history_adds_the_current_project(shell: &Shell) {
    let project = Shell { directory: shell.directory.join("wiki"), started: shell.started };
    std::fs::create_dir(&project.directory).unwrap();
    std::fs::copy(shell.directory.join("both"), project.directory.join("both")).unwrap();
    std::fs::write(project.directory.join("compose.yaml"), "services: {web: {image: web}}").unwrap();
    project.write("wiki.json", &[object("v1/Namespace", "wiki", json!({})), config_map("pages", "1")]);
    project.run("apply -f wiki.json -n wiki").await.ok();
    for (command, has_project) in [("history", true), ("history -n default", false), ("history -o json", false)] {
        let listed = project.run(command).await.ok();
        assert_eq!((listed.contains("shop"), listed.contains("wiki")), (true, has_project), "{command}");
    }
}

async fn an_invalid_hook_leaves_the_live_one(shell: &Shell, client: &Client) {
    for (key, succeeds) in [("a", true), ("a b", false)] {
        let metadata = json!({"annotations": {"helm.sh/hook": "pre-install,pre-upgrade"}});
        let hook =
            object("v1/ConfigMap", "fixed", json!({"metadata": metadata, "immutable": true, "data": {key: "1"}}));
        shell.write("fixed.json", &[config_map("beside-fixed", "1"), hook]);
        started(shell.run("apply -f fixed.json --dry-run").await, succeeds);
        started(shell.run("apply -f fixed.json").await, succeeds);
        assert_eq!(find(client, "default/configmaps/fixed").await.unwrap()["data"]["a"], "1");
    }
}

async fn hooks_run_in_their_phases(shell: &Shell, client: &Client) {
    let chart = |version: &str, exit_code: &str| {
        let mut values = config_map("values", version);
        values["metadata"]["annotations"] = json!({"helm.sh/resource-policy": "keep"});
        let hook = |name: &str, phases: &str, code: &str| task(name, json!({"helm.sh/hook": phases}), "values", code);
        let mut after = hook("after", "post-install,post-upgrade,post-rollback,post-delete", exit_code);
        after["metadata"]["annotations"]["helm.sh/hook-delete-policy"] = json!("hook-succeeded");
        [values, hook("seed", "pre-install", "0"), hook("before", "pre-upgrade,pre-rollback,pre-delete", "0"), after]
    };
    // As 0.3.0 recorded it: the hooks are members.
    let list = json!({"apiVersion": "v1", "kind": "List", "items": chart("1", "0")});
    let _ = client.post("/barque/v1/apply?fieldManager=kubectl&release=chart", &list).await.unwrap().expect(200);
    let apply = "apply -f chart.json --release chart --prune";
    for (command, version, exit_code, expected) in [
        (apply, "1", "0", ""),
        (apply, "2", "1", "before after"),
        (apply, "2", "1", "after"),
        ("rollback chart", "2", "0", "before after"),
        ("remove chart", "2", "0", "before after"),
        ("remove chart", "2", "0", ""),
        (apply, "1", "0", "seed after"),
        (apply, "1", "0", ""),
    ] {
        shell.write("chart.json", &chart(version, exit_code));
        assert_eq!(started(shell.run(command).await, exit_code == "0"), expected, "{command}");
        assert!(find(client, "default/configmaps/values").await.is_some());
    }
    let _ = client.get("/apis/batch/v1/namespaces/default/jobs/after").await.unwrap().expect(404);
    let history = shell.run("history chart").await.ok();
    assert!(history.contains("Revision 3 of chart, post-upgrade hook job.batch/after: Failed"), "{history}");
    assert!(history.contains("Revision 5 of chart, pre-delete hook job.batch/before: Succeeded"), "{history}");

    shell.write("part.json", &chart("1", "0")[2..3]);
    for command in ["apply -f part.json", apply] {
        assert_eq!(started(shell.run(command).await, true), "", "{command}");
    }
    shell.write("part.json", &chart("1", "1")[3..]);
    assert_eq!(started(shell.run("apply -f part.json").await, false), "after");

    shell.write("chart.json", &chart("3", "1"));
    let failure = shell.run(&format!("{apply} --rollback-on-failure")).await.fails();
    assert!(failure.contains("Rolling back revision"), "{failure}");
    let history = shell.run("history chart").await.ok();
    let undone = history.lines().rfind(|line| line.contains("RolledBack")).unwrap();
    assert!(undone.contains("the post-upgrade hook job.batch/after had failed"), "{history}");
    assert_eq!(find(client, "default/configmaps/values").await.unwrap()["data"], chart("1", "0")[0]["data"]);
}

async fn a_release_is_looked_at_and_removed(shell: &Shell, client: &Client) {
    let claim = json!({"spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}}});
    let service = object("v1/Service", "blog", json!({"spec": {"ports": [{"port": 80}]}}));
    shell.write("blog.json", &[deployment("blog", 2, "1"), service, object("v1/PersistentVolumeClaim", "blog", claim)]);
    shell.run("apply -f blog.json --wait --stable-for 1s").await.ok();
    let listed = shell.run("ps blog").await.ok();
    assert!(listed.contains("deployment/blog  2/2") && listed.contains("blog:80"), "{listed}");
    let logs = shell.run("logs blog").await.ok();
    assert_eq!(logs.lines().filter_map(|line| Some(line.split_once(" | ")?.0)).collect::<BTreeSet<_>>().len(), 2);
    assert!(shell.run("logs blog web").await.fails().contains("it has: deployment/blog"));

    shell.write("both.json", &[deployment("blog", 2, "2"), deployment("web", 1, "2")]);
    assert!(shell.run("apply -f both.json --release both").await.fails().contains("belongs to the release default/"));
    assert!(shell.run("rollback blog").await.fails().contains("`barque remove`"));
    assert!(shell.run("rollback blog --to 0").await.fails().contains("an application that has served"));
    assert_eq!(shell.run("remove blog").await.ok(), "deployment.apps/blog pruned\nservice/blog pruned\n");
    assert!(
        find(client, "default/persistentvolumeclaims/blog").await.unwrap()["metadata"]["deletionTimestamp"].is_null()
    );
    shell.run("rollback blog --wait").await.ok();
    assert!(find(client, "default/services/blog").await.is_some());
}

#[tokio::test(flavor = "multi_thread")]
async fn one_release_goes_to_two_clusters() {
    let start = || Cluster::start(Options { masters: 1, ..Options::simulated(2) });
    let (first, second) = tokio::join!(start(), start());
    let (shell, eu, us) = (Shell::new(&first, &second), first.client(), second.client());

    shell.write("shop.json", &shop("1"));
    let diff = shell.run("diff -f shop.json").await;
    assert_eq!(diff.status.code(), Some(1));
    assert!(diff.stdout.contains("+kind: Secret") && !diff.stdout.contains(PASSWORD));
    assert_eq!(shell.run("diff -f missing.json").await.status.code(), Some(2));
    assert_eq!(
        shell.run("apply -f shop.json --context eu,us --stable-for 1s").await.ok(),
        "eu: healthy\nus: healthy\n"
    );
    assert_eq!(shell.run("diff -f shop.json --context eu,us").await.ok(), "");

    // Prune and roll back on one cluster, whose context has a comma in its name.
    shell.write("shop.json", &shop("2")[..2]);
    let diff = shell.run("diff -f shop.json --context eu,west --release shop --prune").await.stdout;
    assert!(diff.contains("configmap/settings (files)") && diff.contains("secret/login would be pruned"));
    let applied = shell.run("apply -f shop.json --context eu,west --release shop --prune --wait --stable-for 1s").await;
    assert_eq!(applied.ok(), "configmap/settings configured\ndeployment.apps/web configured\nsecret/login pruned\n");
    assert_eq!(find(&eu, "default/secrets/login").await, None);
    assert_eq!(shell.run("history").await.ok().matches("Healthy").count(), 2);
    shell.run("rollback shop --wait").await.ok();
    assert_version(&eu, "1").await;
    assert!(shell.run("rollback shop").await.fails().contains("revision 3 already undid revision 2"));

    // The second cluster refuses the dry run, so the first is not touched.
    let quota = "/api/v1/namespaces/default/resourcequotas";
    let hard = json!({"pods": "0", "count/services": "0"});
    let _ =
        us.post(quota, &object("v1/ResourceQuota", "none", json!({"spec": {"hard": hard}}))).await.unwrap().expect(201);
    eventually("the quota is in force", || async {
        let status = find(&us, "default/resourcequotas/none").await.unwrap()["status"].take();
        if status["used"]["pods"] == "1" { Ok(()) } else { Err(status.to_string()) }
    })
    .await;
    shell.write("shop.json", &shop("3"));
    shell.write("service.json", &[object("v1/Service", "web", json!({"spec": {"ports": [{"port": 80}]}}))]);
    let refused = shell.run("apply -f shop.json service.json --context eu,us").await.fails();
    assert!(refused.contains("us: service.json: service/web") && refused.contains("no cluster was changed"));
    assert_version(&eu, "1").await;

    // Without the Service the dry run passes, but the second cluster can start no Pod.
    let stopped = shell.run("apply -f shop.json --context eu,us --timeout 25s --stable-for 1s").await;
    assert_eq!(stopped.stdout, "eu: rolled back\nus: rolled back\n");
    let reason = stopped.fails();
    assert!(reason.contains("the release stopped at us") && reason.contains("exceeded quota"));
    assert_version(&eu, "1").await;
    assert_version(&us, "1").await;
    assert_eq!(shell.phases("eu").await, ["Healthy", "RolledBack", "Healthy", "RolledBack", "Healthy"]);
    assert_eq!(shell.phases("us").await, ["Healthy", "RolledBack", "Healthy"]);

    a_migration_runs_first_and_once(&shell, &eu).await;
    a_release_is_looked_at_and_removed(&shell, &eu).await;

    an_invalid_hook_leaves_the_live_one(&shell, &eu).await;
    a_migration_follows_the_content_of_a_secret_outside_the_files(&shell).await;
    history_adds_the_current_project(&shell).await;
    tokio::join!(a_migration_follows_its_script(&shell, &eu), hooks_run_in_their_phases(&shell, &eu));

    // Each apply meets the rollouts of the one before.
    for (version, result) in [("1", " created"), ("2", " configured"), ("3", " configured")] {
        let many: Vec<Value> = (0..30).map(|index| deployment(&format!("web-{index}"), 2, version)).collect();
        shell.write("many.json", &many);
        assert_eq!(shell.run("apply -f many.json").await.ok().matches(result).count(), 30);
    }
}
