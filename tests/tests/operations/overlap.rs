//! Operations that meet, and what the status and the backups make of them, on masters that share this machine.

use std::fs;
use std::net::SocketAddr;
use std::path::PathBuf;

use barque_tests::ports::PortRange;
use barque_tests::s3::{CREDENTIALS, S3Server};
use barque_tests::{Cluster, Options};
use serde_json::Value;

use super::backups::until;
use barque_tests::site::assert_has;

fn trusted(cluster: &Cluster) -> String {
    fs::read_to_string(cluster.dir().join("pki/ca.crt")).unwrap()
}

async fn is_well(cluster: &Cluster) -> String {
    until(cluster, "status --check", true, "Operations: none is unfinished").await
}

/// Copies the backup in the bucket that has the highest revision to `newest`.
fn fetch_newest(cluster: &Cluster) {
    let inside = |directory: PathBuf| fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    let files = inside(cluster.scratch().join("storage/vault")).flat_map(inside).flat_map(inside);
    let revision = |path: &PathBuf| path.to_str()?.strip_suffix(".backup")?.rsplit_once("-r")?.1.parse::<u64>().ok();
    fs::copy(files.max_by_key(revision).unwrap(), cluster.scratch().join("newest")).unwrap();
}

async fn a_begun_ca_rotation_is_shown_and_cancelled(cluster: &Cluster) {
    let first = trusted(cluster);
    until(cluster, "rotate-ca", true, "trust the new CA").await;
    let status = until(cluster, "status --check", false, "! a CA rotation is unfinished").await;
    assert_has(&status, "  fix: ");
    assert_has(&until(cluster, "operations", true, "ca-rotation: ").await, "barque cluster rotate-ca --all");
    until(cluster, "cancel ca-rotation", true, "the new CA is deleted").await;
    is_well(cluster).await;
    assert_eq!(trusted(cluster).trim(), first.trim());
    until(cluster, "cancel ca-rotation", false, "is unfinished").await;
}

async fn an_abandoned_upgrade_holds_others_up_until_it_is_cancelled(cluster: &Cluster) {
    let begun = serde_json::json!({"state": "begun", "flags": "--binary FILE --sha256 0"});
    let _ = cluster.client().post("/barque/v1/upgrade", &begun).await.unwrap().expect(200);
    for command in ["rotate-keys", "rotate-ca --all", "config set backup.keep=7", "status --check"] {
        until(cluster, command, false, "barque cluster upgrade --binary FILE --sha256 0").await;
    }
    until(cluster, "cancel upgrade", true, "no longer holds up").await;
    is_well(cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn operations_know_of_each_other_and_backups_follow_them() {
    let cluster = Cluster::start(Options::simulated(1).config("backup: {everyMinutes: 500000}")).await;
    let (ports, storage) = (PortRange::reserve(), cluster.scratch().join("storage"));
    fs::create_dir_all(storage.join("vault")).unwrap();
    fs::write(cluster.scratch().join("s3.env"), CREDENTIALS).unwrap();
    let address = SocketAddr::from(([127, 0, 0, 1], ports.base()));
    let Some(_server) = S3Server::start(&storage, address).await else { return };
    let set = format!("config set backup.s3.endpoint=http://{address} backup.s3.credentialsFile=./s3.env");
    until(&cluster, &format!("{set} backup.s3.bucket=absent --dry-run"), false, "no master can use the bucket").await;
    until(&cluster, &format!("{set} backup.s3.bucket=absent --dry-run --skip-checks"), true, "").await;
    until(&cluster, &format!("{set} backup.s3.bucket=vault"), true, "").await;
    assert_has(&is_well(&cluster).await, "Off-site: the newest backup in s3://vault");

    a_begun_ca_rotation_is_shown_and_cancelled(&cluster).await;
    an_abandoned_upgrade_holds_others_up_until_it_is_cancelled(&cluster).await;

    println!("one command rotates the CA, although the agent checks its certificate only every five minutes");
    let first = trusted(&cluster);
    until(&cluster, "rotate-ca --all", true, "only the new CA is trusted").await;
    is_well(&cluster).await;
    assert!(trusted(&cluster) != first && trusted(&cluster).matches("BEGIN CERTIFICATE").count() == 1);

    println!("a new recovery key seals the next backup, and the former one stays available");
    let former: Value = serde_json::from_str(&until(&cluster, "recovery-key -o json", true, "").await).unwrap();
    let (former_key, former_id) = (former["key"].as_str().unwrap(), former["id"].as_str().unwrap());
    let key = until(&cluster, "recovery-key --rotate", true, "is sealed under it").await;
    is_well(&cluster).await;
    fetch_newest(&cluster);
    until(&cluster, &format!("backup verify newest --recovery-key {}", key.trim()), true, "decrypts them").await;
    until(&cluster, &format!("backup verify newest --recovery-key {former_key}"), false, "wrong recovery key").await;
    assert_eq!(until(&cluster, &format!("recovery-key --id {former_id}"), true, "").await.trim(), former_key);

    println!("without a bucket, the next change leaves the off-site backup behind");
    fs::rename(storage.join("vault"), storage.join("gone")).unwrap();
    // The server caches its directories for a moment, in which an upload would create the bucket again.
    until(&cluster, "backup list", false, "NoSuchBucket").await;
    until(&cluster, "recovery-key --rotate", false, "keep the former one").await;
    until(&cluster, "status --check", false, "fails to upload backups").await;
    until(&cluster, "rotate-ca", true, "no backup with the new keys may be in the bucket").await;
    let checklist = until(&cluster, "survive --production", false, "Production checklist").await;
    assert!(checklist.lines().any(|line| line.contains("off-site") && line.contains("FAIL")), "{checklist}");
}
