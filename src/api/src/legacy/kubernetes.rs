//! Reasons for which Kubernetes' objects have no code, only upstream's wording.
//!
//! Barque writes the same words as kube-scheduler, the kubelet and kube-apiserver, so these apply to every version.

/// What the message of a Pod's condition `PodScheduled` says.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Unscheduled<'a> {
    /// The message without its part about preemption.
    pub message: &'a str,
    /// A claim has no volume.
    pub lacks_volume: bool,
    /// A node has too little of a resource.
    pub lacks_room: bool,
}

impl<'a> Unscheduled<'a> {
    /// Reads upstream's `FitError`.
    pub fn parse(message: &'a str) -> Self {
        let message = message.split_once(" preemption:").map_or(message, |(reasons, _)| reasons);
        let says = |words: &[&str]| words.iter().any(|word| message.contains(word));
        Self {
            message,
            lacks_volume: says(&["unbound immediate", "volumes to bind", "free storage", "non-existent"]),
            lacks_room: says(&["Insufficient", "Too many pods"]),
        }
    }
}

/// Whether a `FailedMount` Event is about a ConfigMap or a Secret.
pub fn is_config_mount(message: &str) -> bool {
    ["configmap ", "secret ", "config key"].iter().any(|word| message.contains(word))
}

/// The webhook that could not be called, according to a `FailedCreate` Event or condition.
pub fn failed_webhook(message: &str) -> Option<&str> {
    Some(message.split_once("failed calling webhook \"")?.1.split_once('"')?.0)
}

/// Whether a Pod's `status.message` says that its node did not admit it.
pub fn is_rejected_by_node(message: &str) -> bool {
    message.starts_with("Pod was rejected")
}
