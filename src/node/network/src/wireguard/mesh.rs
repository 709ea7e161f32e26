//! From the nodes' keys and the devices' handshakes to routes, peers and the moment
//! to replace a key. Pure; times are Unix seconds.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use barque_model::pod_network::WireGuard;
use ipnet::IpNet;

use super::device::{Device, Entry};
use super::state::{Clear, Key};
use crate::dead_peers::DeadPeers;
use crate::records::{Peer, PeerState, PublicKey};
use crate::topology::{Mesh, Plan, Topology};

/// How long a handshake counts: a session's 180 s, the pause until a keepalive
/// starts the next one, and one retransmission.
const LIVE_SECONDS: i64 = 210;
/// How long clear text is accepted after the first handshake: several reconciliations of the peer.
const GRACE_SECONDS: u64 = 15;
/// How long one address of a peer is tried: two handshake attempts.
const ATTEMPT_SECONDS: u64 = 10;
/// A dead peer's slots expire at most this far apart.
const BLOCKED_SECONDS: u64 = 180;
/// Bytes that WireGuard adds over IPv6. It may move to that family by itself.
const OVERHEAD: u32 = 80;

/// For each slot, since when peers have had no live handshake.
pub type Silences = [BTreeMap<String, i64>; 2];

/// The mesh as one node sees it at one moment.
pub struct View<'a> {
    topology: &'a Topology,
    own: Option<&'a Peer>,
    routed: Vec<(&'a Peer, BTreeSet<IpNet>)>,
    /// Carries the traffic between two nodes that only dial out.
    relay: Option<&'a Peer>,
    settings: WireGuard,
    devices: &'a [Device; 2],
    dead: &'a DeadPeers,
    now: i64,
}

impl<'a> View<'a> {
    pub fn new(
        node: &str,
        topology: &'a Topology,
        plan: &Plan,
        settings: WireGuard,
        devices: &'a [Device; 2],
        dead: &'a DeadPeers,
        now: i64,
    ) -> Self {
        let (own, routed) = (topology.peer(node), topology.routed(plan));
        let mut view = Self { topology, own, routed, relay: None, settings, devices, dead, now };
        // Both ends must choose alike. Of equal candidates, the first by name wins.
        let relays = view.routed.iter().map(|it| it.0).filter(|peer| peer.keys.is_some() && !peer.dial_out);
        let relay =
            relays.min_by_key(|peer| (dead.contains(peer), !view.is_connected(peer), peer.state == PeerState::Down));
        view.relay = relay;
        view
    }

    fn period(&self) -> i64 {
        i64::try_from(self.settings.key_rotation_seconds).unwrap_or(i64::MAX).max(1)
    }

    fn active(&self) -> usize {
        usize::from(self.now.div_euclid(self.period()) % 2 != 0)
    }

    fn found(&self, slot: usize, peer: &Peer) -> Option<&(Entry, i64)> {
        self.devices[slot].peers.get(&peer.keys.as_ref()?[slot])
    }

    /// Whether there was a recent handshake with the peer's current key.
    fn is_live(&self, slot: usize, peer: &Peer) -> bool {
        self.found(slot, peer).is_some_and(|&(_, at)| at > 0 && self.now.saturating_sub(at).abs() < LIVE_SECONDS)
    }

    fn is_connected(&self, peer: &Peer) -> bool {
        self.is_live(0, peer) || self.is_live(1, peer)
    }

