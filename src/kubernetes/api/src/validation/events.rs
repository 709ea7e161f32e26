//! Rules for Events, in the stored (core) shape.
//!
//! Source: `pkg/apis/core/validation/events.go`.

use super::{Fields, Path, Report, metadata};
use crate::names;
use crate::object::Object;
use crate::status::FieldError;

const WORD_LIMIT: usize = 128;
const NOTE_LIMIT: usize = 1024;
const ELSEWHERE: &str = "does not match event.namespace";

/// What every Event must obey.
pub(crate) fn validate(event: &Object) -> Vec<FieldError> {
    validate_as(event, "reportingComponent")
}

/// The two groups call the field of who reports by two names.
fn validate_as(event: &Object, reporter: &str) -> Vec<FieldError> {
    let mut report = Report::default();
    let namespace = event.namespace();
    let involved = event.at("involvedObject").text("namespace");
    let path = Path::root("involvedObject");
    let path = path.child("namespace");
    if event.given("eventTime").is_none() {
        let matches = if involved.is_empty() { matches!(namespace, "" | "default") } else { namespace == involved };
        if !matches {
            report.invalid(&path, involved, ELSEWHERE);
        }
    } else {
        if involved.is_empty() && !matches!(namespace, "default" | "kube-system") {
            report.invalid(&path, involved, ELSEWHERE);
        }
        let controller = event.text(&["reportingComponent"]);
        let path = Path::root(reporter);
        if controller.is_empty() {
            report.required(&path, "");
        }
        report.all_invalid(&path, controller, names::qualified_name(controller));
        for field in ["reportingInstance", "action", "reason"] {
            let value = event.text(&[field]);
            if value.is_empty() {
                report.required(&Path::root(field), "");
            } else if value.len() > WORD_LIMIT {
                report.invalid(&Path::root(field), "", &format!("can have at most {WORD_LIMIT} characters"));
            }
        }
        if event.text(&["message"]).len() > NOTE_LIMIT {
            report.invalid(&Path::root("message"), "", &format!("can have at most {NOTE_LIMIT} characters"));
        }
    }
    report.all_invalid(&Path::root("namespace"), namespace, names::dns_subdomain(namespace));
    report.errors
}

fn series(report: &mut Report, event: &Object) {
    if let Some(series) = event.given("series") {
        if series.int("count").unwrap_or_default() < 2 {
            report.invalid(&Path::root("series.count"), "", "should be at least 2");
        }
        if series.given("lastObservedTime").is_none() {
            report.required(&Path::root("series.lastObservedTime"), "");
        }
    }
}

/// The core group is more lenient with these than with those of other kinds.
fn strict_metadata(report: &mut Report, event: &Object) {
    let path = Path::root("metadata");
    let (name, prefix) = (event.name(), event.text(&["metadata", "generateName"]));
    if !name.is_empty() {
        report.all_invalid(&path.child("name"), name, names::dns_subdomain(name));
    }
    if !prefix.is_empty() {
        report.all_invalid(&path.child("generateName"), prefix, names::dns_subdomain(&metadata::as_name(prefix)));
    }
    metadata::standard_finalizers(report, event, &[], &path);
}

/// What a new Event of `events.k8s.io/v1` must obey besides.
pub(crate) fn validate_strict(event: &Object) -> Vec<FieldError> {
    let mut report = Report { errors: validate_as(event, "reportingController") };
    strict_metadata(&mut report, event);
    series(&mut report, event);
    if event.given("eventTime").is_none() {
        report.required(&Path::root("eventTime"), "");
    }
    let kind = event.text(&["type"]);
    if !matches!(kind, "Normal" | "Warning") {
        report.invalid(&Path::root("type"), "", &format!("has invalid value: {kind}"));
    }
    for field in ["firstTimestamp", "lastTimestamp"] {
        if event.given(field).is_some() {
            report.invalid(&Path::root(field), "", "needs to be unset");
        }
    }
    if event.int("count").unwrap_or_default() != 0 {
        report.invalid(&Path::root("count"), "", "needs to be unset");
    }
    let source = event.at("source");
    if !source.text("component").is_empty() || !source.text("host").is_empty() {
        report.invalid(&Path::root("source"), "", "needs to be unset");
    }
    report.errors
}

/// What of an Event of `events.k8s.io/v1` may change: only its series.
pub(crate) fn validate_strict_update(new: &Object, old: &Object) -> Vec<FieldError> {
    let mut report = Report::default();
    if new.at("series") != old.at("series") {
        series(&mut report, new);
    }
    for (field, shown) in [
        ("involvedObject", "involvedObject"),
        ("reason", "reason"),
        ("message", "message"),
        ("source", "source"),
        ("firstTimestamp", "firstTimestamp"),
        ("lastTimestamp", "lastTimestamp"),
        ("count", "count"),
        ("type", "type"),
        ("eventTime", "eventTime"),
        ("action", "action"),
        ("related", "related"),
        ("reportingComponent", "reportingController"),
        ("reportingInstance", "reportingInstance"),
    ] {
        report.immutable(&Path::root(shown), new.at(field), old.at(field));
    }
    report.errors
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::testing::{object, texts};

    #[test]
    fn each_group_names_the_reporter_its_own_way() {
        let event = object(json!({
            "metadata": {"namespace": "default"}, "eventTime": "2026-01-01T00:00:00.000000Z", "type": "Normal",
            "reportingInstance": "i", "action": "a", "reason": "r"
        }));
        assert_eq!(texts(validate(&event))[0], "reportingComponent: Required value");
        assert_eq!(texts(validate_strict(&event))[0], "reportingController: Required value");
        let mut named = event;
        named.set(&["metadata", "name"], json!("a:b"));
        let about_name = |errors: Vec<FieldError>| errors.iter().any(|error| error.field == "metadata.name");
        assert!(about_name(validate_strict(&named)) && !about_name(validate(&named)));
    }
}
