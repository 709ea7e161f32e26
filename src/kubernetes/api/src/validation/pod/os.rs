//! Rules that depend on the operating system of a Pod, and for the options of
//! Windows.
//!
//! Source: `pkg/apis/core/validation`.

use serde_json::Value;

use super::super::{Fields, Path, Report};
use crate::names;

const NOT_ON_WINDOWS: &str = "cannot be set for a windows pod";
const NOT_ON_LINUX: &str = "windows options cannot be set for a linux pod";
/// Fields of a Pod's spec that mean nothing on Windows.
const POD: &[&str] = &["hostPID", "hostIPC", "hostUsers", "shareProcessNamespace"];
/// Fields of a Pod's security context that mean nothing on Windows.
const POD_CONTEXT: &[&str] = &[
    "appArmorProfile",
    "seLinuxOptions",
    "seccompProfile",
    "fsGroup",
    "fsGroupChangePolicy",
    "sysctls",
    "runAsUser",
    "runAsGroup",
    "supplementalGroups",
    "supplementalGroupsPolicy",
    "seLinuxChangePolicy",
];
/// Fields of a container's security context that mean nothing on Windows.
const CONTAINER_CONTEXT: &[&str] = &[
    "appArmorProfile",
    "seLinuxOptions",
    "seccompProfile",
    "capabilities",
    "readOnlyRootFilesystem",
    "privileged",
    "allowPrivilegeEscalation",
    "procMount",
    "runAsUser",
    "runAsGroup",
];
/// Most bytes of a credential spec.
const MAX_CREDENTIAL_SPEC: usize = 64 * 1024;
/// Bytes that the domain of a user must stay under.
const MAX_DOMAIN: usize = 256;
const CONTAINERS: &[&str] = &["initContainers", "containers", "ephemeralContainers"];

pub(super) fn validate(report: &mut Report, spec: &Value, path: &Path) {
    let context_path = path.child("securityContext");
    options(report, spec.at("securityContext"), &context_path);
    for_each_container(spec, path, &mut |context, path| options(report, context, path));
    host_processes(report, spec, path);
    match spec.at("os").text("name") {
        "linux" => {
            let mut refuse = |context: &Value, path: &Path| {
                if context.given("windowsOptions").is_some() {
                    report.forbidden(&path.child("windowsOptions"), NOT_ON_LINUX);
                }
            };
            refuse(spec.at("securityContext"), &context_path);
            for_each_container(spec, path, &mut refuse);
        }
        "windows" => {
            let mut refuse = |holder: &Value, fields: &[&str], path: &Path| {
                for field in fields {
                    let is_set = match *field {
                        // These have no other way to say that nobody has set them.
                        "hostPID" | "hostIPC" => holder.flag(field),
                        "sysctls" => !holder.list(field).is_empty(),
                        _ => holder.given(field).is_some(),
                    };
                    if is_set {
                        report.forbidden(&path.child(field), NOT_ON_WINDOWS);
                    }
                }
            };
            refuse(spec, POD, path);
            refuse(spec.at("securityContext"), POD_CONTEXT, &context_path);
            for_each_container(spec, path, &mut |context, path| refuse(context, CONTAINER_CONTEXT, path));
        }
        _ => {}
    }
}

/// The security context of every container that has one.
fn for_each_container(spec: &Value, path: &Path, visit: &mut dyn FnMut(&Value, &Path)) {
    for field in CONTAINERS {
        for (at, container) in spec.list(field).iter().enumerate() {
            if let Some(context) = container.given("securityContext") {
                let path = path.child(field);
                let path = path.index(at);
                visit(context, &path.child("securityContext"));
            }
        }
    }
}

