//! Probes the endpoints of the Service `default/kubernetes`, since a master need not be a node.
//!
//! Probes go to the API's own address and port, so they pass the same firewalls and NAT as the
//! connections of Pods.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use tokio::time::Instant;

use crate::reachability::{Detector, PROBE_TIMEOUT, Target, answers};

/// Least pause between probes of one master.
const PERIOD: Duration = Duration::from_millis(500);
/// The pause grows with the cluster, so that a master gets about 1,000 probes a second at most.
const PERIOD_PER_NODE: Duration = Duration::from_millis(1);
/// How long a former endpoint is probed. The leader may remove it before this node finds it dead.
const RETENTION: Duration = Duration::from_mins(1);
/// A master with more unanswered probes may have fallen silent together with the others.
const MAX_HEALTHY_MISSES: u32 = 3;

/// See the module's documentation.
#[derive(Debug, Default)]
pub(crate) struct MasterMonitor {
    detector: Detector,
    endpoints: Vec<SocketAddr>,
    /// One endpoint for each machine, and when it was last listed.
    known: BTreeMap<IpAddr, (SocketAddr, Instant)>,
}

impl MasterMonitor {
    /// Takes in the current endpoints. Call it before every tick.
    pub(crate) fn watch(&mut self, endpoints: Vec<SocketAddr>, now: Instant) {
        self.known.extend(endpoints.iter().map(|address| (address.ip(), (*address, now))));
        self.known.retain(|_, (_, listed)| now.duration_since(*listed) < RETENTION);
        self.endpoints = endpoints;
        let has_choice = self.known.len() > 1;
        let probed = self.known.values().filter(|_| has_choice);
        self.detector.watch(probed.map(|(address, _)| (address.to_string(), *address)));
    }

    /// Probes for one tick, in a cluster of so many nodes.
    pub(crate) async fn tick(&mut self, nodes: usize) {
        let period = self.period(nodes);
        let before: Vec<_> = self.dead().collect();
        self.detector.tick(|_, _| period, |address| answers(address, PROBE_TIMEOUT)).await;
        self.distrust_if_isolated();
        for master in self.dead().filter(|master| !before.contains(master)) {
            tracing::warn!(%master, "master is unreachable; routing Pods to the others");
        }
    }

    /// The masters that have stopped responding while another one responds.
    pub(crate) fn dead(&self) -> impl Iterator<Item = SocketAddr> {
        self.targets().filter(|it| it.down_for().is_some()).map(Target::address)
    }

    /// The masters that respond.
    pub(crate) fn live(&self) -> impl Iterator<Item = IpAddr> {
        self.targets().filter(|it| it.has_answered() && it.silent_for().is_none()).map(|it| it.address().ip())
    }

    fn targets(&self) -> impl Iterator<Item = &Target> {
        self.detector.targets().map(|(_, target)| target)
    }

    /// While one master is in doubt all are probed, to tell its death from this node's isolation.
    fn period(&self, nodes: usize) -> Duration {
        let is_in_doubt = self.targets().any(|it| it.misses() > 1 && it.silent_for().is_none());
        if is_in_doubt { Duration::ZERO } else { PERIOD.max(PERIOD_PER_NODE * nodes as u32) }
    }

    /// Without a healthy endpoint, connections have nowhere better to go. When the fault ends,
    /// the master that responds last must not count as dead either.
    fn distrust_if_isolated(&mut self) {
        let has_healthy = self
            .targets()
            .any(|it| it.has_answered() && it.misses() <= MAX_HEALTHY_MISSES && self.endpoints.contains(&it.address()));
        for (_, target) in self.detector.targets_mut() {
            if !has_healthy && target.silent_for().is_some() {
                target.distrust();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn masters(numbers: &[u8]) -> Vec<SocketAddr> {
        numbers.iter().map(|number| SocketAddr::from(([192, 0, 2, *number], 6443))).collect()
    }

    /// The dead masters after some ticks in which `silent` do not respond.
    fn after(monitor: &mut MasterMonitor, ticks: u32, nodes: usize, silent: &[u8]) -> Vec<SocketAddr> {
        for _ in 0..ticks {
            let period = monitor.period(nodes);
            let probes = monitor.detector.advance(|_, _| period);
            monitor.distrust_if_isolated();
            for (name, _) in probes.iter().filter(|(_, address)| !masters(silent).contains(address)) {
                monitor.detector.answered(name);
            }
        }
        monitor.dead().collect()
    }

    #[test]
    fn a_master_is_found_dead_although_the_leader_removed_it_first() {
        let (mut monitor, now) = (MasterMonitor::default(), Instant::now());
        monitor.watch(masters(&[1, 2, 3]), now);
        assert!(after(&mut monitor, 20, 3, &[3]).is_empty(), "it may be behind a firewall");
        monitor.watch(masters(&[2, 3]), now);
        assert_eq!(after(&mut monitor, 8, 3, &[1, 3]), masters(&[1]));
        monitor.watch(masters(&[2, 3]), now + RETENTION);
        assert_eq!(monitor.dead().count(), 0);
    }

    #[test]
    fn an_isolated_node_takes_no_master_for_dead() {
        for (nodes, offset) in [(3, 1), (3, 2), (5_000, 10)] {
            let mut monitor = MasterMonitor::default();
            for listed in [masters(&[1, 2]), masters(&[1, 2, 3])] {
                monitor.watch(listed, Instant::now());
                after(&mut monitor, offset, nodes, &[]);
            }
            for silent in [&[1_u8, 2, 3][..], &[2, 3], &[]] {
                assert!((0..40).all(|_| after(&mut monitor, 1, nodes, silent).is_empty()), "{nodes}: {silent:?}");
            }
            assert_eq!(after(&mut monitor, 40, nodes, &[2]), masters(&[2]));
        }
    }
}
