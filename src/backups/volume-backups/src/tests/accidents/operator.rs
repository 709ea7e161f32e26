//! The status, the commands that it names, and an operator who runs them.

use std::collections::BTreeSet;
use std::sync::Arc;

use barque_admin::findings::{Finding, Severity};
use barque_admin::volume_backups::RestoreRequest;
use barque_api::volume_copies::{Current, Identity};
use barque_api::volume_move::{self, MOVE, Move};
use barque_chaos::history::Violation;

use super::super::*;
use super::machine::Directory;
use super::world::World;
use crate::copies::moves;
use crate::inventory::Copy;
use crate::routes::Scope;
use crate::routes::copies::{plan_deletion, plan_switch};
use crate::{RecoveryAdvice, copy_findings};

/// Why a command has done nothing.
#[derive(Debug)]
pub struct Refused(String);

fn refuse_if(is_refused: bool, why: &str) -> Result<(), Refused> {
    if is_refused { Err(Refused(why.to_owned())) } else { Ok(()) }
}

impl World {
    pub fn findings(&self) -> Vec<Finding> {
        let (snapshot, config, volume) = (&self.cluster.snapshot, &self.cluster.config, self.volume());
        let machine = self.home().map(|home| &self.machines[&home]).filter(|machine| !machine.is_off);
        let is_absent = machine.is_some_and(|machine| machine.in_place(volume.name()).is_none());
        let absent = BTreeSet::from_iter(is_absent.then(|| volume.name().to_owned()));
        let advice = RecoveryAdvice::new(snapshot, config, self.now);
        let mut found = copy_findings(snapshot, config, &advice, &absent, self.now).unwrap();
        let namesake =
            self.ready_nodes().into_iter().find(|node| self.machines[node].in_place(volume.name()).is_some());
        if let Some((finding, node)) = found.first_mut().zip(namesake).filter(|_| !self.has_identities()) {
            finding.remedy = format!("run `barque volume move data -n ns --to {node}`");
        }
        found.extend(findings(snapshot, config, self.now).1);
        found
    }

    fn warnings(&self) -> Vec<Finding> {
        self.findings().into_iter().filter(|finding| finding.severity != Severity::Info).collect()
    }

    fn judge(&mut self) {
        let is_warned = !self.warnings().is_empty();
        self.violations.extend(self.ledger.judge(&self.anywhere(), self.served().as_ref(), is_warned));
        let summary = findings(&self.cluster.snapshot, &self.cluster.config, self.now).0.unwrap();
        let stored = self.buckets[self.bucket].folders.values().flatten().count();
        if summary.starts_with("1 of 1") && stored == 0 {
            self.violations
                .push(Violation { kind: "untrue-status", detail: format!("{summary}, and the bucket is empty") });
        }
    }

    /// The commands of a remedy in the order that the operator tries them, having looked at the application's data.
    fn commands_in(&self, finding: &Finding) -> Vec<String> {
        let mut commands: Vec<String> = finding.remedy.split('`').skip(1).step_by(2).map(str::to_owned).collect();
        let keeps_data =
            |command: &String| ["accept", "--cancel", "delete-copy"].iter().any(|word| command.contains(word));
        let is_right = self.served().is_some_and(|served| self.ledger.is_satisfied_by(&served));
        commands.retain(|command| !command.contains("abandon") || command.contains("--restore"));
        // It is offered for a node that has the directory already.
        let has_directory =
            self.home().is_some_and(|home| self.machines[&home].in_place(self.volume().name()).is_some());
        commands.retain(|command| !command.contains("--cancel") || has_directory);
        commands.sort_by_key(|command| keeps_data(command) != is_right);
        commands
    }

