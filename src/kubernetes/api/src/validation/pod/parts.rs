//! What the subresources of a Pod let through: `ephemeralcontainers` and
//! `resize`.
//!
//! Source: `pkg/apis/core/validation` and `pkg/registry/core/pod`.

use std::collections::BTreeMap;

use serde_json::Value;

use super::super::{Fields, Path, Report};
use super::{MIRROR, WHOLE, update};
use crate::kinds::resources::qos_class;
use crate::object::Object;
use crate::resource::Part;
use crate::status::FieldError;

/// What of a container's resources may change while it runs.
const RESIZABLE: &[&str] = &["cpu", "memory"];
/// Lists of the containers that a Pod is created with.
const CONTAINERS: [&str; 2] = ["containers", "initContainers"];

/// Adds containers for debugging.
pub(crate) static EPHEMERAL_CONTAINERS: Part =
    Part { name: "ephemeralcontainers", take: take_ephemeral, validate_update: validate_ephemeral };

/// Changes what containers may use.
pub(crate) static RESIZE: Part = Part { name: "resize", take: take_resources, validate_update: validate_resize };

fn copy(to: &mut Value, from: &Value, field: &str) {
    let Some(map) = to.as_object_mut() else { return };
    match from.get(field) {
        Some(value) => map.insert(field.to_owned(), value.clone()),
        None => map.remove(field),
    };
}

fn take_ephemeral(given: Object, stored: &Object) -> Object {
    let mut kept = stored.clone();
    if let Some(spec) = kept.0.get_mut("spec") {
        copy(spec, given.at("spec"), "ephemeralContainers");
    }
    kept
}

fn take_resources(given: Object, stored: &Object) -> Object {
    let mut kept = stored.clone();
    let spec = given.at("spec");
    let Some(kept_spec) = kept.0.get_mut("spec") else { return kept };
    copy(kept_spec, spec, "resources");
    for field in CONTAINERS {
        if kept_spec.list(field).iter().map(name).ne(spec.list(field).iter().map(name)) {
            // Not to be had, and validation says so.
            copy(kept_spec, spec, field);
            continue;
        }
        let Some(list) = kept_spec.get_mut(field).and_then(Value::as_array_mut) else { continue };
        for (container, wanted) in list.iter_mut().zip(spec.list(field)) {
            copy(container, wanted, "resources");
            copy(container, wanted, "resizePolicy");
        }
    }
    kept
}

fn name(container: &Value) -> &str {
    container.text("name")
}

fn is_sidecar(init: &Value) -> bool {
    init.text("restartPolicy") == "Always"
}

fn validate_ephemeral(new: &Object, old: &Object) -> Vec<FieldError> {
    let mut report = Report::default();
    if old.annotation(MIRROR).is_some() {
        report.forbidden(&WHOLE, "static pods do not support ephemeral containers");
        return report.errors;
    }
    report.errors = super::validate(new);
    let path = Path::root("spec");
    let path = path.child("ephemeralContainers");
    let containers = new.at("spec").list("ephemeralContainers");
    for before in old.at("spec").list("ephemeralContainers") {
        let name = before.text("name");
        match containers.iter().find(|container| container.text("name") == name) {
            None => {
                report.forbidden(&path, &format!("existing ephemeral containers {name:?} may not be removed\n"));
            }
            Some(after) if after != before => {
                let lines = update::difference(after, before, "ephemeralContainer");
                let text = format!("existing ephemeral containers {name:?} may not be changed\n{lines}");
                report.forbidden(&path, &text);
            }
            Some(_) => {}
        }
    }
    report.errors
}

fn validate_resize(new: &Object, old: &Object) -> Vec<FieldError> {
    let mut report = Report::default();
    let refused = if old.annotation(MIRROR).is_some() {
        Some("static pods cannot be resized")
    } else if old.at("spec").at("os").text("name") == "windows" {
        Some("windows pods cannot be resized")
    } else {
        None
    };
    if let Some(text) = refused {
        report.forbidden(&WHOLE, text);
        return report.errors;
    }
    report.errors = super::validate(new);
    let (spec, before) = (new.at("spec"), old.at("spec"));
    let path = Path::root("spec");
    let class = old.at("status").text("qosClass");
    let class = if class.is_empty() { qos_class(before) } else { class };
    if qos_class(spec) != class {
        report.invalid(&path, class, "Pod QOS Class may not change as a result of resizing");
    }
    pod_level(&mut report, spec, before, &path);
    if !same_containers(&mut report, spec, before, &path) {
        return report.errors;
    }
    for field in ["initContainers", "containers"] {
        let list_path = path.child(field);
        for (at, (now, then)) in spec.list(field).iter().zip(before.list(field)).enumerate() {
            let path = list_path.index(at);
            let path = path.child("resources");
            for kind in ["requests", "limits"] {
                if is_removed(now.at("resources").at(kind), then.at("resources").at(kind)) {
                    report.forbidden(&path.child(kind), &format!("resource {kind} cannot be removed"));
                }
            }
        }
    }
    for field in CONTAINERS {
        for (now, then) in spec.list(field).iter().zip(before.list(field)) {
            let text = match field {
                "containers" => "only cpu and memory resources are mutable",
                _ => "only cpu and memory resources for init or sidecar containers are mutable",
            };
            let is_same = keeps_others(now.at("resources"), then.at("resources"))
                && now.list("resizePolicy") == then.list("resizePolicy");
            if !is_same {
                report.forbidden(&path, text);
            }
            // Begun anew it would do its work twice.
            let mut policies = now.list("resizePolicy").iter();
            let restarts = policies.any(|policy| policy.text("restartPolicy") == "RestartContainer");
            let is_plain = field == "initContainers" && !is_sidecar(then);
            if is_plain && restarts && now.at("resources") != then.at("resources") {
                let text = "non-sidecar init containers with a resize policy of RestartContainer cannot be resized";
                report.forbidden(&path, text);
            }
        }
    }
    report.errors
}

