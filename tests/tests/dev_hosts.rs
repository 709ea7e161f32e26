//! `barque dev --hosts`: a development cluster on separate hosts.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::Output;

use barque_tests::docker::IMAGE;
use barque_tests::kubectl::Kubectl;
use barque_tests::wait::{DEADLINE, eventually_by_command};
use barque_tests::{Cluster, Options, eventually, hosts, process};
use nix::sys::signal::Signal;
use serde_json::{Value, json};
use tokio::process::Command;

async fn dev(cluster: &Cluster, arguments: &[&str]) -> Output {
    let mut command = Command::new(process::barque());
    command.arg("dev").args(arguments).env("BARQUE_DEV_DIR", cluster.dir());
    process::run(command, b"", DEADLINE).await.unwrap()
}

#[track_caller]
fn assert_refused(output: &Output, why: &str) {
    assert!(!output.status.success() && String::from_utf8_lossy(&output.stderr).contains(why), "{output:?}");
}

/// The directories of the test bed's cgroup, in all hierarchies.
fn cgroups(cluster: &Cluster) -> Vec<PathBuf> {
    let config = std::fs::read(cluster.dir().join("hosts/h1/daemon.json")).unwrap();
    let config: Value = serde_json::from_slice(&config).unwrap();
    let name = config["cgroup-parent"].as_str().unwrap().split('/').nth(1).unwrap();
    let root = Path::new("/sys/fs/cgroup");
    let hierarchies = root.read_dir().unwrap().map(|entry| entry.unwrap().path()).chain([root.to_owned()]);
    hierarchies.map(|hierarchy| hierarchy.join(name)).filter(|path| path.exists()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn pods_connect_across_hosts_and_a_kill_leaves_nothing_behind() {
    if !hosts::available().await {
        return;
    }
    let options = Options { agents: 3, ..Options::default() }.arguments(&["--hosts", "3", "--zones", "a,b,c"]);
    let mut cluster = Cluster::start(options).await;
    let kubectl = Kubectl::new(&cluster);
    let listed = kubectl.ok("get nodes -o jsonpath={..addresses[?(@.type=='InternalIP')].address}").await;
    let addresses: Vec<Ipv4Addr> = listed.split(' ').filter_map(|address| address.parse().ok()).collect();
    let subnets: BTreeSet<u8> = addresses.iter().map(|address| address.octets()[2]).collect();
    assert_eq!(subnets.len(), 3, "{listed}");

    let ran = dev(&cluster, &["exec", "h2", "--", "sh", "-c", "uname -n; exit 7"]).await;
    assert_eq!((ran.status.code(), String::from_utf8_lossy(&ran.stdout).trim()), (Some(7), "h2"));
    assert_refused(&dev(&cluster, &["exec", "h4", "--", "true"]).await, "there are: h1, h2, h3");
    assert_refused(&dev(&cluster, &["load", "barque-test/absent:1"]).await, "barque-test/absent:1");
    let loaded = dev(&cluster, &["load", IMAGE]).await;
    assert!(loaded.status.success(), "{loaded:?}");

    // Addresses and images are kept over a restart.
    cluster.stop().await;
    assert_refused(&dev(&cluster, &["--hosts", "2"]).await, "created with --hosts 3 --zones a,b,c");
    cluster.launch().await;

    for (name, node) in [("near", "node-1"), ("far", "node-3")] {
        let serve = "hostname >/tmp/index.html; exec httpd -f -h /tmp";
        let container = json!({"name": "web", "image": IMAGE, "command": ["sh", "-c", serve]});
        let spec = json!({"nodeName": node, "containers": [container]});
        let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec});
        kubectl.apply(&pod.to_string()).await;
    }
    kubectl.ok("wait --for=condition=Ready --timeout=120s pod/near pod/far").await;
    if hosts::has_current_docker() {
        let checked = dev(&cluster, &["exec", "h3", "--", "sh", "-ec", &hosts::current_engine_check("pod=far")]).await;
        assert!(checked.status.success(), "{checked:?}");
    }
    let far = kubectl.ok("get pod far -o jsonpath={.status.podIP}").await;
    assert!(far.starts_with("10.244."), "{far}");
    let fetch = format!("exec near -- timeout 2 wget -qO- http://{far}/");
    let connects = || async {
        let output = kubectl.run(&fetch).await;
        if output.stdout == "far\n" { Ok(()) } else { Err(format!("{output:?}")) }
    };
    eventually_by_command("a Pod reaches one in another zone", connects).await;

    let knock = format!("echo | timeout 2 busybox nc {} 6443", addresses[2]);
    for (order, reachable) in [("unplug", false), ("plug", true)] {
        assert!(dev(&cluster, &[order, "m3"]).await.status.success());
        eventually_by_command(order, || async {
            let output = dev(&cluster, &["exec", "h1", "--", "sh", "-c", &knock]).await;
            if output.status.success() == reachable { Ok(()) } else { Err(format!("{output:?}")) }
        })
        .await;
    }
    cluster.kill(&cluster.member("m2")).await;
    cluster.await_ready(&cluster.restart("m2").await).await;

    let members = cluster.members();
    let [_, second, third, _] = addresses[0].octets();
    // `/sys` would show the machine's network, and this test may have its own.
    let link = PathBuf::from(format!("/proc/sys/net/ipv4/conf/bed{second}-{}", third & 0xf0));
    assert!(link.exists() && !cgroups(&cluster).is_empty());
    assert!(process::signal(cluster.dev_pid(), Signal::SIGKILL));
    eventually("processes, cgroups and the link are gone", || async {
        let left = (members.iter().filter(|member| member.alive()).count(), cgroups(&cluster).len(), link.exists());
        if left == (0, 0, false) { Ok(()) } else { Err(format!("{left:?}")) }
    })
    .await;
}
