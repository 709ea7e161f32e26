//! What members say in their logs.

use std::fs::File;
use std::io::{Read, Seek, SeekFrom};
use std::path::Path;

use serde_json::Value;

use super::{Cluster, Role};

/// So much of a log is looked at to find out who leads, in bytes.
const LOG_END: u64 = 1 << 20;

/// What a master says when it finds its data corrupt.
const DAMAGED: &str = "this replica is corrupt; rebuilding it";

/// The end of a log, which may have become long.
fn end_of(path: &Path) -> std::io::Result<String> {
    rest_of(path, std::fs::metadata(path)?.len().saturating_sub(LOG_END))
}

/// A log from a position on.
fn rest_of(path: &Path, from: u64) -> std::io::Result<String> {
    let mut file = File::open(path)?;
    file.seek(SeekFrom::Start(from))?;
    let mut bytes = Vec::new();
    file.read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// The digits in a text such as `Some(2)`.
fn digits(text: &str) -> Option<u64> {
    text.chars().filter(char::is_ascii_digit).collect::<String>().parse().ok()
}

/// The term and the leader's id, if a log line announces a leader.
pub(super) fn leadership_in(line: &str) -> Option<(u64, u64)> {
    if !line.contains("\"leadership changed\"") {
        return None;
    }
    let line: Value = serde_json::from_str(line).ok()?;
    let fields = &line["fields"];
    let number = |value: &Value| value.as_u64().or_else(|| digits(value.as_str()?));
    Some((number(&fields["term"])?, number(&fields["leader"])?))
}

impl Cluster {
    /// The master that the members' logs show as leader in the highest term.
    pub fn leader(&self) -> Option<String> {
        let (_, id) = self.leadership()?;
        self.members.iter().find(|member| member.role == Role::Master(id)).map(|member| member.name.clone())
    }

    /// The highest term that had a leader.
    pub fn term(&self) -> u64 {
        self.leadership().map_or(0, |(term, _)| term)
    }

    /// That term, and the id of its leader.
    fn leadership(&self) -> Option<(u64, u64)> {
        let mut best: Option<(u64, u64)> = None;
        for name in self.masters() {
            let Ok(text) = end_of(&self.directory.join(format!("{name}.log"))) else { continue };
            best = best.max(text.lines().rev().find_map(leadership_in));
        }
        best
    }

    /// Lines in the members' logs with a text.
    fn said(&self, what: &str) -> Vec<String> {
        let mut said = Vec::new();
        for name in self.masters() {
            let text = std::fs::read_to_string(self.directory.join(format!("{name}.log"))).unwrap_or_default();
            said.extend(text.lines().filter(|line| line.contains(what)).map(|line| format!("{name}: {line}")));
        }
        said
    }

    /// What masters say about states that differ: they compare digests.
    pub fn alarms(&self) -> Vec<String> {
        self.said("the state of a peer differs")
    }

    /// What masters say about their own data.
    pub fn damages(&self) -> Vec<String> {
        self.said(DAMAGED)
    }

    /// How much a member has said so far, in bytes.
    pub fn has_said(&self, name: &str) -> u64 {
        std::fs::metadata(self.directory.join(format!("{name}.log"))).map_or(0, |log| log.len())
    }

    /// Whether a master has found its data damaged since it had said so much.
    pub fn reports_damage(&self, name: &str, since: u64) -> bool {
        self.has_logged(name, since, DAMAGED)
    }

    /// Whether a member's log contains a text after a byte offset.
    pub fn has_logged(&self, name: &str, since: u64, what: &str) -> bool {
        rest_of(&self.directory.join(format!("{name}.log")), since).is_ok_and(|text| text.contains(what))
    }
}
