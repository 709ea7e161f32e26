//! The versions of the settings in the store, one record each.

use barque_api::world::{World, format_time};
use barque_config::cluster_settings::ClusterSettings;
use barque_raft::RaftStore;
use barque_store::{Key, Op, Precondition, Record, Snapshot, StoreError};

use crate::records;

/// The resource of the versions. Not served by the API.
pub const VERSIONS: &str = "clustersettings.barque";
/// Versions that are kept.
const HISTORY: usize = 20;

pub type Version = barque_admin::settings::Version<ClusterSettings>;

/// Padded, so that the store lists them in order.
fn key(version: u64) -> Key {
    Key::new(VERSIONS, "", format!("{version:020}"))
}

/// All that are kept, oldest first.
pub fn all(snapshot: &Snapshot) -> Vec<Version> {
    snapshot.list(VERSIONS, None).filter_map(|record| records::read(record)).collect()
}

pub fn latest(snapshot: &Snapshot) -> Option<Version> {
    records::read(snapshot.list(VERSIONS, None).last()?)
}

/// The settings in a record of [`VERSIONS`].
pub fn settings_of(record: &Record) -> Option<ClusterSettings> {
    records::read::<Version>(record).map(|version| version.settings)
}

/// The cluster's settings, if it has any.
pub fn settings_in(snapshot: &Snapshot) -> Option<ClusterSettings> {
    latest(snapshot).map(|version| version.settings)
}

/// The version that would follow the latest one.
pub fn next(snapshot: &Snapshot, world: &World, user: &str, note: &str, settings: ClusterSettings) -> Version {
    let before = latest(snapshot).unwrap_or_default();
    Version {
        version: before.version + 1,
        time: format_time(world.now()),
        user: user.to_owned(),
        note: note.to_owned(),
        changed: settings.changes_since(&before.settings),
        unconfirmed: false,
        settings,
    }
}

/// The latest version is still as in the snapshot.
fn unchanged(snapshot: &Snapshot, next: u64) -> Vec<Precondition> {
    let latest = snapshot.list(VERSIONS, None).last();
    let same = latest.map(|record| Precondition::Revision(record.key().clone(), record.revision()));
    same.into_iter().chain([Precondition::Absent(key(next))]).collect()
}

/// Commits what [`next`] made from the same snapshot; false if the settings have changed since.
pub async fn append(store: &RaftStore, world: &World, snapshot: &Snapshot, new: &Version) -> Result<bool, StoreError> {
    let excess = (snapshot.count(VERSIONS) + 1).saturating_sub(HISTORY);
    let mut ops: Vec<Op> =
        snapshot.list(VERSIONS, None).take(excess).map(|old| Op::Delete(old.key().clone())).collect();
    ops.push(records::put(key(new.version), new));
    records::commit(store, world, unchanged(snapshot, new.version), ops).await
}

/// Marks the snapshot's latest version as confirmed; false if the settings have changed since.
pub async fn confirm(
    store: &RaftStore,
    world: &World,
    snapshot: &Snapshot,
    latest: Version,
) -> Result<bool, StoreError> {
    let confirmed = Version { unconfirmed: false, ..latest };
    let ops = vec![records::put(key(confirmed.version), &confirmed)];
    records::commit(store, world, unchanged(snapshot, confirmed.version + 1), ops).await
}
