//! How the backups of a claim descend from each other, and so which of them is restored. Pure.
//!
//! Each backup has a parent: the backup that the volume's data had last been saved as, or restored from. The *head*
//! is the parent of the next one, and the *line* is the head with its ancestors. The *current* backup is the first
//! good one on the line. No rule here compares the times of backups to choose one. Sizes are a guess, which may keep
//! backups but never selects one: see [`Choice`].
//!
//! As JSON, a [`Lineage`] is also the claim's catalog in the bucket. Fields may be added, with defaults.

mod choice;
mod listing;
mod retention;
mod succession;

use barque_admin::volume_backups::VolumeBackup;
use barque_api::volume_copies::Identity;
use serde::{Deserialize, Serialize};

pub use self::choice::Choice;
pub use self::listing::Listed;
pub use self::retention::Retention;

const SECONDS_PER_DAY: i64 = 24 * 60 * 60;
/// Below this, sizes say nothing. An empty stream is smaller in every compressed format.
const TINY_BYTES: u64 = 64;

fn is_collapse(bytes: u64, before: u64, min_percent: u64) -> bool {
    (before >= TINY_BYTES || bytes == 0) && bytes.saturating_mul(100) < before.saturating_mul(min_percent)
}

/// One of a claim's restic repositories. Only a cluster in its epoch writes to it, and corruption begins a new generation.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Location {
    pub epoch: u32,
    pub generation: u32,
}

impl Location {
    /// The first one. Backups without a lineage are there, in whichever epoch.
    pub const FIRST: Self = Self { epoch: 0, generation: 0 };

    pub fn folder(self, repository: &str) -> String {
        if self == Self::FIRST {
            repository.to_owned()
        } else {
            format!("{repository}-{}-{}", self.epoch, self.generation)
        }
    }
}

/// Only a good backup is restored without being named.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Verdict {
    #[default]
    Good,
    /// Its size has collapsed, and nobody has accepted that.
    Shrunk,
    /// It was shrunk, and a good one had followed when somebody looked.
    Dismissed,
    /// A restored dump had not been loaded.
    BeforeLoad,
    /// This cluster has no record of taking it.
    Foreign,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Entry {
    #[serde(flatten)]
    pub backup: VolumeBackup,
    pub location: Location,
    /// The repository's name, if it is another claim's backup that this one was restored from.
    pub owner: Option<String>,
    /// When that is removed, its own parent takes its place.
    pub parent: Option<String>,
    pub verdict: Verdict,
    /// A dump's name, and whether its Pod named a restore command.
    pub file: Option<String>,
    pub is_loadable: bool,
    /// Unix time.
    pub verified: Option<i64>,
    /// Off the line: whether somebody has accepted that, and the days with a good backup since then.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_given_up: bool,
    pub days_behind: u32,
    /// The cluster's bucket has changed, and today's has not listed it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_elsewhere: bool,
}

impl Entry {
    pub fn id(&self) -> &str {
        &self.backup.id
    }

    pub fn is_dump(&self) -> bool {
        self.backup.consistency == "command"
    }

    pub fn is_good(&self) -> bool {
        self.verdict == Verdict::Good
    }

    /// Whether it is in this repository of the claim itself, in today's bucket.
    pub fn is_at(&self, location: Location) -> bool {
        self.owner.is_none() && self.location == location && !self.is_elsewhere
    }

