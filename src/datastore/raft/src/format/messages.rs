//! Raft's requests and responses, as `peers.proto` carries them in envelopes.

use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, TransferLeaderError, TransferLeaderRequest,
    VoteRequest, VoteResponse,
};
use serde::{Deserialize, Serialize};

use super::storage::{EntryRepr, LogIdRepr, StoredMembershipRepr, VoteRepr};
use super::{Format, Invalid};
use crate::types::{LogId, NOBODY, SnapshotMeta, TypeConfig as C, Vote};

#[derive(Serialize, Deserialize)]
pub(crate) struct AppendRequestRepr {
    vote: VoteRepr,
    prev_log_id: Option<LogIdRepr>,
    entries: Vec<EntryRepr>,
    leader_commit: Option<LogIdRepr>,
}

impl Format for AppendEntriesRequest<C> {
    type Repr = AppendRequestRepr;

    fn to_repr(&self) -> AppendRequestRepr {
        AppendRequestRepr {
            vote: self.vote.to_repr(),
            prev_log_id: self.prev_log_id.to_repr(),
            entries: self.entries.iter().map(Format::to_repr).collect(),
            leader_commit: self.leader_commit.to_repr(),
        }
    }

    fn from_repr(repr: AppendRequestRepr) -> Result<Self, Invalid> {
        Ok(Self {
            vote: Format::from_repr(repr.vote)?,
            prev_log_id: Format::from_repr(repr.prev_log_id)?,
            entries: repr.entries.into_iter().map(Format::from_repr).collect::<Result<_, _>>()?,
            leader_commit: Format::from_repr(repr.leader_commit)?,
        })
    }
}

/// The response to an append request outside a stream. It names no log id that the
/// request has.
#[derive(Debug)]
pub(crate) enum AppendResponse {
    Success,
    PartialSuccess(Option<LogId>),
    Conflict,
    HigherVote(Vote),
}

impl AppendResponse {
    /// A follower accepts a request as a whole or not at all.
    pub fn of(result: AppendResult<C>) -> Self {
        match result {
            Ok(_) => Self::Success,
            Err(AppendError::Conflict { .. }) => Self::Conflict,
            Err(AppendError::HigherVote(vote)) => Self::HigherVote(vote),
        }
    }

    /// `None` for a conflict with a request that has no previous entry to conflict with.
    pub fn into_result(self, request: &AppendEntriesRequest<C>) -> Option<AppendResult<C>> {
        Some(match self {
            Self::Success => Ok(request.last_log_id()),
            Self::PartialSuccess(matching) => Ok(matching),
            Self::Conflict => Err(AppendError::Conflict { log_id: request.prev_log_id?, hint: None }),
            Self::HigherVote(vote) => Err(AppendError::HigherVote(vote)),
        })
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) enum AppendResponseRepr {
    Success,
    PartialSuccess(Option<LogIdRepr>),
    Conflict,
    HigherVote(VoteRepr),
}

impl Format for AppendResponse {
    type Repr = AppendResponseRepr;

    fn to_repr(&self) -> AppendResponseRepr {
        match self {
            Self::Success => AppendResponseRepr::Success,
            Self::PartialSuccess(id) => AppendResponseRepr::PartialSuccess(id.to_repr()),
            Self::Conflict => AppendResponseRepr::Conflict,
            Self::HigherVote(vote) => AppendResponseRepr::HigherVote(vote.to_repr()),
        }
    }

    fn from_repr(repr: AppendResponseRepr) -> Result<Self, Invalid> {
        Ok(match repr {
            AppendResponseRepr::Success => Self::Success,
            AppendResponseRepr::PartialSuccess(id) => Self::PartialSuccess(Format::from_repr(id)?),
            AppendResponseRepr::Conflict => Self::Conflict,
            AppendResponseRepr::HigherVote(vote) => Self::HigherVote(Format::from_repr(vote)?),
        })
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) enum AppendErrorRepr {
    Conflict(LogIdRepr),
    HigherVote(VoteRepr),
}

/// The conflict hint is not sent.
impl Format for AppendError<C> {
    type Repr = AppendErrorRepr;

    fn to_repr(&self) -> AppendErrorRepr {
        match self {
            Self::Conflict { log_id, .. } => AppendErrorRepr::Conflict(log_id.to_repr()),
            Self::HigherVote(vote) => AppendErrorRepr::HigherVote(vote.to_repr()),
        }
    }