/// Whether the containers are still the same, one by one. What else is wrong
/// with them can only be said then.
fn same_containers(report: &mut Report, new: &Value, old: &Value, path: &Path) -> bool {
    let known = report.errors.len();
    for field in CONTAINERS {
        let path = path.child(field);
        let (now, then) = (new.list(field), old.list(field));
        if now.len() != then.len() {
            report.forbidden(&path, &format!("{field} may not be added or removed on resize"));
            continue;
        }
        for (at, _) in now.iter().zip(then).enumerate().filter(|(_, (now, then))| name(now) != name(then)) {
            let text = format!("{field} may not be renamed or reordered on resize");
            report.forbidden(&path.index(at).child("name"), &text);
        }
    }
    report.is_unchanged(known)
}

/// The resources of the Pod as a whole obey the same rules.
fn pod_level(report: &mut Report, new: &Value, old: &Value, path: &Path) {
    let (now, then) = (new.at("resources"), old.at("resources"));
    let path = path.child("resources");
    for kind in ["requests", "limits"] {
        if is_removed(now.at(kind), then.at(kind)) {
            report.forbidden(&path.child(kind), &format!("pod-level resource {kind} cannot be removed"));
        }
    }
    if !keeps_others(now, then) {
        report.forbidden(&Path::root("spec"), "only cpu and memory resources are mutable at pod-level");
    }
}

fn is_removed(new: &Value, old: &Value) -> bool {
    old.as_object().is_some_and(|amounts| amounts.keys().any(|name| new.given(name).is_none()))
}

