//! Which edits of the add-on's objects the leader will undo. Pure.
//!
//! The manifests serve only as the list of the leader's fields. Their values are taken from the stored object.

use barque_api::Object;
use barque_config::TraefikOptions;
use barque_runtime::ingress::GUARD_FILE;
use serde_json::Value;

use super::manifests::{self, Additions, DEPLOYMENTS, MANAGED_BY, NAME};
use super::placement::Placement;

const GUIDE: &str = "see docs/applications/ingress.md#what-the-leader-installs";

/// A warning for whoever changes an object of the ingress add-on in vain. Without `new`, the object is deleted.
pub fn undone_edit(storage: &str, old: &Object, new: Option<&Object>) -> Option<String> {
    let is_managed = |object: &Object| object.label(MANAGED_BY.0) == Some(MANAGED_BY.1);
    if old.name() != NAME || !is_managed(old) {
        return None;
    }
    let all = manifests::all(&TraefikOptions::default(), &Additions::default(), &Placement::default());
    let mut all = all.into_iter().chain([manifests::gateway_class()]);
    let manifest =
        all.find(|manifest| manifest.resource == storage && manifest.object.namespace() == old.namespace())?;
    let Some(new) = new else {
        return Some("the leader will create it again; to remove Traefik, set ingress.enabled to false".to_owned());
    };
    if !is_managed(new) {
        return Some(format!("without the label {}, the leader stops maintaining it; {GUIDE}", MANAGED_BY.0));
    }
    let mut fields = Vec::new();
    for (key, shape) in &manifest.object.0 {
        let [before, after] = [old, new].map(|object| object.0.get(key).unwrap_or(&Value::Null));
        changed(key, shape, before, after, &mut fields);
    }
    // The guards' controller writes this key, so no manifest has it.
    let guards = ["data", GUARD_FILE];
    fields.extend((old.get(&guards).is_some() && old.get(&guards) != new.get(&guards)).then(|| guards.join(".")));
    if !fields.is_empty() {
        return Some(format!("the leader will undo the change of {}; {GUIDE}", fields.join(", ")));
    }
    // The leader's merge patch replaces whole lists.
    let containers = ["spec", "template", "spec", "containers"];
    (storage == DEPLOYMENTS && old.get(&containers) != new.get(&containers))
        .then(|| format!("this change of the container lasts only until the leader next updates Traefik; {GUIDE}"))
}

/// Collects the paths of the fields that `shape` has, and in which `old` and `new` differ.
fn changed(path: &str, shape: &Value, old: &Value, new: &Value, found: &mut Vec<String>) {
    match (shape, old, new) {
        _ if old == new => {}
        (Value::Object(fields), ..) => {
            for (key, field) in fields {
                changed(&format!("{path}.{key}"), field, &old[key], &new[key], found);
            }
        }
        (Value::Array(shapes), Value::Array(before), Value::Array(after)) if before.len() == after.len() => {
            for (index, (before, after)) in before.iter().zip(after).enumerate() {
                // Some lists grow with the settings.
                let item = shapes.get(index).or(shapes.first()).unwrap_or(&Value::Null);
                changed(&format!("{path}[{index}]"), item, before, after, found);
            }
        }
        _ => found.push(path.to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use barque_runtime::ingress::flag_problems;
    use barque_store::Snapshot;
    use serde_json::json;

    use super::manifests::SERVICES;
    use super::*;

    fn installed(storage: &str) -> Object {
        let options = TraefikOptions { gateway_api: true, ..TraefikOptions::default() };
        let all = manifests::all(&options, &Additions::default(), &Placement::default());
        all.into_iter().find(|manifest| manifest.resource == storage).unwrap().object
    }

    #[test]
    fn edits_that_do_not_last_are_named() {
        let container = "/spec/template/spec/containers/0";
        for (storage, parent, field, value, expected) in [
            (DEPLOYMENTS, "/spec", "replicas", json!(9), Some("spec.replicas")),
            (DEPLOYMENTS, "/spec", "minReadySeconds", json!(9), None),
            (DEPLOYMENTS, "/spec/template/spec", "volumes", json!([{"name": "data"}]), Some("spec.volumes")),
            (DEPLOYMENTS, container, "image", json!("mine"), Some("containers[0].image")),
            (DEPLOYMENTS, container, "envFrom", json!([{}]), Some("lasts only")),
            (DEPLOYMENTS, "/metadata", "labels", json!({}), Some("stops maintaining")),
            (SERVICES, "/spec", "ports", json!([{"port": 22}]), Some("spec.ports")),
            (SERVICES, "/spec", "externalTrafficPolicy", json!("Local"), None),
        ] {
            let old = installed(storage);
            let mut new = Value::Object(old.0.clone());
            new.pointer_mut(parent).unwrap()[field] = value;
            let found = undone_edit(storage, &old, Some(&Object::from_value(new).unwrap()));
            assert_eq!(found.is_some(), expected.is_some(), "{field}: {found:?}");
            assert!(found.iter().zip(expected).all(|(text, part)| text.contains(part)), "{found:?}");
        }
        let [old, new] = ["http: {}", ""].map(|guards| {
            let mut config = installed("configmaps");
            config.set(&["data", GUARD_FILE], json!(guards));
            config
        });
        assert!(undone_edit("configmaps", &old, Some(&new)).unwrap().contains("data.guards.yaml"));
        let mut service = installed(SERVICES);
        assert!(undone_edit(SERVICES, &service, None).is_some());
        service.set(&["metadata", "namespace"], json!("shop"));
        assert_eq!(undone_edit(SERVICES, &service, None), None);
    }

    #[test]
    fn the_built_in_flags_have_no_problems() {
        let deployment = Value::Object(installed(DEPLOYMENTS).0);
        let arguments = deployment.pointer("/spec/template/spec/containers/0/args").unwrap().as_array().unwrap();
        let found = flag_problems(&Snapshot::default(), arguments.iter().filter_map(Value::as_str));
        assert!(found.is_empty(), "{found:?}");
    }
}
