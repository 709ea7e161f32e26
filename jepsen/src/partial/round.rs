//! One partial fault, a loss on top of it that Barque says it survives, and the repair.

use std::time::Duration;

use barque_chaos::observer::{History, Observer, SUFFERING_LIMIT};
use barque_chaos::{Fault, inject};
use barque_tests::Client;
use tokio::task::block_in_place;
use tokio::time::sleep;

use super::cluster::{Cluster, PAUSE, PODS, REPLICAS, ready_pods};
use super::plan::{Partial, worst_zone};
use crate::failure::Harness;
use crate::observed::{self, HOLD, STATUS_TIMEOUT, VERDICT_TIMEOUT, get, seconds};

struct Round<'a> {
    cluster: &'a Cluster,
    observer: &'a Observer,
    fault: Partial,
    victims: Vec<&'a str>,
    /// Of a master that is no victim.
    client: Client,
}

/// Plays a round on a healthy cluster, and prints its figures.
pub async fn play(cluster: &Cluster, observer: &Observer, fault: Partial, hits_leader: bool) -> Harness<()> {
    if !observer.until(VERDICT_TIMEOUT, History::has_begun).await {
        return Err("the observer is not served before the fault".into());
    }
    let (leader, mut masters) = (cluster.hosts.leader().await, cluster.masters.to_vec());
    masters.sort_by_key(|host| (*host == leader) != hits_leader);
    let client = cluster.hosts.client(masters[masters.len() - 1]);
    let (node, pod) = ready_pods(&client).await?.pop().ok_or("no Pod is ready")?;
    let round = Round { cluster, observer, fault, victims: fault.victims(&masters, &node), client };
    println!("{fault:?} on {}, while {leader} leads", round.victims.join(" and "));

    let since = observer.history().now();
    let injected = block_in_place(|| inject(&cluster.hosts, fault.fault(), &round.victims))?;
    // A running container outlives these faults. They show when its node would be the best for a new one.
    if fault.hits_node() && (fault.hits_disk() || fault == Partial::DockerHung) {
        let response = round.client.delete(&format!("{PODS}/{pod}")).await?;
        if !response.status.is_success() {
            return Err(response.text().into());
        }
    }
    let strength = seconds(round.hold(since).await);
    let named = seconds(observer.history().named_after(since, &round.victims));
    println!("  named {named}, {}, full strength {strength}", observed::impact(observer, since));

    if let Some((claim, lost, outage_limit)) = round.prediction().await {
        let lost: Vec<&str> = lost.iter().map(String::as_str).collect();
        let loss = block_in_place(|| inject(&cluster.hosts, Fault::PowerOff, &lost))?;
        let claim = format!("\"{claim}\" without {}", lost.join(" and "));
        println!("  {}", observed::test_prediction(observer, &claim, Some(outage_limit)).await);
        block_in_place(|| loss.heal(&cluster.hosts))?;
    } else {
        println!("  no prediction to test");
    }
    Ok(block_in_place(|| injected.heal(&cluster.hosts))?)
}

impl Round<'_> {
    /// Waits until there is no more to learn. Returns how long it took until all replicas were ready on healthy nodes.
    async fn hold(&self, since: Duration) -> Option<Duration> {
        let mut strength: Option<Duration> = None;
        loop {
            if strength.is_none()
                && let Ok(pods) = ready_pods(&self.client).await
                && pods.iter().filter(|(node, _)| !self.victims.contains(&node.as_str())).count() >= REPLICAS
            {
                strength = self.observer.history().now().checked_sub(since);
            }
            let seen = self.observer.history();
            let is_handled = strength.is_some() && seen.named_after(since, &self.victims).is_some();
            let is_over = seen.is_well(since) && (is_handled || seen.now() > since + HOLD);
            if is_over || !seen.check().is_empty() || seen.now() > since + VERDICT_TIMEOUT {
                return strength;
            }
            sleep(PAUSE).await;
        }
    }

    /// What Barque says now, the hosts whose loss tests that, and how long the application may then be down.
    async fn prediction(&self) -> Option<(String, Vec<String>, Duration)> {
        if !self.fault.hits_node() {
            let clients: Vec<Client> =
                self.cluster.masters.iter().map(|host| self.cluster.hosts.client(host)).collect();
            let status = observed::most_optimistic_status(&clients).await?;
            let lost: Vec<String> =
                observed::worst_voters(&status, &self.victims).into_iter().map(str::to_owned).collect();
            if !lost.is_empty() {
                return Some((format!("{} more can fail", lost.len()), lost, SUFFERING_LIMIT));
            }
        }
        let report = get(&self.client, "/barque/v1/cluster/survive", STATUS_TIMEOUT).await?;
        // Each host is a zone. The loss of a victim would only end the fault.
        let spared: Vec<String> = self.victims.iter().map(|host| host.replace('h', "zone-")).collect();
        let (zone, outage_limit) = worst_zone(&report, self.fault, &spared)?;
        Some((format!("survives the loss of {zone}"), vec![zone.replace("zone-", "h")], outage_limit))
    }
}
