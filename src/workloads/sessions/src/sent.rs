//! What one session has sent, and the difference to what its node shall have.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use barque_proto::fingerprint::{self, Fingerprint};
use barque_proto::v1::{AssignedObject, Assignment, ObjectRef};
use barque_runtime::{Event, EventKind, Key, Record, Revision, Term};
use bytes::Bytes;

/// What a node shall have.
pub struct Wanted {
    /// As of when.
    pub at: Revision,
    /// Everything that is the node's own.
    pub own: Vec<Arc<Record>>,
    /// What it has in common with others.
    pub common: Common,
}

/// Objects that many nodes have. They may be very many, so a session does not
/// remember each, but up to where it has told their changes.
pub enum Common {
    /// All of them.
    All(Vec<Arc<Record>>),
    /// The last change of each that has changed since the last time.
    Changes(Vec<Arc<Event>>),
}

struct Held {
    uid: String,
    revision: Revision,
    /// The last difference in which it was wanted.
    round: u64,
}

/// See the module's documentation.
#[derive(Default)]
pub struct Sent {
    /// Version of the assignment, once a complete one was sent.
    version: Option<u64>,
    /// Up to where changes of common objects have been sent.
    common_at: Option<Revision>,
    own: HashMap<Key, Held>,
    round: u64,
    /// Fingerprints of what the agent has from earlier sessions, until the first
    /// message.
    brought: Bytes,
}

impl Sent {
    /// For an agent that holds the objects with these fingerprints.
    pub fn new(brought: Bytes) -> Self {
        Self { brought, ..Self::default() }
    }

    /// Up to where changes of common objects have been sent; `None` if they
    /// have to be sent all.
    pub fn common_at(&self) -> Option<Revision> {
        self.common_at
    }

    /// The message that makes the agent hold exactly what is wanted; none if it
    /// does already. The first one is complete, and so is one with all common
    /// objects.
    pub fn difference(&mut self, wanted: &Wanted, term: Term) -> Option<Assignment> {
        let mut upserts: Vec<&Record> = Vec::new();
        let mut removals = Vec::new();
        let mut complete = self.version.is_none();
        match &wanted.common {
            Common::All(all) => {
                complete = true;
                self.own.clear();
                upserts.extend(all.iter().map(|record| &**record));
            }
            Common::Changes(events) => {
                for event in events {
                    match event.kind {
                        // Whichever of this name the node has: of several that came
                        // and went meanwhile only the last is told.
                        EventKind::Deleted => removals.push(reference(event.record.key(), "")),
                        EventKind::Added | EventKind::Modified => upserts.push(&event.record),
                    }
                }
            }
        }
        self.common_at = Some(wanted.at);
        self.compare(&wanted.own, &mut upserts, &mut removals);
        if !complete && upserts.is_empty() && removals.is_empty() {
            return None;
        }
        let applies_to = self.version.unwrap_or(0);
        // Versions rise with every message, and with the store across leaders.
        let results_in = wanted.at.0.max(applies_to + 1);
        self.version = Some(results_in);
        let kept = leave_out(&std::mem::take(&mut self.brought), &mut upserts);
        let upserts = upserts.into_iter().map(assigned).collect();
        Some(Assignment { term: term.0, complete, applies_to, results_in, upserts, removals, kept })
    }

    fn compare<'a>(&mut self, wanted: &'a [Arc<Record>], upserts: &mut Vec<&'a Record>, removals: &mut Vec<ObjectRef>) {
        self.round += 1;
        let round = self.round;
        let mut still_wanted = 0;
        for record in wanted {
            let new = || Held { uid: record.uid().to_owned(), revision: record.revision(), round };
            match self.own.get_mut(record.key()) {
                // An object may be wanted for two reasons.
                Some(held) if held.round == round => continue,
                Some(held) if held.revision == record.revision() && held.uid == record.uid() => held.round = round,
                Some(held) => {
                    *held = new();
                    upserts.push(record);
                }
                None => {
                    self.own.insert(record.key().clone(), new());
                    upserts.push(record);
                }
            }
            still_wanted += 1;
        }
        if still_wanted < self.own.len() {
            let mut left: Vec<_> = self.own.extract_if(|_, held| held.round != round).collect();
            left.sort_by(|a, b| a.0.cmp(&b.0));
            removals.extend(left.iter().map(|(key, held)| reference(key, &held.uid)));
        }
    }
}

/// Takes out the objects that have one of these fingerprints; gives theirs.
fn leave_out(brought: &[u8], upserts: &mut Vec<&Record>) -> Bytes {
    if brought.is_empty() {
        return Bytes::new();
    }
    let mut kept: Vec<u8> = Vec::with_capacity(brought.len());
    let brought: HashSet<Fingerprint> = fingerprint::all_in(brought).iter().copied().collect();
    upserts.retain(|record| {
        let (resource, object) = (&record.key().resource, &record.key().object);
        let print = fingerprint::of(resource, &object.namespace, &object.name, record.uid(), record.revision().0);
        let is_there = brought.contains(&print);
        if is_there {
            kept.extend_from_slice(&print);
        }
        !is_there
    });
    Bytes::from(kept)
}

