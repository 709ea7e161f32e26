//! Rules for annotations that mean something in a Pod. Most are older than the
//! fields that took their place, and must agree with them.
//!
//! Source: `pkg/apis/core/validation`.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::super::{Fields, Path, Report, rules};
use super::security::PROFILE_MAX;
use super::{MIRROR, scheduling};
use crate::object::Object;

const TOLERATIONS: &str = "scheduler.alpha.kubernetes.io/tolerations";
const DELETION_COST: &str = "controller.kubernetes.io/pod-deletion-cost";
const SECCOMP_POD: &str = "seccomp.security.alpha.kubernetes.io/pod";
const SECCOMP_CONTAINER: &str = "container.seccomp.security.alpha.kubernetes.io/";
const APP_ARMOR: &str = "container.apparmor.security.beta.kubernetes.io/";
const LOCALHOST: &str = "localhost/";
const CONTAINERS: &[&str] = &["initContainers", "containers", "ephemeralContainers"];

fn pairs(annotations: &Value) -> impl Iterator<Item = (&str, &str)> {
    let entries = annotations.as_object().into_iter().flatten();
    entries.map(|(key, value)| (key.as_str(), value.as_str().unwrap_or_default()))
}

/// Rules for the annotations of a Pod or of a template of one.
pub(super) fn validate(report: &mut Report, annotations: &Value, spec: &Value, path: &Path) {
    for (key, value) in pairs(annotations) {
        if key == MIRROR {
            if spec.text("nodeName").is_empty() {
                let text = "must set spec.nodeName if mirror pod annotation is set";
                report.invalid(&path.key(key), value, text);
            }
        } else if key == TOLERATIONS && !value.is_empty() {
            match crate::json::from_untrusted::<Option<Vec<Value>>>(value.as_bytes()) {
                Ok(list) => {
                    let holder = json!({"tolerations": list});
                    scheduling::tolerations(report, &holder, &path.child(key));
                }
                Err(error) => report.invalid(path, key, &error.to_string()),
            }
        } else if key == DELETION_COST {
            if !is_cost(value) {
                report.invalid(&path.key(key), value, "must be a 32bit integer");
            }
        } else if key == SECCOMP_POD || key.starts_with(SECCOMP_CONTAINER) {
            seccomp(report, value, &path.child(key));
        } else if let Some(name) = key.strip_prefix(APP_ARMOR) {
            let mut containers = CONTAINERS.iter().flat_map(|field| spec.list(field));
            if !containers.any(|container| container.text("name") == name) {
                report.invalid(&path.key(key), name, "container not found");
            }
            if !matches!(value, "" | "runtime/default" | "unconfined") && !value.starts_with(LOCALHOST) {
                report.invalid(&path.key(key), value, &format!("invalid AppArmor profile name: {value:?}"));
            }
        }
    }
}

/// The field that says the same as an annotation for AppArmor, if one can.
pub(crate) fn app_armor_profile(annotation: &str) -> Option<Value> {
    match annotation {
        "unconfined" => Some(json!({"type": "Unconfined"})),
        "runtime/default" => Some(json!({"type": "RuntimeDefault"})),
        _ => {
            let is_sound = |name: &&str| !name.is_empty() && name.trim() == *name && name.len() <= PROFILE_MAX;
            let name = annotation.strip_prefix(LOCALHOST).filter(is_sound)?;
            Some(json!({"type": "Localhost", "localhostProfile": name}))
        }
    }
}

/// Nodes read only the fields: the containers of a new Pod get the profiles
/// that its annotations name.
pub(crate) fn adopt_app_armor(pod: &mut Object) {
    let annotations = pairs(pod.at("metadata").at("annotations"));
    let named: BTreeMap<String, Value> = annotations
        .filter_map(|(key, value)| Some((key.strip_prefix(APP_ARMOR)?.to_owned(), app_armor_profile(value)?)))
        .filter(|(_, profile)| profile != pod.at("spec").at("securityContext").at("appArmorProfile"))
        .collect();
    if named.is_empty() || pod.at("spec").at("os").text("name") == "windows" {
        return;
    }
    let Some(spec) = pod.0.get_mut("spec") else { return };
    for field in CONTAINERS {
        for container in spec.get_mut(*field).and_then(Value::as_array_mut).into_iter().flatten() {
            let Some(profile) = named.get(container.text("name")) else { continue };
            let Some(container) = container.as_object_mut() else { continue };
            if let Value::Object(context) = container.entry("securityContext").or_insert_with(|| json!({})) {
                context.entry("appArmorProfile").or_insert_with(|| profile.clone());
            }
        }
    }
}

