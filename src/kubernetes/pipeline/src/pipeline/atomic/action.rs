//! Items that no client sent: deletions by pruning, and the objects of a rollback. They are decided
//! while planning, so each attempt sees the object that its precondition names.

use barque_api::{Object, StatusError, crd};
use serde_json::json;

use super::stage::Stage;
use super::{Address, Item};
use crate::pipeline::execute::{Plan, Planned};
use crate::pipeline::releases::{Changed, Member, Undo, protect, undo};
use crate::pipeline::update::Ownership;
use crate::pipeline::{DeleteOptions, Door, Notes, Pipeline, Propagation, RequestContext};

/// What an item does.
pub(super) enum Action {
    /// Server-side apply of its document.
    Apply,
    /// Deletes the object if it has this uid.
    Prune { uid: String },
    /// Undoes these changes, which are newest first.
    Undo(Vec<Changed>),
}

impl Action {
    fn verb(&self) -> &'static str {
        match self {
            Self::Prune { .. } => "delete",
            Self::Undo(steps) if was_created(steps) => "delete",
            Self::Apply | Self::Undo(_) => "patch",
        }
    }
}

/// Whether undoing these changes leaves no object.
pub(super) fn was_created(steps: &[Changed]) -> bool {
    steps.last().is_some_and(|oldest| oldest.before.is_none())
}

impl Pipeline {
    /// An item whose document only names the object. `None` if the kind is no longer served.
    pub(super) fn item_for(&self, request: &RequestContext, member: &Member, action: Action) -> Option<Item> {
        let registry = self.registry();
        let row = registry.by_storage(&member.storage)?;
        let address = Address::for_verb(action.verb(), &row.group, &row.version, &row.plural, member.key());
        let document = json!({"apiVersion": row.api_version(), "kind": &*row.kind, "metadata": {"name": member.name}});
        Some(Item { action, ..Item::new(request, document, Ok(address)) })
    }

    /// The plan is empty if the object is gone, going or protected.
    pub(super) fn plan_prune(
        &self,
        context: &RequestContext,
        address: &Address,
        stage: &Stage,
        notes: &Notes,
        uid: &str,
        kept: &mut Option<String>,
    ) -> Result<Plan, StatusError> {
        let key = &address.key;
        let Some(record) = stage.snapshot.get(key).filter(|record| record.uid() == uid) else {
            return Ok(Plan::default());
        };
        let target = self.target(&key.resource, &key.object.namespace, &key.object.name)?;
        self.authorize_target(context, "delete", &target, "")?;
        let object = record.object_once();
        *kept = protect::against_deleting(&key.resource, &object).map(str::to_owned);
        if kept.is_some() || object.is_terminating() {
            return Ok(Plan::default());
        }
        let options = DeleteOptions { propagation: Some(Propagation::Background), ..DeleteOptions::default() };
        self.checked(self.plan_delete(context, &target, &stage.snapshot, notes, record, &options)?)
    }

    /// The plan is empty if there is nothing to undo, or the object is to be left alone.
    pub(super) fn plan_undo(
        &self,
        context: &RequestContext,
        address: &Address,
        stage: &Stage,
        notes: &Notes,
        steps: &[Changed],
        kept: &mut Option<String>,
    ) -> Result<Plan, StatusError> {
        let (key, snapshot) = (&address.key, &stage.snapshot);
        let target = self.target(&key.resource, &key.object.namespace, &key.object.name)?;
        self.authorize_target(context, &address.attributes.verb, &target, "")?;
        let record = snapshot.get(key);
        let live = record.map(|record| Self::current(context, &target.resource, record)).transpose()?;
        let mut restored = match undo(steps, live.as_deref()) {
            Undo::Nothing => {
                // The history has only the name of a CRD.
                if &*key.resource == crd::STORAGE && !was_created(steps) {
                    *kept = protect::against_writing(&key.resource, &Object::default()).map(str::to_owned);
                }
                return Ok(Plan::default());
            }
            Undo::Conflict(why) => {
                *kept = Some(why);
                return Ok(Plan::default());
            }
            Undo::Delete => {
                *kept = live.and_then(|live| protect::against_undoing(&key.resource, &live)).map(str::to_owned);
                if kept.is_some() {
                    return Ok(Plan::default());
                }
                let uid = record.map_or("", |record| record.uid());
                return self.plan_prune(context, address, stage, notes, uid, kept);
            }
            Undo::Write(value) => Object::from_value(value).unwrap_or_default(),
        };
        if let Some(why) = protect::against_writing(&key.resource, &restored)
            .or_else(|| protect::against_detaching(&restored, live.as_deref()?))
        {
            *kept = Some(why.to_owned());
            return Ok(Plan::default());
        }
        if let Some(check) = self.options.checks.rollback {
            check(snapshot, &restored, live.as_deref())?;
        }
        let (Some(record), Some(live)) = (record, live) else {
            self.authorize_target(context, "create", &target, "")?;
            return self.checked(self.plan_create(context, &target, snapshot, notes, restored, Ownership::Settled)?);
        };
        *kept = protect::keep_size(&key.resource, &mut restored, &live).map(str::to_owned);
        let planned = self.plan_change_as(
            context,
            &target,
            Door::Main,
            snapshot,
            notes,
            record,
            &live,
            restored,
            Ownership::Settled,
        );
        self.checked(planned?)
    }

    fn checked(&self, planned: Planned) -> Result<Plan, StatusError> {
        match planned {
            Planned::Write(plan) => self.check_size(&plan).map(|()| plan),
            Planned::Unchanged(_) => Ok(Plan::default()),
        }
    }
}
