//! Encrypts the Pod network: Pod ranges are routed straight over WireGuard.
//!
//! A device has one private key, and a range belongs to one of its peers, so a single
//! device cannot change its key without losing packets. Each node therefore has two
//! devices, called slots, each a full mesh with its own key and port. Nodes receive on
//! both, send on the one that the clock selects, and replace the key of the other.
//!
//! Nothing coordinates them. A handshake proves that both ends have each other's key,
//! and that alone drives the switch from clear text, rotation and the choice of a
//! peer's address. [`mesh`] decides, [`state`] survives restarts, and this file is the shell.

mod device;
mod mesh;
mod state;
#[cfg(test)]
mod tests;

use std::path::Path;
use std::sync::Arc;

use barque_model::world::World;

use self::device::{Device, Update};
use self::mesh::{Silences, View};
use self::state::{Key, State, StateFile};
use crate::NetworkError;
use crate::dead_peers::DeadPeers;
use crate::kernel::netlink::Netlink;
use crate::kernel::wireguard as kernel;
use crate::records::PublicKey;
use crate::topology::{Mesh, Plan, Tag, Topology};

/// How far a node's Pod traffic is encrypted.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct EncryptionStatus {
    /// The keys that other nodes need; `None` while they cannot be generated.
    pub keys: Option<[PublicKey; 2]>,
    /// The peers with which traffic is still sent or accepted in clear text.
    pub clear: Vec<String>,
    /// Whether the state on disk is out of date, so that a restart could bring clear text back.
    pub is_unsaved: bool,
    /// For each of the two ports: the peers that have long responded only on the other.
    pub blocked: [Vec<String>; 2],
    /// What failed in the last reconciliation.
    pub error: Option<String>,
}

/// One node's keys and devices.
#[derive(Debug)]
pub(crate) struct Encryption {
    node: String,
    names: [String; 2],
    file: StateFile,
    state: Option<State>,
    /// As last read. A failure to read them must not move routes.
    devices: [Device; 2],
    silences: Silences,
}

/// What remains to be done once the firewall is in place.
#[derive(Debug, Default)]
pub(crate) struct Pending {
    status: EncryptionStatus,
    /// By slot. One whose device could not be read is missing.
    updates: Vec<(usize, Update)>,
    error: Option<NetworkError>,
}

impl Encryption {
    pub fn open(dir: &Path, node: &str, tag: Tag) -> Self {
        let (file, state) = StateFile::open(dir, node);
        let (devices, silences) = Default::default();
        Self { node: node.to_owned(), names: tag.wireguard(), file, state, devices, silences }
    }

    /// See [`state::inherit`].
    pub fn inherit(&self, topology: Arc<Topology>, previous: &Topology) -> Arc<Topology> {
        state::inherit(topology, self.state.as_ref(), previous)
    }

    /// Updates and stores the state, and moves the routes of `plan` to WireGuard,
    /// whatever fails on the way. `None` if encryption is off.
    pub async fn prepare(
        &mut self,
        netlink: &Netlink,
        topology: &Topology,
        plan: Option<&mut Plan>,
        previous: (&Topology, Option<&Plan>),
        dead: &DeadPeers,
    ) -> Option<Pending> {
        let settings = topology.settings.wireguard?;
        if !settings.enabled {
            self.state = None;
            self.file.remove();
            return None;
        }
        let now = World::system().now().as_second();
        let mut state = self.state.clone().unwrap_or_else(|| State::new(&self.node, settings, previous));
        state.settings = settings;
        let mut pending = Pending::default();
        if state.keys.is_none() {
            let keys = async { Ok::<_, NetworkError>([new_key(now).await?, new_key(now).await?]) };
            state.keys = pending.note(keys.await);
        }
        if let Some(plan) = plan {
            let readable = self.read_devices(netlink, &state, &mut pending).await;
            let view = View::new(&self.node, topology, plan, settings, &self.devices, dead, now);
            view.advance_switch(&mut state.clear);
            let due = state.keys.as_ref().and_then(|keys| view.key_to_replace(keys));
            if let Some(slot) = due.filter(|_| pending.error.is_none()) {
                pending.note(self.replace_key(&mut state, slot, now).await);
            }

            let view = View::new(&self.node, topology, plan, settings, &self.devices, dead, now);
            view.track(&mut self.silences);
            view.encrypt(plan, &state.clear, &self.names);
            pending.status.blocked = [0, 1].map(|slot| view.blocked(slot, &self.silences));
            for slot in readable {
                let Some(keys) = &state.keys else { break };
                let peers = view.peers(slot, &keys[slot].public, &self.silences);
                pending.updates.push((slot, self.devices[slot].update(&keys[slot], settings.ports()[slot], &peers)));
            }
        }
        pending.status.is_unsaved = pending.note(self.file.store(&state)).is_none();
        pending.status.keys = state.keys.as_ref().map(Key::publics);
        pending.status.clear = state.clear.keys().cloned().collect();
        self.state = Some(state);
        Some(pending)
    }