    fn from_repr(repr: AppendErrorRepr) -> Result<Self, Invalid> {
        Ok(match repr {
            AppendErrorRepr::Conflict(id) => Self::Conflict { log_id: Format::from_repr(id)?, hint: None },
            AppendErrorRepr::HigherVote(vote) => Self::HigherVote(Format::from_repr(vote)?),
        })
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct VoteRequestRepr {
    vote: VoteRepr,
    last_log_id: Option<LogIdRepr>,
    leadership_transfer: bool,
}

/// The vote that authorized a leadership transfer is not sent. A transferee campaigns in
/// the term after that vote, so its term is known; its leader decodes as [`NOBODY`].
impl Format for VoteRequest<C> {
    type Repr = VoteRequestRepr;

    fn to_repr(&self) -> VoteRequestRepr {
        VoteRequestRepr {
            vote: self.vote.to_repr(),
            last_log_id: self.last_log_id.to_repr(),
            leadership_transfer: self.leadership_transfer_from.is_some(),
        }
    }

    fn from_repr(repr: VoteRequestRepr) -> Result<Self, Invalid> {
        let vote = Vote::from_repr(repr.vote)?;
        let from = Vote::new_committed(vote.leader_id.term.saturating_sub(1), NOBODY);
        Ok(Self {
            vote,
            last_log_id: Format::from_repr(repr.last_log_id)?,
            leadership_transfer_from: repr.leadership_transfer.then_some(from),
        })
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct VoteResponseRepr {
    vote: VoteRepr,
    vote_granted: bool,
    last_log_id: Option<LogIdRepr>,
}

impl Format for VoteResponse<C> {
    type Repr = VoteResponseRepr;

    fn to_repr(&self) -> VoteResponseRepr {
        VoteResponseRepr {
            vote: self.vote.to_repr(),
            vote_granted: self.vote_granted,
            last_log_id: self.last_log_id.to_repr(),
        }
    }

    fn from_repr(repr: VoteResponseRepr) -> Result<Self, Invalid> {
        Ok(Self {
            vote: Format::from_repr(repr.vote)?,
            vote_granted: repr.vote_granted,
            last_log_id: Format::from_repr(repr.last_log_id)?,
        })
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct SnapshotMetaRepr {
    last_log_id: Option<LogIdRepr>,
    last_membership: StoredMembershipRepr,
    /// Always empty.
    reserved: String,
}

impl Format for SnapshotMeta {
    type Repr = SnapshotMetaRepr;

    fn to_repr(&self) -> SnapshotMetaRepr {
        SnapshotMetaRepr {
            last_log_id: self.last_log_id.to_repr(),
            last_membership: self.last_membership.to_repr(),
            reserved: String::new(),
        }
    }

    fn from_repr(repr: SnapshotMetaRepr) -> Result<Self, Invalid> {
        Ok(Self {
            last_log_id: Format::from_repr(repr.last_log_id)?,
            last_membership: Format::from_repr(repr.last_membership)?,
        })
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct SnapshotResponseRepr {
    vote: VoteRepr,
}

impl Format for SnapshotResponse<C> {
    type Repr = SnapshotResponseRepr;

    fn to_repr(&self) -> SnapshotResponseRepr {
        SnapshotResponseRepr { vote: self.vote.to_repr() }
    }

    fn from_repr(repr: SnapshotResponseRepr) -> Result<Self, Invalid> {
        Ok(Self { vote: Format::from_repr(repr.vote)? })
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct TransferRequestRepr {
    from: VoteRepr,
    to: u64,
    last_log_id: Option<LogIdRepr>,
}

impl Format for TransferLeaderRequest<C> {
    type Repr = TransferRequestRepr;

    fn to_repr(&self) -> TransferRequestRepr {
        TransferRequestRepr {
            from: self.from_leader().to_repr(),
            to: *self.to_node_id(),
            last_log_id: self.last_log_id().map(Format::to_repr),
        }
    }

    fn from_repr(repr: TransferRequestRepr) -> Result<Self, Invalid> {
        Ok(Self::new(Format::from_repr(repr.from)?, repr.to, Format::from_repr(repr.last_log_id)?))
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) enum TransferErrorRepr {
    VoteChanged { expected: VoteRepr, actual: VoteRepr },
    LogNotFlushed { expected: Option<LogIdRepr>, actual: Option<LogIdRepr> },
}

impl Format for TransferLeaderError<C> {
    type Repr = TransferErrorRepr;

    fn to_repr(&self) -> TransferErrorRepr {
        match self {
            Self::VoteChanged { expected, actual } => {
                TransferErrorRepr::VoteChanged { expected: expected.to_repr(), actual: actual.to_repr() }
            }
            Self::LogNotFlushed { expected, actual } => {
                TransferErrorRepr::LogNotFlushed { expected: expected.to_repr(), actual: actual.to_repr() }
            }
        }
    }

    fn from_repr(repr: TransferErrorRepr) -> Result<Self, Invalid> {
        Ok(match repr {
            TransferErrorRepr::VoteChanged { expected, actual } => {
                Self::VoteChanged { expected: Format::from_repr(expected)?, actual: Format::from_repr(actual)? }
            }
            TransferErrorRepr::LogNotFlushed { expected, actual } => {
                Self::LogNotFlushed { expected: Format::from_repr(expected)?, actual: Format::from_repr(actual)? }
            }
        })
    }
}
