//! Brings a lineage into line with what a repository lists.

use barque_admin::volume_backups::VolumeBackup;

use super::{Entry, Lineage, Location, Verdict};

/// Older foreign backups are listed by restic alone.
const MAX_FOREIGN: usize = 50;
/// Further leftovers wait for a later listing.
const MAX_DOOMED: usize = 1_000;

/// A snapshot in a repository.
#[derive(Debug, Clone)]
pub struct Listed {
    pub backup: VolumeBackup,
    /// An attempt of this cluster has made it.
    pub is_ours: bool,
}

impl Lineage {
    /// Drops the backups that a repository no longer has, and returns how many.
    pub fn drop_missing(&mut self, location: Location, has: impl Fn(&str) -> bool) -> usize {
        if location == self.location {
            self.doomed.retain(|id| has(id));
        }
        self.remove(|entry| entry.is_at(location) && entry.verdict == Verdict::Foreign && !has(entry.id()));
        self.remove(|entry| entry.is_at(location) && !has(entry.id()))
    }

    pub fn knows(&self, backup: &VolumeBackup) -> bool {
        self.find(&backup.id).is_some() || self.doomed.contains(&backup.id)
    }

    /// Takes in the unknown snapshots of the repository that this epoch writes to, the newest first. Nobody has seen
    /// the attempts end well that left ours, so those are doomed. Another cluster's are only listed.
    pub fn add_unknown(&mut self, epoch: u32, listed: &[Listed]) {
        let location = self.target(epoch);
        self.move_to(location);
        let oldest = self.own().map(|entry| entry.backup.time).min();
        let mut foreign = Vec::new();
        for Listed { backup, is_ours } in listed {
            match self.find(&backup.id) {
                Some(known) if known.verdict == Verdict::Foreign => foreign.push(backup),
                _ if self.knows(backup) => {}
                _ if *is_ours => self.doomed.extend((self.doomed.len() < MAX_DOOMED).then(|| backup.id.clone())),
                _ => foreign.push(backup),
            }
        }
        foreign.truncate(MAX_FOREIGN);
        self.remove(|it| {
            it.is_at(location) && it.verdict == Verdict::Foreign && foreign.iter().all(|f| f.id != it.id())
        });
        foreign.retain(|backup| !self.knows(backup));
        let is_expected = std::mem::take(&mut self.expects_unknown);
        for backup in foreign {
            self.has_foreign |= !is_expected && oldest.is_none_or(|oldest| backup.time >= oldest);
            self.add_foreign(backup.clone(), location);
        }
    }

    /// Lists a backup that is on no line.
    pub fn add_foreign(&mut self, backup: VolumeBackup, location: Location) {
        let position = self.entries.iter().take_while(|entry| entry.backup.time > backup.time).count();
        self.entries.insert(position, Entry { backup, location, verdict: Verdict::Foreign, ..Entry::default() });
    }
}
