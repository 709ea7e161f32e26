//! The copy of a volume that a restore writes.
//!
//! It is written beside the volume, and takes its place in one rename. A receipt, written before that, has the
//! restore's id and the copy's identity. So after any interruption it is known whether the restore has happened.
//! What it replaces is [set aside](super::copies).
//!
//! All functions block.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use barque_api::volume_copies::Identity;
use barque_backup::restic::DATA;
use nix::fcntl::{AT_FDCWD, RenameFlags, renameat2};

use super::copies::{Copies, Label};
use super::copy::check_vacant;
use super::{STAGING, directory, end_move, quota, remove_directory, sibling, staging_of, sync_parent, usage};
use crate::volumes::{make_private, node_local};

/// In the staging directory: the inode of the data that the copy is exchanged with.
const FORMER: &str = "former";

pub(crate) fn receipt_of(volume: &Path) -> PathBuf {
    sibling(volume, "restored")
}

/// Whether a restore has written this file of the volume, and nothing has changed or deleted it since.
pub(crate) fn is_as_restored(volume: &Path, file: &str) -> io::Result<bool> {
    let modified = |path: PathBuf| path.symlink_metadata()?.modified();
    match modified(receipt_of(volume)).and_then(|restored| Ok(modified(volume.join(file))? <= restored)) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
        found => found,
    }
}

/// One restore of one volume.
#[derive(Clone)]
pub(crate) struct Restore {
    pub data_dir: PathBuf,
    pub path: PathBuf,
    pub limit: Option<u64>,
    pub id: String,
    /// For the copy. What that replaces is added to it.
    pub label: Label,
    /// The cluster's record.
    pub current: Option<Identity>,
}

impl Restore {
    /// The directory in which the copy is [`DATA`].
    pub fn staging(&self) -> PathBuf {
        staging_of(&self.path)
    }

    pub fn copies(&self) -> Copies {
        Copies::new(&self.data_dir, &self.path)
    }

    pub fn copy(&self) -> PathBuf {
        self.staging().join(DATA)
    }

    fn receipt(&self, directory: &Path) -> io::Result<String> {
        Ok(format!("{} {}", self.id, node_local::identity(directory)?))
    }

    pub fn has_happened(&self) -> io::Result<bool> {
        match fs::read_to_string(receipt_of(&self.path)).and_then(|found| Ok(found == self.receipt(&self.path)?)) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
            found => found,
        }
    }

    /// Creates the empty copy. Unless it `replaces` the volume, that must have no directory.
    pub fn begin(&self, replaces: bool) -> io::Result<()> {
        if !replaces {
            check_vacant(&self.path)?;
        }
        make_private(&directory(&self.data_dir))?;
        discard(&self.copies())?;
        fs::create_dir_all(self.copy())?;
        fs::set_permissions(self.copy(), fs::Permissions::from_mode(0o777))?;
        if self.limit.is_some() { quota::join_project(&self.copy()) } else { Ok(()) }
    }

    /// Syncs the verified copy.
    pub fn seal(&self) -> io::Result<()> {
        if !self.copy().symlink_metadata()?.is_dir() {
            return Err(io::Error::other("the backup is not that of a directory"));
        }
        if let Some(limit) = self.limit {
            quota::enforce(&self.copy(), limit)?;
        }
        nix::unistd::syncfs(File::open(self.staging())?)?;
        let receipt = self.receipt(&self.copy())?;
        barque_process::files::write(&receipt_of(&self.path), receipt.as_bytes()).map_err(|error| error.source)
    }

    /// Puts the copy in place. After an error the volume is as it was. The former data is left in the copy's place,
    /// for [`Self::discard`].
    pub fn commit(&self, replaces: bool) -> io::Result<()> {
        let former = self.copies().in_place()?.filter(|_| replaces);
        // Under a leader that knows no identities, a first copy would seem unrelated to the recorded one.
        if former.as_ref().is_some_and(|former| former.is_identified) || !self.label.claim.is_empty() {
            let mut label = self.label.clone();
            let predecessors = former.iter().map(|former| &former.label.identity).chain(&self.current);
            label.identity = Identity::new(label.identity.id, predecessors);
            self.copies().label(&self.copy(), label)?;
        }
        if former.is_some() {
            let inode = node_local::identity(&self.path)?;
            barque_process::files::write(&self.staging().join(FORMER), inode.as_bytes())
                .map_err(|error| error.source)?;
        }
        let flags = if former.is_some() { RenameFlags::RENAME_EXCHANGE } else { RenameFlags::RENAME_NOREPLACE };
        renameat2(AT_FDCWD, &self.copy(), AT_FDCWD, &self.path, flags)?;
        usage::forget(&self.path);
        let synced = sync_parent(&self.path).and_then(|()| end_move(&self.path));
        if let Err(error) = synced.and_then(|()| node_local::write_record(&self.data_dir, &self.path)) {
            tracing::warn!(path = %self.path.display(), %error, "cannot record a restored volume");
        }
        Ok(())
    }

    /// Clears what is left beside the volume. If that has no directory, the receipt is of no use either.
    pub fn discard(&self) -> io::Result<()> {
        discard(&self.copies())?;
        let receipt = receipt_of(&self.path);
        if !self.path.try_exists()? && receipt.try_exists()? { fs::remove_file(receipt) } else { Ok(()) }
    }
}

