//! When nothing but a guess could say which backup is right, so that a restore has to ask.

use barque_admin::volume_backups::{BackupChoice, ChoiceReason, VolumeBackup};

use super::{Entry, Lineage, Verdict};

/// Two backups of which either may be the right one.
#[derive(Debug, Clone, Copy)]
pub struct Choice<'a> {
    pub newest: &'a Entry,
    pub earlier: &'a Entry,
    pub reason: ChoiceReason,
}

impl Choice<'_> {
    /// As users see it.
    pub fn shown(self) -> BackupChoice {
        let mut shown = BackupChoice::default();
        (shown.newest, shown.earlier) = (self.newest.backup.clone(), self.earlier.backup.clone());
        shown.reason = self.reason;
        shown
    }

    /// Whether the earlier backup is of an earlier namespace, which may have been another team's.
    pub fn is_of_earlier_namespace(self) -> bool {
        self.reason == ChoiceReason::EarlierClaim && self.earlier.owner.is_some()
    }

    /// As users who are not administrators see it.
    pub fn redacted(self) -> BackupChoice {
        let mut shown = self.shown();
        if self.is_of_earlier_namespace() {
            shown.earlier = VolumeBackup::default();
            if self.newest == self.earlier {
                shown.newest = VolumeBackup::default();
            }
        }
        shown
    }
}

impl Lineage {
    /// The newest backup of a claim that replaced this one after the cluster's backup, until somebody accepts its loss.
    pub fn of_later_claim(&self) -> Option<&Entry> {
        let mut taken = self.own().filter(|it| !matches!(it.verdict, Verdict::Foreign | Verdict::BeforeLoad));
        let other = taken.find(|it| it.backup.claim_uid != self.claim_uid)?;
        let is_later = taken.any(|it| it.backup.claim_uid == self.claim_uid);
        (is_later && !other.is_given_up && self.line().all(|it| it.id() != other.id())).then_some(other)
    }

    /// `None` if a restore takes the current backup.
    pub fn choice(&self) -> Option<Choice<'_>> {
        let (current, newest) = (self.current()?, self.line().next()?);
        let of_line = match self.collapse() {
            Some((_, before)) if newest == current => before.map(|earlier| (earlier, ChoiceReason::Shrunk)),
            Some(_) => Some((current, ChoiceReason::Shrunk)),
            None => (newest != current).then_some((current, ChoiceReason::BeforeLoad)),
        };
        let of_line = of_line.map(|(earlier, reason)| Choice { newest, earlier, reason });
        let Some(later) = self.of_later_claim() else { return of_line };
        let has_gone_on = self.entries.iter().find(|it| [newest, later].contains(it)) == Some(newest);
        let of_claims = Choice { newest: later, earlier: current, reason: ChoiceReason::LaterClaim };
        of_line.filter(|_| has_gone_on).or(Some(of_claims))
    }
}
