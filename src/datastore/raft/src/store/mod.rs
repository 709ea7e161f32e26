//! The replicated store: composition of log, state, peers and Raft behind the
//! [`Store`] trait.

pub(crate) mod administer;
pub(crate) mod beginning;
pub(crate) mod bootstrap;
mod bootstrap_id;
mod company;
pub mod describe;
mod diagnosis;
mod divergence;
mod follow;
pub(crate) mod identity;
pub(crate) mod node_links;
mod pace;
pub(crate) mod placement;
mod placer;
pub(crate) mod propose;
pub mod quota;
pub(crate) mod reads;
pub mod register;
pub(crate) mod relayed;
mod schedule;
pub mod status;
mod steward;
mod ticks;
mod timer;
mod transfers;
pub(crate) mod witness;

use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

use barque_faults::Bug;
use barque_proto::v1::peers_server::PeersServer;
use barque_proto::v1::{GossipRequest, NodeAge};
use barque_raft_model::backup::{Header, Pieces};
use barque_raft_model::epoch::Epoch;
use barque_raft_model::options::{Member, Placement};
use barque_store::{Leadership, MasterId, Revision, Store, StoreError, Term, Txn, TxnOutcome, View, trace};
use futures::FutureExt;
use futures::future::{BoxFuture, join_all};
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ChangeMembershipError, ClientWriteError, RaftError};
use parking_lot::Mutex;
use rand::RngExt;
use serde::{Deserialize, Serialize};
use tokio::sync::{Notify, Semaphore, SetOnce, broadcast, mpsc, watch};
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use crate::disk::{DiskGuard, SpaceProbe, system_probe};
use crate::duplicate::guard::{self, Guard};
use crate::duplicate::{self, Duplicate};
use crate::election::timer::ElectionTimer;
use crate::error::{OpenError, chain};
use crate::fitness::contact::Contact;
use crate::fitness::cpu::Cpu;
use crate::fitness::survey::Survey;
use crate::fitness::verdict::Unfit;
use crate::log::{LogShared, LogStore};
use crate::metrics::{self, Changes, LeaderChange, METRICS};
use crate::old_peer::OldPeer;
use crate::options::{Bounds, Options, Timings, staggered};
use crate::peers::links::Links;
use crate::peers::network::Network;
use crate::peers::service::PeerService;
use crate::preflight::{self, Scan};
use crate::recovery::exchange;
use crate::recovery::rejoin::{self, Heard as HeardOfPeers, Superseded};
use crate::state::db::Loaded;
use crate::state::{StateMachine, StateShared};
use crate::store::administer::Order;
use crate::store::beginning::{Beginning, Stage, older_copy};
use crate::store::describe::{Description, Observed};
use crate::store::propose::Queue;
use crate::store::reads::Rounds;
use crate::store::status::{MemberStatus, Status};
use crate::store::witness::Heard;
use crate::types::{Raft, TypeConfig};
use crate::write_gaps::WriteGaps;

/// Gossip that waits for a slow listener.
const GOSSIP_CAPACITY: usize = 256;
/// For handing leadership over at a graceful stop.
const HAND_OVER_TIMEOUT: Duration = Duration::from_secs(2);
/// For the databases to be closed at the end.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(10);
/// For one gossip message.
const GOSSIP_TIMEOUT: Duration = Duration::from_secs(1);

/// Ages of nodes' last heartbeats, told by another master.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Gossip {
    /// Who tells.
    pub from: MasterId,
    /// Under which term.
    pub term: Term,
    /// Name of the node, and time since its last heartbeat.
    pub ages: Vec<(String, Duration)>,
}

/// Why the membership was not changed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum MembershipError {
    /// Ask the leader.
    #[error("this master is not the leader; {}", leader.map_or_else(|| "no leader is known".to_owned(), |id| format!("the leader is master {id}")))]
    NotLeader {
        /// Who leads, if known.
        leader: Option<MasterId>,
    },
    /// The change is not possible.
    #[error("the membership cannot be changed: {0}")]
    Refused(String),
    /// The change would cost the quorum; it may be forced.
    #[error("refused: {0}")]
    Unsafe(String),
    /// There is no such member.
    #[error("{0}")]
    NotFound(String),
    /// It took too long; it may take effect yet.
    #[error("deadline exceeded: the change may still take effect")]
    OutcomeUnknown,
    /// This master has stopped.
    #[error("this master has stopped: {0}")]
    Stopped(String),
    /// Nothing speaks against the change, but it cannot be made now; ask again.
    #[error("the membership cannot be changed for now: {0}")]
    Hindered(String),
}

