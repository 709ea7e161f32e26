//! Exchanging what a data directory holds, all of it or nothing.
//!
//! The new data lie complete and synced in a directory beside the old. Then
//! the journal is written; from there on the exchange is finished by whoever
//! opens the directory next. Its two steps can each be repeated: first all
//! that is old is moved aside, then all that is new is moved in.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::error::OpenError;

/// What makes up a master's data.
const PARTS: &[&str] = &["state", "log", "log.tail", "identity.json", "rejoin.json", "damage.txt"];
const JOURNAL: &str = "exchange.json";
/// Where new data are laid down.
const STAGING: &str = "staging";

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
enum Step {
    MoveAside,
    MoveIn,
}

#[derive(Debug, Serialize, Deserialize)]
struct Journal {
    step: Step,
    /// Name of the directory for the old data.
    aside: String,
}

/// Whether a directory holds any part of a master's data.
#[must_use]
pub fn is_occupied(data_dir: &Path) -> bool {
    PARTS.iter().any(|part| data_dir.join(part).exists())
}

/// A new, empty directory for new data.
pub(super) fn staging(data_dir: &Path) -> Result<PathBuf, OpenError> {
    let path = data_dir.join(STAGING);
    let make = || {
        remove(&path)?;
        fs::create_dir_all(&path)
    };
    make().map_err(|error| OpenError::io("prepare", &path, error))?;
    Ok(path)
}

/// Puts what lies in [`staging`], synced, in the place of what is there. The
/// old data are kept in a directory of the given name, which is returned
/// if there were any.
pub(super) fn exchange(data_dir: &Path, aside: &str) -> Result<Option<PathBuf>, OpenError> {
    let old = is_occupied(data_dir);
    // The outage goes on, and `last_write` dates it. Only the timeline depends on that.
    if let Ok(tail) = fs::File::open(data_dir.join(STAGING).join("log.tail")) {
        let _ = tail.set_modified(crate::log::db::last_write(data_dir).unwrap_or(std::time::UNIX_EPOCH));
    }
    let aside = unused(data_dir, aside);
    let journal = Journal { step: Step::MoveAside, aside: aside.clone() };
    write(data_dir, &journal)?;
    finish(data_dir)?;
    Ok(old.then(|| data_dir.join(aside)))
}

fn unused(data_dir: &Path, name: &str) -> String {
    let numbered = (2..).map(|number| format!("{name}-{number}"));
    let mut names = std::iter::once(name.to_owned()).chain(numbered);
    names.find(|name| !data_dir.join(name).exists()).unwrap_or_else(|| name.to_owned())
}

/// Finishes an exchange that was begun.
pub(crate) fn finish(data_dir: &Path) -> Result<(), OpenError> {
    let path = data_dir.join(JOURNAL);
    let text = match fs::read_to_string(&path) {
        Ok(text) => text,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(OpenError::io("read", path, error)),
    };
    let mut journal: Journal = serde_json::from_str(&text).map_err(|error| OpenError::json(&path, &text, error))?;
    let (staging, aside) = (data_dir.join(STAGING), data_dir.join(&journal.aside));
    if journal.step == Step::MoveAside {
        move_all(data_dir, &aside).map_err(|error| OpenError::io("move data to", &aside, error))?;
        journal.step = Step::MoveIn;
        write(data_dir, &journal)?;
    }
    move_all(&staging, data_dir).map_err(|error| OpenError::io("move data from", &staging, error))?;
    let clean = || {
        fs::remove_file(&path)?;
        remove(&staging)?;
        sync(data_dir)
    };
    clean().map_err(|error| OpenError::io("finish swapping the data in", data_dir, error))
}

fn move_all(from: &Path, to: &Path) -> io::Result<()> {
    for part in PARTS {
        let source = from.join(part);
        if source.exists() {
            fs::create_dir_all(to)?;
            fs::rename(source, to.join(part))?;
        }
    }
    if to.exists() {
        sync(to)?;
    }
    if from.exists() { sync(from) } else { Ok(()) }
}

fn write(data_dir: &Path, journal: &Journal) -> Result<(), OpenError> {
    let text = serde_json::to_string(journal).expect("two texts always encode");
    write_file(&data_dir.join(JOURNAL), text.as_bytes())
}