    /// The next hop to a peer's Pods. `None` for a peer without keys, or without the relay that it needs.
    fn via(&self, peer: &'a Peer) -> Option<&'a Peer> {
        peer.keys.as_ref()?;
        if peer.dial_out && self.own.is_some_and(|own| own.dial_out) { self.relay } else { Some(peer) }
    }

    /// Even an unreachable peer gets a slot: without a route, it would be probed at its
    /// own address and look well.
    fn slot(&self, peer: &'a Peer) -> usize {
        let active = self.active();
        let is_only_idle =
            self.via(peer).is_some_and(|hop| !self.is_live(active, hop) && self.is_live(1 - active, hop));
        if is_only_idle { 1 - active } else { active }
    }

    /// Notes first handshakes, and ends clear text after the grace period.
    pub fn advance_switch(&self, clear: &mut Clear) {
        clear.retain(|name, switched| {
            let Some(peer) = self.topology.peer(name).filter(|peer| !peer.revoked) else { return false };
            if self.via(peer).is_some_and(|hop| self.is_connected(hop)) {
                switched.get_or_insert(self.now);
            }
            switched.is_none_or(|at| self.now.abs_diff(at) < GRACE_SECONDS)
        });
    }

    /// The idle slot, if its key is due and no traffic depends on it.
    pub fn key_to_replace(&self, keys: &[Key; 2]) -> Option<usize> {
        let (period, active) = (self.period(), self.active());
        let idle = 1 - active;
        // The first third allows for slow clocks. In the last, peers that never learn the
        // new key see the old handshake expire before they would use the slot.
        let is_due = (period / 3..period - period / 3).contains(&self.now.rem_euclid(period))
            && keys[idle].created.div_euclid(period) != self.now.div_euclid(period);
        // So at most one key is unknown to the peers, however long the masters are down.
        let is_published = self.own.is_some_and(|own| own.keys == Some(Key::publics(keys)));
        let is_used = self.routed.iter().any(|(peer, _)| self.is_live(idle, peer) && !self.is_live(active, peer));
        (is_due && is_published && !is_used).then_some(idle)
    }

    /// Moves every route to WireGuard, except those to peers that have not switched. Idempotent.
    pub fn encrypt(&self, plan: &mut Plan, clear: &Clear, devices: &[String; 2]) {
        let owners: BTreeMap<IpNet, &'a Peer> =
            self.routed.iter().flat_map(|(peer, ranges)| ranges.iter().map(move |range| (*range, *peer))).collect();
        let mut accepted = Vec::new();
        for route in &mut plan.routes {
            let peer = owners.get(&route.range).copied();
            match peer.and_then(|peer| clear.get(&peer.name)) {
                Some(None) => continue,
                Some(Some(_)) => accepted.push(route.range),
                None => route.tunnel = None,
            }
            route.slot = Some(peer.map_or(self.active(), |peer| self.slot(peer)));
        }
        if plan.routes.iter().all(|route| route.tunnel.is_none()) {
            plan.tunnel = None;
        }
        // If even the least MTU does not fit, the encrypted packets are fragmented.
        plan.pod_mtu = plan.uplink.mtu.saturating_sub(OVERHEAD).max(plan.min_mtu()).min(plan.pod_mtu);
        let ports = self.settings.ports();
        plan.wireguard = Some(Mesh { devices: devices.clone(), ports, mtu: plan.pod_mtu, accepted });
    }

    /// Updates `silences`.
    pub fn track(&self, silences: &mut Silences) {
        for (slot, since) in silences.iter_mut().enumerate() {
            let before = std::mem::take(since);
            for (peer, _) in self.routed.iter().filter(|(peer, _)| peer.keys.is_some() && !self.is_live(slot, peer)) {
                since.insert(peer.name.clone(), before.get(&peer.name).copied().unwrap_or(self.now));
            }
        }
    }

    fn silence(&self, slot: usize, peer: &Peer, silences: &Silences) -> Option<u64> {
        silences[slot].get(&peer.name).map(|since| self.now.abs_diff(*since))
    }

    /// The peers that have long responded on the other slot only, whose key they keep from being replaced.
    pub fn blocked(&self, slot: usize, silences: &Silences) -> Vec<String> {
        let is_blocked = |peer: &Peer| {
            self.is_live(1 - slot, peer) && self.silence(slot, peer, silences).is_some_and(|it| it >= BLOCKED_SECONDS)
        };
        self.routed.iter().filter(|(peer, _)| is_blocked(peer)).map(|(peer, _)| peer.name.clone()).collect()
    }

    /// The entries that a slot's device should have.
    pub fn peers(&self, slot: usize, own: &PublicKey, silences: &Silences) -> BTreeMap<PublicKey, Entry> {
        let mut hops: BTreeMap<&str, (&Peer, BTreeSet<IpNet>)> = BTreeMap::new();
        for (peer, ranges) in &self.routed {
            if let Some(hop) = self.via(peer) {
                hops.entry(hop.name.as_str()).or_insert_with(|| (hop, BTreeSet::new())).1.extend(ranges);
            }
        }
        let mut entries: BTreeMap<PublicKey, Entry> = BTreeMap::new();
        for (hop, ranges) in hops.into_values() {
            let Some(key) = hop.keys.as_ref().map(|keys| &keys[slot]).filter(|key| *key != own) else { continue };
            // WireGuard ignores handshakes that are dated before a peer's last one, as after its clock was set back.
            // It forgets that time with the entry, which the next round adds again.
            let is_silent = self.silence(slot, hop, silences).is_some_and(|seconds| seconds >= BLOCKED_SECONDS);
            if is_silent && self.found(slot, hop).is_some_and(|(_, at)| *at > 0) {
                continue;
            }
            let mut entry = Entry { ranges, endpoint: self.endpoint(slot, hop, silences) };
            // A node that publishes another's key gives away its own traffic, and takes none. Only the
            // key's owner can shake hands, and WireGuard learns its address from that.
            if let Some(Entry { ranges: earlier, .. }) = entries.remove(key) {
                entry.ranges.extend(earlier);
                entry.endpoint = None;
            }
            entries.insert(key.clone(), entry);
        }
        entries
    }

    /// Where to look for a peer: at each of its addresses in turn, until it responds.
    fn endpoint(&self, slot: usize, peer: &Peer, silences: &Silences) -> Option<SocketAddr> {
        if peer.dial_out {
            return None;
        }
        // Two sites may use the same private address.
        let is_own = peer.external.is_some() && self.own.is_some_and(|own| own.address == peer.address);
        let addresses: Vec<IpAddr> = (!is_own).then_some(peer.address).into_iter().chain(peer.external).collect();
        let attempt = match self.silence(slot, peer, silences) {
            Some(seconds) => (seconds / ATTEMPT_SECONDS) as usize,
            None => {
                // A peer that has moved usually tells WireGuard itself, but not if this node has moved too.
                let learnt = self.found(slot, peer)?.0.endpoint?;
                (self.dead.contains(peer) && !addresses.contains(&learnt.ip())).then_some(0)?
            }
        };
        Some(SocketAddr::new(addresses[attempt % addresses.len()], self.settings.ports()[slot]))
    }
}
