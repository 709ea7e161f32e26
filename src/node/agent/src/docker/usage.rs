//! What a container uses, according to the engine.

use std::time::Duration;

use barque_kubelet_formats::stats::{Stat, Usage};
use bollard::models::ContainerStatsResponse;
use bollard::query_parameters::StatsOptionsBuilder;
use futures::StreamExt as _;

use crate::engine::Engine;

/// The engine may take this long about one container.
const PATIENCE: Duration = Duration::from_secs(5);

/// A container's CPU time and working set.
pub async fn of(engine: &Engine, id: &str) -> Option<Usage> {
    let stats = stats(engine, id).await?;
    let mut usage = Usage::default();
    usage.set(Stat::WorkingSet, Some(working_set(&stats)?));
    usage.set(Stat::Cpu, stats.cpu_stats?.cpu_usage?.total_usage);
    Some(usage)
}

/// The counters of a container; one that has just ended has none.
async fn stats(engine: &Engine, id: &str) -> Option<ContainerStatsResponse> {
    let options = StatsOptionsBuilder::new().stream(false).one_shot(true).build();
    let mut answers = Box::pin(engine.docker.stats(id, Some(options)));
    tokio::time::timeout(PATIENCE, answers.next()).await.ok()??.ok()
}

/// Bytes of memory that a container cannot do without.
pub async fn memory(engine: &Engine, id: &str) -> Option<u64> {
    working_set(&stats(engine, id).await?)
}

/// Memory that cannot be taken away without harm: all but the part of the
/// cache that has not been used lately.
fn working_set(stats: &ContainerStatsResponse) -> Option<u64> {
    let memory = stats.memory_stats.as_ref()?;
    let detail = |name: &str| memory.stats.as_ref().and_then(|stats| stats.get(name)).copied();
    // cgroup v1 has another name for it than v2.
    let inactive = detail("total_inactive_file").or_else(|| detail("inactive_file")).unwrap_or(0);
    Some(memory.usage?.saturating_sub(inactive))
}
