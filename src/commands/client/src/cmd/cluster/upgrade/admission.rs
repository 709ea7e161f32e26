//! The admission rules that change when controllers and nodes get their Kubernetes names, and leave
//! `system:masters`. Pure.
//!
//! CEL is not evaluated. A rule counts if it can tell the old user from the new one, and matches a write of theirs.

use std::collections::BTreeSet;

use barque_api::Object;
use barque_api::validation::Fields as _;
use serde_json::Value;

use super::facts::{Affected, Facts};

/// Each kind of policy with its kind of binding, and then the webhooks.
pub const INPUTS: &[&str] = &[
    "mutatingadmissionpolicies.admissionregistration.k8s.io",
    "mutatingadmissionpolicybindings.admissionregistration.k8s.io",
    "validatingadmissionpolicies.admissionregistration.k8s.io",
    "validatingadmissionpolicybindings.admissionregistration.k8s.io",
    "mutatingwebhookconfigurations.admissionregistration.k8s.io",
    "validatingwebhookconfigurations.admissionregistration.k8s.io",
];
const EXEMPT_USERS: &str = "admission.podSecurity.exemptUsernames";

/// The users and groups `system:NAME` that keep their meaning. Every other NAME may be a controller's.
const LASTING_NAMES: [&str; 14] = [
    "admin",
    "anonymous",
    "apiserver",
    "authenticated",
    "bootstrappers",
    "kube-controller-manager",
    "kube-proxy",
    "kube-scheduler",
    "monitoring",
    "node",
    "nodes",
    "serviceaccount",
    "serviceaccounts",
    "unauthenticated",
];

/// What controllers and nodes create or update, by API group. They delete objects of every kind.
const WRITTEN: [(&str, &[&str]); 14] = [
    (
        "",
        &[
            "bindings",
            "configmaps",
            "endpoints",
            "events",
            "namespaces",
            "nodes",
            "persistentvolumeclaims",
            "persistentvolumes",
            "pods",
            "secrets",
            "serviceaccounts",
            "services",
        ],
    ),
    ("apps", &["controllerrevisions", "daemonsets", "deployments", "replicasets", "statefulsets"]),
    ("batch", &["jobs"]),
    ("certificates.k8s.io", &["certificatesigningrequests"]),
    ("coordination.k8s.io", &["leases"]),
    ("discovery.k8s.io", &["endpointslices"]),
    ("events.k8s.io", &["events"]),
    ("gateway.networking.k8s.io", &["gatewayclasses"]),
    ("networking.k8s.io", &["ingressclasses", "ingresses", "ipaddresses", "servicecidrs"]),
    ("policy", &["poddisruptionbudgets"]),
    ("rbac.authorization.k8s.io", &["clusterrolebindings", "clusterroles", "rolebindings", "roles"]),
    ("resource.k8s.io", &["resourceclaims"]),
    ("storage.k8s.io", &["csinodes", "storageclasses", "volumeattachments"]),
    ("traefik.io", &["ingressroutes"]),
];
/// Subresources that only clients use.
const OF_CLIENTS: [&str; 7] = ["attach", "ephemeralcontainers", "exec", "log", "portforward", "proxy", "resize"];

/// `system:masters`, and the names that controllers had.
fn old_names(text: &str) -> BTreeSet<&str> {
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && !"-_./:".contains(c));
    // With a further colon, it is a service account or a node.
    let is_old = |name: &str| !name.is_empty() && !name.contains(':') && !LASTING_NAMES.contains(&name);
    words.filter(|word| word.strip_prefix("system:").is_some_and(is_old)).collect()
}

/// Whether one of a webhook's `rules`, or of a policy's `resourceRules`, matches a write of a controller or node.
fn matches_their_writes(rule: &Value) -> bool {
    let has = |list: &str, wanted: &str| rule.texts(list).any(|it| it == wanted || it == "*");
    let is_written = |pattern: &str| {
        let (resource, subresource) = pattern.split_once('/').unwrap_or((pattern, ""));
        let mut groups = WRITTEN.iter().filter(|(group, _)| has("apiGroups", group));
        match subresource {
            "" => groups.any(|(_, resources)| resource == "*" || resources.contains(&resource)),
            // An autoscaler scales custom resources too.
            "scale" | "*" => true,
            other => !OF_CLIENTS.contains(&other) && groups.next().is_some(),
        }
    };
    let deletes = has("operations", "DELETE") && rule.texts("resources").any(|it| !it.contains('/'));
    deletes || ((has("operations", "CREATE") || has("operations", "UPDATE")) && rule.texts("resources").any(is_written))
}

/// How a policy or a webhook tells the old users from the new ones, if it does.
fn distinction(spec: &Value) -> Option<String> {
    let text = spec.to_string();
    let names = Vec::from_iter(old_names(&text));
    if !names.is_empty() {
        Some(format!("names {}", names.join(", ")))
    } else if text.contains("authorizer.") {
        Some("asks the authorizer, which allows system:masters everything".to_owned())
    } else {
        let uses_parameters = spec.given("paramKind").is_some() && text.contains("userInfo");
        uses_parameters.then(|| "may compare the user with its parameters".to_owned())
    }
}

fn of_policy(policy: &Object, bindings: &[&Object]) -> Option<Affected> {
    let spec = policy.at("spec");
    let binds = |binding: &&&Object| {
        let rules = binding.at("spec").at("matchResources").list("resourceRules");
        binding.at("spec").text("policyName") == policy.name()
            && (rules.is_empty() || rules.iter().any(matches_their_writes))
    };
    let names: Vec<&str> = bindings.iter().filter(binds).map(|binding| binding.name()).collect();
    if names.is_empty() || !spec.at("matchConstraints").list("resourceRules").iter().any(matches_their_writes) {
        return None;
    }
    Some(Affected::object(policy, format!("{}; bound by {}", distinction(spec)?, names.join(", "))))
}

/// The bound policies, the webhooks and the Pod security exemptions that will treat controllers and nodes differently.
pub fn rules_for_old_names(facts: &Facts) -> Vec<Affected> {
    let mut found = Vec::new();
    let (policies, webhooks) = INPUTS.split_at(4);
    for [policies, bindings] in policies.as_chunks::<2>().0 {
        let bindings: Vec<_> = facts.list(bindings).collect();
        let bindings: Vec<&Object> = bindings.iter().map(|binding| &**binding).collect();
        found.extend(facts.list(policies).filter_map(|policy| of_policy(&policy, &bindings)));
    }
    for configuration in webhooks.iter().flat_map(|storage| facts.list(storage)) {
        for webhook in configuration.list("webhooks") {
            if webhook.list("rules").iter().any(matches_their_writes)
                && let Some(how) = distinction(webhook.at("matchConditions"))
            {
                found.push(Affected::object(&configuration, format!("{} {how}", webhook.text("name"))));
            }
        }
    }
    let mut exempt: BTreeSet<&str> = facts.old_masters.iter().flat_map(|it| old_names(it.get(EXEMPT_USERS))).collect();
    // A group is no user name, so it has never exempted anybody.
    exempt.remove("system:masters");
    found.extend(exempt.into_iter().map(|name| Affected::named(EXEMPT_USERS, format!("names {name}"))));
    found
}
