//! Pods on a local Docker engine: one worker for each Pod, woken by the
//! engine's events, and the removal of what is no longer wanted.

mod anonymous_volumes;
mod backups;
mod cached_images;
mod cgroups;
mod containerd;
pub mod create;
mod devices;
mod dockerd;
mod fencing;
mod fitness;
mod foreign;
mod images;
pub(crate) mod inventory;
mod log_tail;
mod logs;
mod missed_exits;
mod monitoring;
pub(crate) mod mounts;
mod namespaces;
mod nfs_volumes;
mod one_off;
mod open_files;
mod outage;
pub mod pause;
pub(crate) mod pressure;
mod read_ahead;
mod room;
mod shipped;
mod stalls;
mod storage;
pub(crate) mod storage_report;
mod streams;
pub(crate) mod supply;
pub mod teardown;
mod throttle;
mod usage;
mod volume_copies;
mod volume_imports;
mod worker;

use std::any::Any;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::panic::AssertUnwindSafe;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use async_trait::async_trait;
use barque_api::k8s_openapi::api::core::v1::{Node, PersistentVolume};
use barque_config::AgentError;
use barque_network::services::Services;
use barque_node_client::allowed_masters::AllowedMasters;
use barque_proto::v1::{ExecStart, LogsRequest, NodeUsage, PortStart};
use bollard::query_parameters::EventsOptionsBuilder;
use futures::{FutureExt as _, StreamExt as _};
use parking_lot::{Mutex, RwLock};
use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::{AbortOnDropHandle, TaskTracker};
use tonic::service::Routes;
use tracing::Instrument as _;

use self::monitoring::Monitor;
pub use self::namespaces::{has_failed_sandbox_trial, stored_sandbox_kind};
use self::worker::{Shared, Worker};
use crate::api_client::ApiClient;
use crate::assignments::{Assignments, PodChange, Views};
use crate::csi::{self, AgentHost};
pub use crate::engine::labels;
use crate::engine::{Engine, Site, message};
use crate::network::Network;
use crate::options::Options;
use crate::outbox::Outbox;
use crate::pods::decide::already_terminal;
use crate::pods::env::Runtime;
use crate::pods::model::Desired;
use crate::pressure::control::Control;
use crate::pressure::sensors::Sensors;
use crate::runtime::{ExecInputs, ExecOutputs, LogStream, Page, PodRuntime, PortInputs, Update};
use crate::tokens::TokenSource;
pub use crate::volumes::node_volumes::directory;
use crate::volumes::node_volumes::service::{self, Service};
use crate::volumes::volume_deletion;
pub use crate::{engine, volumes};

/// Pause before the engine's events are asked for again.
const EVENTS_PAUSE: Duration = Duration::from_secs(1);
/// Pause before a Pod whose worker ended by a defect gets another one.
const WORKER_PAUSE: Duration = Duration::from_secs(1);
/// Pause before containers without a Pod are looked for again.
const ORPHAN_PAUSE: Duration = Duration::from_secs(10);
/// Grace of containers whose Pod is unknown and that do not say.
const ORPHAN_GRACE_SECONDS: u64 = 30;

/// See the module.
pub struct DockerRuntime {
    shared: Arc<Shared>,
    workers: Arc<Mutex<HashMap<String, Handle>>>,
    /// Pods that nobody assigned and whose containers are being removed, by uid;
    /// cancelled when that has ended.
    orphans: Mutex<BTreeMap<String, CancellationToken>>,
    /// The newest search for such Pods, which waits for the engine.
    orphan_search: Mutex<Option<AbortOnDropHandle<()>>>,
    /// Volumes that are being emptied, by uid.
    emptying: Mutex<BTreeMap<String, AbortOnDropHandle<()>>>,
    monitor: Monitor,
    /// That of the leader whose assignment the node runs.
    term: AtomicU64,
    /// Counts the starts of containers, which show that a slow engine works.
    starts: AtomicU64,
    /// The thresholds that a restore or an upload must not cross.
    eviction: Mutex<crate::eviction::thresholds::EvictionOptions>,
    sensors: OnceLock<Arc<Sensors>>,
    tasks: TaskTracker,
    shutdown: CancellationToken,
}

