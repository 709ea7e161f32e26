//! When backups are taken and uploaded.
//!
//! Each master takes its own, because any one disk may die. They take turns within the period, so that
//! the newest is rarely old. After its turn, a master uploads unless the bucket already has a backup of
//! this period. So there is one upload in each period without any coordination, whichever masters live.
//!
//! A change of the [basis](super::basis) makes a backup and an upload due at once.

use std::sync::Arc;
use std::time::Duration;

use barque_config::S3Config;
use barque_model::member::MemberRole;
use barque_process::errors::chain;
use barque_raft::MemberStatus;
use barque_store::{MasterId, Store, StoreError};
use tokio::time::{sleep, timeout};
use tracing::{error, info};

use super::basis::{self, Basis};
use super::error::Error;
use super::failures::{self, Step};
use super::service::{Backups, open};
use super::{FAILING, FAILURES, NEWEST};

/// Pause after a failure.
const RETRY: Duration = Duration::from_mins(1);
/// Pause after a failure that may have sent a whole backup.
const UPLOAD_RETRY: Duration = Duration::from_mins(5);
/// Pause while there is no quorum, and after a backup.
const SHORT_PAUSE: Duration = Duration::from_secs(10);
/// Longest pause between two looks at the clock: it may be set.
const LOOK: Duration = Duration::from_mins(1);
/// Between the uploads of masters that start together, or see the same change.
const STAGGER: Duration = Duration::from_secs(10);
/// How far another master's clock may be ahead.
pub const SKEW_SECONDS: i64 = barque_api::clock::SKEW.as_secs() as i64;
/// From a change to its backup: changes come in bursts.
const SETTLE: Duration = Duration::from_secs(2);

/// How many masters with data have a lower id, and how many there are.
fn rank(own: MasterId, members: &[MemberStatus]) -> (usize, usize) {
    let keepers = || members.iter().map(|status| &status.member).filter(|one| one.role != MemberRole::Witness);
    (keepers().filter(|member| member.id < own).count(), keepers().count())
}

/// When backups are made, in seconds.
#[derive(Debug, Clone, Copy)]
struct Times {
    every: i64,
    /// This master's turn within the period.
    offset: i64,
}

impl Times {
    /// Of a master: all that keep objects take turns, by their ids.
    fn of(own: MasterId, every: i64, members: &[MemberStatus]) -> Self {
        let (before, all) = rank(own, members);
        Self { every, offset: every / all.max(1) as i64 * before as i64 }
    }

    /// How long until the next one is due; the newest was made at `newest`.
    fn wait(self, now: i64, newest: Option<i64>) -> Duration {
        let turn = now - (now - self.offset).rem_euclid(self.every);
        // One from the future was made by a wrong clock.
        let made = newest.is_some_and(|newest| newest >= turn && newest <= now);
        let next = if made { turn + self.every } else { now };
        Duration::from_secs(u64::try_from(next - now).unwrap_or(0))
    }
}

/// Whether a backup of that time makes another upload needless.
fn is_of_this_period(taken_at: i64, now: i64, every: i64) -> bool {
    (now - now.rem_euclid(every)..=now + SKEW_SECONDS).contains(&taken_at)
}

fn period(backups: &Backups) -> i64 {
    i64::try_from(backups.options.every_minutes * 60).unwrap_or(i64::MAX)
}

/// Runs until it is dropped. The two loops are independent, so the bucket never delays a local backup.
/// With backups switched off, they only clear the failures that were recorded before.
pub async fn run(backups: Arc<Backups>) {
    tokio::join!(keep_writing(&backups), keep_uploading(&backups));
}

async fn keep_writing(backups: &Backups) {
    let mut changes = backups.source.store.view().subscribe_to(basis::WATCHED);
    loop {
        changes.mark_unchanged();
        let outcome = if backups.options.enabled { write_if_due(backups).await } else { Ok(LOOK) };
        let (failure, pause) = match outcome {
            Ok(pause) => (None, pause),
            Err(Error::Store(error)) if !matches!(error, StoreError::Internal(_)) => {
                info!(%error, "a scheduled backup waits for a quorum");
                sleep(SHORT_PAUSE).await;
                continue;
            }
            Err(error) => {
                error!(error = chain(&error), "a scheduled backup failed, will retry");
                FAILURES.inc();
                (Some(chain(&error)), RETRY)
            }
        };
        FAILING.set(i64::from(failure.is_some()));
        failures::record(&backups.source.store, &backups.source.world, Step::Write, failure).await;
        if timeout(pause, changes.changed()).await.is_ok() {
            sleep(SETTLE).await;
        }
    }
}

