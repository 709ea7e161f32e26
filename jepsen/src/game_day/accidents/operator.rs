//! The operator: runs what the status advises, notes in the ledger what each command gives up, and judges the result.

use std::cmp::Reverse;
use std::time::Duration;

use barque_chaos::history::Violation;
use barque_chaos::history::accidents::{Ledger, Writes};
use serde::Deserialize as _;
use serde_json::Value;
use tokio::time::{Instant, sleep};

use super::advice::{self, ANY_BACKUP, Action, Advice, Conclusion, Data, Finding, View, has_flag, named_backup};
use super::application::{self, FULL_NAME, NAMESPACE};
use super::cluster::{self, MASTER};
use super::storage;
use crate::failure::{Harness, violation};
use crate::game_day::fleet::{Fleet, PAUSE};
use crate::observed::list;

/// Longer than a restore whose five loads fail.
const COMMAND_TIMEOUT: Duration = Duration::from_mins(3);
/// For all advice after one step.
const SETTLE_TIMEOUT: Duration = Duration::from_mins(8);
/// A scan can miss a directory that an agent is renaming, so a loss must last this long.
const SCAN_TIMEOUT: Duration = Duration::from_secs(5);
/// How often the same advice is followed after one step.
const MAX_REPEATS: usize = 2;
/// A backup with one of these notes is not chosen.
const BAD_NOTES: [&str; 4] = ["shrunk", "before load", "corrupt", "other bucket"];

/// How long a conclusion must hold. The status lags behind a command, and shows states that pass by themselves.
fn hold_time(conclusion: &Conclusion, followed: &[Advice]) -> Duration {
    match conclusion {
        Conclusion::Follow(advice) if advice.is_drastic || followed.contains(advice) => Duration::from_secs(20),
        Conclusion::Follow(_) | Conclusion::Settled => Duration::from_secs(2),
        Conclusion::Unsettled => Duration::from_secs(15),
        Conclusion::Misleading => Duration::from_secs(30),
        Conclusion::Down => Duration::from_mins(2),
    }
}

/// A backup that the cluster lists as good, and that has data.
pub struct Backup {
    pub id: String,
    pub is_dump: bool,
}

pub struct Operator<'a> {
    pub fleet: &'a Fleet,
    pub ledger: Ledger,
    pub violations: Vec<Violation>,
    /// Where backups go, if that was changed since the installation or the last restore of the cluster.
    pub prefix: Option<String>,
    /// The claim is new. Only its first backup shows the cluster that it is empty.
    needs_first_backup: bool,
}

impl<'a> Operator<'a> {
    pub fn new(fleet: &'a Fleet) -> Self {
        Self { fleet, ledger: Ledger::default(), violations: Vec::new(), prefix: None, needs_first_backup: false }
    }

    pub fn report(&mut self, found: Violation) {
        self.fleet.site.step(&format!("VIOLATION {}: {}", found.kind, found.detail));
        self.violations.push(found);
    }

    /// Runs a command on the master, and leaves the ledger as it is.
    pub async fn execute(&self, command: &str) -> Result<String, String> {
        self.fleet.run(MASTER, &format!("timeout {} {command}", COMMAND_TIMEOUT.as_secs())).await
    }

    /// `barque volume backups`, which has an item for each namespace that had the claim.
    async fn listing(&self) -> Harness<Value> {
        let command = format!("barque volume backups -n {NAMESPACE} -o json");
        Ok(serde_json::from_str(&self.fleet.insist(None, &command).await?)?)
    }

    /// The item of the claim that exists, or null.
    pub async fn listed_claim(&self) -> Harness<Value> {
        let listing = self.listing().await?;
        let claim = list(&listing, "items").find(|item| item["claimUid"].is_string()).cloned();
        Ok(claim.unwrap_or_default())
    }

    /// The newest first.
    pub async fn good_backups(&self) -> Harness<Vec<Backup>> {
        let (listing, snapshots) = (self.listing().await?, storage::snapshots(self.fleet).await?);
        let mut listed: Vec<&Value> = list(&listing, "items").flat_map(|item| list(item, "backups")).collect();
        listed.sort_by_key(|backup| Reverse(backup["time"].as_i64()));
        let mut good = Vec::new();
        for backup in listed {
            let id = backup["id"].as_str().ok_or("a backup has no id")?;
            let mut notes = list(&backup["lineage"], "notes").filter_map(Value::as_str);
            let has_data = storage::find(&snapshots, id).is_some_and(|snapshot| !snapshot.writes.is_empty());
            if has_data && !notes.any(|note| BAD_NOTES.contains(&note)) {
                good.push(Backup { id: id.to_owned(), is_dump: backup["consistency"] == "command" });
            }
        }
        Ok(good)
    }

