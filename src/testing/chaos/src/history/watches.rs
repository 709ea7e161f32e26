//! What watchers were told, against what happened. Nine properties, each with
//! a name of its own in the verdict: filtered, ordered, unique, atomic,
//! bookmarkable, resumable, creation flagged (`flagged`), reliable, and the
//! previous value right (`previous`).
//!
//! `resumable` is about the seams: a watch that was cut on one master goes on
//! at another one with the very next event. What is missing or comes again
//! there has this name, whatever it would be called within a connection.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::history::Violation;
use crate::history::revisions::Change;

/// Kind of an event.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum Kind {
    /// The watcher could not see the object before.
    Added,
    /// It could, and it changed.
    Modified,
    /// It no longer can; the object is as it was last.
    Deleted,
    /// No object: everything up to the revision has been sent.
    Bookmark,
}

/// One event.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// Kind of the event.
    pub kind: Kind,
    /// The object; empty for bookmarks.
    pub key: String,
    /// Its value; for deletions the value it had; 0 for bookmarks.
    pub value: u64,
    /// Its revision.
    pub revision: u64,
}

/// One connection of a watcher, from where it was (re)opened to its end.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Segment {
    /// The revision after which it was asked to begin.
    pub from: u64,
    /// Which master answered.
    pub master: String,
    /// In the order in which they came.
    pub events: Vec<Event>,
}

/// A watcher: it resumes each segment where the last one left off.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Watcher {
    /// Who.
    pub process: u32,
    /// Its connections.
    pub segments: Vec<Segment>,
}

/// Whether a watcher's selector takes an object with that key and value.
pub type Filter<'a> = &'a dyn Fn(&str, u64) -> bool;

/// Checks one watcher against all changes of the collection, in any order.
#[must_use]
pub fn check(watcher: &Watcher, changes: &[Change], filter: Filter<'_>) -> Vec<Violation> {
    let mut order: Vec<&Change> = changes.iter().collect();
    order.sort_by_key(|change| change.revision);
    let mut found = Vec::new();
    let mut report = |kind: &'static str, segment: &Segment, detail: String| {
        found.push(Violation::new(
            kind,
            format!("watcher {} on {} from {}: {detail}", watcher.process, segment.master, segment.from),
        ));
    };
    let mut reached: Option<u64> = None;
    for segment in &watcher.segments {
        // Wherever it asked to go on, nothing may be missing in between.
        let begin = reached.unwrap_or(segment.from);
        let expected = expected(&order, begin, filter);
        let mut next = expected.iter().peekable();
        let mut last = begin;
        for event in &segment.events {
            let resumes = reached.is_some() && last == begin;
            let missing = if resumes { "resumable" } else { "reliable" };
            if event.kind == Kind::Bookmark {
                if event.revision < last {
                    report("bookmarkable", segment, format!("a bookmark at {} after {last}", event.revision));
                }
                if let Some(skipped) = next.next_if(|want| want.revision <= event.revision) {
                    report(
                        missing,
                        segment,
                        format!("{skipped:?} was not sent before the bookmark at {}", event.revision),
                    );
                }
                while next.next_if(|want| want.revision <= event.revision).is_some() {}
                last = last.max(event.revision);
                continue;
            }
            if resumes && event.revision <= last {
                report("resumable", segment, format!("{event:?} came again: the watcher had been at {last}"));
                continue;
            }
            if event.revision == last && last != begin {
                report("unique", segment, format!("{event:?} came again"));
                continue;
            }
            if event.revision <= last {
                let kind = if segment.events.iter().filter(|other| *other == event).count() > 1 {
                    "unique"
                } else {
                    "ordered"
                };
                report(kind, segment, format!("{event:?} came after {last}"));
                continue;
            }
            last = event.revision;
            while let Some(skipped) = next.next_if(|want| want.revision < event.revision) {
                report(missing, segment, format!("{skipped:?} was not sent"));
            }
            match next.next_if(|want| want.revision == event.revision) {
                None if order.iter().any(|change| change.revision == event.revision && change.key == event.key) => {
                    report("filtered", segment, format!("{event:?} is not for this watcher"));
                }
                None => report("atomic", segment, format!("{event:?} never happened")),
                Some(want) if want == event => {}
                Some(want) if want.key != event.key => {
                    report("atomic", segment, format!("{event:?}, but it was {want:?}"));
                }
                Some(want) if want.kind != event.kind => {
                    report("flagged", segment, format!("{event:?}, but it was {want:?}"));
                }
                Some(want) if want.kind == Kind::Deleted => {
                    report("previous", segment, format!("{event:?}, but it was {want:?}"));
                }
                Some(want) => report("atomic", segment, format!("{event:?}, but it was {want:?}")),
            }
        }
        reached = Some(last);
    }
    found
}

/// The events that a perfect watch from a revision sends.
fn expected(order: &[&Change], from: u64, filter: Filter<'_>) -> Vec<Event> {
    let mut current: BTreeMap<&str, u64> = BTreeMap::new();
    let mut events = Vec::new();
    for change in order {
        let before = current.get(change.key.as_str()).copied().filter(|value| filter(&change.key, *value));
        let after = change.value.filter(|value| filter(&change.key, *value));
        match change.value {
            Some(value) => current.insert(&change.key, value),
            None => current.remove(change.key.as_str()),
        };
        if change.revision <= from {
            continue;
        }
        let (kind, value) = match (before, after) {
            (None, None) => continue,
            (None, Some(value)) => (Kind::Added, value),
            (Some(_), Some(value)) => (Kind::Modified, value),
            // An object that was changed out of the selector is shown as it
            // was; one that was deleted, as it was last.
            (Some(value), None) => (Kind::Deleted, value),
        };
        events.push(Event { kind, key: change.key.clone(), value, revision: change.revision });
    }
    events
}

#[cfg(test)]
mod tests;
