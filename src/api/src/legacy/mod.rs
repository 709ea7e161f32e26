//! The one place that parses Barque's own messages.
//!
//! A reason travels as a type or a code. Members up to 0.4.0 sent and stored some as text only, so a reader
//! that finds no code asks here. The patterns describe released programs and never change.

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

/// The subject of the finding for a controller's line, in every version: the stored record has only lines, and
/// another subject would repeat open notifications. Four words name the loop and leave out the details.
pub fn controller_subject(line: &str) -> String {
    line.split(' ').take(4).collect::<Vec<_>>().join(" ")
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