    /// Returns the slots that could be read.
    async fn read_devices(&mut self, netlink: &Netlink, state: &State, pending: &mut Pending) -> Vec<usize> {
        let mut readable = Vec::new();
        let Some(keys) = &state.keys else { return readable };
        for (slot, key) in keys.iter().enumerate() {
            if let Some(dump) = pending.note(kernel::dump(netlink, &self.names[slot]).await) {
                self.devices[slot] = Device::parse(&dump, &key.public, state.settings.ports()[slot]);
                readable.push(slot);
            }
        }
        readable
    }

    /// The old key stays unless the new one is on disk: after a restart, peers must still know one.
    async fn replace_key(&mut self, state: &mut State, slot: usize, now: i64) -> Result<(), NetworkError> {
        let mut next = state.clone();
        let key = new_key(now).await?;
        if let Some(keys) = &mut next.keys {
            keys[slot] = key;
        }
        self.file.store(&next)?;
        tracing::info!(device = self.names[slot], "replaced a WireGuard key");
        *state = next;
        self.devices[slot] = Device::default();
        Ok(())
    }
}

async fn new_key(created: i64) -> Result<Key, NetworkError> {
    let (private, public) = kernel::generate_key().await?;
    Ok(Key { private, public, created })
}

impl Pending {
    /// Keeps the first error.
    fn note<T>(&mut self, result: Result<T, NetworkError>) -> Option<T> {
        match result {
            Ok(value) => Some(value),
            Err(error) => {
                self.error.get_or_insert(error);
                None
            }
        }
    }

    /// Creates and configures the devices. The result is an error only if routes
    /// need a device and neither works; the status has every error.
    pub async fn apply(
        mut self,
        netlink: &Netlink,
        plan: Option<&Plan>,
    ) -> (EncryptionStatus, Result<(), NetworkError>) {
        let mut works = false;
        if let Some(plan) = plan
            && let Some(mesh) = plan.devices()
        {
            for (slot, update) in std::mem::take(&mut self.updates) {
                works |= self.note(configure(netlink, plan, mesh, slot, &update).await).is_some();
            }
        }
        let is_needed = plan.is_some_and(|plan| plan.routes.iter().any(|route| route.slot.is_some()));
        self.status.error = self.error.as_ref().map(ToString::to_string);
        (self.status, self.error.filter(|_| is_needed && !works).map_or(Ok(()), Err))
    }
}

async fn configure(
    netlink: &Netlink,
    plan: &Plan,
    mesh: &Mesh,
    slot: usize,
    update: &Update,
) -> Result<(), NetworkError> {
    let name = &mesh.devices[slot];
    kernel::ensure_device(netlink, name, mesh.mtu, plan).await?;
    match update {
        Update::Replace(config) => kernel::replace(name, mesh.ports[slot], config).await,
        Update::Amend { removed, config } => kernel::amend(name, removed, config).await,
    }
}
