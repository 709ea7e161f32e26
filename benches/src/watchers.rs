//! What watchers cost that have nothing to see: memory of the masters for each,
//! and whether writes elsewhere notice them.

use std::time::Duration;

use barque_tests::client::HeldWatches;
use barque_tests::{Client, Cluster, Options, process};
use serde_json::json;

use crate::kube::{Operation, Targets, measure, namespace};
use crate::memory::settled;
use crate::report::Report;

/// Watches opened at once.
const OPENED_AT_ONCE: usize = 64;

async fn open(clients: &[Client], path: &str, count: usize) -> Result<Vec<barque_tests::Watch>, String> {
    let mut watches = Vec::with_capacity(count);
    while watches.len() < count {
        let numbers = watches.len()..count.min(watches.len() + OPENED_AT_ONCE);
        let some = numbers.map(|number| clients[number % clients.len()].watch(path));
        for watch in futures::future::join_all(some).await {
            watches.push(watch.map_err(|error| error.to_string())?);
        }
    }
    Ok(watches)
}

/// The same with so many on each HTTP/2 connection.
async fn open_shared(clients: &[Client], path: &str, count: usize, each: usize) -> Result<Vec<HeldWatches>, String> {
    let mut held = Vec::new();
    for (first, client) in (0..count).step_by(each).zip(clients.iter().cycle()) {
        held.push(client.hold_watches(path, each.min(count - first)).await.map_err(|error| error.to_string())?);
    }
    Ok(held)
}

/// Opens watches of single objects on all masters: one alone takes fewer than
/// 10,000 connections. So many are `sharing` an HTTP/2 connection; with 0, each
/// has one of its own and speaks HTTP/1.
pub async fn run(watchers: usize, sharing: usize, time: Duration, report: &mut Report) -> Result<(), String> {
    // These watchers do not open another connection when theirs is told to go.
    let cluster = Cluster::start(Options::default().config("connections:\n  goawayChance: 0\n")).await;
    let targets = Targets::of(&cluster);
    let path = namespace(&targets).await?;
    let resident = || targets.pids().iter().filter_map(|pid| process::resident_bytes(*pid)).sum::<u64>() as f64;
    let alone = measure(&targets, Operation::Create, 64, time, 1024).await?;
    settled(&cluster).await;
    let before = resident();
    let path = format!("{path}?fieldSelector=metadata.name%3Dnobody");
    let clients = cluster.clients();
    let (watches, how) = if sharing == 0 {
        ((open(&clients, &path, watchers).await?, Vec::new()), "each with its connection".to_owned())
    } else {
        let held = open_shared(&clients, &path, watchers, sharing).await?;
        ((Vec::new(), held), format!("{sharing} on each HTTP/2 connection"))
    };
    settled(&cluster).await;
    let each = (resident() - before) / watchers.max(1) as f64 / 1024.0;
    let watched = measure(&targets, Operation::Create, 64, time, 1024).await?;
    drop(watches);
    let cost = |sample: &crate::measure::Sample| sample.cost.as_ref().map_or(0.0, |cost| cost.processor_us);
    report.line(&format!(
        "idle watchers  {watchers:>6} on all masters, {how}: {each:.1} KiB each; a create costs the masters {:.0} µs with them, {:.0} µs without",
        cost(&watched),
        cost(&alone),
    ));
    let result = json!({"watchers": watchers, "sharing": sharing, "kib_each": each, "with": watched, "without": alone});
    report.add("idle watchers", result);
    Ok(())
}
