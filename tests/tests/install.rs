//! `barque install`, `doctor` and `reset` on hosts with systemd, by the commands of docs/start/installation.md.

use barque_tests::docker;
use barque_tests::hosts::Role;
use barque_tests::markdown::Page;
use barque_tests::site::{KUBECTL, Site, assert_has};
use serde_json::{Value, json};

/// What a reset must leave as it was before the installation.
const TRACES: &str = "docker ps -aq; ip -o address | awk '!/docker0|fe80/ {print $2, $4}'; ip route; ls /sys/class/net
    find /etc/systemd/system /etc/barque /etc/barque-agent /var/lib/barque /var/lib/barque-agent ! -type d
    find /etc -path '/etc/needrestart/*' -name 'barque*'
    find /usr/local/sbin /usr/local/bin -name 'containerd-shim-barque*'
    { nft list tables; iptables -S; ip6tables -S; cat /proc/[0-9]*/comm; } | sed -n /barque/p
    awk '$2 ~ /^.var.lib.(barque|kubelet)/ {print $2}' /proc/mounts";

/// Runs a section's commands, and finds each line of output that it shows.
async fn follow(site: &Site, heading: &str) {
    for command in Page::read("docs/start/installation.md").commands(heading) {
        let printed = site.sh(&command.host, &command.text).await.ok();
        for line in command.output.iter().filter(|line| *line != "...") {
            assert_has(&printed, &site.fill(line));
        }
    }
}

