//! The four ways to change an object by sending less than the object: JSON
//! patch, JSON merge patch, strategic merge patch. (The fourth, server-side
//! apply, is in [`crate::managed`].)
//!
//! All work on the versioned JSON of an object and know nothing of admission,
//! defaults or validation, which the caller runs on the result.

mod json;
mod strategic;

use serde_json::Value;

use crate::object::Object;
use crate::schema::{TypeDef, kind_of};
use crate::status::{Cause, FieldError, Reason, StatusError};

/// The most operations a JSON patch may have.
pub const MAX_JSON_PATCH_OPERATIONS: usize = 10_000;
/// How upstream begins to complain of a JSON patch or a merge patch that it cannot read.
const DECODING: &str = "error decoding patch: ";
/// What it wants both kinds of merge patches to be.
const ANY_OBJECT: &str = "value of type map[string]interface {}";

/// How a patch is to be read; the body's content type says which.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum PatchType {
    /// RFC 6902, `application/json-patch+json`.
    Json,
    /// RFC 7386, `application/merge-patch+json`.
    Merge,
    /// Kubernetes' own, `application/strategic-merge-patch+json`.
    Strategic,
    /// Server-side apply, `application/apply-patch+yaml`.
    Apply,
}

impl PatchType {
    /// Every content type a patch may have, as messages list them.
    pub const CONTENT_TYPES: &'static [&'static str] = &[
        "application/json-patch+json",
        "application/merge-patch+json",
        "application/strategic-merge-patch+json",
        "application/apply-patch+yaml",
    ];

    /// The type that goes with a content type (parameters ignored).
    #[must_use]
    pub fn from_content_type(content_type: &str) -> Option<Self> {
        match content_type.split(';').next().unwrap_or_default().trim().to_ascii_lowercase().as_str() {
            "application/json-patch+json" => Some(Self::Json),
            "application/merge-patch+json" => Some(Self::Merge),
            "application/strategic-merge-patch+json" => Some(Self::Strategic),
            "application/apply-patch+yaml" => Some(Self::Apply),
            _ => None,
        }
    }
}

/// Applies a patch to an object.
///
/// A strategic merge patch follows `typedef`; without one (custom resources)
/// it is refused, as upstream does.
///
/// # Errors
/// 400 for a malformed patch, 413 for one with too many operations, 415 for a
/// strategic merge patch without `typedef`, 422 for one that does not fit the
/// object.
pub fn apply(
    kind: PatchType,
    target: &Object,
    patch: &Value,
    typedef: Option<&TypeDef>,
) -> Result<Object, StatusError> {
    let result = match kind {
        PatchType::Json => match json::apply(target, patch)? {
            json::Outcome::Patched(document) => document,
            json::Outcome::TestFailed(why) => return Err(unprocessable(why)),
        },
        PatchType::Merge => {
            match patch {
                Value::Object(_) => {}
                Value::Null => return Err(StatusError::bad_request("Invalid JSON Patch")),
                other => return Err(undecodable(DECODING, other, ANY_OBJECT)),
            }
            let mut document = Value::Object(target.0.clone());
            merge(&mut document, patch);
            document
        }
        PatchType::Strategic => {
            let Some(typedef) = typedef else {
                return Err(StatusError::new(
                    Reason::UnsupportedMediaType,
                    "the body of the request was in an unknown format - accepted media types include: \
                     application/json-patch+json, application/merge-patch+json, application/apply-patch+yaml",
                ));
            };
            match patch {
                Value::Object(patch) => Value::Object(strategic::merge(target.0.clone(), patch.clone(), typedef)?),
                Value::Null => Value::Object(target.0.clone()),
                other => return Err(undecodable("", other, ANY_OBJECT)),
            }
        }
        PatchType::Apply => return Err(StatusError::internal("server-side apply is not a plain patch")),
    };
    into_object(result)
}

/// As [`apply`] with a JSON patch, but `None` if one of its `test` operations finds another value.
pub fn apply_if_tests_hold(target: &Object, patch: &Value) -> Result<Option<Object>, StatusError> {
    match json::apply(target, patch)? {
        json::Outcome::Patched(document) => into_object(document).map(Some),
        json::Outcome::TestFailed(_) => Ok(None),
    }
}

fn into_object(document: Value) -> Result<Object, StatusError> {
    match document {
        Value::Object(members) => Ok(Object(members)),
        other => {
            let error =
                FieldError::invalid("patch", &Value::from(kind_of(&other)), "the patched document is not an object");
            Err(StatusError::invalid("", "", "", &[error]))
        }
    }
}

/// RFC 7386, but that a null in an element of a list leaves its member out as well,
/// as upstream.
fn merge(document: &mut Value, patch: &Value) {
    match (document, patch) {
        (Value::Object(members), Value::Object(changes)) => {
            for (name, change) in changes {
                if change.is_null() {
                    members.remove(name);
                } else {
                    merge(members.entry(name.as_str()).or_insert(Value::Null), change);
                }
            }
        }
        (other, _) => *other = without_nulls(patch),
    }
}

fn without_nulls(value: &Value) -> Value {
    match value {
        Value::Object(map) => {
            let given = map.iter().filter(|(_, member)| !member.is_null());
            Value::Object(given.map(|(name, member)| (name.clone(), without_nulls(member))).collect())
        }
        Value::Array(list) => Value::Array(list.iter().map(without_nulls).collect()),
        other => other.clone(),
    }
}

/// 400 for a value of another type than is `wanted`, in the words of Go's decoder.
fn undecodable(prefix: &str, given: &Value, wanted: &str) -> StatusError {
    let kind = kind_of(given);
    StatusError::bad_request(format!("{prefix}json: cannot unmarshal {kind} into Go {wanted}"))
}

/// 422 as the API server words it for patches that cannot be applied; the
/// cause tells the reason.
fn unprocessable(why: impl Into<String>) -> StatusError {
    let mut error = StatusError::new(Reason::Invalid, "the server rejected our request due to an error in our request");
    error.causes.push(Cause {
        reason: "UnexpectedServerResponse".to_owned(),
        message: why.into(),
        field: String::new(),
    });
    error
}

#[cfg(test)]
mod properties;
#[cfg(test)]
mod tests;