/// Whether nothing changes but what may. Where there were no amounts at all,
/// there may be any, as upstream.
fn keeps_others(new: &Value, old: &Value) -> bool {
    fn others(amounts: &Value) -> BTreeMap<&String, &Value> {
        let amounts = amounts.as_object().into_iter().flatten();
        amounts.filter(|(name, _)| !RESIZABLE.contains(&name.as_str())).collect()
    }
    let kept = |kind| {
        let (now, then) = (new.at(kind), old.at(kind));
        then.as_object().is_none_or(serde_json::Map::is_empty) || others(now) == others(then)
    };
    kept("requests") && kept("limits") && new.list("claims") == old.list("claims")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::kinds;

    fn pod(change: impl FnOnce(&mut Value)) -> Object {
        let mut value = json!({
            "metadata": {"name": "a"},
            "spec": {"containers": [{"name": "c", "image": "i", "resources": {"requests": {"cpu": "1"}}}]}
        });
        change(&mut value);
        let mut object = Object::from_value(value).expect("an object");
        let registry = kinds::builtin();
        let row = registry.by_path("", "v1", "pods").expect("a row");
        (row.strategy.default)(&mut object);
        object
    }

    fn through(part: &Part, given: &Object, stored: &Object) -> (Object, Vec<String>) {
        let new = (part.take)(given.clone(), stored);
        let errors = (part.validate_update)(&new, stored).iter().map(ToString::to_string).collect();
        (new, errors)
    }

    #[test]
    fn debugging_containers_are_only_added() {
        let old = pod(|_| {});
        let debug = |image: &str| {
            pod(|p| {
                p["metadata"]["labels"] = json!({"x": "y"});
                p["spec"]["ephemeralContainers"] = json!([{"name": "d", "image": image}]);
            })
        };
        let (new, errors) = through(&EPHEMERAL_CONTAINERS, &debug("busybox"), &old);
        assert_eq!(errors, Vec::<String>::new());
        assert_eq!(new.at("spec").list("ephemeralContainers").len(), 1);
        assert!(new.labels().is_none(), "nothing else comes through");
        let (_, errors) = through(&EPHEMERAL_CONTAINERS, &debug("other"), &new);
        assert!(
            errors[0].starts_with(
                "spec.ephemeralContainers: Forbidden: existing ephemeral containers \"d\" may not be changed\n"
            ),
            "{errors:?}"
        );
        let (_, errors) = through(&EPHEMERAL_CONTAINERS, &old, &new);
        assert_eq!(
            errors,
            ["spec.ephemeralContainers: Forbidden: existing ephemeral containers \"d\" may not be removed\n"]
        );
    }

    #[test]
    fn pods_are_resized_within_their_class() {
        let old = pod(|_| {});
        let sized = |resources: Value| pod(|p| p["spec"]["containers"][0]["resources"] = resources);
        let (new, errors) = through(&RESIZE, &sized(json!({"requests": {"cpu": "2"}})), &old);
        assert_eq!(errors, Vec::<String>::new());
        assert_eq!(new.at("spec").list("containers")[0]["resources"]["requests"]["cpu"], "2");
        let (_, errors) = through(&RESIZE, &sized(json!({})), &old);
        assert_eq!(
            errors,
            [
                "spec: Invalid value: \"Burstable\": Pod QOS Class may not change as a result of resizing",
                "spec.containers[0].resources.requests: Forbidden: resource requests cannot be removed",
            ]
        );
        let (_, errors) = through(&RESIZE, &sized(json!({"requests": {"cpu": "1", "ephemeral-storage": "1Gi"}})), &old);
        assert_eq!(errors, ["spec: Forbidden: only cpu and memory resources are mutable"]);
        let disk = sized(json!({"requests": {"ephemeral-storage": "1Gi"}}));
        assert_eq!(through(&RESIZE, &disk, &sized(json!({}))).1, Vec::<String>::new(), "there was nothing");
    }

    #[test]
    fn resizing_neither_adds_nor_moves_containers() {
        let of = |names: &[&str], init: &[&str]| {
            let list = |names: &[&str]| names.iter().map(|name| json!({"name": name, "image": "i"})).collect::<Value>();
            pod(|p| p["spec"] = json!({"containers": list(names), "initContainers": list(init)}))
        };
        let old = of(&["a", "b"], &["x"]);
        for (new, expected) in [
            (of(&["a", "b"], &["x"]), vec![]),
            (
                of(&["b", "a"], &["x"]),
                vec![
                    "spec.containers[0].name: Forbidden: containers may not be renamed or reordered on resize",
                    "spec.containers[1].name: Forbidden: containers may not be renamed or reordered on resize",
                ],
            ),
            (
                of(&["a"], &["y"]),
                vec![
                    "spec.containers: Forbidden: containers may not be added or removed on resize",
                    "spec.initContainers[0].name: Forbidden: initContainers may not be renamed or reordered on resize",
                ],
            ),
            (
                of(&["a", "b"], &["x", "y"]),
                vec!["spec.initContainers: Forbidden: initContainers may not be added or removed on resize"],
            ),
        ] {
            assert_eq!(through(&RESIZE, &new, &old).1, expected);
        }
    }

    #[test]
    fn resizing_changes_processors_and_memory_of_what_goes_on_running() {
        let of = |field: &str, more: Value| {
            pod(|p| {
                let requests = json!({"requests": {"cpu": "1", "ephemeral-storage": "1Gi"}});
                let mut container = json!({"name": "x", "image": "i", "resources": requests});
                container.as_object_mut().expect("a map").extend(more.as_object().expect("a map").clone());
                p["spec"][field] = json!([container]);
            })
        };
        let more = json!({"resources": {"requests": {"cpu": "2", "ephemeral-storage": "1Gi"}}});
        let disk = json!({"resources": {"requests": {"cpu": "1", "ephemeral-storage": "2Gi"}}});
        let policy = json!({"resizePolicy": [{"resourceName": "cpu", "restartPolicy": "RestartContainer"}]});
        let sidecar = |more: &Value| {
            let mut more = more.clone();
            more["restartPolicy"] = json!("Always");
            of("initContainers", more)
        };
        let errors = |new: &Object, old: &Object| through(&RESIZE, new, old).1;
        let old = of("containers", json!({}));
        assert_eq!(errors(&of("containers", more.clone()), &old), Vec::<String>::new());
        assert_eq!(
            errors(&of("containers", policy.clone()), &old),
            ["spec: Forbidden: only cpu and memory resources are mutable"]
        );
        let old = sidecar(&json!({}));
        assert_eq!(errors(&sidecar(&more), &old), Vec::<String>::new());
        assert_eq!(
            errors(&sidecar(&disk), &old),
            ["spec: Forbidden: only cpu and memory resources for init or sidecar containers are mutable"]
        );
        let old = of("initContainers", json!({}));
        assert_eq!(errors(&of("initContainers", more.clone()), &old), Vec::<String>::new());
        assert_eq!(
            errors(&of("initContainers", disk), &old),
            ["spec: Forbidden: only cpu and memory resources for init or sidecar containers are mutable"]
        );
        let mut again = more;
        again["resizePolicy"] = policy["resizePolicy"].clone();
        // That it has the policy at all is forgiven where it had it before.
        assert_eq!(
            errors(&of("initContainers", again), &of("initContainers", policy))[1..],
            ["spec: Forbidden: non-sidecar init containers with a resize policy of RestartContainer cannot be resized"]
        );
    }
}
