//! Tells the files that have vanished during a backup from those that could not be read.

use std::collections::BTreeSet;
use std::fs::{self, OpenOptions};
use std::io;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::Path;

use nix::libc::{ENOENT, ENOTDIR, ESTALE, O_NOFOLLOW, O_NONBLOCK};
use serde_json::Value;

use crate::restic::error::shortened;

/// Of a path that is gone, also on NFS or below a directory that has become a file.
const GONE: [(i32, &str); 3] = [(ENOENT, "no such file"), (ENOTDIR, "not a directory"), (ESTALE, "stale ")];
const MAX_UNEXPLAINED: usize = 100_000;
/// File systems round their times, and a server has its own clock.
const SLACK_SECONDS: i64 = 2;

/// The errors that `restic backup --json` has printed about files.
#[derive(Default)]
pub(crate) struct FileErrors {
    has_vanished: bool,
    unreadable: Option<String>,
    /// 0.14 prints many errors as `{}`.
    unexplained: BTreeSet<String>,
}

impl FileErrors {
    /// Takes in a line of standard error. Only files that are `in_use` may vanish.
    pub fn see(&mut self, line: &str, in_use: bool) {
        let Ok(message) = serde_json::from_str::<Value>(line) else { return };
        if message["message_type"] != "error" {
            return;
        }
        let (item, error) = (message["item"].as_str().unwrap_or_default(), &message["error"]);
        let text = error["message"].as_str().unwrap_or_default();
        let is_gone = GONE.iter().any(|(number, words)| error["Err"] == *number || text.contains(words));
        if in_use && (is_gone || text.contains("changed type")) {
            self.has_vanished = true;
        } else if message["during"] == "scan" {
            // That only estimates the size.
        } else if in_use && text.is_empty() && !error["Err"].is_number() && self.unexplained.len() < MAX_UNEXPLAINED {
            self.unexplained.insert(item.to_owned());
        } else {
            self.unreadable.get_or_insert_with(|| shortened(&format!("{item}: {error}")));
        }
    }

    /// Why an incomplete backup, which began at this Unix time, is bad; `None` if it is not. It blocks.
    pub fn fault(self, parent: &Path, began: i64) -> Option<String> {
        if self.unreadable.is_some() || (!self.has_vanished && self.unexplained.is_empty()) {
            return Some(self.unreadable.unwrap_or_else(|| "restic does not say which".to_owned()));
        }
        self.unexplained.iter().find_map(|item| match was_replaced(&parent.join(item), began) {
            Ok(true) => None,
            Ok(false) => Some(shortened(item)),
            Err(error) if GONE.iter().any(|(number, _)| error.raw_os_error() == Some(*number)) => None,
            Err(error) => Some(shortened(&format!("{item}: {error}"))),
        })
    }
}

/// Whether a path has come back under its name, as a journal or lock file does, and can be read.
fn was_replaced(path: &Path, began: i64) -> io::Result<bool> {
    let (own, parent) = (path.symlink_metadata()?, path.parent().unwrap_or(path).symlink_metadata()?);
    if own.is_file() {
        let file = OpenOptions::new().read(true).custom_flags(O_NOFOLLOW | O_NONBLOCK).open(path)?;
        io::copy(&mut io::Read::take(file, own.len()), &mut io::sink())?;
    } else if own.is_dir() {
        fs::read_dir(path)?.try_for_each(|entry| entry.map(drop))?;
    }
    Ok(own.ctime().min(parent.ctime()) >= began - SLACK_SECONDS)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_file_that_is_gone_or_has_come_back_fails_no_version() {
        let directory = tempfile::tempdir().unwrap();
        fs::write(directory.path().join("journal"), "x").unwrap();
        let written = directory.path().metadata().unwrap().ctime();
        let fails = |item: &str, error: Value, in_use: bool, began: i64| {
            let mut errors = FileErrors::default();
            let line = json!({"message_type": "error", "during": "archival", "item": item, "error": error});
            errors.see(&line.to_string(), in_use);
            errors.fault(directory.path(), began).is_some()
        };
        for (item, error, expected) in [
            ("journal", json!({"Op": "lstat", "Err": 2}), false),
            ("journal", json!({"message": "open journal: no such file or directory"}), false),
            ("journal", json!({}), false),
            ("journal/below", json!({}), false),
            ("gone", json!({}), false),
            ("journal", json!({"Op": "read", "Err": 5}), true),
            ("journal", json!({"message": "read journal: input/output error"}), true),
        ] {
            assert_eq!(fails(item, error.clone(), true, written), expected, "{item} {error}");
            assert!(fails(item, error, false, written), "nothing vanishes without a Pod");
        }
        assert!(fails("journal", json!({}), true, written + 60), "it was there all the time");
        assert!(FileErrors::default().fault(directory.path(), written).is_some());
    }
}
