//! Who owns the number of replicas after a write to `scale`.
//!
//! Kubernetes tracks such a write on the Scale, which omits a zero and has only the managers of the replicas. So a
//! scale to 0 removes the field from every manager, and a Scale without managers is not tracked at all.
//! Source: `ScaleHandler` in `k8s.io/apimachinery/pkg/util/managedfields`.

use serde_json::{Map, Value};

use super::encode_into;
use super::entries::{Entry, Operation, decode};
use super::set::{self, Set};
use crate::object::Object;

const ENTRIES: &[&str] = &["metadata", "managedFields"];
const SCALE: &str = "scale";

/// The field that a kind's `scale` subresource writes, by its path.
#[derive(Debug, Clone, Copy)]
pub struct ReplicasField<'a>(&'a [&'a str]);

impl<'a> ReplicasField<'a> {
    /// The field at a path such as `["spec", "replicas"]`.
    #[must_use]
    pub fn at(path: &'a [&'a str]) -> Self {
        Self(path)
    }

    /// Whether the object's fields are tracked, and nobody owns this one.
    #[must_use]
    pub fn is_unowned(self, object: &Object) -> bool {
        let path: Vec<String> = self.0.iter().map(|name| format!("f:{name}")).collect();
        let owns = |entry: &Entry| set::has(&entry.fields, &path) && !self.is_stale(entry, object);
        entries(object).is_some_and(|entries| !entries.iter().any(owns))
    }

    /// Takes the field from all its managers.
    pub fn disown(self, object: &mut Object) {
        let Some(mut entries) = entries(object) else { return };
        let field = self.as_set();
        entries.retain_mut(|entry| {
            set::subtract(&mut entry.fields, &field);
            !entry.fields.is_empty()
        });
        replace(object, entries);
    }

    /// The object without the entry that a scale to 0 left before 0.6.0. `None` if it has none.
    #[must_use]
    pub fn without_stale_owner(self, object: &Object) -> Option<Object> {
        if object.integer(self.0) != Some(0) {
            return None;
        }
        let (stale, others): (Vec<Entry>, Vec<Entry>) =
            entries(object)?.into_iter().partition(|entry| self.is_stale(entry, object));
        // Without any entry, an apply would conflict with `before-first-apply` instead.
        (!stale.is_empty() && !others.is_empty()).then(|| {
            let mut object = object.clone();
            replace(&mut object, others);
            object
        })
    }

    /// The object with an entry for the unknown client that scaled it. `None` if the field has an entry.
    #[must_use]
    pub fn with_unknown_owner(self, object: &Object) -> Option<Object> {
        let mut entries = entries(object)?;
        if !self.is_unowned(object) || entries.iter().any(|entry| self.is_stale(entry, object)) {
            return None;
        }
        entries.push(Entry {
            manager: "unknown".to_owned(),
            operation: Operation::Update,
            api_version: object.api_version().to_owned(),
            subresource: SCALE.to_owned(),
            time: None,
            fields: self.as_set(),
        });
        let mut object = object.clone();
        replace(&mut object, entries);
        Some(object)
    }

    fn is_stale(self, entry: &Entry, object: &Object) -> bool {
        entry.operation == Operation::Update && entry.subresource == SCALE && object.integer(self.0) == Some(0)
    }

    fn as_set(self) -> Set {
        self.0
            .iter()
            .rev()
            .fold(Map::new(), |below, name| Map::from_iter([(format!("f:{name}"), Value::Object(below))]))
    }
}

/// `None` if the object's fields are not tracked.
fn entries(object: &Object) -> Option<Vec<Entry>> {
    decode(object.get(ENTRIES)?.clone()).ok().filter(|entries| !entries.is_empty())
}

fn replace(object: &mut Object, entries: Vec<Entry>) {
    object.remove(ENTRIES);
    encode_into(object, entries);
}
