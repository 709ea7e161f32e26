//! Changing objects: replacement, and what all changes have in common.

use std::sync::Arc;

use barque_api::crd::{self, Part};
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::status::FieldErrorKind;
use barque_api::validation::{self, metadata};
use barque_api::{FieldError, Object, Resource, StatusError, managed, storable};
use barque_store::{Precondition, Record, Revision, Snapshot};
use serde_json::Value;

use super::execute::{Plan, Planned};
use super::{
    AdmissionRequest, Door, Notes, Operation, Pipeline, RequestContext, Target, Written, cron_jobs, delete, devices,
    meta, model, requester, services, shown, stored,
};

/// Storage names of kinds that a PUT creates when they are missing.
const CREATED_BY_UPDATE: &[&str] = &[
    "clusterrolebindings.rbac.authorization.k8s.io",
    "clusterroles.rbac.authorization.k8s.io",
    "endpoints",
    "events",
    "leases.coordination.k8s.io",
    "limitranges",
    "rolebindings.rbac.authorization.k8s.io",
    "roles.rbac.authorization.k8s.io",
    "runtimeclasses.node.k8s.io",
    "services",
];

/// Storage names of kinds that are never replaced blindly: whoever writes them
/// says which version was read.
const VERSION_REQUIRED: &[&str] = &[
    crd::STORAGE,
    "apiservices.apiregistration.k8s.io",
    "csidrivers.storage.k8s.io",
    "csinodes.storage.k8s.io",
    "csistoragecapacities.storage.k8s.io",
    "leases.coordination.k8s.io",
    "mutatingadmissionpolicies.admissionregistration.k8s.io",
    "mutatingadmissionpolicybindings.admissionregistration.k8s.io",
    "mutatingwebhookconfigurations.admissionregistration.k8s.io",
    "poddisruptionbudgets.policy",
    "runtimeclasses.node.k8s.io",
    "storageversionmigrations.storagemigration.k8s.io",
    "validatingadmissionpolicies.admissionregistration.k8s.io",
    "validatingadmissionpolicybindings.admissionregistration.k8s.io",
    "validatingwebhookconfigurations.admissionregistration.k8s.io",
    "volumeattachments.storage.k8s.io",
];

impl Pipeline {
    /// Replaces an object (or its status). Without a resourceVersion in the
    /// object the replacement is unconditional, where the kind allows that.
    ///
    /// # Errors
    /// As [`Pipeline::create`]; 409 when the object's resourceVersion or uid
    /// is not the current one.
    pub async fn update(
        &self,
        context: &RequestContext,
        target: &Target,
        door: Door,
        object: Object,
    ) -> Result<Written, StatusError> {
        let context = &context.for_one_operation();
        self.authorize_target(context, "update", target, door.subresource())?;
        let accept = |mut object: Object| -> Result<(Object, Vec<String>), StatusError> {
            meta::match_target(target, &mut object, true)?;
            let mut warnings = model::check(context, &target.resource, &mut object)?;
            warnings.extend(meta::join_owners(&mut object, ""));
            Ok((stored(&target.resource, object), warnings))
        };
        let (object, mut warnings) = accept(object)?;
        let target = self.storage_target(target);
        // A duty that names a version means an object that it has seen.
        let may_create = door == Door::Main
            && (object.resource_version().is_empty() || !context.trusted)
            && CREATED_BY_UPDATE.contains(&&*target.resource.storage);
        if may_create {
            self.provide_namespace(context, &target).await.map_err(|error| error.after_warnings(&warnings))?;
        }
        let mut next = model::for_each_plan(object, context.faults.text(), |object| Ok(accept(object)?.0));
        let written = self
            .execute(context, &target, &mut |snapshot, notes| match snapshot.get(&target.key()) {
                Some(record) => {
                    let object = next()?;
                    require_version(&target, &object)?;
                    meta::check_lock(&target, &object, record)?;
                    self.plan_change(context, &target, door, snapshot, notes, record, object)
                }
                None if may_create => {
                    self.authorize_target(context, "create", &target, "")?;
                    let object = next()?;
                    if !context.trusted {
                        meta::check_uid(&target, &object, "")?;
                    }
                    self.plan_create(context, &target, snapshot, notes, object, Ownership::Update)
                }
                None => Err(target.not_found()),
            })
            .await;
        let mut written = written.map_err(|error| error.after_warnings(&warnings))?;
        warnings.append(&mut written.warnings);
        self.shown_written(&target, Written { warnings, ..written }).await
    }

