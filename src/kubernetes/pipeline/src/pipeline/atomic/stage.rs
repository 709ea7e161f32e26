//! A transaction in the making, and the state as it would leave it.

use std::collections::HashMap;
use std::sync::Arc;

use barque_api::crd::{self, Definition, naming};
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::quota::{self, QUOTAS};
use barque_api::{Object, Registry, Resource};
use barque_store::{Draft, Key, Op, Precondition, Record, Revision, Snapshot};
use serde_json::Value;

use super::{Address, Change};
use crate::admission::{ACCOUNTS, NAMESPACES};
use crate::pipeline::execute::Plan;

/// Groups that decide who may write what. A request is judged by their committed
/// objects only, whose compiled forms all requests share.
const POLICY_GROUPS: [&str; 2] = [".rbac.authorization.k8s.io", ".admissionregistration.k8s.io"];

/// The resource under which uncommitted objects of those groups are staged. No
/// stored resource has such a name.
pub(crate) fn uncommitted(resource: &str) -> String {
    format!("uncommitted/{resource}")
}

/// Whether a precondition is met in a snapshot.
pub(super) fn holds(condition: &Precondition, snapshot: &Snapshot) -> bool {
    let current = snapshot.get(condition.key());
    match condition {
        Precondition::Exists(_) => current.is_some(),
        Precondition::Absent(_) => current.is_none(),
        Precondition::Revision(_, revision) => current.is_some_and(|record| record.revision() == *revision),
        Precondition::Uid(_, uid) => current.is_some_and(|record| record.uid() == uid),
    }
}

pub(super) struct Stage {
    /// The committed state.
    pub base: Arc<Snapshot>,
    registry: Arc<Registry>,
    /// The kinds of the staged definitions, by storage name.
    defined: HashMap<Arc<str>, Vec<Arc<Resource>>>,
    /// The position of the last op on each key.
    written: HashMap<Key, usize>,
    pub snapshot: Snapshot,
    /// All about the committed state.
    pub preconditions: Vec<Precondition>,
    pub ops: Vec<Op>,
    /// The size of all objects that are written.
    pub bytes: usize,
}

impl Stage {
    pub(super) fn new(base: Arc<Snapshot>, registry: Arc<Registry>) -> Self {
        Self {
            snapshot: Snapshot::clone(&base),
            base,
            registry,
            defined: HashMap::new(),
            written: HashMap::new(),
            preconditions: Vec::new(),
            ops: Vec::new(),
            bytes: 0,
        }
    }

    /// The kind at an address, according to the staged definitions.
    pub(super) fn row(&self, address: &Address) -> Option<&Arc<Resource>> {
        let (asked, key) = (&address.attributes, &address.key);
        let row = match self.defined.get(&key.resource) {
            Some(rows) => rows.iter().find(|row| *row.version == *asked.version),
            None => self.registry.by_path(&asked.group, &asked.version, &asked.resource),
        };
        row.filter(|row| row.storage == key.resource && row.namespaced != key.object.namespace.is_empty())
    }

    /// Whether a plan of an earlier attempt can be added as it is. One that charges
    /// a quota or takes an address depends on the plans before it, and cannot.
    pub(super) fn can_reuse(&self, plan: &Plan) -> bool {
        matches!(plan.ops.as_slice(), [only] if !self.written.contains_key(only.key()))
            && plan.preconditions.iter().all(|condition| {
                matches!(condition, Precondition::Absent(_) | Precondition::Revision(..))
                    && holds(condition, &self.snapshot)
            })
    }

    /// Adds the plan for the object at `key`, which was made over [`Stage::snapshot`].
    pub(super) fn add(&mut self, key: &Key, plan: Plan, now: Timestamp) {
        for condition in plan.preconditions {
            // The plan that first wrote an object brought the condition on it.
            if !self.written.contains_key(condition.key()) && !self.preconditions.contains(&condition) {
                self.preconditions.push(condition);
            }
        }
        for op in plan.ops {
            self.write(op);
        }
        match &*key.resource {
            crd::STORAGE => self.define(key, now),
            QUOTAS => self.recount(key, now),
            NAMESPACES | ACCOUNTS => self.skip_bookkeeping(key),
            _ => {}
        }
    }

