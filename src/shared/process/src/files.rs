//! Files that must survive a crash: written beside, synced, then renamed.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, fchown};
use std::path::{Path, PathBuf};

/// A file operation that failed, and on what.
#[derive(Debug, thiserror::Error)]
#[error("cannot {action} {}", path.display())]
pub struct FileError {
    /// What was tried: `read`, `write`, `create`.
    pub action: &'static str,
    /// On which path.
    pub path: PathBuf,
    /// Why it failed.
    #[source]
    pub source: io::Error,
}

/// Creates a directory and its parents.
///
/// # Errors
/// When it cannot be created.
pub fn create_dir(path: &Path) -> Result<(), FileError> {
    fs::create_dir_all(path).map_err(|source| FileError { action: "create", path: path.into(), source })
}

/// Reads a text file in any Unicode encoding; see [`barque_input::text::decode`].
///
/// # Errors
/// When it cannot be read or is not text.
pub fn read_text(path: &Path) -> Result<String, FileError> {
    barque_input::text::read(path).map_err(|source| FileError { action: "read", path: path.into(), source })
}

/// Removes a file.
///
/// # Errors
/// When it cannot be removed.
pub fn remove(path: &Path) -> Result<(), FileError> {
    fs::remove_file(path).map_err(|source| FileError { action: "remove", path: path.into(), source })
}

/// Replaces a file atomically.
///
/// # Errors
/// When it cannot be written.
pub fn write(path: &Path, content: &[u8]) -> Result<(), FileError> {
    replace(path, content, 0o644)
}

/// Replaces a file atomically; only its owner may read it.
///
/// # Errors
/// When it cannot be written.
pub fn write_secret(path: &Path, content: &[u8]) -> Result<(), FileError> {
    replace(path, content, 0o600)
}

/// Replaces an existing file atomically, or the target of a link. Its owner and mode stay.
///
/// # Errors
/// When it cannot be written.
pub fn rewrite(path: &Path, text: &str) -> Result<(), FileError> {
    let attempt = || -> io::Result<()> {
        let target = path.canonicalize()?;
        let old = target.metadata()?;
        let mut temporary = target.clone().into_os_string();
        temporary.push(format!(".{}.tmp", std::process::id()));
        let mut file = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&temporary)?;
        file.write_all(text.as_bytes())?;
        fchown(&file, Some(old.uid()), Some(old.gid()))?;
        file.set_permissions(old.permissions())?;
        file.sync_all()?;
        fs::rename(&temporary, &target)?;
        File::open(target.parent().unwrap_or(&target))?.sync_all()
    };
    attempt().map_err(|source| FileError { action: "write", path: path.into(), source })
}

fn replace(path: &Path, content: &[u8], mode: u32) -> Result<(), FileError> {
    let mut name = path.file_name().unwrap_or_default().to_owned();
    name.push(format!(".{}.tmp", std::process::id()));
    let temporary = path.with_file_name(name);
    let attempt = || -> io::Result<()> {
        let mut file = OpenOptions::new().write(true).create(true).truncate(true).mode(mode).open(&temporary)?;
        file.write_all(content)?;
        file.sync_all()?;
        fs::rename(&temporary, path)?;
        if let Some(parent) = path.parent().filter(|p| !p.as_os_str().is_empty()) {
            File::open(parent)?.sync_all()?;
        }
        Ok(())
    };
    attempt().map_err(|source| FileError { action: "write", path: path.into(), source })
}