    /// As [`Pipeline::update`] of the status, with a version of a built-in
    /// object that differs in nothing else. Nothing decoded outlives the plan: it
    /// would wait for the commit, and be left in the history for `apply` to free.
    pub(super) async fn replace_status(
        &self,
        context: &RequestContext,
        target: &Target,
        version: Revision,
        status: &Value,
    ) -> Result<Written, StatusError> {
        let context = &context.for_one_operation();
        self.authorize_target(context, "update", target, "status")?;
        let row = &target.resource;
        self.execute(context, target, &mut |snapshot, notes| {
            let record = snapshot.get(&target.key()).ok_or_else(|| target.not_found())?;
            if record.revision() != version {
                return Err(StatusError::modified(&row.group, &row.plural, &target.name));
            }
            if let Some(plan) = self.plan_pod_status(context, target, snapshot, notes, record, status) {
                return Ok(Planned::Write(plan));
            }
            let put = |plan: &mut Plan, new: Object| plan.put(record.key().clone(), &new);
            self.plan_status(context, target, snapshot, notes, record, &record.object_once(), status, &put)
        })
        .await
    }

    /// The transaction that replaces the status of `current`, the decoded record.
    pub(super) fn plan_status(
        &self,
        context: &RequestContext,
        target: &Target,
        snapshot: &Snapshot,
        notes: &Notes,
        record: &Record,
        current: &Arc<Object>,
        status: &Value,
        put: &dyn Fn(&mut Plan, Object),
    ) -> Result<Planned, StatusError> {
        let row = &target.resource;
        let mut new = Object::default();
        new.set(&["status"], status.clone());
        let others = current.0.iter().filter(|(field, _)| !matches!(field.as_str(), "spec" | "status"));
        new.0.extend(others.map(|(field, value)| (field.clone(), value.clone())));
        meta::match_target(target, &mut new, true)?;
        notes.warn_all(model::check(context, row, &mut new)?);
        let old = model::completed(current);
        // Not checked: whatever became of it, the door would put this one back.
        if let Some(spec) = old.get(&["spec"]) {
            new.set(&["spec"], spec.clone());
        }
        self.plan_change_with(context, target, Door::Status, snapshot, notes, record, &old, new, Ownership::Update, put)
    }

    /// The transaction that gives a record a new content, both in the stored
    /// shape. Locks have been compared before.
    pub(super) fn plan_change(
        &self,
        context: &RequestContext,
        target: &Target,
        door: Door,
        snapshot: &Snapshot,
        notes: &Notes,
        record: &Record,
        new: Object,
    ) -> Result<Planned, StatusError> {
        let old = Self::current(context, &target.resource, record)?;
        self.plan_change_as(context, target, door, snapshot, notes, record, &old, new, Ownership::Update)
    }

    /// As [`Pipeline::plan_change`], for who has `old` at hand: what
    /// [`Pipeline::current`] makes of the record.
    pub(super) fn plan_change_as(
        &self,
        context: &RequestContext,
        target: &Target,
        door: Door,
        snapshot: &Snapshot,
        notes: &Notes,
        record: &Record,
        old: &Object,
        new: Object,
        ownership: Ownership,
    ) -> Result<Planned, StatusError> {
        let put = |plan: &mut Plan, new: Object| plan.put(record.key().clone(), &new);
        self.plan_change_with(context, target, door, snapshot, notes, record, old, new, ownership, &put)
    }

