//! Rules for Namespaces, Nodes, Leases and PriorityClasses.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::{Fields, Path, Report, metadata, rules};
use crate::names;
use crate::object::Object;
use crate::status::FieldError;

/// Most bytes of the reason of a condition.
const REASON_BYTES: usize = 1024;
/// Most bytes of the message of a condition.
const MESSAGE_BYTES: usize = 32 * 1024;
/// Greatest priority that a user may define.
const MAX_USER_PRIORITY: i64 = 1_000_000_000;
const SYSTEM_CLASSES: &[(&str, i64)] =
    &[("system-node-critical", 2_000_001_000), ("system-cluster-critical", 2_000_000_000)];

/// What schedulers read of a Node before there were fields for it.
const TAINTS: &str = "scheduler.alpha.kubernetes.io/taints";
const AVOIDED_PODS: &str = "scheduler.alpha.kubernetes.io/preferAvoidPods";

/// Rules for `spec.finalizers` of a Namespace.
pub(crate) fn validate_namespace(namespace: &Object) -> Vec<FieldError> {
    let mut report = Report::default();
    let path = Path::root("spec");
    let path = path.child("finalizers");
    for name in namespace.at("spec").texts("finalizers") {
        report.all_invalid(&path, name, names::qualified_name(name));
        if !metadata::is_standard_finalizer(name) {
            report.invalid(&path, name, "name is neither a standard finalizer name nor is it fully qualified");
        }
    }
    report.errors
}

/// The same rules at the door to the finalizers, which names their places.
pub(crate) fn validate_finalize(new: &Object, _: &Object) -> Vec<FieldError> {
    let names = new.at("spec").list("finalizers");
    let mut errors = Vec::new();
    for (index, name) in names.iter().enumerate() {
        let mut alone = Object::default();
        alone.set(&["spec", "finalizers"], std::iter::once(name.clone()).collect());
        let placed = |error: FieldError| FieldError { field: format!("spec.finalizers[{index}]"), ..error };
        errors.extend(validate_namespace(&alone).into_iter().map(placed));
    }
    errors
}

/// Rules for a changed phase of a Namespace.
pub(crate) fn validate_namespace_status(new: &Object, _: &Object) -> Vec<FieldError> {
    let mut report = Report::default();
    let path = Path::root("status");
    let path = path.child("Phase");
    let phase = new.at("status").text("phase");
    if !new.is_terminating() && phase != "Active" {
        report.invalid(&path, phase, "may only be 'Active' if `deletionTimestamp` is empty");
    } else if new.is_terminating() && phase != "Terminating" {
        report.invalid(&path, phase, "may only be 'Terminating' if `deletionTimestamp` is not empty");
    }
    report.errors
}

fn node_resources(report: &mut Report, node: &Object) {
    let path = Path::root("status");
    for field in ["capacity", "allocatable"] {
        for (name, amount) in node.at("status").entries(field) {
            rules::resource_amount(report, name, amount, &path.child(field).child(name));
        }
    }
}

fn node_annotations(report: &mut Report, node: &Object) {
    let path = Path::root("metadata");
    let path = path.child("annotations");
    let read = |key: &str| {
        node.annotation(key)
            .filter(|text| !text.is_empty())
            .map(str::as_bytes)
            .map(crate::json::from_untrusted::<Value>)
    };
    match read(TAINTS) {
        None => {}
        Some(Ok(taints)) => super::pod::taints(report, &json!({"taints": taints}), &path.child(TAINTS)),
        Some(Err(error)) => report.invalid(&path, TAINTS, &error.to_string()),
    }
    match read(AVOIDED_PODS) {
        None => {}
        Some(Ok(avoided)) => {
            let path = path.child(AVOIDED_PODS);
            for (at, entry) in avoided.list("preferAvoidPods").iter().enumerate() {
                let path = path.index(at);
                let path = path.child("PodSignature");
                match entry.at("podSignature").given("podController") {
                    None => report.required(&path, ""),
                    Some(owner) if owner.flag("controller") => {}
                    Some(_) => {
                        let path = path.child("PodController");
                        report.invalid(&path.child("Controller"), false, "must point to a controller");
                    }
                }
            }
        }
        Some(Err(error)) => report.invalid(&path.child("AvoidPods"), AVOIDED_PODS, &error.to_string()),
    }
}

