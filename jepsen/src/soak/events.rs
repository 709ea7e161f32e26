//! Carries events out with the manual's commands, and says which requests each may fail.
//!
//! The windows are the times of `docs/reference/node-failure.md` and `docs/operate/fencing.md`.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use barque_chaos::{Fault, Program, inject};
use barque_tests::wait::poll;
use parking_lot::Mutex;
use tokio::task::block_in_place;
use tokio::time::Instant;

use super::applications::{self, as_developer};
use super::pager::Pager;
use super::plan::Event;
use super::traffic::{self, Traffic};
use super::windows::{Scope, Target};
use crate::failure::{Harness, violation};
use crate::game_day::disaster::{self, Backups};
use crate::game_day::fleet::{Fleet, NODES, PAUSE};
use crate::game_day::observers::Observers;
use crate::game_day::operations;
use crate::game_day::plan::{Incident, Operation};

/// Until nodes avoid a dead machine, or masters have a new leader: 2 s, and as much again on shared cores.
const DETECTION: Duration = Duration::from_secs(4);
/// Until a dead node's Pods are replaced, and until its fenced Pod is.
const REPLACEMENT: Duration = Duration::from_secs(16);
const FENCING: Duration = Duration::from_secs(27);
/// For several Pods to start at once, and to pass their probes.
const START: Duration = Duration::from_secs(20);
pub const WHOLE_EVENT: Duration = Duration::MAX;
/// A problem is sent after 25 s and a check, and resolved within 45 s and a check.
pub const MESSAGE_TIMEOUT: Duration = Duration::from_secs(90);

pub struct Cluster<'a> {
    pub fleet: &'a Fleet,
    pub observers: Observers,
    pub traffic: Arc<Traffic>,
    pub pager: Arc<Mutex<Pager>>,
    /// The tarball of today's version.
    pub package: &'a Path,
    /// What an application served before its last deploy, until that is rolled back.
    pub former_pages: Mutex<BTreeMap<Target, String>>,
}

/// Whether a condition comes true in time.
pub async fn comes_true(timeout: Duration, condition: impl Fn() -> bool) -> bool {
    poll(timeout, PAUSE / 2, || async { condition().then_some(()).ok_or(()) }).await.is_ok()
}

