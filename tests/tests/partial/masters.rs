//! Masters that respond, but have lost their disk or their peers.

use barque_chaos::Program::Master;
use barque_chaos::{Fault, inject};
use barque_tests::hosts::{Daemon, Hosts, Plan, Role};
use barque_tests::wait::DEADLINE;
use barque_tests::{Watch, eventually};
use serde_json::{Value, json};
use tokio::time::{Instant, timeout};

use super::{STATUS, has_problem, until};

const MASTERS: [&str; 3] = ["h1", "h2", "h3"];
const MAPS: &str = "/api/v1/namespaces/default/configmaps";
/// Those that this test writes.
const OWN_MAPS: &str = "/api/v1/namespaces/default/configmaps?labelSelector=partial";
const SETTINGS: &str = "/barque/v1/cluster/config";

/// Keeps out: "1 more can fail" when none can, a restart that costs the quorum, and watches that stay open and silent.
#[tokio::test(flavor = "multi_thread")]
async fn an_unfit_master_is_named_and_sends_its_clients_elsewhere() {
    let Some(hosts) = Hosts::launch(Plan { data_disks: true, ..Plan::new(&[Role::Master; 3]) }).await else { return };
    hung_follower(&hosts).await;
    hung_leader(&hosts).await;
    cut_link(&hosts).await;
    no_peers(&hosts).await;
    elections(&hosts).await;

    let [leader, victim, _] = healthy(&hosts).await;
    let _full = inject(&hosts, Fault::FullDisk(Master), &[victim]).unwrap();
    until(&hosts.client(leader), STATUS, "a full disk is named", |it| has_problem(it, &[victim, "disk", "full"])).await;
}

async fn hung_follower(hosts: &Hosts) {
    let [leader, victim, other] = healthy(hosts).await;
    let client = hosts.client(leader);
    let hung = inject(hosts, Fault::HungDisk(Master), &[victim]).unwrap();
    let is_named = |status: &Value| status["tolerates"] == 0 && has_problem(status, &[victim, "unfit", "disk"]);
    until(&client, STATUS, "a follower's hung disk is named", is_named).await;
    unready(hosts, victim).await;

    let server = hosts.url(leader);
    let set = ["cluster", "config", "set", "failover.terminationDelayMs=1500", "--no-wait", "--server", &server];
    hosts.barque(leader, &set).await.ok();
    let progress = |settings: &Value| settings["masters"].as_array().unwrap().clone();
    let waits = |it: &Value| it["name"] == other && it["waiting"].as_str().is_some_and(|why| why.contains(victim));
    let before = until(&client, SETTINGS, "the restart is refused", |it| progress(it).iter().any(waits)).await;
    let restarted = || MASTERS.map(|host| hosts.log(host, Daemon::Master).contains("restarting to apply"));
    assert_eq!(restarted(), [false; 3]);

    hung.heal(hosts).unwrap();
    let old = progress(&before).iter().filter_map(|master| master["version"].as_u64()).max();
    let is_applied = |settings: &Value| progress(settings).iter().all(|master| master["version"].as_u64() > old);
    until(&client, SETTINGS, "all masters have the setting", is_applied).await;
    assert_eq!(restarted(), [true; 3]);
}

async fn hung_leader(hosts: &Hosts) {
    let [leader, other, _] = healthy(hosts).await;
    let hung = inject(hosts, Fault::HungDisk(Master), &[leader]).unwrap();
    let has_moved = |status: &Value| status["leader"].is_string() && status["leader"] != leader;
    until(&hosts.client(other), STATUS, "leadership leaves a hung disk", has_moved).await;
    write(hosts, other, "hung-leader").await;
    hung.heal(hosts).unwrap();
}

async fn cut_link(hosts: &Hosts) {
    let [leader, one, other] = healthy(hosts).await;
    let cut = inject(hosts, Fault::CutLink, &[one, other]).unwrap();
    let is_named = |status: &Value| status["tolerates"] == 0 && has_problem(status, &["link", one, other]);
    until(&hosts.client(leader), STATUS, "a cut link is named", is_named).await;
    cut.heal(hosts).unwrap();
}

async fn no_peers(hosts: &Hosts) {
    let [leader, victim, other] = healthy(hosts).await;
    let mut open = watch(hosts, victim).await;
    write(hosts, leader, "before").await;
    let seen = open.until(DEADLINE, |event| event.name() == "before").await.pop().unwrap().revision();

    let (cut, began) = (inject(hosts, Fault::NoPeers, &[victim]).unwrap(), Instant::now());
    let missed = ["missed-1", "missed-2"];
    for name in missed {
        write(hosts, leader, name).await;
    }
    let end = timeout(DEADLINE, open.next()).await.expect("the watch ends");
    assert!(matches!(end, Ok(None)), "{end:?}");
    let mut resumed = hosts.client(other).watch(&format!("{OWN_MAPS}&resourceVersion={seen}")).await.unwrap();
    for name in missed {
        assert_eq!(resumed.expect(DEADLINE).await.name(), name);
    }
    eprintln!("a watch has resumed elsewhere: {:.1?}", began.elapsed());

    unready(hosts, victim).await;
    let stale = hosts.client(victim).get(&format!("{OWN_MAPS}&resourceVersion=0")).await.unwrap().expect(200).text();
    assert!(stale.contains("before") && !stale.contains("missed"), "{stale}");
    cut.heal(hosts).unwrap();
}

async fn elections(hosts: &Hosts) {
    let [first, second, third] = healthy(hosts).await;
    let mut watches = [watch(hosts, first).await, watch(hosts, third).await];
    eventually("leadership is transferred", || async {
        let leader = hosts.lead_from(second).await;
        if leader == second { Ok(()) } else { Err(leader) }
    })
    .await;
    hosts.kill(second, Daemon::Master).await;
    write(hosts, first, "elected").await;
    hosts.start(second, Daemon::Master);
    healthy(hosts).await;
    write(hosts, first, "returned").await;
    for open in &mut watches {
        open.until(DEADLINE, |event| event.name() == "returned").await;
    }
}

/// Waits until any master can fail, and returns them with the leader first.
async fn healthy(hosts: &Hosts) -> [&'static str; 3] {
    for host in MASTERS {
        hosts.master_ready(host).await;
    }
    let is_whole = |status: &Value| status["tolerates"] == 1 && status["leader"].is_string();
    let status = until(&hosts.client("h1"), STATUS, "1 more can fail", is_whole).await;
    let mut masters = MASTERS;
    masters.sort_by_key(|host| status["leader"] != *host);
    masters
}

async fn unready(hosts: &Hosts, host: &str) {
    let client = hosts.client(host);
    eventually("/readyz fails", || async {
        let response = client.get("/readyz").await.map_err(|error| error.to_string())?;
        if response.status.is_server_error() { Ok(()) } else { Err(response.text()) }
    })
    .await;
}

/// A master that has just become fit may still refuse it.
async fn watch(hosts: &Hosts, host: &str) -> Watch {
    let client = hosts.client(host);
    eventually("a watch begins", || client.watch(OWN_MAPS)).await
}

async fn write(hosts: &Hosts, host: &str, name: &str) {
    let client = hosts.client(host);
    let map =
        json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name, "labels": {"partial": "yes"}}});
    eventually("a write succeeds", || async {
        let response = client.post(MAPS, &map).await.map_err(|error| error.to_string())?;
        if matches!(response.status.as_u16(), 201 | 409) { Ok(()) } else { Err(response.text()) }
    })
    .await;
}
