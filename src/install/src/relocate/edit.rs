//! Edits a configuration file in place. Its comments, owner and mode stay.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, fchown};
use std::path::Path;

use barque_admin::document::Document;
use barque_config::Source;
use barque_process::files;

use crate::error::Error;

/// Reads a file. One with repeated keys is refused, because an edit could drop one of their blocks.
pub fn open(path: &Path) -> Result<Document, Error> {
    let is_plain = !Source::read(path, &[])?.has_repeats();
    Document::parse(&files::read_text(path)?).filter(|_| is_plain).ok_or_else(|| Error::Uneditable(path.to_owned()))
}

/// Replaces a file atomically, or the target of a link.
pub fn save(path: &Path, text: &str) -> Result<(), Error> {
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
    attempt().map_err(Error::file("write", path))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn a_link_and_a_mode_stay_and_repeated_keys_are_refused() {
        let dir = tempfile::tempdir().unwrap();
        let (file, link) = (dir.path().join("file"), dir.path().join("link"));
        files::write_secret(&file, b"a: 1\n").unwrap();
        symlink(&file, &link).unwrap();
        assert!(open(&link).is_ok());
        save(&link, "a: {b: 1}\na: {c: 1}\n").unwrap();
        assert!(link.is_symlink());
        assert_eq!(file.metadata().unwrap().mode() & 0o777, 0o600);
        assert!(matches!(open(&file), Err(Error::Uneditable(_))));
    }
}