struct Handle {
    desired: watch::Sender<Arc<Desired>>,
    wake: Arc<Notify>,
}

impl DockerRuntime {
    /// A runtime on a connected engine. Its tasks end with `shutdown`;
    /// containers go on.
    pub fn new(
        engine: Engine,
        site: Site,
        facts: Runtime,
        architecture: String,
        supply: Arc<dyn barque_images::Cluster>,
        outbox: Arc<Outbox>,
        shutdown: CancellationToken,
    ) -> Arc<Self> {
        let images = Arc::new(barque_images::Manager::new(
            Arc::new(engine.clone()),
            supply,
            &engine.data_dir,
            &site.docker.images,
        ));
        let site = Arc::new(RwLock::new(site));
        let shared = Shared {
            images: Arc::clone(&images),
            engine,
            site,
            facts,
            architecture,
            ports: Mutex::default(),
            storage_report_due: Arc::default(),
            held_streams: one_off::HeldStreams::default(),
            cgroups: cgroups::NodeCgroups::default(),
            namespaces: namespaces::Namespaces::default(),
            open_files: open_files::OpenFiles::default(),
            security_modules: tokio::sync::OnceCell::new(),
            metrics: barque_kubelet_formats::recorder::Recorder::default(),
            pressure: Control::default(),
            mount_support: tokio::sync::OnceCell::new(),
            outbox,
            tokens: OnceLock::new(),
            state_key: OnceLock::new(),
            processes: outage::Processes::default(),
            throttle: throttle::Throttle::default(),
            trials: worker::Trials::default(),
            own_starts: Mutex::default(),
            is_unfit: Arc::default(),
            services: watch::Sender::default(),
            network: OnceLock::new(),
            csi: OnceLock::new(),
            devices: OnceLock::new(),
            fencing: OnceLock::new(),
        };
        let runtime = Arc::new(Self {
            shared: Arc::new(shared),
            workers: Arc::default(),
            orphans: Mutex::default(),
            orphan_search: Mutex::default(),
            emptying: Mutex::default(),
            monitor: Monitor::default(),
            term: AtomicU64::new(0),
            starts: AtomicU64::new(0),
            eviction: Mutex::default(),
            sensors: OnceLock::new(),
            tasks: TaskTracker::new(),
            shutdown,
        });
        runtime.tasks.spawn(runtime.shutdown.clone().run_until_cancelled_owned(async move { images.run().await }));
        let events = Arc::clone(&runtime);
        runtime.tasks.spawn(async move {
            let shutdown = events.shutdown.clone();
            let docker = events.shared.check_client();
            let pings = outage::watch(&docker, || events.wake_all());
            shutdown
                .run_until_cancelled(async { tokio::join!(events.follow_events(), events.follow_reloads(), pings) })
                .await;
        });
        let monitored = Arc::clone(&runtime);
        runtime.tasks.spawn(async move {
            monitored.shutdown.run_until_cancelled(monitored.run_monitor()).await;
        });
        runtime
    }

    /// The cluster's Services from now on.
    pub fn watch_services(&self) -> watch::Receiver<Arc<Services>> {
        self.shared.services.subscribe()
    }

    /// The node's network, created on the first call.
    pub(crate) fn network(&self, options: &Options, address: std::net::IpAddr) -> Arc<Network> {
        Arc::clone(self.shared.network.get_or_init(|| {
            let (engine, site) = (self.shared.engine.clone(), Arc::clone(&self.shared.site));
            let (tasks, shutdown) = (self.tasks.clone(), self.shutdown.clone());
            let (services, wake) = (self.watch_services(), self.waker());
            Arc::new(Network::new(options.clone(), address, engine, site, services, wake, tasks, shutdown))
        }))
    }

    /// Wakes the worker of a Pod, by uid.
    fn waker(&self) -> Box<dyn Fn(&str) + Send + Sync> {
        let workers = Arc::clone(&self.workers);
        Box::new(move |uid: &str| {
            if let Some(worker) = workers.lock().get(uid) {
                worker.wake.notify_one();
            }
        })
    }

