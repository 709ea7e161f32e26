//! Parameters of the kernel that Pods set. A node refuses those that reach
//! beyond the Pod, unless its options allow them.
//!
//! Rules: `pkg/kubelet/sysctl`.

use barque_api::k8s_openapi::api::core::v1::PodSpec;
use barque_api::sysctls::{Namespace, SAFE, dotted, namespace};

use super::model::{Desired, Verdict};

/// Why a Pod is refused for the parameters that it sets. One that was accepted
/// before is not refused any more.
pub fn refuse(desired: &Desired, allowed: &[String]) -> Option<Verdict> {
    let sysctls = desired.spec().security_context.as_ref()?.sysctls.as_ref()?;
    if desired.accepted() {
        return None;
    }
    let problem = sysctls.iter().find_map(|sysctl| problem(desired.spec(), &dotted(&sysctl.name), allowed))?;
    Some(Verdict {
        reason: "SysctlForbidden".to_owned(),
        message: format!("Pod was rejected: forbidden sysctl: {problem}"),
    })
}

fn problem(spec: &PodSpec, name: &str, allowed: &[String]) -> Option<String> {
    let patterns = SAFE.into_iter().chain(allowed.iter().map(String::as_str));
    let Some(namespace) = patterns.filter(|pattern| covers(pattern, name)).find_map(namespace) else {
        return Some(format!("{name:?} not allowlisted"));
    };
    let of_host = match namespace {
        Namespace::Ipc => spec.host_ipc,
        Namespace::Net => spec.host_network,
    };
    (of_host == Some(true)).then(|| format!("{name:?} not allowed with host {namespace} enabled"))
}

fn covers(pattern: &str, name: &str) -> bool {
    let pattern = dotted(pattern);
    pattern.strip_suffix('*').map_or(pattern == name, |start| name.starts_with(start))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pods::testing::{at, desired};
    use barque_api::k8s_openapi::api::core::v1::PodStatus;
    use barque_api::k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
    use serde_json::{Value, json};

    fn setting(name: &str, more: Value) -> Desired {
        let mut spec = json!({"containers": [], "securityContext": {"sysctls": [{"name": name, "value": "1"}]}});
        spec.as_object_mut().expect("a map").extend(more.as_object().expect("a map").clone());
        desired(spec)
    }

    #[test]
    fn only_safe_and_allowed_parameters_are_set() {
        let allowed = ["kernel.msg*".to_owned(), "net/core/somaxconn".to_owned()];
        let refused = |name: &str, more: Value| refuse(&setting(name, more), &allowed).map(|verdict| verdict.message);
        for name in ["net.ipv4.tcp_rmem", "net/ipv4/tcp_rmem", "kernel.msgmax", "net.core.somaxconn"] {
            assert_eq!(refused(name, json!({})), None, "{name}");
        }
        for (name, more, why) in [
            ("kernel.shmmax", json!({}), "\"kernel.shmmax\" not allowlisted"),
            ("net/core/rmem_max", json!({}), "\"net.core.rmem_max\" not allowlisted"),
            ("kernel.msgmax", json!({"hostIPC": true}), "\"kernel.msgmax\" not allowed with host IPC enabled"),
            (
                "net.core.somaxconn",
                json!({"hostNetwork": true}),
                "\"net.core.somaxconn\" not allowed with host Net enabled",
            ),
        ] {
            assert_eq!(refused(name, more), Some(format!("Pod was rejected: forbidden sysctl: {why}")));
        }
    }

    #[test]
    fn what_runs_is_not_refused() {
        let pod = setting("kernel.shmmax", json!({}));
        assert_eq!(refuse(&pod, &[]).expect("refused").reason, "SysctlForbidden");
        let mut object = (*pod.pod).clone();
        object.status = Some(PodStatus { start_time: Some(Time(at(0))), ..PodStatus::default() });
        assert_eq!(refuse(&Desired { pod: object.into(), ..pod }, &[]), None);
    }
}
