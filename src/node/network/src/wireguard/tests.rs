//! Node `a` decides about its peers `b`, `c` and `d`, over devices that obey it.

use std::collections::BTreeMap;
use std::os::unix::fs::PermissionsExt as _;
use std::sync::Arc;

use barque_model::pod_network::WireGuard;
use serde_json::json;

use super::device::{Device, Entry, Update};
use super::mesh::{Silences, View};
use super::state::{Key, State, StateFile, inherit};
use crate::dead_peers::DeadPeers;
use crate::records::PublicKey;
use crate::topology::{Host, Interface, Plan, Tag, Topology};

const PERIOD: i64 = 3_000;
/// The beginning of a period in which slot 0 is active.
const START: i64 = 10 * PERIOD;
const SETTINGS: WireGuard = WireGuard { enabled: true, port: 8473, key_rotation_seconds: PERIOD as u64 };

fn public(name: &str) -> PublicKey {
    PublicKey::try_from(format!("{name:A<43}=")).unwrap()
}

fn keys() -> [Key; 2] {
    ["a0", "a1"].map(|name| Key { private: public("secret").to_string(), public: public(name), created: 0 })
}

struct Node {
    topology: Topology,
    state: State,
    devices: [Device; 2],
    silences: Silences,
    dead: DeadPeers,
    now: i64,
}

impl Node {
    /// One that joined an encrypted cluster.
    fn new() -> Self {
        let peer = |(name, number): (&str, u8)| {
            json!({
                "name": name, "address": format!("192.0.2.{number}"), "podCidrs": [format!("10.244.{number}.0/24")],
                "state": "up", "keys": [public(&format!("{name}0")), public(&format!("{name}1"))],
            })
        };
        let peers = [("a", 1), ("b", 2), ("c", 3), ("d", 4)].map(peer);
        let settings = json!({"backend": "vxlan", "clusterCidrs": ["10.244.0.0/16"], "wireguard": SETTINGS});
        let topology: Topology = serde_json::from_value(json!({"settings": settings, "peers": peers})).unwrap();
        let state = State { keys: Some(keys()), ..State::new("a", SETTINGS, (&topology, None)) };
        let (devices, silences, dead) = Default::default();
        Self { topology, state, devices, silences, dead, now: START }
    }

    fn clear_plan(&self) -> Plan {
        let addresses = vec!["192.0.2.1/24".parse().unwrap()];
        let eth0 = Interface { index: 2, name: "eth0".into(), mtu: 1500, addresses };
        let host = Host { interfaces: vec![eth0], routes: Vec::new() };
        self.topology.plan("a", [192, 0, 2, 1].into(), &host, false).unwrap()
    }

    /// Lets time pass, and reconciles.
    fn step(&mut self, seconds: i64) -> Plan {
        self.now += seconds;
        let mut plan = self.clear_plan();
        let view = View::new("a", &self.topology, &plan, SETTINGS, &self.devices, &self.dead, self.now);
        view.advance_switch(&mut self.state.clear);
        view.track(&mut self.silences);
        view.encrypt(&mut plan, &self.state.clear, &Tag::of("cluster").wireguard());
        let wanted = [0, 1].map(|slot| view.peers(slot, &keys()[slot].public, &self.silences));
        drop(view);
        for (device, wanted) in self.devices.iter_mut().zip(wanted) {
            let before = std::mem::take(&mut device.peers);
            for (key, mut entry) in wanted {
                let (old, handshake) = before.get(&key).cloned().unwrap_or_default();
                entry.endpoint = entry.endpoint.or(old.endpoint);
                device.peers.insert(key, (entry, handshake));
            }
        }
        plan
    }

    /// By the names of keys, such as `b0`.
    fn shake_hands(&mut self, names: &[&str]) {
        for name in names {
            self.devices[usize::from(name.ends_with('1'))].peers.get_mut(&public(name)).unwrap().1 = self.now;
        }
    }

    /// A peer's entry, as `ENDPOINT RANGES`.
    fn entry(&self, name: &str) -> Option<String> {
        let (entry, _) = self.devices[usize::from(name.ends_with('1'))].peers.get(&public(name))?;
        Some(format!("{} {:?}", entry.endpoint.map_or("-".to_owned(), |it| it.to_string()), entry.ranges))
    }

    fn view(&self) -> View<'_> {
        View::new("a", &self.topology, &self.clear_plan(), SETTINGS, &self.devices, &self.dead, self.now)
    }
}

/// For each route its slot, or `-` for clear text.
fn slots(plan: &Plan) -> String {
    plan.routes.iter().map(|route| route.slot.map_or("-".to_owned(), |slot| slot.to_string())).collect()
}

