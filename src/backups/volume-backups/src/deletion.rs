//! Which repositories `barque volume forget` deletes, and what speaks against that. Pure.

use std::collections::BTreeSet;

use crate::claims::Claim;
use crate::lineage::Location;

/// A cluster that has uploaded a backup within this time may be running.
const RUNNING_SECONDS: i64 = 7 * 24 * 60 * 60;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Selection {
    /// All of this epoch.
    Own,
    /// Those of this epoch that were given up for corruption.
    Corrupt,
    /// Those of earlier epochs.
    Inherited,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error("a backup or restore is using the repository; try again when it has ended")]
    InUse,
    #[error("another deletion of the claim's backups is unfinished; see `barque volume backups`")]
    Unfinished,
    #[error("its current backup {0} is among them; back the claim up first, or opt it out")]
    Current(String),
    #[error("the backup {0} is all that a claim has which was restored from it; back that one up first")]
    Needed(String),
    #[error("the cluster that this one was restored from has uploaded backups since, so it may still need them")]
    OriginalRuns,
    #[error(
        "it is too soon to tell whether the original still runs; wait {0} minutes, or pass --force if it is gone for good"
    )]
    TooSoon(u64),
}

impl Selection {
    /// As the flag and the route have it.
    pub fn name(self) -> Option<&'static str> {
        match self {
            Self::Own => None,
            Self::Corrupt => Some("corrupt"),
            Self::Inherited => Some("inherited"),
        }
    }

    /// The epochs whose catalogs go too.
    pub fn epochs(self, claim: &Claim) -> Vec<u32> {
        match self {
            Self::Own => vec![claim.epoch()],
            Self::Corrupt => Vec::new(),
            Self::Inherited => claim.history.epochs().skip(1).collect(),
        }
    }

    pub fn locations(self, claim: &Claim) -> BTreeSet<Location> {
        let (target, lineage) = (claim.target(), &claim.state.lineage);
        if self != Self::Inherited {
            let generations = 0..target.generation + u32::from(self == Self::Own);
            return generations.map(|generation| Location { generation, ..target }).collect();
        }
        let known = lineage.own().map(|it| it.location).chain(lineage.corrupt.iter().map(|it| it.location));
        let first = self.epochs(claim).into_iter().map(|epoch| Location { epoch, generation: 0 });
        known.chain(first).filter(|location| location.epoch < target.epoch).collect()
    }

    /// `uploads` are the epoch and Unix time of each cluster backup in the bucket. A running original would have
    /// added one in `wait_minutes`.
    pub fn check(
        self,
        claim: &Claim,
        claims: &[Claim],
        uploads: &[(u32, i64)],
        wait_minutes: u64,
        now: i64,
    ) -> Result<(), Refusal> {
        let locations = self.locations(claim);
        if claim.record.task.is_some() || claim.is_read {
            return Err(Refusal::InUse);
        }
        if claim.record.is_deleting {
            return if claim.state.deleting.as_deref() == self.name() { Ok(()) } else { Err(Refusal::Unfinished) };
        }
        let goes_on = |(epoch, time): &(u32, i64)| {
            *epoch != claim.epoch() && *time > claim.history.since.max(now - RUNNING_SECONDS)
        };
        if self == Self::Inherited && uploads.iter().any(goes_on) {
            return Err(Refusal::OriginalRuns);
        }
        let left = wait_minutes.saturating_sub(now.abs_diff(claim.history.since) / 60);
        if self == Self::Inherited && left > 0 && !locations.is_empty() {
            return Err(Refusal::TooSoon(left));
        }
        for other in claims.iter().filter(|other| other.is_scheduled()) {
            let Some(entry) = other.current().filter(|entry| locations.contains(&entry.location)) else { continue };
            match &entry.owner {
                Some(owner) if *owner == claim.repository => return Err(Refusal::Needed(entry.id().to_owned())),
                None if other.repository == claim.repository && self != Self::Own => {
                    return Err(Refusal::Current(entry.id().to_owned()));
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// The claim once they are gone.
    pub fn deleted(self, claim: &Claim) -> Claim {
        let (locations, mut next) = (self.locations(claim), claim.clone());
        let lineage = &mut next.state.lineage;
        lineage.remove(|entry| entry.owner.is_none() && locations.contains(&entry.location));
        lineage.corrupt.retain(|corruption| !locations.contains(&corruption.location));
        next.record.unrestored.take_if(|backup| lineage.find(&backup.id).is_none());
        (next.record.is_deleting, next.state.deleting) = (false, None);
        if self == Self::Own {
            (next.state.is_due, next.state.published, next.state.verification.verified) = (true, 0, None);
        }
        next
    }
}
