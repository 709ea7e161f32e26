//! The one place that parses Barque's own messages.
//!
//! A reason travels as a type or a code. Members up to 0.4.0 sent and stored some as text only, so a reader
//! that finds no code asks here. The patterns describe released programs and never change.
//!
//! Some text is itself a released format, and has no room for a code. Never reword it:
//!
//! | text | defined by |
//! |---|---|
//! | a peer's refusal of a removed master; the marker file of quarantined data | `raft`: `REMOVED`, `QUARANTINED` |
//! | the warning that a shipped image cannot run on some nodes | `shipping`: `placement` |
//! | a `DiskFull` that the quota causes | `store`: `StoreError::quota_refusal` |
//! | an exit or a verdict, in checkpoints and Pod statuses | `agent`: `Exit::is_lost`, `Verdict::is_disruption` |
//! | conditions with a virtual IP's holder, withdrawn addresses, keys or subnets | `network`: `balancer`, `records`, `vip::subnets` |
//! | the `Ready` condition of a node that missed a restore | `controllers`: `node::restored` |
//! | the note among a survival report's warnings | `admin`: `NEEDS_REGISTRY` |
//! | field errors that an existing object may keep | `api`: `validation::ambiguous` |
//! | the defaults in the annotation `kubernetes.io/limit-ranger` | `pipeline`: `admission::limit_ranger` |
//! | a failed webhook call; a request above its limit; a selector's mismatch; an immutable field | [`kubernetes`] |
//! | a membership change that can be forced | [`commands::FORCE_HINT`] |
//! | input that only a later command sends | [`is_unknown_input`], [`commands::is_unknown_option`] |
//!
//! Errors of rustls, the operating system and serde can arrive as text only. `is_tls_refusal`, the finding
//! `AgentUnreachable` and the reader of the receivers file match their wording.

pub mod commands;
pub mod kubernetes;
pub mod releases;

use crate::volume_restore::Cause;

/// Whether a write was refused for its term, by a client that marks this with no cause.
pub fn is_stale_term(message: &str) -> bool {
    message.contains("decided under a term that is over")
}

/// Whether a 400 refuses a field or a parameter that the master does not know.
pub fn is_unknown_input(message: &str) -> bool {
    message.starts_with("the body is not valid: unknown field") || message.starts_with("unknown query parameter")
}

/// Whether a 409 refuses a step of a CA rotation that would lock the caller out.
pub fn is_old_kubeconfig(message: &str) -> bool {
    message.starts_with("your kubeconfig uses only the old CA")
}

/// Whether an agent of 0.3.0 warns that a restored dump is still in the volume.
pub fn has_restored_file(warning: &str) -> bool {
    warning.contains("may not have been loaded")
}

/// Whether a master warns that some nodes have another architecture than a shipped image.
pub fn is_about_architecture(warning: &str) -> bool {
    warning.ends_with("; select its nodes by kubernetes.io/arch")
}

/// The subject of a controller's line that was reported or stored without one.
pub fn controller_subject(line: &str) -> String {
    line.split(' ').take(4).collect::<Vec<_>>().join(" ")
}

/// Whether a timeline entry that a leader of 0.4.0 recorded without a finding's key tells of this problem.
pub fn is_entry_about(text: &str, problem: &str) -> bool {
    text.starts_with(problem)
}

/// The cause of a restore's error that was reported or stored without one.
pub(crate) fn restore_cause(error: &str) -> Cause {
    if error.contains("there is no room for the copy") {
        Cause::NoRoom
    } else if error.ends_with("the bucket has no backup of this claim") {
        Cause::NoBackup
    } else if error.starts_with("it waits for a machine to take the place") {
        Cause::NoMachine
    } else if error == "its data, or the bind mount that it stands for, was in no backup" {
        Cause::Unsaved
    } else {
        Cause::Other
    }
}
