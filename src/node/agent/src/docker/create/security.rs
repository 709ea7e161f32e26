//! Security contexts in Docker's terms, for containers of every kind.

use barque_api::k8s_openapi::api::core::v1::{
    Capabilities, Container, PodSecurityContext, PodSpec, SELinuxOptions, SecurityContext,
};
use bollard::models::{HostConfig, HostConfigCgroupnsModeEnum};

use crate::engine::Site;

/// A seccomp or AppArmor profile.
#[derive(Debug, PartialEq, Eq)]
enum Profile {
    Unconfined,
    RuntimeDefault,
    Localhost(String),
}

impl Profile {
    fn new(kind: &str, name: Option<String>) -> Self {
        match kind {
            "Unconfined" => Self::Unconfined,
            "Localhost" => Self::Localhost(name.unwrap_or_default()),
            _ => Self::RuntimeDefault,
        }
    }
}

/// The security features of an engine. It drops options for those that it lacks without a word.
#[derive(Debug, Clone, Copy)]
pub(in crate::docker) struct Modules {
    seccomp: bool,
    default_seccomp_profile: bool,
    apparmor: bool,
    selinux: bool,
}

impl Modules {
    /// From the engine's `SecurityOptions`, such as `name=seccomp,profile=builtin`.
    pub fn parse(options: &[String]) -> Self {
        let has = |field: &str| options.iter().flat_map(|option| option.split(',')).any(|found| found == field);
        Self {
            seccomp: has("name=seccomp"),
            default_seccomp_profile: has("name=seccomp") && !has("profile=unconfined"),
            apparmor: has("name=apparmor"),
            selinux: has("name=selinux"),
        }
    }
}

/// A container's security context, merged with its Pod's.
pub(in crate::docker) struct Context {
    user: Option<i64>,
    group: Option<i64>,
    groups: Vec<i64>,
    non_root: bool,
    privileged: bool,
    no_new_privileges: bool,
    read_only_root: bool,
    unmasked_proc: bool,
    capabilities: Capabilities,
    seccomp: Option<Profile>,
    apparmor: Option<Profile>,
    selinux: SELinuxOptions,
}

impl Context {
    /// Both patterns name every field, so that a field of a newer API cannot go unnoticed.
    pub fn of(spec: &PodSpec, container: &Container) -> Self {
        let PodSecurityContext {
            app_armor_profile: pod_apparmor,
            fs_group,
            run_as_group: pod_group,
            run_as_non_root: pod_non_root,
            run_as_user: pod_user,
            se_linux_options: pod_selinux,
            seccomp_profile: pod_seccomp,
            supplemental_groups,
            // These two concern volumes.
            fs_group_change_policy: _,
            se_linux_change_policy: _,
            // `Strict` is refused at admission.
            supplemental_groups_policy: _,
            // Set on the sandbox.
            sysctls: _,
            // Without meaning on Linux.
            windows_options: _,
        } = spec.security_context.clone().unwrap_or_default();
        let SecurityContext {
            allow_privilege_escalation,
            app_armor_profile,
            capabilities,
            privileged,
            proc_mount,
            read_only_root_filesystem,
            run_as_group,
            run_as_non_root,
            run_as_user,
            se_linux_options,
            seccomp_profile,
            windows_options: _,
        } = container.security_context.clone().unwrap_or_default();
        Self {
            user: run_as_user.or(pod_user),
            group: run_as_group.or(pod_group),
            groups: supplemental_groups.into_iter().flatten().chain(fs_group).collect(),
            non_root: run_as_non_root.or(pod_non_root) == Some(true),
            privileged: privileged == Some(true),
            no_new_privileges: allow_privilege_escalation == Some(false),
            read_only_root: read_only_root_filesystem == Some(true),
            unmasked_proc: proc_mount.as_deref() == Some("Unmasked"),
            capabilities: capabilities.unwrap_or_default(),
            seccomp: seccomp_profile.or(pod_seccomp).map(|it| Profile::new(&it.type_, it.localhost_profile)),
            apparmor: app_armor_profile.or(pod_apparmor).map(|it| Profile::new(&it.type_, it.localhost_profile)),
            selinux: se_linux_options.or(pod_selinux).unwrap_or_default(),
        }
    }

    /// Enforces `runAsNonRoot`, with the kubelet's messages.
    pub fn check_user(&self, image_user: &str) -> Result<(), String> {
        let name = user_of(image_user);
        match (self.user, name.parse::<u32>()) {
            _ if !self.non_root => Ok(()),
            (Some(0), _) => Err("container's runAsUser breaks non-root policy".to_owned()),
            (None, Ok(0)) => Err("container has runAsNonRoot and image will run as root".to_owned()),
            // Runtimes have wrapped larger ids around to root.
            (Some(_), _) | (None, Ok(1..=0x7fff_ffff)) => Ok(()),
            _ => Err(format!(
                "container has runAsNonRoot and image has non-numeric user ({name}), cannot verify user is non-root"
            )),
        }
    }

