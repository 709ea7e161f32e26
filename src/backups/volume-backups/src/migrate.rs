//! Readers of the backups of 0.3.0, which had no lineages and no catalogs: only a list in each claim's
//! [record](crate::record), and one repository at [`Location::FIRST`].

use barque_admin::volume_backups::VolumeBackup;

use crate::lineage::{Entry, Lineage, Location};
use crate::record::{MAX_BACKUPS, Record};
use crate::state::State;

/// Brings the lineage into line with the record's list.
pub fn record(lineage: &mut Lineage, record: &Record, min_percent: u64) {
    let listed = &record.backups;
    if lineage.own().take(MAX_BACKUPS).map(Entry::id).ne(listed.iter().map(|backup| backup.id.as_str())) {
        append_newer(lineage, listed, min_percent);
        lineage.drop_missing(Location::FIRST, |id| listed.len() >= MAX_BACKUPS || listed.iter().any(|it| it.id == id));
        lineage.serial += 1;
    }
}

/// Takes in what a repository without a catalog lists, for the claim with this UID.
pub fn repository(state: &mut State, claim_uid: Option<&str>, listed: &[VolumeBackup], min_percent: u64) {
    state.learn(claim_uid, |lineage| append_newer(lineage, listed, min_percent));
}

/// `listed` has the newest first. Each backup that is newer than the known ones counts as the child of the one
/// before it.
fn append_newer(lineage: &mut Lineage, listed: &[VolumeBackup], min_percent: u64) {
    let newer: Vec<&VolumeBackup> = listed.iter().take_while(|backup| !lineage.knows(backup)).collect();
    for backup in newer.into_iter().rev() {
        lineage.append(Entry { backup: backup.clone(), location: Location::FIRST, ..Entry::default() }, min_percent);
    }
}
