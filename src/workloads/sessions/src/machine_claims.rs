//! Which machine gets a node's session when two have its name and certificate. Pure.
//! `docs/rfd/0018-one-writer.md` has the reasons.

use std::time::Duration;

use barque_api::machine::MachineIdentity;

/// A session that is still heard so long after another process first asked for it is not that process's own.
const PROOF_OF_LIFE: Duration = Duration::from_secs(2);
/// Other hardware at another address gets a node only after so long a silence.
const TAKEOVER_SILENCE: Duration = Duration::from_secs(10);

/// An agent process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Process {
    pub id: u64,
    /// The sequence of its last heartbeat.
    pub heartbeat: u64,
}

/// An open session whose heartbeats are on time.
#[derive(Debug, Clone, Copy)]
pub struct Incumbent {
    pub process: Process,
    /// From the claimant's first attempt to this session's last heartbeat; zero if that came earlier.
    pub outlived_claim_by: Duration,
}

/// What the leader knows about the node.
#[derive(Debug, Clone, Default)]
pub struct Facts {
    pub incumbent: Option<Incumbent>,
    /// The machine that was admitted last.
    pub recorded: Option<MachineIdentity>,
    /// For how long this leader has not heard it.
    pub silent_for: Duration,
    /// Its address responds to a probe.
    pub responds: bool,
    /// It may be running a Pod that must be unique.
    pub may_be_writing: bool,
    /// An administrator has declared it off.
    pub is_declared_off: bool,
}

/// What the claimant is told.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    Admit,
    /// It is too early to tell.
    Retry,
    /// The recorded machine is alive.
    Duplicate,
    /// The recorded machine is silent, but may only be partitioned.
    Unaccounted,
}

/// Decides whether `process` on `machine` is the node.
pub fn judge(machine: &MachineIdentity, process: Process, facts: &Facts) -> Verdict {
    if let Some(incumbent) = facts.incumbent {
        // A copy of a process's memory knows nothing of the heartbeats since.
        let is_own = process.id == incumbent.process.id && process.heartbeat >= incumbent.process.heartbeat;
        if !is_own || machine.is_copy {
            return if incumbent.outlived_claim_by >= PROOF_OF_LIFE { Verdict::Duplicate } else { Verdict::Retry };
        }
    }
    if facts.recorded.as_ref().is_none_or(|recorded| machine.continues(recorded)) {
        Verdict::Admit
    } else if facts.silent_for < TAKEOVER_SILENCE {
        Verdict::Retry
    } else if facts.is_declared_off {
        Verdict::Admit
    } else if facts.responds {
        Verdict::Duplicate
    } else if facts.may_be_writing {
        Verdict::Unaccounted
    } else {
        Verdict::Admit
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn machine(instance: &str, address: &str) -> MachineIdentity {
        MachineIdentity::new(instance.into(), address.into(), String::new(), [format!("mac-{address}")].into())
    }

    #[test]
    fn a_live_session_yields_only_to_its_own_process() {
        let (first, process) = (machine("1", "a"), Process { id: 7, heartbeat: 50 });
        let facts = |seconds| Facts {
            incumbent: Some(Incumbent { process, outlived_claim_by: Duration::from_secs(seconds) }),
            recorded: Some(first.clone()),
            ..Facts::default()
        };
        assert_eq!(judge(&first, Process { heartbeat: 51, ..process }, &facts(9)), Verdict::Admit);
        for (case, machine, process) in [
            ("a cloned disk", machine("2", "b"), Process { id: 8, heartbeat: 0 }),
            ("a cloned disk at the same address", machine("2", "a"), Process { id: 8, heartbeat: 0 }),
            ("a snapshot with its memory", first.clone(), Process { heartbeat: 40, ..process }),
        ] {
            let verdicts = [0, 2].map(|seconds| judge(&machine, process, &facts(seconds)));
            assert_eq!(verdicts, [Verdict::Retry, Verdict::Duplicate], "{case}");
        }
    }

    #[test]
    fn another_machine_gets_a_silent_node_only_if_no_writer_can_be_left() {
        let silent = Facts { recorded: Some(machine("1", "a")), silent_for: TAKEOVER_SILENCE, ..Facts::default() };
        let writing = Facts { may_be_writing: true, ..silent.clone() };
        let process = Process { id: 8, heartbeat: 0 };
        assert_eq!(judge(&machine("2", "a"), process, &Facts { responds: true, ..writing.clone() }), Verdict::Admit);
        for (facts, expected) in [
            (Facts { silent_for: Duration::from_secs(9), ..silent.clone() }, Verdict::Retry),
            (Facts { responds: true, ..silent.clone() }, Verdict::Duplicate),
            (Facts { is_declared_off: true, responds: true, ..writing.clone() }, Verdict::Admit),
            (writing, Verdict::Unaccounted),
            (silent, Verdict::Admit),
        ] {
            assert_eq!(judge(&machine("2", "b"), process, &facts), expected, "{facts:?}");
        }
    }
}
