//! Unpacks the stream of an [import](barque_api::volume_import) as the copy of a move, and verifies it.
//!
//! The stream is a user's, and this runs as root. Nothing else writes to the staging directory, so a path can be
//! checked first and used then. Every parent must be a real directory, and no file is opened or replaced once it exists.
//!
//! All functions block.

use std::ffi::OsStr;
use std::fs::{self, File, Permissions};
use std::io::{self, BufRead, ErrorKind, Read as _};
use std::os::unix::ffi::{OsStrExt as _, OsStringExt as _};
use std::os::unix::fs::{FileExt as _, MetadataExt as _, PermissionsExt as _, lchown, symlink};
use std::path::{Path, PathBuf};

use barque_api::volume_import::{DATA, ENTRY_BYTES, HOLE, Inode, InodeHasher, Kind, PIECE_BYTES, Record, TreeDigest};
use nix::fcntl::{AT_FDCWD, PosixFadviseAdvice, posix_fadvise};
use nix::sys::stat::{Mode, UtimensatFlags, utimensat};
use nix::sys::time::TimeSpec;
use tokio_util::sync::CancellationToken;

use super::copy::{PARTIAL, Target};
use super::service::VolumeLock;
use super::{directory, remove_directory};
use crate::volumes::make_private;

/// Room for two paths of the greatest length.
const MAX_RECORD_BYTES: u64 = 64 << 10;

#[derive(Debug, thiserror::Error)]
pub(crate) enum ImportError {
    #[error("the files take more than the claim's size")]
    TooLarge,
    #[error("the stream is invalid or incomplete")]
    Malformed,
    #[error("{0:?} is not a path inside the volume")]
    Outside(String),
    #[error("cannot write {path:?}")]
    Write {
        path: String,
        #[source]
        source: io::Error,
    },
    #[error("the copy differs from the source; can this file system store all its owners, modes and times?")]
    Differs,
    #[error("the import was interrupted")]
    Interrupted,
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// Writes, syncs and verifies the copy, and puts it in place. After an error nothing is left of it.
pub(crate) fn receive(
    target: &Target,
    max_bytes: u64,
    input: impl BufRead,
    stop: &CancellationToken,
) -> Result<(), ImportError> {
    let staging = target.staging();
    let fill = || -> Result<(), ImportError> {
        make_private(&directory(&target.data_dir))?;
        target.begin()?;
        let unpacker = Unpacker { root: &staging, input, bytes_left: max_bytes, piece: vec![0; PIECE_BYTES] };
        let sent = unpacker.run()?;
        nix::unistd::syncfs(File::open(&staging)?).map_err(io::Error::from)?;
        if digest(&staging, stop)? != sent {
            return Err(ImportError::Differs);
        }
        Ok(target.commit()?)
    };
    let filled = fill();
    if filled.is_err()
        && let Err(error) = target.remove_staging()
    {
        tracing::warn!(%error, "cannot remove an incomplete copy of a volume");
    }
    filled
}

/// Removes the incomplete copies that an earlier run of the agent has left. Their claims may be gone.
pub(crate) fn discard_all(data_dir: &Path) -> io::Result<()> {
    let entries = match fs::read_dir(directory(data_dir)) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        entries => entries?,
    };
    for entry in entries {
        let (entry, suffix) = (entry?, format!(".{PARTIAL}"));
        let name = entry.file_name();
        if let Some(volume) = name.to_str().and_then(|name| name.strip_prefix('.')?.strip_suffix(&suffix))
            && let Ok(_lock) = VolumeLock::take(&directory(data_dir).join(volume))
        {
            remove_directory(&entry.path())?;
        }
    }
    Ok(())
}

fn shown(path: &[u8]) -> String {
    String::from_utf8_lossy(path).into_owned()
}

struct Unpacker<'a, R> {
    root: &'a Path,
    input: R,
    bytes_left: u64,
    piece: Vec<u8>,
}

