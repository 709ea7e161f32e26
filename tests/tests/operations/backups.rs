//! Scheduled backups, the recovery key and a bucket, on masters that share this machine.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;

use barque_tests::ports::PortRange;
use barque_tests::s3::{CREDENTIALS, S3Server};
use barque_tests::site::assert_has;
use barque_tests::wait::{DEADLINE, eventually_by_command};
use barque_tests::{Cluster, Options, data, eventually, process};
use http::Method;
use serde_json::{Value, json};
use tokio::process::Command;
use tokio::time::Instant;

/// Runs `barque cluster ...`. Returns whether it succeeded, and its standard output and error.
async fn run(cluster: &Cluster, line: &str) -> (bool, String, String) {
    let mut command = Command::new(process::barque());
    command.arg("cluster").args(line.split(' ')).env("KUBECONFIG", cluster.kubeconfig()).current_dir(cluster.scratch());
    let started = Instant::now();
    let output = process::run(command, b"", DEADLINE).await.unwrap();
    let [out, err] = [output.stdout, output.stderr].map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
    println!("[{:.1?}] barque cluster {line}\n{out}{err}", started.elapsed());
    (output.status.success(), out, err)
}

/// Repeats a command until it ends as expected and prints the text. Returns its standard output.
pub(super) async fn until(cluster: &Cluster, line: &str, succeeds: bool, text: &str) -> String {
    eventually_by_command(&format!("`{line}` prints {text:?}"), || async {
        let (success, out, err) = run(cluster, line).await;
        let all = format!("{out}{err}");
        if success == succeeds && all.contains(text) { Ok(out) } else { Err(all) }
    })
    .await
}

async fn await_problem(cluster: &Cluster, text: &str, present: bool) {
    let client = cluster.client();
    eventually(&format!("the problem {text:?} is present: {present}"), || async {
        let answer = client.get("/barque/v1/cluster").await.map_err(|error| error.to_string())?;
        if answer.status == 200 && answer.text().contains(text) == present { Ok(()) } else { Err(answer.text()) }
    })
    .await;
}

async fn create(cluster: &Cluster, path: &str, object: &Value) {
    let client = cluster.client();
    eventually(&format!("POST {path}"), || async {
        let answer = client.post(path, object).await.map_err(|error| error.to_string())?;
        if matches!(answer.status.as_u16(), 201 | 409) { Ok(()) } else { Err(answer.text()) }
    })
    .await;
}

fn backups_in(directory: &Path) -> Vec<String> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let names = entries.map(|entry| entry.file_name().into_string().unwrap());
    names.filter(|name| name.ends_with(".backup")).collect()
}

async fn await_backup(directory: &Path) -> String {
    eventually("a backup appears", || async { backups_in(directory).pop().ok_or("there is none") }).await
}

