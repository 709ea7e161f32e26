//! Security contexts in Docker's terms.

use barque_api::k8s_openapi::api::core::v1::{Container, PodSpec};
use bollard::models::HostConfig;

use super::Site;

/// Sets what the security contexts say; gives the user.
pub(super) fn apply(
    site: &Site,
    spec: &PodSpec,
    container: &Container,
    image_user: &str,
    host: &mut HostConfig,
) -> Option<String> {
    let pod = spec.security_context.as_ref();
    let own = container.security_context.as_ref();
    let user = own.and_then(|c| c.run_as_user).or(pod.and_then(|c| c.run_as_user));
    let group = own.and_then(|c| c.run_as_group).or(pod.and_then(|c| c.run_as_group));
    host.privileged = own.and_then(|c| c.privileged);
    host.readonly_rootfs = own.and_then(|c| c.read_only_root_filesystem);
    let capabilities = own.and_then(|c| c.capabilities.as_ref());
    host.cap_add = capabilities.and_then(|c| c.add.clone());
    host.cap_drop = capabilities.and_then(|c| c.drop.clone());
    let mut options = Vec::new();
    if own.and_then(|c| c.allow_privilege_escalation) == Some(false) {
        options.push("no-new-privileges:true".to_owned());
    }
    let seccomp = own.and_then(|c| c.seccomp_profile.as_ref()).or(pod.and_then(|c| c.seccomp_profile.as_ref()));
    if seccomp.map_or(!site.docker.seccomp_default, |profile| profile.type_ == "Unconfined") {
        options.push("seccomp=unconfined".to_owned());
    }
    let armor = own.and_then(|c| c.app_armor_profile.as_ref()).or(pod.and_then(|c| c.app_armor_profile.as_ref()));
    if armor.is_some_and(|profile| profile.type_ == "Unconfined") {
        options.push("apparmor=unconfined".to_owned());
    }
    let labels = own.and_then(|c| c.se_linux_options.as_ref()).or(pod.and_then(|c| c.se_linux_options.as_ref()));
    if let Some(labels) = labels {
        let parts = [("user", &labels.user), ("role", &labels.role), ("type", &labels.type_), ("level", &labels.level)];
        options.extend(parts.into_iter().filter_map(|(name, value)| Some(format!("label={name}:{}", value.as_ref()?))));
    }
    host.security_opt = (!options.is_empty()).then_some(options);
    if own.and_then(|c| c.proc_mount.as_deref()) == Some("Unmasked") {
        host.masked_paths = Some(Vec::new());
        host.readonly_paths = Some(Vec::new());
    }
    let mut groups: Vec<String> = pod
        .and_then(|c| c.supplemental_groups.as_ref())
        .map(|groups| groups.iter().map(ToString::to_string).collect())
        .unwrap_or_default();
    groups.extend(pod.and_then(|c| c.fs_group).map(|group| group.to_string()));
    host.group_add = (!groups.is_empty()).then_some(groups);
    match (user, group) {
        (Some(user), Some(group)) => Some(format!("{user}:{group}")),
        (Some(user), None) => Some(user.to_string()),
        (None, Some(group)) => {
            let user = image_user.split(':').next().filter(|user| !user.is_empty()).unwrap_or("0");
            Some(format!("{user}:{group}"))
        }
        (None, None) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::docker::create::tests::{body, site};
    use crate::options::DockerOptions;
    use crate::pods::testing::desired;
    use serde_json::{Value, json};

    #[test]
    fn a_group_alone_leaves_the_user_to_the_image() {
        let made = body(json!({"containers": [{"name": "a", "image": "i", "securityContext": {"runAsGroup": 8}}]}));
        assert_eq!(made.user.as_deref(), Some("www:8"));
    }

    #[test]
    fn system_calls_are_filtered_when_somebody_says_so() {
        let options = |seccomp_default: bool, spec: Value| {
            let (pod, mut host) = (desired(spec), HostConfig::default());
            let docker = DockerOptions { seccomp_default, ..DockerOptions::default() };
            apply(&Site { docker, ..site() }, pod.spec(), &pod.spec().containers[0], "", &mut host);
            host.security_opt
        };
        let asks =
            |kind: &str| json!({"containers": [{"name": "a", "securityContext": {"seccompProfile": {"type": kind}}}]});
        let unconfined = Some(vec!["seccomp=unconfined".to_owned()]);
        assert_eq!(options(false, json!({"containers": [{"name": "a"}]})), unconfined);
        assert_eq!(options(true, json!({"containers": [{"name": "a"}]})), None);
        assert_eq!(options(false, asks("RuntimeDefault")), None);
        assert_eq!(options(true, asks("Unconfined")), unconfined);
    }
}
