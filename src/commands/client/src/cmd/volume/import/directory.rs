//! Reads a directory of this computer. It blocks.

use std::collections::HashMap;
use std::fs::{self, File, Metadata};
use std::io::{self, ErrorKind, Write};
use std::os::unix::ffi::{OsStrExt as _, OsStringExt as _};
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use barque_api::volume_import::{Inode, Kind};

use super::encoder::Encoder;
use super::error::ImportError;

/// Gives a container the access that it has to a bind mount under Docker. On Linux the owners decide. On macOS it
/// reaches the files through a virtual machine, with the rights of this computer's user whichever its own user is.
fn inode(kind: Kind, found: &Metadata, is_through_vm: bool) -> Inode {
    if !is_through_vm {
        return Inode::new(kind, found.mode(), found.uid(), found.gid(), found.mtime());
    }
    let as_owner = ((found.mode() >> 6) & 0o7) * 0o111;
    Inode::new(kind, as_owner, 0, 0, found.mtime())
}

fn unreadable(path: &Path, source: io::Error) -> ImportError {
    ImportError::Read { path: path.display().to_string(), source }
}

pub(super) fn read(root: &Path, encoder: &mut Encoder<impl Write>) -> Result<(), ImportError> {
    let root = root.canonicalize().map_err(|source| unreadable(root, source))?;
    if !root.is_dir() {
        return Err(ImportError::NotDirectory);
    }
    // The first name of each inode that has several.
    let mut linked: HashMap<(u64, u64), Vec<u8>> = HashMap::new();
    let mut pending = vec![PathBuf::new()];
    while let Some(name) = pending.pop() {
        let (place, path) = (root.join(&name), name.as_os_str().as_bytes());
        let failed = |source: io::Error| match source.kind() {
            ErrorKind::NotFound => ImportError::Changed(place.display().to_string()),
            _ => unreadable(&place, source),
        };
        let found = fs::symlink_metadata(&place).map_err(failed)?;
        let kind = match found.file_type() {
            kind if kind.is_dir() => Kind::Directory,
            kind if kind.is_file() => Kind::File { size: found.len() },
            kind if kind.is_symlink() => {
                Kind::Symlink { target: fs::read_link(&place).map_err(failed)?.into_os_string().into_vec() }
            }
            kind if kind.is_fifo() => Kind::Fifo,
            // It is of no use without its process.
            kind if kind.is_socket() => continue,
            _ => return Err(ImportError::unsupported(path, "it is a device")),
        };
        if found.is_dir() {
            for entry in fs::read_dir(&place).map_err(failed)? {
                pending.push(name.join(entry.map_err(failed)?.file_name()));
            }
        } else if found.nlink() > 1 {
            let first = linked.entry((found.dev(), found.ino())).or_insert_with(|| path.to_vec());
            if first.as_slice() != path {
                encoder.hard_link(path, first, found.mtime())?;
                continue;
            }
        }
        let inode = inode(kind, &found, cfg!(target_os = "macos"));
        if found.is_file() {
            encoder.entry(path, inode, File::open(&place).map_err(failed)?)?;
        } else {
            encoder.entry(path, inode, io::empty())?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{FileExt as _, PermissionsExt as _, symlink};
    use std::process::Command;
    use std::time::Duration;

    use barque_api::volume_import::{ENTRY_BYTES, PIECE_BYTES};
    use barque_process::run::Run;

    use super::super::{Size, Source, archive};
    use super::*;

    #[test]
    fn a_directory_and_its_archive_have_one_digest() {
        let (source, scratch) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let (deep, packed) = (source.path().join("long".repeat(40)), scratch.path().join("archive"));
        fs::create_dir(&deep).unwrap();
        fs::write(deep.join("rows"), "orders").unwrap();
        fs::hard_link(deep.join("rows"), source.path().join("hard")).unwrap();
        symlink("/nowhere", source.path().join("soft")).unwrap();
        let sparse = File::create(source.path().join("sparse")).unwrap();
        sparse.write_all_at(b"x", 3 * PIECE_BYTES as u64).unwrap();
        let mut tar = Command::new("tar");
        tar.env("COPYFILE_DISABLE", "1").arg("-C").arg(source.path()).arg("-cf").arg(&packed).arg(".");
        Run::new(&mut tar, Duration::from_mins(1)).output_blocking().unwrap();

        let (mut direct, mut unpacked) = (Vec::new(), Vec::new());
        let size = Source::Directory(source.path().to_owned()).encode(&mut direct).unwrap().size;
        assert_eq!(size, Size { bytes: 5 * ENTRY_BYTES + 7, files: 5 });
        let mut encoder = Encoder::new(&mut unpacked);
        archive::read(File::open(&packed).unwrap(), None, &mut encoder).unwrap();
        assert_eq!(encoder.finish().unwrap().size, size);
        let end = |stream: &[u8]| stream.rsplit(|byte| *byte == b'\n').nth(1).unwrap().to_vec();
        assert_eq!(end(&direct) == end(&unpacked), !cfg!(target_os = "macos"));
    }

    #[test]
    fn from_a_mac_every_user_gets_the_rights_of_the_owner() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for (mode, expected) in [(0o644, 0o666), (0o700, 0o777), (0o400, 0o444)] {
            file.as_file().set_permissions(fs::Permissions::from_mode(mode)).unwrap();
            let found = inode(Kind::Fifo, &file.as_file().metadata().unwrap(), true);
            assert_eq!((found.mode, found.uid), (expected, 0));
        }
    }
}
