//! Whether a claim has the data of the deleted claims with its namespace and name, its *predecessors*.
//!
//! It has if it was restored from another claim's backup, or if its first backup is not much smaller than their last.
//! Otherwise a restore asks. The question is derived from the backups, and only its end is stored, so a leader that
//! drops that field makes Barque ask again and never makes it choose.

use barque_admin::volume_backups::ChoiceReason;

use super::{Choice, Entry, Lineage, TINY_BYTES, is_collapse};

/// Whether the first of a claim's good backups, which are given newest first, has collapsed against `before`.
fn began_empty(backups: &[&Entry], before: &Entry, min_percent: u64) -> bool {
    if min_percent == 0 {
        return false;
    }
    let alike = backups.iter().rfind(|entry| entry.is_dump() == before.is_dump());
    let Some(first) = alike.or(backups.last()) else { return before.backup.bytes != Some(0) };
    first.backup.bytes.is_some_and(|bytes| match before.backup.bytes {
        Some(had) => (alike.is_some() || bytes < TINY_BYTES) && is_collapse(bytes, had, min_percent),
        None => bytes < TINY_BYTES,
    })
}

impl Lineage {
    fn is_settled(&self, claim_uid: &str) -> bool {
        self.settled_claim.as_deref() == Some(claim_uid)
    }

    /// The last good backup of the last claim other than `claim_uid` that was not an empty successor itself.
    /// `earlier` is that of the namespaces before this lineage's.
    pub fn predecessor<'a>(
        &'a self,
        claim_uid: Option<&str>,
        earlier: Option<&'a Entry>,
        min_percent: u64,
    ) -> Option<&'a Entry> {
        let mut by_claim: Vec<Vec<&Entry>> = Vec::new();
        for entry in self.own().filter(|it| it.is_good() && Some(it.backup.claim_uid.as_str()) != claim_uid) {
            match by_claim.iter_mut().find(|backups| backups[0].backup.claim_uid == entry.backup.claim_uid) {
                Some(backups) => backups.push(entry),
                None => by_claim.push(vec![entry]),
            }
        }
        let mut found = earlier;
        for backups in by_claim.iter().rev() {
            let is_empty = found.is_some_and(|before| began_empty(backups, before, min_percent));
            if !is_empty || self.is_settled(&backups[0].backup.claim_uid) {
                found = Some(backups[0]);
            }
        }
        found
    }

    /// The good backups that this claim's data descends from.
    fn ancestry(&self, claim_uid: &str) -> Vec<&Entry> {
        self.line().filter(|entry| self.claim_uid == claim_uid && entry.is_good()).collect()
    }

    /// What a restore asks if this claim is an empty successor. If it has no backup, both candidates are the same.
    pub fn succession<'a>(
        &'a self,
        claim_uid: &str,
        earlier: Option<&'a Entry>,
        min_percent: u64,
    ) -> Option<Choice<'a>> {
        if self.is_settled(claim_uid) || (self.claim_uid == claim_uid && self.of_later_claim().is_some()) {
            return None;
        }
        let (before, backups) = (self.predecessor(Some(claim_uid), earlier, min_percent)?, self.ancestry(claim_uid));
        let is_restored = backups.iter().any(|entry| entry.backup.claim_uid != claim_uid);
        let newest = backups.first().copied().unwrap_or(before);
        let choice = Choice { newest, earlier: before, reason: ChoiceReason::EarlierClaim };
        (!is_restored && began_empty(&backups, before, min_percent)).then_some(choice)
    }

    /// Records that a claim's own backup has its predecessor's data, before retention removes the evidence.
    pub fn settle_succession(&mut self, claim_uid: &str, earlier: Option<&Entry>, min_percent: u64) {
        let Some(before) = self.predecessor(Some(claim_uid), earlier, min_percent) else { return };
        let backups = self.ancestry(claim_uid);
        let has_own = backups.first().is_some_and(|entry| entry.backup.claim_uid == claim_uid);
        // The size of files says little about that of a dump.
        let is_comparable = backups.iter().any(|entry| entry.is_dump() == before.is_dump());
        let is_in_doubt = self.of_later_claim().is_some() || self.succession(claim_uid, earlier, min_percent).is_some();
        if has_own && is_comparable && !is_in_doubt {
            self.settled_claim = Some(claim_uid.to_owned());
        }
    }
}
