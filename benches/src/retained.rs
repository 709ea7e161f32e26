//! The memory that masters keep of objects that were stored and deleted, before and after a restart.

use std::time::Duration;

use barque_tests::{Cluster, Options};
use serde_json::json;

use crate::kube::{Targets, delete_namespace, namespace, prepare};
use crate::memory::{list, settled};
use crate::report::Report;

const DELETION_LIMIT: Duration = Duration::from_mins(10);

/// How much is stored.
#[derive(Debug, clap::Args)]
pub struct Arguments {
    /// ConfigMaps.
    #[arg(long, default_value_t = 2_500)]
    objects: usize,
    /// Bytes of a value.
    #[arg(long, default_value_t = 100_000)]
    bytes: usize,
    /// Seconds of rest before each reading, in which the allocator may return memory.
    #[arg(long, default_value_t = 15)]
    rest_seconds: u64,
}

pub async fn run(arguments: &Arguments, report: &mut Report) -> Result<(), String> {
    let cluster = Cluster::start(Options::default()).await;
    let mut read = async |phase: &str| {
        tokio::time::sleep(Duration::from_secs(arguments.rest_seconds)).await;
        let mib = settled(&cluster).await;
        report.line(&format!("retained       {phase}: {} MiB", list(&mib)));
        report.add("retained", json!({"phase": phase, "residentMib": mib}));
    };
    read("new").await;
    let path = namespace(&Targets::of(&cluster)).await?;
    prepare(&Targets::of(&cluster), &path, arguments.objects, arguments.bytes).await?;
    read("stored").await;

    delete_namespace(&cluster.client(), path.trim_end_matches("/configmaps"), DELETION_LIMIT).await?;
    read("deleted").await;

    for master in cluster.masters() {
        cluster.kill(&master).await;
        cluster.await_ready(&cluster.restart(&master.name).await).await;
    }
    read("restarted").await;
    Ok(())
}
