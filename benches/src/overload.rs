//! More than a cluster can do: what it still gets done.

use std::time::Duration;

use barque_tests::{Client, Cluster, Options, process};
use serde_json::json;

use crate::kube::{Operation, Targets, measure};
use crate::measure::{Sample, median};
use crate::report::Report;

/// Clients of a load that is just borne.
const FEW: usize = 64;
/// A cluster under load is asked with this many times as many clients, who
/// ask again at once when they are turned away.
const TIMES: usize = 10;
/// Nodes whose agents must not notice.
const NODES: u32 = 50;

fn mib(cluster: &Cluster) -> u64 {
    let sizes = cluster.masters().into_iter().map(|master| process::resident_bytes(master.pid()).unwrap_or(0) >> 20);
    sizes.max().unwrap_or(0)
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

/// Creates by few clients and by ten times as many, in turns.
pub async fn run(time: Duration, rounds: usize, report: &mut Report) -> Result<(), String> {
    let cluster = Cluster::start(Options::simulated(NODES)).await;
    cluster.await_nodes(NODES as usize).await;
    let targets = Targets::of(&cluster).ordinary().await?;
    let leader = cluster.client_of(&cluster.leader().await);
    let before = term_and_sessions(&leader).await?;
    let (mut borne, mut over): (Vec<Sample>, Vec<Sample>) = (Vec::new(), Vec::new());
    for _ in 0..rounds {
        borne.push(measure(&targets, Operation::Create, FEW, time, 1024).await?);
        over.push(measure(&targets, Operation::Create, FEW * TIMES, time, 1024).await?);
    }
    // The less these get done, the better the ratio would look.
    if let Some(reason) = borne.iter().find_map(|sample| sample.first_error.as_deref()) {
        return Err(format!("requests of the {FEW} clients have failed, the first: {reason}"));
    }
    cluster.await_nodes(NODES as usize).await;
    let rate = |samples: &[Sample]| median(samples.iter().map(|sample| sample.per_second));
    let (peak, good) = (rate(&borne), rate(&over));
    let turned_away: u64 = over.iter().map(|sample| sample.errors).sum();
    let after = term_and_sessions(&leader).await?;
    let (elections, sessions) = (after.0.saturating_sub(before.0), after.1.saturating_sub(before.1));
    let (ratio, largest) = (good / peak.max(f64::EPSILON), mib(&cluster));
    report.line(&format!(
        "overload       {} clients get {good:.0} creates/s done, {FEW} clients {peak:.0}: {ratio:.2}; {turned_away} turned away, \
         largest master {largest} MiB, {elections} elections, {sessions} sessions opened anew",
        FEW * TIMES,
    ));
    report.add(
        "overload",
        json!({
            "borne": borne, "over": over, "ratio": ratio, "largest_mib": largest, "elections": elections,
            "sessions_opened": sessions,
        }),
    );
    Ok(())
}
