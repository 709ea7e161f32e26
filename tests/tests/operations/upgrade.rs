//! `barque cluster upgrade`, by the commands of docs/operate/upgrades.md.

use std::sync::Arc;
use std::time::Duration;

use barque_chaos::observer::{Endpoint, Writer};
use barque_tests::client::REQUEST_TIMEOUT;
use barque_tests::hosts::Role;
use barque_tests::kubeconfig::Kubeconfig;
use barque_tests::{Client, docker};
use serde_json::json;

use barque_tests::site::{KUBECTL, Site, assert_has};

const HOSTS: [&str; 3] = ["h1", "h2", "h3"];
const CONTAINERS: &str = "docker ps -q --filter label=barque.io/namespace=default";
const WRITE_PERIOD: Duration = Duration::from_millis(100);
/// For a phase in which four services write, sync and hash the binary on one disk.
const PHASE_DEADLINE: Duration = Duration::from_mins(8);

/// The command for a file in the shared directory.
fn upgrade_to(file: &str) -> String {
    format!("barque cluster upgrade --binary {file} --sha256 $(sha256sum <{file} | cut -c1-64)")
}

/// Starts a command that takes longer than a script may. It leaves `NAME.log` and `NAME.status`.
async fn start(site: &Site, host: &str, name: &str, command: &str) {
    let script = format!("set +e; {command}; echo $? >{name}.tmp; mv {name}.tmp {name}.status");
    site.sh(host, &format!("setsid sh -c '{script}' >{name}.log 2>&1 </dev/null &")).await.ok();
}

/// Waits until a started command has printed a line so many times, or has ended.
async fn await_lines(site: &Site, name: &str, line: &str, count: usize) {
    await_phase(site, &format!("test -e {name}.status || test $(grep -c '{line}' {name}.log) -ge {count}")).await;
    site.sh("h1", &format!("cat {name}.log")).await.ok();
}

async fn await_phase(site: &Site, condition: &str) {
    let script = format!("until {condition}; do sleep 0.2; done");
    site.try_sh("h1", &script, PHASE_DEADLINE).await.unwrap().ok();
}

/// One writer through the virtual IP, and one that takes the masters in turn.
struct Load([Writer; 2]);

impl Load {
    fn start(site: &Site, vip: &str) -> Self {
        let access = Kubeconfig::read(&site.hosts.kubeconfig()).unwrap().access(None).unwrap();
        let shared = vec![Client::at(&access, &format!("https://{vip}:6443"))];
        let each = HOSTS.map(|host| site.hosts.client(host)).into();
        Self([shared, each].map(|clients: Vec<Client>| {
            let endpoints = move || clients.iter().map(|it| Arc::new(it.clone()) as Arc<dyn Endpoint>).collect();
            Writer::start(WRITE_PERIOD, REQUEST_TIMEOUT, endpoints)
        }))
    }

    async fn finish(self) {
        for writer in self.0 {
            let writes = writer.pause().await;
            eprintln!("{} writes succeeded", writes.total);
            assert!(writes.total > 0 && writes.failures.is_empty(), "{:#?}", writes.failures);
        }
    }
}

