//! A master's backups on its own disk: listing, writing and retention. All of it blocks.

use std::cmp::Reverse;
use std::fs::{self, File, OpenOptions};
use std::io::{self, BufReader, BufWriter, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use barque_backup::{Backup, BackupName, RecoveryKey};
use barque_raft::disk::{Space, system_probe};
use barque_raft_model::backup::Reader;
use barque_raft_model::epoch::Epoch;
use barque_raft_model::vault::Vault;
use bytes::Bytes;
use tokio::sync::mpsc;

use super::error::Error;

/// What a backup leaves free beside the cluster's data; on a small disk, a tenth of it.
const KEEP_FREE_BYTES: u64 = 1 << 30;
/// How long backups from before a restore or recovery stay at least.
const EARLIER_EPOCH_SECONDS: i64 = 30 * 24 * 60 * 60;

/// A backup in the directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LocalFile {
    pub name: BackupName,
    pub bytes: u64,
}

/// Where a master keeps its backups. Other masters and clusters may share it.
#[derive(Clone)]
pub struct Directory {
    pub path: PathBuf,
    /// It is the default one, on the disk that Raft needs.
    pub shares_data_disk: bool,
    pub keep: usize,
    pub master: String,
    pub cluster_id: String,
    pub epoch: Epoch,
}

impl Directory {
    pub fn path_of(&self, name: &BackupName) -> PathBuf {
        self.path.join(name.to_string())
    }

    /// The backups with this master's name, the newest first.
    pub fn list(&self) -> io::Result<Vec<LocalFile>> {
        let entries = match fs::read_dir(&self.path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries?,
        };
        let mut found = Vec::new();
        for entry in entries {
            let entry = entry?;
            // Retention may have just removed it.
            if let Some(name) = self.own_name(&entry.file_name().to_string_lossy())
                && let Ok(metadata) = entry.metadata()
            {
                found.push(LocalFile { name, bytes: metadata.len() });
            }
        }
        found.sort_by_cached_key(|file| Reverse(file.name.clone()));
        Ok(found)
    }

    /// Those of this cluster and epoch. Earlier ones are not counted: after a restore, they hold what was undone.
    pub fn current(&self) -> io::Result<Vec<LocalFile>> {
        self.of_epochs(|epoch| epoch == self.epoch)
    }

    fn of_epochs(&self, is_wanted: impl Fn(Epoch) -> bool) -> io::Result<Vec<LocalFile>> {
        let mut files = self.list()?;
        files.retain(|file| {
            origin(&self.path_of(&file.name)).is_some_and(|(id, epoch)| id == self.cluster_id && is_wanted(epoch))
        });
        Ok(files)
    }

    fn own_name(&self, file_name: &str) -> Option<BackupName> {
        BackupName::parse(file_name).filter(|name| name.master == self.master)
    }

    fn failed(&self, source: io::Error) -> Error {
        Error::Write { directory: self.path.clone(), source }
    }

    /// Makes the directory, removes what a crash left, and checks that so many bytes fit.
    pub fn make_room(&self, bytes: u64) -> Result<(), Error> {
        let attempt = || -> io::Result<bool> {
            barque_process::shares::responds(&self.path)?;
            fs::create_dir_all(&self.path)?;
            for entry in fs::read_dir(&self.path)? {
                let entry = entry?;
                let name = entry.file_name().to_string_lossy().into_owned();
                let unfinished = name.strip_prefix('.').and_then(|name| name.strip_suffix(".tmp"));
                if unfinished.and_then(|name| self.own_name(name)).is_some() {
                    fs::remove_file(entry.path())?;
                }
            }
            if !self.shares_data_disk || fits(bytes, self.space()?) {
                return Ok(true);
            }
            self.prune(None)?;
            Ok(fits(bytes, self.space()?))
        };
        if attempt().map_err(|source| self.failed(source))? { Ok(()) } else { Err(Error::NoRoom(self.path.clone())) }
    }

    fn space(&self) -> io::Result<Space> {
        system_probe()(self.path.as_path())
    }

