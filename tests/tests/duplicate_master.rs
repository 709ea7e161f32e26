//! A copy of a running master does not start, and every master names both machines.

use std::fs;
use std::path::{Path, PathBuf};

use barque_tests::ports::PortRange;
use barque_tests::wait::DEADLINE;
use barque_tests::{Cluster, Member, Options, eventually, process};
use serde_json::{Value, json};
use tokio::process::Command;

/// Copies a master's files, and gives the copy other ports. Returns its configuration and both addresses.
async fn copy(master: &Member, to: &Path, ports: &PortRange) -> (PathBuf, String, String) {
    let hung = master.hang();
    let copied = Command::new("cp").arg("-a").arg(&master.data_dir).arg(to).status().await.unwrap();
    hung.heal(master).unwrap();
    assert!(copied.success());
    let path = to.join("server.yaml");
    let mut config: Value = serde_yaml::from_str(&fs::read_to_string(&path).unwrap()).unwrap();
    let original = config["cluster"]["advertise"].as_str().unwrap().to_owned();
    let address = format!("127.0.0.1:{}", ports.base());
    config["dataDir"] = json!(to);
    config["api"]["listen"] = json!(format!("127.0.0.1:{}", ports.base() + 1));
    config["cluster"]["listen"] = json!(address);
    config["cluster"]["advertise"] = json!(address);
    fs::write(&path, serde_yaml::to_string(&config).unwrap()).unwrap();
    (path, original, address)
}

/// Starts the copy, which must exit with an error that names both machines.
async fn is_refused(config: &Path, original: &str, address: &str) {
    let mut command = Command::new(process::barque());
    command.args(["server", "--config"]).arg(config);
    let output = process::run(command, b"", DEADLINE).await.unwrap();
    let text = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success(), "{text}");
    for expected in ["is a duplicate of master", original, address, "barque reset"] {
        assert!(text.contains(expected), "no {expected:?} in {text}");
    }
}

async fn check(masters: u16) {
    let cluster = Cluster::start(Options { masters, ..Options::default() }).await;
    let (master, ports) = (cluster.member("m1"), PortRange::reserve());
    let (config, original, address) = copy(&master, &cluster.scratch().join("copy"), &ports).await;
    for client in cluster.clients() {
        eventually("all masters respond", || async {
            let status = client.get("/barque/v1/cluster").await.map_err(|error| error.to_string())?.json();
            if status["reachable"] == masters { Ok(()) } else { Err(status.to_string()) }
        })
        .await;
    }
    is_refused(&config, &original, &address).await;

    let problem = format!("two machines are master m1: {original} keeps its place, {address} is a duplicate");
    let series = format!(r#"barque_raft_duplicate_master{{member="m1",original="{original}",copy="{address}"}} 1"#);
    for client in cluster.clients() {
        for (path, expected) in [("/barque/v1/cluster", &problem), ("/metrics", &series)] {
            eventually("both machines are named", || async {
                is_refused(&config, &original, &address).await;
                let text = client.get(path).await.map_err(|error| error.to_string())?.text();
                if text.contains(expected.as_str()) { Ok(()) } else { Err(text) }
            })
            .await;
        }
    }

    // The copy does not take over while the original restarts.
    cluster.kill(&master).await;
    is_refused(&config, &original, &address).await;
    cluster.await_ready(&cluster.restart("m1").await).await;
}

#[tokio::test]
async fn peers_refuse_a_copy_of_a_running_master() {
    check(3).await;
}

#[tokio::test]
async fn a_copy_of_the_only_master_finds_its_original() {
    check(1).await;
}
