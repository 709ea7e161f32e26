//! A drill across zones with latency and packet loss between them.

use std::process::Output;
use std::time::Duration;

use barque_tests::wait::eventually_by_command;
use barque_tests::{Cluster, Options, hosts, process};
use serde_json::{Value, json};
use tokio::process::Command;
use tokio::time::Instant;

const ROUND_TRIP_MS: f64 = 30.0;

async fn barque(cluster: &Cluster, arguments: &str) -> Output {
    let mut command = Command::new(process::barque());
    command.args(arguments.split(' ')).env("KUBECONFIG", cluster.kubeconfig());
    command.env("HOME", cluster.scratch()).current_dir(cluster.scratch());
    process::run(command, b"", Duration::from_mins(15)).await.unwrap()
}

/// Starved cores can cause an election, so this requires only that the verdict follows the count.
#[tokio::test(flavor = "multi_thread")]
async fn a_drill_runs_without_a_fault_and_then_loses_a_distant_zone() {
    if !hosts::available().await {
        return;
    }
    let began = Instant::now();
    let step = |what: &str| println!("{:6.1} s: {what}", began.elapsed().as_secs_f64());
    step("start three distant zones");
    let distant = ["--hosts", "3", "--zones", "a,b,c", "--zone-round-trip-ms", "30", "--zone-loss-percent", "1"];
    let cluster = Cluster::start(Options::default().arguments(&distant)).await;

    step("bad options");
    for (arguments, why) in [
        ("dev --dir other --hosts 3 --zone-round-trip-ms 30", "need two different --zones"),
        ("dev --dir other --hosts 3 --zones a,a --zone-loss-percent 1", "need two different --zones"),
        ("dev --dir other --hosts 3 --zones a,b --zone-loss-percent NaN", "from 0 to 50"),
        ("dev --dir other --zones a,b --zone-round-trip-ms 30", "--hosts"),
        ("drill --steady 0", "--steady"),
    ] {
        let output = barque(&cluster, arguments).await;
        assert!(!output.status.success() && String::from_utf8_lossy(&output.stderr).contains(why), "{output:?}");
    }
    assert!(!cluster.scratch().join("other").exists());

    step("drill");
    let drill = "drill --dir cluster --steady 10 --faults power-off-zone --rounds 1 --clients 3 --no-traffic --json";
    let output = barque(&cluster, drill).await;
    let report: Value = serde_json::from_slice(&output.stdout).unwrap_or_else(|error| panic!("{error}: {output:?}"));
    step(&format!("{report:#}"));
    let (steady, fault) = (&report["steady"], &report["faults"][0]);
    assert_eq!(steady["seconds"], 10);
    assert_eq!(report["violations"], json!([]));
    assert_eq!(fault["unfinished"], 0);
    assert!(steady["longestWritePauseMs"].as_u64().unwrap() < 10_000, "writes go on without a fault");
    assert!(fault["write"]["medianMs"].as_f64().unwrap() >= ROUND_TRIP_MS, "a write needs another zone");
    assert_eq!(output.status.success(), steady["elections"].as_u64().unwrap() == 0, "{output:?}");

    step("the masters measure the distance");
    eventually_by_command("a long round trip in the status", || async {
        let output = barque(&cluster, "cluster status -o json").await;
        let status: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
        let members = status["members"].as_array().into_iter().flatten();
        let mut trips = members.filter_map(|member| member["roundTrips"].as_object()).flatten();
        let is_far = trips.any(|(_, trip)| trip["lastMs"].as_f64() >= Some(ROUND_TRIP_MS));
        if is_far { Ok(()) } else { Err(format!("{output:?}")) }
    })
    .await;
}
