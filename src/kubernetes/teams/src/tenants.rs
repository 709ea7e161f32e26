//! Whether a cluster has tenants: anyone who is confined to some namespaces.
//!
//! An add-on that may write a resource in all namespaces gains little from being refused in one, but it acts on
//! objects that others write, and admission cannot see whose. So it is trusted only while there is nobody whom it
//! could lend its reach. That is a property of the whole cluster, because an add-on may write in another namespace
//! than the one that asked. In doubt, a subject is a tenant.

use barque_api::Object;
use barque_api::validation::Fields as _;
use barque_store::Snapshot;
use serde_json::Value;

use crate::stored::{LABEL, NAMESPACES, ROLE_BINDINGS};
use crate::{hosts, limits, rights};

const ROLES: &str = "roles.rbac.authorization.k8s.io";
const CLUSTER_ROLES: &str = "clusterroles.rbac.authorization.k8s.io";
/// With these, nobody can ask an add-on for anything.
const PASSIVE_VERBS: [&str; 4] = ["get", "list", "watch", rights::VERB];
/// What programs write for leader election and their own state. Most charts, and the default roles, grant some.
const BOOKKEEPING: [(&str, &[&str]); 3] = [
    ("", &["configmaps", "endpoints", "events", "secrets", "serviceaccounts/token"]),
    ("coordination.k8s.io", &["leases", "leasecandidates"]),
    ("events.k8s.io", &["events"]),
];

/// Whether a namespace is a team's or has host settings, or a RoleBinding lets someone write.
///
/// `is_add_on` tells whether the service account with a namespace and a name has cluster-wide rights anyway.
pub fn exist(snapshot: &Snapshot, is_add_on: impl Fn(&str, &str) -> bool) -> bool {
    snapshot.list(NAMESPACES, None).any(|namespace| is_assigned(namespace.object()))
        || snapshot.list(ROLE_BINDINGS, None).any(|binding| has_tenant(snapshot, binding.object(), &is_add_on))
}

fn is_assigned(namespace: &Object) -> bool {
    namespace.label(LABEL).is_some()
        || [hosts::ANNOTATION, limits::HOSTS.annotation].into_iter().any(|key| namespace.annotation(key).is_some())
}

fn has_tenant(snapshot: &Snapshot, binding: &Object, is_add_on: &impl Fn(&str, &str) -> bool) -> bool {
    let reference = binding.at("roleRef");
    let role = match reference.text("kind") {
        "Role" => snapshot.find(ROLES, binding.namespace(), reference.text("name")),
        _ => snapshot.find(CLUSTER_ROLES, "", reference.text("name")),
    };
    let Some(role) = role else { return false };
    let is_write = |rule: &&Value| rule.texts("verbs").any(|verb| !PASSIVE_VERBS.contains(&verb));
    let writes: Vec<&Value> = role.object().list("rules").iter().filter(is_write).collect();
    let exceeds_bookkeeping = !writes.iter().copied().all(is_bookkeeping);
    binding.list("subjects").iter().any(|subject| match (subject.text("kind"), subject.text("name")) {
        ("ServiceAccount", name) => {
            let namespace = Some(subject.text("namespace")).filter(|namespace| !namespace.is_empty());
            exceeds_bookkeeping && !is_add_on(namespace.unwrap_or(binding.namespace()), name)
        }
        ("User", name) if name.starts_with("system:") => exceeds_bookkeeping,
        _ => !writes.is_empty(),
    })
}

fn is_bookkeeping(rule: &Value) -> bool {
    // A rule often names several groups and resources, of which not all pairs exist.
    rule.texts("apiGroups").all(|group| BOOKKEEPING.iter().any(|(known, _)| *known == group))
        && rule.texts("resources").all(|resource| BOOKKEEPING.iter().any(|(_, known)| known.contains(&resource)))
}

#[cfg(test)]
mod tests {
    use barque_store::{Draft, Key, Op};
    use serde_json::json;

    use super::*;

    fn put(snapshot: &mut Snapshot, storage: &str, namespace: &str, mut value: Value) {
        (value["metadata"]["namespace"], value["metadata"]["name"]) = (json!(namespace), json!("x"));
        let object = Object::from_value(value).unwrap();
        snapshot.stage(&Op::Put(Key::new(storage, namespace, "x"), Draft::encode(&object)));
    }

    #[test]
    fn a_team_or_a_host_setting_is_a_tenant() {
        for (metadata, expected) in [
            (json!({}), false),
            (json!({"labels": {LABEL: "true"}}), true),
            (json!({"annotations": {hosts::ANNOTATION: ""}}), true),
            (json!({"annotations": {limits::HOSTS.annotation: "5"}}), true),
        ] {
            let mut snapshot = Snapshot::default();
            put(&mut snapshot, NAMESPACES, "", json!({"metadata": metadata}));
            assert_eq!(exist(&snapshot, |_, _| true), expected, "{metadata}");
        }
    }

    #[test]
    fn whoever_may_write_in_only_some_namespaces_is_a_tenant() {
        for (kind, name, verb, group, resource, expected) in [
            ("User", "ann", "create", "cert-manager.io", "certificates", true),
            ("User", "ann", "patch", "", "configmaps", true),
            ("User", "ann", "list", "*", "*", false),
            ("Group", "shop", "*", "*", "*", true),
            ("Group", "system:authenticated", "create", "networking.k8s.io", "ingresses", true),
            ("Group", "system:authenticated", "use", "barque.dev", "nfs", false),
            ("User", "system:kube-scheduler", "update", "coordination.k8s.io", "leases", false),
            ("User", "system:serviceaccount:shop:ci", "create", "apps", "deployments", true),
            ("ServiceAccount", "ci", "create", "cert-manager.io", "certificates", true),
            ("ServiceAccount", "ci", "impersonate", "", "serviceaccounts", true),
            ("ServiceAccount", "ci", "create", "", "*", true),
            ("ServiceAccount", "ci", "create", "*", "secrets", true),
            ("ServiceAccount", "webhook", "update", "", "secrets", false),
            ("ServiceAccount", "operator", "*", "*", "*", false),
        ] {
            for (role_kind, storage, namespace) in [("Role", ROLES, "shop"), ("ClusterRole", CLUSTER_ROLES, "")] {
                let mut snapshot = Snapshot::default();
                let rule = json!({"verbs": [verb], "apiGroups": [group], "resources": [resource]});
                put(&mut snapshot, storage, namespace, json!({"rules": [rule]}));
                let subjects = json!([{"kind": kind, "name": name}]);
                let binding = json!({"roleRef": {"kind": role_kind, "name": "x"}, "subjects": subjects});
                put(&mut snapshot, ROLE_BINDINGS, "shop", binding);
                let found = exist(&snapshot, |namespace, name| (namespace, name) == ("shop", "operator"));
                assert_eq!(found, expected, "{name} may {verb} {resource} by a {role_kind}");
            }
        }
    }
}
