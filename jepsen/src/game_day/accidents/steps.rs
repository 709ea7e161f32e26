//! The accidents themselves.

use barque_chaos::history::accidents::{Accident, Step, Writes};
use barque_tests::wait::{DEADLINE, poll};
use serde::Serialize;

use super::application::{self, CLAIM, FAILING_LOADS, NAMESPACE, command};
use super::cluster::{self, MASTER};
use super::operator::Operator;
use crate::failure::{Harness, violation};
use crate::game_day::fleet::{Fleet, PAUSE};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Outcome {
    Done,
    /// Its command was refused, or has failed. That is no violation.
    Failed,
    /// It cannot happen now.
    Skipped,
}

impl Outcome {
    fn of(is_done: bool) -> Self {
        if is_done { Self::Done } else { Self::Failed }
    }
}

fn pick<T>(candidates: &[T], choice: usize) -> Option<&T> {
    candidates.get(choice % candidates.len().max(1))
}

/// The machines with power, except one.
fn others(fleet: &Fleet, machine: &str) -> Vec<&'static str> {
    cluster::machines_on(fleet).into_iter().filter(|other| *other != machine).collect()
}

async fn claims_machine(fleet: &Fleet) -> Harness<Option<&'static str>> {
    Ok(application::volume(fleet).await?.and_then(|volume| volume.machine))
}

async fn check_serves(fleet: &Fleet, writes: &Writes) -> Harness<()> {
    match application::served(fleet).await? {
        Some(served) if writes.is_subset(&served) => Ok(()),
        Some(served) => Err(format!("the application serves {served:?}").into()),
        None => Err("the application is down".into()),
    }
}

/// What the steps of a run share.
pub struct Sequence<'a> {
    pub operator: Operator<'a>,
    /// The file with the last backup of the cluster.
    cluster_backup: Option<String>,
}

impl<'a> Sequence<'a> {
    pub fn new(operator: Operator<'a>) -> Self {
        Self { operator, cluster_backup: None }
    }

    pub async fn take(&mut self, step: Step) -> Harness<Outcome> {
        let fleet = self.operator.fleet;
        fleet.site.step(&step.to_string());
        match step.accident {
            Accident::LoseMachine => {
                let machine = claims_machine(fleet).await?.filter(|name| cluster::machines_on(fleet).contains(name));
                let Some(machine) = machine else { return Ok(Outcome::Skipped) };
                cluster::lose(fleet, machine).await?;
            }
            Accident::BringBack => {
                let off = cluster::machines_off(fleet);
                let Some(&machine) = pick(&off, step.choice) else { return Ok(Outcome::Skipped) };
                cluster::bring_back(fleet, machine).await?;
            }
            Accident::Abandon => return self.abandon(!step.choice.is_multiple_of(2)).await,
            Accident::ChangeBucket => {
                let serial = fleet.state().next_serial();
                self.operator.set_prefix(format!("later-{serial}")).await?;
            }
            Accident::BackUpCluster => {
                // Unlike `backup now`, this does not back the claim up too.
                let serial = fleet.state().next_serial();
                let file = format!("cluster-{serial}.backup");
                fleet.run(MASTER, &format!("barque cluster backup --to {file}")).await?;
                self.cluster_backup = Some(file);
            }
            Accident::RestoreCluster => {
                let Some(file) = &self.cluster_backup else { return Ok(Outcome::Skipped) };
                cluster::restore(fleet, file).await?;
                // The settings go back too.
                self.operator.prefix = None;
            }
            _ => {
                let Some(pod) = application::ready_pod(fleet).await? else { return Ok(Outcome::Skipped) };
                return self.take_with_pod(step, pod.machine).await;
            }
        }
        Ok(Outcome::Done)
    }

