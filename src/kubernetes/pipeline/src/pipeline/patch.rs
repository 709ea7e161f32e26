//! Patches of all four kinds. They are applied to the newest version, again
//! and again while other writes come in between, unless the patch itself
//! names a version.

use std::sync::Arc;

use barque_api::patch::PatchType;
use barque_api::resource::split_api_version;
use barque_api::schema::TypeDef;
use barque_api::{FieldError, Object, StatusError, managed, patch};
use barque_store::Snapshot;
use serde_json::{Value, json};

use super::execute::Planned;
use super::releases::health::configuration::STAMP;
use super::update::{Ownership, require_version};
use super::{Door, Notes, Patch, Pipeline, RequestContext, Target, Written, meta, model, shown, stored, string_data};
use crate::shape::{add_served_keys, replicas_path};

impl Pipeline {
    /// Patches an object (or its status).
    ///
    /// # Errors
    /// 400 for a patch that cannot be read, 409 for field conflicts of an
    /// apply or a version that is not the current one, 415 and 422 as for
    /// [`barque_api::patch::apply`]; as [`Pipeline::update`].
    pub async fn patch(
        &self,
        context: &RequestContext,
        target: &Target,
        door: Door,
        change: &Patch,
    ) -> Result<Written, StatusError> {
        let context = &context.for_one_operation();
        self.authorize_target(context, "patch", target, door.subresource())?;
        if change.kind == PatchType::Apply {
            return self.apply(context, target, door, change).await;
        }
        let storage = self.storage_target(target);
        let mut warnings = Vec::new();
        let written = self
            .execute(context, &storage, &mut |snapshot, notes| {
                let record = snapshot.get(&storage.key()).ok_or_else(|| target.not_found())?;
                let old = Self::current(context, &storage.resource, record)?;
                let current = as_named(target, &old);
                // Custom resources have no strategic merge patch.
                let shape = model::shape(&target.resource).filter(|_| target.resource.custom().is_none());
                let mut new = patched(&current, change, shape)?;
                meta::match_type(&target.resource, &mut new)
                    .map_err(|error| changed_type(target, change, &new, error))?;
                meta::match_target(target, &mut new, true)?;
                warnings = model::check(context, &target.resource, &mut new)
                    .map_err(|error| patch_error(&target.resource.kind, change, &error))?;
                // In upstream's words, which looks at a patched object only then.
                warnings.extend(meta::join_owners(&mut new, meta::AFTER_ADMISSION));
                require_version(target, &new)?;
                meta::check_patch_lock(context, target, &new, record)?;
                let new = stored(&target.resource, new);
                self.plan_change_as(context, &storage, door, snapshot, notes, record, &old, new, Ownership::Update)
            })
            .await;
        let mut written = written.map_err(|error| error.after_warnings(&warnings))?;
        warnings.append(&mut written.warnings);
        self.shown_written(target, Written { warnings, ..written }).await
    }

    async fn apply(
        &self,
        context: &RequestContext,
        target: &Target,
        door: Door,
        change: &Patch,
    ) -> Result<Written, StatusError> {
        let mut intent = read_intent(context, target, &change.body)?;
        let mut warnings = model::check_intent(context, &target.resource, &mut intent)?;
        // As upstream, a namespace that is corrected after the merge counts as a change, and so dates the entry.
        if let Some(namespace) = change.body["metadata"]["namespace"].as_str() {
            intent.set(&["metadata", "namespace"], json!(namespace));
        }
        let is_named = change.body["metadata"]["name"].as_str().is_some_and(|name| !name.is_empty());
        let storage = self.storage_target(target);
        let written = self
            .execute(context, &storage, &mut |snapshot, notes| {
                self.plan_intent(context, target, door, snapshot, notes, &intent, Manner::Plain { is_named })
            })
            .await;
        let mut written = written.map_err(|error| error.after_warnings(&warnings))?;
        warnings.append(&mut written.warnings);
        self.shown_written(target, Written { warnings, ..written }).await
    }