async fn await_voters(site: &Site, reachable: usize) {
    for host in ["h1", "h3"] {
        site.await_voters(host, reachable).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_guide_installs_checks_and_uninstalls_a_cluster() {
    let Some(site) = Site::boot(&[Role::Spare; 4]).await else { return };
    let pristine = site.sh("h3", TRACES).await.ok();
    site.sh("h2", "docker rmi app:1.4").await.ok();
    for heading in ["Air gap", "Install three machines", "Add a node"] {
        follow(&site, heading).await;
    }
    site.until("h2", "barque doctor | grep 'reaches h1, h3, h4' && barque doctor").await;
    follow(&site, "Check a machine").await;
    site.sh("h3", "grep override_rc /etc/needrestart/conf.d/barque-install.conf").await.ok();
    only_choices_are_written(&site).await;
    // From the archive: once a Pod needs it, another node would supply a copy.
    site.until("h2", "docker image inspect app:1.4").await;
    start_pods(&site).await;
    site.hosts.assert_engine("h4", "pod=writer").await;
    repeating_is_harmless(&site).await;
    repeating_applies_a_name_and_a_zone(&site).await;
    a_blocked_tunnel_is_found(&site).await;
    quorum_is_kept_and_services_start_at_boot(&site).await;

    site.refused("h3", "echo n | barque reset", "nothing was changed").await;
    site.refused("h3", "barque reset", "--yes").await;
    site.until("h1", "barque cluster status | grep 'h3 *leader' || barque cluster transfer-leader h3").await;
    follow(&site, "Uninstall").await;
    assert_eq!(site.sh("h3", TRACES).await.ok(), pristine);
    assert_has(&site.sh("h3", "barque reset").await.ok(), "not installed");
    assert_has(&site.sh("h3", "barque install -s 10.0.0.2 TOKEN").await.ok(), "Voting masters: 3");
    a_node_keeps_its_volumes(&site).await;
}

async fn only_choices_are_written(site: &Site) {
    let master = site.config("h2", "/etc/barque/server.yaml").await;
    assert_eq!(master["podNetworks"], json!({"backend": "vxlan", "clusterCidrs": ["10.244.0.0/16"]}));
    assert_eq!(master["services"], json!({"clusterIpRange": "10.96.0.0/16"}));
    let node = site.config("h2", "/etc/barque-agent/agent.yaml").await;
    for default in
        [&master["timings"], &master["admission"], &node["maxPods"], &node["runtime"], &node["mountNamespaces"]]
    {
        assert_eq!(default, &Value::Null);
    }
}

/// A Pod on each node, and on `h4` one that writes to a volume when it is stopped.
async fn start_pods(site: &Site) {
    let spec = |volume: Value| {
        json!({"volumes": [volume], "containers": [{
            "name": "main", "image": docker::IMAGE, "volumeMounts": [{"name": "data", "mountPath": "/data"}],
            "command": ["sh", "-c", "trap 'echo flushed >/data/file; exit' TERM; sleep 9999 & wait"],
        }]})
    };
    let mut writer = spec(json!({"name": "data", "persistentVolumeClaim": {"claimName": "data"}}));
    writer["nodeSelector"] = json!({"kubernetes.io/hostname": "h4"});
    let list = json!({"apiVersion": "v1", "kind": "List", "items": [
        {"apiVersion": "apps/v1", "kind": "DaemonSet", "metadata": {"name": "all"}, "spec": {
            "selector": {"matchLabels": {"app": "all"}},
            "template": {"metadata": {"labels": {"app": "all"}},
                         "spec": spec(json!({"name": "data", "emptyDir": {"medium": "Memory"}}))}}},
        {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "data"},
         "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}}},
        {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "writer"}, "spec": writer},
    ]});
    site.sh("h1", &format!("{KUBECTL} create --validate=false -f - <<'END'\n{list}\nEND")).await.ok();
    site.until("h1", &format!("{KUBECTL} get pods | grep -c Running | grep 5")).await;
    site.until("h2", &format!("{KUBECTL} exec writer -- nslookup kubernetes.default.svc.cluster.local")).await;
}

async fn repeating_is_harmless(site: &Site) {
    let state = "systemctl show -p MainPID barque barque-agent; cksum /etc/barque*/*.yaml /etc/barque-agent/*.key";
    for (host, arguments) in [("h1", ""), ("h2", "-s 10.0.0.1 TOKEN"), ("h4", "")] {
        let before = site.sh(host, state).await.ok();
        let printed = site.sh(host, &format!("barque install {arguments}")).await.ok();
        assert_has(&printed, "is installed");
        assert!(!printed.contains("barque1."), "a rerun printed a token");
        assert_eq!(site.sh(host, state).await.ok(), before);
    }
    let containers = "docker ps -q --filter label=barque.io/namespace=default";
    let before = site.sh("h4", containers).await.ok();
    site.refused("h4", "systemctl stop barque-agent; barque doctor", "barque-agent.service is not running").await;
    site.sh("h4", "barque install").await.ok();
    assert_eq!(site.sh("h4", containers).await.ok(), before);

    site.refused("h2", "barque install --name other", "installed with --name \"h2\"").await;
    site.refused("h4", "barque install --role master", "pass a token").await;
    site.refused("h4", "barque install --external-address 10.0.0.3", "Set externalAddress").await;
    let foreign = format!("barque install -s 10.0.0.1 barque1.abcdef.{:032}.{:064}", 0, 0);
    site.refused("h2", &foreign, "another cluster").await;
    let again = "barque join-node TOKEN -s 10.0.0.1 --name h4 --address 10.0.0.4";
    site.refused("h4", again, "has already joined as node h4").await;
}

/// Keeps out flags that are ignored in silence, and a zone that needs a reset.
async fn repeating_applies_a_name_and_a_zone(site: &Site) {
    let master = "systemctl show -p MainPID barque";
    let before = site.sh("h1", master).await.ok();
    let printed = site.sh("h1", "barque install --tls-san api.test --gateway-api 2>&1").await.ok();
    assert_has(&printed, "did not apply --gateway-api");
    for name in ["localhost", "api.test"] {
        let flags = format!("--server https://127.0.0.1:6443 --tls-server-name {name}");
        site.until("h1", &format!("{KUBECTL} {flags} get --raw /readyz")).await;
    }
    assert_eq!(site.sh("h1", master).await.ok(), before);
    site.refused("h1", "barque install --wireguard", "wireguard.enabled=true").await;

    let containers = "docker ps -q --filter label=barque.io/namespace=default";
    for host in ["h2", "h4"] {
        let before = site.sh(host, containers).await.ok();
        site.sh(host, "barque install --zone east").await.ok();
        assert_eq!(site.sh(host, containers).await.ok(), before);
        site.until("h1", &format!("{KUBECTL} get nodes -l topology.kubernetes.io/zone=east | grep {host}")).await;
    }
    site.until("h1", "barque cluster status -o json | grep '\"zone\": *\"east\"'").await;
    site.sh("h1", &format!("{KUBECTL} label node h4 topology.kubernetes.io/zone=mine --overwrite")).await.ok();
    site.refused("h4", "barque install --zone west", "kubectl label node h4").await;
}

async fn a_blocked_tunnel_is_found(site: &Site) {
    site.sh("h4", "nft 'table inet wall { chain in { type filter hook input priority -9; udp dport 8472 drop; }; }'")
        .await
        .ok();
    let output = site.sh("h4", "barque doctor -o json").await;
    site.sh("h4", "nft delete table inet wall").await.ok();
    let report: Value = serde_json::from_str(&output.stdout).unwrap();
    let tunnel = report["findings"].as_array().unwrap().iter().find(|it| it["check"] == "tunnel").unwrap();
    assert_has(tunnel["remedy"].as_str().unwrap(), "allow UDP 8472");
    assert_has(&output.fails(), "tunnel");
}

async fn quorum_is_kept_and_services_start_at_boot(site: &Site) {
    site.power_off("h2");
    await_voters(site, 2).await;
    site.refused("h3", "barque reset --yes", "quorum").await;
    site.refused("h3", "barque install --zone west", "quorum").await;
    site.sh("h3", "systemctl is-active barque; systemctl is-active barque-agent").await.ok();
    site.power_on("h2");
    site.until("h2", "barque doctor").await;
    await_voters(site, 3).await;
}

async fn a_node_keeps_its_volumes(site: &Site) {
    site.sh("h4", "docker run -d --name foreign app:1.4 sleep 9999; echo mine >/var/lib/barque-agent/notes").await.ok();
    assert_has(&site.sh("h4", "echo yes | barque reset").await.ok(), "kubectl delete node h4");
    let left = "docker ps -a --format '{{.Names}}'; cat /var/lib/barque-agent/volumes/*/file";
    assert_eq!(site.sh("h4", left).await.ok(), "foreign\nflushed\n");
    site.sh("h4", "barque reset --yes --delete-volumes").await.ok();
    assert_eq!(site.sh("h4", "ls /var/lib/barque-agent").await.ok(), "notes\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn unfit_machines_are_refused_and_the_last_master_goes_last() {
    let Some(site) = Site::boot(&[Role::Master, Role::Spare]).await else { return };
    for (command, reason) in [
        ("doctor", "apt-get install docker.io"),
        ("install", "preflight checks failed (docker)"),
        ("install --role master --address 10.0.0.2", "is not an address of this machine"),
        ("init --address 10.0.0.2", "is not an address of this machine"),
        ("install --role master --name 'a b'", "cannot be this machine's name"),
        ("install --role master --tls-san bäd", "bäd"),
        ("install --role node", "pass a token"),
        ("install --role master --external-address 127.0.0.1", "that other machines can reach"),
        ("install --dial-out", "only with --role node"),
        ("install --server 10.0.0.2", "required"),
        ("install --server 10.0.0.2 x --pod-cidr 10.9.0.0/16", "cannot be used with"),
        ("doctor --role master --server 10.0.0.2", "cannot reach"),
    ] {
        site.refused("h1", &format!("barque {command}"), reason).await;
    }
    assert_eq!(site.sh("h1", "find /etc/barque /var/lib/barque /etc/systemd/system -type f").await.ok(), "");
    // Scripts may prepare the files of another machine.
    assert_has(
        &site.sh("h1", "barque init --address 10.0.0.2 --dir etc --data-dir data 2>&1").await.ok(),
        "WARN  address",
    );

    site.sh("h1", "barque install --role master --disable ingress --pod-cidr 10.9.0.0/16 --zone a").await.ok();
    site.refused("h1", "barque join-node TOKEN -s 10.0.0.1 --name h1 --address 10.0.0.1", "failed (docker)").await;
    site.refused("h1", "barque install --logs-listen 0.0.0.0:6443", "TCP 6443 is in use").await;
    let firewalld =
        "nft 'table inet firewalld { chain filter_FORWARD { type filter hook forward priority 10; reject; }; }'";
    site.refused("h2", &format!("{firewalld}; barque install -s 10.0.0.1 TOKEN --role node"), "failed (firewall)")
        .await;
    site.sh("h2", "nft delete table inet firewalld; test ! -e /etc/barque-agent/agent.yaml").await.ok();
    site.sh("h2", "barque install -s 10.0.0.1 TOKEN --role node; ip address | grep 'inet 10\\.9\\.'").await.ok();

    site.refused("h1", "barque reset --yes", "this is the last master").await;
    site.refused("h2", "barque reset --yes --kubeconfig etc/kubeconfig", "another cluster").await;
    site.sh("h2", "barque reset --yes --kubeconfig h1/etc/barque/kubeconfig").await.ok();
    site.sh("h1", "barque reset --yes --force --dir etc; test ! -e data; systemctl is-active barque").await.ok();
    let keys = site.sh("h1", "cksum </etc/barque/pki/encryption.keys").await.ok();
    site.until("h1", "barque cluster backup now").await;
    assert_has(&site.sh("h1", "barque reset --yes").await.ok(), "DESTROY THE CLUSTER");
    site.sh("h1", "ls /var/lib/barque/backups/*.backup; rm -r /var/lib/barque/backups").await.ok();
    assert_eq!(
        site.sh("h1", "find /etc/barque /var/lib/barque -mindepth 1").await.ok(),
        "/etc/barque/saved-1-encryption.keys\n"
    );
    assert_eq!(site.sh("h1", "cksum </etc/barque/saved-1-encryption.keys").await.ok(), keys);
}

/// The first machine, which holds the virtual IP, dies with a StatefulSet's Pod. `h4` takes its name.
#[tokio::test(flavor = "multi_thread")]
async fn a_dead_machine_is_replaced_and_cannot_return() {
    let Some(site) = Site::boot(&[Role::Spare; 4]).await else { return };
    let [a, b, c, _] = site.hosts.ipv4("h1").octets();
    let vip = format!("{a}.{b}.{c}.200");
    site.install_three(&format!("--vip {vip}"), "").await;
    let labels = json!({"app": "db"});
    let set = json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "db"}, "spec": {
        "selector": {"matchLabels": labels},
        "template": {"metadata": {"labels": labels}, "spec": {
            "nodeSelector": {"kubernetes.io/hostname": "h1"},
            "containers": [{"name": "main", "image": docker::IMAGE, "command": ["sleep", "9999"]}]}}}});
    site.until("h2", &format!("echo '{set}' | {KUBECTL} apply --validate=false -f -")).await;
    let runs = "docker ps -q --filter label=barque.io/namespace=default | grep .";
    site.until("h1", runs).await;

    site.power_off("h1");

    site.until("h2", &format!("{KUBECTL} get node h1 | grep NotReady")).await;
    site.until("h2", "barque cluster token create --replace h1 --yes >token").await;
    // An election asks for another try.
    let install = format!("barque install --server {vip} $(cat token) --name h1 --replace h1");
    site.sh("h4", &format!("until {install}; do sleep 0.5; done")).await.ok();
    site.until("h4", runs).await;
    site.until("h2", "barque cluster status | grep '3 of 3 voters'").await;
    site.until("h4", &format!("grep -F {vip} /var/lib/barque/settings/copy.json")).await;

    site.power_on("h1");
    site.until("h1", "journalctl --unit=barque-agent -p warning | grep -i revoked").await;
    logs_have_priorities(&site, "h1").await;
    site.until("h1", &format!("! {runs} && ! ip address | grep ' {vip}/'")).await;
    site.until("h2", &format!("{KUBECTL} get node h1 -o wide | grep ' Ready .* 10.0.0.4 '")).await;
    journals_outlive_power_cuts(&site, "h1", "h2").await;
}

