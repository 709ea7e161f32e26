//! What the node and its containers use. CPU time and memory are read periodically
//! for the leader; everything else only when somebody scrapes the kubelet endpoints.

mod catalog;
mod disks;
mod rates;
mod sample;

use std::sync::Arc;
use std::time::Duration;

use barque_kubelet_formats::cgroup::Detail;
use barque_kubelet_formats::stats::Node;
use barque_kubelet_formats::{cadvisor, metrics, procfs, resource, summary};
use barque_process::tick;
use barque_proto::v1::NodeUsage;
use parking_lot::Mutex;
use tokio::time::Instant;

use self::catalog::Catalog;
pub use self::catalog::sweep_log_links;
use self::disks::Disks;
use super::DockerRuntime;
use crate::pods::model::Desired;
use crate::runtime::Page;

const REPORT_PERIOD: Duration = Duration::from_secs(10);
/// Until there is a first report.
const FIRST_PERIOD: Duration = Duration::from_secs(2);
/// Scrapes within this time share a reading, which bounds their cost.
const READING_TTL: Duration = Duration::from_secs(5);

/// See the module.
#[derive(Default)]
pub struct Monitor {
    catalog: Catalog,
    disks: Disks,
    report: Mutex<Option<NodeUsage>>,
    reading: tokio::sync::Mutex<Option<(Instant, Arc<Node>)>>,
}

impl Monitor {
    /// The newest report for the leader.
    pub fn latest(&self) -> Option<NodeUsage> {
        self.report.lock().clone()
    }
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    match tokio::task::spawn_blocking(work).await.map_err(tokio::task::JoinError::try_into_panic) {
        Ok(result) => result,
        Err(Ok(panic)) => std::panic::resume_unwind(panic),
        // The runtime is shutting down, and about to drop this task.
        Err(Err(_)) => std::future::pending().await,
    }
}

impl DockerRuntime {
    /// Runs until it is dropped.
    pub(super) async fn run_monitor(&self) {
        tokio::join!(self.monitor.catalog.run(&self.shared), self.monitor.disks.run(self), self.report_usage());
    }

    async fn report_usage(&self) {
        let mut last: Option<(Instant, Node)> = None;
        loop {
            let begun = Instant::now();
            if self.monitor.catalog.is_current() {
                let node = sample::read(&self.shared, &self.monitor.catalog, Detail::Basic).await;
                *self.monitor.report.lock() = last.and_then(|(at, before)| rates::between(&before, &node, begun - at));
                last = Some((begun, node));
            }
            self.shared.metrics.retain_pods(|uid| self.workers.lock().contains_key(uid));
            let period = if self.monitor.report.lock().is_some() { REPORT_PERIOD } else { FIRST_PERIOD };
            tick::sleep(period.saturating_sub(begun.elapsed())).await;
        }
    }

    fn monitored_pods(&self) -> Vec<Arc<Desired>> {
        let workers = self.workers.lock();
        workers.values().map(|handle| Arc::clone(&handle.desired.borrow())).filter(|pod| !pod.removed).collect()
    }

    /// The body of a kubelet endpoint.
    pub(super) async fn render_page(&self, page: Page) -> String {
        match page {
            Page::Cadvisor => self.render_reading(cadvisor::render).await,
            Page::Resource => self.render_reading(resource::render).await,
            Page::Summary => self.render_reading(|node| summary::render(node, false)).await,
            Page::CpuAndMemory => self.render_reading(|node| summary::render(node, true)).await,
            Page::Metrics => {
                let (agent, shared) = (self.own_state(), Arc::clone(&self.shared));
                self.render_reading(move |node| metrics::render(node, &agent, &shared.metrics)).await
            }
            Page::Probes => self.shared.metrics.render_probes(),
            Page::Slis => metrics::render_health(self.monitor.catalog.is_current()),
            Page::Pods => {
                let pods: Vec<_> = self.monitored_pods().iter().map(|desired| Arc::clone(&desired.pod)).collect();
                let items = serde_json::to_string(&pods).expect("Pods encode");
                format!(r#"{{"kind":"PodList","apiVersion":"v1","metadata":{{}},"items":{items}}}"#)
            }
        }
    }

    async fn render_reading(&self, render: impl FnOnce(&Node) -> String + Send + 'static) -> String {
        let monitor = &self.monitor;
        // Held to the end: scrapes take one thread at most.
        let mut reading = monitor.reading.lock().await;
        let node = match &*reading {
            Some((at, node)) if at.elapsed() < READING_TTL => Arc::clone(node),
            _ => {
                monitor.disks.refresh().await;
                let mut node = sample::read(&self.shared, &monitor.catalog, Detail::Full).await;
                sample::add_mounted(&self.shared, self.monitored_pods(), &mut node).await;
                monitor.disks.fill(&mut node);
                if let Some(report) = monitor.latest() {
                    rates::fill(&mut node, &report);
                }
                Arc::clone(&reading.insert((Instant::now(), Arc::new(node))).1)
            }
        };
        blocking(move || render(&node)).await
    }

    fn own_state(&self) -> metrics::Agent {
        let [mut created, mut exited, mut running] = [0; 3];
        for entry in self.monitor.catalog.entries().iter().filter(|entry| !entry.is_sandbox()) {
            match entry.pid {
                Some(_) => running += 1,
                None if !entry.has_run => created += 1,
                None => exited += 1,
            }
        }
        metrics::Agent {
            version: crate::node::KUBELET_VERSION,
            desired_pods: self.monitored_pods().len() as u64,
            containers: [created, exited, running],
            process: procfs::process(),
            open_files: std::fs::read_dir("/proc/self/fd").ok().map(|all| all.count() as u64),
        }
    }
}
