//! What an application's clients see of maintenance and of dead machines, in a new
//! cluster of three hosts with default settings.

use std::io::{self, ErrorKind};
use std::time::Duration;

use barque_chaos::observer::at_fixed_rate;
use barque_tests::hosts::Role::{MasterAndNode, Outside};
use barque_tests::hosts::{Daemon, Hosts, Plan};
use barque_tests::wait::{eventually, eventually_by_command, poll};
use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::timeout;

use super::echo::SILENCE;
use super::{pod, until};

const NODES: [&str; 3] = ["h1", "h2", "h3"];
const REQUEST_PERIOD: Duration = Duration::from_millis(50);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

async fn launch() -> Option<Hosts> {
    let plan = Plan { routed: true, ..Plan::new(&[MasterAndNode, MasterAndNode, MasterAndNode, Outside]) };
    let hosts = Hosts::launch(plan).await?;
    prints(&hosts, "h1", "get nodes -o jsonpath={..taints}", "").await;
    hosts.kubectl("h1").apply(include_str!("../../data/failover-application.yaml")).await;
    at_full_strength(&hosts, "h1").await;
    for node in NODES {
        serves(&hosts, node).await;
    }
    Some(hosts)
}

/// Waits until kubectl prints a text.
async fn prints(hosts: &Hosts, master: &str, arguments: &str, expected: &str) {
    let kubectl = hosts.kubectl(master);
    eventually_by_command(arguments, || async {
        let output = kubectl.run(arguments).await;
        if output.status.success() && output.stdout == expected { Ok(()) } else { Err(output.stdout + &output.stderr) }
    })
    .await;
}

/// Waits until there are three Pods, all ready.
async fn at_full_strength(hosts: &Hosts, master: &str) {
    prints(hosts, master, "get pods -l app=web -o jsonpath={..ready}", "true true true").await;
}

/// Connects from outside the cluster to a node's port.
async fn connect(hosts: &Hosts, node: &str) -> io::Result<TcpStream> {
    hosts.network("h4").run(TcpSocket::new_v4).unwrap()?.connect((hosts.ipv4(node), 30_080).into()).await
}

async fn get(mut stream: TcpStream) -> io::Result<()> {
    let mut response = String::new();
    stream.write_all(b"GET / HTTP/1.0\r\n\r\n").await?;
    stream.read_to_string(&mut response).await?;
    if response.ends_with("served\n") { Ok(()) } else { Err(io::Error::other(response)) }
}

async fn request(hosts: &Hosts, node: &str, limit: Duration) -> io::Result<()> {
    timeout(limit, async { get(connect(hosts, node).await?).await }).await?
}

/// So many requests that every endpoint in use gets one.
async fn requests(hosts: &Hosts, node: &str, limit: Duration) -> io::Result<()> {
    for _ in 0..50 {
        request(hosts, node, limit).await?;
    }
    Ok(())
}

async fn serves(hosts: &Hosts, node: &str) {
    eventually(&format!("{node} serves every request"), || requests(hosts, node, SILENCE)).await;
}

async fn restart_agent(hosts: &Hosts, host: &str) {
    hosts.stop(host, Daemon::Agent).await;
    hosts.start(host, Daemon::Agent);
    until(hosts, host, "busybox wget -qO- http://127.0.0.1:10256/healthz").await;
}