impl Cluster<'_> {
    pub async fn carry_out(&self, event: Event, choice: usize) -> Harness<()> {
        let (fleet, node) = (self.fleet, NODES[choice % NODES.len()]);
        let master = fleet.admin(choice).ok_or("no master is up")?;
        let operate = |operation: Operation| operations::carry_out(fleet, operation, master, choice);
        match event {
            Event::Upgrade => self.upgrade().await,
            Event::Deploy => self.deploy(Target::Compose).await,
            Event::Rollback => self.roll_back(Target::Compose, "barque rollback shop --wait").await,
            Event::HelmUpgrade => self.deploy(Target::Ingress).await,
            Event::HelmRollback => self.roll_back(Target::Ingress, "helm rollback site --wait").await,
            Event::Drain => self.while_drained(node, async { Ok(()) }).await,
            Event::RebootNode => self.while_drained(node, self.reboot(node, "barque-agent docker")).await,
            Event::RebootMaster => self.reboot(master, "barque").await,
            Event::RestartDocker => {
                for target in [Target::Compose, Target::Ingress, Target::Database] {
                    self.traffic.allow(Scope::To(target), REPLACEMENT + START);
                }
                Ok(fleet.run(node, "systemctl restart docker").await.map(drop)?)
            }
            Event::Settings => operate(Operation::Settings).await,
            Event::RotateKeys => operate(Operation::RotateKeys).await,
            Event::RotateCa => {
                operate(Operation::RotateCa).await?;
                let restart = "kubectl rollout restart deploy/controller; kubectl rollout status deploy/controller";
                as_developer(fleet, restart).await.map(drop)
            }
            Event::RotateRecoveryKey => operate(Operation::RotateRecoveryKey).await,
            Event::ReplaceMaster => {
                self.traffic.allow(Scope::To(Target::Api), DETECTION);
                operate(Operation::Replace).await
            }
            Event::ReplaceNode => self.replace_node(node, master).await,
            Event::CutNode => self.cut_node(node).await,
            Event::CutLeader => {
                let leader = fleet.state().leader.clone().ok_or("no leader is known")?;
                let host = fleet.state().host_of(&leader).ok_or("the leader has no host")?;
                self.traffic.allow(Scope::To(Target::Api), DETECTION);
                self.cut_power(host).await;
                Ok(())
            }
            Event::HangMaster => self.hit_master(master, Fault::Hang(Program::Master)).await,
            Event::PartitionMaster => self.hit_master(master, Fault::NoPeers).await,
            Event::Restore => self.restore().await,
        }
    }

    /// Machines that join from now on get today's binary too.
    async fn upgrade(&self) -> Harness<()> {
        let script = format!(
            "tar -xzf '{}' -C bin --strip-components=2 --wildcards '*/bin/barque'
             barque cluster upgrade --binary bin/barque --sha256 $(sha256sum <bin/barque | cut -c1-64)",
            self.package.display()
        );
        as_developer(self.fleet, &script).await.map(drop)
    }

    async fn change(&self, target: Target, script: &str, wanted: &str) -> Harness<()> {
        as_developer(self.fleet, script).await?;
        poll(START, PAUSE, || async {
            for node in NODES.repeat(10) {
                let page = traffic::page(self.fleet, target, node).await?;
                if page != wanted {
                    return Err(format!("{node} serves {page}, not {wanted}").into());
                }
            }
            Ok(())
        })
        .await
    }

    async fn deploy(&self, target: Target) -> Harness<()> {
        let former = traffic::page(self.fleet, target, NODES[0]).await?;
        self.former_pages.lock().insert(target, former);
        let page = format!("page-{}", self.fleet.state().next_serial());
        self.change(target, &applications::deploy(target, &page), &page).await
    }

    /// `barque rollback` refuses to undo a rollback, so each follows a deploy.
    async fn roll_back(&self, target: Target, script: &str) -> Harness<()> {
        if !self.former_pages.lock().contains_key(&target) {
            self.deploy(target).await?;
        }
        let page = self.former_pages.lock().remove(&target).ok_or("nothing was deployed")?;
        self.change(target, script, &page).await
    }

    /// Without a disruption budget, a drain evicts an application's last replica too.
    async fn while_drained(&self, node: &str, work: impl Future<Output = Harness<()>>) -> Harness<()> {
        for target in self.dependents(node).await? {
            self.traffic.allow(Scope::To(target), DETECTION + START);
        }
        let drain = format!("kubectl drain {node} --ignore-daemonsets --delete-emptydir-data");
        as_developer(self.fleet, &drain).await?;
        work.await?;
        self.fleet.insist(Some(node), "busybox wget -qO- http://127.0.0.1:10256/healthz").await?;
        let uncordon = format!("kubectl wait node/{node} --for condition=Ready; kubectl uncordon {node}");
        as_developer(self.fleet, &uncordon).await.map(drop)
    }

    async fn dependents(&self, node: &str) -> Harness<Vec<Target>> {
        let mut found = Vec::new();
        for target in [Target::Compose, Target::Ingress, Target::Database] {
            found.extend(applications::depends_on(self.fleet, target, node).await?.then_some(target));
        }
        Ok(found)
    }

    async fn reboot(&self, host: &'static str, services: &str) -> Harness<()> {
        self.traffic.allow(Scope::Through(host), WHOLE_EVENT);
        self.fleet.run(host, &format!("systemctl stop {services}")).await?;
        self.fleet.power_off(host);
        self.fleet.power_on(host);
        Ok(())
    }

    async fn replace_node(&self, node: &'static str, master: &str) -> Harness<()> {
        let fleet = self.fleet;
        if fleet.run(master, &format!("barque volume list --node {node}")).await?.contains("ledger") {
            operations::carry_out(fleet, Operation::MoveVolume, master, 0).await?;
        }
        self.while_drained(node, async {
            self.traffic.allow(Scope::Through(node), WHOLE_EVENT);
            fleet.run(node, "barque reset --yes").await?;
            fleet.run(master, &format!("kubectl delete node {node}")).await?;
            fleet.power_off(node);
            fleet.erase_and_boot(node).await?;
            operations::join_node(fleet, node, master).await?;
            applications::prepare_node(fleet, node).await
        })
        .await
    }

    async fn cut_node(&self, node: &'static str) -> Harness<()> {
        for target in self.dependents(node).await? {
            let failover = if target == Target::Database { FENCING } else { REPLACEMENT };
            self.traffic.allow(Scope::To(target), failover + START);
        }
        self.traffic.allow(Scope::To(Target::Compose), DETECTION);
        self.traffic.allow(Scope::To(Target::Ingress), DETECTION);
        self.traffic.allow(Scope::Through(node), WHOLE_EVENT);
        self.cut_power(node).await;
        Ok(())
    }

    async fn cut_power(&self, host: &'static str) {
        self.fleet.power_off(host);
        self.await_message(host).await;
        self.fleet.power_on(host);
    }

    async fn hit_master(&self, host: &str, fault: Fault) -> Harness<()> {
        let bed = self.fleet.site.hosts.bed();
        self.fleet.site.step(&format!("{fault:?} on {host}"));
        self.traffic.allow(Scope::To(Target::Api), DETECTION);
        self.fleet.state().last_cut = Some(Instant::now());
        let injected = block_in_place(|| inject(bed, fault, &[host]))?;
        self.await_message(host).await;
        Ok(block_in_place(|| injected.heal(bed))?)
    }

    async fn await_message(&self, host: &str) {
        let name = self.fleet.state().machines[host].name.clone().unwrap_or_else(|| host.to_owned());
        if !comes_true(MESSAGE_TIMEOUT, || self.pager.lock().names(&name)).await {
            let detail = format!("no message has named {name} within {MESSAGE_TIMEOUT:?}");
            self.observers.report(self.fleet, [violation("missing-message", detail)]);
        }
    }

    /// PostgreSQL's share outlives the machines with every row. Its backup is tried afterwards, on an emptied table.
    async fn restore(&self) -> Harness<()> {
        let (fleet, rows) = (self.fleet, || self.traffic.log.lock().rows.clone());
        let backed_up = rows();
        let printed = as_developer(fleet, "barque cluster backup now 2>&1").await?;
        let backup = printed.split_once("data-postgresql-0 as ").and_then(|(_, rest)| rest.split([' ', ':']).next());
        let backup = backup.ok_or("PostgreSQL was not backed up")?;
        self.traffic.allow(Scope::All, WHOLE_EVENT);
        disaster::strike(fleet, Incident::LoseEverything, 0, true, &self.observers, &mut Backups::default()).await?;
        for node in NODES {
            applications::prepare_node(fleet, node).await?;
        }
        let check = || async { applications::check_database(fleet, &rows()).await };
        self.observers.report(fleet, poll(2 * MESSAGE_TIMEOUT, PAUSE, check).await?);
        traffic::sql(fleet, NODES[0], "TRUNCATE rows").await?;
        as_developer(fleet, &format!("barque volume restore data-postgresql-0 --backup {backup} --yes")).await?;
        self.traffic.log.lock().rows = backed_up;
        Ok(())
    }
}
