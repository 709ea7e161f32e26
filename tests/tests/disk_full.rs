//! A full disk: writes are refused with a clear error, reads go on, and the
//! cluster recovers by itself when there is room again.

use std::io::{Read, Write};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use barque_tests::{Client, Cluster, Options, eventually, process, skip_unless};
use http::Method;
use nix::sys::signal::Signal;
use serde_json::{Value, json};

use crate::storage_quota::{create_deletable, delete_to_completion};

/// A small file system that goes away with this value.
struct Tmpfs {
    at: PathBuf,
}

impl Tmpfs {
    /// Mounts one; `None` without the right to.
    fn mount(at: &Path, mebibytes: u32) -> Option<Self> {
        std::fs::create_dir_all(at).ok()?;
        let option = format!("size={mebibytes}m");
        let status = Command::new("mount").args(["-t", "tmpfs", "-o", &option, "tmpfs"]).arg(at).status().ok()?;
        status.success().then(|| Self { at: at.to_path_buf() })
    }

    /// Writes a file until nothing more fits.
    fn fill(&self) {
        let mut file = std::fs::OpenOptions::new().create(true).append(true).open(self.filler()).unwrap();
        for size in [1 << 20, 4 << 10, 512] {
            let block = vec![0xAA; size];
            while file.write_all(&block).is_ok() {}
        }
    }

    /// Fills it until so many bytes are free.
    fn leave(&self, bytes: u64) {
        let space = nix::sys::statvfs::statvfs(&self.at).unwrap();
        let mut zeros = std::io::repeat(0).take(space.blocks_available() * space.fragment_size() - bytes);
        std::io::copy(&mut zeros, &mut std::fs::File::create(self.filler()).unwrap()).unwrap();
    }

    fn empty(&self) {
        std::fs::remove_file(self.filler()).unwrap();
    }

    fn filler(&self) -> PathBuf {
        self.at.join("filler")
    }
}

impl Drop for Tmpfs {
    fn drop(&mut self) {
        // Lazily: a process may still be ending.
        let _ = Command::new("umount").arg("-l").arg(&self.at).status();
    }
}

/// Masters that say much: their logs lie on the same disk, and a line that
/// does not fit must not end whoever wrote it.
fn talkative(directory: &Path) -> Options {
    let options = Options { directory: Some(directory.to_path_buf()), ..Options::default() };
    options.config("log: { level: 'info,barque=debug,barque_raft=debug,openraft=debug' }\n")
}

fn configmap(name: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": {"a": "x".repeat(2_000)}})
}

async fn write(client: &Client, path: &str) -> Result<barque_tests::Response, String> {
    let request = client.request(Method::POST, path).json(&configmap(&barque_tests::unique("w")));
    request.timeout(Duration::from_secs(30)).send().await.map_err(|error| error.to_string())
}

async fn writable(client: &Client, path: &str) {
    eventually("writes succeed", || async {
        let response = write(client, path).await?;
        if response.status == 201 { Ok(()) } else { Err(response.text()) }
    })
    .await;
}

/// The disk of all masters is full. Keeps out: crashes, wedged clusters,
/// unclear errors, reads that die with the writes, recovery by hand.
#[tokio::test(flavor = "multi_thread")]
async fn a_full_disk_refuses_writes_and_recovers() {
    let directory = tempfile::Builder::new().prefix("barque-test-").tempdir().unwrap();
    let mount = Tmpfs::mount(&directory.path().join("disk"), 1_024);
    skip_unless!(mount.is_some(), "root, to mount a tmpfs");
    let disk = mount.unwrap();
    let options = talkative(&disk.at);
    let cluster = Cluster::start(options).await;
    let clients = cluster.clients();
    let namespace = cluster.namespace("full").await;
    let path = format!("/api/v1/namespaces/{namespace}/configmaps");
    for client in &clients {
        writable(client, &path).await;
    }
    let pids: Vec<_> = cluster.masters().iter().map(|master| master.pid()).collect();
    let before = clients[0].get(&path).await.unwrap().expect(200).json()["items"].as_array().unwrap().len();

    for round in 0..2 {
        disk.fill();
        for client in &clients {
            // Masters may give back what they had set aside: somebody else
            // takes that, too.
            let refused = eventually("writes are refused", || async {
                disk.fill();
                let response = write(client, &path).await?;
                // An election may come in between; writes wait for its end only so long.
                let goes_on = response.status == 201 || response.text().contains("no leader is known");
                if goes_on { Err(response.text()) } else { Ok(response) }
            })
            .await;
            assert!(matches!(refused.status.as_u16(), 503 | 507), "{}: {}", refused.status, refused.text());
            let status = refused.json();
            assert_eq!(status["kind"], "Status", "{status}");
            let message = status["message"].as_str().unwrap().to_lowercase();
            assert!(message.contains("disk") || message.contains("space"), "an operator must see why: {message}");
            // Reads: linearizable ones as well.
            let list = client.get(&path).await.unwrap().expect(200).json();
            assert!(list["items"].as_array().unwrap().len() >= before, "round {round}");
        }
        for pid in &pids {
            assert!(process::alive(*pid), "a master died of a full disk");
        }
        disk.empty();
        for client in &clients {
            writable(client, &path).await;
        }
    }
    let now: Vec<_> = cluster.masters().iter().map(|master| master.pid()).collect();
    assert_eq!(now, pids, "recovery took a restart");
}

