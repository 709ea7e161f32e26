//! The response of `/barque/v1/cluster`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::findings::Health;

/// The cluster at a glance.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ClusterStatus {
    /// The cluster's id.
    pub cluster_id: String,
    /// Who answered.
    pub answered_by: String,
    /// The term.
    pub term: u64,
    /// Name of the leader.
    pub leader: Option<String>,
    /// Feature level of the cluster: which formats are written.
    pub feature_level: u32,
    /// Members that vote.
    pub voters: usize,
    /// Voters that decide together.
    pub needed: usize,
    /// Voters that answer.
    pub reachable: usize,
    /// Voters that may be lost before nothing can be decided.
    pub tolerates: usize,
    /// All members, by id.
    pub members: Vec<MemberView>,
    /// What somebody should look at.
    pub problems: Vec<String>,
    /// The size of the state and its limit, if it has one.
    pub storage: Option<StorageView>,
    /// Masters and nodes that do not reach each other.
    #[serde(default)]
    pub broken_links: Vec<BrokenLink>,
    /// Whether Pod traffic is encrypted.
    #[serde(default)]
    pub wireguard: bool,
    /// The member that has the restart lock.
    pub restarting: Option<String>,
    /// Only with `full=true`.
    #[serde(flatten)]
    pub health: Option<Health>,
}

/// The size of the state and its limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct StorageView {
    /// What all objects count against the quota.
    pub used_bytes: u64,
    /// The smallest quota of any voter.
    pub quota_bytes: u64,
}

/// A master and a live node that do not reach each other.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct BrokenLink {
    /// The master's name.
    pub master: String,
    /// The node's name.
    pub node: String,
    /// The master that relays the node's session, if the link is the leader's.
    pub relayed_by: Option<String>,
}

/// A member at a glance.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MemberView {
    /// Its id.
    pub id: u64,
    /// Its name.
    pub name: String,
    /// `host:port` for other masters and agents.
    pub address: String,
    /// Where clients reach it.
    pub url: String,
    /// Its failure zone.
    pub zone: String,
    /// `leader`, `follower`, `candidate`, `learner`, `witness`.
    pub role: String,
    /// Whether it votes.
    pub voter: bool,
    /// Whether it responds at its address. Of one that does not, and that calls
    /// no other member either, only what the membership knows is told.
    pub reachable: bool,
    /// Its term.
    pub term: Option<u64>,
    /// Entries in its log since the beginning.
    pub log: Option<u64>,
    /// How many of them it knows to be committed.
    pub committed: Option<u64>,
    /// How many of them it has applied.
    pub applied: Option<u64>,
    /// Entries that it lacks, compared with the leader.
    pub lag: Option<u64>,
    /// The store's revision there.
    pub revision: Option<u64>,
    /// Free space, in bytes.
    pub disk_free_bytes: Option<u64>,
    /// Size of the file system, in bytes.
    pub disk_total_bytes: Option<u64>,
    /// It refuses writes that add data.
    pub disk_full: bool,
    /// The storage quota that it asks for, in bytes.
    pub storage_quota_bytes: Option<u64>,
    /// What its objects count against the quota, in bytes.
    pub storage_used_bytes: Option<u64>,
    /// Highest feature level that it reads.
    pub feature_level: Option<u32>,
    /// Its version.
    pub version: String,
    /// Time of its synced writes.
    pub sync: Option<TimingView>,
    /// Round trips to other members, by name.
    pub round_trips: BTreeMap<String, TimingView>,
    /// Its state differs from that of another one.
    pub diverged: bool,
}

/// A duration that is measured again and again, in milliseconds.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct TimingView {
    /// The last one.
    pub last_ms: f64,
    /// Their mean.
    pub mean_ms: f64,
}