impl<R: BufRead> Unpacker<'_, R> {
    /// Returns the sender's digest.
    fn run(mut self) -> Result<TreeDigest, ImportError> {
        let mut line = Vec::new();
        loop {
            line.clear();
            (&mut self.input).take(MAX_RECORD_BYTES).read_until(b'\n', &mut line)?;
            let (written, path) = match serde_json::from_slice::<Record>(&line) {
                Ok(Record::Entry { path, inode }) => (self.entry(&path, &inode), path),
                Ok(Record::HardLink { path, target }) => (self.hard_link(&path, &target), path),
                Ok(Record::End { digest }) => return Ok(digest),
                _ => return Err(ImportError::Malformed),
            };
            written.map_err(|error| match error {
                ImportError::Io(source) => ImportError::Write { path: shown(&path), source },
                other => other,
            })?;
        }
    }

    fn charge(&mut self, bytes: u64) -> Result<(), ImportError> {
        self.bytes_left = self.bytes_left.checked_sub(bytes).ok_or(ImportError::TooLarge)?;
        Ok(())
    }

    /// Creates a directory, unless there is one. A link to one is none.
    fn directory(&mut self, place: &Path, path: &[u8]) -> Result<(), ImportError> {
        match fs::symlink_metadata(place) {
            Ok(found) if found.is_dir() => Ok(()),
            Ok(_) => Err(ImportError::Outside(shown(path))),
            Err(error) if error.kind() == ErrorKind::NotFound => {
                self.charge(ENTRY_BYTES)?;
                Ok(fs::create_dir(place)?)
            }
            Err(error) => Err(error.into()),
        }
    }

    /// The place of a path, below real directories.
    fn resolve(&mut self, path: &[u8]) -> Result<PathBuf, ImportError> {
        let mut place = self.root.to_owned();
        for name in path.split(|byte| *byte == b'/') {
            if matches!(name, b"" | b"." | b"..") {
                return Err(ImportError::Outside(shown(path)));
            }
            self.directory(&place, path)?;
            place.push(OsStr::from_bytes(name));
        }
        Ok(place)
    }

    fn hard_link(&mut self, path: &[u8], target: &[u8]) -> Result<(), ImportError> {
        self.charge(ENTRY_BYTES)?;
        // Linux links a symbolic link itself, and no directory.
        Ok(fs::hard_link(self.resolve(target)?, self.resolve(path)?)?)
    }

    fn entry(&mut self, path: &[u8], inode: &Inode) -> Result<(), ImportError> {
        let place = if path.is_empty() { self.root.to_owned() } else { self.resolve(path)? };
        if inode.kind != Kind::Directory {
            self.charge(ENTRY_BYTES)?;
        }
        match &inode.kind {
            Kind::Directory => self.directory(&place, path)?,
            Kind::File { .. } => self.content(&File::create_new(&place)?, inode)?,
            Kind::Symlink { target } => symlink(OsStr::from_bytes(target), &place)?,
            Kind::Fifo => nix::unistd::mkfifo(&place, Mode::S_IRUSR).map_err(io::Error::from)?,
        }
        // First, because it clears the setuid bit.
        lchown(&place, Some(inode.uid), Some(inode.gid)).map_err(|error| {
            io::Error::new(error.kind(), format!("the agent cannot give it to {}:{}: {error}", inode.uid, inode.gid))
        })?;
        // This would follow a link.
        if !matches!(inode.kind, Kind::Symlink { .. }) {
            fs::set_permissions(&place, Permissions::from_mode(inode.mode & 0o7777))?;
        }
        let time = TimeSpec::new(inode.mtime, 0);
        Ok(utimensat(AT_FDCWD, &place, &time, &time, UtimensatFlags::NoFollowSymlink).map_err(io::Error::from)?)
    }

    fn content(&mut self, file: &File, inode: &Inode) -> Result<(), ImportError> {
        let mut offset = 0;
        for length in inode.pieces() {
            let mut marker = [0];
            self.input.read_exact(&mut marker)?;
            match marker {
                [HOLE] => {}
                [DATA] => {
                    self.charge(length as u64)?;
                    self.input.read_exact(&mut self.piece[..length])?;
                    file.write_all_at(&self.piece[..length], offset)?;
                }
                _ => return Err(ImportError::Malformed),
            }
            offset += length as u64;
        }
        Ok(file.set_len(offset)?)
    }
}

/// The digest of what is on the disk. It knows nothing of the stream.
fn digest(root: &Path, stop: &CancellationToken) -> Result<TreeDigest, ImportError> {
    let (mut tree, mut piece) = (TreeDigest::default(), vec![0; PIECE_BYTES]);
    let go_on = || if stop.is_cancelled() { Err(ImportError::Interrupted) } else { Ok(()) };
    let mut add = |path: &Path| -> Result<bool, ImportError> {
        go_on()?;
        let place = root.join(path);
        let found = fs::symlink_metadata(&place)?;
        let kind = match found.file_type() {
            kind if kind.is_dir() => Kind::Directory,
            kind if kind.is_file() => Kind::File { size: found.len() },
            kind if kind.is_symlink() => Kind::Symlink { target: fs::read_link(&place)?.into_os_string().into_vec() },
            _ => Kind::Fifo,
        };
        let inode = Inode::new(kind, found.mode(), found.uid(), found.gid(), found.mtime());
        let mut hasher = InodeHasher::new(&inode);
        if found.is_file() {
            let mut file = File::open(&place)?;
            // So it is read back from the disk. This is only advice, so its failure does not matter.
            let _ = posix_fadvise(&file, 0, 0, PosixFadviseAdvice::POSIX_FADV_DONTNEED);
            for length in inode.pieces() {
                go_on()?;
                file.read_exact(&mut piece[..length])?;
                hasher.update(&piece[..length]);
            }
        }
        tree.add(path.as_os_str().as_bytes(), &hasher.finish(), if found.is_dir() { 1 } else { found.nlink() });
        Ok(found.is_dir())
    };
    add(Path::new(""))?;
    let mut pending = vec![PathBuf::new()];
    while let Some(parent) = pending.pop() {
        for entry in fs::read_dir(root.join(&parent))? {
            let path = parent.join(entry?.file_name());
            if add(&path)? {
                pending.push(path);
            }
        }
    }
    Ok(tree)
}