/// Does something while requests go to every node, none of which may fail.
async fn under_load(hosts: &Hosts, what: &str, action: impl Future<Output = ()>) {
    let to_all = |_| async {
        for node in NODES {
            let result = request(hosts, node, REQUEST_TIMEOUT).await;
            result.unwrap_or_else(|error| panic!("a request to {node} failed during {what}: {error}"));
        }
    };
    assert!(!at_fixed_rate(REQUEST_PERIOD, action, to_all).await.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn maintenance_fails_no_request() {
    let Some(hosts) = launch().await else { return };
    let kubectl = hosts.kubectl("h1");
    under_load(&hosts, "a rolling update", async {
        kubectl.ok("set env deployment/web VERSION=2").await;
        prints(&hosts, "h1", "get pods -o jsonpath={..env[0].value}", "2 2 2").await;
        at_full_strength(&hosts, "h1").await;
    })
    .await;

    let containers = "get pods -o jsonpath={..containerID}{..deletionTimestamp}";
    let before = kubectl.ok(containers).await;
    under_load(&hosts, "a rolling restart of masters and agents", async {
        for host in NODES {
            hosts.stop(host, Daemon::Master).await;
            hosts.start(host, Daemon::Master);
            hosts.master_ready(host).await;
        }
        for host in NODES {
            restart_agent(&hosts, host).await;
        }
    })
    .await;

    under_load(&hosts, "an agent's long absence", async {
        hosts.stop("h3", Daemon::Agent).await;
        until(&hosts, "h1", "kubectl get node h3 -o jsonpath={.spec.taints} | grep NoExecute").await;
        // The Pods of a dead machine would go 6 s after the taint.
        let changed = || async { Some(kubectl.ok(containers).await).filter(|now| *now != before).ok_or(()) };
        assert_eq!(poll(Duration::from_secs(10), Duration::from_secs(2), changed).await, Err(()));
        hosts.start("h3", Daemon::Agent);
        prints(&hosts, "h1", "get deployment web -o jsonpath={.status.readyReplicas}", "3").await;
    })
    .await;
    assert_eq!(kubectl.ok(containers).await, before);

    under_load(&hosts, "a drain", async {
        assert!(kubectl.ok("drain h2").await.contains("evicted"));
        at_full_strength(&hosts, "h1").await;
    })
    .await;
    for host in NODES {
        let logs = hosts.log(host, Daemon::Agent) + &hosts.log(host, Daemon::Master);
        assert!(!logs.contains("not routing to its endpoints") && !logs.contains("machine is down"), "{logs}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn traffic_and_pods_leave_a_dead_machine() {
    let Some(hosts) = launch().await else { return };
    let leader = hosts.leader().await;
    let others: Vec<&str> = NODES.into_iter().filter(|host| *host != leader).collect();
    let (second, last) = (others[0], others[1]);
    let kubectl = hosts.kubectl(last);
    let template = json!({"metadata": {"labels": {"app": "db"}}, "spec": pod("db", &leader)["spec"]});
    let database = json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "db"},
        "spec": {"selector": {"matchLabels": {"app": "db"}}, "template": template}});
    kubectl.apply(&database.to_string()).await;
    let identity = hosts.pod_ready("default", "db-0").await["metadata"]["uid"].clone();
    let mut open = Vec::new();
    for _ in 0..50 {
        open.push(connect(&hosts, last).await.unwrap());
    }

    hosts.bed().power_off(&leader).unwrap();
    serves(&hosts, last).await;
    let idle = futures::future::select_all(open.iter().map(|stream| Box::pin(stream.readable())));
    assert!(timeout(REQUEST_TIMEOUT, idle).await.is_ok(), "no idle connection was reset");
    let mut resets = 0;
    for stream in open {
        let result = timeout(REQUEST_TIMEOUT, get(stream)).await.expect("an open connection does not hang");
        resets += usize::from(result.is_err_and(|error| error.kind() == ErrorKind::ConnectionReset));
    }
    assert!((1..50).contains(&resets), "{resets} of 50 connections were reset");
    // The deadline is far below the default toleration.
    let survivors = format!("get pods -l app=web --field-selector spec.nodeName!={leader} -o jsonpath={{..ready}}");
    prints(&hosts, last, &survivors, "true true true").await;
    assert_eq!(identity, kubectl.ok("get pod db-0 -o jsonpath={.metadata.uid}{.metadata.deletionTimestamp}").await);

    // Now there is no quorum, and the endpoints stay as they are.
    hosts.bed().partition(&[second]).unwrap();
    serves(&hosts, last).await;
    restart_agent(&hosts, last).await;
    requests(&hosts, last, REQUEST_TIMEOUT).await.unwrap();
    hosts.bed().heal(&[second]).unwrap();
    eventually("the peer is used again", || async {
        let log = hosts.log(last, Daemon::Agent);
        if log.contains("endpoints again") { Ok(()) } else { Err(log) }
    })
    .await;
    serves(&hosts, second).await;
}