    /// Enables CSI volumes. Call it before the first Pod arrives.
    pub(crate) fn start_csi(&self, options: &Options, node: &mut Node) -> Result<(), AgentError> {
        let (wake_pod, report) = (self.waker(), Arc::clone(&self.shared.storage_report_due));
        let wake = Box::new(move |uid: &str| {
            wake_pod(uid);
            report.notify_one();
        });
        let api = ApiClient::new(options.tls.clone(), self.watch_services());
        let host =
            AgentHost { api, outbox: Arc::clone(&self.shared.outbox), wake, world: self.shared.engine.world.clone() };
        let _ = self.shared.csi.set(csi::start(options, node, host, self.shutdown.clone())?);
        Ok(())
    }

    /// Id of the cluster, "" while it is not known.
    pub fn cluster_id(&self) -> String {
        self.shared.site.read().cluster.clone()
    }

    /// Says whom to ask for the tokens of Pods; only the first word counts.
    pub fn take_tokens_from(&self, source: Arc<dyn TokenSource>) {
        let _ = self.shared.tokens.set(source);
    }

    /// Sets the key for tokens in checkpoints; without one they are not saved.
    pub(crate) fn encrypt_with(&self, key: Arc<crate::state_key::StateKey>) {
        let _ = self.shared.state_key.set(key);
    }

    /// Waits until all workers have stopped after the shutdown.
    pub async fn stopped(&self) {
        self.tasks.close();
        self.tasks.wait().await;
    }

    /// Wakes workers when something happens to their containers. After a gap
    /// in the stream all of them look.
    async fn follow_events(&self) {
        let node = self.shared.site.read().node.clone();
        let label = format!("{}={node}", labels::NODE);
        let filters = HashMap::from([
            ("type".to_owned(), vec!["container".to_owned()]),
            ("label".to_owned(), vec![label]),
            ("event".to_owned(), ["start", "die", "oom", "destroy", "pause", "unpause"].map(str::to_owned).to_vec()),
        ]);
        loop {
            // The engine is asked when the stream is first read, after the workers
            // were woken: what happens in between must be in it.
            let since = self.shared.engine.world.now().as_second().to_string();
            let options = EventsOptionsBuilder::new().since(&since).filters(&filters).build();
            let mut events = Box::pin(self.shared.engine.docker.events(Some(options)));
            self.shared.own_starts.lock().clear();
            self.wake_all();
            while let Some(event) = events.next().await {
                let attributes = match event {
                    Ok(event) => {
                        let (is_start, actor) =
                            (event.action.as_deref() == Some("start"), event.actor.unwrap_or_default());
                        self.starts.fetch_add(u64::from(is_start), Ordering::Relaxed);
                        if is_start && actor.id.is_some_and(|id| self.shared.own_starts.lock().remove(&id)) {
                            continue;
                        }
                        actor.attributes.unwrap_or_default()
                    }
                    Err(error) => {
                        tracing::warn!(error = message(&error), "the container engine's event stream was interrupted");
                        break;
                    }
                };
                if let Some(handle) = attributes
                    .get(labels::UID)
                    .and_then(|uid| self.workers.lock().get(uid).map(|h| Arc::clone(&h.wake)))
                {
                    handle.notify_one();
                }
            }
            tokio::time::sleep(EVENTS_PAUSE).await;
        }
    }

    /// A reload can switch `live-restore`. The engine's own events lack the label that [`Self::follow_events`] asks for.
    async fn follow_reloads(&self) {
        let filters = HashMap::from([("type", vec!["daemon"])]);
        loop {
            let since = self.shared.engine.world.now().as_second().to_string();
            let options = EventsOptionsBuilder::new().since(&since).filters(&filters).build();
            let mut events = Box::pin(self.shared.engine.docker.events(Some(options)));
            self.shared.namespaces.live_restore.forget();
            while let Some(Ok(_)) = events.next().await {
                self.shared.namespaces.live_restore.forget();
                self.wake_all();
            }
            self.shared.namespaces.live_restore.forget();
            tokio::time::sleep(EVENTS_PAUSE).await;
        }
    }

    fn wake_all(&self) {
        self.workers.lock().values().for_each(|handle| handle.wake.notify_one());
    }