#[test]
fn peers_switch_at_their_first_handshake_and_never_back() {
    let mut node = Node::new();
    node.state.clear = State::new("a", SETTINGS, (&node.topology, Some(&node.clear_plan()))).clear;
    let later = node.topology.peers[2].keys.take();
    let plan = node.step(0);
    assert_eq!((slots(&plan), plan.pod_mtu, plan.tunnel.is_some()), ("---".to_owned(), 1420, true));

    node.shake_hands(&["b1"]);
    let plan = node.step(3);
    assert_eq!(slots(&plan), "1--");
    assert_eq!(plan.wireguard.unwrap().accepted, [plan.routes[0].range]);
    assert_eq!(node.step(15).wireguard.unwrap().accepted.len(), 0);
    assert_eq!(slots(&node.step(1_000)), "0--", "a silent peer stays encrypted, and the others may take their time");

    node.topology.peers[2].keys = later;
    node.topology.peers[3].keys = None;
    node.topology.peers[3].revoked = true;
    node.step(3);
    node.shake_hands(&["c0"]);
    assert!(!node.step(3).is_encrypted());
    let plan = node.step(15);
    assert!(plan.is_encrypted() && plan.tunnel.is_none() && node.state.clear.is_empty());
    assert_eq!((slots(&plan), node.entry("d0"), node.entry("d1")), ("000".to_owned(), None, None));
    assert!(State::new("a", SETTINGS, (&node.topology, Some(&plan))).clear.is_empty(), "after the loss of the file");
}

#[test]
fn a_new_node_never_uses_clear_text() {
    let mut node = Node::new();
    node.topology.peers[1].keys = None;
    let plan = node.step(0);
    assert!(plan.is_encrypted() && plan.tunnel.is_none());
}

#[test]
fn routes_follow_the_clock_unless_only_the_idle_slot_works() {
    let mut node = Node::new();
    node.step(PERIOD - 3);
    node.shake_hands(&["b0", "b1", "c0"]);
    assert_eq!(slots(&node.step(0)), "000");
    assert_eq!(slots(&node.step(3)), "101");
    node.topology.peers[1].keys = Some([public("b0"), public("new1")]);
    assert_eq!(slots(&node.step(3)), "001", "a handshake with the old key does not count");
    node.step(170);
    node.shake_hands(&["c0"]);
    node.step(60);
    assert_eq!(node.view().blocked(1, &node.silences), ["c"]);
}

#[test]
fn a_key_is_replaced_only_when_nothing_depends_on_it() {
    let due = |seconds: i64, handshakes: &[&str], edit: fn(&mut [Key; 2])| {
        let (mut node, mut keys) = (Node::new(), keys());
        node.step(seconds);
        node.shake_hands(handshakes);
        edit(&mut keys);
        node.view().key_to_replace(&keys)
    };
    assert_eq!(due(PERIOD / 2, &["b0", "b1", "c0"], |_| ()), Some(1));
    assert_eq!(due(PERIOD + PERIOD / 2, &[], |_| ()), Some(0));
    assert_eq!(due(PERIOD / 4, &[], |_| ()), None, "a slow clock may still use the slot");
    assert_eq!(due(PERIOD - PERIOD / 4, &[], |_| ()), None, "the slot is needed soon");
    assert_eq!(due(PERIOD / 2, &[], |keys| keys[1].created = START + 1), None, "it is new");
    assert_eq!(due(PERIOD / 2, &[], |keys| keys[0].public = public("new")), None, "the other is not published");
    assert_eq!(due(PERIOD / 2, &["b1"], |_| ()), None, "a peer has only this slot");
}

#[test]
fn a_peers_addresses_are_tried_in_turn() {
    let mut node = Node::new();
    node.topology.peers[1].external = Some([203, 0, 113, 2].into());
    // At another site, with this node's private address.
    node.topology.peers[2].address = node.topology.peers[0].address;
    node.topology.peers[2].external = Some([203, 0, 113, 3].into());
    node.step(0);
    assert_eq!(node.entry("b1").unwrap(), "192.0.2.2:8474 {10.244.2.0/24}");
    assert_eq!(node.entry("c0").unwrap(), "203.0.113.3:8473 {10.244.3.0/24}");
    node.step(10);
    node.shake_hands(&["b0"]);
    node.step(10);
    assert_eq!(node.entry("b0").unwrap(), "203.0.113.2:8473 {10.244.2.0/24}");
    assert_eq!(node.entry("b1").unwrap(), "192.0.2.2:8474 {10.244.2.0/24}");

    node.topology.peers[1].address = [192, 0, 2, 9].into();
    node.topology.peers[1].external = None;
    node.dead = node.topology.peers[1..2].iter().collect();
    node.step(3);
    assert_eq!(node.entry("b0").unwrap(), "192.0.2.9:8473 {10.244.2.0/24}", "it has moved");
}

