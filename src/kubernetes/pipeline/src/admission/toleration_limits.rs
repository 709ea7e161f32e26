//! `PodTolerationRestriction`: what Pods of a namespace tolerate by default,
//! and at most.
//!
//! Source: `plugin/pkg/admission/podtolerationrestriction`,
//! `pkg/util/tolerations`.

use barque_api::kinds::resources::qos_class;
use barque_api::validation::Fields as _;
use barque_api::{Object, StatusError};
use serde_json::{Value, json};

use super::{PODS, is_written, tolerations};
use crate::request::{Admission, AdmissionRequest, Admitted, Operation};

/// Annotation of namespaces: tolerations that Pods get.
const DEFAULTS: &str = "scheduler.alpha.kubernetes.io/defaultTolerations";
/// Annotation of namespaces: tolerations that Pods may have.
const ALLOWED: &str = "scheduler.alpha.kubernetes.io/tolerationsWhitelist";

/// What holds in namespaces that say nothing themselves.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct TolerationLimits {
    /// Tolerations that Pods get.
    pub default: Vec<Value>,
    /// Tolerations that Pods may have; empty for any.
    pub allowed: Vec<Value>,
}

/// See the module's documentation.
pub(super) struct PodTolerationRestriction(TolerationLimits);

impl PodTolerationRestriction {
    pub(super) fn new(limits: TolerationLimits) -> Self {
        Self(limits)
    }
}

/// The tolerations in an annotation of the request's namespace; `None` if it
/// has none.
fn annotated(request: &AdmissionRequest<'_>, annotation: &str) -> Result<Option<Vec<Value>>, StatusError> {
    let name = &request.target.namespace;
    let namespace = request.snapshot.find("namespaces", "", name);
    let namespace = namespace.ok_or_else(|| StatusError::not_found("", "namespaces", name))?;
    match namespace.object().annotation(annotation) {
        None => Ok(None),
        Some("") => Ok(Some(Vec::new())),
        Some(text) => barque_api::json::from_untrusted(text.as_bytes())
            .map(Some)
            .map_err(|error| StatusError::internal(format!("annotation {annotation} of namespace {name}: {error}"))),
    }
}

fn operator(toleration: &Value) -> &str {
    match toleration.text("operator") {
        "" => "Equal",
        other => other,
    }
}

/// Whether one toleration tolerates whatever another one does.
fn covers(wide: &Value, narrow: &Value) -> bool {
    if wide == narrow {
        return true;
    }
    let any_key = wide.text("key").is_empty() && operator(wide) == "Exists";
    if wide.text("key") != narrow.text("key") && !any_key {
        return false;
    }
    if wide.text("effect") != narrow.text("effect") && !wide.text("effect").is_empty() {
        return false;
    }
    if wide.text("effect") == "NoExecute"
        && let Some(most) = wide.int("tolerationSeconds")
        && narrow.int("tolerationSeconds").is_none_or(|seconds| seconds > most)
    {
        return false;
    }
    match operator(wide) {
        "Exists" => true,
        "Equal" => operator(narrow) == "Equal" && narrow.text("value") == wide.text("value"),
        _ => false,
    }
}

/// Both lists in one, without what others cover.
pub(super) fn merge(first: Vec<Value>, second: Vec<Value>) -> Vec<Value> {
    let all = [first, second].concat();
    let mut merged: Vec<Value> = Vec::new();
    for (index, one) in all.iter().enumerate() {
        let covered = merged.iter().any(|other| covers(other, one))
            || all[index + 1..].iter().any(|other| other != one && covers(other, one));
        if !covered {
            merged.push(one.clone());
        }
    }
    merged
}

impl Admission for PodTolerationRestriction {
    fn name(&self) -> &'static str {
        "PodTolerationRestriction"
    }

    fn handles(&self, request: &AdmissionRequest<'_>) -> bool {
        is_written(request, PODS)
    }

    fn mutate(&self, request: &AdmissionRequest<'_>, object: &mut Object) -> Result<(), StatusError> {
        let Some(own) = tolerations::tolerations(object) else { return Ok(()) };
        let mut list = own.clone();
        if request.operation == Operation::Create {
            let default = annotated(request, DEFAULTS)?.unwrap_or_else(|| self.0.default.clone());
            list = merge(default, list);
        }
        if qos_class(object.at("spec")) != "BestEffort" {
            let pressure =
                json!({"key": "node.kubernetes.io/memory-pressure", "operator": "Exists", "effect": "NoSchedule"});
            list = merge(list, vec![pressure]);
        }
        if list != own {
            object.set(&["spec", "tolerations"], Value::Array(list));
        }
        self.validate(request, object).map(drop)
    }

    fn validate(&self, request: &AdmissionRequest<'_>, object: &Object) -> Result<Admitted, StatusError> {
        let (allowed, scope) = match annotated(request, ALLOWED)? {
            Some(allowed) => (allowed, "namespace"),
            None => (self.0.allowed.clone(), "cluster"),
        };
        let list = tolerations::tolerations(object).unwrap_or_default();
        if allowed.is_empty() || list.iter().all(|one| allowed.iter().any(|wide| covers(wide, one))) {
            return Ok(Admitted::default());
        }
        let why = format!(
            "pod tolerations (possibly merged with {scope} default tolerations) conflict with its {scope} tolerations \
             whitelist"
        );
        Err(super::forbidden(request, object, why))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wide_tolerations_cover_narrow_ones() {
        let exists = |key: &str| json!({"key": key, "operator": "Exists"});
        let equal = |key: &str, value: &str| json!({"key": key, "operator": "Equal", "value": value});
        let leaves = |seconds: i64| json!({"key": "a", "effect": "NoExecute", "operator": "Exists", "tolerationSeconds": seconds});
        assert!(covers(&exists(""), &equal("a", "b")));
        assert!(covers(&exists("a"), &equal("a", "b")));
        assert!(!covers(&exists("a"), &exists("b")));
        assert!(!covers(&equal("a", "b"), &exists("a")));
        assert!(covers(&json!({"key": "a", "value": "b"}), &equal("a", "b")), "equal unless said otherwise");
        assert!(covers(&exists("a"), &leaves(5)));
        assert!(!covers(&leaves(5), &exists("a")), "another effect");
        assert!(covers(&leaves(5), &leaves(4)));
        assert!(!covers(&leaves(5), &leaves(6)));
        let merged = merge(vec![exists("a"), exists("b")], vec![equal("a", "x"), exists("b"), exists("c")]);
        assert_eq!(merged, [exists("a"), exists("b"), exists("c")]);
    }
}
