//! Findings from the checks that give plain lines, whose wording scripts may match. No I/O.
//!
//! Lines with one code and no subject are one problem in notifications and the timeline.

use barque_admin::findings::{Area, Finding, Severity};

/// Enough for ``the leader's loop `acme` `` or `publishing by DNS fails`, and too few for any details.
const SUBJECT_WORDS: usize = 4;

pub fn of_controller(line: &str, code: &str) -> Finding {
    let subject = line.split(' ').take(SUBJECT_WORDS).collect::<Vec<_>>().join(" ");
    let finding = Finding::new(Area::Controllers, line, "see `journalctl -u barque` on the leader");
    finding.coded(code, Severity::Warning).about(subject)
}

/// The line begins with the master's name.
pub fn of_backup(line: &str, area: Area) -> Finding {
    let finding = Finding::new(area, line, "remove the cause, and run `barque cluster backup now`");
    finding.coded("BackupFailing", Severity::Warning).shared_by(line.split(' ').next())
}

pub fn of_network(line: &str, is_rolling: bool) -> Finding {
    let is_switching =
        line.contains("still switching to encryption") || (is_rolling && line.contains("do not encrypt"));
    let node = line.strip_prefix("node ").and_then(|rest| rest.split(' ').next()).filter(|_| !is_switching);
    let finding = Finding::new(Area::Network, line, "run `barque doctor` on the nodes in question");
    finding.coded("PodNetworkFault", if is_switching { Severity::Info } else { Severity::Warning }).shared_by(node)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_leave_out_what_changes() {
        let publishing =
            |names: &str| of_controller(&format!("publishing by DNS fails for {names}: refused"), "C").key();
        assert_eq!(publishing("the API"), publishing("the API, Service a/b"));
        let [a, b] = ["a", "b"].map(|name| of_network(&format!("node {name} cannot reach all other nodes"), false));
        assert_eq!((a.key(), a.objects), (b.key(), vec!["a".to_owned()]));
    }
}