    /// Writes a file aside, reads it back, and gives it its name. Returns its size.
    pub fn write(
        &self,
        mut queue: mpsc::Receiver<io::Result<Bytes>>,
        name: &BackupName,
        key: Option<&RecoveryKey>,
    ) -> Result<u64, Error> {
        let temporary = self.path.join(format!(".{name}.tmp"));
        let mut fill = || -> io::Result<File> {
            // Secrets are in it.
            let file = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&temporary)?;
            let mut file = BufWriter::new(file);
            while let Some(piece) = queue.blocking_recv() {
                file.write_all(&piece?)?;
            }
            file.into_inner().map_err(io::IntoInnerError::into_error)?.sync_all()?;
            File::open(&temporary)
        };
        let written = fill().map_err(|source| self.failed(source)).and_then(|file| {
            let summary = match key {
                Some(key) => barque_backup::verify(file, key).map(|(summary, _)| summary),
                None => Backup::open(file).and_then(|backup| backup.verify(&Vault::default())),
            };
            let summary = summary.map_err(|source| Error::Unreadable { directory: self.path.clone(), source })?;
            let renamed = fs::rename(&temporary, self.path_of(name)).and_then(|()| File::open(&self.path)?.sync_all());
            renamed.map(|()| summary.bytes).map_err(|source| self.failed(source))
        });
        if written.is_err() {
            let _ = fs::remove_file(&temporary);
        }
        written
    }

    /// Deletes old backups. `newest` stays even if a wrong clock has dated others later.
    pub fn prune(&self, newest: Option<&BackupName>) -> io::Result<()> {
        let mut files = self.current()?;
        files.sort_by_key(|file| Some(&file.name) != newest);
        let space = if self.shares_data_disk { Some(self.space()?) } else { None };
        let mut expired = files[kept(&files, self.keep, space)..].to_vec();
        // Earlier epochs expire only once this one has a full set, all of which agrees about the date.
        if let Some(oldest) =
            files.iter().map(|it| it.name.taken_at).min().filter(|_| newest.is_some() && !expired.is_empty())
        {
            let limit = oldest.as_second() - EARLIER_EPOCH_SECONDS;
            let earlier = self.of_epochs(|epoch| epoch < self.epoch)?;
            expired.extend(earlier.into_iter().filter(|file| file.name.taken_at.as_second() < limit));
        }
        expired.iter().try_for_each(|file| fs::remove_file(self.path_of(&file.name)))
    }
}

/// The cluster and epoch in a backup's header.
fn origin(path: &Path) -> Option<(String, Epoch)> {
    let reader = Reader::open(Backup::open(BufReader::new(File::open(path).ok()?)).ok()?).ok()?;
    Some((reader.header().cluster_id.clone(), Epoch::of(reader.header().term)))
}

fn fits(bytes: u64, space: Space) -> bool {
    space.free.saturating_sub(bytes) >= KEEP_FREE_BYTES.min(space.total / 10)
}

/// How many of the first files stay: one at least. On the data's disk they may take a tenth of it,
/// and a quarter of what would be free without them.
fn kept(files: &[LocalFile], keep: usize, data_disk: Option<Space>) -> usize {
    let used: u64 = files.iter().map(|file| file.bytes).sum();
    let budget = data_disk.map_or(u64::MAX, |space| (space.total / 10).min((space.free + used) / 4));
    let totals = files.iter().scan(0, |total: &mut u64, file| {
        *total += file.bytes;
        Some(*total)
    });
    totals.take(keep).take_while(|total| *total <= budget).count().max(1).min(files.len())
}

#[cfg(test)]
mod tests {
    use barque_api::k8s_openapi::jiff::Timestamp;
    use barque_raft_model::backup::Writer;
    use serde_json::json;

    use super::*;

    fn name(master: &str, minute: i64) -> BackupName {
        let taken_at = Timestamp::from_second(1_800_000_000 + minute * 60).unwrap();
        BackupName { taken_at, revision: 1, master: master.to_owned() }
    }

    fn directory(path: &Path) -> Directory {
        let (master, cluster_id) = ("m1".to_owned(), "c".to_owned());
        Directory { path: path.join("made"), shares_data_disk: false, keep: 2, master, cluster_id, epoch: Epoch(1) }
    }

    fn backup(cluster_id: &str, epoch: u32) -> Vec<u8> {
        let header = json!({"id": "1", "clusterId": cluster_id, "master": "m", "revision": 1, "takenAt": "t",
                            "term": Epoch(epoch).first_term(), "version": "v", "encrypted": false});
        let (writer, first) = Writer::begin(serde_json::from_value(header).unwrap(), Vault::default());
        [first, writer.finish()].concat()
    }

