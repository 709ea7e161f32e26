//! What `election` and `store/ticks.rs` assume of openraft, checked on a bare node whose
//! peers agree to everything. A slow machine cannot fail these: all times are lower bounds.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use barque_raft::disk::{DiskGuard, system_probe};
use barque_raft::log::LogStore;
use barque_raft::state::StateMachine;
use barque_raft::state::snapshot::SnapshotDir;
use barque_raft::types::Batch;
use barque_raft::{Bounds, PeerNode, TypeConfig as C};
use barque_raft_model::FEATURE_LEVEL;
use barque_raft_model::vault::Vault;
use barque_store::Limits;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{RPCError, ReplicationClosed, StreamingError};
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest, VoteRequest, VoteResponse,
};
use openraft::type_config::alias::{EntryOf, LogIdOf, SnapshotOf, VoteOf};
use openraft::{Config, EntryPayload, Membership, OptionalSend, ServerState, Vote};
use parking_lot::Mutex;
use tempfile::TempDir;
use tokio::time::{Instant, sleep, timeout};

use crate::group::{PATIENCE, eventually, put};

const ELECTION_MIN_MS: u64 = 100;
/// Long enough for many heartbeats, or an election.
const ALL_TIMERS: Duration = Duration::from_millis(8 * ELECTION_MIN_MS);

#[derive(Default)]
struct Seen {
    first_vote_request: Option<Instant>,
    heartbeats: usize,
}

#[derive(Clone, Default)]
struct Peer {
    seen: Arc<Mutex<Seen>>,
    for_heartbeats: bool,
}

impl RaftNetworkFactory<C> for Peer {
    type Network = Self;

    async fn new_client(&mut self, _target: u64, _node: &PeerNode) -> Self {
        self.clone()
    }

    async fn new_heartbeat_client(&mut self, _target: u64, _node: &PeerNode) -> Self {
        Self { for_heartbeats: true, ..self.clone() }
    }
}

impl RaftNetworkV2<C> for Peer {
    type SnapshotData = SnapshotDir;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<C>,
        _option: RPCOption,
    ) -> Result<AppendResult<C>, RPCError<C>> {
        self.seen.lock().heartbeats += usize::from(self.for_heartbeats);
        Ok(Ok(rpc.last_log_id()))
    }

    async fn vote(&mut self, rpc: VoteRequest<C>, _option: RPCOption) -> Result<VoteResponse<C>, RPCError<C>> {
        self.seen.lock().first_vote_request.get_or_insert_with(Instant::now);
        Ok(VoteResponse::new(rpc.vote, None, true))
    }

    async fn full_snapshot(
        &mut self,
        vote: VoteOf<C>,
        _snapshot: SnapshotOf<C, SnapshotDir>,
        _cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<C>, StreamingError<C>> {
        Ok(SnapshotResponse::new(vote))
    }
}

struct Node {
    raft: openraft::Raft<C, StateMachine>,
    seen: Arc<Mutex<Seen>>,
    _dir: TempDir,
}

impl Node {
    /// Node 1 as a follower of node 2, with its timers turned off.
    async fn follower() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let disk = Arc::new(DiskGuard::new(dir.path(), 1, system_probe()));
        let log = LogStore::open(dir.path(), &Bounds::default(), Vault::default(), Arc::clone(&disk), true).unwrap();
        let state =
            StateMachine::open(dir.path(), Limits::default(), Vault::default(), disk, 1 << 20, false, FEATURE_LEVEL);
        let config = Config {
            heartbeat_interval: ELECTION_MIN_MS / 4,
            election_timeout_min: ELECTION_MIN_MS,
            // The lease, which outlasts the test.
            election_timeout_max: 3_600_000,
            enable_tick: false,
            enable_elect: false,
            ..Config::default()
        };
        let (config, peer) = (Arc::new(config.validate().unwrap()), Peer::default());
        let raft = openraft::Raft::new(1, config, peer.clone(), log, state.unwrap()).await.unwrap();
        let node = Self { raft, seen: peer.seen, _dir: dir };
        let nodes = BTreeMap::from([1_u64, 2].map(|id| (id, PeerNode::default())));
        let payload = EntryPayload::Membership(Membership::new(vec![BTreeSet::from([1, 2])], nodes).unwrap());
        node.append(1, vec![EntryOf::<C> { log_id: LogIdOf::<C>::new_term_index(1, 0), payload }]).await;
        node
    }

    async fn append(&self, term: u64, entries: Vec<EntryOf<C>>) {
        let vote = Vote::new_committed(term, 2);
        let request = AppendEntriesRequest { vote, prev_log_id: None, entries, leader_commit: None };
        self.raft.append_entries(request).await.unwrap().unwrap();
    }

    /// Woken only by the server metrics, as the loop in `store/ticks.rs` is.
    async fn becomes(&self, state: ServerState) {
        let mut server = self.raft.server_metrics();
        while server.borrow_watched().state != state {
            timeout(PATIENCE, server.changed()).await.unwrap().unwrap();
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transfer_to_nobody_ends_the_lease_that_prevents_a_campaign() {
    let node = Node::follower().await;
    node.raft.trigger().elect(true).await.unwrap();
    let release = TransferLeaderRequest::new(Vote::new_committed(1, 2), 0, None);
    node.raft.handle_transfer_leader(release).await.unwrap().unwrap();
    sleep(ALL_TIMERS).await;
    assert_eq!(node.seen.lock().first_vote_request, None);

    node.raft.trigger().elect(true).await.unwrap();
    node.becomes(ServerState::Leader).await;
    node.raft.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn naming_the_current_vote_overrides_the_lease_and_no_other_rule() {
    let node = Node::follower().await;
    let last = Some(LogIdOf::<C>::new_term_index(1, 0));
    let (earlier, current) = (Some(Vote::new_committed(0, 2)), Some(Vote::new_committed(1, 2)));
    for (term, candidate, last_log_id, leadership_transfer_from, granted) in [
        (2, 3, last, None, false),
        (2, 3, last, earlier, false),
        (2, 3, None, current, false),
        (1, 3, last, current, false),
        (2, 3, last, current, true),
        (2, 3, last, current, true),
        (2, 4, last, Some(Vote::new(2, 3)), false),
    ] {
        let request = VoteRequest::<C> { vote: Vote::new(term, candidate), last_log_id, leadership_transfer_from };
        assert_eq!(node.raft.vote(request.clone()).await.unwrap().vote_granted, granted, "{request}");
    }
    node.raft.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_needs_ticks_for_nothing_but_heartbeats() {
    let node = Node::follower().await;
    node.raft.trigger().elect(false).await.unwrap();
    node.becomes(ServerState::Leader).await;
    sleep(ALL_TIMERS).await;
    assert_eq!(node.seen.lock().heartbeats, 0);
    node.raft.trigger().heartbeat().await.unwrap();
    eventually("the triggered heartbeat", || (node.seen.lock().heartbeats > 0).then_some(())).await;

    // Triggered heartbeats renew the lease, without which a write is refused.
    let write = async {
        while node.raft.client_write(Batch::new(vec![put("a", "x")])).await.is_err() {
            node.raft.trigger().heartbeat().await.unwrap();
        }
    };
    timeout(PATIENCE, write).await.unwrap();

    tokio::join!(node.becomes(ServerState::Follower), node.append(9, Vec::new()));
    node.raft.shutdown().await.unwrap();
    assert!(node.raft.trigger().heartbeat().await.is_err(), "this ends the loop");
}
