//! What servers and commands both need to know about a member of the Raft group.

use std::fmt;

use serde::{Deserialize, Serialize};

/// Annotation of a master's identity Lease: the address and port at which clients reach it.
pub const MASTER_ADDRESS: &str = "barque.internal/address";

/// What a member of the group shall be.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum MemberRole {
    /// It votes and may lead.
    #[default]
    Voter,
    /// It gets the log and serves reads and watches, without a vote.
    Learner,
    /// It votes and keeps the log, without the objects.
    Witness,
}

impl MemberRole {
    /// In lower case.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Voter => "voter",
            Self::Learner => "learner",
            Self::Witness => "witness",
        }
    }

    /// The role of a name.
    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        [Self::Voter, Self::Learner, Self::Witness].into_iter().find(|role| role.as_str() == name)
    }

    /// Whether it is to have a vote.
    #[must_use]
    pub fn votes(self) -> bool {
        self != Self::Learner
    }
}

impl fmt::Display for MemberRole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}
