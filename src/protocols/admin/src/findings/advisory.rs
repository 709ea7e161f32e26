//! Which findings do not fail `status --check`.

use super::{Health, Severity};

/// The other info findings fail the check, so that scripts can wait for them to end.
const HINTS: [&str; 8] = [
    "BackupsLeftBehind",
    "DataOutsideClaims",
    "FailoverBlocked",
    "NodeUnreliable",
    "PodTrafficPublic",
    "PortNotServed",
    "RecoveryKeyNotSaved",
    "VolumeCopy",
];
/// Warnings that do not fail the check.
const ADVISORY_WARNINGS: [&str; 2] = ["MasterCpuShort", "VolumeCopyUndecided"];
/// About input that is accepted with a warning. The cluster may work well without it.
const IGNORED_INPUT: [&str; 2] = ["AddonMisconfigured", "FieldIgnored"];

impl Health {
    /// Marks the findings that are advisory, and puts them last.
    pub fn mark_advisory(&mut self) {
        for finding in &mut self.findings {
            let code = finding.code.as_str();
            finding.advisory = match finding.severity {
                // A machine may be shared on purpose.
                Severity::Info | Severity::Warning if ["PortInUse", "PortShadowed"].contains(&code) => true,
                Severity::Info => HINTS.contains(&code),
                Severity::Warning => ADVISORY_WARNINGS.contains(&code) || IGNORED_INPUT.contains(&code),
                Severity::Critical => false,
            };
        }
        for finding in &mut self.applications {
            finding.advisory = IGNORED_INPUT.contains(&finding.code.as_str());
        }
        self.findings.sort_by_key(|finding| finding.advisory);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::findings::{Area, Finding};

    #[test]
    fn only_hints_and_listed_warnings_are_advisory() {
        for (code, severity, expected) in [
            ("DataOutsideClaims", Severity::Info, true),
            ("NodeDiskLow", Severity::Warning, false),
            ("NodeDiskLow", Severity::Critical, false),
            ("MasterCpuShort", Severity::Warning, true),
            ("IngressUnprotected", Severity::Warning, false),
            ("MasterUnfit", Severity::Warning, false),
            ("OperationUnfinished", Severity::Info, false),
        ] {
            let mut health = Health::default();
            health.findings.push(Finding::new(Area::Nodes, "", "").coded(code, severity));
            health.mark_advisory();
            assert_eq!(health.findings[0].advisory, expected, "{code} {severity}");
        }
    }
}
