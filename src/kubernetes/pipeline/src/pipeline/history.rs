//! Looking back: any object at earlier revisions, as far as the history
//! reaches, and putting a deleted one back.

use std::sync::Arc;

use barque_api::object::{FOREGROUND, ORPHAN};
use barque_api::{Object, Reason, Registry, Resource, StatusError};
use barque_store::{EventKind, Record, Revision};
use serde_json::{Value, json};

use super::{Consistency, Pipeline, RequestContext, Target, Written};

/// Finalizers that say how a deletion goes on; they have no place in a new
/// object.
const DELETION_FINALIZERS: &[&str] = &[FOREGROUND, ORPHAN];

/// How a version came about.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Change {
    /// The object came into being with it.
    Created,
    /// It replaced another version.
    Updated,
    /// The object was removed; the version shows its last state.
    Deleted,
    /// It is older than the history.
    Earlier,
}

impl Change {
    /// As people read it.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Created => "Created",
            Self::Updated => "Updated",
            Self::Deleted => "Deleted",
            Self::Earlier => "Earlier",
        }
    }
}

/// One version of an object.
#[derive(Debug, Clone)]
pub struct Version {
    /// The revision from which on it held.
    pub revision: Revision,
    /// How it came about.
    pub change: Change,
    /// When, as far as its `managedFields` and times say.
    pub time: Option<String>,
    /// Who changed what, by `managedFields`: manager, operation, subresource.
    pub by: Vec<String>,
    /// The object, in the version in which it is stored now.
    pub record: Arc<Record>,
}

/// The kept versions of an object, oldest first.
#[derive(Debug, Clone)]
pub struct History {
    /// Changes after this revision are complete.
    pub floor: Revision,
    /// The revision up to which.
    pub newest: Revision,
    /// The versions.
    pub versions: Vec<Version>,
}

impl History {
    /// The version that held at a revision.
    ///
    /// # Errors
    /// 404 when the object did not exist then, 410 when it is not known any
    /// more, 400 when nobody can know yet.
    pub fn at(&self, target: &Target, revision: Revision) -> Result<&Version, StatusError> {
        let what = format!("{} {:?}", target.resource.storage, target.name);
        if revision > self.newest {
            let text = format!("revision {revision} is in the future, the newest is {}", self.newest);
            return Err(StatusError::bad_request(text));
        }
        let gone = |text: String| StatusError::new(Reason::NotFound, text);
        match self.versions.iter().rev().find(|version| version.revision <= revision) {
            Some(version) if version.change == Change::Deleted => Err(gone(format!(
                "{what} did not exist at revision {revision}: it was deleted at revision {}",
                version.revision
            ))),
            Some(version) => Ok(version),
            None if revision < self.floor => Err(StatusError::expired(format!(
                "the history of {} goes back to revision {} only: what {what} was at revision {revision} is not known",
                target.resource.storage, self.floor
            ))),
            None => Err(gone(match self.versions.first() {
                Some(first) => format!(
                    "{what} did not exist at revision {revision}: it was created at revision {}",
                    first.revision
                ),
                None => format!("{what} did not exist at revision {revision}, nor later"),
            })),
        }
    }
}

impl Pipeline {
    /// The target that people mean by a kind: plural, singular, kind or short
    /// name, with or without its group (`deployments.apps`).
    ///
    /// # Errors
    /// 400 when there is none, or there are several; also when the
    /// namespace does not fit.
    pub fn named_target(&self, kind: &str, namespace: &str, name: &str) -> Result<Target, StatusError> {
        let registry = self.registry();
        let row = row_of(&registry, kind)?;
        match (row.namespaced, namespace) {
            (true, "") => {
                return Err(StatusError::bad_request(format!("{} are namespaced; specify a namespace", row.plural)));
            }
            (false, namespace) if !namespace.is_empty() => {
                return Err(StatusError::bad_request(format!("{} are not namespaced", row.plural)));
            }
            _ => {}
        }
        if name.is_empty() {
            return Err(StatusError::bad_request("the object's name is missing"));
        }
        Ok(Target::new(row, namespace, name))
    }

