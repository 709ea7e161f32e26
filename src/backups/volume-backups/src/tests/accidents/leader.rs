//! The leader's two loops, in the order of their controllers, with the nodes' part in each job.

use barque_api::volume_copies::Identity;
use barque_proto::v1::backup_job::Kind;
use barque_proto::v1::backup_task::Work;
use barque_proto::v1::restore_volume_backup::Mode;
use barque_proto::v1::{BackupJobState, RestoreJob, RestoreVolumeBackup};

use super::super::*;
use super::machine::Directory;
use super::world::{Defect, Stored, World};
use crate::copies::nodes::identity_message;
use crate::copies::{decide, expiry};
use crate::inventory::{self, INVENTORIES, Inventories};
use crate::jobs::{self, Job, Obstacle};
use crate::{loads, relocation, reports};

impl World {
    fn save(&mut self, before: &Claim, next: &Claim) -> bool {
        next.differs_from(before) && next.writes(before).iter().fold(false, |_, op| self.stage(op))
    }

    /// Returns whether anything has changed.
    pub(super) fn pass_of_backups(&mut self) -> bool {
        self.commit();
        let (all, snapshot) = (self.cluster.all(), self.cluster.snapshot.clone());
        if all.iter().any(|claim| self.follow_bucket(claim)) {
            return true;
        }
        let changes = schedule::changes(&snapshot, &all, 1, self.now, || self.new_id());
        if changes.iter().fold(false, |_, (index, next)| self.save(&all[*index], next)) {
            return true;
        }
        all.iter().any(|claim| self.sync_catalog(claim)) || all.iter().any(|claim| self.advance(&all, claim))
    }

    fn follow_bucket(&mut self, claim: &Claim) -> bool {
        if self.defect == Some(Defect::IgnoresBucket) {
            return false;
        }
        let address = self.bucket.to_string();
        let next = relocation::after_change(claim, &address).or_else(|| {
            let ids = |all: &Vec<Stored>| all.iter().map(|stored| stored.backup.id.clone()).collect();
            let listing =
                self.buckets[self.bucket].folders.iter().map(|(name, all)| (name.clone(), ids(all))).collect();
            let is_due = claim.has_inherited() && (relocation::is_unchecked(claim) || relocation::awaits_copy(claim));
            is_due.then(|| relocation::after_listing(claim, &address, &listing))
        });
        next.is_some_and(|next| self.save(claim, &next))
    }

    fn sync_catalog(&mut self, claim: &Claim) -> bool {
        let (catalogs, mut next) = (&mut self.buckets[self.bucket].catalogs, claim.clone());
        if !claim.has_inherited() && claim.needs_lineage() {
            let earlier = &claim.unread_epochs()[1..];
            next.inherit(
                earlier[0],
                earlier.iter().find_map(|epoch| catalogs.get(&(claim.repository.clone(), *epoch))).cloned(),
            );
        } else if claim.has_inherited() && !claim.is_published() {
            catalogs.insert((claim.repository.clone(), claim.epoch()), claim.state.lineage.clone());
            next.state.published = claim.state.lineage.serial;
        }
        self.save(claim, &next)
    }

    fn advance(&mut self, all: &[Claim], claim: &Claim) -> bool {
        let (snapshot, Some(volume)) = (self.cluster.snapshot.clone(), &claim.volume) else { return false };
        let next = restores::advanced(&snapshot, all, claim, None, Decision::Scheduler);
        if self.update(&loads::marked(claim, next.unwrap_or_else(|| Object::clone(volume)))) {
            return true;
        }
        if !restores::pods_to_delete(&snapshot, claim).is_empty() && self.delete_pod(false) {
            return true;
        }
        let Some(job) = jobs::of(&snapshot, all, claim) else { return false };
        let report = match &job.obstacle {
            Some(Obstacle::Catalog) => return false,
            Some(Obstacle::Failure(why)) => Err(why.as_str()),
            None if self.machines[&job.node].is_off => Err("it does not respond"),
            None => self.execute(volume.name(), &job),
        };
        let report = report.as_ref().map_err(|why| *why);
        if let Some(next) = reports::after(claim, &job, report, self.now) {
            return self.save(claim, &next);
        }
        let (begun, task) = (claim.restore().unwrap(), report.map(|state| state.task.as_ref().unwrap()));
        let next = match restores::after(&begun, task, Failure::Other) {
            Some(next) => restores::checked(&snapshot, claim, begun.phase, next).applied_to(volume),
            None => restores::ended(volume, report.ok().and_then(reports::copy_in), self.new_id()),
        };
        self.update(&loads::marked(claim, next))
    }

