//! Reasons for which Kubernetes' API has no field, only kube-apiserver's wording. Writers and readers share it here.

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