/// Keeps out: deletions that are refused because they take writes, and elections
/// that cannot be stored once another program has taken the last byte.
#[tokio::test(flavor = "multi_thread")]
async fn deletions_and_elections_complete_on_full_disks() {
    let directory = tempfile::Builder::new().prefix("barque-test-").tempdir().unwrap();
    let mount = Tmpfs::mount(&directory.path().join("disk"), 700);
    skip_unless!(mount.is_some(), "root, to mount a tmpfs");
    let disk = mount.unwrap();
    let cluster = Cluster::start(Options { directory: Some(disk.at.clone()), ..Options::simulated(1) }).await;
    let deletable = create_deletable(&cluster).await;
    let (client, path) = (cluster.client(), "/api/v1/namespaces/default/configmaps");
    disk.leave(24 << 20);
    eventually("writes are refused", || async {
        let text = write(&client, path).await?.text();
        if text.contains("the disk is full") { Ok(()) } else { Err(text) }
    })
    .await;
    delete_to_completion(&client, &deletable).await;

    eventually("all that the masters release is taken", || async {
        let status = client.get("/barque/v1/cluster").await.unwrap().json();
        let full = status["members"].as_array().unwrap().iter().all(|member| member["diskFreeBytes"] == 0);
        let released =
            cluster.masters().iter().all(|master| master.data_dir.join("reserve").metadata().unwrap().len() < 8 << 20);
        disk.fill();
        if full && released { Ok(()) } else { Err(status.to_string()) }
    })
    .await;
    let client = cluster.client_of(&cluster.follower().await);
    cluster.kill(&cluster.leader().await).await;
    eventually("a new leader serves linearizable reads", || async {
        let response = client.get(path).await.map_err(|error| error.to_string())?;
        if response.status == 200 { Ok(()) } else { Err(response.text()) }
    })
    .await;
    disk.empty();
    writable(&client, path).await;
}

/// The disk of one master is full, be it the leader's. Keeps out: one bad
/// disk that takes the group's writes down, and load balancers that lead
/// clients to a master which lets them wait.
#[tokio::test(flavor = "multi_thread")]
async fn one_full_disk_does_not_stop_the_others() {
    let root = tempfile::Builder::new().prefix("barque-test-").tempdir().unwrap();
    let options = talkative(root.path());
    let mut cluster = Cluster::start(options).await;
    // Put the leader's data on a disk of its own.
    let leader = cluster.leader().await;
    cluster.stop().await;
    let aside = root.path().join("aside");
    std::fs::rename(&leader.data_dir, &aside).unwrap();
    let mount = Tmpfs::mount(&leader.data_dir, 512);
    if mount.is_none() {
        std::fs::remove_dir(&leader.data_dir).unwrap();
    }
    skip_unless!(mount.is_some(), "root, to mount a tmpfs");
    let disk = mount.unwrap();
    let copied = Command::new("cp").arg("-a").arg(aside.join(".")).arg(&leader.data_dir).status().unwrap();
    assert!(copied.success());
    cluster.launch().await;

    let namespace = cluster.namespace("one-full").await;
    let path = format!("/api/v1/namespaces/{namespace}/configmaps");
    let healthy: Vec<_> = cluster
        .masters()
        .iter()
        .filter(|master| master.name != leader.name)
        .map(|master| cluster.client_of(master))
        .collect();
    let own = cluster.client_of(&cluster.member(&leader.name));
    for client in healthy.iter().chain([&own]) {
        writable(client, &path).await;
    }
    disk.fill();
    // Whoever leads now: within the deadline the others write again.
    for client in &healthy {
        for _ in 0..5 {
            writable(client, &path).await;
        }
    }
    let _ = healthy[0].get(&path).await.unwrap().expect(200);
    eventually("the master that does not keep up is not ready", || async {
        // It gives back what it had set aside, and goes on for a while.
        disk.fill();
        writable(&healthy[0], &path).await;
        let answer = own.get("/readyz").await.map_err(|error| error.to_string())?;
        if answer.status == 500 { Ok(()) } else { Err(answer.text()) }
    })
    .await;
    disk.empty();
    cluster.await_ready(&cluster.member(&leader.name)).await;
    writable(&own, &path).await;
    drop(cluster);
    drop(disk);
}

/// A master whose log has no room, not even for its first line, works all the
/// same. Keeps out: complaints about the log that end the thread that logs.
#[tokio::test(flavor = "multi_thread")]
async fn a_log_that_cannot_be_written_harms_nobody() {
    let cluster = Cluster::start(Options::default()).await;
    let master = cluster.follower().await;
    let line = process::command_line(master.pid()).unwrap();
    cluster.kill(&master).await;
    let full = || std::fs::OpenOptions::new().write(true).open("/dev/full").unwrap();
    let mut words = line.split_whitespace();
    let mut command = Command::new(words.next().unwrap());
    command.args(words).stdin(Stdio::null()).stdout(full()).stderr(full());
    let mut child = command.spawn().unwrap();
    cluster.await_ready(&master).await;
    let namespace = cluster.namespace("mute").await;
    writable(&cluster.client_of(&master), &format!("/api/v1/namespaces/{namespace}/configmaps")).await;
    assert!(child.try_wait().unwrap().is_none(), "it ended");
    assert!(process::signal(child.id(), Signal::SIGKILL));
    child.wait().unwrap();
}
