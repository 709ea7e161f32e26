//! Shares work between the Pods of one batch that differ only in name.
//!
//! The schema check, the defaults that precede admission, and `managedFields` are
//! computed once. Admission runs for every Pod. The spec is validated again unless
//! admission produced the same Pod as before. A [`Template`] ends with its batch.

use std::sync::{Arc, OnceLock};

use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::validation::Fields as _;
use barque_api::{Object, StatusError, json};
use barque_runtime::{Write, WriteKind};
use barque_store::Draft;
use serde_json::{Map, Value};

use super::update::Ownership;
use super::{AdmissionRequest, Door, Memo, Operation, Pipeline, RequestContext, Target, Written, meta, model};
use crate::admission::{TOKEN_VOLUME, is_static};

const MANAGED_FIELDS: &[&str] = &["metadata", "managedFields"];

/// One write of a batch.
pub(super) enum Item {
    /// A write that shares nothing.
    Single(Write),
    /// The creation of a Pod with this name.
    Replica(Arc<Template>, String),
}

/// What the Pods of one template have in common.
pub(super) struct Template {
    context: RequestContext,
    target: Target,
    /// The creation time of all Pods; `managedFields` contains it.
    now: Timestamp,
    /// The first Pod after the schema check.
    checked: Object,
    /// The same with defaults, without `managedFields`.
    defaulted: Object,
    managed_fields: Value,
    managed_fields_json: Vec<u8>,
    /// The first Pod that passed validation.
    valid: OnceLock<Object>,
}

impl Template {
    /// `None` if the Pod is malformed; [`Pipeline::create`] then reports why.
    fn new(pipeline: &Pipeline, context: &RequestContext, write: &Write) -> Option<Arc<Self>> {
        let target = pipeline.target(write.resource, &write.namespace, "").ok()?;
        let (row, now) = (&target.resource, pipeline.world.now());
        let mut checked = new_pod(write).filter(|pod| pod.resource_version().is_empty())?.clone();
        meta::match_target(&target, &mut checked, false).ok()?;
        model::check(context, row, &mut checked).ok()?;
        meta::join_owners(&mut checked, "");
        let mut defaulted = checked.clone();
        meta::wipe_new(&mut defaulted);
        model::default(row, &mut defaulted, now);
        model::own_fields(context, row, None, &mut defaulted, Door::Main, now);
        let managed_fields = defaulted.remove(MANAGED_FIELDS)?;
        let mut managed_fields_json = Vec::new();
        json::write(&mut managed_fields_json, &managed_fields);
        let (context, valid) = (context.clone(), OnceLock::new());
        Some(Arc::new(Self { context, target, now, checked, defaulted, managed_fields, managed_fields_json, valid }))
    }

    /// Whether the Pod equals a valid one, apart from its name, uid and token volume name.
    pub(super) fn is_known_valid(&self, pod: &Object) -> bool {
        self.valid.get().is_some_and(|valid| {
            let (from, to) = (token_volume(valid), token_volume(pod));
            // Lengths count towards the size limit.
            (valid.name().len(), from.len()) == (pod.name().len(), to.len())
                && metadata_equal_except(valid, pod, &["name", "uid", "managedFields"])
                && equal_except(&valid.0, &pod.0, &["metadata", "spec"])
                && equal_renamed(valid.at("spec"), pod.at("spec"), from, to)
        })
    }

    /// Records a Pod that passed validation.
    pub(super) fn set_valid(&self, pod: &Object) {
        // The validity of an ephemeral volume depends on the Pod's name.
        if pod.at("spec").list("volumes").iter().all(|volume| volume.given("ephemeral").is_none()) {
            self.valid.get_or_init(|| pod.clone());
        }
    }

    /// Completes a Pod for validation.
    pub(super) fn add_managed_fields(&self, pod: &mut Object) {
        pod.set(MANAGED_FIELDS, self.managed_fields.clone());
    }

    /// Encodes a Pod with its `managedFields`.
    pub(super) fn encode(&self, pod: &Object) -> Draft {
        let fields = vec![("managedFields".to_owned(), self.managed_fields_json.as_slice())];
        Draft::encode_with(pod, &[("metadata".to_owned(), fields)])
    }
}

