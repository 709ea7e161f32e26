//! The masters as this process knows them: who leads, where the others are,
//! and the connections that the sessions share.

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use barque_config::AgentError;
use barque_process::files;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, SemaphorePermit};
use tonic::transport::Channel;

use crate::allowed_masters::AllowedMasters;
use crate::prompt::Prompt;
use crate::{Tls, tls, tunnel};

/// Addresses remembered; clusters have three or five masters.
const MAX_KNOWN: usize = 32;
/// Sessions of one process that are being opened at once. Thousands of simulated
/// nodes would keep each other from finishing their handshakes in time, for ever.
pub const MAX_OPENING: usize = 256;
/// File with the learned addresses, in the agent's data directory.
pub const SAVED_MASTERS: &str = "masters.json";

/// Connects, at the latest when something is sent, to a master's address.
pub type Dial = Arc<dyn Fn(&str) -> Result<Channel, AgentError> + Send + Sync>;

/// Completes when the machine with an address stops answering probes.
type MachineLost = Box<dyn Fn(IpAddr) -> Pin<Box<dyn Future<Output = ()> + Send>> + Send + Sync>;

/// See the module.
pub struct Masters {
    dial: Dial,
    /// For tunnels; `None` over connections of another kind.
    tls: Option<Tls>,
    sessions_per_connection: usize,
    configured: Vec<String>,
    inner: Mutex<Inner>,
    memory: Option<Memory>,
    opening: Semaphore,
    machine_lost: OnceLock<MachineLost>,
    /// Which masters may use the agent's port.
    pub allowed: Arc<AllowedMasters>,
    /// Their requests to check the certificate now.
    pub prompt: Prompt,
}

/// Where the learned addresses outlive a restart.
struct Memory {
    path: PathBuf,
    /// What is in the file, sorted.
    kept: Mutex<Vec<String>>,
}

#[derive(Default)]
struct Inner {
    known: Vec<String>,
    leader: Option<String>,
    turn: usize,
    next_id: u64,
    connections: HashMap<String, Vec<Connection>>,
}

struct Connection {
    id: u64,
    channel: Channel,
    sessions: usize,
}

/// A share in a connection; given back when dropped.
pub struct Lease<'a> {
    masters: &'a Masters,
    /// The master's address.
    pub address: String,
    /// The master that the connection is tunneled through, if any.
    pub relay: Option<String>,
    id: u64,
    /// The connection.
    pub channel: Channel,
}

impl Masters {
    /// Knows the configured addresses to begin with.
    pub fn new(tls: Tls, configured: Vec<String>, sessions_per_connection: usize) -> Self {
        let for_tunnels = Some(tls.clone());
        let dial = move |address: &str| Ok(tls::endpoint(&tls, address)?.connect_lazy());
        Self { tls: for_tunnels, ..Self::dialing(Arc::new(dial), configured, sessions_per_connection) }
    }

    /// The same over connections of another kind.
    pub fn dialing(dial: Dial, configured: Vec<String>, sessions_per_connection: usize) -> Self {
        let inner = Inner { known: configured.clone(), ..Inner::default() };
        Self {
            dial,
            tls: None,
            sessions_per_connection,
            configured,
            inner: Mutex::new(inner),
            memory: None,
            machine_lost: OnceLock::new(),
            opening: Semaphore::new(MAX_OPENING),
            allowed: Arc::default(),
            prompt: Prompt::default(),
        }
    }

    /// Knows the masters of before a restart as well, and keeps on disk whom it
    /// learns of: all that were configured may have been replaced since.
    #[must_use]
    pub fn remembering(mut self, data_dir: &Path) -> Self {
        let memory = Memory::open(data_dir.join(SAVED_MASTERS));
        let kept = memory.kept.lock().clone();
        self.learn(None, &kept);
        self.memory = Some(memory);
        self.allowed = Arc::new(AllowedMasters::open(data_dir));
        self
    }

    /// Lets sessions notice that a master's machine has died, if it is also a node.
    pub fn follow_peers<F>(&self, machine_lost: impl Fn(IpAddr) -> F + Send + Sync + 'static)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let _ = self.machine_lost.set(Box::new(move |address| Box::pin(machine_lost(address))));
    }

    /// Completes when the machine at an address stops answering probes.
    pub async fn machine_lost(&self, address: &str) {
        if let (Some(machine_lost), Ok(address)) = (self.machine_lost.get(), address.parse::<SocketAddr>()) {
            return machine_lost(address.ip()).await;
        }
        std::future::pending::<()>().await;
    }

