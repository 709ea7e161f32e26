//! The cluster of one run: the clock of its machines, and the run's phases.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use barque_store::Snapshot;
use futures::future::join_all;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use super::admin::{Admin, NODES, PODS};
use super::control_plane::ControlPlane;
use super::host::Host;
use super::operations::Operation;
use super::oracle::{self, Writer};
use super::workloads::{NAMESPACE, WORKLOADS};
use crate::judge::Judge;

/// The number of nodes.
pub const HOSTS: u32 = 4;
/// Containers start only on a tick, so the oracle sees every overlap.
const TICK: Duration = Duration::from_millis(100);
/// How soon all workloads must run, at first and after the last repair.
const RECOVERY_TIMEOUT: Duration = Duration::from_mins(5);
/// They count as running once the same writers have run for so long. None takes as long to stop.
const STABLE_FOR: Duration = Duration::from_secs(10);

/// See the module's documentation.
pub struct Cluster {
    /// The masters.
    pub control_plane: Arc<ControlPlane>,
    /// Their client.
    pub admin: Admin,
    /// The nodes' machines.
    pub hosts: Vec<Host>,
    /// All that were taken.
    pub backups: Mutex<Vec<Arc<Snapshot>>>,
    /// Keeps the trace.
    pub judge: Judge,
}

impl Cluster {
    /// Starts masters and nodes, and creates the workloads.
    pub async fn bootstrap(root: &Path, judge: Judge) -> Self {
        let control_plane = Arc::new(ControlPlane::bootstrap().await);
        let hosts: Vec<Host> = (0..HOSTS).map(|number| Host::new(number, root, Arc::clone(&control_plane))).collect();
        for host in &hosts {
            host.start();
        }
        // All nodes register first, so that the scheduler spreads the writers.
        sleep(Duration::from_secs(2)).await;
        let admin = Admin(Arc::clone(&control_plane));
        for workload in &WORKLOADS {
            for (resource, manifest) in workload.storage() {
                admin.apply(resource, workload.name, manifest).await;
            }
            admin.deploy(workload, "writer:first").await;
        }
        Self { control_plane, admin, hosts, backups: Mutex::default(), judge }
    }

    fn writers(&self) -> BTreeSet<Writer> {
        self.hosts.iter().flat_map(Host::writers).collect()
    }

    /// Drives the machines until two writers conflict, and describes those.
    pub async fn run_hosts(&self) -> String {
        let mut before = BTreeSet::new();
        loop {
            sleep(TICK).await;
            for host in &self.hosts {
                host.tick(Instant::now());
            }
            let writers = self.writers();
            if writers == before {
                continue;
            }
            for writer in before.difference(&writers) {
                self.judge.note(format_args!("stopped: {writer}"));
            }
            for writer in writers.difference(&before) {
                self.judge.note(format_args!("started: {writer}"));
            }
            if let Some(conflict) = oracle::conflict(&writers) {
                return conflict;
            }
            before = writers;
        }
    }

    /// Performs the operations. All workloads must run before and after them.
    pub async fn run_operations(&self, operations: &[Operation]) {
        if let Err(detail) = self.wait_for_writers().await {
            self.judge.accuse("does-not-start", detail);
            return;
        }
        self.back_up().await;
        join_all(operations.iter().map(|operation| operation.perform(self))).await;
        self.return_to_service().await;
        self.judge.note(format_args!("everything is repaired"));
        if let Err(detail) = self.wait_for_writers().await {
            self.judge.accuse("does-not-recover", detail);
        }
    }

    /// The current state, unless it lacks a Node: a cluster that is restored from that
    /// need not know of the machine, and then cannot wait for it.
    pub async fn complete_snapshot(&self) -> Option<Arc<Snapshot>> {
        let snapshot = self.admin.snapshot().await;
        (snapshot.count(NODES) == self.hosts.len()).then_some(snapshot)
    }

    /// Takes a backup.
    pub async fn back_up(&self) {
        let snapshot = self.complete_snapshot().await;
        self.backups.lock().extend(snapshot);
    }

    /// Removes the cordons and taints that a restore has brought back for machines that are up.
    pub async fn return_to_service(&self) {
        for host in &self.hosts {
            self.admin.uncordon(&host.name).await;
            if host.is_reachable() {
                self.admin.set_out_of_service(&host.name, false).await;
            }
        }
    }

    async fn wait_for_writers(&self) -> Result<(), String> {
        let deadline = Instant::now() + RECOVERY_TIMEOUT;
        let (mut last, mut since) = (self.writers(), Instant::now());
        while Instant::now() < deadline {
            sleep(Duration::from_secs(1)).await;
            let writers = self.writers();
            if writers != last {
                (last, since) = (writers, Instant::now());
            } else if since.elapsed() >= STABLE_FOR && oracle::missing(&last).is_empty() {
                return Ok(());
            }
        }
        let snapshot = self.admin.snapshot().await;
        for record in snapshot.list(NODES, None).chain(snapshot.list(PODS, Some(NAMESPACE))) {
            self.judge.note(format_args!("{}", String::from_utf8_lossy(record.bytes())));
        }
        Err(format!("no stable writers after {RECOVERY_TIMEOUT:?}; missing: {:?}", oracle::missing(&last)))
    }
}