/// Rules for a Node, new or changed.
pub(crate) fn validate_node(node: &Object) -> Vec<FieldError> {
    let mut report = Report::default();
    node_annotations(&mut report, node);
    let spec = node.at("spec");
    super::pod::taints(&mut report, spec, &Path::root("metadata").child("taints"));
    node_resources(&mut report, node);
    let path = Path::root("spec");
    let path = path.child("podCIDRs");
    let networks = spec.list("podCIDRs");
    for (at, network) in spec.texts("podCIDRs").enumerate() {
        report.all_invalid(&path.index(at), network, names::strict_cidr(network));
    }
    if networks.len() > 1 && !rules::one_of_each_family(spec.texts("podCIDRs")) {
        report.invalid(&path, spec.at("podCIDRs").clone(), "may specify no more than one CIDR for each IP family");
    }
    report.errors
}

/// Rules for a changed Node, on top of [`validate_node`].
pub(crate) fn validate_node_update(new: &Object, old: &Object) -> Vec<FieldError> {
    let mut report = Report::default();
    let (new, old) = (new.at("spec"), old.at("spec"));
    let path = Path::root("spec");
    if !old.list("podCIDRs").is_empty() && old.at("podCIDRs") != new.at("podCIDRs") {
        let text = "node updates may not change podCIDR except from \"\" to valid";
        report.forbidden(&path.child("podCIDRs"), text);
    }
    if !old.text("providerID").is_empty() && old.text("providerID") != new.text("providerID") {
        let text = "node updates may not change providerID except from \"\" to valid";
        report.forbidden(&path.child("providerID"), text);
    }
    if new.text("externalID") != old.text("externalID") {
        report.forbidden(&path.child("externalID"), "may not be updated");
    }
    report.errors
}

/// Rules for a changed status of a Node.
pub(crate) fn validate_node_status(new: &Object, _: &Object) -> Vec<FieldError> {
    let mut report = Report::default();
    node_resources(&mut report, new);
    let path = Path::root("status");
    let path = path.child("addresses");
    let addresses = new.at("status").list("addresses");
    for (at, address) in addresses.iter().enumerate() {
        if addresses[..at].contains(address) {
            report.duplicate(&path.index(at), address.clone());
        }
    }
    report.errors
}

/// Rules for a Lease.
pub(crate) fn validate_lease(lease: &Object) -> Vec<FieldError> {
    let mut report = Report::default();
    let spec = lease.at("spec");
    let path = Path::root("spec");
    if let Some(seconds) = spec.int("leaseDurationSeconds").filter(|s| *s <= 0) {
        report.invalid(&path.child("leaseDurationSeconds"), seconds, "must be greater than 0");
    }
    report.non_negative(&path.child("leaseTransitions"), spec.int("leaseTransitions"));
    let strategy = spec.text("strategy");
    if spec.given("strategy").is_some() {
        // Upstream names the field twice.
        let path = path.child("strategy");
        let path = path.child("strategy");
        let known = ["OldestEmulationVersion"];
        if strategy.contains('/') {
            report.all_invalid(&path, strategy, names::qualified_name(strategy));
        } else if !known.contains(&strategy) {
            report.not_supported(&path, strategy, &known);
        }
    }
    if strategy.is_empty() && !spec.text("preferredHolder").is_empty() {
        report.forbidden(&path.child("preferredHolder"), "may only be specified if `strategy` is defined");
    }
    report.errors
}

/// Rules for a PriorityClass, new or changed.
pub(crate) fn validate_priority_class(class: &Object) -> Vec<FieldError> {
    let mut report = Report::default();
    let value = class.int("value").unwrap_or_default();
    let name = class.name();
    if name.starts_with("system-") {
        let path = Path::root("metadata");
        let text = "priority class names with 'system-' prefix are reserved for system use only. error: ";
        match SYSTEM_CLASSES.iter().find(|(system, _)| *system == name) {
            None => {
                report.forbidden(&path.child("name"), &format!("{text}{name} is not a known system priority class"));
            }
            Some((_, known)) if *known != value => {
                report.forbidden(&path.child("name"), &format!("{text}value of {name} PriorityClass must be {known}"));
            }
            Some(_) if class.flag("globalDefault") => {
                report.forbidden(
                    &path.child("name"),
                    &format!("{text}globalDefault of {name} PriorityClass must be false"),
                );
            }
            Some(_) => {}
        }
    } else if value > MAX_USER_PRIORITY {
        let text = format!("maximum allowed value of a user defined priority is {MAX_USER_PRIORITY}");
        report.forbidden(&Path::root("value"), &text);
    }
    if class.given("preemptionPolicy").is_some() {
        report.one_of(
            &Path::root("preemptionPolicy"),
            class.text(&["preemptionPolicy"]),
            &["PreemptLowerPriority", "Never"],
        );
    }
    report.errors
}

