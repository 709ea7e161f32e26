//! The pipeline's view of the object model: shapes, bodies, field ownership.

use std::sync::Arc;

use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::schema::{self, Findings, Limits};
use barque_api::selector::LabelSelector;
use barque_api::{Object, Reason, Resource, StatusError, managed};
use bytes::Bytes;
use serde_json::{Map, Value};

use super::{Door, FieldValidation, RequestContext, meta, shown};
use crate::shape::{builtin_shape, normalize};
pub(super) use crate::shape::{shape, tidy};

/// Fills in defaults, also in what was left out.
pub(super) fn default(row: &Resource, object: &mut Object, now: Timestamp) {
    if let Some(shape) = shape(row) {
        schema::complete(object, shape);
    }
    (row.strategy.default)(object);
    (row.strategy.default_times)(object, now);
    if let Some(custom) = row.custom() {
        custom.default(object);
    }
}

/// A stored object in the form in which it would be stored today, so that a new
/// one does not seem to differ in structs and zeros that mean nothing.
pub(super) fn completed(object: &Arc<Object>) -> Arc<Object> {
    // Not the shape of the request's row: that may be another version of the kind.
    match builtin_shape(object) {
        Some(shape) if !schema::is_whole(object, shape) => {
            let mut whole = Object::clone(object);
            schema::normalize_whole(&mut whole, shape);
            schema::complete(&mut whole, shape);
            Arc::new(whole)
        }
        _ => Arc::clone(object),
    }
}

/// As [`check`], for what is to be applied. Fields that the kind does not have
/// are never dropped: nobody could own them.
pub(super) fn check_intent(
    context: &RequestContext,
    row: &Resource,
    object: &mut Object,
) -> Result<Vec<String>, StatusError> {
    if let Some(shape) = shape(row) {
        managed::check_configuration(object, shape)?;
    }
    // What is applied is owned as it is written, also a zero, a null or an empty map;
    // it gets its form when it has been merged.
    let findings = match row.custom() {
        Some(custom) => Some(custom.normalize(object)),
        None => shape(row).map(|shape| schema::check(object, shape)),
    };
    let mut warnings = judge(context, row, &findings.unwrap_or_default())?;
    warnings.extend(meta::join_owners(object, meta::AFTER_ADMISSION));
    Ok(warnings)
}

/// Checks types and fields against the kind's shape and drops what the kind
/// does not have. Gives warnings back.
pub(super) fn check(context: &RequestContext, row: &Resource, object: &mut Object) -> Result<Vec<String>, StatusError> {
    match normalize(row, object) {
        Some(findings) => judge(context, row, &findings),
        None => Ok(Vec::new()),
    }
}

fn judge(context: &RequestContext, row: &Resource, findings: &Findings) -> Result<Vec<String>, StatusError> {
    let unreadable = |why: &str| {
        let text = format!("{} in version {:?} cannot be handled as a {}: {why}", row.kind, row.version, row.kind);
        Err(StatusError::bad_request(text))
    };
    if let Some(first) = findings.type_errors.first() {
        return unreadable(first);
    }
    let typed = row.custom().is_none();
    match context.field_validation {
        FieldValidation::Ignore => Ok(Vec::new()),
        FieldValidation::Warn => Ok(context.faults.complaints(&findings.unknown_fields, typed)),
        FieldValidation::Strict => match context.faults.error(&findings.unknown_fields, typed) {
            Some(text) if context.faults.of_object() => unreadable(&text),
            Some(text) => Err(StatusError::bad_request(text)),
            None => Ok(Vec::new()),
        },
    }
}

fn write<'a>(context: &'a RequestContext, row: &'a Resource, door: Door, now: Timestamp) -> managed::Write<'a> {
    managed::Write {
        manager: &context.field_manager,
        subresource: door.subresource(),
        typedef: shape(row),
        has_status: row.has_status,
        status_keeps: row.strategy.status_keeps,
        now,
    }
}