    /// Until no warning is left that names a command which works. A machine that is off is left to later steps.
    pub fn follow_advice(&mut self) {
        let mut done: Vec<String> = Vec::new();
        'status: loop {
            self.settle();
            self.judge();
            let is_waiting = self.home().is_some_and(|home| self.machines[&home].is_off && self.has_node(&home));
            if !self.violations.is_empty() || is_waiting {
                return;
            }
            let (warnings, mut refusals) = (self.warnings(), Vec::new());
            self.log.extend(warnings.iter().map(|finding| format!("! {}\n  {}", finding.problem, finding.remedy)));
            let worst = warnings.iter().map(|finding| finding.severity).max();
            for finding in warnings.iter().filter(|finding| Some(finding.severity) == worst) {
                for command in self.commands_in(finding) {
                    if done.iter().filter(|earlier| **earlier == command).count() == 2 {
                        return self.violations.push(Violation { kind: "advice-circle", detail: command });
                    }
                    match self.command(&command) {
                        Ok(()) => done.push(command),
                        Err(Refused(why)) => {
                            refusals.push(why);
                            continue;
                        }
                    }
                    if finding.problem.contains("written there since the cluster's restore") {
                        self.rest();
                        let chosen = self.served().unwrap_or_default();
                        self.ledger.go_back_to(&chosen);
                    }
                    continue 'status;
                }
                if [&finding.remedy, &finding.problem]
                    .into_iter()
                    .chain(&refusals)
                    .any(|it| it.contains("set backup.s3 back"))
                {
                    return self.copy_former_buckets();
                }
            }
            if !warnings.is_empty() && self.ready_nodes().len() == self.machines.len() {
                self.violations
                    .push(Violation { kind: "advice-circle", detail: format!("no advice works: {refusals:?}") });
            }
            return;
        }
    }

    fn copy_former_buckets(&mut self) {
        self.log.push("copies the former buckets over".to_owned());
        let folders: Vec<_> = self.buckets.iter().rev().flat_map(|bucket| bucket.folders.clone()).collect();
        let (today, mut has_copied) = (&mut self.buckets[self.bucket].folders, false);
        for (name, backups) in folders {
            let known = today.entry(name).or_default();
            let new: Vec<_> =
                backups.into_iter().filter(|it| known.iter().all(|old| old.backup.id != it.backup.id)).collect();
            has_copied |= !new.is_empty();
            known.extend(new);
        }
        if has_copied {
            self.follow_advice();
        }
    }

    pub fn command(&mut self, command: &str) -> Result<(), Refused> {
        let words: Vec<&str> = command.split(' ').collect();
        let flag = |name: &str| words.iter().skip_while(|word| **word != name).nth(1).copied();
        let (claim, mut next) = (self.claim(), self.claim());
        let outcome = match words[..3] {
            ["barque", "volume", "move"] => self.move_to(flag("--to").unwrap()),
            ["barque", "volume", "abandon"] => self.abandon(),
            ["barque", "volume", "restore"] if words.contains(&"--undo") => self.use_copy(""),
            ["barque", "volume", "restore"] if words.contains(&"--cancel") && claim.restore().is_some() => {
                self.update(&restores::with(&self.volume(), None));
                Ok(())
            }
            ["barque", "volume", "restore"] if words.contains(&"--cancel") => {
                next.keep_present_data();
                Ok(())
            }
            ["barque", "volume", "restore"] => self.restore(flag("--backup")),
            ["barque", "volume", "use-copy"] => self.use_copy(words[4]),
            ["barque", "volume", "delete-copy"] => {
                let planned = plan_deletion(&self.cluster.snapshot, &self.cluster.all(), words[3], "");
                planned.map_err(|error| Refused(error.message))?;
                for machine in self.machines.values_mut().filter(|machine| !machine.is_off) {
                    machine.directories.retain(|found| found.identity.id != words[3]);
                }
                self.ledger.destroy_all_but(&self.anywhere());
                Ok(())
            }
            ["barque", "volume", "accept"] => {
                next.accept();
                refuse_if(!next.differs_from(&claim), "the claim has nothing to accept")
            }
            ["barque", "volume", "backup"] => {
                next.record.requested += 1;
                refuse_if(claim.is_in_transit() || crate::loads::is_pending(&self.cluster.snapshot, &claim), "not now")
            }
            _ => Err(Refused("it changes nothing".to_owned())),
        };
        if outcome.is_ok() && next.differs_from(&claim) {
            self.cluster.save(&claim, &next);
        }
        self.log.push(format!("$ {command}: {outcome:?}"));
        outcome
    }

    fn request_restore(&mut self, backup: &str, abandon: bool) -> Result<(), Refused> {
        let scope =
            Scope { snapshot: Arc::new(self.cluster.snapshot.clone()), claims: self.cluster.all(), is_admin: true };
        let (claim, mut request) = (self.claim(), RestoreRequest::default());
        (request.backup, request.abandon) = (backup.to_owned(), abandon);
        let (volume, restore) =
            scope.plan_restore(&claim, &request, self.new_id()).map_err(|error| Refused(error.message))?;
        self.update(&restore.applied_to(volume));
        Ok(())
    }

    /// Where the operator is asked for an `ID`, it is the candidate with more data.
    fn restore(&mut self, named: Option<&str>) -> Result<(), Refused> {
        let claim = self.claim();
        let id = match (named, claim.choice()) {
            (Some("ID"), Some(choice)) => {
                [choice.newest, choice.earlier].into_iter().max_by_key(|it| it.backup.bytes).map(Entry::id)
            }
            (None, Some(_)) => return Err(Refused("name one with --backup".to_owned())),
            (named, _) => named.or(claim.current().map(Entry::id)),
        };
        let id = id.ok_or_else(|| Refused("there is no backup".to_owned()))?;
        self.request_restore(id, false)?;
        self.ledger.go_back_to(&self.content(id));
        Ok(())
    }

    fn abandon(&mut self) -> Result<(), Refused> {
        let claim = self.claim();
        let shown = claim.current().filter(|entry| claim.choice().is_none() && !entry.is_elsewhere).map(Entry::id);
        if claim.current().is_none() && claim.choice().is_none() && claim.restore().is_none() {
            self.ledger.go_back_to(&BTreeSet::new());
            self.delete_claim();
            return Ok(());
        }
        self.request_restore(shown.unwrap_or_default(), true)?;
        if let Some(entry) = claim.current() {
            self.ledger.go_back_to(&self.content(entry.id()));
        }
        self.delete_pod(true);
        Ok(())
    }

    fn use_copy(&mut self, id: &str) -> Result<(), Refused> {
        let planned =
            plan_switch(&self.cluster.snapshot, &self.cluster.all(), &self.claim(), (id, true), self.new_id());
        let (volume, copy) = planned.map_err(|error| Refused(error.message))?;
        let writes = self.directories().find(|directory| directory.identity.id == copy.id).unwrap().writes.clone();
        self.update(&volume);
        self.ledger.go_back_to(&writes);
        Ok(())
    }

    fn move_to(&mut self, to: &str) -> Result<(), Refused> {
        let (volume, from) = (self.volume(), self.home().ok_or_else(|| Refused("it has no node".to_owned()))?);
        refuse_if(Restore::of(&volume).is_some(), "the volume has an unfinished restore")?;
        refuse_if(self.machines[&from].is_off && self.has_node(&from), "its Pod does not stop")?;
        let [source, target] = [&*from, to].map(|node| self.machines[node].in_place(volume.name()).cloned());
        let source = source.filter(|_| !self.machines[&from].is_off);
        let reported = |directory: &Directory| Copy::reported(&directory.report());
        let current = Current::of(&volume);
        if let Some(target) = target {
            let verdict = moves::is_current(&volume, source.as_ref().map(reported).as_ref(), &reported(&target));
            refuse_if(!verdict.unwrap_or(source.is_none() && !self.has_identities()), "the directory already exists")?;
        } else {
            let admits = |found: &Directory| {
                current.as_ref().is_none_or(|it| it.admits(&from, found.is_identified.then_some(&found.identity)))
            };
            let source = source.filter(admits).ok_or_else(|| Refused("its node does not have it".to_owned()))?;
            let identity = Identity::new(self.new_id(), [&source.identity]);
            let (is_identified, writes) = (self.has_identities(), source.writes);
            let copy = Directory { volume: source.volume, identity, is_identified, writes, ..Directory::default() };
            self.machines.get_mut(to).unwrap().directories.push(copy);
            self.machines.get_mut(&from).unwrap().remove(volume.name());
        }
        let switched = Move {
            id: self.new_id(),
            attempt: 1,
            phase: volume_move::Phase::Switched,
            from,
            from_path: String::new(),
            from_identity: String::new(),
            to: to.to_owned(),
            to_path: format!("/v/{}", volume.name()),
            to_hostname: to.to_owned(),
        };
        let mut volume = switched.applied_to(&volume);
        volume.remove(&["metadata", "annotations", MOVE]);
        self.update(&volume);
        self.delete_pod(false);
        Ok(())
    }
}
