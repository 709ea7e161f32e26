//! The command line: its reference, its spellings and `-o json`.

use std::path::Path;

use barque_tests::wait::DEADLINE;
use barque_tests::{Cluster, Options, process, workspace_root};
use k8s_openapi::jiff::Timestamp;
use regex::Regex;
use serde_json::Value;
use tokio::process::Command;

/// Runs in a directory, with the kubeconfig that is there.
async fn barque(dir: &Path, arguments: &str) -> Result<String, String> {
    let mut command = Command::new(process::barque());
    command.args(arguments.split(' ')).current_dir(dir).env("KUBECONFIG", dir.join("kubeconfig"));
    let output = process::run(command, b"", DEADLINE).await.unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
}

#[tokio::test]
async fn the_reference_is_current_and_uses_standard_terms() {
    let generated = barque(&workspace_root(), "generate markdown").await.unwrap();
    let written = std::fs::read_to_string(workspace_root().join("docs/reference/cli.md")).unwrap();
    let difference = generated.lines().zip(written.lines()).find(|(new, old)| new != old);
    assert_eq!(
        (difference, generated.len()),
        (None, written.len()),
        "docs/reference/cli.md is stale: run `make cli-docs`"
    );
    let avoided = Regex::new(r" (authority|dut(y|ies)|cables?|anew|hand(ed)? over|cut off|patience)\b").unwrap();
    assert_eq!(avoided.find(&generated), None);
}

#[tokio::test]
async fn first_mistakes_name_the_right_command() {
    let dir = tempfile::tempdir().unwrap();
    for (arguments, expected) in [
        ("up -d", "`barque apply`"),
        ("install --server m1 --token s3cret", "`sudo barque install --server URL TOKEN`"),
        ("agent --token=s3cret", "--role node"),
    ] {
        let error = barque(dir.path(), arguments).await.unwrap_err();
        assert!(error.contains(expected) && !error.contains("s3cret"), "{arguments}: {error}");
    }
}

#[tokio::test]
async fn commands_print_json() {
    let mut cluster = Cluster::start(Options { masters: 1, ..Options::default() }).await;
    let dir = cluster.dir();
    let json = async |arguments: &str| -> Value {
        let text = barque(&dir, &format!("{arguments} -o json")).await.expect(arguments);
        serde_json::from_str(&text).unwrap_or_else(|error| panic!("{arguments}: {error}: {text}"))
    };
    let check = async |cases: &[(&str, &str)]| {
        for (arguments, field) in cases {
            let document = json(arguments).await;
            assert!(document.pointer(field).is_some_and(|value| !value.is_null()), "{arguments}: {document}");
        }
    };

    let (old, new) = (json("cluster token create --minutes 60").await, json("cluster token create --ttl 2d").await);
    let expiry = |token: &Value| token["expires"].as_str().unwrap().parse::<Timestamp>().unwrap().as_second();
    assert_eq!((expiry(&new) - expiry(&old) + 1800) / 3600, 47);
    let id = new["token"].as_str().unwrap().split('.').nth(1).unwrap();
    assert_eq!(json(&format!("cluster token delete {id}")).await["id"], id);

    let path = "/api/v1/namespaces/default/configmaps";
    let _ = cluster.client().post(path, &serde_json::json!({"metadata": {"name": "a"}})).await.unwrap().expect(201);
    let _ = cluster.client().delete(&format!("{path}/a")).await.unwrap().expect(200);
    check(&[
        ("cluster status", "/leader"),
        ("cluster survive", "/zones"),
        ("cluster top --once", "/masters/0/memoryMib"),
        ("cluster certs", "/m1/certificates"),
        ("cluster token list", "/tokens/0/id"),
        ("cluster revocations", "/items"),
        ("cluster history cm a", "/items/0"),
        ("cluster undelete cm a", "/object"),
        ("cluster backup --to saved", "/backup/revision"),
        ("cluster backup verify saved", "/objects"),
        ("cluster rotate-ca", "/done"),
        ("certs init --dir other", "/file"),
        ("certs rotate-ca --dir other prepare", "/file"),
    ])
    .await;
    let unready = barque(&dir, "cluster survive --production").await.unwrap_err();
    let failed: Vec<&str> = unready.split_once("failed checks: ").expect(&unready).1.trim().split(", ").collect();
    let checks = ["quorum", "off-site", "audit", "versions", "at-rest", "security"];
    assert_eq!(checks.map(|it| failed.contains(&it)), [true, true, true, false, false, false], "{unready}");
    for arguments in ["cluster token create", "cluster token list", "cluster top", "generate markdown"] {
        let (reader, writer) = std::io::pipe().unwrap();
        drop(reader);
        let stderr = writer.try_clone().unwrap();
        let mut command = Command::new(process::barque());
        command.args(arguments.split(' ')).env("KUBECONFIG", dir.join("kubeconfig")).stdout(writer).kill_on_drop(true);
        command.stderr(stderr);
        let status = tokio::time::timeout(DEADLINE, command.status()).await.unwrap().unwrap();
        assert!(status.success(), "{arguments} with closed outputs: {status}");
    }
    assert!(barque(&dir, "cluster -o json status").await.unwrap().starts_with('{'));
    assert!(barque(&dir, "cluster backup --to - -o json").await.unwrap_err().contains("standard output"));

    cluster.stop().await;
    check(&[
        ("recover --config m1/server.yaml --dry-run", "/lastIndex"),
        ("recover --config m1/server.yaml", "/epoch"),
        ("restore --config m1/server.yaml --from saved --set-aside", "/setAside"),
    ])
    .await;
}
