//! The faults of one round, a loss on top of them that Barque says it survives, and the repair.

use std::time::Duration;

use barque_chaos::history::Violation;
use barque_chaos::observer::{History, Observer, SUFFERING_LIMIT};
use barque_chaos::{Fault, Injected, Program, inject};
use barque_tests::Client;
use barque_tests::wait::poll;
use tokio::task::block_in_place;
use tokio::time::sleep;

use super::cluster::{Cluster, PAUSE, PODS, REPLICAS, ready_pods};
use super::faults::{Faults, Slowdown};
use super::plan::{Partial, worst_zone};
use super::slow_sync;
use crate::failure::{Harness, violation};
use crate::observed::{self, HOLD, STATUS_TIMEOUT, VERDICT_TIMEOUT, get, seconds};

struct Round<'a> {
    cluster: &'a Cluster,
    observer: &'a Observer,
    faults: Faults,
    /// Of each fault that hits single machines.
    victims: Vec<Vec<&'a str>>,
    /// Of a master that is no victim.
    client: Client,
}

/// Plays a round on a healthy cluster, and prints its figures. Returns the violations that the observer cannot know of.
pub async fn play(
    cluster: &Cluster,
    observer: &Observer,
    faults: Faults,
    hits_leader: bool,
    sync_ms: u64,
) -> Harness<Vec<Violation>> {
    if !observer.until(VERDICT_TIMEOUT, History::has_begun).await {
        return Err("the observer is not served before the fault".into());
    }
    let (leader, mut masters) = (cluster.hosts.leader().await, cluster.masters.to_vec());
    masters.sort_by_key(|host| (*host == leader) != hits_leader);
    let client = cluster.hosts.client(masters[masters.len() - 1]);
    let (node, pod) = ready_pods(&client).await?.pop().ok_or("no Pod is ready")?;
    let victims = faults.partial().map(|fault| fault.victims(&masters, &node)).collect();
    let round = Round { cluster, observer, faults, victims, client };
    let term = round.term().await.ok_or("the status cannot be fetched before the fault")?;

    let since = observer.history().now();
    if faults.slowdown.is_some() {
        println!("{faults}, while {leader} leads");
    }
    let throttle = round.slow_down(sync_ms)?;
    let mut injected = Vec::new();
    for (fault, victims) in faults.partial().zip(&round.victims) {
        println!("{fault:?} on {}, while {leader} leads", victims.join(" and "));
        injected.push(block_in_place(|| inject(&cluster.hosts, fault.fault(), victims))?);
    }
    // A running container outlives these faults. They show when its node would be the best for a new one.
    if faults.node.is_some_and(|fault| fault.hits_disk() || fault == Partial::DockerHung) {
        let response = round.client.delete(&format!("{PODS}/{pod}")).await?;
        if !response.status.is_success() {
            return Err(response.text().into());
        }
    }
    let strength = seconds(round.hold(since).await);
    let named = seconds(round.named_after(&observer.history(), since));
    println!("  named {named}, {}, full strength {strength}", observed::impact(observer, since));

    let violations = round.check_slow_is_not_down(since, term).await;
    // The limits of a prediction are for machines of normal speed.
    if let Some(throttle) = throttle {
        block_in_place(|| throttle.heal(&cluster.hosts))?;
    } else if faults.slowdown == Some(Slowdown::Syncs) {
        slow_sync::set_delay(&cluster.hosts, 0)?;
    }

    let prediction = poll(SUFFERING_LIMIT, PAUSE, || async { round.prediction().await.ok_or(()) }).await;
    if let Ok((claim, lost, outage_limit)) = prediction {
        let lost: Vec<&str> = lost.iter().map(String::as_str).collect();
        let loss = block_in_place(|| inject(&cluster.hosts, Fault::PowerOff, &lost))?;
        let claim = format!("\"{claim}\" without {}", lost.join(" and "));
        println!("  {}", observed::test_prediction(observer, &claim, Some(outage_limit)).await);
        block_in_place(|| loss.heal(&cluster.hosts))?;
    } else {
        println!("  no prediction to test");
    }
    block_in_place(|| injected.into_iter().try_for_each(|fault| fault.heal(&cluster.hosts)))?;
    Ok(violations)
}

