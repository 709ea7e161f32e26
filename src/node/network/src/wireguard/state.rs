//! What a node must remember about encryption: that it is on, its keys, and the
//! peers that have not switched yet. Unlike the network's other files, this one is synced.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fmt, fs};

use barque_model::pod_network::WireGuard;
use barque_process::files;
use serde::{Deserialize, Serialize};

use crate::NetworkError;
use crate::records::PublicKey;
use crate::topology::{Plan, Topology};

/// The peers that may use clear text, each with the time of its first handshake. It only shrinks.
pub type Clear = BTreeMap<String, Option<i64>>;

/// A slot's key pair.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Key {
    pub private: String,
    pub public: PublicKey,
    /// Unix seconds.
    pub created: i64,
}

impl Key {
    pub fn publics(keys: &[Self; 2]) -> [PublicKey; 2] {
        [keys[0].public.clone(), keys[1].public.clone()]
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Key").field("public", &self.public).field("created", &self.created).finish_non_exhaustive()
    }
}

/// See the module's documentation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct State {
    pub node: String,
    pub settings: WireGuard,
    pub keys: Option<[Key; 2]>,
    pub clear: Clear,
}

impl State {
    /// Only the peers that the node reaches in clear text now may go on using it.
    pub fn new(node: &str, settings: WireGuard, (topology, plan): (&Topology, Option<&Plan>)) -> Self {
        let routed = plan.filter(|plan| plan.wireguard.is_none()).map(|plan| topology.routed(plan));
        let clear = routed.into_iter().flatten().map(|(peer, _)| (peer.name.clone(), None)).collect();
        Self { node: node.to_owned(), settings, keys: None, clear }
    }
}

/// Fills in what a leader leaves out if it is older, or lacks the option. Its silence
/// must neither turn encryption off nor take the peers' keys away.
pub fn inherit(mut topology: Arc<Topology>, state: Option<&State>, previous: &Topology) -> Arc<Topology> {
    let known = state.map(|state| state.settings).or(previous.settings.encryption());
    if topology.settings.wireguard.is_some() || known.is_none() {
        return topology;
    }
    let earlier: BTreeMap<_, _> = previous.peers.iter().map(|peer| (&peer.name, peer)).collect();
    let Topology { settings, peers } = Arc::make_mut(&mut topology);
    settings.wireguard = known;
    for peer in peers.iter_mut().filter(|peer| peer.keys.is_none() && !peer.revoked) {
        if let Some(old) = earlier.get(&peer.name).copied() {
            peer.keys.clone_from(&old.keys);
            peer.external = peer.external.or(old.external);
            peer.dial_out |= old.dial_out;
        }
    }
    topology
}

/// `wireguard.json`, which only its owner can read.
#[derive(Debug)]
pub struct StateFile {
    path: PathBuf,
    stored: Option<State>,
}

impl StateFile {
    /// A corrupt file, or that of another node, counts as missing.
    pub fn open(dir: &Path, node: &str) -> (Self, Option<State>) {
        let path = dir.join("wireguard.json");
        // Both kinds of key have one form. `wg` and the parser would quote a malformed one in their errors.
        let is_sound = |key: &Key| PublicKey::try_from(key.private.clone()).is_ok();
        let stored = fs::read(&path).ok().and_then(|json| serde_json::from_slice::<State>(&json).ok());
        let stored = stored.filter(|state| state.node == node && state.keys.iter().flatten().all(is_sound));
        if stored.is_none() && path.exists() {
            tracing::warn!(path = %path.display(), "ignoring WireGuard keys that are unreadable or another node's");
        }
        (Self { path, stored: stored.clone() }, stored)
    }

    /// Writes only a change.
    pub fn store(&mut self, state: &State) -> Result<(), NetworkError> {
        if self.stored.as_ref() != Some(state) {
            let json = serde_json::to_vec(state).map_err(|error| NetworkError::file(&self.path, error))?;
            files::write_secret(&self.path, &json).map_err(|error| NetworkError::file(&self.path, error.source))?;
            self.stored = Some(state.clone());
        }
        Ok(())
    }

    pub fn remove(&mut self) {
        self.stored = None;
        if let Err(error) = fs::remove_file(&self.path)
            && error.kind() != ErrorKind::NotFound
        {
            tracing::warn!(%error, path = %self.path.display(), "cannot remove the WireGuard keys");
        }
    }
}
