//! A cluster with the claim `data`, its node and a bucket in memory. The pure modules run as the controller runs them.

use std::collections::BTreeMap;

use barque_backup::History;
use barque_proto::v1::BackupJobState;
use barque_proto::v1::backup_job::Kind;
use barque_proto::v1::backup_task::Work;

use super::*;
use crate::jobs::{self, Job, Obstacle};
use crate::plan::decide::{self, Surveyed};
use crate::{PlanRequest, loads, reports};

pub const FULL: u64 = 100_000;
pub const EMPTY: u64 = 20;

#[derive(Debug, Clone, PartialEq)]
pub struct Stored {
    pub backup: VolumeBackup,
    pub task: String,
}

#[derive(Debug, Clone, Default, PartialEq)]
pub struct Repository {
    /// The newest first.
    pub snapshots: Vec<Stored>,
    pub is_corrupt: bool,
    /// Copies that failed attempts have left.
    pub garbage: usize,
}

#[derive(Default)]
pub struct Bucket {
    /// By epoch and generation.
    pub repositories: BTreeMap<(u32, u32), Repository>,
    pub catalogs: BTreeMap<u32, String>,
    pub count: std::cell::Cell<u32>,
}

impl Bucket {
    fn new_id(&self) -> String {
        format!("{:08x}", self.count.replace(self.count.get() + 1))
    }

    fn catalog(&self, epochs: &[u32]) -> Option<Lineage> {
        epochs.iter().find_map(|epoch| self.catalogs.get(epoch)).map(|json| serde_json::from_str(json).unwrap())
    }

    pub fn find(&self, id: &str) -> Option<(&Repository, &VolumeBackup)> {
        self.repositories.values().find_map(|it| Some((it, &it.snapshots.iter().find(|it| it.backup.id == id)?.backup)))
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    None,
    /// The dump breaks off.
    Upload,
    /// The snapshot is made, and the task fails all the same.
    AfterSnapshot,
    Prune,
    Catalog,
    Load,
    /// A restore cannot read its backup.
    Read,
}

#[derive(Clone)]
pub struct Site {
    pub(super) cluster: Cluster,
    pub now: i64,
    /// Of the application's data.
    pub bytes: u64,
    /// The backup whose data it was last given.
    pub restored: Option<String>,
    /// A restored dump that is a file in the volume.
    pub file: Option<VolumeBackup>,
    /// The backups that ended well, and the parts that were verified.
    pub taken: Vec<VolumeBackup>,
    pub parts: Vec<u32>,
}

impl Site {
    pub fn new(keep: u64, has_loader: bool) -> Self {
        let mut cluster = Cluster::new();
        (cluster.config.keep, cluster.config.keep_days, cluster.config.verify_every_minutes) = (keep, 0, None);
        cluster.claim("data", json!({}), json!({NODE: "a"}));
        let (taken, parts) = Default::default();
        let mut site = Self { cluster, now: NOW, bytes: FULL, restored: None, file: None, taken, parts };
        site.start_pod(has_loader);
        site
    }

    pub fn start_pod(&mut self, has_loader: bool) {
        self.cluster.pod("db", "data", "a");
        self.cluster.edit("pods", "ns", "db", |pod| {
            pod["status"]["conditions"] = json!([{"type": "ContainersReady", "status": "True"}]);
            pod["metadata"]["annotations"] = json!({"barque.dev/backup-command": "dump"});
            if has_loader {
                pod["metadata"]["annotations"][volume_dumps::RESTORE_COMMAND] = json!("load");
            }
        });
    }

    pub fn claim(&self) -> Claim {
        self.cluster.all().remove(0)
    }

    pub fn current(&self) -> Option<String> {
        self.claim().current().map(|entry| entry.id().to_owned())
    }

    pub fn problems(&self) -> String {
        self.cluster.problems(self.now)
    }

    pub fn change(&mut self, edit: impl FnOnce(&mut Claim)) {
        let mut next = self.claim();
        edit(&mut next);
        self.cluster.save(&self.claim(), &next);
    }