impl From<RaftError<TypeConfig, ClientWriteError<TypeConfig>>> for MembershipError {
    fn from(error: RaftError<TypeConfig, ClientWriteError<TypeConfig>>) -> Self {
        match error {
            RaftError::APIError(ClientWriteError::ForwardToLeader(forward)) => {
                Self::NotLeader { leader: forward.leader_id.map(MasterId) }
            }
            RaftError::APIError(ClientWriteError::LogEntryDiscarded(_)) => Self::OutcomeUnknown,
            RaftError::APIError(ClientWriteError::ChangeMembershipError(
                ChangeMembershipError::UncommittedLeaderLog(_),
            )) => Self::Hindered("the leader has not committed an entry of its term yet".to_owned()),
            RaftError::APIError(other) => Self::Refused(chain(&other)),
            RaftError::Fatal(fatal) => Self::Stopped(chain(&fatal)),
        }
    }
}

/// What all parts share.
pub(crate) struct Core {
    pub id: MasterId,
    pub name: String,
    pub cluster_id: String,
    pub data_dir: PathBuf,
    pub epoch: Epoch,
    pub superseded: watch::Sender<Option<Superseded>>,
    pub raft: Raft,
    /// See [`follow::server_changes`].
    pub server_changes: watch::Receiver<()>,
    pub view: Arc<View>,
    pub links: Arc<Links>,
    pub state: Arc<StateShared>,
    pub log: Arc<LogShared>,
    pub disk: Arc<DiskGuard>,
    pub leadership: watch::Sender<Leadership>,
    /// Room for entries on their way. Whoever takes all of it keeps new ones
    /// back.
    pub entries: Arc<Semaphore>,
    pub local: Queue,
    pub forward: Queue,
    pub reads: Rounds,
    pub gossip: broadcast::Sender<Gossip>,
    pub bounds: Bounds,
    pub timings: Timings,
    pub schedule: schedule::Schedule,
    /// Notified by each heartbeat of a leader.
    pub heartbeat: Notify,
    pub stop: CancellationToken,
    pub diverged: AtomicBool,
    /// Set until a majority confirms the state here.
    pub differs_from_leader: AtomicBool,
    pub callers: bootstrap_id::Callers,
    pub guard: Guard,
    /// One more than the last entry after which a peer was seen to have the same
    /// state.
    pub next_compared: AtomicU64,
    /// What the configuration says of this master.
    pub own: Own,
    /// The highest feature level that it reads.
    pub reads_level: u32,
    pub placement: Placement,
    /// What the others told last.
    pub observed: Observed,
    pub relayed: relayed::Relayed,
    /// What this master reports about its links to the nodes.
    pub node_links: Mutex<node_links::NodeLinks>,
    /// Members without a vote that the cluster was founded with, until they
    /// are in the membership.
    pub planned: Mutex<Vec<Member>>,
    /// Changes of the membership take turns.
    pub turns: tokio::sync::Mutex<()>,
    /// How it stands with the data.
    pub beginning: Beginning,
    /// Members without data are let in one after another.
    pub welcoming: tokio::sync::Mutex<()>,
    /// How much of the log members are known to have acknowledged.
    pub acknowledged: Mutex<BTreeMap<MasterId, u64>>,
    /// When a leader was last heard of.
    pub heard: Heard,
    /// The same for the one that this master follows: a former one does not count.
    pub followed: Mutex<Option<Instant>>,
    /// When it was last in sync with a quorum.
    pub contact: Mutex<Contact>,
    pub cpu: Mutex<Cpu>,
    pub transfers: Mutex<transfers::Transfers>,
    /// Read it through [`Core::election_timer`].
    pub election: Mutex<ElectionTimer>,
    /// Cancelled when this master learns that it was removed.
    pub expelled: CancellationToken,
    /// Cancelled when this master learns that its data are not what they should
    /// be.
    pub condemned: CancellationToken,
    /// Cancelled when one of its loops has panicked.
    pub panicked: CancellationToken,
    /// Set when a peer turns out to be too old to serve beside.
    pub old_peer: SetOnce<OldPeer>,
    /// Cancelled when Raft has stopped.
    pub ended: CancellationToken,
    pub changes: Changes,
    /// How long writes stalled at those changes.
    pub write_gaps: Mutex<WriteGaps>,
}

