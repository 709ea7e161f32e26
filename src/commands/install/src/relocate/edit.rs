//! Edits a configuration file in place. Its comments, owner and mode stay.

use std::path::Path;

use barque_admin::document::Document;
use barque_process::files;

use crate::error::Error;

/// Reads a file. One with repeated keys is refused, because an edit could drop one of their blocks.
pub fn open(path: &Path) -> Result<Document, Error> {
    let text = files::read_text(path)?;
    // Unlike a JSON value, a YAML one refuses repeated keys.
    let is_plain = serde_yaml::from_str::<serde_yaml::Value>(&text).is_ok();
    Document::parse(&text).filter(|_| is_plain).ok_or_else(|| Error::Uneditable(path.to_owned()))
}

/// Replaces a file atomically, or the target of a link.
pub fn save(path: &Path, text: &str) -> Result<(), Error> {
    Ok(files::rewrite(path, text)?)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{MetadataExt as _, symlink};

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
