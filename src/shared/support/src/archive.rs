//! The `.tar.gz` file. Everything is redacted on its way in, and the file gets its name only when it is whole.

use std::io;
use std::path::{Path, PathBuf};

use barque_model::world::World;
use flate2::Compression;
use flate2::write::GzEncoder;
use serde_json::Value;
use tar::{Builder, Header};
use tempfile::NamedTempFile;

use crate::redact;

const ROOT: &str = "barque-support";

/// See the module. Dropping it leaves no file.
pub struct Archive {
    tar: Builder<GzEncoder<NamedTempFile>>,
    path: PathBuf,
    bytes: u64,
}

impl Archive {
    /// Fails if something is at `path`.
    pub fn create(path: &Path) -> io::Result<Self> {
        if path.symlink_metadata().is_ok() {
            return Err(io::Error::new(io::ErrorKind::AlreadyExists, "it already exists"));
        }
        let path = std::path::absolute(path)?;
        let file = NamedTempFile::new_in(path.parent().unwrap_or(&path))?;
        Ok(Self { tar: Builder::new(GzEncoder::new(file, Compression::default())), path, bytes: 0 })
    }

    /// The size of its files, unpacked.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Adds a text. The segments of its path may be any strings.
    pub fn add_text(&mut self, path: &[&str], text: &str) -> io::Result<()> {
        self.add(path, &redact::text(text))
    }

    /// Adds a document.
    pub fn add_json(&mut self, path: &[&str], mut value: Value) -> io::Result<()> {
        redact::json(&mut value);
        self.add(path, &format!("{value:#}\n"))
    }

    fn add(&mut self, path: &[&str], text: &str) -> io::Result<()> {
        let mut header = Header::new_gnu();
        header.set_size(text.len() as u64);
        header.set_mode(0o600);
        header.set_uid(0);
        header.set_gid(0);
        header.set_mtime(World::system().now().as_second().max(0) as u64);
        self.bytes += text.len() as u64;
        let path: PathBuf = [ROOT].iter().chain(path).copied().map(escape).collect();
        self.tar.append_data(&mut header, path, text.as_bytes())
    }

    /// Gives the file its name, unless another has taken that meanwhile.
    pub fn finish(self) -> io::Result<()> {
        let file = self.tar.into_inner()?.finish()?;
        file.as_file().sync_all()?;
        file.persist_noclobber(self.path).map(drop).map_err(|failure| failure.error)
    }
}

/// A plain file name. Different names stay different.
fn escape(name: &str) -> String {
    let mut escaped = String::from(if name.is_empty() { "%" } else { "" });
    for byte in name.bytes() {
        if byte.is_ascii_alphanumeric() || (!escaped.is_empty() && b"-_.".contains(&byte)) {
            escaped.push(char::from(byte));
        } else {
            escaped.push_str(&format!("%{byte:02X}"));
        }
    }
    escaped
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_name_leaves_its_directory() {
        assert_eq!(
            ["n-1.a", "..", "/a\\", "-x\n", "", "%"].map(escape),
            ["n-1.a", "%2E.", "%2Fa%5C", "%2Dx%0A", "%", "%25"]
        );
    }

    #[test]
    fn nothing_is_overwritten_or_left_behind() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("bundle");
        drop(Archive::create(&path).unwrap());
        let late = Archive::create(&path).unwrap();
        std::fs::write(&path, "mine").unwrap();
        assert!(late.finish().is_err() && Archive::create(&path).is_err());
        assert_eq!(std::fs::read_to_string(&path).unwrap(), "mine");
        assert_eq!(directory.path().read_dir().unwrap().count(), 1);
    }
}