    fn execute(&mut self, volume: &str, job: &Job) -> Result<BackupJobState, &'static str> {
        let folder = job.repository.as_ref().map(|(name, location)| location.folder(name)).unwrap_or_default();
        let mut stored = self.buckets[self.bucket].folders.get(&folder).cloned().unwrap_or_default();
        let (id, mut state) = (self.new_id(), BackupJobState::default());
        let find = |id: &str| {
            stored.iter().find(|it| it.backup.id.starts_with(id)).cloned().ok_or("the bucket has no such backup")
        };
        let directory = self.machines.get_mut(&job.node).unwrap().in_place_mut(volume);
        match (&job.kind, &job.work) {
            (Kind::Take(_), Some(Work::Take(options))) => {
                let directory = directory.ok_or("the volume's directory is missing")?;
                let (writes, consistency) =
                    (directory.writes.clone(), if self.uses_dumps { "command" } else { "live" });
                (directory.backup, directory.saved) = (id.clone(), (!self.uses_dumps).then(|| writes.clone()));
                // Only the first writes are large, so that no single one passes for a whole database.
                let bytes = Some(writes.iter().map(|write| if *write <= 2 { 50_000 } else { 100 }).sum::<u64>() + 20);
                let (time, claim_uid) = (options.time, options.claim_uid.clone());
                let backup = VolumeBackup { id, time, claim_uid, consistency: consistency.to_owned(), bytes };
                stored.insert(0, Stored { backup, task: job.id.clone(), writes });
                state.is_loadable = self.uses_dumps;
            }
            (Kind::Prune(prune), _) => stored.retain(|it| !prune.backups.contains(&it.backup.id)),
            (Kind::Load(_), _) if self.fails_loads => return Err("exited with 3"),
            (Kind::Load(load), _) => directory.unwrap().writes = find(&load.backup)?.writes,
            (Kind::Restore(restore), Some(Work::Restore(options))) => {
                let backup = job.repository.as_ref().map(|_| find(&options.backup)).transpose()?;
                return self.restore_on_node(volume, job, *restore, options, backup);
            }
            _ => panic!("{job:?}"),
        }
        state.taken_by = stored.iter().map(|it| (it.backup.id.clone(), it.task.clone())).collect();
        let backups = stored.iter().map(|it| it.backup.clone()).collect();
        state.task = Some(BackupTaskState { phase: Reported::Done.into(), message: String::new(), backups });
        self.buckets[self.bucket].folders.insert(folder, stored);
        Ok(state)
    }

    fn restore_on_node(
        &mut self,
        volume: &str,
        job: &Job,
        restore: RestoreJob,
        options: &RestoreVolumeBackup,
        backup: Option<Stored>,
    ) -> Result<BackupJobState, &'static str> {
        if let Some(repeated) = self.finished_jobs.get(&job.id) {
            return Ok(repeated.clone());
        }
        let (id, mut state, is_identified) = (self.new_id(), BackupJobState::default(), self.has_identities());
        let copies = jobs::restore_copies(&self.cluster.snapshot, &self.cluster.all(), &self.claim(), &job.node);
        let machine = self.machines.get_mut(&job.node).unwrap();
        let former = machine.in_place(volume).map(|directory| directory.identity.clone());
        match options.mode() {
            Mode::Fill if former.is_some() => return Err("the directory already exists"),
            Mode::Copy => {
                state.task = Some(BackupTaskState { phase: Reported::Copied.into(), ..Default::default() });
                return Ok(state);
            }
            _ if self.defect == Some(Defect::DeletesReplaced) => machine.remove(volume),
            _ => machine.set_aside(volume),
        }
        let current = copies.current.as_ref().map(inventory::identity);
        let identity = Identity::new(id, former.iter().chain(&current).filter(|_| is_identified));
        state.copy = is_identified.then(|| identity_message(&identity));
        let mut directory = Directory { volume: volume.to_owned(), identity, is_identified, ..Directory::default() };
        if let Some(backup) = backup.filter(|_| !restore.leave_empty) {
            (directory.backup, directory.saved) = (backup.backup.id, Some(backup.writes.clone()));
            directory.writes = backup.writes;
        }
        machine.directories.push(directory);
        state.task = Some(BackupTaskState { phase: Reported::Done.into(), ..Default::default() });
        self.finished_jobs.insert(job.id.clone(), state.clone());
        Ok(state)
    }

    /// Returns whether anything has changed.
    pub fn pass_of_copies(&mut self) -> bool {
        if !self.has_identities() {
            return false;
        }
        self.commit();
        let (claims, snapshot) = (self.cluster.all(), self.cluster.snapshot.clone());
        let all = Inventories::of(&snapshot).unwrap();
        let mut steps = decide::steps(&snapshot, &claims, &all, self.now, || self.new_id());
        let mut has_changed = steps.volumes.iter().fold(false, |_, volume| self.update(volume));
        has_changed |= !steps.pods_to_delete.is_empty() && self.delete_pod(false);
        let last_change = snapshot.list(VOLUMES, None).map(|volume| volume.revision().0).max().unwrap_or(0);
        for node in self.ready_nodes() {
            let machine = self.machines.get_mut(&node).unwrap();
            steps.commands.remove(&node).iter().flatten().for_each(|command| machine.execute(command));
            let known = all.by_node.get(&node).cloned().unwrap_or_default();
            let next =
                expiry::with_times(&snapshot, &claims, &all, known.after(&machine.report(), last_change), self.now);
            has_changed |= next != known && self.stage(&INVENTORIES.put(&node, &next));
        }
        has_changed
    }
}
