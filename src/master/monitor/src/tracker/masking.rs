//! When a finding is missing only because nobody can tell any more.

use barque_admin::findings::{Area, Finding};

/// What only a running master says of itself.
const OF_RUNNING_MASTER: [&str; 3] = ["MasterUnfit", "MasterDiskFull", "MasterDiverged"];
/// What comes with the masters' reports of their certificates.
const OF_MASTERS_REPORTS: [&str; 2] = ["BackupOld", "AgentUnreachable"];
/// What only a running node shows.
const OF_RUNNING_NODE: [&str; 10] = [
    "AgentUnreachable",
    "NodeCondition",
    "NodeDiskLow",
    "NodeDnsDown",
    "NodeLinkDown",
    "NodeMemoryPressure",
    "NodePidPressure",
    "NodeUnfit",
    "VolumeMissing",
    "VolumeStalled",
];

/// Whether `present` explains why `missing` is not seen.
pub fn masks(present: &Finding, missing: &Finding) -> bool {
    let code = missing.code.as_str();
    let shares_node =
        || OF_RUNNING_NODE.contains(&code) && missing.objects.iter().any(|it| present.objects.contains(it));
    match (present.code.as_str(), present.area) {
        _ if code == Finding::NOT_CHECKED => false,
        (Finding::NOT_CHECKED, Area::Other) => true,
        (Finding::NOT_CHECKED, Area::Certificates) if OF_MASTERS_REPORTS.contains(&code) => true,
        (Finding::NOT_CHECKED, area) => area == missing.area && (present.objects.is_empty() || shares_node()),
        // A master that has just restarted gets time for its first backup.
        ("BackupFailing", area) => code == "BackupOld" && area == missing.area,
        ("CephUnreachable" | "CephKeyRefused", _) => code.starts_with("Ceph"),
        ("NodeNotReady", _) => shares_node(),
        ("MasterDown", _) => OF_RUNNING_MASTER.contains(&code) && present.subject == missing.subject,
        // It counts the findings that were too many to list.
        (other, _) => other == code && present.objects.contains(&missing.subject),
    }
}

#[cfg(test)]
mod tests {
    use barque_admin::findings::Severity;

    use super::*;

    /// From `code/subject/object`.
    fn finding(text: &str) -> Finding {
        let parts: Vec<&str> = text.split('/').collect();
        Finding::new(Area::Nodes, "", "").coded(parts[0], Severity::Warning).about(parts[1]).shared_by(&parts[2..])
    }

    #[test]
    fn a_machine_that_dies_is_not_repaired() {
        for (present, missing, expected) in [
            ("NodeNotReady//a", "NodeUnfit/disk/a", true),
            ("NodeNotReady//b", "NodeUnfit/disk/a", false),
            ("NodeNotReady//a", "PodsNotReplaced/Zone/a", false),
            ("MasterDown/m1", "MasterDiskFull/m1", true),
            ("MasterDown/m2", "MasterDiskFull/m1", false),
            ("CephUnreachable/ceph", "CephFull/rbd", true),
            ("BackupFailing/", "BackupOld/", true),
            ("NotChecked//a", "VolumeMissing/db/a", true),
            ("NotChecked//a", "DatastoreQuotaExceeded/", false),
            ("VolumeMissing//db", "VolumeMissing/db/a", true),
        ] {
            assert_eq!(masks(&finding(present), &finding(missing)), expected, "{present} {missing}");
        }
    }
}
