//! From the documents of a request to the objects that they address.

use std::collections::HashMap;
use std::sync::Arc;

use barque_api::manifest::CAUSE_DUPLICATE;
use barque_api::resource::{Verb, split_api_version};
use barque_api::status::{Cause, qualified};
use barque_api::{Reason, Registry, StatusError, names, removed};
use barque_store::{Key, Snapshot};
use serde_json::Value;

use super::k3s;
use crate::admission::NAMESPACES;
use crate::auth::Attributes;
use crate::outbound::aggregated_by;

/// Where a document is stored, and the request that would apply it alone.
#[derive(Clone)]
pub struct Address {
    /// Its key in the store.
    pub key: Key,
    /// What that request is authorized for.
    pub attributes: Arc<Attributes>,
}

impl Address {
    pub(super) fn new(group: &str, version: &str, plural: &str, key: Key) -> Self {
        Self::for_verb("patch", group, version, plural, key)
    }

    pub(super) fn for_verb(verb: &str, group: &str, version: &str, plural: &str, key: Key) -> Self {
        let name = &*key.object.name;
        let namespace = if &*key.resource == NAMESPACES { name } else { &*key.object.namespace };
        let attributes = Attributes::from_texts([verb, group, version, plural, "", namespace, name, "", "", ""]);
        Self { key, attributes: Arc::new(attributes) }
    }
}

/// The address of each document. `namespace` is for those that name none.
pub fn resolve(
    documents: &[Value],
    namespace: &str,
    registry: &Registry,
    snapshot: &Snapshot,
) -> Vec<Result<Address, StatusError>> {
    let mut seen = HashMap::new();
    let unique = |(index, document): (usize, &Value)| {
        let address = address(document, documents, namespace, registry, snapshot)?;
        let first = *seen.entry(address.key.clone()).or_insert(index);
        if first != index {
            let field = format!("items[{first}]");
            let mut error = StatusError::bad_request(format!("duplicate of {field}"));
            error.causes.push(Cause { reason: CAUSE_DUPLICATE.to_owned(), message: error.message.clone(), field });
            return Err(error);
        }
        Ok(address)
    };
    documents.iter().enumerate().map(unique).collect()
}

fn required<'a>(value: &'a Value, field: &str) -> Result<&'a str, StatusError> {
    match value {
        Value::String(text) if !text.is_empty() => Ok(text),
        Value::String(_) | Value::Null => Err(StatusError::bad_request(format!("{field} is required"))),
        _ => Err(StatusError::bad_request(format!("{field} must be a string"))),
    }
}

fn address(
    document: &Value,
    all: &[Value],
    namespace: &str,
    registry: &Registry,
    snapshot: &Snapshot,
) -> Result<Address, StatusError> {
    if !document.is_object() {
        return Err(StatusError::bad_request("the document is not an object"));
    }
    let api_version = required(&document["apiVersion"], "apiVersion")?;
    let kind = required(&document["kind"], "kind")?;
    let name = required(&document["metadata"]["name"], "metadata.name")?;
    if let Some(why) = names::path_segment(name).first() {
        return Err(StatusError::bad_request(format!("metadata.name {why}")));
    }
    let (group, version) = split_api_version(api_version);
    if aggregated_by(snapshot, group, version).is_some() {
        let why = format!("{api_version} is served by an extension API server, which cannot join a transaction");
        return Err(StatusError::bad_request(why));
    }
    let (plural, storage, namespaced) = match registry.by_kind(group, version, kind) {
        Some(row) if row.verbs.contains(&Verb::Patch) => (&*row.plural, Arc::clone(&row.storage), row.namespaced),
        Some(row) => return Err(StatusError::not_supported(group, &row.plural, "apply")),
        None => {
            // Not validated yet: planning uses the definition only once it is admitted.
            let definitions = all.iter().filter(|other| other["kind"] == "CustomResourceDefinition");
            let spec = definitions
                .map(|definition| &definition["spec"])
                .find(|spec| spec["group"] == group && spec["names"]["kind"] == kind)
                .ok_or_else(|| unknown_kind(api_version, kind))?;
            let plural = spec["names"]["plural"].as_str().filter(|plural| plural.len() <= MAX_PLURAL_BYTES);
            let plural = plural.ok_or_else(|| unknown_kind(api_version, kind))?;
            (plural, qualified(group, plural).into(), spec["scope"] == "Namespaced")
        }
    };
    let own = document["metadata"]["namespace"].as_str().filter(|own| !own.is_empty());
    let namespace = if namespaced { own.unwrap_or(namespace) } else { "" };
    Ok(Address::new(group, version, plural, Key::new(storage, namespace, name)))
}

/// A plural is a DNS label.
const MAX_PLURAL_BYTES: usize = 63;

pub(super) fn unknown_kind(api_version: &str, kind: &str) -> StatusError {
    let unknown = || format!("no kind {kind:?} is served in version {api_version:?}{}", k3s::kind_hint(api_version));
    StatusError::new(Reason::NotFound, removed::hint(api_version, kind).unwrap_or_else(unknown))
}