    fn day(&self) -> i64 {
        self.backup.time.div_euclid(SECONDS_PER_DAY)
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Corruption {
    pub location: Location,
    pub why: String,
    pub is_accepted: bool,
}

/// The current backup is a dump that was restored, and the application does not have its contents yet.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Unloaded {
    pub backup: String,
    /// The restore has left it there as a file.
    pub is_in_volume: bool,
    /// A restore command may load it. That ends once clients may have written without it.
    pub is_automatic: bool,
    /// The head before it, to which the claim returns if its former data does.
    pub former_head: Option<String>,
    /// The ids of the node-local copy that waits for it, and of the one that was in service before.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub copy: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub former_copy: Option<String>,
    /// The claim has had a Pod that does not wait for the load, and so may have written to that copy.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_shared: bool,
    /// Of a restore in place, which fails for good when none is left. A volume that had no data has no limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub attempts_left: Option<u32>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Lineage {
    /// Rises with each change. It follows the store's revision, so it also does after the lineage was deleted.
    pub serial: u64,
    /// Each comes before its parent.
    pub entries: Vec<Entry>,
    pub head: Option<String>,
    /// The claim whose head that is. A later claim of the name begins a line of its own.
    pub claim_uid: String,
    /// The last claim that has the data of the deleted claims of its name, or was accepted without it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub settled_claim: Option<String>,
    /// Where backups went last.
    pub location: Location,
    pub corrupt: Vec<Corruption>,
    /// Snapshots there that are no longer listed, and are yet to be deleted.
    pub doomed: Vec<String>,
    pub unloaded: Option<Unloaded>,
    /// Until somebody accepts it: how many backups have disappeared, and whether foreign ones have appeared.
    pub lost: usize,
    pub has_foreign: bool,
    /// The address of the bucket that has listed the entries; `None` until one has.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bucket: Option<String>,
    /// The bucket has changed since the last backup. It may have snapshots that this cluster has removed from another.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub expects_unknown: bool,
    /// The names and current copies of the last node-local volumes with the claim's name, the latest first.
    /// A restored cluster so learns of a later copy whose node is gone.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub copies: Vec<(String, Identity)>,
}

impl Lineage {
    /// Where a cluster in this epoch writes.
    pub fn target(&self, epoch: u32) -> Location {
        if self.location.epoch == epoch { self.location } else { Location { epoch, generation: 0 } }
    }

    fn move_to(&mut self, location: Location) {
        if self.location != location {
            (self.location, self.doomed) = (location, Vec::new());
        }
    }

    /// The claim's own backups, and those of earlier claims of its name.
    pub fn own(&self) -> impl Iterator<Item = &Entry> {
        self.entries.iter().filter(|entry| entry.owner.is_none())
    }

    /// By its id, which may be given in full.
    pub fn find(&self, id: &str) -> Option<&Entry> {
        self.entries.iter().find(|entry| entry.id() == id || Some(entry.id()) == id.get(..8))
    }

    pub fn line(&self) -> impl Iterator<Item = &Entry> {
        let mut wanted = self.head.as_deref();
        self.entries.iter().filter(move |entry| {
            let is_next = wanted == Some(entry.id());
            if is_next {
                wanted = entry.parent.as_deref();
            }
            is_next
        })
    }

    pub fn current(&self) -> Option<&Entry> {
        self.line().find(|entry| entry.is_good())
    }

    pub fn corruption_of(&self, entry: &Entry) -> Option<&Corruption> {
        self.corrupt.iter().find(|corruption| entry.is_at(corruption.location))
    }

    /// The first collapse that nobody has accepted, and the good backup before it.
    pub fn collapse(&self) -> Option<(&Entry, Option<&Entry>)> {
        let line: Vec<&Entry> = self.line().collect();
        let first = line.iter().rposition(|entry| entry.verdict == Verdict::Shrunk)?;
        Some((line[first], line[first..].iter().copied().find(|entry| entry.is_good())))
    }

    fn has_shrunk(&self, new: &Entry, min_percent: u64) -> bool {
        let Some(bytes) = new.backup.bytes.filter(|_| min_percent > 0) else { return false };
        let sizes = || self.line().filter(|it| it.is_good()).filter_map(|it| Some((it.is_dump(), it.backup.bytes?)));
        // A dump is far smaller than its database's files, so across kinds only next to nothing counts.
        let alike = sizes().find(|(is_dump, _)| *is_dump == new.is_dump());
        alike
            .or_else(|| sizes().next().filter(|_| bytes < TINY_BYTES))
            .is_some_and(|(_, before)| is_collapse(bytes, before, min_percent))
    }

    /// Makes the line that of this claim.
    fn follow(&mut self, claim_uid: &str) {
        if self.claim_uid != claim_uid {
            (self.claim_uid, self.head, self.unloaded) = (claim_uid.to_owned(), None, None);
        }
    }

