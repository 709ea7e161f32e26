//! Reads the store's records of releases up to 0.4.0, which have only text where later ones have a field.
//! The patterns describe data that exists, and never change.

use crate::manifest::RevisionDetails;
use crate::volume_restore::Cause;

/// The details of a release's revision that has only a message.
pub fn revision_details(message: &str) -> RevisionDetails {
    let first = message.split("; ").next().unwrap_or_default();
    RevisionDetails {
        is_removal: first == "removal",
        returns_to: first.strip_prefix("rollback to revision ").and_then(|to| to.parse().ok()),
        is_preexisting: message.ends_with("; going back one revision would not fix that"),
        warnings: message.split("; ").filter_map(|part| part.strip_prefix("warning: ")).map(str::to_owned).collect(),
        ..RevisionDetails::default()
    }
}

/// Whether a timeline entry without a finding's key tells of this problem.
pub fn is_entry_about(text: &str, problem: &str) -> bool {
    text.starts_with(problem)
}

/// The cause of a restore's error that was stored without one.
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_messages_of_stored_revisions_are_understood() {
        assert_eq!(revision_details("superseded by revision 3"), RevisionDetails::default());
        assert!(revision_details("removal").is_removal);
        let preexisting = "service/a: it was deleted; going back one revision would not fix that";
        assert!(revision_details(preexisting).is_preexisting);
        let rollback = revision_details("rollback to revision 2; warning: a; warning: b");
        assert_eq!(rollback.returns_to, Some(2));
        assert_eq!(rollback.warnings, ["a", "b"]);
    }
}
