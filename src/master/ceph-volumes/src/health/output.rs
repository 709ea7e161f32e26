//! Turns the JSON of `ceph` into a [`State`]. No I/O.
//!
//! The monitors serve all these commands. The real placement (`ceph pg ls`) would need a manager and
//! capabilities for it, so copies are located by the CRUSH rule.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use serde::Deserialize;

use super::record::{Check, Daemon, Osd, PlacementGroups, Pool, Space, Spread, State};

const MAX_CHECKS: usize = 10;
const MAX_SUMMARY_CHARS: usize = 200;
/// CRUSH has a dozen levels by default.
const MAX_DEPTH: usize = 16;

/// `ceph status`
#[derive(Deserialize)]
pub(super) struct Status {
    fsid: String,
    health: Health,
    quorum_names: Vec<String>,
    monmap: Epoch,
    osdmap: Epoch,
    pgmap: PgMap,
    mgrmap: MgrMap,
}

#[derive(Deserialize)]
struct Health {
    checks: BTreeMap<String, HealthCheck>,
}

#[derive(Deserialize)]
struct HealthCheck {
    severity: String,
    summary: Summary,
    muted: bool,
}

#[derive(Deserialize)]
struct Summary {
    message: String,
}

#[derive(Deserialize)]
struct Epoch {
    epoch: u64,
}

#[derive(Deserialize)]
struct PgMap {
    pgs_by_state: Vec<PgState>,
}

#[derive(Deserialize)]
struct PgState {
    state_name: String,
}

#[derive(Deserialize)]
struct MgrMap {
    available: bool,
}

/// What changes only with the epochs in a [`Status`].
#[derive(Deserialize)]
pub(super) struct Maps {
    pub mon: MonMap,
    pub osd: OsdMap,
    pub crush: Crush,
    pub hosts: Hosts,
}

/// `ceph mon dump`
#[derive(Deserialize)]
pub(super) struct MonMap {
    fsid: String,
    epoch: u64,
    mons: Vec<MonEntry>,
}

#[derive(Deserialize)]
struct MonEntry {
    name: String,
    public_addrs: Addresses,
}

#[derive(Deserialize)]
struct Addresses {
    addrvec: Vec<Address>,
}

#[derive(Deserialize)]
struct Address {
    addr: String,
}

/// `ceph osd dump`
#[derive(Deserialize)]
pub(super) struct OsdMap {
    epoch: u64,
    pools: Vec<PoolEntry>,
    osds: Vec<OsdEntry>,
}

#[derive(Deserialize)]
struct PoolEntry {
    pool_name: String,
    flags_names: String,
    size: usize,
    min_size: usize,
    crush_rule: i32,
}

#[derive(Deserialize)]
struct OsdEntry {
    osd: i32,
    up: u8,
    r#in: u8,
    public_addrs: Addresses,
}

/// `ceph osd crush dump`. A rule for one device class takes a tree of its own, which is among the buckets.
#[derive(Deserialize)]
pub(super) struct Crush {
    buckets: Vec<Bucket>,
    rules: Vec<Rule>,
}

#[derive(Deserialize)]
struct Bucket {
    id: i32,
    type_name: String,
    items: Vec<Item>,
}

#[derive(Deserialize)]
struct Item {
    id: i32,
    weight: i64,
}

#[derive(Deserialize)]
struct Rule {
    #[serde(rename = "rule_id")]
    id: i32,
    steps: Vec<Step>,
}

#[derive(Deserialize)]
struct Step {
    op: String,
    item: Option<i32>,
    num: Option<i64>,
    r#type: Option<String>,
}

/// `ceph node ls`: the daemons by host name.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Hosts {
    mon: BTreeMap<String, Vec<String>>,
    osd: BTreeMap<String, Vec<i32>>,
}

impl Status {
    fn checks(&self) -> Vec<Check> {
        let checks = self.health.checks.iter().filter(|(_, it)| !it.muted).map(|(code, it)| Check {
            code: code.clone(),
            is_error: it.severity == "HEALTH_ERR",
            summary: it.summary.message.chars().take(MAX_SUMMARY_CHARS).collect(),
        });
        let mut checks: Vec<Check> = checks.collect();
        checks.sort_by_key(|it| !it.is_error);
        checks.truncate(MAX_CHECKS);
        checks
    }