    /// Fails if the engine cannot enforce a profile. Otherwise lists the fields that have no effect.
    pub fn check(&self, modules: Modules, seccomp_default: bool) -> Result<Vec<&'static str>, &'static str> {
        match self.effective_seccomp(seccomp_default) {
            Profile::Localhost(_) if !modules.seccomp => {
                return Err("Cannot enforce seccomp: the engine does not support it");
            }
            Profile::RuntimeDefault if !modules.default_seccomp_profile => {
                return Err("Cannot enforce seccomp: the engine has no default profile");
            }
            _ => {}
        }
        if matches!(self.apparmor, Some(Profile::Localhost(_))) && !modules.apparmor {
            return Err("Cannot enforce AppArmor: AppArmor is not enabled on the host");
        }
        // To the engine this is no profile's name, and Pod Security would not notice.
        if matches!(&self.apparmor, Some(Profile::Localhost(name)) if name == "unconfined") {
            return Err("Cannot enforce AppArmor: \"unconfined\" is not a Localhost profile");
        }
        let has_seccomp = self.seccomp.as_ref().is_some_and(|profile| *profile != Profile::Unconfined);
        let has_apparmor = self.apparmor == Some(Profile::RuntimeDefault);
        let drops = self.capabilities.drop.as_ref().is_some_and(|list| !list.is_empty());
        let ignored = [
            (self.privileged && has_seccomp, "seccompProfile has no effect on a privileged container"),
            (self.privileged && drops, "capabilities.drop has no effect on a privileged container"),
            (self.privileged && has_apparmor, "appArmorProfile RuntimeDefault has no effect on a privileged container"),
            (has_apparmor && !modules.apparmor, "appArmorProfile has no effect: AppArmor is not enabled on the host"),
            (
                !self.labels().is_empty() && !modules.selinux,
                "seLinuxOptions have no effect: SELinux is not enabled in the engine",
            ),
        ];
        Ok(ignored.into_iter().filter_map(|(applies, text)| applies.then_some(text)).collect())
    }

    /// The name of a `Localhost` AppArmor profile.
    pub fn apparmor_profile(&self) -> Option<&str> {
        match &self.apparmor {
            Some(Profile::Localhost(name)) => Some(name),
            _ => None,
        }
    }

    /// The file of a `Localhost` seccomp profile, which the caller must add to the options.
    pub fn seccomp_file(&self) -> Option<&str> {
        match self.effective_seccomp(false) {
            Profile::Localhost(name) => Some(name),
            _ => None,
        }
    }

    /// The option for the sandbox's SELinux level, where a label lacks one. The engine would pick
    /// a new level, which cuts the container off from the rest of its Pod.
    pub fn inherited_level(&self, sandbox_label: &str) -> Option<String> {
        let lacks_level = !self.labels().is_empty() && self.selinux.level.as_deref().is_none_or(str::is_empty);
        sandbox_label.splitn(4, ':').nth(3).filter(|_| lacks_level).map(|level| format!("label=level:{level}"))
    }

    /// SELinux options. A container without any gets its sandbox's label from the engine.
    pub(super) fn labels(&self) -> Vec<String> {
        let SELinuxOptions { user, role, type_, level } = &self.selinux;
        let parts = [("user", user), ("role", role), ("type", type_), ("level", level)].into_iter();
        parts
            .filter_map(|(name, value)| {
                Some(format!("label={name}:{}", value.as_ref().filter(|value| !value.is_empty())?))
            })
            .collect()
    }

    fn effective_seccomp(&self, seccomp_default: bool) -> &Profile {
        match &self.seccomp {
            _ if self.privileged => &Profile::Unconfined,
            Some(profile) => profile,
            None if seccomp_default => &Profile::RuntimeDefault,
            None => &Profile::Unconfined,
        }
    }
}