    fn write(directory: &Directory, name: &BackupName, content: Vec<u8>) -> Result<u64, Error> {
        let (sender, queue) = mpsc::channel(1);
        sender.try_send(Ok(Bytes::from(content))).unwrap();
        drop(sender);
        directory.write(queue, name, None)
    }

    #[test]
    fn only_this_masters_old_backups_of_this_cluster_and_epoch_are_deleted() {
        let root = tempfile::tempdir().unwrap();
        let directory = directory(root.path());
        assert!(directory.list().unwrap().is_empty());
        directory.make_room(0).unwrap();
        let others = [("m2", 0, "c", 1), ("m1-b", 0, "c", 1), ("m1", 1, "d", 1), ("m1", 2, "c", 0)];
        let own = [3, 4, 5, 98, 99].map(|minute| ("m1", minute, "c", 1));
        for (master, minute, cluster_id, epoch) in others.into_iter().chain(own) {
            write(&directory, &name(master, minute), backup(cluster_id, epoch)).unwrap();
        }
        fs::write(directory.path.join(format!(".{}.tmp", name("m1", 6))), "x").unwrap();
        directory.make_room(0).unwrap();
        directory.prune(Some(&name("m1", 5))).unwrap();
        let left: Vec<_> = directory.current().unwrap().into_iter().map(|file| file.name).collect();
        assert_eq!(left, [name("m1", 99), name("m1", 5)]);
        assert_eq!(fs::read_dir(&directory.path).unwrap().count(), others.len() + 2);
    }

    #[test]
    fn earlier_epochs_expire_after_a_month_once_this_one_has_a_full_set() {
        let root = tempfile::tempdir().unwrap();
        let directory = directory(root.path());
        directory.make_room(0).unwrap();
        let month = EARLIER_EPOCH_SECONDS / 60;
        for (minute, cluster_id) in [(0, "c"), (1, "d"), (9, "c")] {
            write(&directory, &name("m1", minute), backup(cluster_id, 0)).unwrap();
        }
        for (minute, files) in [(month + 2, 4), (month + 3, 5), (month + 4, 4)] {
            write(&directory, &name("m1", minute), backup("c", 1)).unwrap();
            directory.prune(Some(&name("m1", minute))).unwrap();
            assert_eq!(directory.list().unwrap().len(), files, "minute {minute}");
        }
        assert!(!directory.path_of(&name("m1", 0)).exists());
    }

    #[test]
    fn a_file_that_is_not_a_whole_backup_gets_no_name() {
        let root = tempfile::tempdir().unwrap();
        let directory = directory(root.path());
        directory.make_room(0).unwrap();
        let error = write(&directory, &name("m1", 0), b"BARQUE-BACKUP-1\n".to_vec()).unwrap_err();
        assert!(matches!(error, Error::Unreadable { .. }), "{error}");
        assert_eq!(fs::read_dir(&directory.path).unwrap().count(), 0);
    }

    #[test]
    fn backups_yield_to_the_data_on_their_disk() {
        let files = vec![LocalFile { name: name("m1", 0), bytes: 100 }; 10];
        let disk = |free, total| Some(Space { free, total });
        assert_eq!(kept(&files, 8, None), 8);
        assert_eq!(kept(&files, 8, disk(4_000, 5_000)), 5);
        assert_eq!(kept(&files, 8, disk(200, 50_000)), 3);
        assert_eq!(kept(&files, 8, disk(0, 100)), 1);
        assert_eq!(kept(&[], 8, None), 0);
        assert!(fits(100, Space { free: 200, total: 1_000 }) && !fits(101, Space { free: 200, total: 1_000 }));
    }

    #[test]
    fn backups_under_a_wrong_clock_displace_no_others() {
        let root = tempfile::tempdir().unwrap();
        let directory = directory(root.path());
        directory.make_room(0).unwrap();
        write(&directory, &name("m1", 0), backup("c", 0)).unwrap();
        for (minute, revision) in [1, 2, 999_999, 3, -999_999, 4].into_iter().zip(2..) {
            let name = BackupName { revision, ..name("m1", minute) };
            write(&directory, &name, backup("c", 1)).unwrap();
            directory.prune(Some(&name)).unwrap();
        }
        assert_eq!(directory.list().unwrap().iter().map(|it| it.name.revision).collect::<Vec<_>>(), [7, 6, 1]);
    }
}