/// A user who may call every route below `/barque/v1`, but is no administrator.
async fn only_administrators_get_the_key(cluster: &Cluster) {
    let group = "rbac.authorization.k8s.io";
    let role = json!({"apiVersion": format!("{group}/v1"), "kind": "ClusterRole", "metadata": {"name": "robot"},
                      "rules": [{"nonResourceURLs": ["/barque/v1/*"], "verbs": ["get", "post"]}]});
    let binding = json!({"apiVersion": format!("{group}/v1"), "kind": "ClusterRoleBinding", "metadata": {"name": "robot"},
                         "roleRef": {"apiGroup": group, "kind": "ClusterRole", "name": "robot"},
                         "subjects": [{"apiGroup": group, "kind": "User", "name": "robot"}]});
    create(cluster, &format!("/apis/{group}/v1/clusterroles"), &role).await;
    create(cluster, &format!("/apis/{group}/v1/clusterrolebindings"), &binding).await;
    let client = cluster.client();
    eventually("the key is refused for lack of cluster-admin", || async {
        let request = client.request(Method::POST, "/barque/v1/recovery-key").header("impersonate-user", "robot");
        let answer = request.send().await.map_err(|error| error.to_string())?;
        assert_ne!(answer.status, 200, "the key was given out");
        if answer.text().contains("requires cluster-admin") { Ok(()) } else { Err(answer.text()) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn backups_reach_the_bucket_and_its_failures_are_told() {
    let (root, ports) = (tempfile::tempdir().unwrap(), PortRange::reserve());
    let (storage, credentials) = (root.path().join("storage"), root.path().join("credentials"));
    fs::create_dir_all(storage.join("vault")).unwrap();
    fs::write(&credentials, CREDENTIALS.replace("-secret", "-wrong")).unwrap();
    let address = SocketAddr::from(([127, 0, 0, 1], ports.base()));
    let Some(server) = S3Server::start(&storage, address).await else { return };
    let s3 = json!({"endpoint": format!("http://{address}"), "bucket": "vault", "prefix": "site", "keep": 2,
                    "credentialsFile": credentials});
    // No period ends during the test.
    let overlay = json!({"backup": {"everyMinutes": 500_000, "s3": s3}});
    let cluster = Cluster::start(Options::default().config(&overlay.to_string())).await;
    let on_m1 = format!("--server {}", cluster.member("m1").url.unwrap());

    println!("wrong credentials stop no local backup");
    for master in cluster.masters() {
        await_backup(&master.data_dir.join("backups")).await;
    }
    await_problem(&cluster, "m1 fails to upload backups: the bucket refuses", true).await;
    until(&cluster, "backup list", false, "check the credentials").await;
    let metrics = cluster.client_of(&cluster.member("m1")).get("/metrics").await.unwrap().text();
    assert_has(&metrics, "\nbarque_backup_upload_failing 1\n");

    println!("another master uploads while the first is down, and the first adds no copy");
    let status: Value = serde_json::from_str(&until(&cluster, "backup --to taken -o json", true, "").await).unwrap();
    let of_cluster = storage.join("vault/site").join(status["backup"]["clusterId"].as_str().unwrap());
    let bucket = of_cluster.join("epoch-0");
    cluster.kill(&cluster.member("m1")).await;
    fs::write(&credentials, CREDENTIALS).unwrap();
    // A new backup ends the pause after a failed upload.
    let m2 = cluster.client_of(&cluster.member("m2"));
    eventually("m2 takes a backup", || async {
        let answer = m2.post("/barque/v1/backups?upload=false", &json!({})).await.map_err(|error| error.to_string())?;
        if answer.status == 201 { Ok(()) } else { Err(answer.text()) }
    })
    .await;
    await_backup(&bucket).await;
    cluster.await_ready(&cluster.restart("m1").await).await;
    await_problem(&cluster, "m1 fails to upload", false).await;
    assert!(backups_in(&bucket).iter().all(|name| !name.contains("-m1-")), "{:?}", backups_in(&bucket));

    println!("retention deletes only this cluster's backups of this epoch");
    let old = "barque-m1-20200101T000000Z-r1.backup";
    let foreign = [
        bucket.join("notes.txt"),
        of_cluster.join("epoch-9").join(old),
        storage.join("vault/site/other/epoch-0").join(old),
    ];
    for path in &foreign {
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, "not ours").unwrap();
    }
    let mut said = String::new();
    for name in ["a", "b", "c"] {
        create(
            &cluster,
            "/api/v1/namespaces",
            &json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}}),
        )
        .await;
        said = until(&cluster, &format!("backup now {on_m1}"), true, "uploaded and verified s3://vault/site/").await;
    }
    let newest = said.trim().rsplit('/').next().unwrap().to_owned();
    let left = backups_in(&bucket);
    assert!(left.len() == 2 && left.contains(&newest), "{left:?}");
    assert!(foreign.iter().all(|path| path.exists()));
    until(&cluster, "backup list", true, &format!("/epoch-0/{newest}")).await;

    println!("the recovery key alone opens the copy in the bucket");
    let key = until(&cluster, "recovery-key", true, "barque-recovery-").await;
    fs::write(cluster.scratch().join("key"), &key).unwrap();
    fs::copy(data("backup-format-2/recovery.key"), cluster.scratch().join("other-key")).unwrap();
    fs::copy(bucket.join(&newest), cluster.scratch().join("copy")).unwrap();
    for file in ["copy", "taken"] {
        until(&cluster, &format!("backup verify {file} --recovery-key key"), true, "decrypts them").await;
    }
    until(&cluster, "backup verify copy --recovery-key other-key", false, "wrong recovery key").await;
    only_administrators_get_the_key(&cluster).await;

    println!("an unreachable bucket stops no local backup");
    server.stop().await;
    let said = until(&cluster, &format!("backup now -o json {on_m1}"), false, "cannot reach the bucket").await;
    let taken: Value = serde_json::from_str(&said).unwrap();
    assert!(Path::new(taken["file"].as_str().unwrap()).is_file(), "{taken}");
    await_problem(&cluster, "m1 fails to upload backups: cannot reach the bucket", true).await;
    for master in cluster.masters() {
        let log = fs::read_to_string(master.data_dir.join("output.log")).unwrap();
        assert!([key.trim(), "barque-test-secret", "X-Amz-"].iter().all(|secret| !log.contains(secret)), "{log}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_takes_sealed_backups_unasked() {
    let cluster = Cluster::start(Options { masters: 1, ..Options::default() }).await;
    let directory = cluster.member("m1").data_dir.join("backups");
    fs::copy(directory.join(await_backup(&directory).await), cluster.scratch().join("scheduled")).unwrap();
    let key = until(&cluster, "recovery-key", true, "barque-recovery-").await;
    assert_eq!(until(&cluster, "recovery-key", true, "").await, key);
    let verify = |file: &str| format!("backup verify {file} --recovery-key {}", key.trim());
    until(&cluster, &verify("scheduled"), true, "decrypts them").await;
    until(&cluster, "backup --to manual", true, "you need the recovery key").await;
    until(&cluster, &verify("manual"), true, "decrypts them").await;

    // A request that names no format gets the first.
    let unsealed = cluster.client().get("/barque/v1/backup").await.unwrap().expect(200);
    assert!(unsealed.body.starts_with(b"BARQUE-BACKUP-1\n"));
    fs::write(cluster.scratch().join("unsealed"), &unsealed.body).unwrap();
    until(&cluster, &verify("unsealed"), false, "without a recovery key").await;
}