/// Keeps out a game day or soak that finds a violation, and has no log of it.
async fn journals_outlive_power_cuts(site: &Site, host: &str, reader: &str) {
    site.power_off(host);
    let kept = tempfile::tempdir().unwrap();
    site.keep_journals(reader, kept.path()).await.unwrap();
    let log = std::fs::read_to_string(kept.path().join(format!("{host}.log"))).unwrap();
    assert!(log.contains("master started"), "{log}");
}

/// Keeps out warnings and fatal errors that `journalctl -p warning` does not show.
async fn logs_have_priorities(site: &Site, host: &str) {
    let journal = "journalctl --unit='barque*' --output=cat";
    site.until(host, &format!("{journal} -p warning..warning | grep '^[0-9][^ ]*  WARN '")).await;
    site.sh(host, &format!("! {journal} -p warning | grep '^[^ ]*  INFO '")).await.ok();
    site.sh(host, &format!("! {journal} -p info..info | grep -E '^[^ ]* +(WARN|ERROR) '")).await.ok();
    let unit = r"[Service]\nExecStart=%s server --config /absent.yaml\n";
    let start = "systemctl daemon-reload && systemctl start fatal";
    site.sh(host, &format!("printf '{unit}' $(command -v barque) >/run/systemd/system/fatal.service && {start}"))
        .await
        .ok();
    site.until(host, "journalctl -p err --output=cat | grep '^barque: .*absent.yaml'").await;
}
