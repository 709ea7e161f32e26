//! A group of masters in one process. Each master has a runtime of its own,
//! so that it can be killed as a whole; each directed pair of masters has a
//! proxy of its own, so that the network between them can be cut.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use barque_model::Object;
use barque_raft::disk::{Space, SpaceProbe};
use barque_raft::{Bounds, Options, RaftStore, Role, Timings, incoming};
use barque_raft_model::FEATURE_LEVEL;
use barque_raft_model::options::Member;
use barque_store::{Draft, Key, MasterId, Op, Precondition, RequestId, Revision, Store, StoreError, Txn, TxnOutcome};
use parking_lot::Mutex;
use serde_json::json;
use tempfile::TempDir;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Runtime;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

use crate::authority::Authority;

/// Everything that is waited for must come true within this time.
pub const PATIENCE: Duration = Duration::from_secs(30);

static NEXT_REQUEST: AtomicU64 = AtomicU64::new(1);

pub fn request_id() -> RequestId {
    RequestId(u128::from(NEXT_REQUEST.fetch_add(1, Ordering::Relaxed)))
}

pub fn key(name: &str) -> Key {
    Key::new("configmaps", "default", name)
}

pub fn put(name: &str, value: &str) -> Txn {
    let object = json!({"kind": "ConfigMap", "metadata": {"name": name, "uid": name}, "data": {"value": value}});
    let draft = Draft::encode(&Object::from_value(object).unwrap());
    Txn { request_id: request_id(), actor_term: None, preconditions: vec![], ops: vec![Op::Put(key(name), draft)] }
}

pub fn create(name: &str, value: &str) -> Txn {
    Txn { preconditions: vec![Precondition::Absent(key(name))], ..put(name, value) }
}

pub fn delete(name: &str) -> Txn {
    Txn { request_id: request_id(), actor_term: None, preconditions: vec![], ops: vec![Op::Delete(key(name))] }
}

pub fn revision_of(outcome: TxnOutcome) -> Revision {
    match outcome {
        TxnOutcome::Committed { revision, .. } => revision,
        other => panic!("not committed: {other:?}"),
    }
}

pub fn value_of(store: &RaftStore, name: &str) -> Option<String> {
    let snapshot = store.view().snapshot();
    let record = snapshot.get(&key(name))?;
    Some(record.object().get(&["data", "value"])?.as_str()?.to_owned())
}

