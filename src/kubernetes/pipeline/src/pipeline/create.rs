//! Creating objects.

use std::sync::Arc;

use barque_api::validation::metadata;
use barque_api::{Object, Reason, StatusError, storable};
use barque_store::{Op, Precondition, Snapshot};

use super::execute::{Plan, Planned};
use super::template::Template;
use super::update::Ownership;
use super::{
    AdmissionRequest, Door, Notes, Operation, Pipeline, RequestContext, Target, Written, devices, meta, model,
    requester, stored,
};

/// Attempts at a free name for `generateName`.
const MAX_NAME_ATTEMPTS: usize = 8;

impl Pipeline {
    /// Creates an object in the target's collection. The object is in the
    /// shape of the target's row, decoded but not checked.
    ///
    /// # Errors
    /// 400 when the body does not belong here, 403, 404 for the namespace,
    /// 409 when the name is taken, 422, and the store's own failures.
    pub async fn create(
        &self,
        context: &RequestContext,
        target: &Target,
        object: Object,
    ) -> Result<Written, StatusError> {
        let context = &context.for_one_operation();
        self.authorize_target(context, "create", target, "")?;
        let accept = |mut object: Object| -> Result<(Object, Vec<String>), StatusError> {
            meta::match_target(target, &mut object, false)?;
            // Upstream checks this in its storage, which a dry run does not reach.
            if !context.dry_run && !matches!(object.resource_version(), "" | "0") {
                return Err(StatusError::bad_request("resourceVersion should not be set on objects to be created"));
            }
            let mut warnings = model::check(context, &target.resource, &mut object)?;
            warnings.extend(meta::join_owners(&mut object, ""));
            check_own_shape(target, &object).map_err(|error| error.after_warnings(&warnings))?;
            Ok((stored(&target.resource, object), warnings))
        };
        let (object, mut warnings) = accept(object)?;
        let warned = |error: StatusError| error.after_warnings(&warnings);
        let target = self.storage_target(target);
        self.provide_namespace(context, &target).await.map_err(warned)?;
        self.await_account(&target, &object).await;
        let mut next = model::for_each_plan(object, context.faults.text(), |object| Ok(accept(object)?.0));
        let written = self
            .execute(context, &target, &mut |snapshot, notes| {
                self.plan_create(context, &target, snapshot, notes, next()?, Ownership::Update)
            })
            .await;
        let mut written = written.map_err(warned)?;
        warnings.append(&mut written.warnings);
        self.shown_written(&target, Written { warnings, ..written }).await
    }

    /// The same target with the row in whose shape objects are stored.
    pub(super) fn storage_target(&self, target: &Target) -> Target {
        if target.resource.conversion.is_none() {
            return target.clone();
        }
        let registry = self.registry();
        let row = registry.by_storage(&target.resource.storage).unwrap_or(&target.resource);
        let requested = Some(Arc::clone(&target.resource));
        Target { requested, ..Target::new(row, target.namespace.as_str(), target.name.as_str()) }
    }

    /// Gives an object that asks for it a name that is free. True if it did.
    fn name_new(&self, context: &RequestContext, target: &Target, snapshot: &Snapshot, object: &mut Object) -> bool {
        if !object.name().is_empty() {
            return false;
        }
        for attempt in 1..=MAX_NAME_ATTEMPTS {
            object.remove(&["metadata", "name"]);
            if !meta::generate_name(&self.world, &context.memo, attempt, object) {
                return false;
            }
            if snapshot.get(&target.named(object.name()).key()).is_none() {
                break;
            }
        }
        true
    }

    /// The transaction that creates an object given in its stored shape.
    pub(super) fn plan_create(
        &self,
        context: &RequestContext,
        target: &Target,
        snapshot: &Snapshot,
        notes: &Notes,
        object: Object,
        ownership: Ownership,
    ) -> Result<Planned, StatusError> {
        self.plan_create_from(context, target, snapshot, notes, object, ownership, None)
    }

