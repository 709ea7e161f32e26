//! An application on three hosts in three zones, used from a fourth while the
//! control plane fails.

use std::io::ErrorKind;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use barque_tests::hosts::Role::{MasterAndNode, Outside};
use barque_tests::hosts::{Daemon, Hosts, Plan};
use barque_tests::wait::{eventually, eventually_by_command};
use barque_tests::webhook_pod;
use serde_json::json;

use super::echo::Echo;
use super::{pod, until};

const NODES: [&str; 3] = ["h1", "h2", "h3"];
const RESPONSE: &str = "web\ndb-0\ndb-1\ndb-2\n";

#[tokio::test(flavor = "multi_thread")]
async fn every_response_is_right_while_masters_and_agents_are_killed() {
    if !webhook_pod::available() {
        return;
    }
    let plan = Plan { routed: true, ..Plan::new(&[MasterAndNode, MasterAndNode, MasterAndNode, Outside]) };
    let Some(hosts) = Hosts::launch(plan).await else { return };
    let kubectl = hosts.kubectl("h1");
    kubectl.apply(include_str!("../../data/network-application.yaml")).await;
    let mut stranger = pod("stranger", "h1");
    stranger["metadata"]["namespace"] = json!("kube-public");
    let [stranger] = Echo::pods(&hosts, [stranger]).await;
    kubectl.ok("rollout status deployment/web").await;
    kubectl.ok("rollout status statefulset/db").await;
    let db = hosts.pod_ready("default", "db-1").await["status"]["podIP"].as_str().unwrap().parse().unwrap();
    webhook_pod::install(&hosts.client("h1"), "guard", "h2").await;

    let script =
        NODES.map(|node| format!("timeout 20 busybox wget -qO- http://{}:30080/\n", hosts.ipv4(node))).concat();
    eventually_by_command("the application answers", || async {
        let output = hosts.sh("h4", &script.repeat(5)).await;
        if output.stdout == RESPONSE.repeat(15) { Ok(()) } else { Err(output.stdout + &output.stderr) }
    })
    .await;

    let (done, rounds) = (AtomicBool::new(false), AtomicUsize::new(0));
    let load = async {
        while !done.load(Ordering::Relaxed) {
            assert_eq!(hosts.sh("h4", &script).await.ok(), RESPONSE.repeat(3));
            rounds.fetch_add(1, Ordering::Relaxed);
        }
    };
    let goes_on = async || {
        let target = rounds.load(Ordering::Relaxed) + 10;
        eventually("more requests", || async {
            (rounds.load(Ordering::Relaxed) > target).then_some(()).ok_or("too few")
        })
        .await;
        // No server listens there, so only a policy makes this time out.
        assert_eq!(stranger.tcp(db, 9).await.unwrap_err().kind(), ErrorKind::TimedOut);
    };
    let faults = async {
        let leader = hosts.leader().await;
        hosts.kill(&leader, Daemon::Master).await;
        let others = || NODES.into_iter().filter(|host| *host != leader);
        for host in others() {
            let client = hosts.client(host);
            eventually("the webhook decides", || webhook_pod::check(&client, "guard")).await;
        }
        goes_on().await;
        for host in others() {
            hosts.kill(host, Daemon::Master).await;
        }
        for host in NODES {
            hosts.kill(host, Daemon::Agent).await;
        }
        goes_on().await;
        for host in NODES {
            hosts.start(host, Daemon::Agent);
            until(&hosts, host, "busybox wget -qO- http://127.0.0.1:10256/healthz").await;
        }
        goes_on().await;
        done.store(true, Ordering::Relaxed);
    };
    tokio::join!(load, faults);
}
