//! The storage quota and the disk reserve, enforced by the leader before the log.
//!
//! Every master keeps all objects in memory, so the smallest quota of any voter
//! applies. Nothing about it is replicated or stored: usage is read from the
//! state, and writes resume as soon as deletions bring it under the quota.

mod policy;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use barque_store::{Snapshot, StoreError, Txn};

use self::policy::Demand;
use crate::disk::DiskGuard;
use crate::store::propose::Refusal;
use crate::store::{Core, RaftStore};

/// The size of the state and its limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct StorageUsage {
    /// What all objects count against the quota.
    pub used_bytes: u64,
    /// The smallest quota of any voter.
    pub quota_bytes: u64,
}

impl RaftStore {
    /// Usage and quota as this master sees them; `None` without a quota.
    #[must_use]
    pub fn storage_usage(&self) -> Option<StorageUsage> {
        self.core.storage_usage()
    }
}

impl Core {
    /// A witness keeps no objects, so its memory limits nothing.
    pub(crate) fn own_storage_quota(&self) -> Option<u64> {
        self.bounds.storage_quota_bytes.filter(|_| !self.own.witness)
    }

    pub(crate) fn storage_used(&self) -> u64 {
        policy::used_bytes(&self.view.snapshot())
    }

    pub(crate) fn storage_usage(&self) -> Option<StorageUsage> {
        Some(StorageUsage { used_bytes: self.storage_used(), quota_bytes: self.storage_quota()? })
    }

    fn storage_quota(&self) -> Option<u64> {
        let quota = |id| if id == self.id { self.own_storage_quota() } else { self.observed.storage_quota(id) };
        self.voters().into_iter().filter_map(quota).min()
    }
}

/// Growth that is admitted but not yet applied, in bytes. Without it concurrent
/// writes would all be given the same free space.
#[derive(Clone, Default)]
pub(super) struct InFlight(Arc<AtomicU64>);

/// One log entry's part of [`InFlight`], to be held until the entry is applied.
pub(super) struct Reservation {
    of: InFlight,
    bytes: u64,
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.of.0.fetch_sub(self.bytes, Ordering::AcqRel);
    }
}

/// Admits the transactions of one log entry.
pub(super) struct Admission<'a> {
    disk: &'a DiskGuard,
    snapshot: Arc<Snapshot>,
    quota: Option<u64>,
    /// Includes earlier entries in flight.
    used: u64,
    admitted: u64,
    in_flight: &'a InFlight,
}

impl<'a> Admission<'a> {
    pub fn new(core: &'a Core, in_flight: &'a InFlight) -> Self {
        // In this order an entry that is applied in between is counted twice, not missed.
        let pending = in_flight.0.load(Ordering::Acquire);
        let snapshot = core.view.snapshot();
        let used = policy::used_bytes(&snapshot) + pending;
        Self { disk: &core.disk, snapshot, quota: core.storage_quota(), used, admitted: 0, in_flight }
    }

    pub fn admit(&mut self, txn: &Txn) -> Result<(), Refusal> {
        let demand = Demand::of(&self.snapshot, txn);
        if self.disk.is_exhausted() || (self.disk.is_low() && !demand.fits_reserve(self.disk.reserve_left_percent())) {
            return Err(Refusal::DiskFull(self.disk.message()));
        }
        let used = self.used + self.admitted;
        if let Some(quota) = self.quota.filter(|quota| !demand.fits_quota(used, *quota)) {
            return Err(Refusal::DiskFull(StoreError::quota_message(used, quota)));
        }
        self.admitted += demand.growth();
        Ok(())
    }

    pub fn reserve(self) -> Reservation {
        self.in_flight.0.fetch_add(self.admitted, Ordering::AcqRel);
        Reservation { of: self.in_flight.clone(), bytes: self.admitted }
    }
}
