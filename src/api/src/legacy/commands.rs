//! What commands read from a master's message, because its code and reason are ambiguous.
//!
//! Current masters still send these words, most of which are upstream's.

/// Whether a master refused settings because it does not know `option`.
pub fn is_unknown_option(message: &str, option: &str) -> bool {
    ["is unknown", "unknown field"].iter().any(|what| message.contains(&format!("{option}: {what}")))
}

/// Whether an apply rejected an object for another manager's fields. Other conflicts have the same reason.
pub fn is_field_conflict(message: &str) -> bool {
    message.contains("Apply failed with")
}

/// Whether a 404 for a log is about the Pod itself.
pub fn is_missing_pod(message: &str) -> bool {
    message.starts_with("pods ")
}

/// Whether a Pod waits for a node that matches its selector.
pub fn is_selector_mismatch(message: &str) -> bool {
    message.contains("selector")
}

/// Whether a 422 calls a field immutable, as it does for a Job's template.
pub fn is_immutable(message: &str) -> bool {
    message.contains("immutable")
}

/// Whether a 422 says that a field cannot be updated, in the words of any kind.
pub fn forbids_update(message: &str) -> bool {
    let others = ["cannot change", "may not change", "may not be changed", "updates to "];
    is_immutable(message) || others.iter().any(|words| message.contains(words))
}

/// A refusal to remove a member, for a command whose `--force` means something else.
pub fn without_force_hint(message: &str) -> String {
    message.replace(" (it can be forced)", "")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_forbidden_update_is_told_from_an_invalid_value() {
        assert!(forbids_update("spec.template: Invalid value: field is immutable"));
        assert!(forbids_update("roleRef: Invalid value: cannot change roleRef"));
        assert!(!forbids_update("spec.replicas: Invalid value: -1: must be greater than or equal to 0"));
    }
}