    /// Returns the id of the last backup that ended well.
    pub fn back_up(&mut self, bucket: &mut Bucket, fault: Fault) -> String {
        self.now += HOUR;
        self.run(bucket, fault);
        self.taken.last().map(|backup| backup.id.clone()).unwrap_or_default()
    }

    pub fn restore(&mut self, bucket: &mut Bucket, id: Option<&str>, fault: Fault) {
        let is_filling = self.claim().restore().is_some_and(|begun| begun.phase == Phase::Filling);
        let mut restore = restore(if is_filling { Phase::Filling } else { Phase::Copying });
        (restore.id, restore.backup) = (bucket.new_id(), id.map(str::to_owned));
        self.cluster.set_volume(restore.applied_to(&self.claim().volume.unwrap()));
        self.run(bucket, fault);
    }

    /// The cluster in a new epoch, from a backup of it. Returns the backup that the plan has shown, if machines are new.
    pub fn recover(&mut self, bucket: &Bucket, saved: &Snapshot, epoch: u32, loses_nodes: bool) -> Option<String> {
        self.cluster.snapshot = saved.clone();
        self.cluster.set_volume(restores::with(&self.claim().volume.unwrap(), None));
        let mut shown = None;
        if loses_nodes {
            let mut found = Surveyed::new(self.claim());
            found.claim.inherit(found.claim.epoch(), bucket.catalog(&found.claim.unread_epochs()));
            found.entry = decide::wanted(&[], &found.claim);
            let mut request = PlanRequest { now: epoch.into(), ..PlanRequest::default() };
            request.config.volumes = self.cluster.config.clone();
            let plan = decide::plan(&self.cluster.snapshot, &request, vec![found]).unwrap();
            plan.changes().iter().for_each(|op| self.cluster.snapshot.stage(op));
            let planned = &json!(plan)["claims"][0];
            shown = planned["backup"]["id"].as_str().filter(|_| planned["action"] == "restore").map(str::to_owned);
            let (all, on_a) = (self.cluster.all(), Decision::Node("a".to_owned()));
            let placed = restores::advanced(&self.cluster.snapshot, &all, &all[0], Some(Presence::Absent), on_a);
            self.cluster.set_volume(placed.unwrap());
        }
        let mut history = History::of(&self.cluster.snapshot).unwrap();
        history.enter(epoch, self.now);
        self.cluster.snapshot.stage(&history.put());
        shown
    }

    /// Until nothing is left to do at this time.
    pub fn run(&mut self, bucket: &mut Bucket, fault: Fault) {
        assert!((0..100).any(|_| !self.pass(bucket, fault)), "it does not come to rest: {:?}", self.claim().state);
    }

    fn pass(&mut self, bucket: &mut Bucket, fault: Fault) -> bool {
        let (all, snapshot) = (self.cluster.all(), self.cluster.snapshot.clone());
        let (claim, mut next) = (&all[0], all[0].clone());
        if let Some((_, changed)) = schedule::changes(&snapshot, &all, 1, self.now, || bucket.new_id()).pop() {
            next = changed;
        } else if !claim.has_inherited() {
            let earlier = &claim.unread_epochs()[1..];
            next.inherit(earlier[0], bucket.catalog(earlier));
        } else if !claim.is_published() && fault == Fault::Catalog {
            next.state.catalog_failure = Some("refused".to_owned());
        } else if !claim.is_published() {
            bucket.catalogs.insert(claim.epoch(), json!(claim.state.lineage).to_string());
            (next.state.published, next.state.catalog_failure) = (claim.state.lineage.serial, None);
        }
        if !next.differs_from(claim) {
            if let Some(volume) = restores::advanced(&snapshot, &all, claim, None, Decision::Scheduler) {
                self.cluster.set_volume(loads::marked(claim, volume));
                return true;
            }
            let Some(job) = jobs::of(&snapshot, &all, claim) else { return false };
            let report = match &job.obstacle {
                Some(Obstacle::Failure(why)) => Err(why.as_str()),
                Some(Obstacle::Catalog) => panic!("{job:?} waits for nothing"),
                None => self.execute(bucket, &job, fault),
            };
            let Some(reported) = reports::after(claim, &job, report.as_ref().map_err(|why| *why), self.now) else {
                let (begun, task) = (claim.restore().unwrap(), report.map(|state| state.task.unwrap()));
                let next = restores::after(&begun, task.as_ref().map_err(|why| *why), Failure::Other);
                // A volume that cannot be filled is given up here. The controller would go on trying.
                let next = next.filter(|next| next.phase != Phase::Filling);
                let next = next.map(|next| restores::checked(&snapshot, claim, begun.phase, next));
                let volume = restores::with(claim.volume.as_ref().unwrap(), next.as_ref());
                self.cluster.set_volume(loads::marked(claim, volume));
                return true;
            };
            next = reported;
        }
        self.cluster.save(claim, &next);
        true
    }