    /// Makes a new backup the head. It is shrunk if it has less than `min_percent` of the last good one's size.
    pub fn append(&mut self, mut entry: Entry, min_percent: u64) {
        self.follow(&entry.backup.claim_uid);
        if self.unloaded.is_some() {
            entry.verdict = Verdict::BeforeLoad;
        } else if entry.is_good() && self.has_shrunk(&entry, min_percent) {
            entry.verdict = Verdict::Shrunk;
        }
        if entry.is_good() && self.collapse().is_none() {
            self.age_branches(entry.day());
            // The other claim need no longer keep its backup for this one.
            self.entries.retain(|it| it.owner.is_none());
        }
        entry.parent = self.head.replace(entry.id().to_owned());
        self.entries.insert(0, entry);
    }

    /// The claim has been given the data of a backup. What followed that one is left behind.
    pub fn restored(&mut self, claim_uid: &str, entry: Entry, unloaded: Option<Unloaded>) {
        self.entries.retain(|it| it.owner.is_none());
        let id = entry.id().to_owned();
        match self.entries.iter_mut().find(|it| it.id() == entry.id()) {
            // Somebody has asked for it by name, if it was not good.
            Some(known) => known.verdict = Verdict::Good,
            None => self.entries.insert(0, Entry { parent: None, verdict: Verdict::Good, ..entry }),
        }
        self.return_to(claim_uid, &id);
        self.unloaded = unloaded;
    }

    /// The claim's data descends from this backup again.
    pub fn return_to(&mut self, claim_uid: &str, id: &str) {
        self.follow(claim_uid);
        self.head = Some(id.to_owned());
        let line: Vec<String> = self.line().map(|it| it.id().to_owned()).collect();
        for entry in self.entries.iter_mut().filter(|it| line.contains(&it.backup.id)) {
            (entry.is_given_up, entry.days_behind) = (false, 0);
        }
    }

    /// Somebody has looked, and says that the present data is right.
    pub fn accept(&mut self) {
        let ids = |entry: &Entry| entry.id().to_owned();
        let latest = self.line().take_while(|it| !it.is_good()).find(|it| it.verdict == Verdict::Shrunk).map(ids);
        let line: Vec<String> = self.line().map(ids).collect();
        for entry in self.entries.iter_mut().filter(|it| it.verdict == Verdict::Shrunk && line.contains(&it.backup.id))
        {
            entry.verdict = if latest.as_deref() == Some(entry.id()) { Verdict::Good } else { Verdict::Dismissed };
        }
        for corruption in &mut self.corrupt {
            corruption.is_accepted = true;
        }
        (self.unloaded, self.lost, self.has_foreign) = (None, 0, false);
    }

    /// Somebody does not want what restores have passed over.
    pub fn give_up_branches(&mut self) {
        let ids: Vec<String> = self.undecided().chain(self.of_later_claim()).map(|it| it.id().to_owned()).collect();
        for entry in self.entries.iter_mut().filter(|it| ids.contains(&it.backup.id)) {
            (entry.is_given_up, entry.days_behind) = (true, 0);
        }
    }

    /// A cluster in `epoch` has found corruption. Nothing is added to or removed from that repository any more.
    pub fn found_corruption(&mut self, epoch: u32, location: Location, why: String) {
        if self.corrupt.iter().all(|known| known.location != location) {
            self.corrupt.push(Corruption { location, why, is_accepted: false });
        }
        for entry in self.entries.iter_mut().filter(|entry| entry.is_at(location)) {
            entry.verified = None;
        }
        if location == self.target(epoch) {
            self.move_to(Location { epoch, generation: location.generation + 1 });
        }
    }

    /// A repository was read back. Only a reading of all data shows that earlier corruption is gone.
    pub fn found_sound(&mut self, location: Location, is_whole: bool, now: i64) {
        self.corrupt.retain(|corruption| !is_whole || corruption.location != location);
        if self.corrupt.iter().all(|corruption| corruption.location != location) {
            for entry in self.entries.iter_mut().filter(|entry| entry.is_at(location)) {
                entry.verified = Some(now);
            }
        }
    }

    /// Takes backups out, and keeps the others connected. Returns how many.
    pub fn remove(&mut self, is_gone: impl Fn(&Entry) -> bool) -> usize {
        let gone: Vec<Entry> = self.entries.extract_if(.., |entry| is_gone(entry)).collect();
        for entry in &gone {
            let links = self.entries.iter_mut().map(|it| &mut it.parent).chain([&mut self.head]);
            for link in links.filter(|link| link.as_deref() == Some(entry.id())) {
                link.clone_from(&entry.parent);
            }
        }
        gone.len()
    }
}