    /// The kept versions of an object.
    ///
    /// # Errors
    /// 403 for whoever may not read the object, 404 when there never was one
    /// as far as is known.
    pub async fn history(&self, context: &RequestContext, target: &Target) -> Result<History, StatusError> {
        self.authorize_target(context, "get", target, "")?;
        let snapshot = self.snapshot(Consistency::Linearizable).await?;
        let newest = snapshot.revision();
        let key = target.key();
        let (events, floor) = self.store().view().changes_of(&key);
        let events: Vec<_> = events.into_iter().filter(|event| event.revision() <= newest).collect();
        let mut versions = Vec::with_capacity(events.len() + 1);
        let earlier = match events.first() {
            Some(first) => first.previous.clone(),
            None => snapshot.get(&key).cloned(),
        };
        if let Some(record) = earlier {
            versions.push(self.version(target, Change::Earlier, None, record).await?);
        }
        for event in events {
            let change = match event.kind {
                EventKind::Added => Change::Created,
                EventKind::Modified => Change::Updated,
                EventKind::Deleted => Change::Deleted,
            };
            let previous = event.previous.as_ref();
            versions.push(self.version(target, change, previous, Arc::clone(&event.record)).await?);
        }
        if versions.is_empty() {
            let mut error = target.not_found();
            error.message.push_str(&format!(", and none was deleted since revision {floor}"));
            return Err(error);
        }
        Ok(History { floor, newest, versions })
    }

    async fn version(
        &self,
        target: &Target,
        change: Change,
        previous: Option<&Arc<Record>>,
        record: Arc<Record>,
    ) -> Result<Version, StatusError> {
        let empty = Object::default();
        let object = record.object_once();
        let before = previous.map(|record| record.object_once());
        let (by, times) = match change {
            Change::Deleted => (Vec::new(), Vec::new()),
            _ => changed_by(&object, before.as_deref().unwrap_or(&empty)),
        };
        let own = |field: &str| Some(object.text(&["metadata", field]).to_owned()).filter(|time| !time.is_empty());
        let time = match change {
            Change::Deleted => own("deletionTimestamp"),
            Change::Created => times.into_iter().max().or_else(|| own("creationTimestamp")),
            Change::Updated | Change::Earlier => times.into_iter().max(),
        };
        let revision = record.revision();
        let record = self.shown_record(&target.resource, record).await?;
        Ok(Version { revision, change, time, by, record })
    }

    /// Creates a deleted object anew, as it was at a revision: with another
    /// uid, without its status, and without owners that are gone.
    ///
    /// # Errors
    /// 409 when the object exists; what [`History::at`] says; whatever creating
    /// it refuses.
    pub async fn undelete(
        &self,
        context: &RequestContext,
        target: &Target,
        revision: Revision,
    ) -> Result<Written, StatusError> {
        let history = self.history(context, target).await?;
        let snapshot = self.store().view().snapshot();
        if snapshot.get(&target.key()).is_some() {
            let row = &target.resource;
            let mut error = StatusError::already_exists(&row.group, &row.plural, &target.name);
            error.message.push_str("; only a deleted object can be restored");
            return Err(error);
        }
        let version = history.at(target, revision)?;
        let mut object = Object::clone(version.record.object());
        let owned = object.owner_references().len();
        let exists = |uid: &str| {
            snapshot.resources().iter().any(|name| snapshot.list(name, None).any(|record| record.uid() == uid))
        };
        let left_out = renew(&target.resource, &mut object, &exists);
        debug_assert!(left_out.len() <= owned);
        let collection = Target::new(&target.resource, target.namespace.as_str(), "");
        let mut written = self.create(context, &collection, object).await?;
        written
            .warnings
            .extend(left_out.into_iter().map(|owner| format!("its owner {owner} is gone and was left out")));
        Ok(written)
    }
}