/// Sets what the security contexts say, and returns the user.
pub(super) fn apply(
    site: &Site,
    spec: &PodSpec,
    container: &Container,
    image_user: &str,
    host: &mut HostConfig,
) -> Option<String> {
    let context = Context::of(spec, container);
    let some = |list: Vec<String>| (!list.is_empty()).then_some(list);
    host.privileged = Some(context.privileged);
    // As in Kubernetes: node agents that run in Pods rely on it.
    host.cgroupns_mode = context.privileged.then_some(HostConfigCgroupnsModeEnum::HOST);
    host.readonly_rootfs = Some(context.read_only_root);
    let (mut added, dropped) = (capabilities(&context.capabilities.add), capabilities(&context.capabilities.drop));
    // What is in both lists is dropped in Kubernetes, but added by Docker.
    added.retain(|name| !dropped.contains(name));
    (host.cap_add, host.cap_drop) = (some(added), some(dropped));
    let mut options = Vec::new();
    if context.no_new_privileges {
        options.push("no-new-privileges=true".to_owned());
    }
    if *context.effective_seccomp(site.docker.seccomp_default) == Profile::Unconfined {
        options.push("seccomp=unconfined".to_owned());
    }
    match &context.apparmor {
        Some(Profile::Unconfined) => options.push("apparmor=unconfined".to_owned()),
        Some(Profile::Localhost(name)) => options.push(format!("apparmor={name}")),
        Some(Profile::RuntimeDefault) | None => {}
    }
    options.extend(context.labels());
    host.security_opt = some(options);
    if context.unmasked_proc {
        host.masked_paths = Some(Vec::new());
        host.readonly_paths = Some(Vec::new());
    }
    host.group_add = some(context.groups.iter().map(ToString::to_string).collect());
    match (context.user, context.group) {
        (Some(user), Some(group)) => Some(format!("{user}:{group}")),
        (Some(user), None) => Some(user.to_string()),
        (None, Some(group)) => Some(format!("{}:{group}", user_of(image_user))),
        (None, None) => None,
    }
}

/// The user in an image's `user[:group]`.
fn user_of(image_user: &str) -> &str {
    image_user.split(':').next().filter(|user| !user.is_empty()).unwrap_or("0")
}

/// Names in one spelling; Docker accepts several.
fn capabilities(names: &Option<Vec<String>>) -> Vec<String> {
    names.iter().flatten().map(|name| name.to_uppercase().trim_start_matches("CAP_").to_owned()).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::docker::create::tests::{body, site};
    use crate::options::DockerOptions;
    use crate::pods::testing::desired;

    fn context(own: &Value) -> Context {
        let pod = desired(json!({"containers": [{"name": "a", "securityContext": own}]}));
        Context::of(pod.spec(), &pod.spec().containers[0])
    }

    #[test]
    fn what_the_engine_lacks_is_an_error_or_a_warning() {
        let all = Modules::parse(&["name=seccomp,profile=builtin", "name=apparmor", "name=selinux"].map(str::to_owned));
        let (default, local) =
            (json!({"type": "RuntimeDefault"}), json!({"type": "Localhost", "localhostProfile": "p"}));
        // The number of warnings with all modules and with none; `None` is an error.
        for (own, expected) in [
            (json!({"seLinuxOptions": {}}), [Some(0), Some(0)]),
            (json!({"seLinuxOptions": {"level": "s0"}}), [Some(0), Some(1)]),
            (json!({"seccompProfile": default}), [Some(0), None]),
            (json!({"seccompProfile": local}), [Some(0), None]),
            (json!({"appArmorProfile": default}), [Some(0), Some(1)]),
            (json!({"appArmorProfile": local}), [Some(0), None]),
            (json!({"appArmorProfile": {"type": "Localhost", "localhostProfile": "unconfined"}}), [None, None]),
            (json!({"privileged": true, "seccompProfile": local, "capabilities": {"drop": ["ALL"]}}), [Some(2); 2]),
        ] {
            let warnings = |modules| context(&own).check(modules, false).ok().map(|list| list.len());
            assert_eq!([all, Modules::parse(&[])].map(warnings), expected, "{own}");
        }
        let unconfined = Modules::parse(&["name=seccomp,profile=unconfined".to_owned()]);
        assert!(context(&json!({})).check(unconfined, true).is_err());
    }

    #[test]
    fn only_a_numeric_user_proves_that_an_image_is_not_root() {
        let context = context(&json!({"runAsNonRoot": true}));
        assert_eq!(context.check_user("1000:0"), Ok(()));
        for user in ["", "0", "00:5", ":5", "www", "-1", "4294967295", "4294967296"] {
            assert!(context.check_user(user).is_err(), "{user}");
        }
    }

    #[test]
    fn a_label_without_a_level_takes_the_sandboxs() {
        let level = |label: Value| context(&json!({"seLinuxOptions": label})).inherited_level("u:r:t:s0:c1,c2");
        assert_eq!(level(json!({"type": "spc_t"})).as_deref(), Some("label=level:s0:c1,c2"));
        assert_eq!([level(json!({"level": "s0"})), level(json!({}))], [None, None]);
    }

    #[test]
    fn pod_profiles_are_inherited_and_dropping_wins() {
        let made = body(json!({"securityContext": {"appArmorProfile": {"type": "Localhost", "localhostProfile": "p"}},
            "containers": [{"name": "a", "securityContext": {
                "capabilities": {"add": ["ALL", "cap_kill", "CHOWN"], "drop": ["all", "KILL"]}}}]}));
        let host = made.host_config.unwrap();
        assert_eq!(host.cap_add.unwrap(), ["CHOWN"]);
        assert_eq!(host.security_opt.unwrap(), ["seccomp=unconfined", "apparmor=p"]);
    }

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