    fn upsert(&self, desired: Arc<Desired>) {
        let mut workers = self.workers.lock();
        if let Some(handle) = workers.get(desired.uid()) {
            handle.desired.send_replace(desired);
            return;
        }
        let uid = desired.uid().to_owned();
        // In the order of arrival; the worker asks again and hears the answer.
        let _ = self.shared.ports.lock().take(&desired);
        let removal = self.orphans.lock().get(&uid).cloned();
        let wake = Arc::new(Notify::new());
        let pod = format!("{}/{}", desired.namespace(), desired.name());
        let span = tracing::error_span!(target: "barque_span", parent: None, "pod", pod, pod.uid = uid.as_str());
        let (sender, receiver) = watch::channel(desired);
        workers.insert(uid.clone(), Handle { desired: sender, wake: Arc::clone(&wake) });
        drop(workers);
        let (all, shared, shutdown) = (Arc::clone(&self.workers), Arc::clone(&self.shared), self.shutdown.clone());
        let worker = async move {
            // What starts before its old containers are gone would go with them.
            if let Some(removal) = removal {
                tokio::select! { () = removal.cancelled() => {}, () = shutdown.cancelled() => return }
            }
            let replaced = pressure::wait_for_replaced(&all, &shared.pressure, &receiver);
            tokio::select! { () = replaced => {}, () = shutdown.cancelled() => return }
            let may_end = |desired: &watch::Receiver<Arc<Desired>>| {
                // Under the lock, so that no change gets lost in between.
                let mut workers = all.lock();
                let ends = !desired.has_changed().unwrap_or(false);
                if ends {
                    workers.remove(&uid);
                    shared.pressure.forget(&uid);
                }
                ends
            };
            let work =
                supervised(&uid, || Worker::new(Arc::clone(&shared), receiver.clone(), Arc::clone(&wake)).run(may_end));
            tokio::select! { () = work => {}, () = shutdown.cancelled() => {} }
        };
        self.tasks.spawn(worker.instrument(span));
    }

    fn remove(&self, uid: &str) {
        if let Some(handle) = self.workers.lock().get(uid) {
            handle.desired.send_modify(|desired| {
                *desired = Arc::new(Desired { removed: true, ..(**desired).clone() });
            });
        }
    }

    /// Containers and directories of Pods that nobody assigned any more. Only
    /// called with a complete set from a master.
    async fn remove_orphans(self: Arc<Self>, assigned: BTreeSet<String>) {
        let (cluster, node) = {
            let site = self.shared.site.read();
            (site.cluster.clone(), site.node.clone())
        };
        let found = loop {
            match self.shared.engine.find(&[(labels::CLUSTER, &cluster), (labels::NODE, &node)]).await {
                Ok(found) => break found,
                Err(error) => tracing::warn!(error = message(&error), "cannot list orphaned containers"),
            }
            tokio::time::sleep(ORPHAN_PAUSE).await;
        };
        let mut pods: BTreeMap<String, u64> = BTreeMap::new();
        for container in found {
            let Some(uid) = container.labels.get(labels::UID) else { continue };
            let grace = container.labels.get(labels::GRACE).and_then(|text| text.parse().ok());
            pods.insert(uid.clone(), grace.unwrap_or(ORPHAN_GRACE_SECONDS));
        }
        let dirs = std::fs::read_dir(self.shared.engine.data_dir.join("pods"));
        for entry in dirs.into_iter().flatten().flatten() {
            if let Ok(uid) = entry.file_name().into_string() {
                pods.entry(uid).or_insert(0);
            }
        }
        for uid in self.shared.csi.get().into_iter().flat_map(|csi| csi.pods()) {
            pods.entry(uid).or_insert(0);
        }
        pods.remove(&self.shared.trial_uid());
        self.orphans.lock().retain(|_, ended| !ended.is_cancelled());
        for (uid, grace) in pods {
            let ended = CancellationToken::new();
            {
                // Under both locks, so that a Pod that comes just now is either seen
                // here or waits for the removal.
                let workers = self.workers.lock();
                let mut orphans = self.orphans.lock();
                if assigned.contains(&uid) || workers.contains_key(&uid) || orphans.contains_key(&uid) {
                    continue;
                }
                orphans.insert(uid.clone(), ended.clone());
            }
            tracing::info!(pod.uid = uid, "removing containers of a Pod that is no longer assigned");
            let runtime = Arc::clone(&self);
            self.tasks.spawn(async move {
                // A removal that panics has ended, too.
                let _ended = ended.drop_guard();
                let work = runtime.remove_orphan(&uid, Duration::from_secs(grace));
                tokio::select! { () = work => {}, () = runtime.shutdown.cancelled() => {} }
            });
        }
    }

