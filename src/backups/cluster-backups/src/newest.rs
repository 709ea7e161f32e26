//! The newest backups on this master and in its bucket, compared with the cluster as it is today.

use std::fs::File;
use std::io::BufReader;
use std::time::Duration;

use barque_admin::findings::{BackupHealth, NewestBackup};
use barque_backup::{BackupName, Bucket};
use barque_process::errors::chain;
use barque_store::Store;
use tokio::task::spawn_blocking;
use tokio::time::Instant;
use tracing::warn;

use super::UPLOAD_FAILING;
use super::basis::Basis;
use super::directory::Directory;
use super::error::Error;
use super::seen::Inspected;
use super::service::{Backups, open};

/// How much of a backup in the bucket is read: more than its keys, settings and header take.
const START_BYTES: usize = 4 << 20;
/// A local backup is expected this soon after a start or a change.
const DUE_WITHIN: Duration = Duration::from_mins(1);

fn inspected(name: BackupName, read: Result<Basis, barque_backup::FormatError>) -> Inspected {
    let read = read.inspect_err(|error| warn!(backup = %name, error = chain(error), "the newest backup is unreadable"));
    Inspected { name, basis: read.unwrap_or_default() }
}

impl Backups {
    pub(super) async fn today(&self) -> Result<Basis, Error> {
        let (config, store) = (self.source.config.clone(), self.source.store.clone());
        let today = spawn_blocking(move || Basis::today(&config, &store.view().snapshot(), &store.members())).await??;
        let mut seen = self.seen.today.lock();
        seen.take_if(|(known, _)| *known != today);
        seen.get_or_insert_with(|| (today.clone(), Instant::now()));
        Ok(today)
    }

    /// One from the future was taken under a wrong clock, and does not count.
    pub(super) async fn newest_local(&self, today: &Basis) -> Result<Option<Inspected>, Error> {
        let names = self.files(Directory::current).await?.into_iter().map(|file| file.name);
        let now = self.source.world.now();
        let Some(name) = names.into_iter().find(|name| name.taken_at <= now) else { return Ok(None) };
        if let Some(known) = self.seen.local.lock().clone().filter(|known| known.name == name) {
            return Ok(Some(known));
        }
        let (path, today) = (self.directory.path_of(&name), today.clone());
        let read = move || {
            let file = File::open(path).map_err(barque_raft_model::backup::BackupError::from)?;
            Basis::read(BufReader::new(file), &today)
        };
        let newest = Some(inspected(name, spawn_blocking(read).await?));
        self.seen.local.lock().clone_from(&newest);
        Ok(newest)
    }

    pub(super) async fn newest_off_site(&self, bucket: &Bucket, today: &Basis) -> Result<Option<Inspected>, Error> {
        let limit = self.source.world.now().as_second() + super::schedule::SKEW_SECONDS;
        let stored = self.uploads(bucket).await?.into_iter().find(|it| it.name.taken_at.as_second() <= limit);
        let known = self.seen.off_site.lock().clone().flatten();
        let newest = match (stored, known) {
            (None, _) => None,
            (Some(stored), Some(known)) if stored.name == known.name => Some(known),
            (Some(stored), _) => {
                let start = bucket.read_start(&stored.key, START_BYTES).await?;
                Some(inspected(stored.name, Basis::read(start.as_slice(), today)))
            }
        };
        *self.seen.off_site.lock() = Some(newest.clone());
        Ok(newest)
    }

    fn describe(&self, newest: Result<Option<Inspected>, String>, today: &Basis) -> NewestBackup {
        match newest {
            Err(why) => NewestBackup::Unknown { why },
            Ok(None) => NewestBackup::Missing,
            Ok(Some(Inspected { name, basis })) => {
                let age = self.source.world.now().as_second() - name.taken_at.as_second();
                NewestBackup::Found { age_seconds: age.max(0) as u64, lacks: basis.lacks(today) }
            }
        }
    }

    /// `None` without a schedule. Unless `reads_bucket`, the bucket is as this master saw it last.
    pub async fn health(&self, reads_bucket: bool) -> Option<BackupHealth> {
        let every_minutes = self.options.enabled.then_some(self.options.every_minutes)?;
        let today = match self.today().await {
            Ok(today) => today,
            Err(error) => return Some(BackupHealth::new(every_minutes, NewestBackup::Unknown { why: chain(&error) })),
        };
        let local = self.newest_local(&today).await.map_err(|error| chain(&error));
        let mut health = BackupHealth::new(every_minutes, self.describe(local, &today));
        health.is_due = self.seen.today.lock().as_ref().is_some_and(|(_, since)| since.elapsed() < DUE_WITHIN);
        if let Some(s3) = &self.options.s3 {
            let newest = if reads_bucket {
                *self.seen.off_site.lock() = None;
                let read = async { self.newest_off_site(&open(s3).await?, &today).await };
                read.await.map_err(|error| chain(&error))
            } else {
                self.seen.off_site.lock().clone().ok_or_else(|| "no master has listed it yet".to_owned())
            };
            health.off_site = Some((s3.location(), self.describe(newest, &today)));
        }
        Some(health)
    }

    /// Whether an upload of today's keys is still to come, which it then asks for. One that fails is not waited for.
    pub async fn awaits_upload(&self) -> bool {
        if !self.options.enabled || self.options.s3.is_none() || UPLOAD_FAILING.get() != 0 {
            return false;
        }
        let Ok(today) = self.today().await else { return false };
        let newest = self.seen.off_site.lock().clone().flatten();
        let is_due = newest.is_none_or(|newest| !newest.basis.lacks(&today).is_empty());
        if is_due {
            self.seen.urgent.notify_one();
        }
        is_due
    }
}
