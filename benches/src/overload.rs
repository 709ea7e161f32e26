//! More than a cluster can do: what it still gets done.
//!
//! The masters have one core, for the peak and for the overload alike, and the
//! load has the others: so even a small machine can offer many times their peak.
//!
//! A first pass only finds how many clients get most done. The peak is their rate
//! just before or just after the overload, whichever is higher: the first pass has
//! an empty store that writes no tables yet. Its best rate is told as well.

use std::time::Duration;

use barque_tests::{Client, Options, wait_for};
use serde::Serialize;
use serde_json::json;

use crate::cores::Cores;
use crate::flood::{self, Tally};
use crate::kube::{Operation, Requests, Targets, measure, stage};
use crate::measure::{Sample, median};
use crate::memory::{most_during, resident_mib};
use crate::report::Report;
use crate::work::Usage;

/// Numbers of clients that are tried, none of whom is turned away.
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
/// Masters are at rest when they take no more of their core than this...
const AT_REST: f64 = 0.2;
/// ...for so long.
const LULL: Duration = Duration::from_millis(500);
/// Nothing waits longer for that.
const GIVE_UP: Duration = Duration::from_mins(2);

/// What one cluster went through.
#[derive(Debug, Serialize)]
struct Round {
    /// One for each of [`CLIENTS`].
    borne: Vec<Sample>,
    /// The best of their rates.
    best: f64,
    /// With as many clients as that had, before and after the overload.
    around: [f64; 2],
    /// The higher of these.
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

/// Creates by clients that wait for their answers.
async fn bear(targets: &Targets, clients: usize, time: Duration) -> Result<Sample, String> {
    let sample = measure(targets, Operation::Create, clients, time, BYTES).await?;
    // The less these get done, the better the ratio would look.
    match &sample.first_error {
        Some(reason) => Err(format!("requests of {clients} clients have failed, the first: {reason}")),
        None if sample.per_second <= 0.0 => Err("nothing was created in time".to_owned()),
        None => Ok(sample),
    }
}

/// Waits until the masters are through with what a flood has left them.
async fn await_rest(targets: &Targets) -> Result<(), String> {
    wait_for(GIVE_UP, || async {
        let before = Usage::of(targets.pids());
        tokio::time::sleep(LULL).await;
        let busy = Usage::of(targets.pids()).since(&before, 1).processor_us / LULL.as_micros() as f64;
        if busy <= AT_REST { Ok(()) } else { Err(format!("the masters still take {busy:.2} of a core")) }
    })
    .await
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
    let (mut borne, mut best, mut clients) = (Vec::new(), 0.0, 0);
    for tried in CLIENTS {
        let sample = bear(&targets, tried, time).await?;
        if sample.per_second > best {
            (best, clients) = (sample.per_second, tried);
        }
        borne.push(sample);
    }
    let earlier = bear(&targets, clients, time).await?.per_second;
    let offered = best.max(earlier) * TIMES as f64;
    let path = stage(&targets, Operation::Create, BYTES).await?;
    let before_mib = most(targets.pids().iter().copied().map(resident_mib));
    let creates = |worker: usize| Requests::new(&targets, &path, Operation::Create, worker, BYTES);
    let (over, sizes) = most_during(targets.pids(), flood::run(FLOODERS, offered, time, creates)).await;
    let over = over?;
    await_rest(&targets).await?;
    cluster.await_nodes(NODES as usize).await;
    let after = term_and_sessions(&leader).await?;
    let (elections, sessions_opened) = (after.0.saturating_sub(before.0), after.1.saturating_sub(before.1));
    let later = bear(&targets, clients, time).await?.per_second;
    let (around, peak) = ([earlier, later], earlier.max(later));
    Ok(Round { borne, best, around, peak, over, before_mib, most_mib: most(sizes), elections, sessions_opened })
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
            "overload       {CLIENTS:?} clients create {borne:.0?}/s, the best of them {:.0?} before and after; \
             of {:.0}/s offered {:.0} are done, {:.0} turned \
             away, {:.0} left waiting; largest master {:.0} MiB before, {:.0} at most; {} elections, \
             {} sessions opened anew{trouble}",
            one.around,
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
    let of_best = median(all.iter().map(|one| rate(one.over.done) / one.best));
    report.line(&format!(
        "offered : peak = {offered:.2}, done : peak = {done:.2}, done : best of the first pass = {of_best:.2}"
    ));
    report.add(
        "overload",
        json!({
            "rounds": all, "peak": peak, "done_of_best": of_best,
            "of_peak": {"offered": offered, "done": done, "refused": refused, "unanswered": unanswered},
            "failed": failed, "before_mib": before_mib, "most_mib": most_mib, "elections": elections,
            "sessions_opened": sessions,
        }),
    );
    Ok(())
}
