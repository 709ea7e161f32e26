//! What an autoscaler scales, and what a budget counts by: any kind with a
//! `scale` subresource.

use std::sync::Arc;

use barque_api::k8s_openapi::api::autoscaling::v2::CrossVersionObjectReference;
use barque_api::resource::split_api_version;
use barque_api::selector::LabelSelector;
use barque_api::status::qualified;
use barque_api::{Object, Registry, Resource};
use barque_runtime::{Record, Snapshot, Write, WriteKind, resource_name};
use serde_json::{Value, json};

use crate::patch;

/// A target as its `scale` shows it.
pub struct Target {
    /// The object.
    pub record: Arc<Record>,
    row: Arc<Resource>,
    /// Replicas that are wanted.
    pub wanted: i32,
    /// Replicas that there are.
    pub present: i32,
    /// Which Pods are its own; `None` if it does not say.
    pub selector: Option<Result<LabelSelector, String>>,
}

/// The row of a referenced kind, of any version that is served.
pub fn row<'a>(registry: &'a Registry, group: &str, kind: &str) -> Option<&'a Arc<Resource>> {
    registry.rows().iter().find(|row| row.group == group && row.kind == kind)
}

/// Finds a target.
///
/// # Errors
/// Why there is no scale to be had, in upstream's words.
pub fn find(
    snapshot: &Snapshot,
    registry: &Registry,
    namespace: &str,
    reference: &CrossVersionObjectReference,
) -> Result<Target, String> {
    let (group, _) = split_api_version(reference.api_version.as_deref().unwrap_or_default());
    let (kind, name) = (&reference.kind, &reference.name);
    let row = row(registry, group, kind).ok_or_else(|| format!("no matches for kind {:?}", qualified(group, kind)))?;
    if row.subresource("scale").is_none() {
        return Err("the server could not find the requested resource".to_owned());
    }
    let record = snapshot.find(&row.storage, namespace, name).cloned();
    let record = record.ok_or_else(|| format!("{} {name:?} not found", qualified(group, &row.plural)))?;
    let object = record.object();
    let number = |value: i64| i32::try_from(value).unwrap_or(i32::MAX);
    let (wanted, present, selector) = match row.custom().and_then(|custom| custom.version().scale.as_ref()) {
        Some(scale) => {
            let text = Some(scale.selector(object)).filter(|text| !text.is_empty());
            (scale.replicas(object).unwrap_or(0), scale.status_replicas(object), text.map(LabelSelector::parse))
        }
        None => {
            let replicas = |part: &str| object.integer(&[part, "replicas"]).unwrap_or(0);
            (replicas("spec"), replicas("status"), own_selector(object))
        }
    };
    Ok(Target { wanted: number(wanted), present: number(present), selector, row: Arc::clone(row), record })
}

/// The selector of a built-in kind; that of ReplicationControllers is a map.
fn own_selector(object: &Object) -> Option<Result<LabelSelector, String>> {
    let selector = object.get(&["spec", "selector"])?;
    let is_structured = selector.get("matchLabels").is_some() || selector.get("matchExpressions").is_some();
    match selector {
        Value::Object(map) if map.is_empty() => None,
        Value::Object(map) if !is_structured => Some(Ok(LabelSelector::from_map(map))),
        other => Some(LabelSelector::from_json(other)),
    }
}

impl Target {
    /// The write that changes its size; `None` if too many different kinds
    /// have been written to.
    pub fn resize(&self, replicas: i32) -> Option<Write> {
        let resource = resource_name(&self.row.storage)?;
        let mut change = Object::default();
        match self.row.custom().and_then(|custom| custom.version().scale.as_ref()) {
            Some(scale) => scale.set_replicas(&mut change, replicas.into()),
            None => change.set(&["spec", "replicas"], json!(replicas)),
        }
        change.set(&["metadata", "uid"], json!(self.record.uid()));
        Some(patch::write_to(resource, &self.record, WriteKind::Patch(Value::Object(change.0))))
    }
}