/// Waits for a condition.
pub async fn eventually<T>(what: &str, mut condition: impl FnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + PATIENCE;
    loop {
        if let Some(value) = condition() {
            return value;
        }
        assert!(Instant::now() < deadline, "never happened: {what}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// For tests that tell why there was an election: followers stand for one after
/// 2.5 to 3 seconds without a leader, so none comes of a machine that is busy
/// for a moment; nor does a leader hand over because its disk is.
pub fn patient(options: &mut Options) {
    options.timings.election_min = Duration::from_secs(1);
    options.timings.election_max = Duration::from_millis(1500);
    options.timings.slow_disk = PATIENCE;
    options.placement.slow_disk = PATIENCE;
    options.placement.slow_peers = PATIENCE;
}

/// Disk space that a test decides about, and how long the log's writes take.
#[derive(Clone)]
pub struct FakeDisk {
    free: Arc<AtomicU64>,
    looks: Arc<AtomicU64>,
    delay: Arc<Mutex<Duration>>,
}

impl FakeDisk {
    pub fn new() -> Self {
        Self { free: Arc::new(AtomicU64::new(1 << 40)), looks: Arc::default(), delay: Arc::default() }
    }

    pub fn set_free(&self, bytes: u64) {
        self.free.store(bytes, Ordering::Relaxed);
    }

    /// Lets writes of entries take so long from now on, unless one has ended just
    /// before: whoever writes the log asks for room first, and not all the time.
    pub fn slow_down(&self, delay: Duration) {
        *self.delay.lock() = delay;
    }

    /// How often its master has looked at it.
    pub fn looks(&self) -> u64 {
        self.looks.load(Ordering::Relaxed)
    }

    fn probe(&self) -> SpaceProbe {
        let Self { free, looks, delay } = self.clone();
        Arc::new(move |_| {
            looks.fetch_add(1, Ordering::Relaxed);
            if std::thread::current().name() == Some("log-flusher") {
                let delay = *delay.lock();
                #[allow(clippy::disallowed_methods, reason = "this is the slow disk")]
                std::thread::sleep(delay);
            }
            Ok(Space { free: free.load(Ordering::Relaxed), total: 1 << 40 })
        })
    }
}

/// Passes on what comes, each part after a while. A part of more than `max_bytes` stalls it for good.
async fn pass_slowly<R, W>(mut from: R, mut to: W, delay: Duration, max_bytes: &AtomicUsize) -> io::Result<()>
where
    R: AsyncRead + Unpin,
    W: AsyncWrite + Unpin,
{
    let (sender, mut on_the_way) = mpsc::unbounded_channel();
    let taking = async move {
        loop {
            let mut part = vec![0; 1 << 16];
            let length = from.read(&mut part).await?;
            part.truncate(length);
            if length > max_bytes.load(Ordering::Relaxed) {
                std::future::pending::<()>().await;
            }
            if length == 0 || sender.send((Instant::now() + delay, part)).is_err() {
                return Ok(());
            }
        }
    };
    let giving = async move {
        while let Some((due, part)) = on_the_way.recv().await {
            tokio::time::sleep_until(due).await;
            to.write_all(&part).await?;
        }
        to.shutdown().await
    };
    tokio::try_join!(taking, giving).map(drop)
}

/// One direction between two masters.
struct Proxy {
    address: SocketAddr,
    open: watch::Sender<bool>,
    /// A change ends the connections, which can miss a brief cut.
    delay: watch::Sender<Duration>,
    /// Of connections with a delay.
    max_bytes: Arc<AtomicUsize>,
}

impl Proxy {
    async fn start(target: watch::Receiver<SocketAddr>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let open = watch::Sender::new(true);
        let states = open.subscribe();
        let delay = watch::Sender::new(Duration::ZERO);
        let delays = delay.subscribe();
        let max_bytes = Arc::new(AtomicUsize::new(usize::MAX));
        let limit = Arc::clone(&max_bytes);
        tokio::spawn(async move {
            while let Ok((mut inbound, _)) = listener.accept().await {
                let mut state = states.clone();
                if !*state.borrow_and_update() {
                    continue;
                }
                let mut delays = delays.clone();
                let (target, delay, limit) = (*target.borrow(), *delays.borrow_and_update(), Arc::clone(&limit));
                tokio::spawn(async move {
                    // An immediate reset is how a refused connection looks
                    // through a proxy.
                    let Ok(mut outbound) = TcpStream::connect(target).await else {
                        let _ = inbound.set_zero_linger();
                        return;
                    };
                    let _ = (inbound.set_nodelay(true), outbound.set_nodelay(true));
                    let passing = async {
                        if delay.is_zero() {
                            return tokio::io::copy_bidirectional(&mut inbound, &mut outbound).await.map(drop);
                        }
                        let ((heard, answer), (reply, question)) = (inbound.split(), outbound.split());
                        tokio::try_join!(
                            pass_slowly(heard, question, delay, &limit),
                            pass_slowly(reply, answer, delay, &limit)
                        )
                        .map(drop)
                    };
                    // In this order: nothing gets through that was sent after the cut.
                    tokio::select! {
                        biased;
                        _ = state.wait_for(|open| !open) => {}
                        _ = delays.wait_for(|current| *current != delay) => {}
                        _ = passing => {}
                    }
                });
            }
        });
        Self { address, open, delay, max_bytes }
    }
}

struct Running {
    /// They end first.
    threads: Threads,
    store: RaftStore,
}

/// The runtime of a master.
pub struct Threads(Option<Runtime>);

impl Drop for Threads {
    fn drop(&mut self) {
        // The databases' threads must be gone before the process ends; and a
        // runtime must not be waited for from within another.
        if let Some(runtime) = self.0.take() {
            let waiting = std::thread::spawn(move || runtime.shutdown_timeout(Duration::from_secs(10)));
            let _ = waiting.join();
        }
    }
}

pub struct Master {
    pub disk: FakeDisk,
    address: watch::Sender<SocketAddr>,
    dir: PathBuf,
    running: Option<Running>,
}

pub struct Group {
    pub masters: BTreeMap<u64, Master>,
    authority: Authority,
    proxies: BTreeMap<(u64, u64), Proxy>,
    tune: fn(&mut Options),
    _root: TempDir,
}

/// A rare failure may not come again, so its output has the state of every running master.
impl Drop for Group {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for store in self.running().into_iter().map(|id| self.store(id)) {
                eprintln!("master {}: {:?}, {:?}, {:?}", store.id(), store.stage(), store.diagnosis(), store.status());
            }
        }
    }
}

impl Group {
    pub async fn start(size: u64) -> Self {
        Self::start_with(size, |_| {}).await
    }

    pub async fn start_with(size: u64, tune: fn(&mut Options)) -> Self {
        let mut group = Self::prepare(size, tune).await;
        for id in 1..=size {
            group.run(id).await;
        }
        let members: Vec<Member> = (1..=size).map(|id| group.member(id)).collect();
        for id in 1..=size {
            group.store(id).initialize(&members).await.unwrap();
        }
        group.settled(size as usize).await;
        group
    }

    /// Three masters whose election timeouts outlast the test: only a leadership transfer begins a term, however
    /// busy the machine is.
    pub async fn start_without_elections() -> Self {
        Self::start_restarted(|options| {
            patient(options);
            options.timings.election_min = PATIENCE;
            options.timings.election_max = Duration::from_hours(1);
        })
        .await
    }

    /// Three masters that get their options in a rolling restart, for timeouts too long to elect the first leader.
    pub async fn start_restarted(tune: fn(&mut Options)) -> Self {
        let mut group = Self::start_with(3, patient).await;
        group.tune(tune);
        for id in 1..=3 {
            if group.leader().await == id {
                group.hand_over(None).await;
            }
            group.kill(id).await;
            group.run(id).await;
        }
        group
    }

    pub async fn prepare(size: u64, tune: fn(&mut Options)) -> Self {
        let _ = tracing_subscriber::fmt()
            .with_env_filter(std::env::var("TEST_LOG").unwrap_or_else(|_| "off".to_owned()))
            .with_test_writer()
            .try_init();
        let root = tempfile::tempdir().unwrap();
        let mut masters = BTreeMap::new();
        for id in 1..=size {
            let address = watch::Sender::new(SocketAddr::from(([127, 0, 0, 1], 1)));
            let dir = root.path().join(format!("m{id}"));
            let master = Master { disk: FakeDisk::new(), address, dir, running: None };
            masters.insert(id, master);
        }
        let mut proxies = BTreeMap::new();
        for from in 1..=size {
            for to in (1..=size).filter(|to| *to != from) {
                proxies.insert((from, to), Proxy::start(masters[&to].address.subscribe()).await);
            }
        }
        Self { masters, authority: Authority::new(), proxies, tune, _root: root }
    }

    /// What is special about masters that start from now on.
    pub fn tune(&mut self, tune: fn(&mut Options)) {
        self.tune = tune;
    }

    pub fn authority(&self) -> &Authority {
        &self.authority
    }

    pub fn member(&self, id: u64) -> Member {
        let address = self.masters[&id].address.borrow().to_string();
        Member { id: MasterId(id), name: format!("master-{id}"), address, ..Member::default() }
    }

    pub fn dir(&self, id: u64) -> &Path {
        &self.masters[&id].dir
    }

    pub fn options(&self, id: u64) -> Options {
        let tls = self.authority.master(id);
        let mut options = Options::new(MasterId(id), format!("master-{id}"), "test", self.dir(id), tls);
        options.peers = self
            .proxies
            .iter()
            .filter(|((from, _), _)| *from == id)
            .map(|((_, to), proxy)| Member { address: proxy.address.to_string(), ..self.member(*to) })
            .collect();
        // The machine that runs the tests may be busy.
        options.timings = Timings {
            election_min: Duration::from_millis(300),
            election_max: Duration::from_millis(600),
            ..Timings::default()
        };
        options.bounds = Bounds { write_buffer_bytes: 1 << 20, ..Bounds::default() };
        (self.tune)(&mut options);
        options
    }

    /// Starts a master that does not run.
    pub async fn run(&mut self, id: u64) {
        let options = self.options(id);
        let tls = self.authority.master(id);
        let probe = self.masters[&id].disk.probe();
        // As on small machines, and as on large ones.
        let threads = if id.is_multiple_of(3) { 2 } else { 1 };
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(threads).enable_all().build().unwrap();
        let starting = runtime.spawn(async move {
            let store = RaftStore::open_with(options, probe).await.unwrap();
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let address = listener.local_addr().unwrap();
            let server = tonic::transport::Server::builder().add_service(store.peer_service());
            tokio::spawn(server.serve_with_incoming(incoming(listener, tls)));
            (store, address)
        });
        let (store, address) = starting.await.unwrap();
        let master = self.masters.get_mut(&id).unwrap();
        // Proxies connect to wherever it is now.
        master.address.send_replace(address);
        master.running = Some(Running { threads: Threads(Some(runtime)), store });
    }

    /// Ends a master without any farewell.
    pub async fn kill(&mut self, id: u64) {
        let running = self.masters.get_mut(&id).unwrap().running.take().unwrap();
        tokio::task::spawn_blocking(move || drop(running)).await.unwrap();
    }

    /// Kills masters and deletes their data.
    pub async fn wipe(&mut self, ids: &[u64]) {
        for id in ids {
            self.kill(*id).await;
            std::fs::remove_dir_all(self.dir(*id)).unwrap();
        }
    }

    /// Leaves a master as it is for a moment when it ends: it has stopped its work,
    /// and still answers its peers, until the result is dropped.
    pub fn abandon(&mut self, id: u64) -> Threads {
        self.masters.get_mut(&id).unwrap().running.take().unwrap().threads
    }

    pub fn store(&self, id: u64) -> &RaftStore {
        &self.masters[&id].running.as_ref().expect("the master runs").store
    }

    pub fn running(&self) -> Vec<u64> {
        self.masters.iter().filter(|(_, m)| m.running.is_some()).map(|(id, _)| *id).collect()
    }

    /// Waits until somebody leads, the members are on record and the feature
    /// level is what it will be, so that nothing but a test writes from then on.
    ///
    /// Every member then has log entries, and its vote if its role has one. Knowing the leader
    /// is not enough: one that is killed before its first entry restarts empty, and may not vote.
    pub async fn settled(&self, members: usize) -> u64 {
        let leader = self.leader().await;
        let level = self.running().into_iter().map(|id| self.options(id).reads).min().unwrap_or(FEATURE_LEVEL);
        let mut with_records = self.running();
        with_records.retain(|id| !self.options(*id).witness);
        eventually("the members are on record", || {
            let recorded = |id: &u64| {
                let snapshot = self.store(*id).view().snapshot();
                snapshot.count(barque_raft::MEMBERS) == members && barque_raft::feature_level(&snapshot) == level
            };
            with_records.iter().all(recorded).then_some(())
        })
        .await;
        eventually("all members have log entries and their votes", || {
            let has_joined = |id: &u64| {
                let status = self.store(*id).status();
                status.applied_index.is_some() && status.members.iter().all(|m| m.voter == m.member.role.votes())
            };
            self.running().iter().all(has_joined).then_some(())
        })
        .await;
        leader
    }

    /// The leader that every running master agrees on.
    pub async fn leader(&self) -> u64 {
        self.leader_among(&self.running()).await
    }

    pub async fn leader_among(&self, ids: &[u64]) -> u64 {
        eventually("a leader on which all agree", || {
            let first = self.store(ids[0]).leadership().borrow().leader?;
            let agreed = ids.iter().all(|id| self.store(*id).leadership().borrow().leader == Some(first));
            let established = ids.contains(&first.0) && self.store(first.0).leadership().borrow().established;
            (agreed && established).then_some(first.0)
        })
        .await
    }

    /// A running master that does not lead.
    pub async fn follower(&self) -> u64 {
        self.other(self.leader().await)
    }

    /// Another running master.
    pub fn other(&self, than: u64) -> u64 {
        self.running().into_iter().find(|id| *id != than).unwrap()
    }

    /// Has another master lead. One that does not keep up, as on a busy machine,
    /// is refused; then it is asked for again, as a person would do.
    pub async fn hand_over(&self, to: Option<u64>) {
        let store = self.store(self.leader().await);
        let asking = async { while store.hand_over(to.map(MasterId), PATIENCE).await.is_err() {} };
        tokio::time::timeout(PATIENCE, asking).await.expect("somebody takes over");
    }

    pub async fn write(&self, id: u64, txn: Txn) -> Result<TxnOutcome, StoreError> {
        self.store(id).propose(txn, PATIENCE).await
    }

    pub async fn write_many(&self, id: u64, prefix: &str, count: usize) {
        let writes = (0..count).map(|n| self.write(id, put(&format!("{prefix}{n}"), &n.to_string())));
        for outcome in futures::future::join_all(writes).await {
            revision_of(outcome.unwrap());
        }
    }

    /// Waits until all running masters have the same state.
    pub async fn agree(&self) -> Revision {
        eventually("all masters have the same state", || {
            let states: Vec<_> = self.running().iter().map(|id| self.store(*id).status()).collect();
            let same = states.iter().all(|s| s.applied_index == states[0].applied_index);
            let fresh = states.iter().any(|s| s.role == Role::Leader && s.last_log_index == s.applied_index);
            if same && fresh {
                assert!(states.iter().all(|s| s.digest == states[0].digest), "the states differ");
            }
            (same && fresh).then_some(states[0].revision)
        })
        .await
    }

    /// Cuts or restores both directions between two masters.
    pub fn cut(&self, one: u64, other: u64, cut: bool) {
        self.cut_questions(one, other, cut);
        self.cut_questions(other, one, cut);
    }

    /// Cuts or restores what one master asks another one, and the answers to it.
    pub fn cut_questions(&self, from: u64, to: u64, cut: bool) {
        self.proxies[&(from, to)].open.send_replace(!cut);
    }

    /// Lets every message take so long from now on. Connections are made anew.
    pub async fn slow_down(&self, delay: Duration) {
        for open in [false, true] {
            for proxy in self.proxies.values() {
                proxy.delay.send_replace(delay);
                proxy.open.send_replace(open);
            }
            eventually("all connections are as they shall be", || {
                // Itself included.
                let reached = |id: &u64| self.store(*id).status().members.iter().filter(|m| m.connected).count();
                let expected = if open { self.masters.len() } else { 1 };
                self.running().iter().all(|id| reached(id) == expected).then_some(())
            })
            .await;
        }
    }

    /// Lets what one master asks another one, and the answers to it, take so long
    /// from now on. The connection is made anew.
    pub async fn slow_down_questions(&self, from: u64, to: u64, delay: Duration) {
        self.proxies[&(from, to)].delay.send_replace(delay);
        for open in [false, true] {
            self.cut_questions(from, to, !open);
            eventually("the connection is as it shall be", || {
                let members = self.store(from).status().members;
                members.iter().any(|m| m.member.id.0 == to && m.connected == open).then_some(())
            })
            .await;
        }
    }

    /// Stalls a slowed connection at its first large message, as a wrong MTU does.
    pub fn limit_message_size(&self, from: u64, to: u64, max_bytes: usize) {
        self.proxies[&(from, to)].max_bytes.store(max_bytes, Ordering::Relaxed);
    }

    /// Cuts or restores both directions between a master and all others.
    pub fn isolate(&self, id: u64, isolated: bool) {
        for ((from, to), proxy) in &self.proxies {
            if *from == id || *to == id {
                proxy.open.send_replace(!isolated);
            }
        }
    }
}