    /// Waits for leave to open a session; it is to be given back when that is done.
    pub async fn leave_to_open(&self) -> SemaphorePermit<'_> {
        self.opening.acquire().await.expect("it is never closed")
    }

    /// The address to try next: the leader's if known, else each in turn.
    pub fn pick(&self) -> String {
        let mut inner = self.inner.lock();
        if let Some(leader) = &inner.leader {
            return leader.clone();
        }
        inner.turn = inner.turn.wrapping_add(1);
        inner.known[inner.turn % inner.known.len()].clone()
    }

    /// All addresses, in turn: each call begins with another one.
    pub fn all(&self) -> Vec<String> {
        let mut inner = self.inner.lock();
        inner.turn = inner.turn.wrapping_add(1);
        let mut all = inner.known.clone();
        let first = inner.turn % all.len().max(1);
        all.rotate_left(first);
        all
    }

    /// All addresses, without changing whose turn it is.
    pub(crate) fn known(&self) -> Vec<String> {
        self.inner.lock().known.clone()
    }

    /// What a master told about itself and the others.
    pub fn learn(&self, leader: Option<&str>, masters: &[String]) {
        if let Some(memory) = &self.memory {
            memory.keep(masters);
        }
        let mut inner = self.inner.lock();
        if !masters.is_empty() {
            let mut known: Vec<String> = masters.to_vec();
            known.extend(self.configured.iter().cloned());
            let mut seen = std::collections::HashSet::new();
            known.retain(|address| !address.is_empty() && seen.insert(address.clone()));
            known.truncate(MAX_KNOWN);
            if !known.is_empty() {
                inner.known = known;
            }
        }
        if let Some(leader) = leader {
            inner.leader = Some(leader.to_owned());
        }
    }

    /// The master at `address` does not lead (any more), or is away.
    pub fn doubt(&self, address: &str) {
        let mut inner = self.inner.lock();
        if inner.leader.as_deref() == Some(address) {
            inner.leader = None;
            // It is asked last: if it has fallen silent, that takes seconds.
            inner.turn = inner.known.iter().position(|known| known == address).unwrap_or(inner.turn);
        }
    }

    /// A tunnel has failed or ended. The next master to ask is the one after its
    /// relay, except for the leader, which would probably time out.
    pub fn doubt_relay(&self, relay: &str, leader: &str) {
        let mut inner = self.inner.lock();
        inner.leader.take_if(|known| known.as_str() == relay || known.as_str() == leader);
        if let Some(at) = inner.known.iter().position(|known| known == relay) {
            let next = (at + 1) % inner.known.len();
            inner.turn = if inner.known[next] == leader { next } else { at };
        }
    }

    /// A connection of its own to a master, with certificates read anew.
    ///
    /// # Errors
    /// When they cannot be used.
    pub fn connect(&self, address: &str) -> Result<Channel, AgentError> {
        (self.dial)(address)
    }

    /// A share in a connection to a master.
    pub fn lease(&self, address: &str) -> Result<Lease<'_>, AgentError> {
        self.share(address, || (self.dial)(address))
    }

    /// As [`Self::lease`], but a new TCP connection fails unless it is accepted within `timeout`.
    pub fn lease_within(&self, address: &str, timeout: Duration) -> Result<Lease<'_>, AgentError> {
        let Some(tls) = &self.tls else { return self.lease(address) };
        self.share(address, || Ok(tls::endpoint(tls, address)?.connect_timeout(timeout).connect_lazy()))
    }

    fn share(
        &self,
        address: &str,
        dial: impl FnOnce() -> Result<Channel, AgentError>,
    ) -> Result<Lease<'_>, AgentError> {
        let mut inner = self.inner.lock();
        let limit = self.sessions_per_connection;
        let shared = inner.connections.get_mut(address).and_then(|all| all.iter_mut().find(|c| c.sessions < limit));
        let (id, channel) = if let Some(connection) = shared {
            connection.sessions += 1;
            (connection.id, connection.channel.clone())
        } else {
            let channel = dial()?;
            let id = inner.next_id;
            inner.next_id += 1;
            let connection = Connection { id, channel: channel.clone(), sessions: 1 };
            inner.connections.entry(address.to_owned()).or_default().push(connection);
            (id, channel)
        };
        Ok(Lease { masters: self, address: address.to_owned(), relay: None, id, channel })
    }

    /// An unshared connection to the leader through another master. `None` without
    /// usable certificates, which [`Self::lease`] reports.
    pub fn lease_through(&self, relay: &str, leader: &str) -> Option<Lease<'_>> {
        let channel = tunnel::channel(self.tls.as_ref()?, relay, leader).ok()?;
        let mut inner = self.inner.lock();
        let id = inner.next_id;
        inner.next_id += 1;
        Some(Lease { masters: self, address: leader.to_owned(), relay: Some(relay.to_owned()), id, channel })
    }
}

/// The masters that an agent last heard of, or else the configured ones.
pub fn last_known(data_dir: &Path, configured: &[String]) -> Vec<String> {
    let kept = Memory::open(data_dir.join(SAVED_MASTERS)).kept.into_inner();
    if kept.is_empty() { configured.to_vec() } else { kept }
}

impl Memory {
    /// A file that cannot be read is of no use, and no reason not to start.
    fn open(path: PathBuf) -> Self {
        let kept = match std::fs::read(&path) {
            Ok(text) => serde_json::from_slice(&text).unwrap_or_else(|error| {
                tracing::warn!(path = %path.display(), %error, "ignoring the corrupt list of saved masters");
                Vec::new()
            }),
            Err(error) => {
                if error.kind() != std::io::ErrorKind::NotFound {
                    tracing::warn!(path = %path.display(), %error, "cannot read the saved list of masters");
                }
                Vec::new()
            }
        };
        Self { path, kept: Mutex::new(kept) }
    }

