//! Which problem in a status explains which symptom. The codes are those of `docs/reference/findings.md`.

use serde_json::Value;

/// The masters cannot decide, so their view of the nodes is stale too.
const NO_QUORUM: &[&str] = &["NoLeader", "QuorumLost", "QuorumUnfit"];
/// Some master fails its clients.
const MASTER_FAULTS: &[&str] = &[
    "CaMismatch",
    "DuplicateMaster",
    "FormerMasterRunning",
    "MasterDiskFull",
    "MasterDiverged",
    "MasterDown",
    "MasterLagging",
    "MasterLinkDown",
    "MasterPartitioned",
    "MasterUnfit",
    "ReplicaFailed",
    "TlsHandshakeFailing",
];
const REFUSED_WRITES: &[&str] = &["DatastoreQuotaExceeded", "WebhookFailing"];
const CPU_SHORT: &str = "MasterCpuShort";
const LATE_WRITES: &[&str] = &[CPU_SHORT, "MasterDisksSlow"];
/// Pods do not run or cannot be reached. An operation, such as a volume's move, may have stopped them.
const WORKLOAD_FAULTS: &[&str] = &[
    "ImageLost",
    "NoCapacity",
    "NodeDiskLow",
    "NodeLinkDown",
    "NodeNetworkUnavailable",
    "NodeNotReady",
    "NodeOutOfService",
    "NodeTainted",
    "NodeUnfit",
    "OperationUnfinished",
    "PinUnavailable",
    "PodNetworkFault",
    "PodsCannotStart",
    "PodsNotReplaced",
    "UniquePodsBlocked",
    "VolumeBackupProblem",
    "VolumeMissing",
    "VolumeSwitching",
    "VolumeUnavailable",
];

/// What a client suffers from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Symptom {
    /// Writes are not acknowledged in time, for whatever reason.
    LateWrites,
    /// Writes fail before their timeout.
    RefusedWrites,
    FailedReads,
    LateEvents,
    ApplicationDown,
}

/// A line of a status's `problems`, or its advisory finding about CPU time.
#[derive(Debug, Clone)]
pub(super) struct Problem {
    pub line: String,
    pub code: String,
}

impl Problem {
    /// Those of a full status, whose findings are in the order of its problems.
    pub fn all_of(status: &Value) -> Option<Vec<Self>> {
        let problems = status["problems"].as_array()?.iter().enumerate().map(|(index, line)| {
            let code = status["findings"][index]["code"].as_str()?.to_owned();
            Some(Self { line: line.as_str()?.to_owned(), code })
        });
        let advisory = status["findings"].as_array().into_iter().flatten().filter(|it| it["code"] == CPU_SHORT);
        // Without its line, it does not count as naming a machine that has another fault.
        problems.chain(advisory.map(|_| Some(Self { line: String::new(), code: CPU_SHORT.to_owned() }))).collect()
    }

    pub fn is_advisory(&self) -> bool {
        self.code == CPU_SHORT
    }

    pub fn names_any(&self, names: &[&str]) -> bool {
        self.line.split(|it: char| !it.is_alphanumeric()).any(|word| names.contains(&word))
    }

    /// Whether it is a possible cause of a symptom, in the status of the master `reporter`.
    pub fn explains(&self, symptom: Symptom, reporter: &str) -> bool {
        let is_in = |groups: &[&[&str]]| groups.iter().any(|group| group.contains(&self.code.as_str()));
        match symptom {
            Symptom::LateWrites => is_in(&[NO_QUORUM, MASTER_FAULTS, REFUSED_WRITES, LATE_WRITES]),
            Symptom::RefusedWrites => is_in(&[NO_QUORUM, MASTER_FAULTS, REFUSED_WRITES]),
            Symptom::FailedReads | Symptom::LateEvents => is_in(&[NO_QUORUM, MASTER_FAULTS]),
            // A master that reports its own fault need not know of a node's.
            Symptom::ApplicationDown => {
                is_in(&[NO_QUORUM, WORKLOAD_FAULTS]) || (is_in(&[MASTER_FAULTS]) && self.names_any(&[reporter]))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shortage_of_cpu_time_explains_late_writes_although_it_is_advisory() {
        let status = serde_json::json!({"problems": [], "findings": [{"code": CPU_SHORT, "problem": "m1"}]});
        let found = Problem::all_of(&status).unwrap().remove(0);
        assert!(found.is_advisory() && found.explains(Symptom::LateWrites, "m1"));
        assert!(!found.explains(Symptom::FailedReads, "m1") && !found.names_any(&["m1"]));
    }
}