    /// The steps that need the Pod to be ready, which it is on `machine`.
    async fn take_with_pod(&mut self, step: Step, machine: &str) -> Harness<Outcome> {
        let fleet = self.operator.fleet;
        match step.accident {
            Accident::Write => {
                let write = self.operator.ledger.next_write();
                let is_acknowledged = application::append(fleet, write).await;
                if is_acknowledged {
                    self.operator.ledger.acknowledge(write);
                }
                Ok(Outcome::of(is_acknowledged))
            }
            Accident::BackUp => Ok(Outcome::of(self.operator.execute(&command("backup", "")).await.is_ok())),
            Accident::Move => {
                let targets = others(fleet, machine);
                let Some(target) = pick(&targets, step.choice) else { return Ok(Outcome::Skipped) };
                Ok(Outcome::of(self.operator.execute(&command("move", &format!("--to {target}"))).await.is_ok()))
            }
            Accident::Restore => {
                let backups = self.operator.good_backups().await?;
                let Some(backup) = pick(&backups, step.choice) else { return Ok(Outcome::Skipped) };
                let restore = command("restore", &format!("--backup {} --yes", backup.id));
                Ok(Outcome::of(self.operator.restore(&restore).await?))
            }
            Accident::FailLoad => self.fail_load(machine, step.choice).await,
            // The claim lasts as long as its Pod.
            Accident::DeleteClaim => self.delete(&format!("-n {NAMESPACE} statefulset/db pvc/{CLAIM}")).await,
            Accident::DeleteNamespace => self.delete(&format!("namespace {NAMESPACE}")).await,
            other => Err(format!("the game day has no step {other}").into()),
        }
    }

    async fn abandon(&mut self, deletes_node: bool) -> Harness<Outcome> {
        let fleet = self.operator.fleet;
        let machine = claims_machine(fleet).await?.filter(|machine| !others(fleet, machine).is_empty());
        let Some(machine) = machine else { return Ok(Outcome::Skipped) };
        cluster::lose(fleet, machine).await?;
        // After the deletion of a Node, the status says how to go on. But a restore that waits for that Node would
        // begin without showing its backup, so the operator then asks for it first.
        let is_asked = !deletes_node || self.operator.listed_claim().await?["restore"].is_object();
        let abandon = format!("barque volume abandon --node {machine} --restore --yes");
        let is_done = !is_asked || self.operator.abandon(&abandon).await?;
        if deletes_node {
            fleet.run(MASTER, &format!("kubectl delete node {machine} --ignore-not-found --timeout 60s")).await?;
        }
        Ok(Outcome::of(is_done))
    }

    async fn fail_load(&mut self, machine: &str, choice: usize) -> Harness<Outcome> {
        let fleet = self.operator.fleet;
        let mut dumps = self.operator.good_backups().await?;
        dumps.retain(|backup| backup.is_dump);
        let Some(dump) = pick(&dumps, choice) else { return Ok(Outcome::Skipped) };
        let Some(former) = application::served(fleet).await? else { return Ok(Outcome::Skipped) };
        fleet.run(machine, &format!("touch {FAILING_LOADS}")).await?;
        // The ledger does not go back: the restore fails, so nothing is given up.
        let _ = self.operator.execute(&command("restore", &format!("--backup {} --yes", dump.id))).await;
        // This comes before any advice, because another restore would excuse the missing writes.
        if let Err(error) = poll(DEADLINE, PAUSE, || check_serves(fleet, &former)).await {
            let detail = format!("the writes {former:?} do not return after a failed load: {error}");
            self.operator.report(violation("no-recovery", detail));
        }
        fleet.run(machine, &format!("rm {FAILING_LOADS}")).await?;
        Ok(Outcome::Done)
    }

    async fn delete(&mut self, objects: &str) -> Harness<Outcome> {
        let fleet = self.operator.fleet;
        let Some(volume) = application::volume(fleet).await? else { return Ok(Outcome::Skipped) };
        fleet.run(MASTER, &format!("kubectl delete {objects} --timeout 120s")).await?;
        self.operator.give_up(&volume.name).await?;
        application::deploy(fleet).await?;
        Ok(Outcome::Done)
    }
}
