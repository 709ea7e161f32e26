//! When this master first saw each suspended lease. The wait runs from there, on the
//! monotonic clock, and begins again with every revision of the record.

use std::collections::HashMap;
use std::sync::Arc;

use barque_runtime::fencing::{LEASES, Lease};
use barque_runtime::{Revision, Snapshot};
use tokio::time::Instant;

/// One revision of a suspended lease.
#[derive(Clone, Copy)]
pub struct Suspension {
    revision: Revision,
    /// A time after its commit.
    pub since: Instant,
    /// A fence command that started after its commit has succeeded.
    pub is_powered_off: bool,
}

/// By node.
#[derive(Default)]
pub struct Suspensions(HashMap<Arc<str>, Suspension>);

impl Suspensions {
    /// `now` must be read after the snapshot was taken.
    pub fn observe(&mut self, snapshot: &Snapshot, now: Instant) {
        let suspended = snapshot.list(LEASES, None).filter(|record| Lease::of(record).is_some_and(|it| it.suspended));
        let current = suspended
            .map(|record| {
                let (node, revision) = (&record.key().object.name, record.revision());
                let new = Suspension { revision, since: now, is_powered_off: false };
                (Arc::clone(node), self.get(node, revision).unwrap_or(new))
            })
            .collect();
        self.0 = current;
    }

    /// `None` unless this very revision was observed last.
    pub fn get(&self, node: &str, revision: Revision) -> Option<Suspension> {
        self.0.get(node).copied().filter(|suspension| suspension.revision == revision)
    }

    /// Notes that the fence command has succeeded, unless the lease has changed meanwhile.
    pub fn powered_off(&mut self, node: &str, revision: Revision) {
        if let Some(suspension) = self.0.get_mut(node).filter(|suspension| suspension.revision == revision) {
            suspension.is_powered_off = true;
        }
    }
}
