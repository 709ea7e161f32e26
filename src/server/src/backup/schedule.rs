//! Backups by the clock, into a directory, the newest of them kept.
//!
//! Each master makes its own: a copy on the one disk that died is none. They
//! take turns within the period, so that the newest copy is rarely old.

use std::fs::{self, File, OpenOptions};
use std::io::{self, BufReader, BufWriter, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::k8s_openapi::jiff::civil::DateTime;
use barque_api::k8s_openapi::jiff::tz::TimeZone;
use barque_api::world::World;
use barque_config::BackupConfig;
use barque_raft::backup::{BackupError, Reader};
use barque_raft::{MemberRole, MemberStatus, RaftStore, Vault};
use barque_store::{MasterId, StoreError};
use futures::StreamExt;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tracing::{error, info, warn};

use super::{BARRIER_TIMEOUT, FAILURES, NEWEST, PIECES_AHEAD, stream};

/// Pause after a backup that failed.
const RETRY: Duration = Duration::from_mins(1);
/// Longest pause between two looks at the clock: it may be set.
const LOOK: Duration = Duration::from_mins(1);
const TIME: &str = "%Y%m%dT%H%M%SZ";

/// Why there is no new backup.
#[derive(Debug, thiserror::Error)]
enum ScheduleError {
    /// A quorum did not confirm it.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// It cannot be written.
    #[error("cannot write {}", path.display())]
    Write {
        /// Where.
        path: PathBuf,
        /// Why.
        #[source]
        source: io::Error,
    },
    /// What was written is not what should have been.
    #[error("{} cannot be read back", path.display())]
    Unreadable {
        /// Where.
        path: PathBuf,
        /// Why.
        #[source]
        source: BackupError,
    },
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
        let keepers = || members.iter().map(|status| &status.member).filter(|one| one.role != MemberRole::Witness);
        let before = keepers().filter(|member| member.id < own).count();
        Self { every, offset: every / keepers().count().max(1) as i64 * before as i64 }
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

/// Makes backups until told to stop.
pub async fn run(store: RaftStore, config: BackupConfig, name: String, world: World, stop: CancellationToken) {
    let every = i64::try_from(config.every_minutes * 60).unwrap_or(i64::MAX);
    let mut pause = Duration::ZERO;
    loop {
        tokio::select! {
            () = tokio::time::sleep(pause) => {}
            () = stop.cancelled() => return,
        }
        let now = world.now();
        let (directory, own) = (config.directory.clone(), name.clone());
        let listed = tokio::task::spawn_blocking(move || list(&directory, &own)).await;
        let newest = match listed.map_err(io::Error::other).flatten() {
            Ok(files) => files.first().map(|file| file.1),
            Err(error) => {
                error!(%error, directory = %config.directory.display(), "cannot list existing backups");
                FAILURES.inc();
                pause = RETRY;
                continue;
            }
        };
        let newest = newest.map(Timestamp::as_second);
        NEWEST.set(newest.unwrap_or_default());
        let times = Times::of(store.id(), every, &store.status().members);
        let wait = times.wait(now.as_second(), newest);
        if !wait.is_zero() {
            pause = wait.min(LOOK);
            continue;
        }
        pause = match make(&store, &config, &name, now).await {
            Ok(path) => {
                info!(path = %path.display(), "made a backup");
                Duration::ZERO
            }
            Err(error) => {
                error!(error = &error as &dyn std::error::Error, "a scheduled backup failed, will retry");
                FAILURES.inc();
                RETRY
            }
        };
    }
}

async fn make(store: &RaftStore, config: &BackupConfig, name: &str, now: Timestamp) -> Result<PathBuf, ScheduleError> {
    let taken_at = barque_api::world::format_time(now);
    let pieces = store.backup(taken_at, env!("CARGO_PKG_VERSION"), BARRIER_TIMEOUT).await?;
    let file = file_name(name, now, pieces.header().revision);
    let path = config.directory.join(&file);
    let temporary = config.directory.join(format!(".{file}.tmp"));
    let mut made = stream(pieces, config.mib_per_second << 20);
    let (sender, queue) = mpsc::channel(PIECES_AHEAD);
    let (at, to) = (temporary.clone(), path.clone());
    let writing = tokio::task::spawn_blocking(move || write(queue, &at, &to));
    while let Some(piece) = made.next().await {
        // A failed writer has hung up; its error follows below.
        if sender.send(piece).await.is_err() {
            break;
        }
    }
    drop(sender);
    let written = writing.await.map_err(io::Error::other);
    let written = written.map_err(|source| ScheduleError::Write { path: path.clone(), source }).flatten();
    if written.is_err() {
        let _ = fs::remove_file(&temporary);
    }
    written?;
    let (directory, own, keep) = (config.directory.clone(), name.to_owned(), config.keep);
    let pruned = tokio::task::spawn_blocking(move || prune(&directory, &own, keep)).await;
    if let Err(error) = pruned.map_err(io::Error::other).flatten() {
        warn!(%error, directory = %config.directory.display(), "old backups cannot be removed");
    }
    Ok(path)
}

/// Writes a file aside, checks it, and gives it its name.
fn write(mut queue: mpsc::Receiver<io::Result<bytes::Bytes>>, at: &Path, to: &Path) -> Result<(), ScheduleError> {
    let failed = |source| ScheduleError::Write { path: to.to_owned(), source };
    let mut fill = || {
        // Secrets are in it.
        let file = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(at)?;
        let mut file = BufWriter::new(file);
        while let Some(piece) = queue.blocking_recv() {
            file.write_all(&piece?)?;
        }
        file.into_inner().map_err(io::IntoInnerError::into_error)?.sync_all()
    };
    fill().map_err(failed)?;
    let written = File::open(at).map_err(failed)?;
    Reader::open(BufReader::new(written))
        .and_then(|reader| reader.verify(&Vault::default()))
        .map_err(|source| ScheduleError::Unreadable { path: at.to_owned(), source })?;
    let name = || {
        fs::rename(at, to)?;
        to.parent().map_or(Ok(()), |parent| File::open(parent)?.sync_all())
    };
    name().map_err(failed)
}

fn file_name(master: &str, time: Timestamp, revision: u64) -> String {
    let time = time.to_zoned(TimeZone::UTC).strftime(TIME).to_string();
    format!("barque-{master}-{time}-r{revision}.backup")
}

/// When a file was made, if it is one of a master's backups.
fn time_of(name: &str, master: &str) -> Option<Timestamp> {
    let rest = name.strip_prefix("barque-")?.strip_prefix(master)?.strip_prefix('-')?.strip_suffix(".backup")?;
    let (time, revision) = rest.split_once("-r")?;
    revision.parse::<u64>().ok()?;
    Some(DateTime::strptime(TIME, time).ok()?.to_zoned(TimeZone::UTC).ok()?.timestamp())
}

/// A master's backups, the newest first. Makes the directory, and removes
/// what a crash left.
fn list(directory: &Path, master: &str) -> io::Result<Vec<(PathBuf, Timestamp)>> {
    fs::create_dir_all(directory)?;
    let mut found = Vec::new();
    for item in fs::read_dir(directory)? {
        let path = item?.path();
        let Some(name) = path.file_name().and_then(|name| name.to_str()) else { continue };
        let unfinished = name.strip_prefix('.').and_then(|name| name.strip_suffix(".tmp"));
        if unfinished.is_some_and(|name| time_of(name, master).is_some()) {
            fs::remove_file(&path)?;
        } else if let Some(time) = time_of(name, master) {
            found.push((path, time));
        }
    }
    found.sort_by(|a, b| b.1.cmp(&a.1).then_with(|| b.0.cmp(&a.0)));
    Ok(found)
}

fn prune(directory: &Path, master: &str, keep: usize) -> io::Result<()> {
    list(directory, master)?.into_iter().skip(keep.max(1)).try_for_each(|(path, _)| fs::remove_file(path))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: i64) -> Timestamp {
        Timestamp::from_second(seconds).unwrap()
    }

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
            let member = barque_raft::Member { id: MasterId(id), role, ..Default::default() };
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
    fn only_the_masters_own_newest_are_kept() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path().join("made");
        assert!(list(&dir, "m1").unwrap().is_empty());
        let names: Vec<_> = (0..5).map(|n| file_name("m1", at(1_800_000_000 + n * 60), n as u64)).collect();
        let others = [file_name("m2", at(1), 1), file_name("m1-b", at(1), 1), "m1.backup".to_owned()];
        for name in names.iter().chain(&others) {
            fs::write(dir.join(name), "x").unwrap();
        }
        let unfinished = dir.join(format!(".{}.tmp", names[0]));
        fs::write(&unfinished, "x").unwrap();
        prune(&dir, "m1", 2).unwrap();
        let mut left: Vec<_> =
            fs::read_dir(&dir).unwrap().map(|item| item.unwrap().file_name().into_string().unwrap()).collect();
        left.sort_unstable();
        let mut expected = [&names[3..], &others].concat();
        expected.sort_unstable();
        assert_eq!(left, expected);
        assert_eq!(list(&dir, "m1").unwrap().first().map(|file| file.1), Some(at(1_800_000_240)));
    }

    #[test]
    fn a_file_that_is_not_a_whole_backup_gets_no_name() {
        let dir = tempfile::tempdir().unwrap();
        let (temporary, path) = (dir.path().join("t"), dir.path().join("p"));
        let (sender, queue) = mpsc::channel(1);
        sender.try_send(Ok(bytes::Bytes::from_static(b"BARQUE-BACKUP-1\n"))).unwrap();
        drop(sender);
        let error = write(queue, &temporary, &path).unwrap_err();
        assert!(matches!(error, ScheduleError::Unreadable { .. }), "{error}");
        assert!(!path.exists());
    }
}
