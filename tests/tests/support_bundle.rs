//! `barque cluster support-bundle` has what each machine knows and none of the planted secrets: with a quorum, without
//! one, and without any master.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use barque_tests::wait::DEADLINE;
use barque_tests::{Client, Cluster, Options, eventually, process};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use regex::Regex;
use serde_json::{Value, json};
use tokio::process::Command;

const PLANTED: &str = "PlantedZq7Xw9Kv3";

async fn succeed(command: Command) -> String {
    let output = process::run(command, b"", DEADLINE).await.unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap().trim().to_owned()
}

/// Runs in the scratch directory, and finds its `journalctl` there.
async fn operate(cluster: &Cluster, arguments: &str) -> String {
    let mut command = Command::new(process::barque());
    command.arg("cluster").args(arguments.split_whitespace()).arg("--kubeconfig").arg(cluster.kubeconfig());
    command.env("PATH", cluster.scratch()).current_dir(cluster.scratch());
    succeed(command).await
}

/// Writes a bundle and searches it for secrets. Returns its files, and what it lists as missing.
async fn bundle(cluster: &Cluster, name: &str, flags: &str, secrets: &[String]) -> (BTreeMap<String, String>, Value) {
    let printed = operate(cluster, &format!("support-bundle {name} --dir cluster/m1 --agent-dir . {flags}")).await;
    let (archive, unpacked) = (cluster.scratch().join(name), tempfile::tempdir().unwrap());
    assert_eq!(fs::metadata(&archive).unwrap().permissions().mode() & 0o777, 0o600);
    let mut tar = Command::new("tar");
    tar.arg("-xvzf").arg(archive).current_dir(unpacked.path());
    let mut files = BTreeMap::new();
    for path in succeed(tar).await.lines() {
        let text = fs::read_to_string(unpacked.path().join(path)).unwrap();
        for secret in secrets {
            assert!(!text.contains(secret), "{path} of {name} has {secret}");
        }
        files.insert(path.strip_prefix("barque-support/").unwrap().to_owned(), text);
    }
    let missing = serde_json::from_str::<Value>(&files["index.json"]).unwrap()["missing"].take();
    assert!(missing.as_object().unwrap().keys().all(|path| printed.contains(path)), "{printed}");
    (files, missing)
}

/// Returns pieces of the secrets, also in base64 at each alignment.
async fn plant(cluster: &Cluster, server: &str) -> Vec<String> {
    let (client, namespace) = (cluster.client(), cluster.namespace("bundle").await);
    let token = operate(cluster, "token create --role node").await;
    let recovery_key = operate(cluster, "recovery-key").await;
    let leak = format!("leaked {token} and {recovery_key} and password={PLANTED}");
    let container = json!({"name": "c", "image": "i", "args": [PLANTED], "env": [{"name": "A", "value": PLANTED}]});
    let about = json!({"kind": "Pod", "namespace": namespace, "name": "planted"});
    for (kind, mut object) in [
        ("Secret", json!({"stringData": {"a": PLANTED}})),
        ("ConfigMap", json!({"data": {"a": PLANTED}})),
        ("Pod", json!({"spec": {"containers": [container]}})),
        ("Event", json!({"involvedObject": about, "type": "Warning", "reason": "Test", "message": leak})),
    ] {
        (object["apiVersion"], object["kind"]) = (json!("v1"), json!(kind));
        object["metadata"] = json!({"name": "planted", "annotations": {"a": PLANTED}});
        let path = format!("/api/v1/namespaces/{namespace}/{}s", kind.to_lowercase());
        let _ = client.post(&path, &object).await.unwrap().expect(201);
    }
    for (file, text) in [
        ("tokens", format!("{PLANTED},viewer,1\n")),
        ("s3", format!("AWS_ACCESS_KEY_ID={PLANTED}\nAWS_SECRET_ACCESS_KEY={PLANTED}\n")),
        ("receivers", format!("receivers: [{{name: a, text: {{url: \"{server}/{PLANTED}\"}}}}]\n")),
        ("journalctl", format!("#!/bin/sh\necho \"$@\" '{leak}'\n")),
    ] {
        let path = cluster.scratch().join(file);
        fs::write(&path, text).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o700)).unwrap();
    }
    let set = format!(
        "config set --skip-checks auth.tokenFile=tokens notifications.receiversFile=receivers \
         backup.s3.endpoint={server} backup.s3.bucket=bucket backup.s3.credentialsFile=s3"
    );
    operate(cluster, &set).await;

    let digests = client.get("/barque/v1/cluster/config").await.unwrap().expect(200).text();
    let kubeconfig: Value = serde_yaml::from_str(&fs::read_to_string(cluster.kubeconfig()).unwrap()).unwrap();
    let client_key = STANDARD.decode(kubeconfig["users"][0]["user"]["client-key-data"].as_str().unwrap()).unwrap();
    let keys = ["pki/ca.key", "pki/encryption.keys", "m1/pki/master.key"];
    let keys = keys.map(|file| fs::read_to_string(cluster.dir().join(file)).unwrap());
    let mut secrets = [PLANTED, token.split('.').nth(2).unwrap(), &recovery_key[16..42]].map(str::to_owned).to_vec();
    let material = Regex::new("[A-Za-z0-9+/]{40,}").unwrap();
    for text in keys.into_iter().chain([digests, String::from_utf8(client_key).unwrap()]) {
        assert!(material.is_match(&text));
        secrets.extend(material.find_iter(&text).map(|found| found.as_str()[..16].to_owned()));
    }
    for secret in secrets.clone() {
        secrets.extend((0..3).map(|skip| STANDARD.encode(&secret[skip..skip + 12])));
    }
    secrets
}