    fn placement_groups(&self) -> PlacementGroups {
        let states = self.pgmap.pgs_by_state.iter().map(|state| {
            let has = |flag: &str| state.state_name.split('+').any(|it| it == flag);
            if !has("active") || has("stale") {
                PlacementGroups::Inactive
            } else if !has("clean") || has("remapped") {
                PlacementGroups::Unclean
            } else {
                PlacementGroups::Clean
            }
        });
        states.max().filter(|_| self.mgrmap.available).unwrap_or(PlacementGroups::Unreported)
    }
}

impl Crush {
    /// The items of a type below `root` that have a weight. OSDs are the ids from 0 up.
    fn below(&self, root: i32, kind: &str) -> BTreeSet<i32> {
        let (mut found, mut level) = (BTreeSet::new(), BTreeSet::from([root]));
        for _ in 0..MAX_DEPTH {
            for id in std::mem::take(&mut level) {
                let bucket = self.buckets.iter().find(|it| it.id == id);
                if bucket.map_or("osd", |it| it.type_name.as_str()) == kind {
                    found.insert(id);
                } else if let Some(bucket) = bucket {
                    level.extend(bucket.items.iter().filter(|it| it.weight > 0).map(|it| it.id));
                }
            }
        }
        found
    }

    /// Only for a rule that chooses all copies in one step, as those of `ceph osd crush rule create-replicated`.
    fn spread(&self, pool: &PoolEntry, osds_in: &BTreeSet<i32>) -> Option<Spread> {
        let rule = self.rules.iter().find(|it| it.id == pool.crush_rule)?;
        let steps: Vec<&Step> = rule.steps.iter().filter(|it| !it.op.starts_with("set_")).collect();
        let [take, choose, _emit] = steps.as_slice() else { return None };
        let (root, count, kind) = (take.item?, choose.num?, choose.r#type.clone()?);
        let osds = |domain: i32| -> Vec<i32> { self.below(domain, "osd").intersection(osds_in).copied().collect() };
        let domains = self.below(root, &kind).into_iter().map(osds).filter(|it| !it.is_empty()).collect();
        (count == 0 || count >= pool.size as i64).then_some(Spread { kind, domains })
    }
}

fn daemon<T: PartialEq>(id: &T, hosts: &BTreeMap<String, Vec<T>>, addresses: &Addresses, is_up: bool) -> Daemon {
    Daemon {
        address: addresses.addrvec.iter().find_map(|it| it.addr.parse::<SocketAddr>().ok()).map(|it| it.ip()),
        host: hosts.iter().find(|(_, ids)| ids.contains(id)).map(|(host, _)| host.clone()),
        is_up,
    }
}

impl Maps {
    pub fn are_current(&self, status: &Status) -> bool {
        self.mon.fsid == status.fsid && self.mon.epoch == status.monmap.epoch && self.osd.epoch == status.osdmap.epoch
    }

    pub fn state(&self, status: &Status) -> State {
        let monitor =
            |it: &MonEntry| daemon(&it.name, &self.hosts.mon, &it.public_addrs, status.quorum_names.contains(&it.name));
        let osd =
            |it: &OsdEntry| Osd { id: it.osd, daemon: daemon(&it.osd, &self.hosts.osd, &it.public_addrs, it.up == 1) };
        let osds_in: BTreeSet<i32> = self.osd.osds.iter().filter(|it| it.r#in == 1).map(|it| it.osd).collect();
        let pools = self.osd.pools.iter().map(|pool| {
            let has = |flag: &str| pool.flags_names.split(',').any(|it| it == flag);
            let space = if has("full_quota") {
                Space::QuotaReached
            } else if has("full") {
                Space::Full
            } else if has("nearfull") || has("backfillfull") {
                Space::NearFull
            } else {
                Space::Free
            };
            let spread = self.crush.spread(pool, &osds_in);
            (pool.pool_name.clone(), Pool { size: pool.size, min_size: pool.min_size, space, spread })
        });
        State {
            checks: status.checks(),
            placement_groups: status.placement_groups(),
            monitors: self.mon.mons.iter().map(monitor).collect(),
            osds: self.osd.osds.iter().map(osd).collect(),
            pools: pools.collect(),
        }
    }
}
