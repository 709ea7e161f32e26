//! Machines return after their addresses have changed, by the commands of docs/operate/maintenance.md.

use barque_tests::docker;
use barque_tests::hosts::Role;
use serde_json::json;

use barque_tests::site::{KUBECTL, Site, assert_has};

const CONTAINERS: &str = "docker ps -q --filter label=barque.io/namespace=default";
/// What a refused or repeated command must not change.
const STATE: &str =
    "systemctl show -p MainPID barque barque-agent; cksum /etc/barque*/*.yaml /etc/barque/pki/master.crt";

/// Gives a host another address of its subnet, and returns that.
async fn renumber(site: &Site, host: &str, last: u8) -> String {
    let [a, b, c, _] = site.hosts.ipv4(host).octets();
    let address = format!("{a}.{b}.{c}.{last}");
    let script = format!(
        "gateway=$(ip -4 route show default | cut -d' ' -f3)
         ip -4 address flush dev eth0; ip address add {address}/24 dev eth0; ip route replace default via $gateway"
    );
    site.sh(host, &script).await.ok();
    address
}

/// Repeats `barque install` while an election or a master's restart makes it fail.
async fn install(site: &Site, host: &str, flags: &str) {
    site.sh(host, &format!("until barque install {flags}; do sleep 0.5; done")).await.ok();
}

async fn serves_at(site: &Site, host: &str, address: &str) {
    site.until("h1", &format!("barque cluster status -o json | grep -F '\"{address}:6444\"'")).await;
    site.until("h1", &format!("{KUBECTL} get node {host} -o wide | grep ' Ready .* {address} '")).await;
    // With the host's own kubeconfig, so through its own master and against its certificate.
    site.until(host, &format!("{KUBECTL} logs moved | grep -x started")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn one_machine_and_then_all_return_at_new_addresses() {
    let Some(site) = Site::boot(&[Role::Spare; 3]).await else { return };
    site.install_three("", "").await;
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "moved"}, "spec": {
        "nodeName": "h3", "tolerations": [{"operator": "Exists"}],
        "containers": [{"name": "main", "image": docker::IMAGE, "command": ["sh", "-c", "echo started; sleep 9999"]}]}});
    site.until("h1", &format!("echo '{pod}' | {KUBECTL} apply --validate=false -f -")).await;
    site.until("h1", &format!("{KUBECTL} logs moved | grep -x started")).await;
    let containers = site.sh("h3", CONTAINERS).await.ok();

    site.step("wrong addresses are refused");
    site.sh("h3", "echo '# mine' >>/etc/barque/server.yaml").await.ok();
    let before = site.sh("h3", STATE).await.ok();
    let new = renumber(&site, "h3", 203).await;
    site.await_voters("h1", 2).await;
    site.refused("h3", "barque install --address 10.0.0.1", "is the address of h1").await;
    site.refused("h3", "barque install --address 203.0.113.9", "is not an address of this machine").await;
    assert_eq!(site.sh("h3", STATE).await.ok(), before);

    site.step("one command brings h3 back");
    site.sh("h3", &format!("barque install --address {new}")).await.ok();
    site.await_voters("h1", 3).await;
    serves_at(&site, "h3", &new).await;
    assert_has(&site.sh("h3", "cat /etc/barque/server.yaml").await.ok(), "# mine");
    site.until("h1", &format!("grep -F {new}:6444 /var/lib/barque-agent/masters.json")).await;
    let before = site.sh("h3", STATE).await.ok();
    site.sh("h3", &format!("barque install --address {new}")).await.ok();
    assert_eq!(site.sh("h3", STATE).await.ok(), before);

    site.step("all addresses change");
    let mut all = Vec::new();
    for (host, last) in [("h1", 211), ("h2", 212), ("h3", 213)] {
        all.push((host, renumber(&site, host, last).await));
    }
    let first = &all[0].1;
    // The first waits for a quorum.
    let first_flags = format!("--address {first}");
    let others = async {
        for (host, address) in &all[1..] {
            install(&site, host, &format!("--address {address} --server {first}")).await;
        }
    };
    tokio::join!(install(&site, "h1", &first_flags), others);
    site.await_voters("h1", 3).await;
    for (host, address) in &all {
        serves_at(&site, host, address).await;
    }
    assert_eq!(site.sh("h3", CONTAINERS).await.ok(), containers);
}
