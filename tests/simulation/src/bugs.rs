//! Bugs that others had, planted into what surrounds the masters, to see that
//! they are caught. The masters themselves stay as they are shipped, unless this
//! program was built with `--features barque/faults`: then they have bugs, too.

use serde::{Deserialize, Serialize};

/// A bug to plant.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
pub enum Bug {
    /// Disks say that they have synced, and have not (votes and entries that
    /// were never synced).
    LyingDisks,
    /// A master is started on an old copy of its data.
    OldDisk,
    /// The answer to a question for a read index is used again (etcd 20418).
    ReusedReadIndex,
    /// Reads are served from the local state without asking anybody
    /// (kubernetes 59848).
    UnconfirmedReads,
    /// A call with an unknown outcome is repeated as a new one.
    FreshIds,
    /// Answered requests are forgotten at once, as by a snapshot without them.
    Forgetful,
    /// What a leader decided is written without its term (kubernetes 89466).
    Unfenced,
    /// A watcher that is slow skips events (kubernetes 123072).
    SkippedEvents,
    /// A transaction over two objects is carried out as two.
    TornTransactions,
    /// In the masters: a leader whose followers are silent commits without them.
    WithoutQuorum,
    /// In the masters: a vote is answered before it is synced.
    UnsyncedVote,
    /// In the masters: a leader confirms reads by what its followers acknowledged
    /// a while ago.
    OldAcknowledgement,
    /// In the masters: decisions of a former leader are carried out.
    UnfencedMasters,
    /// In the product: a Compose service's Pod starts while its predecessor still runs.
    TwinStartsEarly,
    /// In the product: after a restore, unique Pods start before all nodes have reported.
    EpochForgets,
    /// In the product: a node that boots without masters starts a Deployment's single writer.
    BootRestartsWriter,
}

impl Bug {
    /// What is wrong with the masters themselves, if anything is.
    pub fn in_masters(self) -> Option<barque_faults::Bug> {
        match self {
            Self::WithoutQuorum => Some(barque_faults::Bug::WithoutQuorum),
            Self::UnsyncedVote => Some(barque_faults::Bug::UnsyncedVote),
            Self::OldAcknowledgement => Some(barque_faults::Bug::OldAcknowledgement),
            Self::UnfencedMasters => Some(barque_faults::Bug::Unfenced),
            Self::TwinStartsEarly => Some(barque_faults::Bug::TwinStartsEarly),
            Self::EpochForgets => Some(barque_faults::Bug::EpochForgets),
            Self::BootRestartsWriter => Some(barque_faults::Bug::BootRestartsWriter),
            _ => None,
        }
    }

    /// Whether it is `--unique` that catches it.
    pub fn breaks_uniqueness(self) -> bool {
        matches!(self, Self::TwinStartsEarly | Self::EpochForgets | Self::BootRestartsWriter)
    }

    /// Whether this program can plant it.
    pub fn is_possible(self) -> bool {
        barque_faults::is_armed() || self.in_masters().is_none()
    }
}