/// Makes a new object of an old one; names the owners that were left out.
fn renew(row: &Resource, object: &mut Object, exists: &dyn Fn(&str) -> bool) -> Vec<String> {
    let owners = object.owner_references();
    let metadata = object.metadata_mut();
    for field in [
        "uid",
        "resourceVersion",
        "creationTimestamp",
        "deletionTimestamp",
        "deletionGracePeriodSeconds",
        "generation",
        "managedFields",
        "selfLink",
    ] {
        metadata.remove(field);
    }
    retain(metadata, "finalizers", |value| value.as_str().is_none_or(|name| !DELETION_FINALIZERS.contains(&name)));
    // The garbage collector would take along what only has owners that are gone.
    let left_out: Vec<_> = owners.into_iter().filter(|owner| !exists(&owner.uid)).collect();
    retain(metadata, "ownerReferences", |value| !left_out.iter().any(|owner| value["uid"] == json!(owner.uid)));
    if &*row.storage == "pods" {
        // Where it ran is the scheduler's to decide anew.
        object.remove(&["spec", "nodeName"]);
        object.remove(&["spec", "ephemeralContainers"]);
    }
    left_out.into_iter().map(|owner| format!("{} {:?}", owner.kind, owner.name)).collect()
}

fn retain(metadata: &mut serde_json::Map<String, Value>, field: &str, keep: impl Fn(&Value) -> bool) {
    let Some(Value::Array(list)) = metadata.get_mut(field) else { return };
    list.retain(keep);
    if list.is_empty() {
        metadata.remove(field);
    }
}

/// Managers whose entries are new or different, and the times of these.
fn changed_by(object: &Object, before: &Object) -> (Vec<String>, Vec<String>) {
    let entries = |object: &Object| {
        let list = object.get(&["metadata", "managedFields"]).and_then(Value::as_array);
        list.cloned().unwrap_or_default()
    };
    let old = entries(before);
    let changed: Vec<Value> = entries(object).into_iter().filter(|entry| !old.contains(entry)).collect();
    let text = |entry: &Value, field: &str| entry[field].as_str().unwrap_or_default().to_owned();
    let by = changed.iter().map(|entry| {
        let mut said = format!("{} ({}", text(entry, "manager"), text(entry, "operation"));
        let part = text(entry, "subresource");
        if !part.is_empty() {
            said.push_str(&format!(", {part}"));
        }
        said.push(')');
        said
    });
    let times = changed.iter().map(|entry| text(entry, "time")).filter(|time| !time.is_empty());
    (by.collect(), times.collect())
}

fn row_of<'a>(registry: &'a Registry, kind: &str) -> Result<&'a Arc<Resource>, StatusError> {
    let asked = kind.to_lowercase();
    let named = |row: &&Arc<Resource>| {
        let short = row.short_names.iter().any(|name| *name == asked);
        let plain = row.plural == asked || row.singular == asked || row.kind.to_lowercase() == asked || short;
        let qualified = [&row.plural, &row.singular].iter().any(|name| {
            asked.strip_prefix(name.as_ref()).and_then(|rest| rest.strip_prefix('.')) == Some(row.group.as_ref())
        });
        plain || (qualified && !row.group.is_empty())
    };
    let mut storages: Vec<&Arc<str>> = Vec::new();
    for row in registry.rows().iter().filter(|row| row.derived.is_none()).filter(named) {
        if !storages.contains(&&row.storage) {
            storages.push(&row.storage);
        }
    }
    match storages.as_slice() {
        [] => Err(StatusError::bad_request(format!("the cluster has no kind {kind:?}"))),
        [only] => {
            registry.by_storage(only).ok_or_else(|| StatusError::internal(format!("no resource is stored as {only:?}")))
        }
        // A name without a group means the core's, if that has one.
        [first, ..] if !first.contains('.') && !asked.contains('.') => registry
            .by_storage(first)
            .ok_or_else(|| StatusError::internal(format!("no resource is stored as {first:?}"))),
        many => {
            let names: Vec<&str> = many.iter().map(|name| &***name).collect();
            Err(StatusError::bad_request(format!("{kind:?} is ambiguous: it may mean {}", names.join(" or "))))
        }
    }
}
