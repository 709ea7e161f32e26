//! The schema of a kind, and an object as another version or a Scale shows it. The
//! pipeline and the admission plugins both need these.

use barque_api::resource::split_api_version;
use barque_api::schema::{self, Findings, ServedKeys, TypeDef};
use barque_api::selector::LabelSelector;
use barque_api::{Object, Resource};
use serde_json::{Map, Value, json};

/// The shape of a kind's objects.
pub(crate) fn shape(row: &Resource) -> Option<&TypeDef> {
    match row.custom() {
        Some(custom) => Some(&custom.version().typedef),
        None => schema::builtin().kind(&row.group, &row.version, &row.kind),
    }
}

pub(crate) fn normalize(row: &Resource, object: &mut Object) -> Option<Findings> {
    match row.custom() {
        Some(custom) => Some(custom.normalize(object)),
        None => shape(row).map(|shape| schema::normalize_whole(object, shape)),
    }
}

/// The shape of what admission looks at: an object of the kind, or the body of a
/// subresource.
pub(crate) fn shape_of<'a>(row: &'a Resource, object: &Object) -> Option<&'a TypeDef> {
    if object.kind() == row.kind {
        return shape(row);
    }
    builtin_shape(object)
}

/// The shape of the built-in kind that an object says it is.
pub(crate) fn builtin_shape(object: &Object) -> Option<&'static TypeDef> {
    let (group, version) = split_api_version(object.api_version());
    schema::builtin().kind(group, version, object.kind())
}

/// Adds the keys that responses have to an object of a built-in kind. [`normalize`] undoes that.
pub(crate) fn add_served_keys(object: &mut Map<String, Value>) {
    let [api_version, kind] = ["apiVersion", "kind"].map(|key| object.get(key).and_then(Value::as_str));
    let (group, version) = split_api_version(api_version.unwrap_or_default());
    if let Some(keys) = ServedKeys::of(group, version, kind.unwrap_or_default()) {
        keys.fill(object);
    }
}

/// Drops fields that the kind does not have from what admission has made of an
/// object, or of the body of a subresource.
///
/// # Errors
/// What has a wrong type.
pub(crate) fn tidy(row: &Resource, object: &mut Object) -> Result<(), String> {
    let findings = if object.kind() == row.kind {
        normalize(row, object)
    } else {
        shape_of(row, object).map(|shape| schema::normalize(object, shape))
    };
    findings.and_then(|findings| findings.type_errors.into_iter().next()).map_or(Ok(()), Err)
}

/// The first thing that a strict reader has against an object of a built-in kind.
pub(crate) fn why_unreadable(object: &Object) -> Option<String> {
    let findings = schema::check(object, builtin_shape(object)?);
    let unknown =
        findings.unknown_fields.first().map(|field| format!("strict decoding error: unknown field {field:?}"));
    findings.type_errors.into_iter().next().or(unknown)
}

/// An object in the shape in which its row shows it.
#[must_use]
pub fn shown(resource: &Resource, stored: Object) -> Object {
    match &resource.conversion {
        Some(conversion) => (conversion.from_storage)(stored),
        None => stored,
    }
}

/// An object of a row in the shape in which it is stored.
#[must_use]
pub fn stored(resource: &Resource, object: Object) -> Object {
    match &resource.conversion {
        Some(conversion) => (conversion.to_storage)(object),
        None => object,
    }
}

/// The Scale of an object of some version, "" if it has none yet.
pub(crate) fn scale_at(row: &Resource, object: &Object, version: &str) -> Object {
    let custom = row.custom().and_then(|custom| custom.version().scale.as_ref());
    let mut metadata = json!({"name": object.name(), "uid": object.uid()});
    if let Some(created) = object.get(&["metadata", "creationTimestamp"]) {
        metadata["creationTimestamp"] = created.clone();
    }
    if !version.is_empty() {
        metadata["resourceVersion"] = json!(version);
    }
    if !object.namespace().is_empty() {
        metadata["namespace"] = json!(object.namespace());
    }
    let replicas = |part: &str| match (custom, part) {
        (Some(scale), "spec") => scale.replicas(object).unwrap_or(0),
        (Some(scale), _) => scale.status_replicas(object),
        (None, part) => object.integer(&[part, "replicas"]).unwrap_or(0),
    };
    let mut status = json!({"replicas": replicas("status")});
    let selector = match custom {
        Some(scale) => scale.selector(object).to_owned(),
        None => object.get(&["spec", "selector"]).map(selector_text).unwrap_or_default(),
    };
    if !selector.is_empty() {
        status["selector"] = json!(selector);
    }
    let mut spec = json!({});
    if replicas("spec") != 0 {
        spec["replicas"] = json!(replicas("spec"));
    }
    let scale = json!({
        "kind": "Scale", "apiVersion": "autoscaling/v1", "metadata": metadata, "spec": spec, "status": status,
    });
    Object::from_value(scale).unwrap_or_default()
}

/// The `managedFields` of an object's Scale: the entries that own its replicas.
pub(crate) fn scale_managers(row: &Resource, object: &Object) -> Vec<Value> {
    let path = replicas_path(row);
    let mut entries = object.get(&["metadata", "managedFields"]).and_then(Value::as_array).cloned().unwrap_or_default();
    entries.retain(|entry| path.iter().fold(&entry["fieldsV1"], |set, name| &set[format!("f:{name}")]).is_object());
    for entry in &mut entries {
        entry["apiVersion"] = json!("autoscaling/v1");
        entry["fieldsV1"] = json!({"f:spec": {"f:replicas": {}}});
    }
    entries
}

/// Where an object says how many replicas it wants.
pub(crate) fn replicas_path(row: &Resource) -> Vec<&str> {
    match row.custom().and_then(|custom| custom.version().scale.as_ref()) {
        Some(scale) => scale.spec_replicas.iter().map(|part| &**part).collect(),
        None => vec!["spec", "replicas"],
    }
}

/// A `metav1.LabelSelector` (or plain map) as text: `app=web,tier in (a,b)`.
fn selector_text(selector: &Value) -> String {
    let is_selector = selector.get("matchLabels").is_some() || selector.get("matchExpressions").is_some();
    let read = match selector {
        Value::Object(labels) if !is_selector => Ok(LabelSelector::from_map(labels)),
        other => LabelSelector::from_json(other),
    };
    read.map(|selector| selector.to_string()).unwrap_or_default()
}
