//! Whether a pool would take writes without some of the cluster's machines. No I/O.
//!
//! An image is striped over all placement groups, so the worst one decides. That one is taken to have
//! a copy on a lost OSD in as many failure domains as the CRUSH rule allows.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use barque_admin::network::abridged;
use barque_raft_model::majority;

use super::record::{Daemon, PlacementGroups, Space, State};

/// What would become of data in Ceph, and why. The lesser is the worse.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verdict {
    /// Writes would wait.
    Stops(String),
    /// Barque cannot tell.
    Unknown(String),
    /// Reads and writes would go on.
    Survives,
}

/// The cluster's masters and nodes, by what Ceph may know of them.
#[derive(Debug, Default)]
pub struct Machines {
    by_address: BTreeMap<IpAddr, BTreeSet<String>>,
    by_host: BTreeMap<String, BTreeSet<String>>,
}

/// An address or a host name without its port.
pub(super) fn without_port(endpoint: &str) -> &str {
    if endpoint.parse::<IpAddr>().is_ok() {
        return endpoint;
    }
    let split = endpoint.strip_prefix('[').map_or(endpoint.split_once(':'), |rest| rest.split_once(']'));
    split.map_or(endpoint, |(host, _)| host)
}

fn short_name(host: &str) -> String {
    host.split_once('.').map_or(host, |(first, _)| first).to_ascii_lowercase()
}

impl Machines {
    /// Adds a machine with its addresses and host names, which may have ports.
    pub fn add<'a>(&mut self, name: &'a str, endpoints: impl IntoIterator<Item = &'a str>) {
        for host in endpoints.into_iter().chain([name]).map(without_port) {
            let names = match host.parse::<IpAddr>() {
                Ok(address) => self.by_address.entry(address).or_default(),
                Err(_) => self.by_host.entry(short_name(host)).or_default(),
            };
            names.insert(name.to_owned());
        }
    }

    /// The names of a daemon's machine. Host names count too, because Ceph often has a network of its own.
    fn of(&self, daemon: &Daemon) -> Option<&BTreeSet<String>> {
        let by_address = daemon.address.and_then(|address| self.by_address.get(&address));
        by_address.or_else(|| self.by_host.get(&short_name(daemon.host.as_deref()?)))
    }
}

pub(super) fn judge(state: &State, machines: &Machines, name: &str, lost: &BTreeSet<&str>) -> Verdict {
    let is_lost = |it: &Daemon| machines.of(it).into_iter().flatten().any(|machine| lost.contains(machine.as_str()));
    let is_left = |it: &Daemon| it.is_up && !is_lost(it);
    let (left, all) = (state.monitors.iter().filter(|it| is_left(it)).count(), state.monitors.len());
    if left < majority(all) {
        return Verdict::Stops(format!("Ceph would lose its quorum, with {left} of {all} monitors left"));
    }
    let Some(pool) = state.pools.get(name) else { return Verdict::Stops(format!("Ceph has no pool {name}")) };
    if matches!(pool.space, Space::Full | Space::QuotaReached) {
        return Verdict::Stops(format!("the Ceph pool {name} is full"));
    }
    if let Some(spread) = &pool.spread {
        let gone: BTreeSet<i32> = state.osds.iter().filter(|it| !is_left(&it.daemon)).map(|it| it.id).collect();
        let hit = spread.domains.iter().filter(|osds| osds.iter().any(|id| gone.contains(id))).count();
        let (size, needed) = (pool.size, pool.min_size);
        let left = size.min(spread.domains.len()).saturating_sub(hit);
        if left < needed {
            return Verdict::Stops(format!(
                "the Ceph pool {name} would have {left} of {size} copies, and needs {needed}"
            ));
        }
    }
    let loses_osds = state.osds.iter().any(|it| it.daemon.is_up && is_lost(&it.daemon));
    let doubt = match state.placement_groups {
        PlacementGroups::Inactive => "some placement groups are inactive",
        _ if !loses_osds => return Verdict::Survives,
        _ if pool.spread.is_none() => "its CRUSH rule does not choose all copies in one step",
        PlacementGroups::Unreported => "no Ceph manager reports the state of its copies",
        PlacementGroups::Unclean => "some copies are missing or being moved",
        PlacementGroups::Clean => return Verdict::Survives,
    };
    unknown(name, doubt)
}

pub(super) fn unknown(pool: &str, why: &str) -> Verdict {
    Verdict::Unknown(format!("it is unknown whether the Ceph pool {pool} would survive: {why}"))
}

/// One line about the pools' copies, and the loss of any one machine.
pub(super) fn summary(state: &State, machines: &Machines, pools: &BTreeSet<String>) -> String {
    let daemons = || state.monitors.iter().chain(state.osds.iter().map(|it| &it.daemon));
    let inside: BTreeSet<&String> = daemons().filter_map(|it| machines.of(it)).flatten().collect();
    let mut parts = Vec::new();
    for name in pools {
        let Some(pool) = state.pools.get(name) else {
            parts.push(format!("pool {name} does not exist"));
            continue;
        };
        let copies = match (pool.size, &pool.spread) {
            (1, _) => "1 copy".to_owned(),
            (size, Some(spread)) => format!("{size} copies, one per {},", spread.kind),
            (size, None) => format!("{size} copies"),
        };
        parts.push(format!("pool {name} is set to {copies} and needs {}", pool.min_size));
        if let Verdict::Stops(why) = judge(state, machines, name, &BTreeSet::new()) {
            parts.push(why);
            continue;
        }
        let (mut needed, mut doubt) = (Vec::new(), None);
        for &machine in &inside {
            match judge(state, machines, name, &BTreeSet::from([machine.as_str()])) {
                Verdict::Stops(_) => needed.push(machine.clone()),
                Verdict::Unknown(why) => doubt = Some(why),
                Verdict::Survives => {}
            }
        }
        if !needed.is_empty() {
            parts.push(format!("it stops without any one of these machines: {}", abridged(needed)));
        } else if !inside.is_empty() {
            parts
                .push(doubt.unwrap_or_else(|| "it survives the loss of any one of this cluster's machines".to_owned()));
        }
    }
    let outside: BTreeSet<String> = daemons()
        .filter(|it| machines.of(it).is_none())
        .filter_map(|it| it.host.clone().or_else(|| it.address.map(|address| address.to_string())))
        .collect();
    if !outside.is_empty() {
        parts.push(format!("Ceph's hosts outside this cluster are assumed to stay up: {}", abridged(outside)));
    }
    parts.join("; ")
}