#[test]
fn two_nodes_that_dial_out_meet_at_a_third() {
    let mut node = Node::new();
    node.topology.peers[3].dial_out = true;
    node.step(0);
    assert_eq!(node.entry("d0").unwrap(), "- {10.244.4.0/24}");
    node.topology.peers[0].dial_out = true;
    node.shake_hands(&["b1", "c0"]);
    assert_eq!(slots(&node.step(3)), "101");
    assert_eq!(node.entry("b1").unwrap(), "192.0.2.2:8474 {10.244.2.0/24, 10.244.4.0/24}");
    assert_eq!(node.entry("d0"), None);
    node.dead = node.topology.peers[1..2].iter().collect();
    assert_eq!(slots(&node.step(3)), "100");
    assert_eq!(node.entry("c0").unwrap(), "192.0.2.3:8473 {10.244.3.0/24, 10.244.4.0/24}");
}

#[test]
fn a_copied_key_does_not_cut_its_owner_off() {
    let mut node = Node::new();
    node.step(0);
    node.topology.peers[1].keys = Some([public("c0"), public("c1")]);
    node.topology.peers[3].keys = Some([public("a0"), public("a1")]);
    node.step(0);
    assert_eq!(node.devices[0].peers.len(), 1);
    assert_eq!(node.entry("c0").unwrap(), "192.0.2.3:8473 {10.244.2.0/24, 10.244.3.0/24}");
}

#[test]
fn a_leader_that_says_nothing_changes_nothing() {
    let Node { topology, state, .. } = Node::new();
    let mut silent = topology.clone();
    silent.settings.wireguard = None;
    for peer in &mut silent.peers {
        peer.keys = None;
    }
    for state in [Some(&state), None] {
        assert_eq!(*inherit(Arc::new(silent.clone()), state, &topology), topology);
    }
    assert_eq!(*inherit(Arc::new(silent.clone()), None, &silent), silent, "it was never on");
    silent.peers[1].revoked = true;
    assert_eq!(inherit(Arc::new(silent.clone()), Some(&state), &topology).peers[1].keys, None);
    silent.settings.wireguard = Some(WireGuard::default());
    assert_eq!(*inherit(Arc::new(silent.clone()), Some(&state), &topology), silent, "it is turned off");
}

#[test]
fn keys_are_private_and_survive_a_restart() {
    let (dir, state) = (tempfile::tempdir().unwrap(), Node::new().state);
    let path = dir.path().join("wireguard.json");
    let (mut file, _) = StateFile::open(dir.path(), "a");
    file.store(&state).unwrap();
    assert_eq!(std::fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
    assert!(!format!("{state:?}").contains("secret"));
    assert_eq!(StateFile::open(dir.path(), "a").1, Some(state));
    assert_eq!(StateFile::open(dir.path(), "b").1, None);
    std::fs::write(&path, std::fs::read_to_string(&path).unwrap().replace("secret", "torn")).unwrap();
    assert_eq!(StateFile::open(dir.path(), "a").1, None);
    file.remove();
    assert!(!path.exists());
}

#[test]
fn only_what_differs_is_written_to_a_device() {
    let [own, _] = keys();
    let (b, c, d) = (public("b0"), public("c0"), public("d0"));
    let dump = format!(
        "{}\t{}\t8473\toff\n\
         {b}\t(none)\t[2001:db8::2]:8473\t10.244.2.0/24,fd10::/64\t30000\t1\t1\t25\n\
         {c}\t(none)\t(none)\t(none)\t0\t0\t0\t25\n",
        own.private, own.public
    );
    let entry = |ranges: &[&str], endpoint: &str| Entry {
        ranges: ranges.iter().map(|range| range.parse().unwrap()).collect(),
        endpoint: endpoint.parse().ok(),
    };
    let wanted = BTreeMap::from([
        (b.clone(), entry(&["fd10::/64", "10.244.2.0/24"], "")),
        (d.clone(), entry(&["10.244.4.0/24"], "192.0.2.4:8473")),
    ]);
    let device = Device::parse(&dump, &own.public, 8473);
    assert_eq!(device.peers[&b].1, 30_000);
    let config =
        format!("[Peer]\nPublicKey={d}\nAllowedIPs=10.244.4.0/24\nPersistentKeepalive=25\nEndpoint=192.0.2.4:8473\n");
    assert_eq!(device.update(&own, 8473, &wanted), Update::Amend { removed: vec![c], config });
    for other in [Device::parse(&dump, &own.public, 9000), Device::parse(&dump, &d, 8473), Device::parse("", &d, 1)] {
        let update = other.update(&own, 8473, &wanted);
        assert!(matches!(update, Update::Replace(config) if config.matches("[Peer]").count() == 2));
    }
}

#[test]
fn the_entry_of_a_peer_that_has_fallen_silent_is_replaced_once() {
    let mut node = Node::new();
    node.step(0);
    node.shake_hands(&["b0"]);
    let has_entry = [0, 210, 180, 1, 999].map(|seconds| {
        node.step(seconds);
        node.entry("b0").is_some()
    });
    assert_eq!(has_entry, [true, true, false, true, true]);
}
