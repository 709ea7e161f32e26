//! `barque cluster timeline` across a leader change and a loss of the quorum.

use std::collections::BTreeSet;

use barque_tests::{Cluster, Options, process, wait};
use serde_json::{Value, json};
use tokio::process::Command;

/// Standard output, and then standard error.
pub async fn barque(cluster: &Cluster, arguments: &str) -> Result<(String, String), String> {
    let mut command = Command::new(process::barque());
    command.current_dir(cluster.scratch()).args(arguments.split_whitespace());
    command.env("KUBECONFIG", cluster.kubeconfig()).env("XDG_CACHE_HOME", cluster.scratch());
    let output = process::run(command, b"", wait::DEADLINE).await?;
    let [out, err] = [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap());
    if output.status.success() { Ok((out, err)) } else { Err(err) }
}

pub async fn await_entry(cluster: &Cluster, text: &str) -> String {
    wait::eventually_by_command(text, || async {
        let (shown, _) = barque(cluster, "cluster timeline").await?;
        if shown.contains(text) { Ok(shown) } else { Err(shown) }
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn entries_are_recorded_once_and_can_be_read_without_a_quorum() {
    let cluster = Cluster::start(Options::default()).await;
    await_entry(&cluster, "the timeline begins").await;
    let manifest = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "shop"}});
    std::fs::write(cluster.scratch().join("shop.json"), manifest.to_string()).unwrap();
    barque(&cluster, "apply -f shop.json").await.unwrap();
    await_entry(&cluster, "default/shop revision 1: applied by").await;

    let next = cluster.follower().await;
    let transfer = format!("cluster transfer-leader {}", next.name);
    wait::eventually_by_command("leadership is transferred", || barque(&cluster, &transfer)).await;
    await_entry(&cluster, &format!("{} leads in term", next.name)).await;
    barque(&cluster, "cluster config set failover.terminationDelayMs=1500").await.unwrap();
    let shown = await_entry(&cluster, "changed failover.terminationDelayMs\n").await;
    for once in ["the timeline begins", "applied by", "changed failover.terminationDelayMs\n"] {
        assert_eq!(shown.matches(once).count(), 1, "{shown}");
    }

    let (releases, _) = barque(&cluster, "cluster timeline --kind release --since 7d -o json").await.unwrap();
    let releases: Value = serde_json::from_str(&releases).unwrap();
    let entries = releases["entries"].as_array().unwrap();
    assert!(!entries.is_empty() && entries.iter().all(|entry| entry["kind"] == "release"), "{releases}");
    for filter in ["--until 1h", "--kind release --severity warning"] {
        assert_eq!(barque(&cluster, &format!("cluster timeline {filter}")).await.unwrap().0, "No entries match.\n");
    }
    assert_eq!(cluster.client().get("/barque/v1/cluster/timeline?since=yesterday").await.unwrap().status, 400);

    for master in cluster.masters().iter().filter(|master| master.name != next.name) {
        cluster.kill(master).await;
    }
    let at_survivor = format!("cluster timeline --server {}", next.url.as_ref().unwrap());
    wait::eventually_by_command("the survivor lists its entries, and warns", || async {
        let (shown, warnings) = barque(&cluster, &at_survivor).await?;
        if shown.contains("applied by") && warnings.contains("no quorum") { Ok(()) } else { Err(shown + &warnings) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_regains_its_quorum_reports_no_second_election() {
    let cluster = Cluster::start(Options::default()).await;
    cluster.namespace("before").await;
    let leader = cluster.leader().await;
    let client = cluster.client_of(&leader);
    let followers = cluster.masters().into_iter().filter(|master| master.name != leader.name);
    let paused: Vec<_> = followers.map(|master| (master.hang(), master)).collect();
    wait::eventually("the leader stops its controllers", || async {
        let log = std::fs::read_to_string(leader.data_dir.join("output.log")).unwrap();
        let is_stopped = log.rfind("controllers stopped") > log.rfind("starting controllers");
        if is_stopped { Ok(()) } else { Err(log) }
    })
    .await;
    for (pause, master) in paused {
        pause.heal(&master).unwrap();
    }
    cluster.namespace("after").await;

    let elections = wait::eventually("an election is listed", || async {
        let path = "/api/v1/namespaces/kube-system/events?fieldSelector=reason%3DLeaderElection";
        let response = client.get(path).await.map_err(|error| error.to_string())?;
        response.json()["items"].as_array().filter(|items| !items.is_empty()).cloned().ok_or_else(|| response.text())
    })
    .await;
    let mut terms = BTreeSet::new();
    for event in &elections {
        let term = event["message"].as_str().unwrap().split([',', ';']).next().unwrap();
        assert!(terms.insert(term) && event["count"] == 1, "{elections:#?}");
    }
}