async fn only_an_administrator_may_collect(cluster: &Cluster) {
    let (admin, rbac) = (cluster.client(), "rbac.authorization.k8s.io");
    let role = json!({"rules": [{"nonResourceURLs": ["*"], "verbs": ["get"]}]});
    let binding = json!({
        "roleRef": {"apiGroup": rbac, "kind": "ClusterRole", "name": "urls"},
        "subjects": [{"apiGroup": rbac, "kind": "User", "name": "viewer"}],
    });
    for (kind, mut object) in [("ClusterRole", role), ("ClusterRoleBinding", binding)] {
        (object["apiVersion"], object["kind"]) = (json!(format!("{rbac}/v1")), json!(kind));
        object["metadata"] = json!({"name": "urls"});
        let _ = admin.post(&format!("/apis/{rbac}/v1/{}s", kind.to_lowercase()), &object).await.unwrap().expect(201);
    }
    let viewer = Client::anonymous(cluster.access(), &cluster.access().server, Some(PLANTED));
    for path in ["settings", "summaries/pods", "machines/masters?name=m1"] {
        let refusal = viewer.get(&format!("/barque/v1/support/{path}")).await.unwrap().expect(403).text();
        assert!(refusal.contains("requires cluster-admin"), "{refusal}");
    }
    let _ = admin.get("/barque/v1/support/summaries/secrets").await.unwrap().expect(400);
}

#[track_caller]
fn assert_has(files: &BTreeMap<String, String>, expected: &[(&str, &str)]) {
    for (path, text) in expected {
        let found = files.get(*path);
        assert!(found.is_some_and(|it| it.contains(text)), "{path} lacks {text}: {found:?}\n{}", files["index.json"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bundle_has_every_machine_and_no_secret() {
    // A bucket and a receiver that fail, and so get into logs and findings.
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let server = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(async move { while listener.accept().await.is_ok() {} });
    let config = format!("fencing: {{command: [/bin/false, -P, {PLANTED}]}}");
    let options = Options::simulated(1).arguments(&["--witnesses", "1"]).config(&config);
    let cluster = Cluster::start(Options { masters: 2, ..options }).await;
    cluster.await_nodes(1).await;
    let secrets = plant(&cluster, &server).await;
    only_an_administrator_may_collect(&cluster).await;
    let nodes = cluster.client().get("/api/v1/nodes").await.unwrap().expect(200).json();
    let node_log = format!("nodes/{}/log.txt", nodes["items"][0]["metadata"]["name"].as_str().unwrap());
    let without_a_quorum = [
        ("index.json", env!("CARGO_PKG_VERSION")),
        ("cluster/status.json", "findings"),
        ("cluster/timeline.json", "entries"),
        ("cluster/leadership.json", "quorum"),
        ("cluster/operations.json", "operations"),
        ("cluster/settings.json", "receiversFile"),
        ("cluster/nodes-1.json", "kubeletVersion"),
        ("cluster/pods-1.json", "planted"),
        ("cluster/events-1.json", "leaked [redacted]"),
        ("masters/m1/log.txt", "master started"),
        ("masters/m1/doctor.txt", "fsync"),
        ("masters/m1/metrics.txt", "apiserver_request"),
        ("masters/m1/options.json", "auth.tokenFile-[redacted]"),
        (node_log.as_str(), "starting simulated nodes"),
    ];

    // With `--server`, only the load balancer is asked.
    let (files, missing) = bundle(&cluster, "whole", &format!("--server {}", cluster.access().server), &secrets).await;
    assert_eq!(missing, json!({}));
    assert_has(&files, &without_a_quorum);
    assert_has(&files, &[("masters/m2/log.txt", "master started"), ("masters/m2/doctor.txt", "service is ready")]);
    assert_has(&files, &[("masters/m3/log.txt", "witness started"), ("masters/m3/doctor.txt", "service is ready")]);

    for name in ["m2", "m3"] {
        cluster.kill(&cluster.member(name)).await;
    }
    let survivor = cluster.client_of(&cluster.member("m1"));
    eventually("m1 has noticed the loss of the quorum", || async {
        let response = survivor.get("/readyz").await.map_err(|error| error.to_string())?;
        if response.status == 200 { Err(response.text()) } else { Ok(()) }
    })
    .await;
    let (files, missing) = bundle(&cluster, "minority", "", &secrets).await;
    assert_has(&files, &without_a_quorum);
    assert!(missing["masters/m2"].is_string() && missing["masters/m3"].is_string(), "{missing}");

    cluster.kill(&cluster.member("m1")).await;
    let (files, missing) = bundle(&cluster, "alone", "", &secrets).await;
    assert_has(
        &files,
        &[("local/master/log.txt", "--unit barque.service"), ("local/master/doctor.txt", "is not running")],
    );
    assert!(missing["masters"].is_string(), "{missing}");
}
