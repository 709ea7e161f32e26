//! Findings from the checks that give plain lines. No I/O.
//!
//! Lines with one code and no subject are one problem in notifications and the timeline.

use barque_admin::findings::{Area, Finding, Severity};

use crate::cluster::network::{Fault, FaultKind};

pub const NETWORK_FAULT: &str = "PodNetworkFault";

pub fn of_controller(subject: &str, line: &str, code: &str) -> Finding {
    let finding = Finding::new(Area::Controllers, line, "see `journalctl -u barque` on the leader");
    finding.coded(code, Severity::Warning).about(subject)
}

pub fn of_backup(line: &str, area: Area, master: &str) -> Finding {
    let finding = Finding::new(area, line, "remove the cause, and run `barque cluster backup now`");
    finding.coded("BackupFailing", Severity::Warning).shared_by([master])
}

pub fn of_network(fault: &Fault, is_rolling: bool) -> Finding {
    let (severity, node) = match &fault.kind {
        FaultKind::Node(name) => (Severity::Warning, Some(name)),
        FaultKind::Switching => (Severity::Info, None),
        FaultKind::Unencrypted if is_rolling => (Severity::Info, None),
        FaultKind::Unencrypted | FaultKind::Other => (Severity::Warning, None),
    };
    let finding = Finding::new(Area::Network, &fault.line, "run `barque doctor` on the nodes in question");
    finding.coded(NETWORK_FAULT, severity).shared_by(node).affecting(fault.covers.clone())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_leave_out_what_changes() {
        let publishing =
            |names: &str| of_controller("DNS", &format!("publishing by DNS fails for {names}: refused"), "C").key();
        assert_eq!(publishing("the API"), publishing("the API, Service a/b"));
        let [a, b] =
            ["a", "b"].map(|name| of_network(&FaultKind::Node(name.into()).shown_as(format!("{name} fails")), false));
        assert_eq!((a.key(), a.objects), (b.key(), vec!["a".to_owned()]));
    }
}
