//! What the log and the state hold. Peer messages are made of the same parts.

use std::collections::{BTreeMap, BTreeSet};

use openraft::EntryPayload;
use serde::{Deserialize, Serialize};

use super::{Format, Invalid};
use crate::types::{Batch, Entry, LogId, Membership, PeerNode, Vote, term_of};

#[derive(Serialize, Deserialize)]
pub(crate) struct LogIdRepr {
    term: u64,
    index: u64,
}

impl Format for LogId {
    type Repr = LogIdRepr;

    fn to_repr(&self) -> LogIdRepr {
        LogIdRepr { term: term_of(self), index: self.index }
    }

    fn from_repr(repr: LogIdRepr) -> Result<Self, Invalid> {
        Ok(Self::new_term_index(repr.term, repr.index))
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct VoteRepr {
    term: u64,
    /// Always present.
    candidate: Option<u64>,
    committed: bool,
}

impl Format for Vote {
    type Repr = VoteRepr;

    fn to_repr(&self) -> VoteRepr {
        VoteRepr { term: self.leader_id.term, candidate: Some(self.leader_id.voted_for), committed: self.committed }
    }

    fn from_repr(repr: VoteRepr) -> Result<Self, Invalid> {
        let candidate = repr.candidate.ok_or(Invalid::Vote)?;
        Ok(Self { committed: repr.committed, ..Self::new(repr.term, candidate) })
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct MembershipRepr {
    /// Two sets during a joint consensus, none before the cluster is initialized.
    voters: Vec<BTreeSet<u64>>,
    nodes: BTreeMap<u64, PeerNode>,
}

impl Format for openraft::Membership<u64, PeerNode> {
    type Repr = MembershipRepr;

    fn to_repr(&self) -> MembershipRepr {
        let nodes = self.nodes().map(|(id, node)| (*id, node.clone())).collect();
        MembershipRepr { voters: self.get_joint_config().clone(), nodes }
    }

    fn from_repr(repr: MembershipRepr) -> Result<Self, Invalid> {
        if repr.voters.iter().any(BTreeSet::is_empty) {
            return Err(Invalid::Membership);
        }
        Self::new(repr.voters, repr.nodes).map_err(|_| Invalid::Membership)
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct StoredMembershipRepr {
    log_id: Option<LogIdRepr>,
    membership: MembershipRepr,
}

impl Format for Membership {
    type Repr = StoredMembershipRepr;

    fn to_repr(&self) -> StoredMembershipRepr {
        StoredMembershipRepr { log_id: self.log_id().to_repr(), membership: self.membership().to_repr() }
    }

    fn from_repr(repr: StoredMembershipRepr) -> Result<Self, Invalid> {
        Ok(Self::new(Format::from_repr(repr.log_id)?, Format::from_repr(repr.membership)?))
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) enum PayloadRepr {
    Blank,
    Normal(Batch),
    Membership(MembershipRepr),
}

impl Format for EntryPayload<Batch, openraft::Membership<u64, PeerNode>> {
    type Repr = PayloadRepr;

    fn to_repr(&self) -> PayloadRepr {
        match self {
            Self::Blank => PayloadRepr::Blank,
            Self::Normal(batch) => PayloadRepr::Normal(batch.clone()),
            Self::Membership(members) => PayloadRepr::Membership(members.to_repr()),
        }
    }

    fn from_repr(repr: PayloadRepr) -> Result<Self, Invalid> {
        Ok(match repr {
            PayloadRepr::Blank => Self::Blank,
            PayloadRepr::Normal(batch) => Self::Normal(batch),
            PayloadRepr::Membership(members) => Self::Membership(Format::from_repr(members)?),
        })
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct EntryRepr {
    log_id: LogIdRepr,
    payload: PayloadRepr,
}

impl Format for Entry {
    type Repr = EntryRepr;

    fn to_repr(&self) -> EntryRepr {
        EntryRepr { log_id: self.log_id.to_repr(), payload: self.payload.to_repr() }
    }

    fn from_repr(repr: EntryRepr) -> Result<Self, Invalid> {
        Ok(Self { log_id: Format::from_repr(repr.log_id)?, payload: Format::from_repr(repr.payload)? })
    }
}