    /// Whether a Pod here uses the PersistentVolume with this UID.
    fn uses(&self, uid: &str) -> bool {
        let uses = |desired: &Desired| desired.volumes.values().any(|other| other.metadata.uid.as_deref() == Some(uid));
        self.workers.lock().values().any(|handle| uses(&handle.desired.borrow()))
    }

    /// Fails while a container may still write to the volume, also one whose Pod was deleted by force.
    fn check_idle(&self, name: &str) -> Result<(), tonic::Status> {
        let user = self.workers.lock().values().find_map(|handle| {
            let desired = handle.desired.borrow();
            let phase = desired.pod.status.as_ref().and_then(|status| status.phase.as_deref());
            let has_ended = matches!(phase, Some("Succeeded" | "Failed")) && !desired.removed;
            let uses = desired.volumes.values().any(|volume| volume.metadata.name.as_deref() == Some(name));
            (uses && !has_ended).then(|| desired.full_name())
        });
        if let Some(pod) = user {
            return Err(tonic::Status::aborted(format!("Pod {pod} still uses the volume")));
        }
        let has_searched = self.orphan_search.lock().as_ref().is_some_and(|search| search.is_finished());
        if !has_searched || self.orphans.lock().values().any(|ended| !ended.is_cancelled()) {
            return Err(tonic::Status::aborted(
                "the agent is still looking for containers of deleted Pods, or stopping them",
            ));
        }
        Ok(())
    }

    async fn remove_orphan(&self, uid: &str, grace: Duration) {
        while let Err(error) = stop_and_remove(&self.shared.engine, uid, grace).await {
            tracing::warn!(pod.uid = uid, error = message(&error), "cannot remove orphaned containers");
            let found = self.shared.engine.find(&[(labels::UID, uid)]).await;
            let has_stopped = found.is_ok_and(|all| all.iter().all(|container| !container.running));
            // The next complete assignment tries again. If the Pod is assigned again, its worker waits for this to end.
            if has_stopped || self.workers.lock().contains_key(uid) {
                return;
            }
            tokio::time::sleep(ORPHAN_PAUSE).await;
        }
        self.shared.unmount_csi(uid);
    }
}

/// Carries out the work of a Pod until it ends by itself. A defect that panics
/// must not leave the Pod without supervision: the work begins anew, with what
/// is wanted by then.
async fn supervised<F: Future<Output = ()>>(uid: &str, begin: impl Fn() -> F) {
    while let Err(panic) = AssertUnwindSafe(async { begin().await }).catch_unwind().await {
        tracing::error!(pod.uid = uid, panic = panic_text(&*panic), "the Pod's worker panicked; restarting it");
        tokio::time::sleep(WORKER_PAUSE).await;
    }
}

fn panic_text(panic: &(dyn Any + Send)) -> &str {
    let text = panic.downcast_ref::<&str>().copied();
    text.or_else(|| panic.downcast_ref::<String>().map(String::as_str)).unwrap_or("unknown")
}

/// Gives the containers of a Pod their grace, then removes them.
async fn stop_and_remove(engine: &Engine, uid: &str, grace: Duration) -> Result<(), bollard::errors::Error> {
    let running = || async {
        let found = engine.find(&[(labels::UID, uid)]).await?;
        let main =
            |c: &engine::Found| c.running && c.labels.get(labels::CONTAINER).is_none_or(|n| n != labels::SANDBOX);
        Ok::<_, bollard::errors::Error>(found.into_iter().filter(main).map(|c| c.id).collect::<Vec<_>>())
    };
    for id in running().await? {
        let signal = engine.stop_signal(&id).await;
        engine.kill(&id, &signal).await?;
    }
    let since = tokio::time::Instant::now();
    while since.elapsed() < grace && !running().await?.is_empty() {
        tokio::time::sleep(Duration::from_millis(250)).await;
    }
    namespaces::lifetime::kill_strays_of(engine, uid).await?;
    engine.clean_up(uid).await
}

