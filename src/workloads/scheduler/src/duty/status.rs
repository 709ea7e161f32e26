//! Status updates of pending Pods and of PodGroups.
//!
//! Writes run concurrently and can commit in any order, but the newest decision must win.
//! So an object has one update in flight, and later ones are merged while they wait. Each write
//! requires the object's current version, so it cannot overwrite a bind, which never waits for it.

use std::collections::HashMap;
use std::sync::Arc;

use barque_api::validation::Fields as _;
use barque_runtime::queue::WorkQueue;
use barque_runtime::{ObjectName, Outline, Record, Snapshot, Write, WriteKind};
use serde_json::{Value, json};
use tokio::time::Instant;

/// The kinds whose status the scheduler writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Pod,
    Group,
}

impl Kind {
    pub fn resource(self) -> &'static str {
        match self {
            Self::Pod => "pods",
            Self::Group => "podgroups.scheduling.k8s.io",
        }
    }

    fn condition_type(self) -> &'static str {
        match self {
            Self::Pod => "PodScheduled",
            Self::Group => "PodGroupScheduled",
        }
    }
}

/// The condition `PodScheduled` or `PodGroupScheduled`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Scheduled {
    pub status: &'static str,
    pub reason: &'static str,
    pub message: String,
    pub generation: Option<i64>,
}

/// What becomes of the room that is kept for a Pod.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Room {
    /// It stays as it is.
    AsIs,
    /// It is given back.
    GivenBack,
    /// It is kept on this node.
    On(Arc<str>),
}

/// A change of one object's status.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Update {
    pub uid: String,
    /// `None` leaves the condition unchanged.
    pub condition: Option<Scheduled>,
    pub room: Room,
}

/// An update, and the version of the object that it applies to.
pub struct Attempt {
    kind: Kind,
    record: Arc<Record>,
    update: Update,
}

impl Attempt {
    pub fn name(&self) -> &ObjectName {
        &self.record.key().object
    }

    /// The patch. This decodes the object, so call it outside the scheduling loop.
    pub fn write(&self, now: &str) -> Write {
        let mut status = json!({});
        if let Some(wanted) = &self.update.condition {
            let stored = stored_condition(self.kind, &self.record).filter(|it| it.text("status") == wanted.status);
            let since = stored.and_then(|it| it["lastTransitionTime"].as_str());
            let mut condition = json!({
                "type": self.kind.condition_type(), "status": wanted.status, "reason": wanted.reason,
                "message": wanted.message, "lastTransitionTime": since.unwrap_or(now),
            });
            if self.kind == Kind::Pod {
                condition["lastProbeTime"] = Value::Null;
            }
            if let Some(generation) = wanted.generation.filter(|generation| *generation > 0) {
                condition["observedGeneration"] = json!(generation);
            }
            status["conditions"] = json!([condition]);
        }
        match &self.update.room {
            Room::AsIs => {}
            Room::GivenBack => status["nominatedNodeName"] = Value::Null,
            Room::On(node) => status["nominatedNodeName"] = json!(node),
        }
        let metadata = json!({"uid": self.update.uid, "resourceVersion": self.record.revision().to_string()});
        Write {
            resource: self.kind.resource(),
            namespace: self.name().namespace.to_string(),
            name: self.name().name.to_string(),
            kind: WriteKind::StrategicPatchStatus(json!({"metadata": metadata, "status": status})),
        }
    }
}

/// The scheduler's condition on a stored object.
pub fn stored_condition(kind: Kind, record: &Record) -> Option<&Value> {
    record.object().at("status").list("conditions").iter().find(|it| it.text("type") == kind.condition_type())
}

/// The updates of one kind that are not stored yet. Bounded by the number of objects.
pub struct Updates {
    kind: Kind,
    pending: HashMap<ObjectName, Update>,
    queue: WorkQueue,
}

impl Updates {
    pub fn new(kind: Kind) -> Self {
        Self { kind, pending: HashMap::new(), queue: WorkQueue::default() }
    }

    /// The newest update of an object, until it is stored.
    pub fn pending(&self, name: &ObjectName, uid: &str) -> Option<&Update> {
        self.pending.get(name).filter(|update| update.uid == uid)
    }

    /// Queues an update. What it leaves unchanged is taken from the one that it replaces.
    pub fn push(&mut self, name: &ObjectName, mut update: Update) {
        if let Some(older) = self.pending(name, &update.uid) {
            update.condition = update.condition.or_else(|| older.condition.clone());
            if update.room == Room::AsIs {
                update.room = older.room.clone();
            }
            if update == *older {
                return;
            }
        }
        self.pending.insert(name.clone(), update);
        self.queue.add(name.clone());
    }

    /// Drops an object's update. A write in flight may still commit, but is not retried.
    pub fn cancel(&mut self, name: &ObjectName) {
        self.pending.remove(name);
    }

    /// Takes up to `max` updates that are due, and drops those of deleted objects and bound Pods.
    pub fn take(&mut self, snapshot: &Snapshot, max: usize, now: Instant) -> Vec<Attempt> {
        let mut attempts = Vec::new();
        while attempts.len() < max
            && let Some(name) = self.queue.take(now)
        {
            if let Some(record) = snapshot.find(self.kind.resource(), &name.namespace, &name.name)
                && let Some(update) = self.pending(&name, record.uid())
                && (self.kind != Kind::Pod || Outline::of(record).is_some_and(|pod| pod.node_name.is_empty()))
            {
                attempts.push(Attempt { kind: self.kind, record: Arc::clone(record), update: update.clone() });
            } else {
                self.cancel(&name);
                self.queue.done(&name, false, now);
            }
        }
        attempts
    }

    /// Records the end of an attempt. A failed one is retried with backoff.
    pub fn finish(&mut self, attempt: &Attempt, failed: bool, now: Instant) {
        let name = attempt.name();
        if !failed && self.pending.get(name) == Some(&attempt.update) {
            self.pending.remove(name);
        }
        self.queue.done(name, failed, now);
    }

    /// When the next retry is due.
    pub fn next_due(&self) -> Option<Instant> {
        self.queue.next_due()
    }
}
