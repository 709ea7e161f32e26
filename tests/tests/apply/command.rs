//! `barque apply` as a user runs it.

use barque_tests::kubectl::Output;
use barque_tests::{Cluster, process, wait};
use tokio::process::Command;

use super::{config_map, find};

async fn run(cluster: &Cluster, arguments: &str, stdin: &str) -> Output {
    let mut command = Command::new(process::barque());
    command.current_dir(cluster.scratch()).env("KUBECONFIG", cluster.kubeconfig());
    command.arg("apply").args(arguments.split_whitespace());
    let output = process::run(command, stdin.as_bytes(), wait::DEADLINE).await.unwrap();
    let [stdout, stderr] = [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap());
    Output { call: format!("barque apply {arguments}"), status: output.status, stdout, stderr }
}

pub async fn manifests(cluster: &Cluster) {
    let directory = cluster.scratch().join("manifests");
    std::fs::create_dir(&directory).unwrap();
    let windows = "\u{feff}---\r\napiVersion: v1\r\nkind: Namespace\r\nmetadata: {name: cli}\r\n---\r\n";
    std::fs::write(directory.join("b.YML"), windows.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>())
        .unwrap();
    std::fs::write(directory.join("a.json"), config_map("a", "1").to_string()).unwrap();
    std::fs::write(directory.join("README.md"), "not: [yaml").unwrap();
    let changed = config_map("a", "2").to_string();

    let twice = run(cluster, "-n cli -f manifests - --dry-run -o json", &changed).await;
    assert!(
        twice.stderr.contains("standard input: configmap/a: already defined in manifests/a.json"),
        "{}",
        twice.stderr
    );
    assert!(twice.ok().contains(r#""value": "2""#));
    let dry = run(cluster, "-n cli -f manifests --dry-run", "").await.ok();
    assert_eq!(dry.trim(), "configmap/a created (dry run)\nnamespace/cli created (dry run)");
    for (flags, result) in
        [("--idempotency-key cli", "created"), ("--idempotency-key cli", "created"), ("", "unchanged")]
    {
        let output = run(cluster, &format!("-n cli -f manifests {flags}"), "").await.ok();
        assert_eq!(output.trim(), format!("configmap/a {result}\nnamespace/cli {result}"));
    }
    let other = "-n cli -f - --field-manager a&dryRun=All";
    assert!(run(cluster, other, &changed).await.fails().contains("--force-conflicts"));
    run(cluster, &format!("{other} --force-conflicts"), &changed).await.ok();
    assert_eq!(find(&cluster.client(), "cli/configmaps/a").await.unwrap()["data"]["value"], "2");
    let repeated = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: a}\nmetadata: {name: b}";
    let repeated = run(cluster, "-f - --dry-run", repeated).await;
    assert!(repeated.stderr.contains("line 4: key \"metadata\" already set"), "{}", repeated.stderr);
    assert_eq!(repeated.ok().trim(), "configmap/b created (dry run)");
}

pub async fn compose(cluster: &Cluster) {
    let stateless = "{name: blog, services: {web: {image: i, ports: ['8080:80']}}}";
    let printed = run(cluster, "-f - -o yaml", stateless).await.ok();
    assert_eq!(find(&cluster.client(), "blog").await, None);
    assert_eq!(run(cluster, "-f -", &printed).await.ok().matches(" created").count(), 5);
    let again = run(cluster, "-f -", stateless).await.ok();
    assert_eq!(again.matches(" unchanged").count(), 5, "{again}");

    // A volume changes the update strategy, and a port the Services.
    let stateful = "{name: blog, services: {web: {image: i, ports: ['8081:81'], volumes: ['v:/v']}}, volumes: {v: {}}}";
    for text in [stateful, stateless] {
        assert_eq!(run(cluster, "-f -", text).await.ok().matches(" configured").count(), 3);
    }
}