/// Removes a copy that was not put in place, or sets aside the data that one has replaced.
fn discard(copies: &Copies) -> io::Result<()> {
    let staging = staging_of(&copies.path);
    let left = staging.join(DATA);
    if left.symlink_metadata().is_ok_and(|found| found.is_dir()) {
        let marker = staging.join(FORMER);
        let is_former = marker.try_exists()? && fs::read_to_string(marker)? == node_local::identity(&left)?;
        match copies.at(&left)?.filter(|_| is_former) {
            Some(former) => copies.keep(&former)?,
            None => remove_directory(&left)?,
        }
    }
    barque_mounts::remove_tree(&staging)?;
    copies.drop_stale_labels()
}

/// Discards what an earlier run of the agent has left.
pub(crate) fn discard_all(data_dir: &Path) -> io::Result<()> {
    let entries = match fs::read_dir(directory(data_dir)) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        entries => entries?,
    };
    for entry in entries {
        let name = entry?.file_name();
        if let Some(volume) = name.to_str().and_then(|it| it.strip_prefix('.')?.strip_suffix(&format!(".{STAGING}"))) {
            discard(&Copies::new(data_dir, &directory(data_dir).join(volume)))?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_interruption_leaves_the_old_data_or_the_new_and_says_which() {
        let dir = tempfile::tempdir().unwrap();
        let path = directory(dir.path()).join("pvc-1");
        let of = |id: &str| {
            let label = Label::new(Identity::new(id.to_owned(), None), "ns/data".to_owned());
            let (data_dir, path) = (dir.path().to_owned(), path.clone());
            Restore { data_dir, path, limit: None, id: id.to_owned(), label, current: None }
        };
        let stage = |restore: &Restore, replaces: bool| {
            restore.begin(replaces)?;
            fs::write(restore.copy().join("rows"), &restore.id)?;
            restore.seal()
        };
        let state = |id: &str| (fs::read_to_string(path.join("rows")).unwrap(), of(id).has_happened().unwrap());
        stage(&of("a"), false).unwrap();
        of("a").commit(false).unwrap();
        assert_eq!(state("a"), ("a".to_owned(), true));
        assert!(stage(&of("b"), false).is_err(), "only a restore in place replaces data");

        stage(&of("b"), true).unwrap();
        discard_all(dir.path()).unwrap();
        assert_eq!(state("b"), ("a".to_owned(), false));
        stage(&of("b"), true).unwrap();
        of("b").commit(true).unwrap();
        discard_all(dir.path()).unwrap();
        assert_eq!((state("b"), of("b").staging().exists()), (("b".to_owned(), true), false));
        let kept = of("b").copies().all().unwrap();
        assert_eq!(fs::read_to_string(kept[1].path.join("rows")).unwrap(), "a");
        assert_eq!((kept.len(), kept[0].label.identity.replaces[0].as_str()), (2, kept[1].id()));

        assert_eq!(["rows", "other"].map(|file| is_as_restored(&path, file).unwrap()), [true, false]);
        let later = receipt_of(&path).metadata().unwrap().modified().unwrap() + std::time::Duration::from_secs(1);
        File::open(path.join("rows")).unwrap().set_modified(later).unwrap();
        assert!(!is_as_restored(&path, "rows").unwrap());
    }
}
