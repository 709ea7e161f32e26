//! A node's disk, and what its agent does with the commands about copies.

use barque_api::volume_copies::Identity;
use barque_chaos::history::accidents::Writes;
use barque_proto::v1::copy_command::Action;
use barque_proto::v1::{CopyCommand, CopyMeasurement, SyncCopiesResponse, VolumeCopy};

use crate::copies::nodes::identity_message;
use crate::inventory;

#[derive(Debug, Clone, Default)]
pub struct Directory {
    pub volume: String,
    pub identity: Identity,
    pub is_identified: bool,
    pub is_set_aside: bool,
    pub writes: Writes,
    pub backup: String,
    /// What that has, if it is one of files.
    pub saved: Option<Writes>,
}

#[derive(Debug, Clone, Default)]
pub struct Machine {
    pub is_off: bool,
    pub is_full: bool,
    pub directories: Vec<Directory>,
}

impl Directory {
    pub fn report(&self) -> VolumeCopy {
        let (mut copy, mut measurement) = (VolumeCopy::default(), CopyMeasurement::default());
        measurement.is_unchanged = self.is_set_aside && self.saved.as_ref() == Some(&self.writes);
        measurement.modified = self.writes.last().copied().map(i64::from);
        (copy.volume, copy.identity) = (self.volume.clone(), Some(identity_message(&self.identity)));
        (copy.is_identified, copy.set_aside) = (self.is_identified, self.is_set_aside.then_some(0));
        (copy.claim, copy.backup, copy.measurement) = ("ns/data".to_owned(), self.backup.clone(), Some(measurement));
        copy
    }
}

impl Machine {
    pub fn in_place(&self, volume: &str) -> Option<&Directory> {
        self.directories.iter().find(|directory| directory.volume == volume && !directory.is_set_aside)
    }

    pub fn in_place_mut(&mut self, volume: &str) -> Option<&mut Directory> {
        self.directories.iter_mut().find(|directory| directory.volume == volume && !directory.is_set_aside)
    }

    pub fn remove(&mut self, volume: &str) {
        self.directories.retain(|directory| directory.volume != volume || directory.is_set_aside);
    }

    pub fn set_aside(&mut self, volume: &str) {
        if let Some(directory) = self.in_place_mut(volume) {
            directory.is_set_aside = true;
        }
    }

    pub fn execute(&mut self, command: &CopyCommand) {
        let id = &command.copy.as_ref().unwrap().id;
        let Some(index) = self.directories.iter().position(|directory| directory.identity.id == *id) else { return };
        match command.action() {
            Action::SetAside => self.directories[index].is_set_aside = true,
            Action::Delete => drop(self.directories.remove(index)),
            action => {
                if action == Action::Activate {
                    self.set_aside(&command.target);
                    self.directories[index].volume.clone_from(&command.target);
                }
                let directory = &mut self.directories[index];
                directory.identity = inventory::identity(command.identity.as_ref().unwrap());
                (directory.is_identified, directory.is_set_aside) = (true, false);
            }
        }
    }

    pub fn report(&self) -> SyncCopiesResponse {
        let mut report = SyncCopiesResponse::default();
        (report.copies, report.is_short_of_room) =
            (self.directories.iter().map(Directory::report).collect(), self.is_full);
        report
    }
}
