//! Bounded reads of the user's files.

use std::io::{self, Read};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use barque_compose::{File, Files};

/// More than any request can hold, even in UTF-16.
pub const MAX_FILE_BYTES: usize = 16 << 20;
pub const STDIN: &str = "-";

pub fn label(path: &Path) -> String {
    if path == Path::new(STDIN) { "standard input".to_owned() } else { path.display().to_string() }
}

fn read_bounded(source: impl Read) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    if source.take(MAX_FILE_BYTES as u64 + 1).read_to_end(&mut bytes)? > MAX_FILE_BYTES {
        return Err(io::Error::other(format!("larger than {} MiB", MAX_FILE_BYTES >> 20)));
    }
    Ok(bytes)
}

/// A file or standard input, in any encoding of Unicode.
pub fn read_text(path: &Path) -> io::Result<String> {
    let bytes =
        if path == Path::new(STDIN) { read_bounded(io::stdin()) } else { read_bounded(std::fs::File::open(path)?) };
    barque_input::text::decode(&bytes?).map_err(io::Error::other)
}

/// The YAML and JSON files of a directory, by name. Hidden entries and links to
/// directories are left out.
pub fn files_in(directory: &Path, recursive: bool) -> io::Result<Vec<PathBuf>> {
    let mut entries = std::fs::read_dir(directory)?.collect::<io::Result<Vec<_>>>()?;
    entries.sort_by_key(std::fs::DirEntry::file_name);
    let mut files = Vec::new();
    for entry in entries.iter().filter(|entry| !entry.file_name().to_string_lossy().starts_with('.')) {
        let path = entry.path();
        let extension = path.extension().unwrap_or_default();
        if recursive && entry.file_type()?.is_dir() {
            files.extend(files_in(&path, true)?);
        } else if !path.is_dir() && ["yaml", "yml", "json"].iter().any(|known| extension.eq_ignore_ascii_case(known)) {
            files.push(path);
        }
    }
    Ok(files)
}

/// The directory of a Compose project.
pub struct ProjectDirectory(pub PathBuf);

impl ProjectDirectory {
    /// That of the project's first file.
    pub fn of(file: &Path) -> io::Result<Self> {
        let mut directory = std::path::absolute(file)?;
        directory.pop();
        // Links are not followed otherwise: `current -> releases/7` must keep its name.
        Ok(Self(if directory.file_name().is_none() { directory.canonicalize()? } else { directory }))
    }

    pub fn name(&self) -> String {
        self.0.file_name().unwrap_or_default().to_string_lossy().into_owned()
    }

    /// A path of the project as one of this machine.
    pub fn resolve(&self, path: &Path) -> PathBuf {
        match (path.strip_prefix("~"), std::env::home_dir()) {
            (Ok(rest), Some(home)) => home.join(rest),
            _ => self.0.join(path),
        }
    }
}

impl Files for ProjectDirectory {
    fn read(&self, path: &Path) -> io::Result<File> {
        let path = self.resolve(path);
        let metadata = path.metadata()?;
        // A database's directory may not even be readable.
        if metadata.is_dir() {
            return Err(io::ErrorKind::IsADirectory.into());
        }
        let content = read_bounded(std::fs::File::open(path)?)?;
        Ok(File { content, executable: metadata.permissions().mode() & 0o111 != 0 })
    }

    fn list(&self, path: &Path) -> io::Result<Vec<String>> {
        let entries = std::fs::read_dir(self.resolve(path))?;
        entries.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
    }
}