/// A 32-bit number that does not begin with a plus sign or zeros.
fn is_cost(value: &str) -> bool {
    value == "0" || (!value.starts_with(['0', '+']) && value.parse::<i32>().is_ok())
}

fn seccomp(report: &mut Report, profile: &str, path: &Path) {
    if let Some(file) = profile.strip_prefix(LOCALHOST) {
        rules::descending_path(report, file, path);
    } else if !matches!(profile, "runtime/default" | "docker/default" | "unconfined") {
        report.invalid(path, profile, "must be a valid seccomp profile");
    }
}

/// What a Pod runs under is settled when it is created.
pub(super) fn validate_update(report: &mut Report, new: &Object, old: &Object) {
    let (new, old) = (new.at("metadata").at("annotations"), old.at("metadata").at("annotations"));
    let path = Path::root("metadata");
    let path = path.child("annotations");
    let kinds = |key: &str| match key {
        MIRROR => Some("mirror pod annotation"),
        _ if key.starts_with(APP_ARMOR) => Some("AppArmor annotations"),
        _ => None,
    };
    for (key, _) in pairs(old).filter(|(key, _)| new.get(key) != old.get(key)) {
        if let Some(what) = kinds(key) {
            report.forbidden(&path.key(key), &format!("may not remove or update {what}"));
        }
    }
    for (key, _) in pairs(new).filter(|(key, _)| old.get(key).is_none()) {
        if let Some(what) = kinds(key) {
            report.forbidden(&path.key(key), &format!("may not add {what}"));
        }
    }
}

/// Where an annotation and a field say the same, they must not differ. `path`
/// is that of the spec.
pub(super) fn agree_with_fields(report: &mut Report, annotations: &Value, spec: &Value, path: &Path) {
    if annotations.as_object().is_none_or(serde_json::Map::is_empty) {
        return;
    }
    let of_pod = spec.at("securityContext");
    let context_path = path.child("securityContext");
    let seccomp_path = context_path.child("seccompProfile");
    agree(report, "seccomp", annotations.get(SECCOMP_POD), of_pod.at("seccompProfile"), &seccomp_path);
    for field in CONTAINERS {
        let path = path.child(field);
        for (at, container) in spec.list(field).iter().enumerate() {
            let path = path.index(at);
            let path = path.child("securityContext");
            let (name, own) = (container.text("name"), container.at("securityContext"));
            let annotation = annotations.get(format!("{SECCOMP_CONTAINER}{name}"));
            agree(report, "seccomp", annotation, own.at("seccompProfile"), &path.child("seccompProfile"));
            if spec.at("os").text("name") != "windows" {
                let profile = own.given("appArmorProfile").unwrap_or(of_pod.at("appArmorProfile"));
                let annotation = annotations.get(format!("{APP_ARMOR}{name}"));
                agree(report, "apparmor", annotation, profile, &path.child("appArmorProfile"));
            }
        }
    }
}

