//! Rules for PodGroups and Workloads.
//!
//! Source: `pkg/apis/scheduling/validation`, and the markers of the types.

use serde_json::Value;

use super::report::{Fields as _, Path, Report};
use crate::names;
use crate::object::Object;
use crate::status::FieldError;

/// Templates of one Workload.
const MAX_TEMPLATES: usize = 8;

fn policy(report: &mut Report, spec: &Value, path: &Path) {
    let (policy, path) = (spec.at("schedulingPolicy"), path.child("schedulingPolicy"));
    let chosen: Vec<&str> = ["basic", "gang"].into_iter().filter(|member| policy.given(member).is_some()).collect();
    match chosen.as_slice() {
        [] => report.invalid(&path, "", "must specify one of: `basic`, `gang`"),
        [_] => {}
        _ => {
            report.invalid(&path, format!("{{{}}}", chosen.join(", ")), "must specify exactly one of: `basic`, `gang`");
        }
    }
    if let Some(gang) = policy.given("gang") {
        let count = gang.int("minCount").unwrap_or_default();
        if count < 1 {
            report.invalid(&path.child("gang").child("minCount"), count, "must be greater than or equal to 1");
        }
    }
}

fn constraints(report: &mut Report, spec: &Value, path: &Path) {
    let path = path.child("schedulingConstraints");
    let path = path.child("topology");
    let topology = spec.at("schedulingConstraints").list("topology");
    if topology.len() > 1 {
        report.too_many(&path, topology.len(), 1);
    }
    for (at, constraint) in topology.iter().enumerate() {
        report.named(&path.index(at).child("key"), constraint.text("key"), names::qualified_name);
    }
}

/// Rules for a PodGroup.
pub(crate) fn validate_group(group: &Object) -> Vec<FieldError> {
    let mut report = Report::default();
    let (spec, path) = (group.at("spec"), Path::root("spec"));
    policy(&mut report, spec, &path);
    constraints(&mut report, spec, &path);
    if let Some(reference) = spec.given("podGroupTemplateRef") {
        let path = path.child("podGroupTemplateRef");
        match reference.given("workload") {
            None => report.invalid(&path, "", "must specify one of: `workload`"),
            Some(workload) => {
                let path = path.child("workload");
                report.named(&path.child("workloadName"), workload.text("workloadName"), names::dns_subdomain);
                let template = workload.text("podGroupTemplateName");
                report.named(&path.child("podGroupTemplateName"), template, names::dns_label);
            }
        }
    }
    report.errors
}

/// Rules for a changed PodGroup: its spec stays.
pub(crate) fn validate_group_update(new: &Object, old: &Object) -> Vec<FieldError> {
    let mut report = Report::default();
    let path = Path::root("spec");
    for field in ["podGroupTemplateRef", "schedulingPolicy", "schedulingConstraints"] {
        report.immutable(&path.child(field), new.at("spec").at(field), old.at("spec").at(field));
    }
    report.errors
}

/// Rules for the status of a PodGroup.
pub(crate) fn validate_group_status(new: &Object, _: &Object) -> Vec<FieldError> {
    let mut report = Report::default();
    super::cluster::conditions(&mut report, new.at("status"), &Path::root("status").child("conditions"));
    report.errors
}

/// Rules for a Workload.
pub(crate) fn validate_workload(workload: &Object) -> Vec<FieldError> {
    let mut report = Report::default();
    let (spec, path) = (workload.at("spec"), Path::root("spec"));
    if let Some(controller) = spec.given("controllerRef") {
        let path = path.child("controllerRef");
        let group = controller.text("apiGroup");
        if !group.is_empty() {
            report.all_invalid(&path.child("apiGroup"), group, names::dns_subdomain(group));
        }
        for field in ["kind", "name"] {
            report.named(&path.child(field), controller.text(field), names::path_segment);
        }
    }
    let (templates, path) = (spec.list("podGroupTemplates"), path.child("podGroupTemplates"));
    if templates.is_empty() {
        report.required(&path, "must have at least one item");
    }
    if templates.len() > MAX_TEMPLATES {
        report.too_many(&path, templates.len(), MAX_TEMPLATES);
    }
    for (at, template) in templates.iter().enumerate() {
        let path = path.index(at);
        let name = template.text("name");
        report.named(&path.child("name"), name, names::dns_label);
        if templates[..at].iter().any(|other| other.text("name") == name) {
            report.duplicate(&path.child("name"), name);
        }
        policy(&mut report, template, &path);
        constraints(&mut report, template, &path);
    }
    report.errors
}

/// Rules for a changed Workload: its spec stays.
pub(crate) fn validate_workload_update(new: &Object, old: &Object) -> Vec<FieldError> {
    let mut report = Report::default();
    for field in ["controllerRef", "podGroupTemplates"] {
        report.immutable(&Path::root("spec").child(field), new.at("spec").at(field), old.at("spec").at(field));
    }
    report.errors
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn fields(errors: Vec<FieldError>) -> Vec<String> {
        errors.into_iter().map(|error| error.field).collect()
    }

    fn object(spec: Value) -> Object {
        Object::from_value(json!({"metadata": {"name": "a"}, "spec": spec})).unwrap()
    }

    #[test]
    fn groups() {
        let group = |policy: Value| object(json!({"schedulingPolicy": policy}));
        assert!(validate_group(&group(json!({"basic": {}}))).is_empty());
        assert!(validate_group(&group(json!({"gang": {"minCount": 2}}))).is_empty());
        assert_eq!(fields(validate_group(&group(json!({})))), ["spec.schedulingPolicy"]);
        let both = json!({"basic": {}, "gang": {"minCount": 0}});
        assert_eq!(
            fields(validate_group(&group(both))),
            ["spec.schedulingPolicy", "spec.schedulingPolicy.gang.minCount"]
        );
        let (two, three) = (group(json!({"gang": {"minCount": 2}})), group(json!({"gang": {"minCount": 3}})));
        assert_eq!(fields(validate_group_update(&three, &two)), ["spec.schedulingPolicy"]);
        let keys = json!({"schedulingPolicy": {"basic": {}}, "schedulingConstraints": {"topology": [{"key": "a b"}]}});
        assert_eq!(fields(validate_group(&object(keys))), ["spec.schedulingConstraints.topology[0].key"]);
    }

    #[test]
    fn workloads() {
        let template = |name: &str| json!({"name": name, "schedulingPolicy": {"basic": {}}});
        let workload = |templates: Value| object(json!({"podGroupTemplates": templates}));
        assert!(validate_workload(&workload(json!([template("a"), template("b")]))).is_empty());
        assert_eq!(fields(validate_workload(&workload(json!([])))), ["spec.podGroupTemplates"]);
        let twice = workload(json!([template("a"), template("a")]));
        assert_eq!(fields(validate_workload(&twice)), ["spec.podGroupTemplates[1].name"]);
        let controller = json!({"apiGroup": "A b", "kind": "Job", "name": "a"});
        let owned = object(json!({"controllerRef": controller, "podGroupTemplates": [template("a")]}));
        assert_eq!(fields(validate_workload(&owned)), ["spec.controllerRef.apiGroup"]);
    }
}