    fn give(&mut self, backup: &VolumeBackup) {
        (self.bytes, self.restored) = (backup.bytes.unwrap(), Some(backup.id.clone()));
    }

    pub fn load_by_hand(&mut self) {
        if let Some(backup) = self.file.take() {
            self.give(&backup);
        }
    }

    fn execute(&mut self, bucket: &mut Bucket, job: &Job, fault: Fault) -> Result<BackupJobState, &'static str> {
        let (id, mut state, mut absent) = (bucket.new_id(), BackupJobState::default(), Repository::default());
        let repository = match job.repository.as_ref().map(|(_, it)| (it.epoch, it.generation)) {
            Some(key) if job.writes() => bucket.repositories.entry(key).or_default(),
            key => key.and_then(|key| bucket.repositories.get_mut(&key)).unwrap_or(&mut absent),
        };
        let find =
            |id: &str| repository.snapshots.iter().map(|it| it.backup.clone()).find(|it| it.id == id).ok_or("gone");
        match (&job.kind, &job.work) {
            (Kind::Take(take), Some(Work::Take(options))) => {
                repository.garbage =
                    if take.prune_first { 0 } else { repository.garbage } + usize::from(fault == Fault::Upload);
                if fault == Fault::Upload {
                    return Err("exited with 1");
                }
                let (time, claim_uid, bytes) = (options.time, options.claim_uid.clone(), Some(self.bytes));
                let backup = VolumeBackup { id, time, claim_uid, consistency: "command".to_owned(), bytes };
                repository.snapshots.insert(0, Stored { backup: backup.clone(), task: job.id.clone() });
                if fault == Fault::AfterSnapshot {
                    return Err("the node does not respond");
                }
                self.taken.extend((!repository.is_corrupt).then_some(backup));
                (state.dump_file, state.has_restored_file) = ("dump".to_owned(), self.file.is_some());
            }
            (Kind::Prune(_), _) if fault == Fault::Prune => return Err("locked"),
            (Kind::Prune(prune), _) => {
                repository.snapshots.retain(|it| !prune.backups.contains(&it.backup.id));
                repository.garbage = 0;
            }
            (Kind::Restore(_), _) if fault == Fault::Read => return Err("a pack is missing"),
            (Kind::Restore(restore), Some(Work::Restore(options))) => {
                let backup = job.repository.as_ref().map(|_| find(&options.backup)).transpose()?;
                if options.mode() == barque_proto::v1::restore_volume_backup::Mode::Copy {
                    state.task = Some(BackupTaskState { phase: Reported::Copied.into(), ..Default::default() });
                    return Ok(state);
                }
                (self.bytes, self.restored, self.file) = (EMPTY, None, backup.filter(|_| !restore.leave_empty));
            }
            (Kind::Load(_), _) if fault == Fault::Load => return Err("exited with 2"),
            (Kind::Load(load), _) => {
                self.give(&find(&load.backup)?);
                self.file = None;
            }
            (Kind::Verify(verify), _) => self.parts.push(verify.part),
            _ => panic!("{job:?}"),
        }
        state.corruption = if repository.is_corrupt { "pack 1: does not exist" } else { "" }.to_owned();
        state.taken_by = repository.snapshots.iter().map(|it| (it.backup.id.clone(), it.task.clone())).collect();
        let backups = repository.snapshots.iter().map(|it| it.backup.clone()).collect();
        state.task = Some(BackupTaskState { phase: Reported::Done.into(), message: String::new(), backups });
        Ok(state)
    }
}