    /// If no backup was shown, the operator has agreed to any, and so expects only what all of them have.
    async fn go_back_to(&mut self, shown: Option<&str>) -> Harness<()> {
        let snapshots = storage::snapshots(self.fleet).await?;
        let writes = match shown.and_then(|id| storage::find(&snapshots, id)) {
            Some(snapshot) => Some(snapshot.writes.clone()),
            None => snapshots.iter().map(|snapshot| snapshot.writes.clone()).reduce(|all, next| &all & &next),
        };
        self.ledger.go_back_to(&writes.unwrap_or_default());
        Ok(())
    }

    /// The claim with this volume was deleted. Its directories go later, when their nodes get to it.
    pub async fn give_up(&mut self, volume: &str) -> Harness<()> {
        let remaining = storage::anywhere(self.fleet, |path| !path.contains(volume)).await?;
        self.ledger.destroy_all_but(&remaining);
        self.needs_first_backup = true;
        Ok(())
    }

    /// Runs a `barque volume restore` in place, and chooses a backup if it would ask. True if it succeeds.
    pub async fn restore(&mut self, command: &str) -> Harness<bool> {
        let has_placeholder = command.contains(ANY_BACKUP);
        let (before, mut command) = (self.listed_claim().await?, command.replace(ANY_BACKUP, ""));
        let (is_undo, current) = (has_flag(&command, "--undo"), before["lineage"]["current"]["id"].as_str());
        let must_choose = has_placeholder || current.is_none() || !before["lineage"]["choice"].is_null();
        if must_choose && !is_undo && named_backup(&command).is_none() {
            let newest = self.good_backups().await?.into_iter().next();
            command.extend(newest.map(|backup| format!(" --backup {}", backup.id)));
        }
        let is_done = self.execute(&command).await.is_ok();
        let after = self.listed_claim().await?;
        // The cluster goes on with a restore that the command has stopped waiting for.
        let has_begun = after["restore"].is_object() && after["restore"]["id"] != before["restore"]["id"];
        if is_done || has_begun || after["lineage"]["loading"].is_string() {
            self.go_back_to(named_backup(&command).or(current).filter(|_| !is_undo)).await?;
        }
        Ok(is_done)
    }

    /// Runs a `barque volume abandon --restore`. True if it succeeds; it fails if a backup has to be chosen.
    pub async fn abandon(&mut self, command: &str) -> Harness<bool> {
        let Ok(printed) = self.execute(&format!("{command} -o json")).await else { return Ok(false) };
        let result: Value = serde_json::from_str(&printed)?;
        let loss = &result["claims"][0];
        let Some(volume) = loss["volume"].as_str() else { return Ok(true) };
        if application::volume(self.fleet).await?.is_some_and(|present| present.name == volume) {
            self.go_back_to(loss["backup"]["id"].as_str()).await?;
        } else {
            self.give_up(volume).await?;
        }
        Ok(true)
    }

    async fn use_copy(&mut self, command: &str) {
        let is_in_copy = |path: &str| command.split_whitespace().any(|id| path.contains(&format!(".copies/{id}/")));
        let writes = storage::on_disks(self.fleet, is_in_copy);
        if self.execute(command).await.is_ok() {
            self.ledger.go_back_to(&writes);
        }
    }

    pub async fn set_prefix(&mut self, prefix: String) -> Harness<()> {
        self.fleet.insist(None, &format!("barque cluster config set backup.s3.prefix={prefix}")).await?;
        self.prefix = Some(prefix);
        Ok(())
    }

    /// A command that fails is no error: the status then advises it again, or something else.
    async fn follow(&mut self, action: &Action) -> Harness<()> {
        match action {
            Action::SetBucketBack(id) => {
                let snapshots = storage::snapshots(self.fleet).await?;
                if let Some(snapshot) = storage::find(&snapshots, id) {
                    self.set_prefix(snapshot.prefix.clone()).await?;
                }
            }
            Action::Run(command) => match advice::verb(command) {
                "restore" if !has_flag(command, "--cancel") && !has_flag(command, "--to") => {
                    self.restore(command).await?;
                }
                "abandon" => {
                    self.abandon(command).await?;
                }
                "use-copy" => self.use_copy(command).await,
                _ => {
                    let _ = self.execute(command).await;
                }
            },
        }
        Ok(())
    }