fn assigned(record: &Record) -> AssignedObject {
    AssignedObject {
        r#ref: Some(reference(record.key(), record.uid())),
        revision: record.revision().0,
        json: record.bytes().clone(),
    }
}

fn reference(key: &Key, uid: &str) -> ObjectRef {
    ObjectRef {
        resource: key.resource.to_string(),
        namespace: key.object.namespace.to_string(),
        name: key.object.name.to_string(),
        uid: uid.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use barque_api::Object;
    use barque_store::Draft;
    use serde_json::json;

    use super::*;

    fn record(resource: &str, name: &str, revision: u64) -> Arc<Record> {
        let object = Object::from_value(json!({"metadata": {"name": name, "uid": name}})).unwrap();
        Arc::new(Record::seal(Key::new(resource, "ns", name), &Draft::encode(&object), Revision(revision)))
    }

    fn change(kind: EventKind, name: &str, revision: u64) -> Arc<Event> {
        Arc::new(Event::new(kind, record("services", name, revision), None))
    }

    /// What a session says: whether it is everything, names that come and names
    /// that go.
    fn said(
        sent: &mut Sent,
        at: u64,
        own: &[&Arc<Record>],
        common: Common,
    ) -> Option<(bool, Vec<String>, Vec<String>)> {
        let own = own.iter().map(|record| Arc::clone(record)).collect();
        let assignment = sent.difference(&Wanted { at: Revision(at), own, common }, Term(1))?;
        let upserts = assignment.upserts.into_iter().filter_map(|object| Some(object.r#ref?.name));
        let removals = assignment.removals.into_iter().map(|reference| reference.name);
        Some((assignment.complete, upserts.collect(), removals.collect()))
    }

    fn news(complete: bool, upserts: &[&str], removals: &[&str]) -> Option<(bool, Vec<String>, Vec<String>)> {
        let texts = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
        Some((complete, texts(upserts), texts(removals)))
    }

    #[test]
    fn only_what_has_changed_is_said_again() {
        let (mut sent, a, b) = (Sent::default(), record("pods", "a", 1), record("pods", "b", 2));
        let nothing = || Common::Changes(Vec::new());
        assert_eq!(said(&mut sent, 2, &[], nothing()), news(true, &[], &[]), "the first message is sent even if empty");
        assert_eq!(said(&mut sent, 2, &[&a, &b, &a], nothing()), news(false, &["a", "b"], &[]));
        assert_eq!(said(&mut sent, 3, &[&a, &b], nothing()), None);
        let newer = record("pods", "b", 4);
        assert_eq!(said(&mut sent, 4, &[&newer, &newer], nothing()), news(false, &["b"], &["a"]));
        assert_eq!(said(&mut sent, 5, &[], nothing()), news(false, &[], &["b"]));
    }

    #[test]
    fn who_has_lost_the_thread_is_told_everything() {
        let (mut sent, pod) = (Sent::default(), record("pods", "p", 1));
        assert_eq!(sent.common_at(), None);
        let all = || Common::All(vec![record("services", "x", 1)]);
        assert_eq!(said(&mut sent, 5, &[&pod], all()), news(true, &["x", "p"], &[]));
        assert_eq!(sent.common_at(), Some(Revision(5)));
        let changes = vec![change(EventKind::Added, "y", 6), change(EventKind::Deleted, "x", 7)];
        assert_eq!(said(&mut sent, 7, &[&pod], Common::Changes(changes)), news(false, &["y"], &["x"]));
        assert_eq!(said(&mut sent, 9, &[&pod], all()), news(true, &["x", "p"], &[]));
    }

    #[test]
    fn what_an_agent_brings_along_is_named_and_not_sent() {
        let print =
            |resource: &str, name: &str, uid: &str, revision: u64| fingerprint::of(resource, "ns", name, uid, revision);
        let same = [print("services", "x", "x", 1), print("pods", "same", "same", 2)];
        let others = [
            print("pods", "newer", "newer", 3),
            // As after a restore.
            print("pods", "older", "older", 9),
            print("pods", "namesake", "another", 5),
            print("pods", "gone", "gone", 6),
        ];
        let mut sent = Sent::new([same.concat(), others.concat()].concat().into());
        let own = [("same", 2), ("newer", 7), ("older", 4), ("namesake", 5)];
        let own: Vec<_> = own.into_iter().map(|(name, revision)| record("pods", name, revision)).collect();
        let wanted = Wanted { at: Revision(8), own, common: Common::All(vec![record("services", "x", 1)]) };
        let first = sent.difference(&wanted, Term(1)).unwrap();
        assert!(first.complete);
        assert_eq!(fingerprint::all_in(&first.kept), same);
        let names: Vec<_> = first.upserts.into_iter().filter_map(|object| Some(object.r#ref?.name)).collect();
        assert_eq!(names, ["newer", "older", "namesake"]);

        let rest: Vec<_> = wanted.own.iter().skip(1).collect();
        assert_eq!(said(&mut sent, 9, &rest, Common::Changes(Vec::new())), news(false, &[], &["same"]));
        let again = sent.difference(&wanted, Term(1)).unwrap();
        assert_eq!((again.upserts.len(), again.kept.len()), (5, 0), "what it brought may be gone by now");
    }
}