/// Processes of the host on Windows: all containers or none, and in the host's
/// network.
fn host_processes(report: &mut Report, spec: &Value, path: &Path) {
    let asked = |holder: &Value| holder.at("securityContext").at("windowsOptions").at("hostProcess").as_bool();
    let of_pod = asked(spec);
    let (mut containers, mut on_host) = (0, 0);
    for field in CONTAINERS {
        for (at, container) in spec.list(field).iter().enumerate() {
            let own = asked(container);
            if let (Some(pod), Some(own)) = (of_pod, own)
                && pod != own
            {
                let path = path.child(field);
                let path = path.index(at);
                let path = path.child("securityContext");
                let path = path.child("windowsOptions");
                let text = format!("pod hostProcess value must be identical if both are specified, was {pod}");
                report.invalid(&path.child("hostProcess"), own, &text);
            }
            containers += 1;
            on_host += usize::from(own.or(of_pod) == Some(true));
        }
    }
    if on_host == 0 {
        return;
    }
    if on_host != containers {
        let text = "If pod contains any hostProcess containers then all containers must be HostProcess containers";
        report.invalid(path, "", text);
    }
    if !spec.flag("hostNetwork") {
        let text = "hostNetwork must be true if pod contains any hostProcess containers";
        report.invalid(&path.child("hostNetwork"), false, text);
    }
}

fn options(report: &mut Report, context: &Value, path: &Path) {
    let Some(options) = context.given("windowsOptions") else { return };
    let path = path.child("windowsOptions");
    if let Some(name) = options.given("gmsaCredentialSpecName").and_then(Value::as_str) {
        report.all_invalid(&path.child("gmsaCredentialSpecName"), name, names::dns_subdomain(name));
    }
    if let Some(spec) = options.given("gmsaCredentialSpec").and_then(Value::as_str) {
        let path = path.child("gmsaCredentialSpec");
        if spec.is_empty() {
            report.invalid(&path, spec, "gmsaCredentialSpec cannot be an empty string");
        } else if spec.len() > MAX_CREDENTIAL_SPEC {
            let text = format!("gmsaCredentialSpec size must be under {} KiB", MAX_CREDENTIAL_SPEC / 1024);
            report.invalid(&path, spec, &text);
        }
    }
    if let Some(user) = options.given("runAsUserName").and_then(Value::as_str) {
        user_name(report, user, &path.child("runAsUserName"));
    }
}

fn is_netbios_name(domain: &str) -> bool {
    (1..=15).contains(&domain.chars().count())
        && !domain.starts_with('.')
        && !domain.contains(['\\', '/', ':', '*', '?', '"', '<', '>', '|'])
}

fn is_dns_name(domain: &str) -> bool {
    domain.split('.').all(|label| names::dns_label(&label.to_ascii_lowercase()).is_empty())
}

