//! A short run of everything, with the ordinary binary: the long ones are
//! `make jepsen`.
#![allow(clippy::unwrap_used, reason = "tests")]

use std::process::Command;

use barque_tests::{hosts, process, skip_unless, tools};

/// Keeps out whatever breaks a promise within seconds. The faults are always the
/// same: whoever looks for others lets `make jepsen` draw them.
#[test]
fn a_short_run_finds_nothing() {
    skip_unless!(nix::unistd::geteuid().is_root(), "root, for network namespaces and disks");
    skip_unless!(process::on_path("ip") && process::on_path("nft"), "iproute2 and nftables");
    // The run leaves out what the machine cannot do.
    barque_prerequisites::check(std::path::Path::new("/dev/fuse").exists(), "/dev/fuse, for disk faults");
    for tool in [tools::FAKETIME, tools::HAPROXY] {
        let _ = tool.available();
    }
    let store = tempfile::tempdir().unwrap();
    let output = Command::new(env!("CARGO_BIN_EXE_barque-jepsen"))
        .env("BARQUE_BIN", process::barque())
        .env_remove("BARQUE_PREVIOUS_BIN")
        .args([
            "--seed",
            "1",
            "--seconds",
            "15",
            "--interval",
            "1500",
            "--lasting",
            "200,2000",
            "--clients",
            "2",
            "--docker-nodes",
            "0",
        ])
        // Other tests run at the same time, on slow machines: only promises count.
        // Two faults are the restore and any other.
        .args(["--least-rate", "3", "--least-faults", "2", "--recovery", "60", "--store"])
        .arg(store.path())
        .output()
        .unwrap();
    let (out, err) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success(), "{out}\n{err}");
    let run = std::fs::read_dir(store.path()).unwrap().next().unwrap().unwrap().path();
    for checker in ["knossos", "elle"] {
        assert!(std::fs::read_dir(run.join(checker)).unwrap().next().is_some(), "no history for {checker}");
    }
}

/// Keeps out a replacement that starts while a unique Pod is still shutting down.
#[tokio::test]
async fn unique_pods_never_overlap_in_deletions_rollouts_and_drains() {
    if !hosts::available().await {
        return;
    }
    let store = tempfile::tempdir().unwrap();
    let output = Command::new(env!("CARGO_BIN_EXE_barque-jepsen"))
        .env("BARQUE_BIN", process::barque())
        .args(["unique", "--seed", "1", "--faults", "delete-pod,rollout,drain", "--store"])
        .arg(store.path())
        .output()
        .unwrap();
    let (out, err) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success(), "{out}\n{err}");
}