    /// The transaction of a server-side apply. `is_named`: the body itself, not only
    /// the path, names the object.
    pub(super) fn plan_intent(
        &self,
        context: &RequestContext,
        target: &Target,
        door: Door,
        snapshot: &Snapshot,
        notes: &Notes,
        intent: &Object,
        manner: Manner<'_>,
    ) -> Result<Planned, StatusError> {
        let storage = self.storage_target(target);
        match snapshot.get(&storage.key()) {
            Some(record) => {
                meta::check_patch_lock(context, target, intent, record)?;
                let old = Self::current(context, &storage.resource, record)?;
                let new = self.merged(context, target, door, Some(&as_named(target, &old)), intent, manner)?;
                self.plan_change_as(context, &storage, door, snapshot, notes, record, &old, new, Ownership::Settled)
            }
            None if door == Door::Main => {
                self.authorize_target(context, "create", target, "")?;
                if matches!(manner, Manner::Plain { is_named: false }) {
                    // Only what is there has a name that need not be said.
                    return Err(meta::unnamed(target));
                }
                if !intent.uid().is_empty() {
                    return Err(target.conflict(&format!(
                        "uid mismatch: the provided object specified uid {}, and no existing object was found",
                        intent.uid()
                    )));
                }
                let new = self.merged(context, target, door, None, intent, manner)?;
                self.plan_create(context, &storage, snapshot, notes, new, Ownership::Settled)
            }
            None => Err(target.not_found()),
        }
    }

    /// The result of an apply, as it is stored.
    fn merged(
        &self,
        context: &RequestContext,
        target: &Target,
        door: Door,
        live: Option<&Object>,
        intent: &Object,
        manner: Manner<'_>,
    ) -> Result<Object, StatusError> {
        let (row, now) = (&target.resource, context.memo.now(&self.world));
        let replicas = (door == Door::Main && row.subresource("scale").is_some()).then(|| replicas_path(row));
        let replicas = replicas.as_deref().filter(|path| intent.get(path).is_some());
        let Manner::LikeKubectl { with_duplicates, stamp } = manner else {
            let corrected =
                live.zip(replicas).and_then(|(live, path)| managed::ReplicasField::at(path).without_stale_owner(live));
            let mut new = model::apply(context, row, corrected.as_ref().or(live), intent, door, now)?;
            meta::match_target(target, &mut new, true)?;
            return Ok(stored(row, new));
        };
        let taken = live.and_then(|live| managed::take_over_client_side(live, &context.field_manager));
        let base = taken.as_ref().or(live);
        // This apply does not undo a scale unless it is forced: a stopped workload's data may be under repair.
        // A number that nobody owns comes from a scale, unless it may be the default.
        let guarded = base.zip(replicas).and_then(|(base, path)| {
            let number = base.integer(path)?;
            let is_scaled = if row.custom().is_some() { number == 0 } else { number != 1 };
            if is_scaled { managed::ReplicasField::at(path).with_unknown_owner(base) } else { None }
        });
        let mut new = model::apply(context, row, guarded.as_ref().or(base), intent, door, now)?;
        if let Some(live) = live.filter(|_| &*row.storage == "secrets") {
            string_data::prune(live, &mut new, &context.field_manager);
        }
        if let Some((whole, shape)) = with_duplicates.zip(crate::shape::shape(row)) {
            managed::restore_duplicates(&mut new, whole, shape);
            model::check(context, row, &mut new)?;
        }
        if let Some(stamp) = stamp {
            new.set(STAMP, json!(stamp.to_string()));
        }
        Ok(stored(row, new))
    }
}

