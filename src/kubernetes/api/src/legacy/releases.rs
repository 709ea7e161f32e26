//! The messages of revisions, and of refused applies.

use serde_json::Value;

use crate::manifest::{CAUSE_UNWATCHED, RejectionDetails, RevisionDetails};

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
        must_keep_running: Vec::new(),
        output: None,
    }
}

/// Whether the `Status` of a refused apply has [`CAUSE_UNWATCHED`], or the text that stood for it.
pub fn is_unwatched(status: &Value) -> bool {
    status["details"]["causes"][0]["reason"] == CAUSE_UNWATCHED
        || status["message"].as_str().is_some_and(|message| message.starts_with(UNWATCHED))
}

/// The details in one cause of a rejected apply, or what its text says if it has none.
pub fn rejection(cause: &Value) -> RejectionDetails {
    serde_json::from_value(cause["details"].clone()).unwrap_or_else(|_| {
        let message = cause["message"].as_str().unwrap_or_default();
        let (name, why) = message.split_once(": ").unwrap_or_default();
        RejectionDetails {
            name: name.to_owned(),
            duplicate_of: why.strip_prefix("duplicate of ").map(str::to_owned),
            is_field_conflict: why.contains("Apply failed with"),
        }
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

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

    #[test]
    fn the_text_of_a_rejection_counts_only_without_details() {
        for (message, first, is_conflict) in [
            ("pod/a: duplicate of items[1]", Some("items[1]"), false),
            ("pod/a: Apply failed with 1 conflict", None, true),
        ] {
            let details = json!({"name": "pod/a", "duplicateOf": first, "isFieldConflict": is_conflict});
            assert_eq!(json!(rejection(&json!({"message": message}))), details);
            assert_eq!(json!(rejection(&json!({"message": "reworded", "details": details}))), details);
            assert_eq!(rejection(&json!({"message": message, "details": {}})), RejectionDetails::default());
        }
    }
}