#[async_trait]
impl PodRuntime for DockerRuntime {
    fn cluster(&self, cluster_id: &str) {
        cluster_id.clone_into(&mut self.shared.site.write().cluster);
    }

    fn update(self: Arc<Self>, _node: &str, mut update: Update) {
        self.follow_assignments(&update);
        // New Pods last: each looks at once for removed and ended Pods that it replaces.
        update.changes.sort_by_cached_key(|change| match change {
            PodChange::Upsert(desired) => !self.workers.lock().contains_key(desired.uid()),
            PodChange::Remove(_) => false,
        });
        for change in update.changes {
            match change {
                PodChange::Upsert(desired) => self.upsert(desired),
                PodChange::Remove(uid) => self.remove(&uid),
            }
        }
        if let Some(assigned) = update.assigned {
            let unreadable = assigned.iter().filter(|uid| !self.workers.lock().contains_key(*uid));
            self.shared.pressure.set_unreadable(unreadable.cloned().collect());
            let runtime = Arc::clone(&self);
            let search = self.tasks.spawn(async move {
                let shutdown = runtime.shutdown.clone();
                tokio::select! { () = runtime.remove_orphans(assigned) => {}, () = shutdown.cancelled() => {} }
            });
            *self.orphan_search.lock() = Some(AbortOnDropHandle::new(search));
        }
    }

    fn obeys(&self, _node: &str, term: u64) {
        self.term.store(term, Ordering::Relaxed);
        if let Some(fencing) = self.shared.fencing.get() {
            *fencing.obeyed_term.lock() = Some(term);
        }
    }

    fn has_leftovers(&self, _node: &str) -> bool {
        let is_leftover = |(uid, worker): (&String, &Handle)| {
            let desired = worker.desired.borrow();
            (desired.removed || already_terminal(&desired)) && !self.shared.pressure.has_ended(uid)
        };
        // In this order: the search notes the orphans before it ends.
        if !self.orphan_search.lock().as_ref().is_some_and(AbortOnDropHandle::is_finished) {
            return true;
        }
        let has_orphans = self.orphans.lock().values().any(|ended| !ended.is_cancelled());
        has_orphans || self.workers.lock().iter().any(is_leftover)
    }

    fn serves_services(&self) -> bool {
        true
    }

    fn services(&self, services: &Arc<Services>) {
        self.shared.services.send_if_modified(|held| {
            let changed = !Arc::ptr_eq(held, services);
            held.clone_from(services);
            changed
        });
    }

    fn network_records(&self, assignments: &Assignments, views: &Views) {
        if let Some(network) = self.shared.network.get() {
            network.assign(assignments, views);
        }
    }

    fn usage(&self, _node: &str) -> Option<NodeUsage> {
        self.monitor.latest()
    }

    async fn page(self: Arc<Self>, page: Page) -> Option<String> {
        Some(self.render_page(page).await)
    }

    fn empty_volumes(self: Arc<Self>, _node: &str, volumes: Vec<Arc<PersistentVolume>>) {
        let uid_of = |volume: &PersistentVolume| volume.metadata.uid.clone().unwrap_or_default();
        let mut emptying = self.emptying.lock();
        // A restored cluster may want a volume that was to be deleted.
        emptying.retain(|uid, _| volumes.iter().any(|volume| uid_of(volume) == *uid));
        for volume in volumes {
            let uid = uid_of(&volume);
            if emptying.contains_key(&uid) {
                continue;
            }
            let (runtime, emptied) = (Arc::clone(&self), uid.clone());
            let work = self.tasks.spawn(async move {
                let (data_dir, outbox) = (&runtime.shared.engine.data_dir, &runtime.shared.outbox);
                let path = directory(data_dir).join(volume.metadata.name.as_deref().unwrap_or_default());
                let is_in_use = || runtime.uses(&emptied) || service::VolumeLock::is_taken(&path);
                let deletion = volume_deletion::run(data_dir, outbox, &volume, is_in_use);
                runtime.shutdown.run_until_cancelled(deletion).await;
                runtime.emptying.lock().remove(&emptied);
            });
            emptying.insert(uid, AbortOnDropHandle::new(work));
        }
    }

