//! Large lists: how many bytes a second leave a master.

use std::time::Duration;

use barque_tests::{Cluster, Options};
use serde_json::json;

use crate::kube::{Operation, Targets, load, namespace, prepare};
use crate::report::Report;

/// Lists of so many ConfigMaps by some clients at once, from all masters.
pub async fn run(
    objects: usize,
    bytes: usize,
    clients: &[usize],
    time: Duration,
    report: &mut Report,
) -> Result<(), String> {
    let cluster = Cluster::start(Options::default()).await;
    let targets = Targets::of(&cluster);
    let path = namespace(&targets).await?;
    prepare(&targets, &path, objects, bytes).await?;
    let whole = targets.wire(0, "json").send("GET", &path, "", b"").await?;
    if whole.status != 200 {
        return Err(whole.text);
    }
    let mib = whole.length as f64 / f64::from(1 << 20);
    for clients in clients {
        let sample = load(&targets, &path, Operation::List, *clients, time, bytes).await;
        let cost = sample.cost.as_ref().map_or(0.0, |cost| cost.processor_us);
        report.line(&format!(
            "list of {objects}   {clients:>4} clients  {:>9.0} MiB/s  p50 {:>8.2} ms  p99 {:>8.2} ms  {:.2} GiB for each second of the servers",
            sample.per_second * mib,
            sample.p50_us as f64 / 1_000.0,
            sample.p99_us as f64 / 1_000.0,
            mib / 1024.0 / (cost / 1_000_000.0).max(f64::EPSILON),
        ));
        report.add("bulk list", json!({"objects": objects, "mib": mib, "clients": clients, "sample": sample}));
    }
    Ok(())
}