/// Rules for a changed PriorityClass, on top of [`validate_priority_class`].
pub(crate) fn validate_priority_class_update(new: &Object, old: &Object) -> Vec<FieldError> {
    let mut report = Report::default();
    if new.int("value").unwrap_or_default() != old.int("value").unwrap_or_default() {
        report.forbidden(&Path::root("value"), "may not be changed in an update.");
    }
    report.immutable(&Path::root("preemptionPolicy"), new.at("preemptionPolicy"), old.at("preemptionPolicy"));
    report.errors
}

/// Rules for a list of `metav1.Condition`.
pub(crate) fn conditions(report: &mut Report, status: &Value, path: &Path) {
    let mut seen = BTreeSet::new();
    for (at, condition) in status.list("conditions").iter().enumerate() {
        let path = path.index(at);
        let kind = condition.text("type");
        if !seen.insert(kind) {
            report.duplicate(&path.child("type"), kind);
        }
        report.all_invalid(&path.child("type"), kind, names::qualified_name(kind));
        if !matches!(condition.text("status"), "True" | "False" | "Unknown") {
            report.not_supported(&path.child("status"), condition.text("status"), &["False", "True", "Unknown"]);
        }
        if let Some(generation) = condition.int("observedGeneration").filter(|generation| *generation < 0) {
            report.invalid(&path.child("observedGeneration"), generation, "must be greater than or equal to zero");
        }
        for field in ["lastTransitionTime", "reason"] {
            if condition.text(field).is_empty() {
                report.required(&path.child(field), "");
            }
        }
        let reason = condition.text("reason");
        if !reason.is_empty() {
            report.all_invalid(&path.child("reason"), reason, names::condition_reason(reason));
        }
        for (field, most) in [("reason", REASON_BYTES), ("message", MESSAGE_BYTES)] {
            if condition.text(field).len() > most {
                report.too_long(&path.child(field), most);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{object, texts};

    #[test]
    fn reasons_of_conditions_are_words() {
        for (reason, problems) in [("A", 0), ("a_1,B:c_", 0), ("", 1), ("1a", 1), ("a,", 1), ("a b", 1)] {
            let condition = json!({"type": "A", "status": "True", "lastTransitionTime": "t", "reason": reason});
            let mut report = Report::default();
            conditions(&mut report, &json!({"conditions": [condition]}), &Path::root("conditions"));
            assert_eq!(report.errors.len(), problems, "{reason}");
        }
    }

    #[test]
    fn annotations_of_nodes() {
        let entry = |signature: Value| json!({"preferAvoidPods": [{"podSignature": signature}]}).to_string();
        let owner =
            |controller: bool| entry(json!({"podController": {"kind": "ReplicaSet", "controller": controller}}));
        for (key, text, expected) in [
            (AVOIDED_PODS, owner(true), None),
            (
                AVOIDED_PODS,
                owner(false),
                Some("[0].PodSignature.PodController.Controller: Invalid value: false: must point to a controller"),
            ),
            (AVOIDED_PODS, entry(json!({})), Some("[0].PodSignature: Required value")),
            (TAINTS, json!([{"key": "a", "effect": "NoSchedule"}]).to_string(), None),
            (TAINTS, json!([{"key": "", "effect": "NoSchedule"}]).to_string(), Some("[0].key: ")),
        ] {
            let found = texts(validate_node(&object(json!({"metadata": {"annotations": {key: text}}}))));
            match expected {
                None => assert_eq!(found, Vec::<String>::new()),
                Some(rest) => assert!(found[0].starts_with(&format!("metadata.annotations.{key}{rest}")), "{found:?}"),
            }
        }
        let broken = object(json!({"metadata": {"annotations": {AVOIDED_PODS: "{"}}}));
        assert!(texts(validate_node(&broken))[0].starts_with("metadata.annotations.AvoidPods: Invalid value: "));
    }
}
