//! Links as real networks have them: firewalls that work in one direction, and thin uplinks.
//! A majority can always call each other, so availability is judged while the fault lasts.

use std::time::Duration;

use barque_chaos::{Fault, inject};
use barque_tests::Client;
use http::Method;
use tokio::time::{Instant, sleep};

use super::degraded::{MAX_GAP, longest_gap};
use super::operators::MEMBERS;
use super::{Begun, Nemesis};
use crate::cluster::Cluster;
use crate::failure::{Harness, violation};
use crate::scenario::Scenario;
use crate::workload::large::{SECRETS, secret};
use crate::workload::{Answer, Run, until};

/// Longest time without service on a master outside the firewall: 5 s, and slack for a busy machine.
const MAX_FIREWALL_GAP: Duration = Duration::from_secs(8);
/// For leadership to come to rest, or to show that it rests.
const REST: Duration = Duration::from_secs(5);
const LARGE_WRITES: usize = 3;
const LARGE_BYTES: usize = 900_000;
/// A large object needs 0.7 s for each copy that a master sends.
const LARGE_WRITE_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a master that cannot call the leader gets to catch up and be promoted.
const JOIN_TIME: Duration = Duration::from_secs(15);
/// For changes of the membership while all links work.
const MEMBERSHIP_TIMEOUT: Duration = Duration::from_secs(40);
const POLL: Duration = Duration::from_millis(200);

/// Whether a master says that a member votes.
async fn is_voter(run: &Run, client: &Client, name: &str) -> bool {
    let Answer::Done(page) = run.call(client, Method::GET, "/barque/v1/leadership", None).await else { return false };
    page["masters"].as_array().into_iter().flatten().any(|master| master["name"] == name && master["voter"] == true)
}

async fn remove_member(run: &Run, client: &Client, name: &str) -> Harness<()> {
    let path = format!("{MEMBERS}/{name}");
    let attempt = || async {
        match run.call(client, Method::DELETE, &path, None).await {
            Answer::Done(_) | Answer::Absent => Ok(()),
            other => Err(format!("{name} cannot be removed: {other:?}")),
        }
    };
    Ok(until(MEMBERSHIP_TIMEOUT, attempt).await?)
}

impl Nemesis {
    /// Runs [`Scenario::BlockInbound`] or [`Scenario::BlockOutbound`] to its end. The first of each kind hits
    /// the leader, and later ones any master.
    pub(super) async fn block_calls(&mut self, cluster: &Cluster, scenario: Scenario) -> Harness<Option<Begun>> {
        let is_first = self.events.iter().all(|event| event.fault != scenario);
        let victim = if is_first { cluster.leader() } else { self.victim(cluster, &cluster.masters()) };
        let Some(victim) = victim.filter(|_| cluster.minority() > 0) else { return Ok(None) };
        let (fault, direction) = if scenario == Scenario::BlockInbound {
            (Fault::BlockInboundCalls, "to")
        } else {
            (Fault::BlockOutboundCalls, "from")
        };
        let setting = format!("calls {direction} {victim} blocked");
        let firewall = inject(cluster.network(), fault, &[victim.as_str()])?;
        let gap = longest_gap(&self.run, cluster, Some(victim.as_str())).await;
        self.judge_gap(&setting, &gap, MAX_FIREWALL_GAP);
        let term = cluster.term();
        sleep(REST).await;
        self.judge_term(&setting, term, cluster.term());
        firewall.heal(cluster.network())?;
        Ok(Some(Begun { victims: vec![victim], detail: format!("longest gap {:.1?}", gap.0), ..Begun::default() }))
    }