    fn keep(&self, masters: &[String]) {
        let mut fresh: Vec<String> = masters.iter().filter(|address| !address.is_empty()).cloned().collect();
        fresh.sort();
        fresh.truncate(MAX_KNOWN);
        let mut kept = self.kept.lock();
        if fresh.is_empty() || fresh == *kept {
            return;
        }
        let text = serde_json::to_vec(&fresh).expect("texts encode");
        match files::write(&self.path, &text) {
            Ok(()) => *kept = fresh,
            Err(error) => {
                let error = &error as &dyn std::error::Error;
                tracing::warn!(error, "cannot save the list of masters");
            }
        }
    }
}

impl Lease<'_> {
    /// The address of the master that this node is connected to itself.
    pub fn first_hop(&self) -> &str {
        self.relay.as_deref().unwrap_or(&self.address)
    }

    /// Completes when a tunnel is no longer needed; never for a direct connection.
    pub async fn direct_link(&self) {
        match &self.masters.tls {
            // Boxed: thousands of simulated nodes would each hold room for it.
            Some(tls) if self.relay.is_some() => Box::pin(tunnel::direct_link(tls, &self.address)).await,
            _ => std::future::pending::<()>().await,
        }
    }

    /// The connection is of no use: the next lease gets a fresh one, with
    /// certificates read anew.
    pub fn broken(&self) {
        let mut inner = self.masters.inner.lock();
        if let Some(all) = inner.connections.get_mut(&self.address) {
            all.retain(|connection| connection.id != self.id);
        }
    }
}

impl Drop for Lease<'_> {
    fn drop(&mut self) {
        let mut inner = self.masters.inner.lock();
        let Some(all) = inner.connections.get_mut(&self.address) else { return };
        if let Some(at) = all.iter().position(|connection| connection.id == self.id) {
            all[at].sessions -= 1;
            if all[at].sessions == 0 {
                all.remove(at);
            }
        }
        if all.is_empty() {
            inner.connections.remove(&self.address);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_leader_first_then_everybody_in_turn() {
        let masters = Masters::new(Tls::default(), vec!["a:1".into(), "b:1".into()], 10);
        assert_ne!(masters.pick(), masters.pick());
        masters.learn(Some("b:1"), &["b:1".into(), "c:1".into()]);
        assert_eq!((masters.pick(), masters.pick()), ("b:1".into(), "b:1".into()));
        masters.doubt("a:1");
        assert_eq!(masters.pick(), "b:1");
        masters.doubt("b:1");
        let mut all: Vec<_> = (0..3).map(|_| masters.pick()).collect();
        all.sort();
        assert_eq!(all, ["a:1", "b:1", "c:1"]);
    }

    #[test]
    fn a_former_leader_is_asked_last() {
        let all = ["a:1", "b:1", "c:1"].map(String::from);
        for former in &all {
            let masters = Masters::new(Tls::default(), all.to_vec(), 10);
            masters.learn(Some(former), &all);
            masters.doubt(former);
            assert_eq!((0..3).map(|_| masters.pick()).position(|picked| picked == *former), Some(2));
        }
    }

    /// Keeps out an agent that asks the same useless relay for ever.
    #[test]
    fn after_a_relay_fails_the_other_follower_is_asked() {
        let all = ["a:1", "b:1", "c:1"].map(String::from);
        for (relay, other) in [("b:1", "c:1"), ("c:1", "b:1")] {
            let masters = Masters::new(Tls::default(), all.to_vec(), 10);
            masters.learn(Some(relay), &all);
            masters.doubt_relay(relay, "a:1");
            assert_eq!(masters.pick(), other);
        }
    }

    /// Keeps out an agent that finds nobody after its restart, because all
    /// masters that it was configured with have been replaced.
    #[test]
    fn learned_masters_outlive_a_restart_and_a_damaged_file_is_ignored() {
        let directory = tempfile::tempdir().expect("a directory");
        let start = || Masters::new(Tls::default(), vec!["old:1".into()], 10).remembering(directory.path());
        let known = |masters: &Masters| {
            let mut all = masters.all();
            all.sort();
            all
        };
        let first = start();
        assert_eq!(known(&first), ["old:1"]);
        first.learn(None, &["new:2".into(), "new:1".into()]);
        first.learn(Some("new:1"), &[]);
        assert_eq!(known(&start()), ["new:1", "new:2", "old:1"]);
        let path = directory.path().join(SAVED_MASTERS);
        std::fs::write(&path, "[\"new:1\",").expect("written");
        let again = start();
        assert_eq!(known(&again), ["old:1"]);
        again.learn(None, &["new:3".into()]);
        assert_eq!(known(&start()), ["new:3", "old:1"]);
    }
}
