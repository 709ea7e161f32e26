//! The session server, put together with what it needs to know about the
//! group; and the gossip that keeps nodes' clocks going over a leader change.

use std::sync::Arc;
use std::time::Duration;

use barque_api::world::World;
use barque_model::member::MemberRole;
use barque_model::pod_network::Settings;
use barque_process::tick;
use barque_raft::RaftStore;
use barque_raft_model::epoch::Epoch;
use barque_runtime::Client;
use barque_sessions::{Masters, SessionOptions, SessionServer};
use barque_store::Store;
use tokio::sync::broadcast::error::RecvError;
use tokio_util::sync::CancellationToken;

/// Period in which the leader tells the others what it has heard of nodes.
const GOSSIP_PERIOD: Duration = Duration::from_secs(1);

/// Starts a session server and its gossip. Nodes that are silent for longer than
/// `node_grace` count as dead.
pub fn start(
    store: &RaftStore,
    client: &Arc<dyn Client>,
    node_grace: Duration,
    network: Settings,
    world: &World,
    shutdown: &CancellationToken,
) -> SessionServer {
    let options = SessionOptions {
        cluster_id: store.cluster_id().to_owned(),
        max_heartbeat_period: node_grace / 2,
        network,
        ..SessionOptions::default()
    };
    let server = SessionServer::new(
        Arc::new(store.clone()),
        Arc::clone(client),
        Arc::new(Group(store.clone())),
        options,
        world.clone(),
    );
    tokio::spawn(tell(store.clone(), server.clone(), shutdown.clone()));
    tokio::spawn(listen(store.clone(), server.clone(), shutdown.clone()));
    server
}

async fn tell(store: RaftStore, server: SessionServer, shutdown: CancellationToken) {
    loop {
        tokio::select! {
            () = tick::sleep(GOSSIP_PERIOD) => {}
            () = shutdown.cancelled() => return,
        }
        let leadership = *store.leadership().borrow();
        let ages = if leadership.established { server.news() } else { Vec::new() };
        if !ages.is_empty() {
            store.gossip(leadership.term, &ages).await;
        }
    }
}

async fn listen(store: RaftStore, server: SessionServer, shutdown: CancellationToken) {
    let mut heard = store.gossip_receiver();
    loop {
        let gossip = tokio::select! {
            gossip = heard.recv() => gossip,
            () = shutdown.cancelled() => return,
        };
        match gossip {
            // A leader believes its own ears, and an old leader nobody.
            Ok(gossip) => {
                let leadership = *store.leadership().borrow();
                if gossip.term >= leadership.term && !leadership.established {
                    server.absorb(gossip.ages);
                }
            }
            Err(RecvError::Lagged(_)) => {}
            Err(RecvError::Closed) => return,
        }
    }
}

/// Where the masters are, as the group's membership says.
pub struct Group(pub RaftStore);

impl Masters for Group {
    fn leader_address(&self) -> Option<String> {
        let status = self.0.status();
        let leader = status.leader?;
        status.members.into_iter().find(|m| m.member.id == leader).map(|m| m.member.address)
    }

    fn addresses(&self) -> Vec<String> {
        serving(&self.0)
    }

    fn ids(&self) -> Vec<u64> {
        let members = self.0.members().into_iter().filter(|member| member.role != MemberRole::Witness);
        members.map(|member| member.id.0).collect()
    }

    fn epoch(&self) -> u32 {
        let leadership = *self.0.leadership().borrow();
        Epoch::of(leadership.term.0).0
    }
}

/// Addresses of the members that serve agents: witnesses do not.
pub fn serving(store: &RaftStore) -> Vec<String> {
    let members = store.members().into_iter().filter(|member| member.role != MemberRole::Witness);
    members.map(|member| member.address).collect()
}
