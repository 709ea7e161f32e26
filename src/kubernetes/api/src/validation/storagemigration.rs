//! Rules for StorageVersionMigrations.
//!
//! Source: `pkg/apis/storagemigration/validation`.

use super::report::IMMUTABLE;
use super::{Fields, Path, Report, cluster};
use crate::names;
use crate::object::Object;
use crate::status::FieldError;

/// Rules for a StorageVersionMigration.
pub(crate) fn validate_migration(migration: &Object) -> Vec<FieldError> {
    let mut report = Report::default();
    let path = Path::root("spec");
    let path = path.child("resource");
    let target = migration.at("spec").at("resource");
    let (group, resource) = (target.text("group"), target.text("resource"));
    if resource.is_empty() {
        report.required(&path.child("resource"), "resource is required to be set");
    } else {
        report.all_invalid(&path.child("resource"), resource, names::dns_1035_label(resource));
    }
    if !group.is_empty() {
        report.all_invalid(&path.child("group"), group, names::dns_subdomain(group));
    }
    report.errors
}

/// Rules for a changed StorageVersionMigration.
pub(crate) fn validate_migration_update(new: &Object, old: &Object) -> Vec<FieldError> {
    let mut report = Report::default();
    report.immutable(&Path::root("spec"), new.at("spec"), old.at("spec"));
    report.errors
}

fn has(migration: &Object, kind: &str) -> bool {
    migration.has_condition(kind, "True")
}

/// Rules for the status of a StorageVersionMigration.
pub(crate) fn validate_migration_status(new: &Object, old: &Object) -> Vec<FieldError> {
    let mut report = Report::default();
    let path = Path::root("status");
    let version = |migration: &Object| migration.at("status").text("resourceVersion").to_owned();
    let (before, after) = (version(old), version(new));
    let at = path.child("resourceVersion");
    if !after.is_empty() && after.parse::<u64>().is_err() {
        report.invalid(&at, after.as_str(), &format!("resource version is not well formed: {after}"));
    }
    if !before.is_empty() && before != after {
        report.invalid(&at, after.as_str(), IMMUTABLE);
    }
    let at = path.child("conditions");
    cluster::conditions(&mut report, new.at("status"), &at);
    for (is_wrong, text) in [
        (
            has(new, "Succeeded") && has(new, "Failed"),
            "Both success and failed conditions cannot be true at the same time",
        ),
        (
            has(new, "Succeeded") && has(new, "Running"),
            "Running condition cannot be true when success condition is true",
        ),
        (has(new, "Failed") && has(new, "Running"), "Running condition cannot be true when failed condition is true"),
        (has(old, "Succeeded") && !has(new, "Succeeded"), "Success condition cannot be set to false once it is true"),
        (has(old, "Failed") && !has(new, "Failed"), "Failed condition cannot be set to false once it is true"),
    ] {
        if is_wrong {
            report.invalid_at(&at, text);
        }
    }
    report.errors
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::testing::object;

    fn fields(errors: &[FieldError]) -> Vec<&str> {
        errors.iter().map(|error| error.field.as_str()).collect()
    }

    #[test]
    fn a_migration_names_a_resource() {
        for (target, expected) in [
            (json!({"group": "apps", "resource": "deployments"}), vec![]),
            (json!({"resource": "pods"}), vec![]),
            (json!({"group": "apps"}), vec!["spec.resource.resource"]),
            (json!({"group": "A_B", "resource": "1x"}), vec!["spec.resource.resource", "spec.resource.group"]),
        ] {
            let migration = object(json!({"spec": {"resource": target}}));
            assert_eq!(fields(&validate_migration(&migration)), expected, "{target}");
            let other = object(json!({"spec": {"resource": {"resource": "other"}}}));
            assert_eq!(fields(&validate_migration_update(&migration, &other)), ["spec"]);
        }
    }

    #[test]
    fn what_has_ended_stays_as_it_ended() {
        let status = |version: &str, conditions: &[&str]| {
            let condition = |kind: &&str| {
                let time = "2026-01-01T00:00:00Z";
                json!({"type": kind, "status": "True", "reason": "R", "message": "", "lastTransitionTime": time})
            };
            let conditions: Vec<Value> = conditions.iter().map(condition).collect();
            object(json!({"status": {"resourceVersion": version, "conditions": conditions}}))
        };
        for (old, new, expected) in [
            (status("", &[]), status("7", &["Running"]), vec![]),
            (status("7", &["Running"]), status("7", &["Succeeded"]), vec![]),
            (status("7", &[]), status("8", &[]), vec!["status.resourceVersion"]),
            (status("", &[]), status("x", &[]), vec!["status.resourceVersion"]),
            (status("7", &["Failed"]), status("7", &["Running"]), vec!["status.conditions"]),
            (status("7", &["Succeeded"]), status("7", &[]), vec!["status.conditions"]),
            (status("7", &[]), status("7", &["Succeeded", "Failed"]), vec!["status.conditions"]),
            (status("7", &[]), status("7", &["Succeeded", "Running"]), vec!["status.conditions"]),
        ] {
            assert_eq!(fields(&validate_migration_status(&new, &old)), expected, "{new:?}");
        }
    }
}
