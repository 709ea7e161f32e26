//! Which version each master ran, and in how many terms each version led.

use std::collections::BTreeSet;

use serde::Serialize;

use super::told::leadership_in;
use super::{Cluster, Role};

/// A count for each version of a mixed cluster.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub struct PerVersion {
    /// The earlier release.
    pub previous: usize,
    /// The binary under test.
    pub current: usize,
}

impl PerVersion {
    /// Adds to the previous version's count if `old`, otherwise to the current one's.
    pub fn record(&mut self, old: bool, count: usize) {
        if old {
            self.previous += count;
        } else {
            self.current += count;
        }
    }

    /// The names of the versions whose count is 0.
    pub fn missing(self) -> Vec<&'static str> {
        let counts = [(true, self.previous), (false, self.current)];
        counts.into_iter().filter(|(_, count)| *count == 0).map(|(old, _)| version_name(old)).collect()
    }
}

/// What reports call a version.
pub fn version_name(old: bool) -> &'static str {
    if old { "previous" } else { "current" }
}

/// One start of a member's process. All its processes append to one log.
pub(super) struct Start {
    /// Where this process's lines begin, in bytes.
    pub offset: usize,
    /// A master's id changes when it is replaced.
    pub role: Role,
    /// It ran the previous version.
    pub old: bool,
}

/// Adds the terms in which a master was the established leader, according to its own log.
fn count_terms(mut log: &[u8], starts: &[Start], terms: &mut PerVersion) {
    for start in starts.iter().rev() {
        let (earlier, own) = log.split_at(start.offset.min(log.len()));
        log = earlier;
        let led: BTreeSet<(u64, u64)> = String::from_utf8_lossy(own)
            .lines()
            .filter(|line| line.contains("\"established\":true"))
            .filter_map(leadership_in)
            .filter(|(_, leader)| start.role == Role::Master(*leader))
            .collect();
        terms.record(start.old, led.len());
    }
}

impl Cluster {
    /// Whether both versions run throughout.
    pub fn is_mixed(&self) -> bool {
        self.mixed
    }

    /// Whether a member's latest process is of the previous version. [`Self::set_old`]
    /// affects only the next one.
    pub fn runs_old(&self, name: &str) -> bool {
        self.members[self.index(name)].starts.last().is_some_and(|start| start.old)
    }

    /// The masters that run the binary under test: a release has no failpoints.
    pub fn masters_under_test(&self) -> Vec<String> {
        self.masters().into_iter().filter(|name| self.previous.is_none() || !self.runs_old(name)).collect()
    }

    /// The terms in which each version led.
    pub fn terms_led(&self) -> PerVersion {
        let mut terms = PerVersion::default();
        for name in self.servers() {
            let log = std::fs::read(self.directory.join(format!("{name}.log"))).unwrap_or_default();
            count_terms(&log, &self.members[self.index(&name)].starts, &mut terms);
        }
        terms
    }

    /// The restarts that changed a member's version, by the version that it changed to.
    pub fn version_changes(&self) -> PerVersion {
        let mut changes = PerVersion::default();
        for member in &self.members {
            for (before, after) in member.starts.iter().zip(member.starts.iter().skip(1)) {
                changes.record(after.old, usize::from(before.old != after.old));
            }
        }
        changes
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn line(term: u64, leader: u64, established: bool) -> String {
        let (term, leader) = (term.to_string(), format!("Some({leader})"));
        let fields =
            json!({"message": "leadership changed", "term": term, "leader": leader, "established": established});
        format!("{}\n", json!({"level": "INFO", "fields": fields}))
    }

    #[test]
    fn a_term_counts_for_the_version_that_ran_at_the_time() {
        let processes = [
            (1, true, [line(1, 1, false), line(1, 1, true), line(2, 2, true)]),
            (1, false, [line(3, 1, true), line(4, 1, false), line(5, 1, true)]),
            // After its replacement the master has another id.
            (4, false, [line(6, 1, true), line(7, 4, true), "{\"fields\":".to_owned()]),
        ];
        let (mut log, mut starts) = (String::new(), Vec::new());
        for (id, old, lines) in processes {
            starts.push(Start { offset: log.len(), role: Role::Master(id), old });
            log.push_str(&lines.concat());
        }
        let mut terms = PerVersion::default();
        count_terms(log.as_bytes(), &starts, &mut terms);
        assert_eq!(terms, PerVersion { previous: 1, current: 3 });
    }
}
