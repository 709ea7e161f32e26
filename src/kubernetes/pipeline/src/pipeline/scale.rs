//! The `scale` subresource: an `autoscaling/v1` Scale over `spec.replicas`.
//! And `finalize`, the door to `spec.finalizers` of Namespaces.

use std::sync::Arc;

use barque_api::patch::PatchType;
use barque_api::validation::metadata::validate_labels_and_annotations;
use barque_api::{FieldError, Object, Resource, StatusError, kinds};
use barque_store::{Draft, Record};
use serde_json::{Value, json};

use super::patch::{patch_error, patched, read_intent};
use super::update::Ownership;
use super::{Consistency, Door, Patch, Pipeline, RequestContext, Target, Written, meta, model};
use crate::shape::{replicas_path, scale_at};

/// The Scale of an object.
#[must_use]
pub fn scale_of(row: &Resource, record: &Record) -> Object {
    scale_at(row, &record.object_cached(), &record.revision().to_string())
}

/// An object that does not say how many replicas it wants has no Scale.
fn check_replicas(row: &Resource, object: &Object) -> Result<(), StatusError> {
    let Some(scale) = row.custom().and_then(|custom| custom.version().scale.as_ref()) else { return Ok(()) };
    if scale.replicas(object).is_some() {
        return Ok(());
    }
    let path = scale.spec_replicas.join(".");
    Err(StatusError::internal(format!("the spec replicas field \".{path}\" does not exist")))
}

/// The Scale of a target, as a target of its own kind.
fn scale_target(target: &Target) -> Target {
    Target::new(&Arc::new(kinds::scale()), target.namespace.as_str(), target.name.as_str())
}

/// The number of replicas that a Scale asks for.
fn replicas_of(target: &Target, scale: &Object) -> Result<i64, StatusError> {
    let errors = scale.get(&["metadata"]).map(validate_labels_and_annotations).unwrap_or_default();
    if !errors.is_empty() {
        return Err(StatusError::invalid("autoscaling", "Scale", &target.name, &errors));
    }
    let Some(replicas) = scale.get(&["spec", "replicas"]).filter(|replicas| !replicas.is_null()) else { return Ok(0) };
    match replicas.as_i64() {
        Some(number @ 0..=0x7fff_ffff) => Ok(number),
        // The object's validation refuses it, and names the object's own field.
        Some(number) if target.resource.custom().is_some() => Ok(number),
        Some(_) => {
            let error = FieldError::invalid("spec.replicas", replicas, "must be greater than or equal to 0");
            Err(StatusError::invalid("autoscaling", "Scale", &target.name, &[error]))
        }
        None => Err(StatusError::bad_request(
            "Scale in version \"v1\" cannot be handled as a Scale: json: cannot unmarshal into Go struct field \
             ScaleSpec.spec.replicas of type int32",
        )),
    }
}

impl Pipeline {
    /// Reads the Scale of an object.
    ///
    /// # Errors
    /// As [`Pipeline::get`].
    pub async fn get_scale(
        &self,
        context: &RequestContext,
        target: &Target,
        consistency: Consistency,
    ) -> Result<Object, StatusError> {
        self.authorize_target(context, "get", target, "scale")?;
        let record = self.fetch(target, consistency).await?;
        check_replicas(&target.resource, &record.object_cached())?;
        Ok(scale_of(&target.resource, &record))
    }

    /// Sets the number of replicas from a Scale.
    ///
    /// # Errors
    /// As [`Pipeline::update`].
    pub async fn update_scale(
        &self,
        context: &RequestContext,
        target: &Target,
        scale: Object,
    ) -> Result<Written, StatusError> {
        let context = &context.for_one_operation();
        self.authorize_target(context, "update", target, "scale")?;
        let own = scale_target(target);
        let mut scale = scale;
        meta::match_target(&own, &mut scale, true)?;
        let warnings = model::check(context, &own.resource, &mut scale)?;
        let written = self.change_scale(context, target, &mut |_| Ok(scale.clone())).await;
        let mut written = written.map_err(|error| error.after_warnings(&warnings))?;
        written.warnings.splice(0..0, warnings);
        Ok(written)
    }