/// `user` or `domain\user`.
fn user_name(report: &mut Report, name: &str, path: &Path) {
    if name.is_empty() {
        return report.invalid(path, name, "runAsUserName cannot be an empty string");
    }
    if name.chars().any(|c| c.is_ascii_control()) {
        return report.invalid(path, name, "runAsUserName cannot contain control characters");
    }
    let parts: Vec<&str> = name.split('\\').collect();
    if parts.len() > 2 {
        return report.invalid(path, name, "runAsUserName cannot contain more than one backslash");
    }
    let (domain, user) = if let [domain, user] = parts[..] { (Some(domain), user) } else { (None, name) };
    if domain.is_some_and(|domain| domain.len() >= MAX_DOMAIN) {
        report.invalid(path, name, &format!("runAsUserName's Domain length must be under {MAX_DOMAIN} characters"));
    }
    if domain.is_some_and(|domain| !is_netbios_name(domain) && !is_dns_name(domain)) {
        report.invalid(path, name, "runAsUserName's Domain doesn't match the NetBios nor the DNS format");
    }
    if user.is_empty() {
        report.invalid(path, name, "runAsUserName's User cannot be empty");
    } else if user.len() > 104 {
        report.invalid(path, name, "runAsUserName's User length must not be longer than 104 characters");
    }
    if !user.is_empty() && user.chars().all(|c| c == '.' || c == ' ') {
        report.invalid(path, name, "runAsUserName's User cannot contain only periods or spaces");
    }
    if user.contains(['"', '/', '\\', '[', ']', ':', ';', '|', '=', ',', '+', '*', '?', '<', '>', '@']) {
        let text = r#"runAsUserName's User cannot contain the following characters: "/\:;|=,+*?<>@[]"#;
        report.invalid(path, name, text);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn problems(spec: &Value) -> Vec<String> {
        let mut report = Report::default();
        validate(&mut report, spec, &Path::root("spec"));
        report.errors.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn options_go_with_their_system() {
        let options = json!({"windowsOptions": {"runAsUserName": "user"}});
        assert_eq!(problems(&json!({"securityContext": options})), Vec::<String>::new());
        assert_eq!(
            problems(&json!({"os": {"name": "linux"}, "containers": [{"securityContext": options}]})),
            [
                "spec.containers[0].securityContext.windowsOptions: Forbidden: windows options cannot be set for a linux pod"
            ]
        );
        assert_eq!(
            problems(&json!({
                "os": {"name": "windows"}, "hostPID": false, "hostIPC": true, "shareProcessNamespace": false,
                "securityContext": {"fsGroup": 1, "sysctls": []},
                "containers": [{"securityContext": {"privileged": true, "windowsOptions": {"runAsUserName": ""}}}]
            })),
            [
                "spec.containers[0].securityContext.windowsOptions.runAsUserName: Invalid value: \"\": runAsUserName cannot be an empty string",
                "spec.hostIPC: Forbidden: cannot be set for a windows pod",
                "spec.shareProcessNamespace: Forbidden: cannot be set for a windows pod",
                "spec.securityContext.fsGroup: Forbidden: cannot be set for a windows pod",
                "spec.containers[0].securityContext.privileged: Forbidden: cannot be set for a windows pod",
            ]
        );
    }

    #[test]
    fn users_of_windows() {
        let of = |name: &str| problems(&json!({"securityContext": {"windowsOptions": {"runAsUserName": name}}}));
        for name in ["user", r"domain\user", r"NT AUTHORITY\user", r"a.long.domain.example.com\user"] {
            assert_eq!(of(name), Vec::<String>::new(), "{name}");
        }
        for (name, text) in [
            ("a\tb", "runAsUserName cannot contain control characters"),
            (r"a\b\c", "runAsUserName cannot contain more than one backslash"),
            (r"a*b\user", "runAsUserName's Domain doesn't match the NetBios nor the DNS format"),
            (r"domain\", "runAsUserName's User cannot be empty"),
            (". .", "runAsUserName's User cannot contain only periods or spaces"),
        ] {
            let found = of(name);
            assert!(found.len() == 1 && found[0].ends_with(text), "{found:?}");
        }
    }

    #[test]
    fn processes_of_the_host_come_all_together() {
        let on_host = |yes: bool| json!({"securityContext": {"windowsOptions": {"hostProcess": yes}}});
        let of = |containers: Value, network: bool| {
            let mut spec = on_host(true);
            spec["containers"] = containers;
            spec["hostNetwork"] = json!(network);
            problems(&spec)
        };
        assert_eq!(of(json!([{}, on_host(true)]), true), Vec::<String>::new());
        assert_eq!(
            of(json!([{}, on_host(false)]), false),
            [
                "spec.containers[1].securityContext.windowsOptions.hostProcess: Invalid value: false: pod hostProcess \
                 value must be identical if both are specified, was true",
                "spec: Invalid value: \"\": If pod contains any hostProcess containers then all containers must be \
                 HostProcess containers",
                "spec.hostNetwork: Invalid value: false: hostNetwork must be true if pod contains any hostProcess \
                 containers",
            ]
        );
        assert_eq!(problems(&json!({"containers": [on_host(false)]})), Vec::<String>::new());
    }
}
