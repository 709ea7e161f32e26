//! Whether one master does its part, as a pure function of what it has measured.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// Why a master counts neither for the quorum nor for clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "kebab-case")]
#[allow(missing_docs, reason = "the messages explain the variants")]
pub enum Unfit {
    #[error("it does not respond")]
    Unreachable,
    #[error("its data is missing or incomplete")]
    NoData,
    #[error("its state cannot be trusted")]
    Untrusted,
    #[error("its disk is full")]
    DiskFull,
    #[error("writes to its disk fail")]
    DiskFailed,
    #[error("its disk does not finish writes")]
    DiskStalled,
    #[error("it is not in sync with a majority of the masters")]
    OutOfSync,
    #[serde(other)]
    #[error("it reports a fault that this version does not know")]
    Other,
}

impl Unfit {
    /// A peer's verdict, which is `null` if it is fit.
    pub(crate) fn from_json(json: &[u8]) -> Option<Self> {
        serde_json::from_slice(json).unwrap_or(Some(Self::Other))
    }

    /// Whether the fault is in its disk, so that no other leader would cure it.
    pub fn is_of_disk(self) -> bool {
        matches!(self, Self::DiskFull | Self::DiskFailed | Self::DiskStalled)
    }
}

/// What a master knows of itself. The default is a fit one.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Signs {
    /// What is wrong with its data or its disk.
    pub defect: Option<Unfit>,
    /// Time without a message of a leader, or on a leader without a quorum's response.
    pub silence: Duration,
    /// For how long linearizable reads have been tried in vain.
    pub reads_failing: Duration,
}

impl Signs {
    /// `max_election` is the longest that an ordinary change of the leader takes.
    pub fn verdict(&self, max_election: Duration) -> Option<Unfit> {
        let out_of_sync = (self.silence.max(self.reads_failing) > max_election).then_some(Unfit::OutOfSync);
        self.defect.or(out_of_sync)
    }
}
