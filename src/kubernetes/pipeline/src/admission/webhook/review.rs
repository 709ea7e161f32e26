//! `AdmissionReview` of `admission.k8s.io/v1`: the question.
//!
//! Shape: `k8s.io/api/admission/v1` and
//! `k8s.io/apiserver/pkg/admission/plugin/webhook/request`.

use barque_api::world::format_time;
use barque_api::{Object, Resource};
use bytes::Bytes;
use serde_json::{Map, Value, json};

use super::rules::operation_name;
use crate::request::{AdmissionRequest, FieldValidation, Operation, Propagation, QuestionId};
use crate::shape::{add_served_keys, replicas_path, scale_at, scale_managers, shown, stored, tidy};

/// The subresource whose object stands for another one.
const SCALE: &str = "scale";

/// A review in the making, for one shape of the object.
pub(in crate::admission) struct Review {
    /// Without the uid.
    request: Map<String, Value>,
}

fn kind_of(row: &Resource, subresource: &str, object: &Object) -> Value {
    if is_other_body(row, subresource, object) {
        let (group, version) = barque_api::resource::split_api_version(object.text(&["apiVersion"]));
        return json!({"group": group, "version": version, "kind": object.text(&["kind"])});
    }
    if subresource == SCALE {
        return json!({"group": "autoscaling", "version": "v1", "kind": "Scale"});
    }
    json!({"group": row.group, "version": row.version, "kind": row.kind})
}

fn resource_of(row: &Resource) -> Value {
    json!({"group": row.group, "version": row.version, "resource": row.plural})
}

/// The options of the request, as its kind of operation has them.
fn options(request: &AdmissionRequest<'_>) -> Value {
    let context = request.context;
    let mut options = json!({"apiVersion": "meta.k8s.io/v1"});
    if context.dry_run {
        options["dryRun"] = json!(["All"]);
    }
    for (name, value) in context.memo.sent_options() {
        options[name] = value;
    }
    match request.operation {
        Operation::Connect => return Value::Null,
        Operation::Delete => {
            options["kind"] = json!("DeleteOptions");
            let Some(deletion) = request.deletion else { return options };
            if let Some(seconds) = deletion.grace_period_seconds {
                options["gracePeriodSeconds"] = json!(seconds);
            }
            // Upstream deletes a Namespace on condition of the uid that it has read.
            let namespace = request.old.filter(|_| &*request.target.resource.storage == "namespaces");
            if let Some(uid) = deletion.uid.as_deref().or_else(|| namespace.map(Object::uid)) {
                options["preconditions"]["uid"] = json!(uid);
            }
            if let Some(version) = &deletion.resource_version {
                options["preconditions"]["resourceVersion"] = json!(version);
            }
            if let Some(propagation) = deletion.propagation {
                options["propagationPolicy"] = json!(match propagation {
                    Propagation::Background => "Background",
                    Propagation::Foreground => "Foreground",
                    Propagation::Orphan => "Orphan",
                });
            }
        }
        Operation::Create | Operation::Update => {
            // A patch comes as what it amounts to.
            let create = request.operation == Operation::Create;
            options["kind"] = json!(if create { "CreateOptions" } else { "UpdateOptions" });
            if !context.field_manager.is_empty() && !context.manager_is_guessed {
                options["fieldManager"] = json!(&*context.field_manager);
            }
            match context.field_validation {
                FieldValidation::Ignore => options["fieldValidation"] = json!("Ignore"),
                FieldValidation::Strict => options["fieldValidation"] = json!("Strict"),
                FieldValidation::Warn => {}
            }
        }
    }
    options
}

/// Whether the object is the body of a subresource that has a kind of its own.
fn is_other_body(row: &Resource, subresource: &str, object: &Object) -> bool {
    let kind = object.text(&["kind"]);
    !subresource.is_empty() && !kind.is_empty() && kind != row.kind
}

/// The object as a row shows it, apiVersion and kind included.
fn show(row: &Resource, subresource: &str, object: &Object) -> Value {
    if is_other_body(row, subresource, object) {
        return Value::Object(object.0.clone());
    }
    if subresource == SCALE {
        return Value::Object(scale_at(row, object, object.resource_version()).0);
    }
    let mut shown = shown(row, object.clone());
    shown.set(&["apiVersion"], json!(row.api_version()));
    shown.set(&["kind"], json!(row.kind));
    Value::Object(shown.0)
}

/// The way back from [`show`]: the object becomes what somebody has made of the
/// one that was shown, without fields that its kind does not have and with
/// defaults. False if it was that before.
///
/// # Errors
/// What has a wrong type.
pub(in crate::admission) fn take_back(
    request: &AdmissionRequest<'_>,
    row: &Resource,
    made: Object,
    object: &mut Object,
) -> Result<bool, String> {
    let mut made = made;
    tidy(row, &mut made)?;
    if request.subresource == SCALE && made.kind() == "Scale" {
        let replicas = made.get(&["spec", "replicas"]).cloned().unwrap_or_else(|| json!(0));
        object.set(&replicas_path(&request.target.resource), replicas);
        return Ok(true);
    }
    let mut after = if is_other_body(row, request.subresource, &made) { made } else { stored(row, made) };
    (request.target.resource.strategy.default)(&mut after);
    let changed = after != *object;
    *object = after;
    Ok(changed)
}