/// `h1` is a master and a node, which share one binary.
#[tokio::test(flavor = "multi_thread")]
async fn bad_binaries_are_refused_or_rolled_back_and_a_good_one_survives_a_power_cut() {
    let Some(site) = Site::boot(&[Role::Spare, Role::Master, Role::Master]).await else { return };
    let [a, b, c, _] = site.hosts.ipv4("h1").octets();
    let vip = format!("{a}.{b}.{c}.200");
    // Stripped like a release's, the installed binary is quicker to copy, hash and compare.
    site.sh("h1", r#"mkdir old; strip -o old/barque "$(readlink barque)"; ln -sf "$PWD/old/barque" barque"#).await.ok();
    site.install_three(&format!("--vip {vip}"), "--role master").await;
    let pod = format!("{KUBECTL} get pod app || {KUBECTL} run app --image {} --command -- sleep 9999", docker::IMAGE);
    site.until("h1", &pod).await;
    site.until("h1", &format!("{KUBECTL} get pod app | grep Running")).await;
    let containers = site.sh("h1", CONTAINERS).await.ok();
    assert_ne!(containers, "");
    let files = r#"cp old/barque new; echo new >>new; head -c 100000 new >truncated
        checks='case "$*" in *--version | *--check) exec /usr/local/bin/barque "$@" ;; esac'
        printf '#!/bin/sh\n%s\nexit 1\n' "$checks" >crashes
        printf '#!/bin/sh\n%s\nexec sleep 9999\n' "$checks" >hangs"#;
    site.sh("h1", files).await.ok();

    refusals_change_nothing(&site).await;

    site.step("a binary that passes its check and does not come up is rolled back");
    let load = Load::start(&site, &vip);
    site.refused("h1", &upgrade_to("crashes"), "was rolled back: the new binary exited").await;
    let hangs = format!("{} --timeout 10", upgrade_to("hangs"));
    site.refused("h1", &hangs, "was rolled back: the new binary was not confirmed healthy within 10 s").await;
    site.sh("h1", "barque cluster upgrade --abort").await.ok();
    load.finish().await;
    for host in HOSTS {
        site.sh(host, "cmp barque /usr/local/bin/barque; test ! -e /var/lib/barque/upgrade").await.ok();
    }

    site.step("the machine that runs the command loses power half-way");
    start(&site, "h2", "first", &upgrade_to("new")).await;
    await_lines(&site, "first", ": verified", 4).await;
    await_lines(&site, "first", ": healthy", 1).await;
    site.sh("h1", "test ! -e first.status; grep ^Backup: first.log").await.ok();
    site.power_off("h2");
    site.power_on("h2");
    site.await_voters("h2", 3).await;
    for host in HOSTS {
        site.until(host, &format!("{KUBECTL} --server https://{}:6443 get --raw /readyz", site.hosts.ipv4(host))).await;
    }
    site.until("h2", &format!("{KUBECTL} --request-timeout 5s get --raw /readyz")).await;

    site.step("the same command resumes, under load");
    let load = Load::start(&site, &vip);
    start(&site, "h2", "second", &upgrade_to("new")).await;
    await_lines(&site, "second", ": healthy", 1).await;
    await_lines(&site, "second", "^Installing", 1).await;
    await_phase(&site, "test -e second.status").await;
    let printed = site.sh("h1", "cat second.log; test $(cat second.status) = 0").await.ok();
    let last_restart = printed.lines().rfind(|line| line.contains("restarting into"));
    assert_has(last_restart.unwrap(), "node h1");
    let runs = |unit: &str| format!("cmp new /proc/$(systemctl show --value -p MainPID {unit})/exe");
    for host in HOSTS {
        site.sh(host, &format!("cmp new /usr/local/bin/barque; {}", runs("barque"))).await.ok();
    }
    site.sh("h1", &runs("barque-agent")).await.ok();

    site.step("a binary that something else has installed gets the same restart");
    site.sh("h3", "echo newer >>new; install new /usr/local/bin/barque").await.ok();
    let printed = site.sh("h1", "barque cluster upgrade --restart-only").await.ok();
    assert_eq!(printed.matches("restarting into").count(), 1, "{printed}");
    site.sh("h3", &format!("{}; test ! -e /var/lib/barque/upgrade", runs("barque"))).await.ok();
    load.finish().await;
    assert_eq!(site.sh("h1", CONTAINERS).await.ok(), containers);
}

async fn refusals_change_nothing(site: &Site) {
    site.step("bad input, a lesser user and a machine that has upgrades off are refused");
    let state = "systemctl show -p MainPID barque; stat -c %i.%Y /usr/local/bin/barque";
    let before = site.sh("h2", state).await.ok();
    site.refused("h1", &format!("barque cluster upgrade --binary new --sha256 {:064}", 0), "has the checksum").await;
    site.refused("h1", &upgrade_to("truncated"), "it does not run on this machine").await;

    let role = json!({"apiVersion": "v1", "kind": "List", "items": [
        {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "ops"}},
        {"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRole", "metadata": {"name": "ops"}, "rules": [
            {"nonResourceURLs": ["*"], "verbs": ["*"]},
            {"apiGroups": [""], "resources": ["nodes", "nodes/proxy"], "verbs": ["*"]}]},
        {"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRoleBinding", "metadata": {"name": "ops"},
         "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "ops"},
         "subjects": [{"kind": "ServiceAccount", "name": "ops", "namespace": "default"}]},
    ]});
    site.until("h1", &format!("echo '{role}' | {KUBECTL} apply --validate=false -f -")).await;
    site.until("h1", &format!("{KUBECTL} create token ops >ops.jwt")).await;
    let login = "cp /etc/barque/kubeconfig /etc/barque/ops
        kubectl --kubeconfig /etc/barque/ops config set-credentials ops --token $(cat ops.jwt)
        kubectl --kubeconfig /etc/barque/ops config set-context --current --user ops";
    site.sh("h1", login).await.ok();
    let as_ops = format!("{} --kubeconfig /etc/barque/ops", upgrade_to("crashes"));
    site.refused("h1", &as_ops, "requires cluster-admin").await;

    let switch = |from: &str, to: &str| {
        format!("sed -i '/^upgrades:/,+1s/{from}/{to}/' /etc/barque-agent/agent.yaml; systemctl restart barque-agent")
    };
    site.sh("h1", &switch("true", "false")).await.ok();
    site.refused("h1", &upgrade_to("crashes"), "node h1: upgrades are switched off").await;
    let planned = site.sh("h1", &format!("{} --skip h1 --dry-run", upgrade_to("crashes"))).await.ok();
    assert_eq!(planned.matches("Would restart master").count(), 2, "{planned}");
    site.sh("h1", &switch("false", "true")).await.ok();
    assert_eq!(site.sh("h2", state).await.ok(), before);
}
