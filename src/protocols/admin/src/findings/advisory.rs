//! Which findings do not fail `status --check`. A new check must not fail the scripts of a cluster that works as it did.

use super::{Health, Severity};

/// The other info findings have always failed the check, and scripts wait for them to end.
const HINTS: [&str; 7] = [
    "BackupsLeftBehind",
    "DataOutsideClaims",
    "FailoverBlocked",
    "NodeUnreliable",
    "PodTrafficPublic",
    "PortNotServed",
    "VolumeCopy",
];
/// Warnings that fail the check in no generation.
const ADVISORY_WARNINGS: [&str; 3] = ["MasterCpuShort", "PolicyMatchesControllers", "VolumeCopyUndecided"];
/// These mean no outage unless they are critical, as when a workload has no replica left.
const EARLY_WARNINGS: [&str; 8] = [
    "NoCapacity",
    "NodeCondition",
    "NodeCordoned",
    "NodeDiskLow",
    "NodeOutOfService",
    "NodeTainted",
    "VolumeClientMissing",
    "WebhookFailing",
];
/// The first generation in which early warnings are problems.
const STRICT_GENERATION: u8 = 5;
/// Warnings that are problems only from [`LATER_GENERATION`] on.
const LATER_WARNINGS: [&str; 3] = ["CronJobFailing", "IngressUnprotected", "NodeLimitsNotEnforced"];
const LATER_GENERATION: u8 = 6;
/// About input that is accepted with a warning. The cluster may work well without it.
const IGNORED_INPUT: [&str; 2] = ["AddonMisconfigured", "FieldIgnored"];

impl Health {
    /// Marks the findings that are advisory in a cluster of this generation, and puts them last.
    pub fn mark_advisory(&mut self, generation: u8) {
        for finding in &mut self.findings {
            let code = finding.code.as_str();
            finding.advisory = match finding.severity {
                // A machine may be shared on purpose.
                Severity::Info | Severity::Warning if ["PortInUse", "PortShadowed"].contains(&code) => true,
                Severity::Info => HINTS.contains(&code),
                Severity::Warning if ADVISORY_WARNINGS.contains(&code) => true,
                Severity::Warning if IGNORED_INPUT.contains(&code) => true,
                Severity::Warning if LATER_WARNINGS.contains(&code) => generation < LATER_GENERATION,
                Severity::Warning => generation < STRICT_GENERATION && EARLY_WARNINGS.contains(&code),
                Severity::Critical => false,
            };
        }
        for finding in &mut self.applications {
            let code = finding.code.as_str();
            finding.advisory =
                IGNORED_INPUT.contains(&code) || (generation < LATER_GENERATION && LATER_WARNINGS.contains(&code));
        }
        self.findings.sort_by_key(|finding| finding.advisory);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::findings::{Area, Finding};

    #[test]
    fn outages_and_unfinished_operations_are_problems_in_every_generation() {
        for (code, severity, expected) in [
            ("DataOutsideClaims", Severity::Info, [true, true]),
            ("NodeDiskLow", Severity::Warning, [true, false]),
            ("NodeDiskLow", Severity::Critical, [false, false]),
            ("MasterCpuShort", Severity::Warning, [true, true]),
            ("MasterUnfit", Severity::Warning, [false, false]),
            ("OperationUnfinished", Severity::Info, [false, false]),
        ] {
            let mut health = Health::default();
            health.findings.push(Finding::new(Area::Nodes, "", "").coded(code, severity));
            let marked = [4, 5].map(|generation| {
                health.mark_advisory(generation);
                health.findings[0].advisory
            });
            assert_eq!(marked, expected, "{code} {severity}");
        }
    }
}
