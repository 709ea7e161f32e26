//! Slow disks and long round trips on all masters. A quorum exists throughout, so
//! availability is judged while the fault lasts: first in the steady state, then
//! after the leader is killed.

use std::time::Duration;

use barque_chaos::history::gaps::{self, Of};
use barque_chaos::history::{Action, Operation, Outcome};
use barque_tests::Client;
use futures::future::join_all;
use http::Method;

use super::{Begun, Nemesis};
use crate::cluster::Cluster;
use crate::disk::Trouble;
use crate::failure::{Harness, violation};
use crate::scenario::Scenario;
use crate::workload::{Answer, CONFIGMAPS, Run, configmap, until};

/// Successive faults take these in turn, the worst supported case first.
const FSYNCS_MS: [u64; 2] = [500, 200];
const ROUND_TRIPS_MS: [u64; 2] = [150, 60];
/// For timeouts to adapt. The sudden onset of the fault may cost an election.
const ONSET: Duration = Duration::from_secs(5);
/// The length of each judged phase.
const PHASE: Duration = Duration::from_secs(10);
/// Longest time without a successful write, or read, on any master.
pub(super) const MAX_GAP: Duration = Duration::from_secs(5);
/// Longest time from the leader's death to a new leader.
const MAX_ELECTION: Duration = Duration::from_secs(5);
/// The election, and the fsyncs of the new term's first entry and of the write.
const MAX_FAILOVER_GAP: Duration = Duration::from_secs(8);
const PROBE_PAUSE: Duration = Duration::from_millis(100);

/// Sets the latency of all disks or links; `None` ends the fault.
fn set_latency(cluster: &mut Cluster, fault: Scenario, latency: Option<Duration>) -> Harness<()> {
    for name in cluster.masters() {
        if fault == Scenario::LongRoundTrips {
            // A round trip crosses two links twice, and jitter adds up to a fifth.
            cluster.delay(&name, latency.map(|round_trip| round_trip / 4 * 5 / 6))?;
        } else if let Some(disk) = cluster.disk(&name) {
            disk.trouble(Trouble { slow: latency.unwrap_or_default(), ..Trouble::default() });
        }
    }
    Ok(())
}

/// Sends one master writes or linearizable reads for a phase; the longest time
/// without a success.
async fn probe(run: &Run, client: &Client, of: Of) -> Duration {
    let from = run.now();
    let to = from + PHASE.as_nanos() as u64;
    let mut successes = Vec::new();
    while run.now() < to {
        let (call, value) = (run.now(), run.value());
        let key = format!("probe-{value}");
        let (action, method, path, body) = match of {
            Of::Writes => (Action::Create { value }, Method::POST, CONFIGMAPS, Some(configmap(&key, "probe", value))),
            Of::Reads => (Action::Read, Method::GET, "/api/v1/namespaces/jepsen", None),
        };
        if let Answer::Done(_) = run.call(client, method, path, body.as_ref()).await {
            let outcome = Outcome::Done { value: None, revision: None };
            successes.push(Operation { process: 0, key, call, back: run.now(), action, outcome });
        }
        tokio::time::sleep(PROBE_PAUSE).await;
    }
    Duration::from_nanos(gaps::longest(&successes, of, from, to))
}

/// The longest gap on any running master but the `excused` one, and whose it is.
pub(super) async fn longest_gap(run: &Run, cluster: &Cluster, excused: Option<&str>) -> (Duration, String) {
    let mut probes = Vec::new();
    let must_serve = |name: &str| cluster.runs(name) && excused != Some(name);
    for (name, client) in cluster.servers().into_iter().zip(run.clients()).filter(|(name, _)| must_serve(name)) {
        for (of, what) in [(Of::Writes, "write"), (Of::Reads, "read")] {
            let (client, what) = (client.clone(), format!("{name} served no {what}"));
            probes.push(async move { (probe(run, &client, of).await, what) });
        }
    }
    join_all(probes).await.into_iter().max().unwrap_or_default()
}

impl Nemesis {
    /// Runs [`Scenario::SustainedSlowDisks`] or [`Scenario::LongRoundTrips`] to its end.
    pub(super) async fn degrade(&mut self, cluster: &mut Cluster, fault: Scenario) -> Harness<Begun> {
        let (levels, unit) =
            if fault == Scenario::LongRoundTrips { (ROUND_TRIPS_MS, "round trips") } else { (FSYNCS_MS, "fsyncs") };
        let latency = levels[self.events.iter().filter(|event| event.fault == fault).count() % levels.len()];
        let setting = format!("{latency} ms {unit}");
        set_latency(cluster, fault, Some(Duration::from_millis(latency)))?;
        tokio::time::sleep(ONSET).await;

        let first = cluster.term();
        let steady = longest_gap(&self.run, cluster, None).await;
        self.judge_gap(&setting, &steady, MAX_GAP);
        let term = cluster.term();
        self.judge_term(&setting, first, term);
        let mut detail = format!("{setting}: longest gap {:.1?}", steady.0);

        if let Some(leader) = cluster.leader().filter(|_| cluster.minority() > 0) {
            cluster.kill(&[leader])?;
            let survivors = &*cluster;
            let election = until(MAX_ELECTION, || async { (survivors.term() > term).then_some(()).ok_or(()) });
            let (elected, gap) = tokio::join!(election, longest_gap(&self.run, survivors, None));
            if elected.is_err() {
                self.found.push(violation("no-leader", format!("{setting}: no new leader within {MAX_ELECTION:?}")));
            }
            self.judge_gap(&format!("{setting}, leader killed"), &gap, MAX_FAILOVER_GAP);
            detail.push_str(&format!(", {:.1?} in failover", gap.0));
        }
        set_latency(cluster, fault, None)?;
        Ok(Begun { victims: cluster.masters(), detail, ..Begun::default() })
    }

    pub(super) fn judge_term(&mut self, setting: &str, first: u64, term: u64) {
        if term != first {
            self.found.push(violation("needless-election", format!("{setting}: the term went from {first} to {term}")));
        }
    }

    pub(super) fn judge_gap(&mut self, setting: &str, (gap, what): &(Duration, String), limit: Duration) {
        self.longest_gap = self.longest_gap.max(Some(*gap));
        if *gap > limit {
            self.found.push(violation("not-available", format!("{setting}: {what} for {gap:.1?}, limit {limit:?}")));
        }
    }
}