/// What the configuration says of this master.
pub(crate) struct Own {
    pub name: String,
    pub zone: String,
    pub address: Option<String>,
    pub url: Option<String>,
    pub witness: bool,
}

impl Core {
    pub fn check_alive(&self) -> Result<(), StoreError> {
        if self.stop.is_cancelled() {
            return Err(StoreError::ShuttingDown);
        }
        if let Some(reason) = self.doubt() {
            return Err(StoreError::Damaged(reason));
        }
        match &self.raft.metrics().borrow_watched().running_state {
            Ok(()) => Ok(()),
            Err(openraft::errors::Fatal::Stopped) => Err(StoreError::ShuttingDown),
            Err(failure) => Err(StoreError::Damaged(failure.to_string())),
        }
    }

    /// The connected voters that could lead, those first whose logs are closest
    /// to ours.
    pub fn heirs(&self) -> Vec<MasterId> {
        let mut heirs = self.status().members;
        heirs.retain(|m| m.may_lead() && m.member.id != self.id);
        heirs.retain(|m| !self.observed.unfit(m.member.id).is_some_and(Unfit::is_of_disk));
        // Another verdict may date from before the last election, and a link may be back.
        let survey = self.recent_survey();
        heirs.sort_by_cached_key(|m| {
            let (id, lag) = (m.member.id, m.lag.unwrap_or(u64::MAX));
            (!survey.is_linked_with_majority(id), self.observed.unfit(id).is_some(), lag)
        });
        heirs.into_iter().map(|m| m.member.id).collect()
    }
}

/// A replica of the store. Cheap to clone; ends with [`RaftStore::shutdown`].
#[derive(Clone)]
pub struct RaftStore {
    core: Arc<Core>,
    _tasks: Arc<Tasks>,
}

/// Ends the loops with the last handle.
struct Tasks {
    stop: CancellationToken,
    links: Arc<Links>,
    state: Arc<StateShared>,
    handles: Mutex<Vec<tokio::task::JoinHandle<()>>>,
}

impl Drop for Tasks {
    fn drop(&mut self) {
        self.stop.cancel();
        self.state.stop();
        self.links.stop();
        for handle in self.handles.lock().drain(..) {
            handle.abort();
        }
    }
}

impl RaftStore {
    /// Opens the replica in the data directory, or makes a new one there, and
    /// starts Raft. Serve [`RaftStore::peer_service`] right afterwards.
    ///
    /// # Errors
    /// When the options or the data on disk are not in order. Data that are
    /// damaged are never repaired by guessing.
    pub async fn open(options: Options) -> Result<Self, OpenError> {
        Self::open_with(options, system_probe()).await
    }

    /// As [`RaftStore::open`], with a source of free disk space.
    ///
    /// # Errors
    /// As [`RaftStore::open`].
    pub async fn open_with(options: Options, space: SpaceProbe) -> Result<Self, OpenError> {
        Self::opening(options, space).await
    }

