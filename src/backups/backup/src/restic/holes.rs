//! Makes restored files sparse again. restic does that itself only from 0.15 on.

use std::fs::{self, File, FileTimes, Metadata};
use std::io::{self, Read as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

const BLOCK_BYTES: u64 = 64 << 10;
const EXECUTABLE: u32 = 0o111;

/// Nothing else may use the directory. Programs are left alone, because a write clears their capabilities.
pub(crate) fn dig(root: &Path) -> io::Result<()> {
    let mut pending = vec![root.to_owned()];
    while let Some(directory) = pending.pop() {
        for entry in fs::read_dir(directory)? {
            let entry = entry?;
            let metadata = entry.metadata()?;
            if metadata.is_dir() {
                pending.push(entry.path());
            } else if metadata.is_file() && metadata.len() >= BLOCK_BYTES && metadata.mode() & EXECUTABLE == 0 {
                match dig_file(&entry.path(), &metadata) {
                    Err(error) if error.kind() == io::ErrorKind::Unsupported => return Ok(()),
                    dug => dug?,
                }
            }
        }
    }
    Ok(())
}

fn dig_file(path: &Path, metadata: &Metadata) -> io::Result<()> {
    let file = File::options().read(true).write(true).open(path)?;
    let (mut block, zeros) = (Vec::new(), vec![0; BLOCK_BYTES as usize]);
    for offset in (0..metadata.len()).step_by(BLOCK_BYTES as usize) {
        block.clear();
        (&file).take(BLOCK_BYTES).read_to_end(&mut block)?;
        if zeros.starts_with(&block) {
            punch_hole(&file, offset)?;
        }
    }
    file.set_times(FileTimes::new().set_accessed(metadata.accessed()?).set_modified(metadata.modified()?))
}

#[cfg(target_os = "linux")]
fn punch_hole(file: &File, offset: u64) -> io::Result<()> {
    use nix::fcntl::{FallocateFlags, fallocate};

    let flags = FallocateFlags::FALLOC_FL_PUNCH_HOLE | FallocateFlags::FALLOC_FL_KEEP_SIZE;
    Ok(fallocate(file, flags, offset.cast_signed(), BLOCK_BYTES.cast_signed())?)
}

#[cfg(not(target_os = "linux"))]
fn punch_hole(_: &File, _: u64) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}
