//! The store alone against etcd alone, in turns: `barque-paths store` starts
//! three replicas without an API server.

use std::path::Path;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::measure::{Sample, median};
use crate::report::Report;
use crate::{etcd, inside, probe, report};

const PROBE_TIME: Duration = Duration::from_secs(1);

/// What `barque-paths store` prints.
#[derive(Debug, Clone, Serialize, Deserialize)]
struct Alone {
    writers: usize,
    /// `leader` or `follower`.
    first_writer_on: String,
    per_second: f64,
    p50_us: u64,
    p99_us: u64,
    processor_us_each: f64,
    barrier_p50_us: f64,
}

/// One result; for a lone writer one on the leader and one on a follower.
async fn alone(writers: usize, time: Duration, directory: &Path) -> Result<Vec<Alone>, String> {
    let (writers, seconds) = (writers.to_string(), time.as_secs_f64().to_string());
    let directory = directory.display().to_string();
    let lines = inside::run(&["store", &writers, &seconds, &directory]).await?;
    serde_json::from_value(serde_json::Value::Array(lines)).map_err(|error| error.to_string())
}

/// Prints and adds some rounds; the medians of their rates and of their median
/// latencies, in microseconds.
fn add_rounds(report: &mut Report, name: &str, writers: usize, rounds: &[Alone]) -> (f64, f64) {
    let of = |value: fn(&Alone) -> f64| median(rounds.iter().map(value));
    let (rate, p50_us) = (of(|one| one.per_second), of(|one| one.p50_us as f64));
    report.line(&format!(
        "{name:<14} {writers:>4} writers  {rate:>9.0}/s  p50 {:>8.2} ms  p99 {:>8.2} ms  \
         {:>5.0} µs of the servers each",
        p50_us / 1_000.0,
        of(|one| one.p99_us as f64 / 1_000.0),
        of(|one| one.processor_us_each),
    ));
    report.add(name, serde_json::json!(rounds));
    (rate, p50_us)
}

/// Writes of both with so many writers, in turns; the median of each.
pub async fn run(
    writers: &[usize],
    time: Duration,
    rounds: usize,
    directory: &Path,
    report: &mut Report,
) -> Result<(), String> {
    for writers in writers {
        let (mut ours, mut theirs): (Vec<Alone>, Vec<Sample>) = (Vec::new(), Vec::new());
        for _ in 0..rounds {
            ours.extend(alone(*writers, time, directory).await?);
            if etcd::available() {
                let place = tempfile::tempdir_in(directory).map_err(|error| error.to_string())?;
                let members = etcd::Members::start(place.path()).await?;
                theirs.push(etcd::puts(&members, *writers, time, 1024).await?);
            }
        }
        let round_trip_us = probe::run(directory, 1024, PROBE_TIME).await?.round_trip_p50_us as f64;
        let (ours, forwarded): (Vec<Alone>, Vec<Alone>) =
            ours.into_iter().partition(|one| one.first_writer_on == "leader");
        let (rate, p50_us) = add_rounds(report, "store alone", *writers, &ours);
        let follower = (!forwarded.is_empty()).then(|| add_rounds(report, "on a follower", *writers, &forwarded).1);
        for (role, rounds) in [("leader", &ours), ("follower", &forwarded)] {
            if !rounds.is_empty() {
                let p50_us = median(rounds.iter().map(|one| one.barrier_p50_us));
                let trips = p50_us / round_trip_us;
                report.line(&format!("read barrier on a {role}: p50 {p50_us:.0} µs, {trips:.1} loopback round trips"));
            }
        }
        let mut ratio = None;
        if !theirs.is_empty() {
            let etcd = report::add_samples(report, "etcd put", *writers, &theirs);
            let times = rate / etcd.per_second.max(f64::EPSILON);
            report.line(&format!("store : etcd = {times:.2}"));
            ratio = (etcd.errors == 0).then_some(times);
        }
        let result = serde_json::json!({
            "writers": writers, "p50_us": p50_us, "follower_p50_us": follower, "ratio_to_etcd": ratio,
        });
        report.add("store", result);
    }
    Ok(())
}