    /// As [`Pipeline::plan_create`]. An object from a `template` has its defaults
    /// already, and the template holds its `managedFields`.
    pub(super) fn plan_create_from(
        &self,
        context: &RequestContext,
        target: &Target,
        snapshot: &Snapshot,
        notes: &Notes,
        object: Object,
        ownership: Ownership,
        template: Option<&Template>,
    ) -> Result<Planned, StatusError> {
        let row = &target.resource;
        let mut object = object;
        let target = &target.named(object.name());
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
        let now = context.memo.now(&self.world);
        if template.is_none() {
            meta::wipe_new(&mut object);
            model::default(row, &mut object, now);
            if ownership == Ownership::Update {
                // Before admission: what it adds is nobody's.
                model::own_fields(context, target.requested(), None, &mut object, Door::Main, now);
            }
        }
        self.mutate(&request, &mut object)?;
        if row.namespaced {
            // Admission may have changed it.
            meta::check_namespace(target, &object)?;
        }
        requester::sign(context, &row.storage, &mut object);
        model::default(row, &mut object, now);
        let generated = self.name_new(context, target, snapshot, &mut object);
        meta::stamp_new(&self.world, &context.memo, row.tracks_generation, &mut object);
        (row.strategy.prepare_create)(&mut object);
        if let Some(custom) = row.custom() {
            custom.prepare_create(&mut object);
        }
        let target = target.named(object.name());
        let known_valid = template.is_some_and(|template| template.is_known_valid(&object));
        if !known_valid {
            if let Some(template) = template {
                template.add_managed_fields(&mut object);
            }
            storable::check(&object, None)?;
        }

        let mut plan = Plan { created: true, ..Plan::default() };
        let mut errors = metadata::validate(row, &object);
        errors.extend(devices::check_requests(&target, &object, snapshot));
        if !known_valid {
            errors.extend((row.strategy.validate)(&object));
            errors.extend((row.strategy.validate_create)(&object));
        }
        if let Some(custom) = row.custom() {
            errors = custom.validate_create(&object, errors);
        }
        errors.dedup();
        if !errors.is_empty() {
            // Kubernetes refuses an escalation before it validates.
            self.check_escalation(&request, &object)?;
            crate::admission::advice::on_default_limit(&request, &object, &mut errors);
            return Err(target.invalid(object.name(), &errors));
        }
        if !known_valid {
            notes.warn_all((row.strategy.warnings)(&object, None));
            if let Some(template) = template {
                template.set_valid(&object);
            }
        }
        let key = target.key();
        let name_taken = snapshot.get(&key).map(|existing| taken(&target, &existing.object_once(), generated));
        let extra = match self.service_hook(context, &target, snapshot, None, &mut object) {
            Ok(extra) => extra,
            // Who creates a Service twice is told that, not that it has its own address.
            Err(error) => return Err(name_taken.unwrap_or(error)),
        };
        let admitted = self.admit(&AdmissionRequest { target: &target, ..request }, &object)?;
        if let Some(error) = name_taken {
            return Err(error);
        }
        plan.preconditions.push(Precondition::Absent(key.clone()));
        plan.preconditions.extend(Self::definition_holds(&target, snapshot)?);
        match template {
            Some(template) => plan.ops.push(Op::Put(key, template.encode(&object))),
            None => plan.put(key, &Self::for_storage(context, row, object)?),
        }
        extra.join(&mut plan);
        plan.take_along(admitted);
        Ok(Planned::Write(plan))
    }
}

/// The rules of a row whose shape is not the stored one; those of the stored
/// shape come later.
fn check_own_shape(target: &Target, object: &Object) -> Result<(), StatusError> {
    if target.resource.conversion.is_none() {
        return Ok(());
    }
    let errors = (target.resource.strategy.validate_create)(object);
    // Named after the group in which it is stored.
    let group = target.resource.storage.split_once('.').map_or("", |(_, group)| group);
    if errors.is_empty() {
        Ok(())
    } else {
        Err(StatusError::invalid(group, &target.resource.kind, object.name(), &errors))
    }
}

fn taken(target: &Target, existing: &Object, generated: bool) -> StatusError {
    let row = &target.resource;
    let mut error = StatusError::already_exists(&row.group, &row.plural, &target.name);
    if generated {
        error.message.push_str(", the server was not able to generate a unique name for the object");
        error.retry_after_seconds = Some(1);
    } else if existing.is_terminating() {
        error.message = format!("object is being deleted: {}", error.message);
    }
    debug_assert_eq!(error.reason, Reason::AlreadyExists);
    error
}