    /// Runs [`Scenario::LowBandwidth`] to its end.
    pub(super) async fn limit_bandwidth(&mut self, cluster: &Cluster) -> Harness<Begun> {
        const SETTING: &str = "10 Mbit/s";
        let masters = cluster.masters();
        let names: Vec<&str> = masters.iter().map(String::as_str).collect();
        let limit = inject(cluster.network(), Fault::LowBandwidth, &names)?;
        // Leadership may still move because an earlier fault has ended.
        sleep(REST).await;

        let (term, mut slowest, mut paths) = (cluster.term(), Duration::ZERO, Vec::new());
        for turn in 0..LARGE_WRITES {
            let (client, value) = (self.run.turn(turn), self.run.value());
            let name = format!("thin-link-{value}");
            let request = client.request(Method::POST, SECRETS).json(&secret(&name, value, LARGE_BYTES));
            let began = Instant::now();
            let failure = match request.timeout(LARGE_WRITE_TIMEOUT).send().await {
                Ok(response) if response.status == 201 => None,
                Ok(response) => Some(response.text()),
                Err(error) => Some(error.to_string()),
            };
            slowest = slowest.max(began.elapsed());
            paths.push(format!("{SECRETS}/{name}"));
            if let Some(why) = failure {
                let detail = format!("{SETTING}: {} did not take {LARGE_BYTES} bytes: {why}", client.address());
                self.found.push(violation("failed-write", detail));
                break;
            }
        }
        // The last follower may still be receiving.
        sleep(REST).await;
        self.judge_term(SETTING, term, cluster.term());
        limit.heal(cluster.network())?;
        for path in &paths {
            // One that stays only takes up space.
            self.run.call(&self.run.any(), Method::DELETE, path, None).await;
        }
        Ok(Begun { victims: masters, detail: format!("slowest large write {slowest:.1?}"), ..Begun::default() })
    }

    /// Runs [`Scenario::BlockedJoin`] to its end. The cluster first shrinks to its leader, because only a
    /// second voter is needed for every write.
    pub(super) async fn block_join(&mut self, cluster: &mut Cluster) -> Harness<Option<Begun>> {
        let Some(leader) = cluster.leader() else { return Ok(None) };
        let Some(turn) = cluster.servers().iter().position(|name| *name == leader) else { return Ok(None) };
        let client = self.run.turn(turn);
        let mut removed = self.shuffled(&cluster.masters());
        removed.retain(|name| *name != leader);
        let Some((newcomer, rest)) = removed.split_first() else { return Ok(None) };
        for name in &removed {
            remove_member(&self.run, &client, name).await?;
            cluster.kill(std::slice::from_ref(name))?;
            // The leader alone may raise the feature level, unless the cluster is mixed.
            if !cluster.is_mixed() {
                cluster.set_old(name, false);
            }
        }
        let id = self.admit(cluster, newcomer).await?;

        let firewall = inject(cluster.network(), Fault::BlockInboundCalls, &[leader.as_str()])?;
        cluster.begin_anew(newcomer, id).await?;
        let (deadline, mut has_vote) = (Instant::now() + JOIN_TIME, false);
        while !has_vote && Instant::now() < deadline {
            sleep(POLL).await;
            has_vote = is_voter(&self.run, &client, newcomer).await;
        }
        if has_vote {
            self.found.push(violation("unlinked-voter", format!("{newcomer} got a vote, and cannot call {leader}")));
        }
        cluster.kill(std::slice::from_ref(newcomer))?;
        let gap = longest_gap(&self.run, cluster, None).await;
        self.judge_gap(&format!("{newcomer} switched off after a blocked join"), &gap, MAX_GAP);
        firewall.heal(cluster.network())?;

        // This starts the newcomer again, and lets the rest join. The end of the run judges the result.
        self.joining.extend(rest.iter().cloned());
        let deadline = Instant::now() + MEMBERSHIP_TIMEOUT;
        while !cluster.is_whole().await && Instant::now() < deadline {
            self.tend(cluster).await?;
            sleep(POLL).await;
        }
        let detail = format!("{newcomer} could not call {leader}: longest gap {:.1?}", gap.0);
        Ok(Some(Begun { victims: removed, detail, ..Begun::default() }))
    }

    /// Adds a master to the membership, and returns its id. Most attempts go to masters that are off.
    async fn admit(&self, cluster: &Cluster, name: &str) -> Harness<u64> {
        let deadline = Instant::now() + MEMBERSHIP_TIMEOUT;
        while Instant::now() < deadline {
            if let Some(id) = self.announce(cluster, name).await {
                return Ok(id);
            }
            sleep(POLL).await;
        }
        Err(format!("{name} cannot be added again").into())
    }
}
