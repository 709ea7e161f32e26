//! What this process knows of the newest backups.

use barque_backup::BackupName;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::basis::Basis;

/// A backup that has been looked into.
#[derive(Clone)]
pub struct Inspected {
    pub name: BackupName,
    /// The default if it cannot be read.
    pub basis: Basis,
}

/// What this process has seen.
#[derive(Default)]
pub struct Seen {
    /// The cluster's basis, and since when.
    pub today: Mutex<Option<(Basis, Instant)>>,
    pub local: Mutex<Option<Inspected>>,
    /// `None` until the bucket has been listed.
    pub off_site: Mutex<Option<Option<Inspected>>>,
    /// Asks for an upload now.
    pub urgent: Notify,
}
