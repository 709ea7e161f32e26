//! The roles and bindings that every cluster starts with. [`crate::reconcile_rbac`] writes them.

use std::sync::LazyLock;

use barque_api::Object;
use serde_json::{Value, json};

use super::rules::Rule;
use super::{CLUSTER_ROLE_BINDINGS, CLUSTER_ROLES, ROLE_BINDINGS, ROLES};

const DATA: &str = include_str!("../../../data/rbac.txt");
/// `false` in this annotation leaves an object alone.
pub(crate) const AUTO_UPDATE: &str = "rbac.authorization.kubernetes.io/autoupdate";
const GROUP: &str = "rbac.authorization.k8s.io";

/// One of them.
#[derive(Debug, Clone)]
pub struct DefaultObject {
    /// Storage name of its resource.
    pub resource: &'static str,
    /// The object as it is created.
    pub object: Object,
}

/// All of them, roles before the bindings that name them.
pub fn objects() -> &'static [DefaultObject] {
    static OBJECTS: LazyLock<Vec<DefaultObject>> = LazyLock::new(|| parse(DATA));
    &OBJECTS
}

/// The rules of a default ClusterRole.
#[must_use]
pub fn cluster_role_rules(name: &str) -> Vec<Rule> {
    let role = objects().iter().find(|default| default.resource == CLUSTER_ROLES && default.object.name() == name);
    role.map(|role| Rule::of_role(&role.object)).unwrap_or_default()
}

fn parse(data: &str) -> Vec<DefaultObject> {
    let mut objects: Vec<DefaultObject> = Vec::new();
    for line in data.lines().filter(|line| !line.starts_with('#')) {
        let words: Vec<&str> = line.split_whitespace().collect();
        match words.as_slice() {
            ["role", name, rest @ ..] => objects.push(role(name, rest)),
            ["bind", name, rest @ ..] => objects.push(binding(name, rest)),
            [verbs, rest @ ..] if line.starts_with(' ') => {
                let Some(Value::Array(rules)) = objects.last_mut().and_then(|role| role.object.0.get_mut("rules"))
                else {
                    continue;
                };
                rules.push(rule(verbs, rest));
            }
            _ => {}
        }
    }
    objects
}

