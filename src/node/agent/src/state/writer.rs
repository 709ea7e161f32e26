//! Decides which writes bring the files up to date. It does no I/O, so tests can cut them anywhere.

use std::collections::BTreeMap;

use super::journal::{Journal, Replaced};
use super::{encode, encode_without_objects};
use crate::assignments::{Assignments, Held, Key};
use crate::state_key::StateKey;

/// A journal is compacted when it exceeds twice the size of its objects by this much.
pub(super) const SLACK_BYTES: usize = 1 << 20;
/// Roughly what a record adds to each object.
const ENTRY_BYTES: usize = 100;

/// How thoroughly to write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Flush {
    /// What has changed.
    Changes,
    /// Also compacts a journal that holds an old Secret.
    Purge,
    /// Everything into the state file. The journal is removed, with the old Secrets in it.
    Whole,
}

/// One write. Each must have succeeded before the next begins.
pub(super) enum Step {
    ReplaceStateFile(Vec<u8>),
    ReplaceJournal(String),
    Append { line: String, needs_sync: bool },
    RemoveJournal,
}

/// Changes that wait to be written.
#[derive(Default)]
pub(super) struct Staged {
    /// All but the objects.
    header: Option<Assignments>,
    /// `None` for a removal.
    objects: BTreeMap<Key, Option<Held>>,
    /// Objects that are not listed are gone.
    is_complete: bool,
}

impl Staged {
    /// Takes in the header and the objects at `places`, or all objects.
    pub fn add(&mut self, now: &Assignments, places: Option<Vec<Key>>) {
        self.header = Some(Assignments { cluster_id: now.cluster_id.clone(), objects: BTreeMap::new(), ..*now });
        match places {
            Some(places) => {
                for place in places {
                    let held = now.objects.get(&place).cloned();
                    self.objects.insert(place, held);
                }
            }
            None => {
                self.objects = now.objects.iter().map(|(place, held)| (place.clone(), Some(held.clone()))).collect();
                self.is_complete = true;
            }
        }
    }
}

/// See the module.
#[derive(Default)]
pub(super) struct Writer {
    /// What the files hold once the planned steps are done. It shares its JSON with the node's copy.
    state: Assignments,
    /// The size of its objects.
    live_bytes: usize,
    journal: Option<Journal>,
}

impl Writer {
    /// The steps that store `staged`.
    pub fn plan(&mut self, staged: Staged, flush: Flush, key: &StateKey) -> Vec<Step> {
        let is_header_new = staged.header.as_ref().is_some_and(|new| {
            let old = &self.state;
            (&new.cluster_id, new.highest_term, new.fenced) != (&old.cluster_id, old.highest_term, old.fenced)
        });
        let replaced = self.merge(staged);
        if flush == Flush::Whole {
            self.journal = None;
            return vec![Step::ReplaceStateFile(encode(&self.state, key)), Step::RemoveJournal];
        }
        let (mut steps, had_journal) = (Vec::new(), self.journal.is_some());
        if let Some(journal) = &mut self.journal
            && (is_header_new || !replaced.is_empty())
        {
            let (line, needs_sync) = journal.append(&self.state, &replaced, is_header_new, key);
            steps.push(Step::Append { line, needs_sync });
        }
        let limit = 2 * self.live_bytes + SLACK_BYTES;
        if self.journal.as_ref().is_none_or(|it| it.bytes > limit || (flush == Flush::Purge && it.has_old_secret)) {
            let (journal, line) = Journal::start(&self.state, key);
            self.journal = Some(journal);
            steps = vec![Step::ReplaceJournal(line)];
        }
        // Last: until then, the journal on disk may be older than the state file.
        if is_header_new || !had_journal {
            steps.push(Step::ReplaceStateFile(encode_without_objects(&self.state)));
        }
        steps
    }

    /// A step has failed or timed out, and may still land in part or whole. The next plan starts a new journal.
    pub fn failed(&mut self) {
        self.journal = None;
    }

    fn merge(&mut self, staged: Staged) -> Replaced {
        let Staged { header, mut objects, is_complete } = staged;
        if let Some(header) = header {
            self.state = Assignments { objects: std::mem::take(&mut self.state.objects), ..header };
        }
        if is_complete {
            for place in self.state.objects.keys() {
                objects.entry(place.clone()).or_default();
            }
        }
        let mut replaced = Replaced::new();
        for (place, new) in objects {
            if self.state.objects.get(&place) == new.as_ref() {
                continue;
            }
            self.live_bytes += size(&place, new.as_ref());
            let old = match new {
                Some(held) => self.state.objects.insert(place.clone(), held),
                None => self.state.objects.remove(&place),
            };
            self.live_bytes -= size(&place, old.as_ref());
            replaced.insert(place, old);
        }
        replaced
    }
}

fn size(place: &Key, held: Option<&Held>) -> usize {
    let name = place.resource.len() + place.namespace.len() + place.name.len();
    held.map_or(0, |held| ENTRY_BYTES + name + held.uid.len() + held.json.len())
}
