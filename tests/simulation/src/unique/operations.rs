//! What the administrator and the faults do. Operations overlap, and each repairs what it broke.
//!
//! The administrator is honest: a taint, a forced deletion or the deletion of a Node
//! happens only to a machine that is off, or whose agent will stop its Pods.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use barque_api::world::World;
use barque_store::Snapshot;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::admin::{NODES, PODS};
use super::cluster::{Cluster, HOSTS};
use super::host::Host;
use super::workloads::{LABEL, WORKLOADS, Workload};

/// From the deletion of a Node until its agent knows.
const DELETION_NOTICE: Duration = Duration::from_secs(5);
/// By then an agent has stopped all its Pods.
const STOP_TIME: Duration = Duration::from_secs(10);

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
enum Kind {
    DeletePod,
    Rollout,
    Rollback,
    Drain,
    Backup,
    /// An operation on the masters.
    Masters(MasterFault),
    /// An operation on a node's machine.
    Host(HostFault),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
enum MasterFault {
    Election,
    QuorumLoss,
    Restore,
    /// A restore on a new machine, which marks the nodes that it cannot reach as absent.
    RestoreElsewhere,
    /// A recovery from a survivor that lacks the last writes.
    Recover,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
enum HostFault {
    Partition,
    DrainPartitioned,
    AgentCrash,
    AgentHang,
    PowerCut,
    OutOfService,
    DeleteRunningNode,
    DeleteDeadNode,
    Replace,
}

/// Each kind with its relative frequency.
const MIX: [(Kind, usize); 19] = [
    (Kind::DeletePod, 6),
    (Kind::Rollout, 2),
    (Kind::Rollback, 2),
    (Kind::Drain, 2),
    (Kind::Backup, 2),
    (Kind::Masters(MasterFault::Election), 2),
    (Kind::Masters(MasterFault::QuorumLoss), 1),
    (Kind::Masters(MasterFault::Restore), 1),
    (Kind::Masters(MasterFault::RestoreElsewhere), 1),
    (Kind::Masters(MasterFault::Recover), 1),
    (Kind::Host(HostFault::Partition), 2),
    (Kind::Host(HostFault::DrainPartitioned), 1),
    (Kind::Host(HostFault::AgentCrash), 1),
    (Kind::Host(HostFault::AgentHang), 1),
    (Kind::Host(HostFault::PowerCut), 1),
    (Kind::Host(HostFault::OutOfService), 3),
    (Kind::Host(HostFault::DeleteRunningNode), 1),
    (Kind::Host(HostFault::DeleteDeadNode), 1),
    (Kind::Host(HostFault::Replace), 1),
];

/// One step of a plan. Each kind uses some of the parameters.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Operation {
    /// When it begins, after all workloads have started.
    at: Duration,
    kind: Kind,
    host: usize,
    workload: usize,
    /// Chooses among Pods or backups.
    choice: usize,
    /// Its main pause, on either side of the fencing wait.
    long: Duration,
    /// Its other pauses, on either side of a node's grace period.
    short: Duration,
}

/// The operations that begin within `seconds`.
pub fn draw(seed: u64, seconds: u64) -> Vec<Operation> {
    let mut random = StdRng::seed_from_u64(seed);
    let kinds: Vec<Kind> = MIX.into_iter().flat_map(|(kind, weight)| std::iter::repeat_n(kind, weight)).collect();
    let (mut operations, mut at) = (Vec::new(), Duration::ZERO);
    while at.as_secs() < seconds {
        operations.push(Operation {
            at,
            kind: kinds[random.random_range(0..kinds.len())],
            host: random.random_range(0..HOSTS as usize),
            workload: random.random_range(0..WORKLOADS.len()),
            choice: random.random_range(0..1_000),
            long: Duration::from_millis(random.random_range(3_000..55_000)),
            short: Duration::from_millis(random.random_range(1_000..15_000)),
        });
        at += Duration::from_millis(random.random_range(0..15_000));
    }
    operations
}

impl fmt::Display for Operation {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { at, kind, host, long, short, .. } = self;
        write!(formatter, "at {at:?}: {kind:?} (node-{host}, {}, pauses {long:?} and {short:?})", self.workload().name)
    }
}