/// Splits the namespace off, if there is one.
fn namespace<'a, 'b>(words: &'b [&'a str]) -> (&'a str, &'b [&'a str]) {
    match words {
        [first, rest @ ..] if first.ends_with('/') => (first.trim_end_matches('/'), rest),
        all => ("", all),
    }
}

fn metadata(name: &str, namespace: &str) -> Value {
    let mut metadata = json!({
        "name": name,
        "labels": {"kubernetes.io/bootstrapping": "rbac-defaults"},
        "annotations": {AUTO_UPDATE: "true"},
    });
    if !namespace.is_empty() {
        metadata["namespace"] = json!(namespace);
    }
    metadata
}

fn object(resource: &'static str, kind: &str, metadata: Value) -> DefaultObject {
    let mut object = Object::default();
    object.set(&["apiVersion"], json!(format!("{GROUP}/v1")));
    object.set(&["kind"], json!(kind));
    object.set(&["metadata"], metadata);
    DefaultObject { resource, object }
}

fn role(name: &str, words: &[&str]) -> DefaultObject {
    let (namespace, words) = namespace(words);
    let mut metadata = metadata(name, namespace);
    let mut selectors = Vec::new();
    for word in words {
        if let Some(label) = word.strip_prefix('+') {
            metadata["labels"][format!("{GROUP}/{label}")] = json!("true");
        } else if let Some(label) = word.strip_prefix('<') {
            selectors.push(json!({"matchLabels": {(format!("{GROUP}/{label}")): "true"}}));
        }
    }
    let (resource, kind) = if namespace.is_empty() { (CLUSTER_ROLES, "ClusterRole") } else { (ROLES, "Role") };
    let mut default = object(resource, kind, metadata);
    if selectors.is_empty() {
        default.object.set(&["rules"], json!([]));
    } else {
        default.object.set(&["aggregationRule"], json!({"clusterRoleSelectors": selectors}));
        // The aggregation controller fills it.
        default.object.set(&["rules"], Value::Null);
    }
    default
}

fn rule(verbs: &str, words: &[&str]) -> Value {
    fn list(text: &str) -> Vec<&str> {
        text.split(',').map(|item| if item == "core" { "" } else { item }).collect()
    }
    match words {
        ["url", paths] => json!({"verbs": list(verbs), "nonResourceURLs": list(paths)}),
        [groups, resources, names @ ..] => {
            let mut rule = json!({"verbs": list(verbs), "apiGroups": list(groups), "resources": list(resources)});
            if let [names] = names {
                rule["resourceNames"] = json!(list(names));
            }
            rule
        }
        _ => json!({"verbs": list(verbs)}),
    }
}

fn binding(name: &str, words: &[&str]) -> DefaultObject {
    let (namespace, words) = namespace(words);
    let (resource, kind) = if namespace.is_empty() {
        (CLUSTER_ROLE_BINDINGS, "ClusterRoleBinding")
    } else {
        (ROLE_BINDINGS, "RoleBinding")
    };
    let mut default = object(resource, kind, metadata(name, namespace));
    let mut subjects = Vec::new();
    for (index, word) in words.iter().enumerate() {
        let parts: Vec<&str> = word.splitn(3, '/').collect();
        match parts.as_slice() {
            [kind, role] if index == 0 => {
                default.object.set(&["roleRef"], json!({"apiGroup": GROUP, "kind": kind, "name": role}));
            }
            ["ServiceAccount", namespace, name] => {
                subjects.push(json!({"kind": "ServiceAccount", "name": name, "namespace": namespace}));
            }
            [kind, name] => subjects.push(json!({"apiGroup": GROUP, "kind": kind, "name": name})),
            _ => {}
        }
    }
    if !subjects.is_empty() {
        default.object.set(&["subjects"], Value::Array(subjects));
    }
    default
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The data file against upstream's files, read as the YAML they are.
    #[test]
    fn the_defaults_are_upstreams() {
        let Ok(upstream) = std::env::var("BARQUE_UPSTREAM") else {
            barque_prerequisites::not_run(
                "needs Kubernetes' files in BARQUE_UPSTREAM (see docs/internals/conformance.md)",
            );
            return;
        };
        // In upstream's files of a distribution, not of upstream itself.
        let foreign = ["openshift", "service-ca-cert-publisher"];
        let mut expected = std::collections::BTreeMap::new();
        for file in [
            "cluster-roles",
            "controller-roles",
            "namespace-roles",
            "cluster-role-bindings",
            "controller-role-bindings",
            "namespace-role-bindings",
        ] {
            let text = std::fs::read_to_string(format!("{upstream}/rbac/{file}.yaml")).expect("a file");
            let list = barque_api::yaml::decode_yaml(text.as_bytes(), Default::default()).expect("YAML").value;
            for item in list["items"].as_array().expect("items") {
                let object = Object::from_value(item.clone()).expect("an object");
                if foreign.iter().any(|word| object.name().contains(word)) {
                    continue;
                }
                expected.insert(
                    (object.kind().to_owned(), object.namespace().to_owned(), object.name().to_owned()),
                    item.clone(),
                );
            }
        }
        let ours: std::collections::BTreeMap<_, _> = objects()
            .iter()
            .map(|default| {
                let o = &default.object;
                let key = (o.kind().to_owned(), o.namespace().to_owned(), o.name().to_owned());
                (key, Value::Object(o.0.clone()))
            })
            .collect();
        assert_eq!(ours.keys().collect::<Vec<_>>(), expected.keys().collect::<Vec<_>>());
        for (key, object) in &ours {
            assert_eq!(*object, expected[key], "{key:?}");
        }
    }
}
