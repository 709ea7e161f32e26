//! Why a Pod does not run: the one list of the `reason` codes that nodes report. The names are the kubelet's.

use crate::Object;
use crate::validation::Fields as _;

/// The `reason` of a container's exit, and of its Pod's failure, if Docker, the machine or an administrator stopped it.
pub const INTERRUPTED: &str = "Interrupted";

/// The `reason` of a waiting container, or of an Event about its Pod, that means a failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stuck {
    /// The last pull failed.
    ErrImagePull,
    /// A pull failed, and the next one is delayed.
    ImagePullBackOff,
    /// The image is absent, and the policy forbids a pull.
    ErrImageNeverPull,
    /// The image reference cannot be parsed.
    InvalidImageName,
    /// The Pod's spec, or an object that it refers to, is unusable.
    CreateContainerConfigError,
    /// The node cannot create the container.
    CreateContainerError,
    /// The node cannot start the container.
    RunContainerError,
    /// The container ended, and its restart is delayed.
    CrashLoopBackOff,
    /// The node cannot create the sandbox.
    FailedCreatePodSandBox,
    /// A volume cannot be mounted.
    FailedMount,
    /// A volume cannot be attached.
    FailedAttachVolume,
}

impl Stuck {
    /// `None` for any other reason, such as `ContainerCreating`.
    pub fn parse(reason: &str) -> Option<Self> {
        Some(match reason {
            "ErrImagePull" => Self::ErrImagePull,
            "ImagePullBackOff" => Self::ImagePullBackOff,
            "ErrImageNeverPull" => Self::ErrImageNeverPull,
            "InvalidImageName" => Self::InvalidImageName,
            "CreateContainerConfigError" => Self::CreateContainerConfigError,
            "CreateContainerError" => Self::CreateContainerError,
            "RunContainerError" => Self::RunContainerError,
            "CrashLoopBackOff" => Self::CrashLoopBackOff,
            "FailedCreatePodSandBox" => Self::FailedCreatePodSandBox,
            "FailedMount" => Self::FailedMount,
            "FailedAttachVolume" => Self::FailedAttachVolume,
            _ => return None,
        })
    }

    /// Reads an entry of `containerStatuses` or `initContainerStatuses`.
    pub fn of_container(status: &serde_json::Value) -> Option<Self> {
        Self::parse(status["state"]["waiting"]["reason"].as_str()?)
    }

    /// Whether the node cannot get the image.
    pub fn is_image(self) -> bool {
        matches!(self, Self::ErrImagePull | Self::ImagePullBackOff | Self::ErrImageNeverPull | Self::InvalidImageName)
    }

    /// Whether the image is there, but the container cannot be created or started.
    pub fn is_container(self) -> bool {
        matches!(self, Self::CreateContainerConfigError | Self::CreateContainerError | Self::RunContainerError)
    }

    /// Whether it comes before the sandbox runs. Such failures are reported in Events.
    pub fn is_setup(self) -> bool {
        matches!(self, Self::FailedCreatePodSandBox | Self::FailedMount | Self::FailedAttachVolume)
    }

    /// Whether the Pod might start on another node.
    pub fn may_lie_with_node(self) -> bool {
        !matches!(
            self,
            Self::InvalidImageName
                | Self::CreateContainerConfigError
                | Self::CrashLoopBackOff
                | Self::FailedAttachVolume
        )
    }

    /// Whether no retry can help.
    pub fn is_permanent(self) -> bool {
        self == Self::InvalidImageName
    }

    /// Whether it is expected to last until someone supplies an image or an object.
    pub fn awaits_input(self) -> bool {
        matches!(self, Self::ImagePullBackOff | Self::ErrImageNeverPull | Self::CreateContainerConfigError)
    }
}

/// Whether a Pod failed because its node did not admit it.
pub fn is_rejected_by_node(pod: &Object) -> bool {
    let status = pod.at("status");
    match status.text("reason") {
        "NodePorts"
        | "NodeShutdown"
        | "PodOSNotSupported"
        | "PodOSSelectorNodeLabelDoesNotMatch"
        | "SysctlForbidden" => true,
        // A node under pressure gives this reason too. A Pod that it had admitted has a container or a condition.
        "Evicted" => {
            let mut containers = status.list("initContainerStatuses").iter().chain(status.list("containerStatuses"));
            containers.all(|it| it.text("containerID").is_empty())
                && status.list("conditions").iter().all(|it| it.text("reason") != "TerminationByKubelet")
        }
        // The name of a resource follows.
        reason => reason.starts_with("OutOf"),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_rejection_differs_from_an_eviction() {
        for (status, expected) in [
            (json!({"reason": "OutOfcpu"}), true),
            (json!({"reason": "Evicted"}), true),
            (json!({"reason": "Evicted", "containerStatuses": [{"containerID": "docker://1"}]}), false),
            (json!({"reason": "Evicted", "conditions": [{"reason": "TerminationByKubelet"}]}), false),
            (json!({"reason": "DeadlineExceeded"}), false),
        ] {
            let pod = Object::from_value(json!({"status": status})).unwrap();
            assert_eq!(is_rejected_by_node(&pod), expected, "{status}");
        }
    }
}