    fn add_services(self: Arc<Self>, routes: Routes, allowed: Arc<AllowedMasters>) -> Routes {
        let (data_dir, tasks, shutdown) =
            (self.shared.engine.data_dir.clone(), self.tasks.clone(), self.shutdown.clone());
        let routes = backups::add(routes, Arc::clone(&self), Arc::clone(&allowed));
        let routes = volume_copies::add(routes, Arc::clone(&self), Arc::clone(&allowed));
        let routes = volume_imports::add(routes, Arc::clone(&self), Arc::clone(&allowed));
        let routes = cached_images::add(routes, Arc::clone(&self), Arc::clone(&allowed));
        let routes = shipped::add(routes, Arc::clone(&self), Arc::clone(&allowed));
        let check_idle = Arc::new(move |name: &str| self.check_idle(name));
        service::add(routes, Service { data_dir, check_idle, allowed, tasks, shutdown })
    }

    async fn logs(self: Arc<Self>, mut request: LogsRequest) -> Result<LogStream, tonic::Status> {
        if request.uid.is_empty() {
            request.uid = logs::find_uid(&self.shared.engine, &request).await?;
        }
        let desired = self.workers.lock().get(&request.uid).map(|handle| handle.desired.borrow().clone());
        logs::open(&self.shared.engine, desired.as_deref(), request).await
    }

    async fn exec(self: Arc<Self>, start: ExecStart, input: ExecInputs) -> Result<ExecOutputs, tonic::Status> {
        let desired = self.workers.lock().get(&start.uid).map(|handle| handle.desired.borrow().clone());
        if let Some(desired) = desired.filter(|_| start.attach)
            && let Some((id, attached)) = self.shared.held_streams.take(&desired, &start.container)?
        {
            return Ok(streams::attach(self.shared.engine.clone(), id, attached, input));
        }
        streams::exec(&self.shared.engine, None, start, input).await
    }

    async fn exec_as(
        self: Arc<Self>,
        user: String,
        start: ExecStart,
        input: ExecInputs,
    ) -> Result<ExecOutputs, tonic::Status> {
        streams::exec(&self.shared.engine, Some(user), start, input).await
    }

    async fn port_forward(self: Arc<Self>, start: PortStart, input: PortInputs) -> Result<LogStream, tonic::Status> {
        streams::port_forward(&self.shared.engine, start, input).await
    }
}

/// Whether a Docker engine answers at this socket.
pub async fn available(socket: &str) -> bool {
    let Ok(docker) = engine::connect(socket).await else { return false };
    docker.ping().await.is_ok()
}