impl Pipeline {
    /// Finds the runs of Pods with one template in a controller's batch, keeping its order.
    pub(super) fn share_templates(&self, context: &RequestContext, writes: Vec<Write>) -> Vec<Item> {
        let mut items = Vec::with_capacity(writes.len());
        let mut writes = writes.into_iter().peekable();
        while let Some(first) = writes.next() {
            let repeated = writes.peek().filter(|next| same_template(&first, next));
            let Some(template) = repeated.and_then(|_| Template::new(self, context, &first)) else {
                items.push(Item::Single(first));
                continue;
            };
            let replica = |pod: &Object| Item::Replica(Arc::clone(&template), pod.name().to_owned());
            items.extend(new_pod(&first).map(replica));
            while let Some(next) = writes.next_if(|next| same_template(&first, next)) {
                items.extend(new_pod(&next).map(replica));
            }
        }
        items
    }

    /// As [`Pipeline::create`], but warnings may be missing: controllers ignore them.
    pub(super) async fn create_replica(&self, template: &Template, name: &str) -> Result<Written, StatusError> {
        let context = &RequestContext { memo: Arc::new(Memo::at(template.now)), ..template.context.clone() };
        let target = &template.target.named(name);
        self.authorize_target(context, "create", target, "")?;
        self.provide_namespace(context, target).await?;
        self.await_account(target, &template.checked).await;
        self.execute(context, target, &mut |snapshot, notes| {
            let request = AdmissionRequest {
                operation: Operation::Create,
                target,
                subresource: "",
                old: None,
                context,
                snapshot,
                deletion: None,
                notes,
            };
            // Webhooks and policies may read or change `managedFields`.
            let shared = self.asked(&request).all(|(plugin, _)| plugin.is_idle(&request) || is_static(plugin.name()));
            let mut pod = if shared { template.defaulted.clone() } else { template.checked.clone() };
            pod.set(&["metadata", "name"], Value::from(name));
            self.plan_create_from(context, target, snapshot, notes, pod, Ownership::Update, shared.then_some(template))
        })
        .await
    }
}

fn new_pod(write: &Write) -> Option<&Object> {
    match &write.kind {
        WriteKind::Create(pod) if write.resource == "pods" && !pod.name().is_empty() => Some(pod),
        _ => None,
    }
}

fn same_template(first: &Write, next: &Write) -> bool {
    let (Some(a), Some(b)) = (new_pod(first), new_pod(next)) else { return false };
    first.namespace == next.namespace
        && metadata_equal_except(a, b, &["name"])
        && equal_except(&a.0, &b.0, &["metadata"])
}

/// The name of the service account token's volume, or "".
fn token_volume(pod: &Object) -> &str {
    let mut names = pod.at("spec").list("volumes").iter().map(|volume| volume.text("name"));
    names.find(|name| name.starts_with(TOKEN_VOLUME)).unwrap_or_default()
}

fn metadata_equal_except(a: &Object, b: &Object, ignored: &[&str]) -> bool {
    a.metadata().zip(b.metadata()).is_some_and(|(a, b)| equal_except(a, b, ignored))
}

fn equal_except(a: &Map<String, Value>, b: &Map<String, Value>, ignored: &[&str]) -> bool {
    let compared = |(key, _): &(&String, &Value)| !ignored.contains(&key.as_str());
    a.iter().filter(compared).eq(b.iter().filter(compared))
}

/// Whether two values are equal, except that `right` has `to` exactly where `left` has `from`.
fn equal_renamed(left: &Value, right: &Value, from: &str, to: &str) -> bool {
    match (left, right) {
        (Value::String(a), Value::String(b)) if a == from => b == to,
        (Value::String(a), Value::String(b)) => a == b && b != to,
        (Value::Array(a), Value::Array(b)) => {
            a.len() == b.len() && a.iter().zip(b).all(|(a, b)| equal_renamed(a, b, from, to))
        }
        (Value::Object(a), Value::Object(b)) => {
            a.len() == b.len() && a.iter().zip(b).all(|(a, b)| a.0 == b.0 && equal_renamed(a.1, b.1, from, to))
        }
        _ => left == right,
    }
}