impl Operation {
    fn workload(&self) -> &'static Workload {
        &WORKLOADS[self.workload]
    }

    /// Waits for its time and performs it, unless another operation holds its machine or the masters.
    pub async fn perform(&self, cluster: &Cluster) {
        sleep(self.at).await;
        let (admin, host, workload) = (&cluster.admin, &cluster.hosts[self.host], self.workload());
        let lock = match self.kind {
            Kind::Masters(_) => Some(&cluster.control_plane.busy),
            Kind::Host(_) => Some(&host.busy),
            _ => None,
        };
        let Ok(_guard) = lock.map(|lock| lock.try_lock()).transpose() else { return };
        cluster.judge.note(format_args!("begins: {self}"));
        match self.kind {
            Kind::DeletePod => {
                let pods = admin.pods_with(&["metadata", "labels", LABEL], workload.name).await;
                if let Some(pod) = pods.get(self.choice % pods.len().max(1)) {
                    admin.delete(PODS, pod, None).await;
                }
            }
            Kind::Rollout | Kind::Rollback => {
                let previous = admin.deploy(workload, &format!("writer:{}", self.at.as_millis())).await;
                if let Some(previous) = previous.filter(|_| self.kind == Kind::Rollback) {
                    sleep(self.short).await;
                    admin.deploy(workload, &previous).await;
                }
            }
            Kind::Drain => {
                admin.drain(&host.name).await;
                sleep(self.short).await;
                admin.uncordon(&host.name).await;
            }
            Kind::Backup => cluster.back_up().await,
            Kind::Masters(fault) => self.on_masters(fault, cluster).await,
            Kind::Host(fault) => self.on_host(fault, cluster, host).await,
        }
        cluster.judge.note(format_args!("ends: {self}"));
    }

    async fn on_masters(&self, fault: MasterFault, cluster: &Cluster) {
        match fault {
            MasterFault::Election | MasterFault::QuorumLoss => {
                let store = cluster.control_plane.master().store;
                store.lose_quorum();
                sleep(if fault == MasterFault::Election { self.short / 10 } else { self.long }).await;
                store.next_term();
            }
            MasterFault::Restore | MasterFault::RestoreElsewhere => {
                let backups = cluster.backups.lock().clone();
                if let Some(backup) = backups.get(self.choice % backups.len().max(1)) {
                    self.restore(cluster, backup, fault == MasterFault::RestoreElsewhere).await;
                }
            }
            MasterFault::Recover => {
                if let Some(survivor) = cluster.complete_snapshot().await {
                    sleep(self.short).await;
                    self.restore(cluster, &survivor, false).await;
                }
            }
        }
    }

    /// Starts a new epoch, to which the operation's host reconnects late unless it is busy.
    async fn restore(&self, cluster: &Cluster, backup: &Snapshot, marks_absent: bool) {
        let host = &cluster.hosts[self.host];
        let late = host.busy.try_lock().ok();
        if late.is_some() {
            host.set_partitioned(true);
        }
        cluster.control_plane.stop();
        sleep(self.short).await;
        let mut changes = Vec::new();
        if marks_absent {
            let reachable = cluster.hosts.iter().filter(|host| host.is_reachable());
            let survivors: BTreeSet<String> = reachable.map(|host| host.name.clone()).collect();
            changes = barque_controllers::nodes_after_restore(backup, &survivors, World::system().now());
        }
        cluster.judge.note(format_args!("restoring revision {}", backup.revision()));
        cluster.control_plane.restore(backup, changes).await;
        sleep(self.long).await;
        if late.is_some() {
            host.set_partitioned(false);
        }
        cluster.return_to_service().await;
    }

    async fn on_host(&self, fault: HostFault, cluster: &Cluster, host: &Host) {
        let (admin, node) = (&cluster.admin, host.name.as_str());
        match fault {
            HostFault::Partition => {
                host.set_partitioned(true);
                sleep(self.long).await;
                host.set_partitioned(false);
            }
            HostFault::DrainPartitioned => {
                host.set_partitioned(true);
                sleep(self.short).await;
                admin.drain(node).await;
                sleep(self.long).await;
                host.set_partitioned(false);
                admin.uncordon(node).await;
            }
            HostFault::AgentCrash => {
                host.kill_agent();
                sleep(if self.choice.is_multiple_of(2) { self.short } else { self.long }).await;
                host.start();
            }
            HostFault::AgentHang => {
                host.set_hung(true);
                sleep(self.long).await;
                host.set_hung(false);
            }
            HostFault::PowerCut => {
                host.power_off();
                sleep(self.long).await;
                self.boot_with_late_network(host).await;
            }
            HostFault::OutOfService => {
                host.power_off();
                sleep(self.short).await;
                admin.set_out_of_service(node, true).await;
                sleep(self.long).await;
                self.boot_with_late_network(host).await;
                sleep(self.short / 2).await;
                admin.set_out_of_service(node, false).await;
            }
            HostFault::DeleteRunningNode => self.delete_running_node(cluster, host).await,
            HostFault::DeleteDeadNode => {
                host.power_off();
                sleep(self.short).await;
                admin.delete(NODES, node, None).await;
                sleep(self.long).await;
                self.boot_with_late_network(host).await;
            }
            HostFault::Replace => {
                host.replace();
                sleep(self.short).await;
                admin.delete(NODES, node, None).await;
                for pod in admin.pods_on(node).await {
                    admin.delete(PODS, &pod, Some(0)).await;
                }
                sleep(self.short).await;
                host.start();
            }
        }
    }

    async fn boot_with_late_network(&self, host: &Host) {
        host.set_partitioned(true);
        host.start();
        sleep(self.short).await;
        host.set_partitioned(false);
    }

    /// There are no certificates to revoke, so a partition keeps the agent out until it rejoins.
    async fn delete_running_node(&self, cluster: &Cluster, host: &Host) {
        let epoch = cluster.control_plane.leader().await.store.term().epoch();
        if !host.obeys(epoch) {
            return;
        }
        host.set_partitioned(true);
        cluster.admin.delete(NODES, &host.name, None).await;
        sleep(DELETION_NOTICE).await;
        host.node_deleted();
        sleep(self.long.max(STOP_TIME)).await;
        host.kill_agent();
        host.forget_assignments();
        host.set_partitioned(false);
        host.start();
    }
}