    /// An `async fn` is compiled by each crate that awaits it, and this one holds all of openraft.
    /// Behind a box it is compiled once, here, where it is optimized also in a debug build.
    #[inline(never)]
    fn opening(options: Options, space: SpaceProbe) -> BoxFuture<'static, Result<Self, OpenError>> {
        Box::pin(Self::open_and_start(options, space))
    }

    async fn open_and_start(options: Options, space: SpaceProbe) -> Result<Self, OpenError> {
        let config = options.raft_config()?;
        let heard = rejoin::hear(&options, rejoin::CONSULTATION).await;
        if let Some(original) = heard.original.clone() {
            return Err(OpenError::Duplicate(duplicate::step_down(&options, original).await));
        }
        if let Some(old) = heard.old.clone() {
            return Err(old.into());
        }
        let mut opening = options.clone();
        opening.bounds.write_buffer_bytes = staggered(options.bounds.write_buffer_bytes as u64, options.id) as usize;
        let own = Own {
            name: options.name.clone(),
            zone: options.zone.clone(),
            address: options.address.clone(),
            url: options.url.clone(),
            witness: options.witness,
        };
        let opened = tokio::task::spawn_blocking(move || {
            let (disk, log, epoch, beginning, state_scan) = open_log(&opening, space, &heard)?;
            let state = StateMachine::open_scanned(
                &opening.data_dir,
                opening.limits.clone(),
                opening.vault.clone(),
                Arc::clone(&disk),
                opening.bounds.write_buffer_bytes,
                opening.witness,
                opening.reads,
                state_scan,
            )?;
            let applied = state.shared().summary().applied;
            log.shared().know_committed(applied);
            let next = log.shared().next_index().max(applied.map_or(0, |last| last.index + 1));
            refuse_older_copy(&opening, next, heard.acknowledged(epoch))?;
            identity::settle(&opening)?;
            Ok::<_, OpenError>((disk, log, state, epoch, beginning))
        });
        let opened = opened.await.map_err(|error| OpenError::Raft(error.to_string()))?;
        let (disk, log, state, epoch, beginning) = opened?;
        let (view, shared_state, shared_log) = (state.view(), state.shared(), log.shared());
        let (link_events, events) = mpsc::unbounded_channel();
        let links = Arc::new(Links::new(options.clone(), link_events));
        let network = Network::new(Arc::clone(&links), Arc::clone(shared_state.retention()), options.witness);
        let raft = Raft::new(options.id.0, Arc::new(config), network, log, state)
            .await
            .map_err(|error| OpenError::Raft(chain(&error)))?;

        let (local, local_queue) = Queue::new(options.bounds.waiting_txns);
        let (forward, forward_queue) = Queue::new(options.bounds.waiting_txns);
        let (reads, readers) = Rounds::new();
        let stop = CancellationToken::new();
        let core = Arc::new(Core {
            id: options.id,
            name: options.name,
            cluster_id: options.cluster_id,
            data_dir: options.data_dir,
            epoch,
            superseded: watch::Sender::new(None),
            server_changes: follow::server_changes(&raft),
            raft,
            view,
            links: Arc::clone(&links),
            state: Arc::clone(&shared_state),
            election: Mutex::new(ElectionTimer::new(Instant::now(), shared_log.vote())),
            log: shared_log,
            disk,
            leadership: watch::Sender::default(),
            entries: Arc::new(Semaphore::new(options.bounds.entries_in_flight)),
            local,
            forward,
            reads,
            gossip: broadcast::Sender::new(GOSSIP_CAPACITY),
            bounds: options.bounds,
            timings: options.timings,
            schedule: schedule::Schedule::new(),
            heartbeat: Notify::new(),
            stop: stop.clone(),
            diverged: AtomicBool::new(false),
            differs_from_leader: AtomicBool::new(false),
            callers: bootstrap_id::Callers::default(),
            guard: Guard::default(),
            next_compared: AtomicU64::new(0),
            own,
            reads_level: options.reads,
            placement: options.placement,
            observed: Observed::default(),
            relayed: relayed::Relayed::default(),
            node_links: Mutex::default(),
            planned: Mutex::default(),
            turns: tokio::sync::Mutex::default(),
            beginning,
            welcoming: tokio::sync::Mutex::default(),
            acknowledged: Mutex::default(),
            heard: Heard::default(),
            followed: Mutex::default(),
            contact: Mutex::default(),
            cpu: Mutex::default(),
            transfers: Mutex::default(),
            expelled: CancellationToken::new(),
            condemned: CancellationToken::new(),
            panicked: CancellationToken::new(),
            old_peer: SetOnce::new(),
            ended: CancellationToken::new(),
            changes: Changes::default(),
            write_gaps: Mutex::default(),
        });
        let tasks: Vec<BoxFuture<'static, ()>> = vec![
            propose::run_local(Arc::clone(&core), local_queue).boxed(),
            propose::run_forward(Arc::clone(&core), forward_queue).boxed(),
            reads::run(Arc::clone(&core), readers).boxed(),
            follow::follow_leadership(Arc::clone(&core)).boxed(),
            follow::follow_links(Arc::clone(&core), events).boxed(),
            follow::watch_disk(Arc::clone(&core)).boxed(),
            follow::leave_bad_disk(Arc::clone(&core)).boxed(),
            divergence::run(Arc::clone(&core)).boxed(),
            bootstrap_id::learn(Arc::clone(&core)).boxed(),
            diagnosis::log(Arc::clone(&core)).boxed(),
            describe::observe(Arc::clone(&core)).boxed(),
            ticks::run(Arc::clone(&core)).boxed(),
            steward::run(Arc::clone(&core)).boxed(),
            guard::run(Arc::clone(&core)).boxed(),
        ];
        let handles = tasks.into_iter().map(|task| tokio::spawn(supervise(task, core.panicked.clone()))).collect();
        let tasks = Tasks { stop, links, state: shared_state, handles: Mutex::new(handles) };
        let (id, revision) = (core.id, core.view.revision());
        info!(%id, cluster = core.cluster_id, %epoch, %revision, "replica opened");
        Ok(Self { core, _tasks: Arc::new(tasks) })
    }

    /// The service that peers call, to be mounted on the cluster port with
    /// mTLS; see [`crate::incoming`].
    #[must_use]
    pub fn peer_service(&self) -> PeersServer<PeerService> {
        PeerService::server(Arc::clone(&self.core))
    }

    /// This master.
    #[must_use]
    pub fn id(&self) -> MasterId {
        self.core.id
    }

    /// The cluster.
    #[must_use]
    pub fn cluster_id(&self) -> &str {
        &self.core.cluster_id
    }

    /// Forms a new group of those members that are to vote; its leader then
    /// adds the others. May be called on every one of its first members, with
    /// the same list; founds nothing on one that belongs to a group. Does not
    /// wait for the others: the group is there when all voters are.
    ///
    /// # Errors
    /// When the list does not contain this master, or Raft has stopped.
    pub async fn initialize(&self, members: &[Member]) -> Result<(), MembershipError> {
        if self.core.epoch > Epoch::default() {
            // There is a group already, which this master belongs to or joins.
            return Ok(());
        }
        let (voters, others): (Vec<_>, Vec<_>) = members.iter().cloned().partition(|member| member.role.votes());
        // One without a vote waits until the leader adds it.
        let waits = others.iter().any(|member| member.id == self.core.id);
        *self.core.planned.lock() = others;
        if waits {
            return Ok(());
        }
        let is_new = self.core.log.last().is_none();
        if is_new && voters.iter().all(|member| member.id != self.core.id) {
            return Err(MembershipError::Refused(format!("master {} is not among the members", self.core.id)));
        }
        let founding = Arc::clone(&self.core).found(voters);
        if members.len() == 1 || !is_new {
            return founding.await;
        }
        tokio::spawn(async move {
            if let Err(error) = founding.await {
                warn!(%error, "this master did not bootstrap the Raft group");
            }
        });
        Ok(())
    }

    /// How it stands with the data of this master.
    #[must_use]
    pub fn stage(&self) -> Stage {
        self.core.beginning.stage()
    }

    /// Whether this master belongs to a group.
    pub async fn is_initialized(&self) -> bool {
        self.core.raft.is_initialized().await.unwrap_or(false)
    }

    /// Takes an id for a new member that nobody has or had.
    ///
    /// # Errors
    /// As those of a write.
    pub async fn take_id(&self, name: &str, wait: Duration) -> Result<MasterId, StoreError> {
        self.core.take_id(name, wait).await
    }

    /// Adds a member, through the leader wherever it is. It gets its vote by
    /// itself once it has caught up, if its role has one.
    ///
    /// # Errors
    /// When there is no leader, or it refuses.
    pub async fn admit(&self, member: &Member, wait: Duration) -> Result<(), MembershipError> {
        self.core.administer(Order::Add(member.clone()), wait).await
    }

    /// Gives a member its vote, through the leader; one that shall be a
    /// learner becomes a voter.
    ///
    /// # Errors
    /// When there is no leader, or it refuses: the member must be fit,
    /// be linked both ways, and have nearly caught up.
    pub async fn promote(&self, id: MasterId, wait: Duration) -> Result<(), MembershipError> {
        self.core.administer(Order::Promote { id }, wait).await
    }

    /// Removes a member for good, through the leader. If it leads itself, it
    /// hands over first.
    ///
    /// # Errors
    /// When there is no leader, or it refuses: [`MembershipError::Unsafe`]
    /// tells what may be forced.
    pub async fn remove(&self, id: MasterId, force: bool, wait: Duration) -> Result<(), MembershipError> {
        self.core.administer(Order::Remove { id, force }, wait).await
    }

    /// Has the leader, wherever it is, hand over: to a given voter, or to the
    /// one whose log is closest to its own.
    ///
    /// # Errors
    /// When there is no leader, or it refuses.
    pub async fn hand_over(&self, to: Option<MasterId>, wait: Duration) -> Result<(), MembershipError> {
        self.core.administer(Order::Transfer { to }, wait).await
    }

    /// What all members tell about themselves now; `None` of those that do
    /// not answer.
    pub async fn describe_all(&self) -> BTreeMap<MasterId, Option<Description>> {
        self.core.describe_all().await
    }

    /// What members told about themselves within the last seconds, and what this
    /// master tells: nobody is asked for it.
    #[must_use]
    pub fn descriptions(&self) -> BTreeMap<MasterId, Description> {
        let mut told = self.core.observed.fresh();
        told.insert(self.core.id, self.core.describe());
        told
    }

    /// Why this master is unfit; `None` if it is fit.
    #[must_use]
    pub fn unfit(&self) -> Option<Unfit> {
        self.core.unfit()
    }

    /// Sets the CPU limit of this process. Under a low one, it waits longer for a silent leader.
    pub fn set_cpu_limit(&self, millicores: Option<u64>) {
        self.core.cpu.lock().limit_millicores = millicores;
    }

    /// Asks all members for their fitness and their links.
    pub async fn survey(&self) -> Survey {
        self.core.survey().await
    }

    /// The same, and a voter is fit only if it soon syncs all that is committed. After a
    /// write, this finds a disk that has only just begun to hang.
    pub async fn synced_survey(&self) -> Survey {
        self.core.synced_survey().await
    }

    /// What members reported within the last seconds: nobody is asked.
    #[must_use]
    pub fn recent_survey(&self) -> Survey {
        self.core.recent_survey()
    }

    /// The members, of which only those count as connected that clients should be sent to.
    #[must_use]
    pub fn serving_members(&self) -> Vec<MemberStatus> {
        self.core.serving_members()
    }

    /// The copies of members that tried to start within the last minute.
    #[must_use]
    pub fn duplicates(&self) -> Vec<Duplicate> {
        self.core.guard.duplicates()
    }

    /// Makes a snapshot now, or when the last one has been sent to a peer; it is
    /// there when [`Status::snapshot_index`] says so.
    pub async fn trigger_snapshot(&self) {
        // A stopped Raft makes no snapshots, which is all there is to say.
        let _ = self.core.raft.trigger().snapshot().await;
    }

    /// A picture of this master and the group.
    #[must_use]
    pub fn status(&self) -> Status {
        self.core.status()
    }

    /// The members, by id. Unlike [`RaftStore::status`] it costs little, and never
    /// waits for the state.
    #[must_use]
    pub fn members(&self) -> Vec<Member> {
        let metrics = self.core.raft.server_metrics();
        let server = metrics.borrow_watched();
        server.membership_config.nodes().map(|(id, node)| node.member(*id)).collect()
    }

    /// The changes of leadership that this master saw since it started, the
    /// oldest first; a bounded number of them.
    #[must_use]
    pub fn leader_changes(&self) -> Vec<LeaderChange> {
        self.core.changes.list()
    }

    /// How long writes through this master stalled at changes of leadership, failure
    /// detection included, by the new leader's term.
    #[must_use]
    pub fn write_gaps(&self) -> BTreeMap<barque_store::Term, Duration> {
        self.core.write_gaps.lock().by_term()
    }

    /// Shows the metrics of this replica.
    pub fn register_metrics(&self, registry: &mut prometheus_client::registry::Registry) {
        metrics::register(&self.core, registry);
    }

    /// Tells all other masters how long ago nodes were heard of.
    pub async fn gossip(&self, term: Term, ages: &[(String, Duration)]) {
        let ages: Vec<NodeAge> = ages
            .iter()
            .map(|(node, age)| NodeAge {
                node: node.clone(),
                age_ms: u64::try_from(age.as_millis()).unwrap_or(u64::MAX),
            })
            .collect();
        let request = GossipRequest { term: term.0, ages };
        let clients = self.core.links.all().into_iter().filter_map(|(_, link)| link.client());
        let sends = clients.map(|mut client| {
            let request = request.clone();
            async move {
                // The next message makes up for a lost one.
                let _ = timeout(GOSSIP_TIMEOUT, client.gossip(request)).await;
            }
        });
        join_all(sends).await;
    }

    /// What other masters tell through [`RaftStore::gossip`].
    #[must_use]
    pub fn gossip_receiver(&self) -> broadcast::Receiver<Gossip> {
        self.core.gossip.subscribe()
    }

    /// A backup of everything that was acknowledged anywhere before the call.
    /// Writes go on meanwhile; the pieces are made as they are asked for.
    ///
    /// # Errors
    /// As [`Store::read_barrier`].
    pub async fn backup(&self, taken_at: String, version: &str, wait: Duration) -> Result<Pieces, StoreError> {
        self.core.read_barrier(wait).await?;
        let snapshot = self.core.view.snapshot();
        let remembered = self.core.view.remembered(snapshot.revision());
        let header = Header {
            id: format!("{:032x}", rand::rng().random::<u128>()),
            cluster_id: self.core.cluster_id.clone(),
            master: self.core.name.clone(),
            revision: snapshot.revision().0,
            term: self.core.leadership.borrow().term.0,
            taken_at,
            version: version.to_owned(),
            encrypted: false,
            members: self.status().members.into_iter().map(|status| status.member).collect(),
        };
        Ok(Pieces::new(&snapshot, remembered, header, self.core.log.vault().clone()))
    }

    /// The epoch that this replica belongs to.
    #[must_use]
    pub fn epoch(&self) -> Epoch {
        self.core.epoch
    }

    /// Whether there is a group of a later epoch; see
    /// [`RaftStore::superseded`].
    #[must_use]
    pub fn is_superseded(&self) -> Option<Superseded> {
        *self.core.superseded.borrow()
    }

    /// Completes when there is a group of a later epoch. This replica has
    /// stopped then; opened again, it joins that group.
    pub async fn superseded(&self) -> Superseded {
        let mut heard = self.core.superseded.subscribe();
        loop {
            if let Some(superseded) = *heard.borrow_and_update() {
                return superseded;
            }
            if heard.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }

    /// Completes when Raft has stopped, with the reason; `None` after a
    /// deliberate stop. Also when this master was removed from its cluster, or a peer is too old.
    pub async fn stopped(&self) -> Option<String> {
        tokio::select! {
            () = self.core.expelled.cancelled() => Some(format!("this master {}", register::REMOVED)),
            () = self.core.condemned.cancelled() => Some("its data cannot be used any more".to_owned()),
            () = self.core.panicked.cancelled() => Some("a task of the replica panicked".to_owned()),
            old = self.core.old_peer.wait() => Some(old.to_string()),
            reason = self.core.guard.stepped_down() => Some(reason),
            reason = self.raft_stopped() => reason,
        }
    }

    /// Whether this master was removed from its cluster, as others say.
    #[must_use]
    pub fn is_expelled(&self) -> bool {
        self.core.expelled.is_cancelled()
    }

    async fn raft_stopped(&self) -> Option<String> {
        self.core.ended.cancelled().await;
        match &self.core.raft.metrics().borrow_watched().running_state {
            Err(openraft::errors::Fatal::Stopped) => self.core.state.failure(),
            Err(other) => Some(chain(other)),
            // Every other end is in the metrics.
            Ok(()) => Some("the Raft core panicked".to_owned()),
        }
    }

    /// Stops gracefully: leadership is handed over first, the databases are
    /// flushed and closed.
    pub async fn shutdown(&self) {
        let leads = self.core.leadership.borrow().leader == Some(self.core.id);
        let heirs = self.core.heirs();
        if leads && !heirs.is_empty() {
            match self.core.hand_to_one_of(heirs, self.core.timeouts().durable(HAND_OVER_TIMEOUT)).await {
                Ok(heir) => info!(transferee = %heir, "transferred leadership"),
                Err(error) => warn!(%error, "leadership transfer failed"),
            }
        }
        self.halt().await;
    }

    /// Stops without handing anything over.
    pub async fn halt(&self) {
        self.core.stop.cancel();
        self.core.state.stop();
        self.core.links.stop();
        if let Err(error) = self.core.raft.shutdown().await {
            warn!(%error, "raft did not stop cleanly");
        }
        self.core.leadership.send_modify(|leadership| {
            leadership.leader = None;
            leadership.established = false;
        });
        let closed = async {
            self.core.state.closed().await;
            self.core.log.closed().await;
        };
        if timeout(CLOSE_TIMEOUT, closed).await.is_err() {
            warn!("timed out closing the databases");
        }
    }
}

