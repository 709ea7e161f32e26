//! What 0.6.0 sends or reads as text only. Each item goes when no program of 0.6.0 need work beside this one.

use serde_json::Value;

use crate::routes::CAUSE_UNKNOWN_INPUT;
use crate::status::has_cause;

/// Ends the refusal of a membership change that `force` overrides.
pub const FORCE_HINT: &str = " (it can be forced)";

/// A refusal to remove a member, for a command whose `--force` means something else.
pub fn without_force_hint(message: &str) -> String {
    message.replace(FORCE_HINT, "")
}

/// Whether the `Status` of a 400 has [`CAUSE_UNKNOWN_INPUT`], or the text that stands for it.
pub fn is_unknown_input(status: &Value) -> bool {
    let message = status["message"].as_str().unwrap_or_default();
    has_cause(status, CAUSE_UNKNOWN_INPUT)
        || message.starts_with("the body is not valid: unknown field")
        || message.starts_with("unknown query parameter")
}

/// Whether a master warns that some nodes have another architecture than a shipped image.
pub fn is_about_architecture(warning: &str) -> bool {
    warning.ends_with("; select its nodes by kubernetes.io/arch")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::StatusError;

    #[test]
    fn unknown_input_is_told_by_its_cause_or_its_text() {
        assert!(is_unknown_input(&StatusError::bad_request("a").with_cause(CAUSE_UNKNOWN_INPUT, "a").to_value()));
        assert!(is_unknown_input(&json!({"message": "unknown query parameter \"a\""})));
        assert!(!is_unknown_input(&json!({"message": "the body is not valid: missing field `a`"})));
    }
}