    fn write(&mut self, op: Op) {
        let key = op.key();
        if !POLICY_GROUPS.iter().any(|group| key.resource.ends_with(group)) {
            self.snapshot.stage(&op);
        } else if let Op::Put(_, draft) = &op {
            let aside = Key { resource: uncommitted(&key.resource).into(), object: key.object.clone() };
            self.snapshot.stage(&Op::Put(aside, draft.clone()));
        }
        if let Op::Put(_, draft) = &op {
            self.bytes += draft.len();
            // A quota that many objects charge changes once.
            if let Some(&position) = self.written.get(key)
                && let Op::Put(_, earlier) = &self.ops[position]
            {
                self.bytes -= earlier.len();
                self.ops[position] = op;
                return;
            }
        }
        self.written.insert(key.clone(), self.ops.len());
        self.ops.push(op);
    }

    fn object(&self, key: &Key) -> Option<Object> {
        self.snapshot.get(key).map(|record| Arc::unwrap_or_clone(record.object_once()))
    }

    /// A manifest with only a name, usual for these kinds, owns no fields. Applying it
    /// again would only give the defaults to `before-first-apply`, which is no change.
    fn skip_bookkeeping(&mut self, key: &Key) {
        const MANAGED: &[&str] = &["metadata", "managedFields"];
        let old = self.base.get(key).map(|record| record.object_once());
        let Some(old) = old.filter(|old| old.get(MANAGED).is_none()) else { return };
        let Some(mut new) = self.object(key) else { return };
        let Some(Value::Array(entries)) = new.remove(MANAGED) else { return };
        if entries.iter().all(|entry| entry["operation"] != "Apply") && new == *old {
            self.write(Op::Put(key.clone(), Draft::encode(&old)));
        }
    }

    /// Establishes a new definition as its controller would, so that its objects
    /// can be planned, and read as soon as they are committed.
    fn define(&mut self, key: &Key, now: Timestamp) {
        let Some(mut definition) = self.object(key) else { return };
        if self.registry.by_storage(&key.object.name).is_some_and(|row| row.custom().is_none()) {
            return;
        }
        if self.base.get(key).is_none() {
            let others = self.snapshot.list(crd::STORAGE, None).map(|record| &**record.object());
            let status = naming::next_status(&definition, others, now);
            if let Some(status) = status {
                definition.set(&["status"], Value::Object(status));
                self.write(Op::Put(key.clone(), Draft::encode(&definition)));
            }
        }
        let rows = Definition::established(&definition).map(|parsed| Arc::new(parsed).rows()).unwrap_or_default();
        self.defined.insert(Arc::clone(&key.object.name), rows.into_iter().map(Arc::new).collect());
    }

    /// Puts a new or changed quota into force for the rest of the request:
    /// admission reads only its status.
    fn recount(&mut self, key: &Key, now: Timestamp) {
        let Some(mut object) = self.object(key) else { return };
        if self.base.get(key).is_some_and(|old| old.object().get(&["spec"]) == object.get(&["spec"])) {
            return;
        }
        let (snapshot, namespace) = (&self.snapshot, Some(&*key.object.namespace));
        let status =
            quota::recount(&object, now, |kind| snapshot.list(kind, namespace).map(|record| record.object_once()));
        object.set(&["status"], status);
        self.write(Op::Put(key.clone(), Draft::encode(&object)));
    }

    /// What a commit would do to an object, and the object afterwards.
    pub(super) fn preview(&self, key: &Key) -> (Change, Option<Arc<Record>>) {
        let old = self.base.get(key);
        match self.written.get(key).map(|position| &self.ops[*position]) {
            Some(Op::Delete(_)) => (Change::Deleted, old.cloned()),
            Some(Op::Put(_, draft)) if old.is_none_or(|old| old.differs_from(draft)) => {
                let (change, revision) =
                    old.map_or((Change::Created, Revision(0)), |old| (Change::Configured, old.revision()));
                (change, Some(Arc::new(Record::seal(key.clone(), draft, revision))))
            }
            _ => (Change::Unchanged, old.cloned()),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn outdated_preconditions_are_detected() {
        let key = || Key::new("configmaps", "default", "a");
        let conditions = [
            Precondition::Absent(key()),
            Precondition::Exists(key()),
            Precondition::Revision(key(), Revision(0)),
            Precondition::Revision(key(), Revision(1)),
            Precondition::Uid(key(), "one".to_owned()),
            Precondition::Uid(key(), "two".to_owned()),
        ];
        let met = |snapshot: &Snapshot| conditions.each_ref().map(|condition| holds(condition, snapshot));
        let mut snapshot = Snapshot::default();
        assert_eq!(met(&snapshot), [true, false, false, false, false, false]);
        let object = Object::from_value(json!({"metadata": {"name": "a", "uid": "one"}})).unwrap();
        snapshot.stage(&Op::Put(key(), Draft::encode(&object)));
        assert_eq!(met(&snapshot), [false, true, true, false, true, false]);
    }
}