/// Writes a small file as a whole, durably.
pub(crate) fn write_file(path: &Path, content: &[u8]) -> Result<(), OpenError> {
    let temporary = path.with_extension("tmp");
    let write = || {
        let mut file = File::create(&temporary)?;
        file.write_all(content)?;
        file.sync_all()?;
        fs::rename(&temporary, path)?;
        path.parent().map_or(Ok(()), sync)
    };
    write().map_err(|error| OpenError::io("write", path, error))
}

pub(super) fn sync(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}

fn remove(path: &Path) -> io::Result<()> {
    match fs::remove_dir_all(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fill(dir: &Path, parts: &[&str], content: &str) {
        fs::create_dir_all(dir).expect("made");
        for part in parts {
            fs::write(dir.join(part), content).expect("written");
        }
    }

    fn content(dir: &Path) -> Vec<(&'static str, String)> {
        PARTS.iter().filter_map(|part| Some((*part, fs::read_to_string(dir.join(part)).ok()?))).collect()
    }

    const OLD: &[&str] = &["state", "log", "log.tail", "identity.json"];
    const NEW: &[&str] = &["state", "log", "log.tail", "rejoin.json"];

    fn expect_done(dir: &Path, aside: &Path) {
        assert_eq!(content(aside), OLD.iter().map(|part| (*part, "old".to_owned())).collect::<Vec<_>>());
        let mut now = content(dir);
        now.sort_unstable();
        let mut expected: Vec<_> = NEW.iter().map(|part| (*part, "new".to_owned())).collect();
        expected.sort_unstable();
        assert_eq!(now, expected);
        assert!(!dir.join(JOURNAL).exists() && !dir.join(STAGING).exists());
        assert_eq!(fs::read_to_string(dir.join("pki")).expect("untouched"), "other");
    }

    #[test]
    fn old_data_are_kept_and_new_ones_come_in() {
        let root = tempfile::tempdir().expect("a directory");
        let dir = root.path();
        fill(dir, OLD, "old");
        fill(dir, &["pki"], "other");
        fill(&staging(dir).expect("made"), NEW, "new");
        let aside = exchange(dir, "before-1").expect("exchanged").expect("there were old data");
        expect_done(dir, &aside);
        finish(dir).expect("nothing to do");
        // A second time does not touch what was set aside first.
        fill(&staging(dir).expect("made"), &["rejoin.json"], "newer");
        let second = exchange(dir, "before-1").expect("exchanged").expect("there were old data");
        assert_ne!(second, aside);
        assert_eq!(content(dir), [("rejoin.json", "newer".to_owned())]);
        assert_eq!(content(&second).len(), NEW.len());
    }

    /// Every point at which a crash may leave the exchange: parts moved so far.
    #[test]
    fn a_crash_anywhere_leaves_what_can_be_finished() {
        for moved_aside in 0..=OLD.len() {
            for moved_in in 0..=NEW.len() {
                if moved_in > 0 && moved_aside < OLD.len() {
                    continue;
                }
                let root = tempfile::tempdir().expect("a directory");
                let dir = root.path();
                let aside = dir.join("aside");
                fill(dir, &["pki"], "other");
                fill(&aside, &OLD[..moved_aside], "old");
                fill(dir, &OLD[moved_aside..], "old");
                let staged = staging(dir).expect("made");
                fill(&staged, &NEW[moved_in..], "new");
                fill(dir, &NEW[..moved_in], "new");
                let step = if moved_in > 0 { Step::MoveIn } else { Step::MoveAside };
                write(dir, &Journal { step, aside: "aside".to_owned() }).expect("written");
                finish(dir).expect("finished");
                expect_done(dir, &aside);
            }
        }
    }

    #[test]
    fn without_a_journal_nothing_is_exchanged() {
        let root = tempfile::tempdir().expect("a directory");
        fill(root.path(), OLD, "old");
        fill(&staging(root.path()).expect("made"), NEW, "new");
        finish(root.path()).expect("nothing to do");
        assert_eq!(content(root.path()).len(), OLD.len());
        fs::write(root.path().join(JOURNAL), "{").expect("written");
        assert!(finish(root.path()).expect_err("damaged").is_damage());
    }
}