/// Returns when to look again.
async fn write_if_due(backups: &Backups) -> Result<Duration, Error> {
    let today = backups.today().await?;
    let found = backups.newest_local(&today).await?;
    let (store, now) = (&backups.source.store, backups.source.world.now().as_second());
    let newest = found.as_ref().map(|it| it.name.taken_at.as_second());
    NEWEST.set(newest.unwrap_or_default());
    let wait = Times::of(store.id(), period(backups), &store.status().members).wait(now, newest);
    if !wait.is_zero() && found.is_some_and(|it| it.basis.lacks(&today).is_empty()) {
        return Ok(wait.min(LOOK));
    }
    backups.take().await?;
    // Not at once: a directory that loses its files must not make this spin.
    Ok(SHORT_PAUSE)
}

async fn keep_uploading(backups: &Backups) {
    let Some(s3) = backups.options.s3.as_ref().filter(|_| backups.options.enabled) else {
        loop {
            backups.record_upload(None).await;
            sleep(LOOK).await;
        }
    };
    let (store, mut taken) = (&backups.source.store, backups.latest.subscribe());
    // The basis that this master has seen in the bucket. It reacts only when its own changes, so two
    // masters with different files do not upload in turns.
    let mut uploaded: Option<Basis> = None;
    let mut is_urgent = false;
    loop {
        if !is_urgent && (uploaded.is_none() || backups.today().await.ok() != uploaded) {
            let (before, _) = rank(store.id(), &store.status().members);
            let _ = timeout(STAGGER * before as u32, backups.seen.urgent.notified()).await;
        }
        taken.mark_unchanged();
        let known = uploaded.as_ref().filter(|_| !is_urgent);
        is_urgent = false;
        match upload_if_due(backups, s3, known).await {
            Ok(today) => {
                uploaded = Some(today);
                backups.record_upload(None).await;
                tokio::select! {
                    // The sender lives as long as `backups`.
                    _ = taken.changed() => {}
                    () = backups.seen.urgent.notified() => is_urgent = true,
                }
            }
            Err(Error::Store(_)) => sleep(SHORT_PAUSE).await,
            Err(error) => {
                error!(error = chain(&error), bucket = s3.location(), "uploading a backup failed, will retry");
                backups.record_upload(Some(chain(&error))).await;
                let pause = if *backups.uploading.lock().await { UPLOAD_RETRY } else { RETRY };
                is_urgent = timeout(pause, taken.changed()).await.is_ok();
            }
        }
    }
}

/// Returns the basis that needs no further upload.
async fn upload_if_due(backups: &Backups, s3: &S3Config, uploaded: Option<&Basis>) -> Result<Basis, Error> {
    let bucket = open(s3).await?;
    let mut failed = backups.uploading.lock().await;
    // A master that has just started may not know of the latest changes.
    backups.source.key().await?;
    let today = backups.today().await?;
    let newest = backups.newest_off_site(&bucket, &today).await?;
    let now = backups.source.world.now().as_second();
    let is_enough = newest.as_ref().is_some_and(|it| {
        is_of_this_period(it.name.taken_at.as_second(), now, period(backups))
            && (uploaded == Some(&today) || it.basis.lacks(&today).is_empty())
    });
    if *failed || !is_enough {
        let written = backups.latest_sealed(newest.as_ref().map(|it| &it.name)).await?;
        backups.upload(&bucket, s3, &written, &mut failed).await?;
    }
    Ok(today)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn masters_take_turns_and_restarts_change_nothing() {
        let times = Times { every: 3_600, offset: 1_200 };
        let wait = |now, newest| times.wait(now, newest).as_secs();
        assert_eq!(wait(10_000, None), 0, "a master without any makes one at once");
        // The turn began at 8_400; the next one is at 12_000.
        assert_eq!(wait(10_000, Some(8_400)), 2_000);
        assert_eq!(wait(10_000, Some(9_999)), 2_000);
        assert_eq!(wait(10_000, Some(8_399)), 0);
        assert_eq!(wait(12_000, Some(9_999)), 0);
        assert_eq!(wait(10_000, Some(99_999)), 0, "one from the future does not count");
    }

    #[test]
    fn turns_follow_from_who_is_there() {
        let status = |id, role| {
            let member = barque_raft_model::options::Member { id: MasterId(id), role, ..Default::default() };
            MemberStatus { member, voter: true, connected: true, lag: None }
        };
        let members =
            [(2, MemberRole::Voter), (3, MemberRole::Witness), (5, MemberRole::Learner), (9, MemberRole::Voter)];
        let members = members.map(|(id, role)| status(id, role));
        let offset = |id| Times::of(MasterId(id), 3_600, &members).offset;
        assert_eq!([2, 5, 9].map(offset), [0, 1_200, 2_400]);
        assert_eq!(Times::of(MasterId(1), 3_600, &[]).offset, 0, "it has not heard of anybody yet");
    }

    #[test]
    fn one_upload_serves_the_whole_period() {
        let serves = |taken_at, now| is_of_this_period(taken_at, now, 3_600);
        assert!(serves(7_200, 8_400) && serves(7_200, 10_799));
        assert!(!serves(7_199, 8_400), "the first master has missed its turn");
        assert!(serves(8_410, 8_400) && !serves(99_999, 8_400), "clocks may differ a little");
    }
}
