//! Reasons for which Kubernetes' API has no field, only upstream's wording.

/// In the condition `PodScheduled`, for the nodes that a Pod's selector or affinity excludes.
pub const SELECTOR_MISMATCH: &str = "node(s) didn't match Pod's node affinity/selector";

const WEBHOOK_FAILED: &str = "failed calling webhook ";

/// The message for a webhook that could not be called.
pub fn webhook_failure(name: &str, why: &str) -> String {
    format!("{WEBHOOK_FAILED}{name:?}: {why}")
}

/// The name in a [`webhook_failure`] that a `FailedCreate` Event or condition quotes.
pub fn failed_webhook(message: &str) -> Option<&str> {
    Some(message.split_once(WEBHOOK_FAILED)?.1.strip_prefix('"')?.split_once('"')?.0)
}

/// How the detail of the field error begins if a container requests more of a resource than its limit.
pub fn above_limit(resource: &str) -> String {
    format!("must be less than or equal to {resource} limit of")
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