/// Removes all containers of a cluster from the engine at `socket`.
pub async fn remove_cluster(socket: &str, cluster_id: &str) -> Result<(), AgentError> {
    let docker = engine::connect(socket).await?;
    let world = barque_api::world::World::system();
    // No directory is needed to remove containers and volumes.
    let engine = Engine { docker, data_dir: std::path::PathBuf::from("/nonexistent"), world };
    let found = engine.find(&[(labels::CLUSTER, cluster_id)]).await.map_err(engine::failed(socket))?;
    let uids: BTreeSet<String> = found.iter().filter_map(|c| c.labels.get(labels::UID).cloned()).collect();
    for uid in &uids {
        namespaces::lifetime::kill_strays_of(&engine, uid).await.map_err(engine::failed(socket))?;
    }
    let removals = uids.iter().map(|uid| engine.clean_up(uid));
    let mut removals = futures::stream::iter(removals).buffer_unordered(8);
    while let Some(removed) = removals.next().await {
        removed.map_err(engine::failed(socket))?;
    }
    anonymous_volumes::remove(&engine, &found).await.map_err(engine::failed(socket))?;
    cgroups::remove_abandoned(&engine.docker, socket).await;
    monitoring::sweep_log_links().await;
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::atomic::AtomicU32;

    use barque_api::world::World;
    use serde_json::json;
    use tokio_util::sync::DropGuard;

    use super::*;
    use crate::options::DockerOptions;
    use crate::pods::testing::desired;

    /// Longest wait for anything.
    const PATIENCE: Duration = Duration::from_mins(1);

    /// A runtime without an engine, until the guard is dropped.
    fn runtime(dir: &Path) -> (Arc<DockerRuntime>, DropGuard) {
        // Nobody answers there, and nobody needs to.
        let docker = bollard::Docker::connect_with_http("127.0.0.1:1", 1, bollard::API_DEFAULT_VERSION);
        let engine = Engine { docker: docker.expect("a client"), data_dir: dir.to_owned(), world: World::system() };
        let site = Site {
            cluster: "c".to_owned(),
            node: "n".to_owned(),
            docker: DockerOptions::default(),
            cluster_dns: Vec::new(),
            cluster_domain: "cluster.local".to_owned(),
            memory: 0,
        };
        let shutdown = CancellationToken::new();
        let end = shutdown.clone().drop_guard();
        let supply = supply::Supply::without_masters(&engine);
        (DockerRuntime::new(engine, site, Runtime::default(), String::new(), supply, Arc::default(), shutdown), end)
    }

    /// Keeps out containers that are started only to be removed with those of
    /// before.
    #[tokio::test]
    async fn a_pod_that_comes_back_waits_until_its_old_containers_are_gone() {
        let dir = tempfile::tempdir().expect("a directory");
        let (runtime, _end) = runtime(dir.path());
        let removal = CancellationToken::new();
        runtime.orphans.lock().insert("u".to_owned(), removal.clone());
        runtime.upsert(Arc::new(desired(json!({"containers": [{"name": "a", "image": "i"}]}))));
        // A worker listens for itself.
        let at_work = || runtime.workers.lock()["u"].desired.receiver_count() > 1;
        // All tasks of this thread get their turn.
        for _ in 0..10 {
            tokio::task::yield_now().await;
        }
        assert!(!at_work());
        removal.cancel();
        let begun = async {
            while !at_work() {
                tokio::task::yield_now().await;
            }
        };
        tokio::time::timeout(PATIENCE, begun).await.expect("the Pod is looked after");
    }

    /// Keeps out data that are deleted although a restored cluster wants them.
    #[tokio::test]
    async fn a_volume_that_is_wanted_after_all_is_not_emptied() {
        let dir = tempfile::tempdir().expect("a directory");
        let (runtime, _end) = runtime(dir.path());
        let mut volume = PersistentVolume::default();
        volume.metadata.uid = Some("v".to_owned());
        let volume = Arc::new(volume);
        // It waits as long as a Pod uses the volume.
        let mut pod = desired(json!({"containers": [{"name": "a", "image": "i"}]}));
        pod.volumes.insert("data".to_owned(), Arc::clone(&volume));
        runtime.upsert(Arc::new(pod));
        let others = runtime.tasks.len();
        Arc::clone(&runtime).empty_volumes("n", vec![volume]);
        assert_eq!(runtime.tasks.len(), others + 1);
        Arc::clone(&runtime).empty_volumes("n", Vec::new());
        let given_up = async {
            while runtime.tasks.len() > others {
                tokio::task::yield_now().await;
            }
        };
        tokio::time::timeout(PATIENCE, given_up).await.expect("nobody waits to delete its data");
    }

    #[tokio::test]
    async fn a_panic_does_not_end_the_supervision_of_a_pod() {
        let begun = AtomicU32::new(0);
        let since = tokio::time::Instant::now();
        supervised("u", || async {
            tokio::task::yield_now().await;
            assert!(begun.fetch_add(1, Ordering::Relaxed) >= 1, "a defect");
        })
        .await;
        assert_eq!(begun.load(Ordering::Relaxed), 2);
        assert!(since.elapsed() >= WORKER_PAUSE);
    }
}
