//! The partial faults by name, whom they hit, and which zone is lost on top of them. No I/O.

use std::time::Duration;

use barque_chaos::Fault;
use barque_chaos::Program::{Agent, Docker, Master};
use barque_chaos::observer::SUFFERING_LIMIT;
use clap::ValueEnum;
use serde::Serialize;
use serde_json::Value;

use crate::observed::list;

/// A machine that half works.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Partial {
    NoPeers,
    HungDisk,
    FullDisk,
    ReadOnlyDisk,
    CutLink,
    OneWay,
    NodeHungDisk,
    NodeFullDisk,
    NodeReadOnlyDisk,
    DockerStopped,
    DockerHung,
    Flap,
}

impl Partial {
    pub fn fault(self) -> Fault {
        match self {
            Self::NoPeers => Fault::NoPeers,
            Self::HungDisk => Fault::HungDisk(Master),
            Self::FullDisk => Fault::FullDisk(Master),
            Self::ReadOnlyDisk => Fault::ReadOnlyDisk(Master),
            Self::CutLink => Fault::CutLink,
            Self::OneWay => Fault::OneWay,
            Self::NodeHungDisk => Fault::HungDisk(Agent),
            Self::NodeFullDisk => Fault::FullDisk(Agent),
            Self::NodeReadOnlyDisk => Fault::ReadOnlyDisk(Agent),
            Self::DockerStopped => Fault::Terminate(Docker),
            Self::DockerHung => Fault::Hang(Docker),
            Self::Flap => Fault::Flap,
        }
    }

    pub fn hits_node(self) -> bool {
        self >= Self::NodeHungDisk
    }

    pub fn hits_disk(self) -> bool {
        matches!(self.fault(), Fault::HungDisk(_) | Fault::FullDisk(_) | Fault::ReadOnlyDisk(_))
    }

    /// The node, or the first one or two of the masters.
    pub fn victims<'a>(self, masters: &[&'a str], node: &'a str) -> Vec<&'a str> {
        let count = if matches!(self, Self::CutLink | Self::OneWay) { 2 } else { 1 };
        if self.hits_node() { vec![node] } else { masters.iter().copied().take(count).collect() }
    }
}

/// A fault of a master and one of a node, and whether the former hits the leader.
pub fn draw(seed: u64) -> ([Partial; 2], bool) {
    let (all, seed) = (Partial::value_variants(), seed as usize);
    let half = all.len() / 2;
    ([all[seed % half], all[half + seed % half]], !(seed / half).is_multiple_of(2))
}

/// The worst zone whose loss a report of `cluster survive` promises to survive, other than the `spared` ones, and
/// how long the only workload may then be down. Zones of the kind of machine that the fault has hit come first.
pub fn worst_zone<'a>(report: &'a Value, hits_node: bool, spared: &[String]) -> Option<(&'a str, Duration)> {
    let promised = list(report, "zones").filter(|zone| {
        let is_spared = spared.iter().any(|name| zone["zone"] == *name);
        !is_spared && zone["quorum"]["survives"] == true && zone["workloads"][0]["fate"] != "lost"
    });
    let zone = promised.max_by_key(|zone| {
        let is_alike = (zone["nodesLost"] != 0) == hits_node;
        (is_alike, zone["workloads"][0]["lost"].as_u64(), zone["quorum"]["leaderLost"] == true)
    })?;
    let is_interrupted = zone["workloads"][0]["fate"] == "interrupted";
    Some((zone["zone"].as_str()?, if is_interrupted { 2 * SUFFERING_LIMIT } else { SUFFERING_LIMIT }))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use serde_json::json;

    use super::*;

    #[test]
    fn six_consecutive_seeds_have_every_fault() {
        for first in 0..12 {
            let faults: BTreeSet<Partial> = (first..first + 6).flat_map(|seed| draw(seed).0).collect();
            assert_eq!(faults.len(), Partial::value_variants().len());
            assert_eq!(draw(first).0.map(Partial::hits_node), [false, true]);
            assert_ne!(draw(first).1, draw(first + 6).1);
        }
    }

    #[test]
    fn only_a_promised_zone_is_lost() {
        let master =
            |zone: &str, survives: bool| json!({"zone": zone, "nodesLost": 0, "quorum": {"survives": survives}});
        let node = |zone: &str, lost: u64, fate: &str| {
            let workload = json!({"lost": lost, "fate": fate});
            json!({"zone": zone, "nodesLost": 1, "quorum": {"survives": true}, "workloads": [workload]})
        };
        let zones = [
            master("a", true),
            master("b", false),
            node("c", 2, "interrupted"),
            node("d", 1, "kept"),
            node("e", 3, "lost"),
        ];
        let report = json!({"zones": zones});
        for (fault, spared, zone, limit) in
            [(Partial::NoPeers, "b", "a", 30), (Partial::NoPeers, "a", "c", 60), (Partial::Flap, "c", "d", 30)]
        {
            assert_eq!(
                worst_zone(&report, fault.hits_node(), &[spared.to_owned()]),
                Some((zone, Duration::from_secs(limit)))
            );
        }
    }
}