/// Reports the panic of a loop, so that the master stops instead of going on without it.
async fn supervise(task: BoxFuture<'static, ()>, panicked: CancellationToken) {
    if AssertUnwindSafe(task).catch_unwind().await.is_err() {
        panicked.cancel();
    }
}

/// Opens the log, or a new one when what is there belongs to an older epoch
/// than one that was heard of. Also returns the scan of the state that goes with it.
fn open_log(
    options: &Options,
    space: SpaceProbe,
    heard: &HeardOfPeers,
) -> Result<(Arc<DiskGuard>, LogStore, Epoch, Beginning, Option<Scan<Loaded>>), OpenError> {
    let dir = &options.data_dir;
    exchange::finish(dir)?;
    rejoin::refuse_noted_damage(dir)?;
    let is_new = identity::claim(options)?;
    let mut scans = preflight::run(options)?;
    let disk = Arc::new(DiskGuard::new(dir, options.bounds.disk_reserve_bytes, space));
    let open = |is_new, scan| {
        LogStore::open_scanned(dir, &options.bounds, options.vault.clone(), Arc::clone(&disk), is_new, scan)
    };
    let log = open(is_new, scans.log.take())?;
    let own = log.shared().epoch();
    let next = log.shared().next_index();
    let is_empty = next == 0;
    let note = rejoin::noted(dir)?;
    let is_anew = note.is_some();
    let complete_at = note.filter(|note| note.epoch == own).map_or(0, |note| note.complete_at);
    let noted = note.map(|note| note.epoch);
    let is_behind = next < heard.acknowledged(own);
    let later = noted.max(heard.later.map(|later| later.epoch)).filter(|later| *later > own);
    let log = match later {
        None => {
            if is_anew && !is_empty && !is_behind && next >= complete_at {
                rejoin::forget(dir)?;
            }
            log
        }
        Some(later) if is_empty => {
            rejoin::note(dir, later)?;
            log
        }
        Some(later) => {
            drop(log);
            rejoin::set_aside(dir, later)?;
            scans.state = None;
            open(true, None)?
        }
    };
    let next = log.shared().next_index();
    Ok((disk, log, later.unwrap_or(own), Beginning::new(next, is_anew, complete_at), scans.state))
}