impl Review {
    /// The review of a request whose objects are shown as `row` shows them.
    pub(in crate::admission) fn new(request: &AdmissionRequest<'_>, row: &Resource, object: &Object) -> Self {
        let target = request.target;
        let requested = target.requested();
        let is_delete = request.operation == Operation::Delete;
        let body = (!is_delete).then_some(object);
        let mut review = Map::new();
        let mut put = |field: &str, value: Value| review.insert(field.to_owned(), value);
        put("kind", kind_of(row, request.subresource, object));
        put("resource", resource_of(row));
        put("requestKind", kind_of(requested, request.subresource, object));
        put("requestResource", resource_of(requested));
        if !request.subresource.is_empty() {
            put("subResource", json!(request.subresource));
            put("requestSubResource", json!(request.subresource));
        }
        // As upstream: the request is one for the whole collection.
        let is_named = !request.deletion.is_some_and(|deletion| deletion.of_collection);
        if is_named && !target.name.is_empty() {
            put("name", json!(target.name));
        }
        let namespace = namespace_of(request);
        if !namespace.is_empty() {
            put("namespace", json!(namespace));
        }
        put("operation", json!(operation_name(request.operation)));
        put("userInfo", request.context.user.info());
        let mut new = body.map_or(Value::Null, |object| show(row, request.subresource, object));
        // A change gets its version when it is stored; until then it has that of what it changes.
        if request.notes.is_validating()
            && let Some(version) = request.old.and_then(|old| old.get(&["metadata", "resourceVersion"]))
            && let Some(metadata) = new.get_mut("metadata").and_then(Value::as_object_mut)
        {
            metadata.insert("resourceVersion".to_owned(), version.clone());
        }
        put("object", new);
        put("oldObject", request.old.map_or(Value::Null, |old| show(row, request.subresource, old)));
        put("dryRun", json!(request.context.dry_run));
        put("options", options(request));
        Self { request: review }
    }

    /// As [`Review::new`], with the keys that responses have. CEL does without them:
    /// existing policies rely on `has()` being false for an unset field.
    pub(super) fn for_webhook(request: &AdmissionRequest<'_>, row: &Resource, object: &Object) -> Self {
        let mut review = Self::new(request, row, object);
        for field in ["object", "oldObject"] {
            if row.custom().is_none()
                && let Some(Value::Object(object)) = review.request.get_mut(field)
            {
                add_served_keys(object);
            }
        }
        if request.subresource == SCALE && !request.notes.is_validating() {
            review.add_scale_managers(request, row, object);
        }
        review
    }

    /// As upstream, only mutating webhooks see a Scale's managers, and a time on the writer's entry.
    fn add_scale_managers(&mut self, request: &AdmissionRequest<'_>, row: &Resource, object: &Object) {
        let context = request.context;
        let old = request.old.map(|old| scale_managers(row, old)).unwrap_or_default();
        let mut new = scale_managers(row, object);
        for entry in &mut new {
            if entry["subresource"] == SCALE && entry["manager"] == *context.field_manager {
                entry["time"] = json!(context.memo.time().map(format_time));
            }
        }
        for (field, entries) in [("object", new), ("oldObject", old)] {
            if !entries.is_empty() {
                self.request[field]["metadata"]["managedFields"] = Value::Array(entries);
            }
        }
    }

    /// Which question this is, asked of a webhook in one round.
    pub(super) fn id(&self, hook: &str, salt: &str) -> QuestionId {
        let text = serde_json::to_vec(&self.request).unwrap_or_default();
        QuestionId::of(&[hook.as_bytes(), salt.as_bytes(), &text])
    }

    /// The object as it was shown.
    pub(super) fn object(&self) -> &Value {
        &self.request["object"]
    }

    /// All fields but the uid.
    pub(in crate::admission) fn into_request(self) -> Map<String, Value> {
        self.request
    }

    /// The document to send.
    pub(super) fn body(self, uid: &str, version: &str) -> Bytes {
        let mut request = self.request;
        request.insert("uid".to_owned(), json!(uid));
        let version = format!("admission.k8s.io/{version}");
        let review = json!({"kind": "AdmissionReview", "apiVersion": version, "request": request});
        Bytes::from(review.to_string())
    }
}

/// The namespace of the request; a Namespace is in itself.
pub(in crate::admission) fn namespace_of<'a>(request: &AdmissionRequest<'a>) -> &'a str {
    let target = request.target;
    if &*target.resource.storage == "namespaces" { &target.name } else { &target.namespace }
}
