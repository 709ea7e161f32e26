//! The versions of the settings in the store, one record each.

use barque_api::world::{World, format_time};
use barque_config::cluster_settings::ClusterSettings;
use barque_store::tables::{DecodeError, Table, registry};
use barque_store::{Op, Precondition, Snapshot};

const TABLE: Table<Version> = Table::new(registry::SETTINGS);
/// The resource of the versions. Not served by the API.
pub const VERSIONS: &str = TABLE.resource();
/// The author of versions that no user made.
pub(super) const AUTHOR: &str = "barque";
/// Versions that are kept.
const HISTORY: usize = 20;

/// One version.
pub type Version = barque_admin::settings::Version<ClusterSettings>;
/// A transaction that fails if the settings have changed since it was planned.
pub type Change = (Vec<Precondition>, Vec<Op>);

/// Padded, so that the store lists them in order.
fn name(version: u64) -> String {
    format!("{version:020}")
}

/// All that are kept, oldest first.
pub fn all(snapshot: &Snapshot) -> Result<Vec<Version>, DecodeError> {
    TABLE.records(snapshot).map(|record| TABLE.decode(record)).collect()
}

/// `None` if the cluster has no settings.
pub fn latest(snapshot: &Snapshot) -> Result<Option<Version>, DecodeError> {
    TABLE.records(snapshot).last().map(|record| TABLE.decode(record)).transpose()
}

/// The cluster's settings, if it has any.
pub fn read_settings(snapshot: &Snapshot) -> Result<Option<ClusterSettings>, DecodeError> {
    Ok(latest(snapshot)?.map(|version| version.settings))
}

/// Whether the leader made a version to undo the one before it.
pub fn is_undo(snapshot: &Snapshot, version: &Version) -> Result<bool, DecodeError> {
    let before = name(version.version.saturating_sub(1));
    Ok(version.user == AUTHOR && TABLE.get(snapshot, &before)?.is_some_and(|it| it.unconfirmed))
}

/// The version that would follow the latest one.
pub fn next(
    snapshot: &Snapshot,
    world: &World,
    user: &str,
    note: &str,
    settings: ClusterSettings,
) -> Result<Version, DecodeError> {
    let before = latest(snapshot)?.unwrap_or_default();
    Ok(Version {
        version: before.version + 1,
        time: format_time(world.now()),
        user: user.to_owned(),
        note: note.to_owned(),
        changed: settings.changes_since(&before.settings),
        unconfirmed: false,
        settings,
    })
}

/// The latest version is still as in the snapshot.
fn unchanged(snapshot: &Snapshot, next: u64) -> Vec<Precondition> {
    let latest = TABLE.records(snapshot).last();
    let same = latest.map(|record| Precondition::Revision(record.key().clone(), record.revision()));
    same.into_iter().chain([Precondition::Absent(TABLE.key(&name(next)))]).collect()
}

/// The condition that no version has followed the snapshot's latest.
pub fn is_latest(snapshot: &Snapshot) -> Result<Vec<Precondition>, DecodeError> {
    Ok(unchanged(snapshot, latest(snapshot)?.map_or(0, |latest| latest.version) + 1))
}

/// Stores what [`next`] made from the same snapshot.
pub fn append(snapshot: &Snapshot, new: &Version) -> Change {
    let excess = (snapshot.count(VERSIONS) + 1).saturating_sub(HISTORY);
    let mut ops: Vec<Op> = TABLE.records(snapshot).take(excess).map(|old| Op::Delete(old.key().clone())).collect();
    ops.push(TABLE.put(&name(new.version), new));
    (unchanged(snapshot, new.version), ops)
}

/// Marks the snapshot's latest version as confirmed.
pub fn confirm(snapshot: &Snapshot, latest: Version) -> Change {
    let confirmed = Version { unconfirmed: false, ..latest };
    (unchanged(snapshot, confirmed.version + 1), vec![TABLE.put(&name(confirmed.version), &confirmed)])
}