/// Brings `managedFields` up to date after an ordinary write through `row`, in
/// whose version it is recorded. Both objects have the stored shape.
pub(super) fn own_fields(
    context: &RequestContext,
    row: &Resource,
    old: Option<&Object>,
    new: &mut Object,
    door: Door,
    now: Timestamp,
) {
    let write = write(context, row, door, now);
    if row.conversion.is_none() {
        managed::update(old, new, &write);
        return;
    }
    let mut written = shown(row, new.clone());
    managed::update(old.map(|old| shown(row, old.clone())).as_ref(), &mut written, &write);
    take_managers(new, written);
}

/// Records the client as the manager of a body that is never stored: a review, a Binding or a TokenRequest.
pub(super) fn own_unstored(context: &RequestContext, subresource: &str, body: &mut Object, now: Timestamp) {
    let write = managed::Write {
        manager: &context.field_manager,
        subresource,
        typedef: builtin_shape(body),
        has_status: false,
        status_keeps: &[],
        now,
    };
    // The scheduler's bindings and the agents' tokens are spared the work.
    if !context.trusted {
        managed::update(None, body, &write);
    }
}

/// Gives an object the `managedFields` of another, or none if that has none.
pub(super) fn take_managers(object: &mut Object, mut from: Object) {
    const ENTRIES: &[&str] = &["metadata", "managedFields"];
    match from.remove(ENTRIES) {
        Some(entries) => object.set(ENTRIES, entries),
        None => drop(object.remove(ENTRIES)),
    }
}

/// Server-side apply.
pub(super) fn apply(
    context: &RequestContext,
    row: &Resource,
    live: Option<&Object>,
    intent: &Object,
    door: Door,
    now: Timestamp,
) -> Result<Object, StatusError> {
    let mut merged = managed::apply(live, intent, &write(context, row, door, now), context.force)?;
    if row.custom().is_none() {
        normalize(row, &mut merged);
    }
    Ok(merged)
}

/// Whether a `metav1.LabelSelector` selects these labels. One that cannot be
/// read selects nothing; validation keeps those out.
pub(super) fn selects(selector: &Value, labels: &Map<String, Value>) -> bool {
    LabelSelector::from_json(selector).is_ok_and(|selector| selector.matches(labels))
}

/// Gives the object of a write to one plan after the other. Most writes are
/// planned once, and need no copy: where the text of the body is at hand, the
/// first plan takes the object, and later ones copies of what `accept` makes of
/// the text.
pub(super) fn for_each_plan(
    object: Object,
    text: Option<&Bytes>,
    accept: impl Fn(Object) -> Result<Object, StatusError>,
) -> impl FnMut() -> Result<Object, StatusError> {
    let (mut object, mut text) = (Some(object), text);
    move || match (text, object.take()) {
        (Some(_), Some(first)) => Ok(first),
        (Some(body), None) => {
            let limits = Limits { max_bytes: body.len(), ..Limits::default() };
            let again = accept(Object::from_value(schema::decode_json(body, limits)?.value).unwrap_or_default())?;
            text = None;
            object = Some(again.clone());
            Ok(again)
        }
        (None, given) => {
            object.clone_from(&given);
            Ok(given.unwrap_or_default())
        }
    }
}

/// 413 in upstream's words.
pub fn too_large(limit: usize) -> StatusError {
    StatusError::new(Reason::RequestEntityTooLarge, format!("Request entity too large: limit is {limit}"))
}

/// Encodes an answer as YAML.
pub fn encode_yaml(value: &Value) -> Result<String, StatusError> {
    Ok(barque_api::yaml::encode_yaml(value))
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use serde_json::json;

    use super::*;

    #[test]
    fn a_body_is_read_again_once_for_all_further_plans() {
        let object = Object::from_value(json!({"a": 1})).expect("an object");
        let body = Bytes::from_static(br#"{"a": 1}"#);
        for (text, expected) in [(None, 0), (Some(&body), 1)] {
            let accepted = Cell::new(0);
            let mut next = for_each_plan(object.clone(), text, |again| {
                accepted.set(accepted.get() + 1);
                Ok(again)
            });
            for _ in 0..4 {
                assert_eq!(next().as_ref(), Ok(&object));
            }
            assert_eq!(accepted.get(), expected);
        }
    }
}
