//! The member register's records, which Raft writes, and revocation and restores read.

use serde::{Deserialize, Serialize};

use super::registry;
use super::table::Table;
use crate::ids::MasterId;
use crate::snapshot::Snapshot;

/// By member id. A record outlives its member, so that an id is used once.
pub const MEMBERS: Table<Member> = Table::new(registry::MEMBERS);

/// Holds [`NEXT_MEMBER`].
pub const COUNTERS: Table<Counter> = Table::new(registry::COUNTERS);
/// The least id that a new member may get.
pub const NEXT_MEMBER: &str = "next-member";

/// A record of [`COUNTERS`].
#[derive(Debug, Serialize, Deserialize)]
pub struct Counter {
    /// Its value.
    pub next: u64,
}

impl Counter {
    /// From its value.
    pub fn new(next: u64) -> Self {
        Self { next }
    }
}

/// What has become of a member id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Stage {
    /// It is taken, but not in the membership yet.
    Named,
    /// It is in the membership.
    Member,
    /// It was removed.
    Removed,
}

/// A present, future or former member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// Its name.
    #[serde(rename = "member")]
    pub name: String,
    /// See [`Stage`].
    pub stage: Stage,
}

impl Member {
    /// From its fields.
    pub fn new(name: impl Into<String>, stage: Stage) -> Self {
        Self { name: name.into(), stage }
    }
}

/// Whether the register says that a member was removed. A removal is for good, so a record that cannot be
/// decoded does not prove one; it fails every change of the membership instead.
pub fn is_removed(snapshot: &Snapshot, id: MasterId) -> bool {
    // Every request of a peer asks, so this reads the cached object and copies nothing.
    MEMBERS.record(snapshot, &id.to_string()).is_some_and(|record| record.object().text(&["stage"]) == "removed")
}
