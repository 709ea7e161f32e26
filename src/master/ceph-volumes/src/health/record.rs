//! What the leader last saw of Ceph. It has no times, epochs or usage, so a healthy Ceph causes no writes.

use std::collections::BTreeMap;
use std::net::IpAddr;

use barque_store::Term;
use barque_store::tables::{Table, registry};
use serde::{Deserialize, Serialize};

pub(super) const OBSERVATIONS: Table<Observation> = Table::new(registry::CEPH_HEALTH);
/// The name of the only record.
pub(super) const NAME: &str = "ceph";

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Observation {
    /// In any other term, nobody keeps the record current.
    pub term: Term,
    pub outcome: Result<State, Failure>,
}

/// Why Ceph's state is unknown.
#[derive(Debug, PartialEq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "camelCase")]
pub(super) enum Failure {
    #[error("the leader cannot reach Ceph: no monitor responds, or they have no quorum")]
    Unreachable,
    #[error("{0}")]
    Refused(String),
    #[error("Ceph was not checked: {0}")]
    NotChecked(String),
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct State {
    /// Ceph's failing health checks that are not muted, errors first.
    pub checks: Vec<Check>,
    pub placement_groups: PlacementGroups,
    pub monitors: Vec<Daemon>,
    pub osds: Vec<Osd>,
    pub pools: BTreeMap<String, Pool>,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Check {
    pub code: String,
    pub is_error: bool,
    pub summary: String,
}

/// The worst state in any pool. The monitors do not tell it by pool.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum PlacementGroups {
    Clean,
    /// Copies are missing, or not yet where the CRUSH rule wants them.
    Unclean,
    Inactive,
    /// Without a manager, the monitors repeat its last report.
    Unreported,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Daemon {
    pub address: Option<IpAddr>,
    pub host: Option<String>,
    /// For a monitor: it is in the quorum.
    pub is_up: bool,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Osd {
    pub id: i32,
    pub daemon: Daemon,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Pool {
    pub size: usize,
    pub min_size: usize,
    pub space: Space,
    /// `None` if its CRUSH rule is not understood.
    pub spread: Option<Spread>,
}

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum Space {
    Free,
    NearFull,
    Full,
    QuotaReached,
}

/// Each copy of an object is in another failure domain.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Spread {
    /// Such as `host`.
    pub kind: String,
    /// The OSDs of each domain that get data. No domain is empty.
    pub domains: Vec<Vec<i32>>,
}