/// Data that end before what this master has acknowledged are an older copy,
/// unless it is being built anew.
fn refuse_older_copy(options: &Options, next: u64, acknowledged: u64) -> Result<(), OpenError> {
    let is_behind = next > 0 && next < acknowledged;
    if !is_behind || rejoin::noted(&options.data_dir)?.is_some() || barque_faults::bug(Bug::OldCopy) {
        return Ok(());
    }
    Err(OpenError::damaged(&options.data_dir, older_copy(next, acknowledged)))
}

impl Store for RaftStore {
    fn propose(&self, txn: Txn, timeout: Duration) -> BoxFuture<'_, Result<TxnOutcome, StoreError>> {
        async move {
            let began = Instant::now();
            let mut span = trace::begin_below("propose");
            let context = span.as_ref().and_then(trace::Span::context);
            let result = trace::within(context, self.core.propose(txn, timeout)).await;
            // Who leads in the end tells which way it went.
            let forwarded = self.core.leadership.borrow().leader != Some(self.core.id);
            if let Some(span) = &mut span {
                span.set("barque.way", if forwarded { "forwarded" } else { "local" });
            }
            match &result {
                Ok(_) => METRICS.wrote(forwarded, began.elapsed()),
                Err(error) => {
                    METRICS.failed(error);
                    if let Some(span) = &mut span {
                        span.fail(error.to_string());
                    }
                }
            }
            result
        }
        .boxed()
    }

    fn read_barrier(&self, timeout: Duration) -> BoxFuture<'_, Result<Revision, StoreError>> {
        async move {
            let began = Instant::now();
            let span = trace::begin_below("confirm read");
            let context = span.as_ref().and_then(trace::Span::context);
            let result = trace::within(context, self.core.read_barrier(timeout)).await;
            if result.is_ok() {
                METRICS.read(began.elapsed());
            }
            result
        }
        .boxed()
    }

    fn serves_stale_reads(&self) -> bool {
        self.core.view.revision() > Revision::default() && self.core.doubt().is_none()
    }

    fn diagnosis(&self) -> Option<String> {
        self.core.diagnosis()
    }

    fn view(&self) -> &Arc<View> {
        &self.core.view
    }

    fn leadership(&self) -> watch::Receiver<Leadership> {
        self.core.leadership.subscribe()
    }
}