impl Round<'_> {
    /// Begins the fault of all machines, if there is one. Returns the throttling of their CPUs.
    fn slow_down(&self, sync_ms: u64) -> Harness<Option<Injected>> {
        let hosts = &self.cluster.hosts;
        match self.faults.slowdown {
            Some(Slowdown::Syncs) => {
                slow_sync::check_loaded(hosts)?;
                slow_sync::set_delay(hosts, sync_ms)?;
                Ok(None)
            }
            Some(Slowdown::Cpu) => {
                let all: Vec<&str> = hosts.bed().names().collect();
                Ok(Some(inject(hosts, Fault::Throttle(Program::Barque), &all)?))
            }
            None => Ok(None),
        }
    }

    async fn term(&self) -> Option<u64> {
        get(&self.client, "/barque/v1/cluster", STATUS_TIMEOUT).await?["term"].as_u64()
    }

    /// While all masters are equally slow, the leader must stay and reads must succeed, whatever the status says.
    async fn check_slow_is_not_down(&self, since: Duration, term: u64) -> Vec<Violation> {
        let mut found = Vec::new();
        if self.faults.slowdown.is_none() || self.faults.master.is_some() {
            return found;
        }
        match self.term().await {
            Some(now) if now == term => {}
            Some(now) => found.push(violation("needless-election", format!("the term rose from {term} to {now}"))),
            None => found.push(violation("failed-reads", "the status cannot be fetched".to_owned())),
        }
        let failed = self.observer.history().failed_reads(since);
        if failed > 0 {
            found.push(violation("failed-reads", format!("{failed} reads failed while the masters were only slow")));
        }
        found
    }

    /// How long it took until the status had named a victim of each fault that hits single machines.
    fn named_after(&self, seen: &History, since: Duration) -> Option<Duration> {
        let times: Option<Vec<Duration>> = self.victims.iter().map(|names| seen.named_after(since, names)).collect();
        times?.into_iter().max()
    }

    /// Waits until there is no more to learn. Returns how long it took until all replicas were ready on healthy nodes.
    async fn hold(&self, since: Duration) -> Option<Duration> {
        let victims: Vec<&str> = self.victims.concat();
        let mut strength: Option<Duration> = None;
        loop {
            if strength.is_none()
                && let Ok(pods) = ready_pods(&self.client).await
                && pods.iter().filter(|(node, _)| !victims.contains(&node.as_str())).count() >= REPLICAS
            {
                strength = self.observer.history().now().checked_sub(since);
            }
            let seen = self.observer.history();
            let is_handled = strength.is_some() && self.named_after(&seen, since).is_some();
            let has_held = seen.now() > since + HOLD;
            // Writes stay late for as long as a slowdown lasts.
            let is_over = if self.faults.slowdown.is_some() {
                has_held && strength.is_some()
            } else {
                seen.is_well(since) && (is_handled || has_held)
            };
            if is_over || !seen.check().is_empty() || seen.now() > since + VERDICT_TIMEOUT {
                return strength;
            }
            sleep(PAUSE).await;
        }
    }

    /// What Barque says now, the hosts whose loss tests that, and how long the application may then be down.
    async fn prediction(&self) -> Option<(String, Vec<String>, Duration)> {
        let victims: Vec<&str> = self.victims.concat();
        if self.faults.master.is_some() || self.faults.node.is_none() {
            let clients: Vec<Client> =
                self.cluster.masters.iter().map(|host| self.cluster.hosts.client(host)).collect();
            let status = observed::most_optimistic_status(&clients).await?;
            let lost: Vec<String> = observed::worst_voters(&status, &victims).into_iter().map(str::to_owned).collect();
            if !lost.is_empty() {
                return Some((format!("{} more can fail", lost.len()), lost, SUFFERING_LIMIT));
            }
        }
        let report = get(&self.client, "/barque/v1/cluster/survive", STATUS_TIMEOUT).await?;
        // Each host is a zone. The loss of a victim would only end the fault.
        let spared: Vec<String> = victims.iter().map(|host| host.replace('h', "zone-")).collect();
        let (zone, outage_limit) = worst_zone(&report, self.faults.node.is_some(), &spared)?;
        Some((format!("survives the loss of {zone}"), vec![zone.replace("zone-", "h")], outage_limit))
    }
}
