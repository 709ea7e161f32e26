//! More than a cluster can do: what it still gets done.
//!
//! The masters have one core, for the peak and for the overload alike, and the
//! load has the others: so even a small machine can offer many times their peak.

use std::time::Duration;

use barque_tests::{Client, Options};
use serde::Serialize;
use serde_json::json;

use crate::cores::Cores;
use crate::flood::{self, Tally};
use crate::kube::{Operation, Requests, Targets, measure, stage};
use crate::measure::{Sample, median};
use crate::memory::{most_during, resident_mib};
use crate::report::Report;

/// The peak is the best rate of so many clients, none of whom is turned away.
const CLIENTS: [usize; 4] = [64, 256, 1_024, 2_048];
/// So many times the peak is to be offered.
pub const TIMES: usize = 10;
/// Clients that offer it, each with its connection: more than three masters
/// have seats and places in queues for one user.
const FLOODERS: usize = 4_096;
/// Nodes whose agents must not notice.
const NODES: u32 = 50;
/// Bytes of a value.
const BYTES: usize = 1024;

/// What one cluster went through.
#[derive(Debug, Serialize)]
struct Round {
    /// One for each of [`CLIENTS`].
    borne: Vec<Sample>,
    /// The best of their rates.
    peak: f64,
    over: Tally,
    /// Of the largest master, before the overload and the most during it.
    before_mib: f64,
    most_mib: f64,
    elections: u64,
    sessions_opened: u64,
}

fn most(values: impl IntoIterator<Item = f64>) -> f64 {
    values.into_iter().fold(0.0, f64::max)
}

/// The term that a master knows, and the sessions that agents have opened with it.
async fn term_and_sessions(client: &Client) -> Result<(u64, u64), String> {
    let leadership = client.get("/barque/v1/leadership").await.map_err(|error| error.to_string())?;
    let term = leadership.json()["term"].as_u64().ok_or_else(|| leadership.text())?;
    let metrics = client.get("/metrics").await.map_err(|error| error.to_string())?.text();
    let opened =
        metrics.lines().find_map(|line| line.strip_prefix("barque_sessions_opened_total ")?.parse::<f64>().ok());
    Ok((term, opened.ok_or("the metrics do not count sessions")? as u64))
}

/// Finds the peak of a new cluster, and then overloads it.
async fn round(time: Duration) -> Result<Round, String> {
    let cores = Cores::own()?;
    // Those who flood do not connect again.
    let cluster = cores.start_apart(Options::simulated(NODES).config("connections:\n  goawayChance: 0\n")).await?;
    cluster.await_nodes(NODES as usize).await;
    let targets = Targets::of(&cluster).ordinary().await?;
    let leader = cluster.client_of(&cluster.leader().await);
    let before = term_and_sessions(&leader).await?;
    let mut borne = Vec::new();
    for clients in CLIENTS {
        let sample = measure(&targets, Operation::Create, clients, time, BYTES).await?;
        // The less these get done, the better the ratio would look.
        if let Some(reason) = &sample.first_error {
            return Err(format!("requests of {clients} clients have failed, the first: {reason}"));
        }
        borne.push(sample);
    }
    let peak = most(borne.iter().map(|sample| sample.per_second));
    if peak <= 0.0 {
        return Err("nothing was created in time".to_owned());
    }
    let path = stage(&targets, Operation::Create, BYTES).await?;
    let before_mib = most(targets.pids().iter().copied().map(resident_mib));
    let creates = |worker: usize| Requests::new(&targets, &path, Operation::Create, worker, BYTES);
    let (over, sizes) = most_during(targets.pids(), flood::run(FLOODERS, peak * TIMES as f64, time, creates)).await;
    let over = over?;
    cluster.await_nodes(NODES as usize).await;
    let after = term_and_sessions(&leader).await?;
    let (elections, sessions_opened) = (after.0.saturating_sub(before.0), after.1.saturating_sub(before.1));
    Ok(Round { borne, peak, over, before_mib, most_mib: most(sizes), elections, sessions_opened })
}

/// Creates at [`TIMES`] their peak rate, or as near to that as this machine
/// gets. Rates are medians of the rounds, memory is their most, the rest their sum.
pub async fn run(time: Duration, rounds: usize, report: &mut Report) -> Result<(), String> {
    let rate = |count: u64| flood::per_second(count, time);
    let mut all: Vec<Round> = Vec::new();
    for _ in 0..rounds {
        let one = round(time).await?;
        let borne: Vec<f64> = one.borne.iter().map(|sample| sample.per_second).collect();
        let trouble = one.over.first_failure.as_ref();
        let trouble = trouble.map_or(String::new(), |reason| format!("  {} ERRORS, one: {reason}", one.over.failed));
        report.line(&format!(
            "overload       {CLIENTS:?} clients create {borne:.0?}/s; of {:.0}/s offered {:.0} are done, {:.0} turned \
             away, {:.0} left waiting; largest master {:.0} MiB before, {:.0} at most; {} elections, \
             {} sessions opened anew{trouble}",
            rate(one.over.offered),
            rate(one.over.done),
            rate(one.over.refused),
            rate(one.over.unanswered()),
            one.before_mib,
            one.most_mib,
            one.elections,
            one.sessions_opened,
        ));
        all.push(one);
    }
    let of_peak = |count: fn(&Tally) -> u64| median(all.iter().map(|one| rate(count(&one.over)) / one.peak));
    let sum = |count: fn(&Round) -> u64| all.iter().map(count).sum::<u64>();
    let (offered, done) = (of_peak(|over| over.offered), of_peak(|over| over.done));
    let (refused, failed) = (of_peak(|over| over.refused), sum(|one| one.over.failed));
    let unanswered = of_peak(Tally::unanswered);
    let (elections, sessions) = (sum(|one| one.elections), sum(|one| one.sessions_opened));
    let peak = median(all.iter().map(|one| one.peak));
    let (before_mib, most_mib) = (most(all.iter().map(|one| one.before_mib)), most(all.iter().map(|one| one.most_mib)));
    report.line(&format!("offered : peak = {offered:.2}, done : peak = {done:.2}"));
    report.add(
        "overload",
        json!({
            "rounds": all, "peak": peak,
            "of_peak": {"offered": offered, "done": done, "refused": refused, "unanswered": unanswered},
            "failed": failed, "before_mib": before_mib, "most_mib": most_mib, "elections": elections,
            "sessions_opened": sessions,
        }),
    );
    Ok(())
}