    /// Patches the Scale of an object.
    ///
    /// # Errors
    /// As [`Pipeline::patch`].
    pub async fn patch_scale(
        &self,
        context: &RequestContext,
        target: &Target,
        change: &Patch,
    ) -> Result<Written, StatusError> {
        let context = &context.for_one_operation();
        self.authorize_target(context, "patch", target, "scale")?;
        if change.kind == PatchType::Apply {
            return self.apply_scale(context, target, &change.body).await;
        }
        let own = scale_target(target);
        let mut warnings = Vec::new();
        let written = self
            .change_scale(context, target, &mut |scale| {
                let mut new = patched(&scale, change, model::shape(&own.resource))?;
                meta::match_target(&own, &mut new, true)?;
                warnings = model::check(context, &own.resource, &mut new)
                    .map_err(|error| patch_error(&own.resource.kind, change, &error))?;
                let row = &target.resource;
                if row.custom().is_none() && !new.uid().is_empty() && new.uid() != scale.uid() {
                    // Only here does upstream name the subresource.
                    let (given, current) = (new.uid(), scale.uid());
                    let why =
                        format!("Precondition failed: UID in precondition: {given}, UID in object meta: {current}");
                    return Err(StatusError::conflict(
                        &row.group,
                        &format!("{}/scale", row.plural),
                        &target.name,
                        &why,
                    ));
                }
                Ok(new)
            })
            .await;
        let mut written = written.map_err(|error| error.after_warnings(&warnings))?;
        written.warnings.splice(0..0, warnings);
        Ok(written)
    }

    /// Server-side apply of a Scale: whoever applies it comes to own the number
    /// of replicas of the object.
    async fn apply_scale(
        &self,
        context: &RequestContext,
        target: &Target,
        body: &Value,
    ) -> Result<Written, StatusError> {
        let row = &target.resource;
        let scale = scale_target(target);
        let mut intent = read_intent(context, &scale, body)?;
        let warnings = model::check_intent(context, &scale.resource, &mut intent)?;
        let wanted = replicas_of(target, &intent)?;
        let mut config = Object::default();
        config.set(&["apiVersion"], json!(row.api_version()));
        config.set(&["kind"], json!(row.kind));
        config.set(&["metadata", "name"], json!(target.name));
        if intent.get(&["spec", "replicas"]).is_some() {
            config.set(&replicas_path(row), json!(wanted));
        }
        let written = self
            .execute(context, target, &mut |snapshot, notes| {
                let record = snapshot.get(&target.key()).ok_or_else(|| target.not_found())?;
                meta::check_lock(target, &intent, record)?;
                let current = Self::current(context, row, record)?;
                let now = context.memo.now(&self.world);
                let mut new = model::apply(context, row, Some(&*current), &config, Door::Scale, now)?;
                if new.get(&replicas_path(row)).is_none() {
                    // A Scale without a number is one of none.
                    new.set(&replicas_path(row), json!(0));
                }
                self.plan_change_as(
                    context,
                    target,
                    Door::Scale,
                    snapshot,
                    notes,
                    record,
                    &current,
                    new,
                    Ownership::Settled,
                )
            })
            .await;
        let mut written = written.map_err(|error| error.after_warnings(&warnings))?;
        written.warnings.splice(0..0, warnings);
        self.shown_written(target, written).await
    }

    async fn change_scale(
        &self,
        context: &RequestContext,
        target: &Target,
        change: &mut (dyn FnMut(Object) -> Result<Object, StatusError> + Send),
    ) -> Result<Written, StatusError> {
        let written = self
            .execute(context, target, &mut |snapshot, notes| {
                let record = snapshot.get(&target.key()).ok_or_else(|| target.not_found())?;
                let row = &target.resource;
                let current = Self::current(context, row, record)?;
                let shown = Record::seal(record.key().clone(), &Draft::encode(&current), record.revision());
                let scale = change(scale_of(row, &shown))?;
                let replicas = replicas_of(target, &scale)?;
                meta::check_lock(target, &scale, record)?;
                let mut new = Object::clone(&current);
                match row.custom().and_then(|custom| custom.version().scale.as_ref()) {
                    Some(scale) => scale.set_replicas(&mut new, replicas),
                    None => new.set(&["spec", "replicas"], json!(replicas)),
                }
                self.plan_change(context, target, Door::Scale, snapshot, notes, record, new)
            })
            .await?;
        self.shown_written(target, written).await
    }

    /// Replaces `spec.finalizers` of a Namespace; the last one gone, a
    /// terminating namespace is gone too.
    ///
    /// # Errors
    /// 403, 404, 409.
    pub async fn finalize(
        &self,
        context: &RequestContext,
        target: &Target,
        namespace: Object,
    ) -> Result<Written, StatusError> {
        let part = target.resource.subresource("finalize").and_then(|subresource| subresource.part);
        let part = part
            .ok_or_else(|| StatusError::internal(format!("{} have no finalize subresource", target.resource.plural)))?;
        self.update(context, target, Door::Part(part), namespace).await
    }
}