    /// Returns what the application serves too.
    async fn look(&self) -> Harness<(View, Option<Writes>)> {
        let fleet = self.fleet;
        let (served, status) = (application::served(fleet).await?, cluster::status(fleet).await?);
        let mut findings = Vec::<Finding>::deserialize(&status["findings"])?;
        findings.retain(|finding| finding.subject == FULL_NAME || finding.problem.contains(FULL_NAME));
        let data = match &served {
            Some(writes) if self.ledger.is_satisfied_by(writes) => Data::Right,
            Some(_) => Data::Stale,
            None => Data::Down,
        };
        let awaited = cluster::machines_awaited(fleet).await?;
        let machine = application::volume(fleet).await?.and_then(|volume| volume.machine);
        let lacks_machine =
            machine.is_some_and(|machine| awaited.contains(&machine)) || cluster::machines_on(fleet).is_empty();
        let is_counted = status["summary"]["volume-backups"].as_str().is_some_and(|line| line.starts_with("1 of 1 "));
        let overstates_backups =
            is_counted && self.prefix.as_deref().is_some_and(|prefix| !storage::has_snapshot(fleet, prefix));
        Ok((View { findings, data, awaited, lacks_machine, overstates_backups }, served))
    }

    /// Returns what the operator saw last.
    async fn follow_all_advice(&mut self) -> Harness<(View, Option<Writes>)> {
        let (deadline, mut followed) = (Instant::now() + SETTLE_TIMEOUT, Vec::<Advice>::new());
        let mut held: Option<(Conclusion, Instant)> = None;
        loop {
            if self.needs_first_backup && application::ready_pod(self.fleet).await?.is_some() {
                self.needs_first_backup = self.execute(&application::command("backup", "")).await.is_err();
            }
            let (view, served) = self.look().await?;
            let conclusion = advice::conclude(&view);
            let since = match held.take() {
                Some((earlier, since)) if earlier == conclusion => since,
                _ => {
                    self.fleet.site.note(&format!("{conclusion:?}: serves {served:?}; {view:?}"));
                    Instant::now()
                }
            };
            if Instant::now() >= deadline {
                self.report(violation("no-recovery", format!("the status does not settle: {:?}", view.findings)));
                return Ok((view, served));
            }
            if since.elapsed() < hold_time(&conclusion, &followed) {
                held = Some((conclusion, since));
                sleep(PAUSE).await;
            } else if let Conclusion::Follow(advice) = conclusion {
                if followed.iter().filter(|earlier| **earlier == advice).count() >= MAX_REPEATS {
                    let detail = format!("{advice:?} is advised again after {followed:?}: {:?}", view.findings);
                    self.report(violation("advice-circle", detail));
                    return Ok((view, served));
                }
                println!("  {} advises {:?}", advice.code, advice.action);
                self.follow(&advice.action).await?;
                followed.push(advice);
            } else {
                // A machine that is off may be the cause, even if no finding says so.
                if conclusion == Conclusion::Down && cluster::machines_off(self.fleet).is_empty() {
                    let detail = format!("the application is down, and nothing is advised: {:?}", view.findings);
                    self.report(violation("no-recovery", detail));
                }
                if conclusion == Conclusion::Misleading && view.overstates_backups {
                    let detail = "the claim counts as backed up, but today's bucket has no snapshot of it";
                    self.report(violation("untrue-status", detail.to_owned()));
                }
                return Ok((view, served));
            }
        }
    }

    /// Follows the advice until none is left, and reports the violations.
    pub async fn settle(&mut self) -> Harness<()> {
        let (view, served) = self.follow_all_advice().await?;
        let deadline = Instant::now() + SCAN_TIMEOUT;
        loop {
            let anywhere = storage::anywhere(self.fleet, |_| true).await?;
            let found = self.ledger.judge(&anywhere, served.as_ref(), view.is_warned());
            if found.is_empty() || Instant::now() >= deadline {
                for one in found {
                    self.report(one);
                }
                return Ok(());
            }
            sleep(PAUSE).await;
        }
    }
}
