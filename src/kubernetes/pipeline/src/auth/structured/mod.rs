//! Authentication and authorization as files of `apiserver.config.k8s.io/v1`
//! describe them: [`AuthenticationConfiguration`] and
//! [`AuthorizationConfiguration`].
//!
//! Rules and texts: `k8s.io/apiserver/pkg/apis/apiserver/validation`.

mod authentication;
mod authorization;
mod claims;
mod conditions;

use barque_api::FieldError;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

pub use authentication::{Anonymous, AuthenticationConfiguration, Issuer};
pub use authorization::{AuthorizationConfiguration, AuthorizerConfiguration, WebhookConfiguration};
pub use claims::Claims;
pub use conditions::Conditions;

const GROUP: &str = "apiserver.config.k8s.io";
/// Versions of the files that have the same fields.
const VERSIONS: &[&str] = &["v1", "v1beta1"];

/// Why a file cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StructuredError {
    /// It is no such document.
    #[error("expected {expected} of {GROUP}/v1, got kind {kind:?} of {version:?}")]
    Kind {
        /// The kind that is wanted.
        expected: &'static str,
        /// The kind that it has.
        kind: String,
        /// Its version.
        version: String,
    },
    /// It has other fields, or values of another type.
    #[error("{0}")]
    Shape(String),
    /// Fields have wrong values.
    #[error("{}", .0.join("; "))]
    Fields(Vec<String>),
}

/// Takes the document apart, if it is of the kind.
fn read<T: DeserializeOwned>(document: &Value, expected: &'static str) -> Result<T, StructuredError> {
    let text = |field: &str| document.get(field).and_then(Value::as_str).unwrap_or_default();
    let (group, version) = text("apiVersion").split_once('/').unwrap_or_default();
    if group != GROUP || !VERSIONS.contains(&version) || text("kind") != expected {
        let (kind, version) = (text("kind").to_owned(), text("apiVersion").to_owned());
        return Err(StructuredError::Kind { expected, kind, version });
    }
    let mut document = document.clone();
    if let Some(map) = document.as_object_mut() {
        map.remove("apiVersion");
        map.remove("kind");
    }
    barque_input::from_value(document).map_err(|error| StructuredError::Shape(error.to_string()))
}

/// Gathers what is wrong with a file.
#[derive(Default)]
struct Problems(Vec<FieldError>);

impl Problems {
    fn required(&mut self, field: impl Into<String>, detail: &str) {
        self.0.push(FieldError::required(field, detail));
    }

    fn invalid(&mut self, field: impl Into<String>, value: &str, detail: &str) {
        self.0.push(FieldError::invalid(field, &json!(value), detail));
    }

    fn unsupported(&mut self, field: impl Into<String>, value: &str, supported: &[&str]) {
        self.0.push(FieldError::not_supported(field, &json!(value), supported));
    }

    fn duplicate(&mut self, field: impl Into<String>, value: &str) {
        self.0.push(FieldError::duplicate(field, &json!(value)));
    }

    fn too_many(&mut self, field: impl Into<String>, actual: usize, limit: usize) {
        self.0.push(FieldError::too_many(field, actual, limit));
    }

    fn none_or<T>(self, value: T) -> Result<T, StructuredError> {
        if self.0.is_empty() {
            return Ok(value);
        }
        Err(StructuredError::Fields(self.0.iter().map(|error| format!("{}: {}", error.field, error.message)).collect()))
    }
}

#[cfg(test)]
mod tests;
