//! `upgrade` in a service's data directory: uploads, staged binaries and the trial's record.

use std::fs::{self, DirBuilder, File, OpenOptions, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, FileExt as _, MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use barque_process::files::FileError;
use nix::sys::statvfs::statvfs;
use nix::unistd::geteuid;

use crate::digest::Digest;
use crate::error::{Error, failed};

/// Free space that an upload must leave to the service.
const HEADROOM_BYTES: u64 = 512 << 20;

/// Each binary has a directory named after its digest, so none replaces one that runs.
pub(crate) struct Staging {
    root: PathBuf,
}

impl Staging {
    pub fn new(data_dir: &Path) -> Self {
        // To be compared with `/proc/self/exe`.
        Self { root: data_dir.canonicalize().unwrap_or_else(|_| data_dir.to_owned()).join("upgrade") }
    }

    pub fn record(&self) -> PathBuf {
        self.root.join("trial.json")
    }

    pub fn binary(&self, sha256: &Digest) -> PathBuf {
        self.directory(sha256).join("barque")
    }

    pub fn contains(&self, program: &Path) -> bool {
        program.starts_with(&self.root)
    }

    /// Fails if this directory or the data directory belongs to another user than root or this
    /// process's: that user could choose the binary.
    pub fn check_owner(&self) -> Result<(), FileError> {
        self.check_owner_among(&[0, geteuid().as_raw()])
    }

    fn check_owner_among(&self, trusted: &[u32]) -> Result<(), FileError> {
        for directory in self.root.ancestors().take(2) {
            if fs::symlink_metadata(directory).is_ok_and(|stat| !trusted.contains(&stat.uid())) {
                return Err(failed("run a binary from", directory)(io::Error::other("it belongs to another user")));
            }
        }
        Ok(())
    }

    fn directory(&self, sha256: &Digest) -> PathBuf {
        self.root.join(sha256.to_string())
    }

    fn partial(&self, sha256: &Digest) -> PathBuf {
        self.directory(sha256).join("partial")
    }

    fn uploads(&self) -> impl Iterator<Item = Digest> {
        let entries = fs::read_dir(&self.root).into_iter().flatten().flatten();
        entries.filter_map(|entry| entry.file_name().to_str()?.parse::<Digest>().ok())
    }

    /// The complete uploads.
    pub fn staged(&self) -> Vec<Digest> {
        self.uploads().filter(|sha256| self.binary(sha256).exists()).collect()
    }

    /// Removes all uploads but the one that `program` belongs to.
    pub fn prune(&self, program: &Path) -> Result<(), FileError> {
        let mut unused = self.uploads().map(|sha256| self.directory(&sha256)).filter(|dir| !program.starts_with(dir));
        unused.try_for_each(|dir| fs::remove_dir_all(&dir).map_err(failed("remove", &dir)))
    }

    /// Removes everything, the record first.
    pub fn clear(&self) -> Result<(), FileError> {
        match fs::remove_file(self.record()).and_then(|()| sync(&self.root)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(failed("remove", &self.record())(error)),
            _ if self.root.exists() => fs::remove_dir_all(&self.root).map_err(failed("remove", &self.root)),
            _ => Ok(()),
        }
    }

    /// Starts an upload of `size` bytes.
    pub fn begin(&self, sha256: &Digest, size: u64) -> Result<(), Error> {
        let (directory, partial) = (self.directory(sha256), self.partial(sha256));
        DirBuilder::new().recursive(true).mode(0o700).create(&directory).map_err(failed("create", &directory))?;
        let disk = statvfs(&directory).map_err(io::Error::from).map_err(failed("inspect", &directory))?;
        #[allow(clippy::useless_conversion, reason = "macOS counts blocks in 32 bits")]
        let (needed, free) = (size + HEADROOM_BYTES, u64::from(disk.blocks_available()) * disk.fragment_size());
        if free < needed {
            return Err(Error::NoSpace { needed_mib: needed >> 20, free_mib: free >> 20 });
        }
        File::create(&partial).map_err(failed("create", &partial))?;
        Ok(())
    }

    /// Stores a chunk, which may be a repeated one.
    pub fn write(&self, sha256: &Digest, offset: u64, chunk: &[u8]) -> Result<(), Error> {
        let path = self.partial(sha256);
        if !fs::metadata(&path).is_ok_and(|stat| stat.len() >= offset) {
            return Err(Error::OutOfOrder);
        }
        let file = OpenOptions::new().write(true).open(&path).map_err(failed("write", &path))?;
        // Synced at once: one large flush at the end would delay the Raft log on this disk.
        file.write_all_at(chunk, offset).and_then(|()| file.sync_data()).map_err(failed("write", &path))?;
        Ok(())
    }

    /// Stages an upload if it matches its digest, and returns the binary's path.
    pub fn finish(&self, sha256: &Digest) -> Result<PathBuf, Error> {
        let (partial, binary) = (self.partial(sha256), self.binary(sha256));
        if partial.exists() {
            publish(&partial, &binary, sha256)?;
            for directory in self.root.ancestors().take(2) {
                sync(directory).map_err(failed("write", directory))?;
            }
        }
        if binary.exists() { Ok(binary) } else { Err(Error::NotStaged) }
    }

    /// Replaces the file at `installed` with a staged binary, atomically.
    pub fn install(&self, sha256: &Digest, installed: &Path) -> Result<(), Error> {
        let (binary, temporary) = (self.binary(sha256), installed.with_file_name(".barque.upgrade"));
        if !binary.exists() {
            return Err(Error::NotStaged);
        }
        if let Err(error) = fs::copy(&binary, &temporary) {
            // The copy's error is the one to report.
            let _ = fs::remove_file(&temporary);
            return Err(failed("write", &temporary)(error).into());
        }
        publish(&temporary, installed, sha256)
    }
}

/// Makes a file executable and renames it durably, or removes it if its digest is wrong.
fn publish(from: &Path, to: &Path, sha256: &Digest) -> Result<(), Error> {
    if Digest::of_file(from)? != *sha256 {
        barque_process::files::remove(from)?;
        return Err(Error::Corrupt);
    }
    let rename = || -> io::Result<()> {
        fs::set_permissions(from, Permissions::from_mode(0o755))?;
        sync(from)?;
        fs::rename(from, to)?;
        to.parent().map_or(Ok(()), sync)
    };
    Ok(rename().map_err(failed("write", to))?)
}

fn sync(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_data_directory_of_another_user_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let staging = Staging::new(dir.path());
        staging.check_owner().unwrap();
        let refused = staging.check_owner_among(&[geteuid().as_raw() + 1]).unwrap_err();
        assert_eq!(refused.path, dir.path().canonicalize().unwrap());
    }

    #[test]
    fn only_a_whole_upload_is_staged_and_installed() {
        let dir = tempfile::tempdir().unwrap();
        let (staging, sha256) = (Staging::new(dir.path()), Digest::of(b"abcdef"));
        let installed = dir.path().join("barque");
        assert!(matches!(staging.write(&sha256, 3, b"def"), Err(Error::OutOfOrder)));
        staging.begin(&sha256, 6).unwrap();
        staging.write(&sha256, 0, b"abc").unwrap();
        assert!(matches!(staging.write(&sha256, 4, b"ef"), Err(Error::OutOfOrder)));
        assert!(matches!(staging.finish(&sha256), Err(Error::Corrupt)));
        assert!(matches!(staging.install(&sha256, &installed), Err(Error::NotStaged)));
        assert!(staging.staged().is_empty());

        staging.begin(&sha256, 6).unwrap();
        for (offset, chunk) in [(0, b"abc"), (3, b"def"), (3, b"def")] {
            staging.write(&sha256, offset, chunk).unwrap();
        }
        let binary = staging.finish(&sha256).unwrap();
        assert_eq!(staging.finish(&sha256).unwrap(), binary);
        staging.install(&sha256, &installed).unwrap();
        assert_eq!(fs::read(&installed).unwrap(), b"abcdef");

        staging.prune(&binary).unwrap();
        assert_eq!(staging.staged(), [sha256]);
        staging.prune(&installed).unwrap();
        assert!(staging.staged().is_empty());
        staging.clear().unwrap();
        staging.clear().unwrap();
    }
}