#[cfg(test)]
mod tests {
    use nix::unistd::{getegid, geteuid};

    use super::*;

    fn inode(kind: Kind) -> Inode {
        Inode::new(kind, 0o700, geteuid().as_raw(), getegid().as_raw(), 1000)
    }

    fn line(record: &Record) -> Vec<u8> {
        format!("{}\n", serde_json::json!(record)).into_bytes()
    }

    fn entry(path: &str, kind: Kind) -> Vec<u8> {
        line(&Record::Entry { path: path.into(), inode: inode(kind) })
    }

    fn file(path: &str, content: &str) -> Vec<u8> {
        [entry(path, Kind::File { size: content.len() as u64 }), vec![DATA], content.into()].concat()
    }

    fn hard_link(path: &str, target: &str) -> Vec<u8> {
        line(&Record::HardLink { path: path.into(), target: target.into() })
    }

    /// The stream of a directory with the file `rows`, under the digest of one that holds "orders".
    fn rows(content: &str) -> Vec<u8> {
        let (mut digest, mut hasher) = (TreeDigest::default(), InodeHasher::new(&inode(Kind::File { size: 6 })));
        hasher.update(b"orders");
        digest.add(b"rows", &hasher.finish(), 1);
        digest.add(b"", &InodeHasher::new(&inode(Kind::Directory)).finish(), 1);
        [file("rows", content), entry("", Kind::Directory), line(&Record::End { digest })].concat()
    }

    fn import(data_dir: &Path, attempt: u64, max_bytes: u64, stream: &[u8]) -> Result<(), ImportError> {
        let path = directory(data_dir).join("pvc-1");
        let target = Target { data_dir: data_dir.to_owned(), path, limit: None, move_id: "1".to_owned(), attempt };
        receive(&target, max_bytes, stream, &CancellationToken::new())
    }

    #[test]
    fn only_a_whole_and_equal_copy_takes_the_place_and_a_used_one_stays() {
        let (dir, good) = (tempfile::tempdir().unwrap(), rows("orders"));
        let (data_dir, fits) = (dir.path(), ENTRY_BYTES + 6);
        for length in [0, 20, file("rows", "orders").len() - 1, good.len() - 5] {
            assert!(import(data_dir, 1, fits, &good[..length]).is_err(), "{length}");
        }
        assert!(matches!(import(data_dir, 1, fits, &rows("others")), Err(ImportError::Differs)));
        assert!(matches!(import(data_dir, 1, fits - 1, &good), Err(ImportError::TooLarge)));
        assert_eq!(fs::read_dir(directory(data_dir)).unwrap().count(), 0);

        import(data_dir, 1, fits, &good).unwrap();
        import(data_dir, 2, fits, &good).unwrap();
        let volume = directory(data_dir).join("pvc-1");
        assert_eq!(fs::metadata(&volume).unwrap().mode() & 0o777, 0o700);
        crate::volumes::node_local::ensure(data_dir, &volume, false).unwrap();
        assert!(import(data_dir, 3, fits, &good).is_err());
        assert_eq!(fs::read_to_string(volume.join("rows")).unwrap(), "orders");
    }

    #[test]
    fn nothing_outside_the_volume_is_touched() {
        let (dir, outside) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let kept = outside.path().join("kept");
        fs::write(&kept, "kept").unwrap();
        let link = |to: &Path| entry("link", Kind::Symlink { target: to.as_os_str().as_bytes().to_vec() });
        let state = || [outside.path(), kept.as_path()].map(|path| fs::metadata(path).unwrap().modified().unwrap());
        let before = state();
        for records in [
            vec![file("../new", "x")],
            vec![file(&outside.path().join("new").display().to_string(), "x")],
            vec![link(outside.path()), file("link/new", "x")],
            vec![link(outside.path()), entry("link", Kind::Directory)],
            vec![link(outside.path()), hard_link("hard", "link/kept")],
            vec![link(&kept), file("link", "x")],
            vec![link(&kept), hard_link("hard", "link"), file("hard", "x")],
            vec![hard_link("hard", &kept.display().to_string())],
            vec![entry("", Kind::Symlink { target: b"elsewhere".to_vec() })],
        ] {
            let error = import(dir.path(), 1, u64::MAX, &records.concat()).unwrap_err();
            assert!(matches!(error, ImportError::Outside(_) | ImportError::Write { .. }), "{error}");
            assert_eq!((state(), fs::metadata(&kept).unwrap().nlink()), (before, 1));
            assert_eq!(fs::read_dir(directory(dir.path())).unwrap().count(), 0);
        }
    }
}