    /// As [`Pipeline::plan_change_as`]; `put` adds the final object to the plan.
    fn plan_change_with(
        &self,
        context: &RequestContext,
        target: &Target,
        door: Door,
        snapshot: &Snapshot,
        notes: &Notes,
        record: &Record,
        old: &Object,
        new: Object,
        ownership: Ownership,
        put: &dyn Fn(&mut Plan, Object),
    ) -> Result<Planned, StatusError> {
        let row = &target.resource;
        let request = AdmissionRequest {
            operation: Operation::Update,
            target,
            subresource: door.subresource(),
            old: Some(old),
            context,
            snapshot,
            deletion: None,
            notes,
        };
        let now = context.memo.now(&self.world);
        let mut new = new;
        model::default(row, &mut new, now);
        if ownership == Ownership::Update {
            // By what was sent: what admission and the server add is nobody's.
            own_change(context, target, door, &mut new, old, now);
        }
        self.mutate(&request, &mut new)?;
        // After admission, which gets no more through a door than the client.
        let mut new = prepared(row, door, new, old, now);
        model::default(row, &mut new, now);
        managed::keep_times(&mut new, old);
        storable::check(&new, Some(old))?;
        let mut errors = metadata::validate_update(row, &new, old);
        match door {
            Door::Main | Door::Scale => {
                errors.extend((row.strategy.validate)(&new));
                errors.extend((row.strategy.validate_update)(&new, old));
                if let Some(requested) = &target.requested {
                    // A shape that is not the stored one may be stricter.
                    let own = |object: &Object| shown(requested, object.clone());
                    errors.extend((requested.strategy.validate_update)(&own(&new), &own(old)));
                }
            }
            Door::Status => {
                errors.extend(devices::check_allocation(target, &new, old, snapshot));
                errors.extend(self.check_claim_status(context, target, &new, old, snapshot));
                errors.extend((row.strategy.validate_status_update)(&new, old));
            }
            Door::Part(part) => errors.extend((part.validate_update)(&new, old)),
        }
        if let Some(custom) = row.custom() {
            let part = if door == Door::Status { Part::Status } else { Part::Main };
            let mut warnings = Vec::new();
            errors.extend(custom.validate_update(&new, old, part, &mut warnings));
            notes.warn_all(warnings);
        }
        validation::forgive_known(&mut errors, || match door {
            Door::Status => (row.strategy.validate_status_update)(old, old),
            Door::Main | Door::Scale | Door::Part(_) => (row.strategy.validate)(old),
        });
        errors.dedup();
        if !errors.is_empty() {
            // Kubernetes refuses an escalation before it validates.
            self.check_escalation(&request, &new)?;
            return Err(target.invalid(&target.name, &errors));
        }
        let mut plan = Plan::default();
        if door == Door::Status {
            notes.warn_all((row.strategy.status_warnings)(&new));
        } else {
            notes.warn_all((row.strategy.warnings)(&new, Some(old)));
        }
        plan.preconditions.push(Precondition::Revision(record.key().clone(), record.revision()));
        if door != Door::Status {
            meta::bump_generation(row, &mut new, old);
        }
        let is_finished = meta::is_finished(&row.storage, &new);
        // A status changes no allocation, and is welcome even when the cluster no
        // longer has a family of the Service.
        let extra = if is_finished || door == Door::Status {
            services::Allocations::default()
        } else {
            self.service_hook(context, target, snapshot, Some(old), &mut new)?
        };
        let admitted = self.admit(&request, &new)?;
        if is_finished {
            delete::plan_end(target, snapshot, record, &Self::for_storage(context, row, new)?, &mut plan);
            plan.take_along(admitted);
            return Ok(Planned::Write(plan));
        }
        put(&mut plan, Self::for_storage(context, row, new)?);
        extra.join(&mut plan);
        plan.take_along(admitted);
        Ok(Planned::Write(plan))
    }
}

/// Gives the writer the fields that it changes.
fn own_change(context: &RequestContext, target: &Target, door: Door, new: &mut Object, old: &Object, now: Timestamp) {
    if door == Door::Scale {
        let path = crate::shape::replicas_path(&target.resource);
        let (field, replicas) = (managed::ReplicasField::at(&path), new.integer(&path));
        if replicas != old.integer(&path) && (replicas == Some(0) || field.is_unowned(old)) {
            field.disown(new);
            return;
        }
    }
    if !matches!(door, Door::Part(_)) {
        model::own_fields(context, target.requested(), Some(old), new, door, now);
        return;
    }
    // Which fields a part has shows only by taking it.
    let mut passed = meta::through_door(door, &target.resource, new.clone(), old);
    model::own_fields(context, target.requested(), Some(old), &mut passed, door, now);
    model::take_managers(new, passed);
}

/// What the door lets through of a change, with what the server keeps, drops and
/// stamps.
fn prepared(row: &Resource, door: Door, new: Object, old: &Object, now: Timestamp) -> Object {
    let mut new = meta::through_door(door, row, new, old);
    match door {
        Door::Main | Door::Scale => {
            (row.strategy.prepare_update)(&mut new, old);
            if &*row.storage == services::SERVICES {
                services::inherit(&mut new, old);
            } else if &*row.storage == cron_jobs::CRON_JOBS {
                cron_jobs::note_edit(&mut new, old, now);
            }
        }
        Door::Status => {
            requester::keep_approval(&row.storage, &mut new, old);
            (row.strategy.prepare_status)(&mut new, old, now);
        }
        Door::Part(_) => (row.strategy.prepare_status)(&mut new, old, now),
    }
    meta::keep_system_fields(&mut new, old);
    new
}

/// Refuses an unconditional replacement of what must not be replaced blindly.
pub(super) fn require_version(target: &Target, object: &Object) -> Result<(), StatusError> {
    let row = &target.resource;
    let required = VERSION_REQUIRED.contains(&&*row.storage) || row.custom().is_some();
    if !required || !matches!(object.resource_version(), "" | "0") {
        return Ok(());
    }
    let error = FieldError {
        kind: FieldErrorKind::Invalid,
        field: "metadata.resourceVersion".to_owned(),
        message: "Invalid value: 0: must be specified for an update".to_owned(),
    };
    // Named after the collection, not the kind.
    Err(StatusError::invalid(&row.group, &row.plural, &target.name, &[error]))
}

/// Who sees to `managedFields`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Ownership {
    /// The change is an ordinary update: ownership follows from the difference.
    Update,
    /// Server-side apply has settled it already.
    Settled,
}
