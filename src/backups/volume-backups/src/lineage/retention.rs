//! Which backups are removed. Backups and days are counted, and no clock is read.

use std::collections::BTreeSet;

use super::{Entry, Lineage, Verdict};

/// What a restore has left behind stays for so many days with a good backup, once somebody has accepted that.
const DAYS_BEHIND: u32 = 30;
/// It bounds the record. One restore leaves fewer behind.
const MAX_BEHIND: usize = 500;
/// A line whose retention is held keeps its oldest and its newest so many. The first is the most that a policy keeps.
const HELD: (usize, usize) = (200, 100);

/// What the claim's policy and the rest of the cluster ask for.
#[derive(Debug, Clone, Default)]
pub struct Retention {
    pub keep: u64,
    pub keep_days: u64,
    /// For a reason that the lineage does not show.
    pub is_held: bool,
    /// Backups that other claims depend on.
    pub needed: BTreeSet<String>,
}

impl Lineage {
    /// Whether the latest backups cannot be trusted to replace older ones.
    pub fn holds_retention(&self) -> bool {
        let has_good_head = self.line().next().is_some_and(Entry::is_good);
        let is_in_doubt = self.collapse().is_some() || self.of_later_claim().is_some();
        !has_good_head || is_in_doubt || self.unloaded.is_some() || self.has_foreign
    }

    /// The backups of this claim that are not on its line.
    pub fn left_behind(&self) -> impl Iterator<Item = &Entry> {
        let line: BTreeSet<&str> = self.line().map(Entry::id).collect();
        let of_claim = self.own().filter(|it| it.backup.claim_uid == self.claim_uid && it.verdict != Verdict::Foreign);
        of_claim.filter(move |entry| !line.contains(entry.id()))
    }

    /// Those of them whose loss nobody has accepted, the newest first.
    pub fn undecided(&self) -> impl Iterator<Item = &Entry> {
        self.left_behind().filter(|entry| !entry.is_given_up)
    }

    /// Before a good backup of this day is added.
    pub(super) fn age_branches(&mut self, day: i64) {
        let is_new_day = self.own().find(|it| it.is_good()).is_some_and(|newest| newest.day() != day);
        let behind: BTreeSet<String> = self.left_behind().map(|entry| entry.id().to_owned()).collect();
        for entry in self.entries.iter_mut().filter(|it| behind.contains(it.id()) && it.is_given_up) {
            entry.days_behind += u32::from(is_new_day);
        }
    }

    fn expired(&self, rule: &Retention) -> Vec<&Entry> {
        let is_removable = |it: &&Entry| it.is_at(self.location) && it.backup.claim_uid == self.claim_uid;
        let line: Vec<&Entry> = self.line().filter(is_removable).collect();
        let behind = || self.left_behind().filter(is_removable);
        let mut found: Vec<&Entry> = behind().skip(MAX_BEHIND).collect();
        if rule.is_held || self.holds_retention() {
            let (first, before) = self.collapse().unzip();
            let kept = [self.current(), first, before.flatten()];
            let middle = line.iter().take(line.len().saturating_sub(HELD.0)).skip(HELD.1);
            found.extend(middle.filter(|entry| !kept.contains(&Some(entry))));
            return found;
        }
        let mut days = BTreeSet::new();
        for (entry, position) in line.iter().filter(|entry| entry.is_good()).zip(0..) {
            let is_daily = (days.len() as u64) < rule.keep_days && days.insert(entry.day());
            if position >= rule.keep.max(1) && !is_daily {
                found.push(entry);
            }
        }
        // These take no good one's place, and stay as long as one would without its day.
        found.extend(line.iter().skip(rule.keep as usize).filter(|entry| !entry.is_good()));
        found.extend(behind().filter(|entry| entry.is_given_up && entry.days_behind > DAYS_BEHIND));
        found
    }

    /// Dooms what has expired in the repository that a cluster in this epoch writes to, and in no other.
    pub fn expire(&mut self, epoch: u32, rule: &Retention) {
        self.move_to(self.target(epoch));
        let expired = self.expired(rule).into_iter().map(|entry| entry.id().to_owned());
        let ids: BTreeSet<String> = expired.filter(|id| !rule.needed.contains(id)).collect();
        self.remove(|entry| ids.contains(entry.id()));
        self.doomed.extend(ids);
    }
}
