//! The messages of revisions, and of refused applies.

use serde_json::Value;

use crate::manifest::{CAUSE_UNWATCHED, RevisionDetails};

const UNWATCHED: &str = "the leader does not watch releases";

/// The details of a revision that has only a message.
pub fn details(message: &str) -> RevisionDetails {
    let first = message.split("; ").next().unwrap_or_default();
    RevisionDetails {
        is_removal: first == "removal",
        returns_to: first.strip_prefix("rollback to revision ").and_then(|to| to.parse().ok()),
        is_preexisting: message.ends_with("; going back one revision would not fix that"),
        is_unwatched: message.starts_with(UNWATCHED),
        warnings: message.split("; ").filter_map(|part| part.strip_prefix("warning: ")).map(str::to_owned).collect(),
    }
}

/// Whether the `Status` of a refused apply has [`CAUSE_UNWATCHED`], or the text that stood for it.
pub fn is_unwatched(status: &Value) -> bool {
    status["details"]["causes"][0]["reason"] == CAUSE_UNWATCHED
        || status["message"].as_str().is_some_and(|message| message.starts_with(UNWATCHED))
}

/// An object that was rejected as a duplicate, and the position of the first, such as `items[2]`.
pub fn duplicate(message: &str) -> Option<(&str, &str)> {
    message.split_once(": duplicate of ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_messages_of_released_masters_are_understood() {
        assert_eq!(details("superseded by revision 3"), RevisionDetails::default());
        assert!(details("removal").is_removal);
        assert!(details("service/a: it was deleted; going back one revision would not fix that").is_preexisting);
        assert!(details("the leader does not watch releases: upgrade all masters").is_unwatched);
        let rollback = details("rollback to revision 2; warning: a; warning: b");
        assert_eq!(rollback.returns_to, Some(2));
        assert_eq!(rollback.warnings, ["a", "b"]);
    }
}