fn agree(report: &mut Report, what: &str, annotation: Option<&Value>, profile: &Value, path: &Path) {
    let Some(annotation) = annotation.and_then(Value::as_str) else { return };
    let same_kind = match profile.text("type") {
        "Unconfined" => annotation == "unconfined",
        "RuntimeDefault" => annotation == "runtime/default" || (what == "seccomp" && annotation == "docker/default"),
        "Localhost" => annotation.starts_with(LOCALHOST),
        _ => return,
    };
    if !same_kind {
        report.forbidden(&path.child("type"), &format!("{what} type in annotation and field must match"));
    } else if profile.text("type") == "Localhost"
        && annotation.strip_prefix(LOCALHOST) != profile.at("localhostProfile").as_str()
    {
        let text = format!("{what} profile in annotation and field must match");
        report.forbidden(&path.child("localhostProfile"), &text);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{object, texts};

    fn problems(annotations: Value) -> Vec<String> {
        let mut report = Report::default();
        let spec =
            json!({"containers": [{"name": "c", "securityContext": {"seccompProfile": {"type": "Unconfined"}}}]});
        validate(&mut report, &annotations, &spec, &Path::root("annotations"));
        agree_with_fields(&mut report, &annotations, &spec, &Path::root("spec"));
        texts(report.errors)
    }

    #[test]
    fn annotations_that_mean_something() {
        for good in [
            json!({"controller.kubernetes.io/pod-deletion-cost": "-10"}),
            json!({"container.apparmor.security.beta.kubernetes.io/c": "localhost/x"}),
            json!({"container.seccomp.security.alpha.kubernetes.io/c": "unconfined"}),
            json!({"scheduler.alpha.kubernetes.io/tolerations": "[{\"operator\": \"Exists\"}]"}),
        ] {
            assert_eq!(problems(good.clone()), Vec::<String>::new(), "{good}");
        }
        for (annotation, value, expected) in [
            (
                "controller.kubernetes.io/pod-deletion-cost",
                "+1",
                "annotations[controller.kubernetes.io/pod-deletion-cost]: Invalid value: \"+1\": must be a 32bit integer",
            ),
            (
                "container.apparmor.security.beta.kubernetes.io/d",
                "unconfined",
                "annotations[container.apparmor.security.beta.kubernetes.io/d]: Invalid value: \"d\": container not found",
            ),
            (
                "kubernetes.io/config.mirror",
                "x",
                "annotations[kubernetes.io/config.mirror]: Invalid value: \"x\": must set spec.nodeName if mirror pod annotation is set",
            ),
            (
                "seccomp.security.alpha.kubernetes.io/pod",
                "x",
                "annotations.seccomp.security.alpha.kubernetes.io/pod: Invalid value: \"x\": must be a valid seccomp profile",
            ),
            (
                "container.seccomp.security.alpha.kubernetes.io/c",
                "runtime/default",
                "spec.containers[0].securityContext.seccompProfile.type: Forbidden: seccomp type in annotation and field must match",
            ),
        ] {
            assert_eq!(problems(json!({annotation: value})), [expected]);
        }
    }

    #[test]
    fn containers_get_the_profiles_of_their_annotations() {
        let (free, local) = (json!({"type": "Unconfined"}), json!({"type": "Localhost", "localhostProfile": "p"}));
        for (annotation, of_pod, expected) in [
            ("unconfined", &Value::Null, &free),
            ("localhost/p", &free, &local),
            ("unconfined", &free, &Value::Null),
            ("localhost/", &Value::Null, &Value::Null),
        ] {
            let mut pod = object(json!({
                "metadata": {"annotations": {"container.apparmor.security.beta.kubernetes.io/c": annotation}},
                "spec": {"securityContext": {"appArmorProfile": of_pod}, "containers": [{"name": "c"}]}
            }));
            adopt_app_armor(&mut pod);
            let container = &pod.at("spec").list("containers")[0];
            assert_eq!(container.at("securityContext").at("appArmorProfile"), expected, "{annotation}");
        }
    }

    #[test]
    fn some_annotations_are_settled() {
        let update = |new: Value, old: Value| {
            let mut report = Report::default();
            let pod = |annotations: Value| object(json!({"metadata": {"annotations": annotations}}));
            validate_update(&mut report, &pod(new), &pod(old));
            texts(report.errors)
        };
        let mirror = json!({"kubernetes.io/config.mirror": "x"});
        assert_eq!(update(json!({"a": "b"}), json!({"a": "c"})), Vec::<String>::new());
        assert_eq!(update(mirror.clone(), mirror.clone()), Vec::<String>::new());
        assert_eq!(
            update(json!({}), mirror.clone()),
            [
                "metadata.annotations[kubernetes.io/config.mirror]: Forbidden: may not remove or update mirror pod annotation"
            ]
        );
        assert_eq!(
            update(mirror, Value::Null),
            ["metadata.annotations[kubernetes.io/config.mirror]: Forbidden: may not add mirror pod annotation"]
        );
    }
}