/// Which kind of server-side apply.
#[derive(Clone, Copy)]
pub(super) enum Manner<'a> {
    /// As the API defines it. `is_named`: the body has the object's name.
    Plain { is_named: bool },
    /// It takes over from client-side apply, accepts the same, and removes what has left a Secret's `stringData`.
    /// `with_duplicates` is the whole configuration, if its lists had to lose elements. `stamp` is a workload's
    /// [`STAMP`].
    LikeKubectl { with_duplicates: Option<&'a Object>, stamp: Option<i64> },
}

/// Applies a patch other than server-side apply. As upstream, a strategic merge patch
/// may name any `kind` and `apiVersion`: they are dropped, for
/// [`meta::match_target`] to fill in.
pub(super) fn patched(object: &Object, change: &Patch, shape: Option<&TypeDef>) -> Result<Object, StatusError> {
    // A JSON patch may remove or test any key that its author has read.
    let served = (change.kind == PatchType::Json && shape.is_some()).then(|| {
        let mut served = object.clone();
        add_served_keys(&mut served.0);
        served
    });
    let mut new = patch::apply(change.kind, served.as_ref().unwrap_or(object), &change.body, shape)?;
    if change.kind == PatchType::Strategic {
        for field in ["apiVersion", "kind"] {
            if new.get(&[field]).is_some_and(Value::is_string) {
                new.remove(&[field]);
            }
        }
    }
    Ok(new)
}

/// A stored object in the shape that the target names: a copy only where that is
/// another one.
fn as_named(target: &Target, object: &Arc<Object>) -> Arc<Object> {
    if target.resource.conversion.is_none() {
        return Arc::clone(object);
    }
    Arc::new(shown(&target.resource, Object::clone(object)))
}

/// What somebody applies to a target, if it can be that.
pub(super) fn read_intent(context: &RequestContext, target: &Target, body: &Value) -> Result<Object, StatusError> {
    if context.field_manager.is_empty() {
        let error = FieldError::required("fieldManager", "is required for apply patch");
        return Err(StatusError::invalid("meta.k8s.io", "PatchOptions", "", &[error]));
    }
    let mut intent = Object::from_value(body.clone())
        .map_err(|_| StatusError::bad_request("error decoding YAML: the document is not an object"))?;
    let row = &target.resource;
    if intent.api_version() != row.api_version() || intent.kind() != row.kind {
        let (group, version) = split_api_version(intent.api_version());
        let kind = intent.kind();
        return Err(StatusError::bad_request(format!("invalid object type: {group}/{version}, Kind={kind}")));
    }
    if intent.name().is_empty() {
        intent.set(&["metadata", "name"], json!(target.name));
    }
    meta::match_target(target, &mut intent, true)?;
    if intent.get(&["metadata", "managedFields"]).is_some_and(|fields| !fields.is_null()) {
        return Err(StatusError::bad_request("metadata.managedFields must be nil"));
    }
    Ok(intent)
}

/// 422 for a patch whose result [`meta::match_type`] refused with `error`.
fn changed_type(target: &Target, change: &Patch, new: &Object, error: StatusError) -> StatusError {
    let (row, given) = (&target.resource, new.api_version());
    let expected = row.api_version();
    if error.reason == barque_api::Reason::Invalid {
        error
    } else if row.custom().is_some() && !given.is_empty() && given != expected {
        let field = FieldError::invalid("apiVersion", &json!(given), &format!("must be {expected}"));
        StatusError::invalid(&row.group, &row.kind, &target.name, &[field])
    } else {
        patch_error(&row.kind, change, &error)
    }
}

/// What a patch makes of an object is judged like a field of the patch.
pub(super) fn patch_error(kind: &str, change: &Patch, error: &StatusError) -> StatusError {
    let about_whole_object = format!(" cannot be handled as a {kind}: ");
    let why = error.message.split_once(&about_whole_object).map_or(error.message.as_str(), |(_, why)| why);
    let field = FieldError::invalid("patch", &json!(change.body.to_string()), why);
    StatusError::invalid("", "", "", &[field])
}
