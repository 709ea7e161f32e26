//! Connects the agent to [`barque_network`]: feeds it the assignment, reports its
//! health, and starts DNS and the health checks of Services beside it.

mod bridge;
mod condition;
mod encryption;
mod failover;
mod listeners;
mod local_pods;
mod published;
mod sandboxes;
mod view;
mod virtual_ips;

use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use barque_api::k8s_openapi::api::core::v1::NodeCondition;
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_network::dead_peers::{DeadPeers, PeerMonitor};
use barque_network::firewall::VERIFY_PERIOD;
use barque_network::local_pods::LocalPods;
use barque_network::probe::{Prober, Verdict};
use barque_network::records::{ALL_ADDRESSES, CONDITION, PeerState};
use barque_network::services::Services;
use barque_network::topology::Topology;
use barque_network::{Config, Inputs, NetworkError, NodeNetwork, rules};
use barque_process::tick;
use parking_lot::{Mutex, RwLock};
use tokio::sync::{Notify, OnceCell, watch};
use tokio::time::{Instant, sleep_until, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use self::bridge::Filter;
pub use self::listeners::foreign_listeners;
use self::view::View;
use crate::assignments::{Assignments, Views};
use crate::engine::{self, Engine, Site};
use crate::member::Member;
use crate::options::{DockerOptions, Options};
use crate::services::dns::{self, ClusterDns};
use crate::services::health;
use crate::state::network_directory;

/// Pause between rounds of probes, and while the first answer is awaited.
const PROBE_PERIOD: Duration = Duration::from_secs(2);
const FIRST_PROBE_PERIOD: Duration = Duration::from_millis(200);
/// How long an update of the Services waits for the engine.
const ENGINE_TIMEOUT: Duration = Duration::from_secs(1);
/// How long the agent's session waits for the network at start.
const START_TIMEOUT: Duration = Duration::from_secs(3);
/// So many failures of the DNS process in a row are more than a restart.
const MAX_DNS_FAILURES: u32 = 3;

/// The Pod network as the agent of a data directory last applied it.
pub fn stored_topology(data_dir: &Path) -> Option<Arc<barque_network::topology::Topology>> {
    barque_network::stored_topology(&network_directory(data_dir))
}

/// Who gives a new sandbox its interface. Running ones keep theirs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Mode {
    Barque,
    Cni,
    Docker,
}

/// See the module's documentation.
pub struct Network {
    options: Options,
    address: IpAddr,
    engine: Engine,
    site: Arc<RwLock<Site>>,
    view: Mutex<View>,
    /// Set with the first assignment. Before that the kernel is left alone: it may
    /// serve running Pods.
    cluster: OnceLock<String>,
    inputs: watch::Sender<Arc<Inputs>>,
    assigned_services: watch::Receiver<Arc<Services>>,
    local_pods: Mutex<LocalPods>,
    local_pods_changed: Notify,
    listeners: listeners::Listeners,
    /// The assigned Services after [`LocalPods`] and [`Filter`].
    services: watch::Sender<Arc<Services>>,
    /// Shared while an attachment is deleted, when its interface is gone but its record is not.
    deletions: tokio::sync::RwLock<()>,
    opened: OnceCell<(NodeNetwork, Mutex<Filter>)>,
    dns_failures: OnceLock<Arc<AtomicU32>>,
    /// That of the DNS process, if there is one.
    dns_directory: OnceLock<Option<PathBuf>>,
    /// The option `ports.allAddresses`.
    serves_all_addresses: AtomicBool,
    verdict: watch::Sender<Verdict>,
    dead: watch::Sender<Arc<DeadPeers>>,
    /// When the rules were last up to date; `None` after a failure.
    synced_at: watch::Sender<Option<Timestamp>>,
    /// Wakes the worker of a Pod, by uid: the end of mounted namespaces is no event of the engine.
    wake: Box<dyn Fn(&str) + Send + Sync>,
    tasks: TaskTracker,
    shutdown: CancellationToken,
}

impl Network {
    pub fn new(
        options: Options,
        address: IpAddr,
        engine: Engine,
        site: Arc<RwLock<Site>>,
        assigned_services: watch::Receiver<Arc<Services>>,
        wake: Box<dyn Fn(&str) + Send + Sync>,
        tasks: TaskTracker,
        shutdown: CancellationToken,
    ) -> Self {
        Self {
            local_pods: Mutex::new(LocalPods::open(&network_directory(&options.data_dir))),
            local_pods_changed: Notify::new(),
            listeners: listeners::Listeners::default(),
            options,
            address,
            engine,
            site,
            view: Mutex::default(),
            cluster: OnceLock::new(),
            inputs: watch::Sender::default(),
            assigned_services,
            services: watch::Sender::default(),
            deletions: tokio::sync::RwLock::new(()),
            opened: OnceCell::new(),
            dns_failures: OnceLock::new(),
            dns_directory: OnceLock::new(),
            serves_all_addresses: AtomicBool::new(false),
            dead: watch::Sender::default(),
            verdict: watch::Sender::new(Verdict::Pending),
            synced_at: watch::Sender::default(),
            wake,
            tasks,
            shutdown,
        }
    }

    /// Takes in the node's assignment.
    pub fn assign(&self, assignments: &Assignments, views: &Views) {
        if assignments.version > 0 || !assignments.objects.is_empty() {
            let inputs = Arc::new(self.view.lock().refresh(assignments, views));
            self.serves_all_addresses.store(assignments.of(ALL_ADDRESSES).next().is_some(), Ordering::Relaxed);
            self.inputs.send_modify(|held| {
                *held = inputs;
                self.cluster.get_or_init(|| assignments.cluster_id.clone());
            });
        }
    }

    /// Keeps the network up to date until shutdown. Returns once the node's
    /// condition is set, so that a new node registers with it and a restart does not
    /// change it.
    pub async fn start(self: Arc<Self>, member: Arc<Member>) {
        self.start_listeners(&member).await;
        let reported = self.topology().peer(&self.options.node_name).map(|own| own.state);
        let monitor = PeerMonitor::open(&network_directory(&self.options.data_dir));
        self.publish_dead(&monitor);
        let prober = Prober::new(reported);
        self.verdict.send_replace(prober.verdict().clone());
        if self.cluster.get().is_none() || reported.is_some_and(|state| state != PeerState::Up) {
            self.report(&member, &Err(NetworkError::NotConfigured));
        }
        let mut synced = self.synced_at.subscribe();
        self.tasks.clone().spawn(self.shutdown.clone().run_until_cancelled_owned(async move {
            tokio::join!(
                self.follow(&member),
                self.probe(prober),
                self.monitor_peers(monitor),
                self.collect_garbage(),
                self.proxy_ports(&member),
                self.hold_virtual_ips(&member)
            );
        }));
        // Heartbeats matter more.
        let _ = timeout(START_TIMEOUT, synced.changed()).await;
    }

    fn topology(&self) -> Arc<Topology> {
        let assigned = Arc::clone(&self.inputs.borrow().topology);
        self.node().map(|node| node.effective().0).filter(|_| !assigned.is_enabled()).unwrap_or(assigned)
    }

    fn node(&self) -> Option<&NodeNetwork> {
        self.opened.get().map(|(node, _)| node)
    }

    fn has_docker_network(&self) -> bool {
        self.site.read().docker.network != DockerOptions::default().network
    }

    fn mode(&self) -> Mode {
        match self.options.cni {
            Some(_) => Mode::Cni,
            None if self.topology().is_enabled() && !self.has_docker_network() => Mode::Barque,
            None => Mode::Docker,
        }
    }

    /// Tried again until it succeeds: `nft` may be installed later.
    async fn open(&self) -> Result<(NodeNetwork, Mutex<Filter>), NetworkError> {
        let Self { options, engine, .. } = self;
        let cluster = self.cluster.get().ok_or(NetworkError::NotConfigured)?.clone();
        barque_network::check().await.map_err(|error| NetworkError::NoNftables(Box::new(error)))?;
        let docker_network = self.site.read().docker.network.clone();
        let ranges = bridge::ranges(engine, &docker_network).await.map_err(engine_error)?;
        let filter = Mutex::new(Filter::new(ranges, &options.node_name));
        self.filter_services(&filter).await;

        let failed = |cause| NetworkError::System { action: "start the DNS server".to_owned(), cause };
        let dns = ClusterDns::start(options).await.map_err(failed)?;
        let dns_address = dns::address_for(&options.data_dir);
        let site = rules::Site {
            node: options.node_name.clone(),
            zone: options.labels.get(crate::node::ZONE).or(options.zones.first()).cloned(),
            bridge: engine::bridge(&engine.docker, &docker_network).await,
            dns: (dns_address, dns.address()),
        };
        let masters = options.masters.iter().filter_map(|it| Some(it.parse::<SocketAddr>().ok()?.ip())).collect();
        let (dir, cni) = (network_directory(&options.data_dir), options.cni.clone());
        let config = Config {
            cluster,
            dir,
            address: self.address,
            masters,
            site,
            cni,
            docker_network: self.has_docker_network(),
        };
        let node = NodeNetwork::open(config, self.inputs.subscribe(), self.services.subscribe())?
            .with_external_traffic(options.external_traffic.clone())
            .with_external_address(options.external_address);

        if options.cluster_dns.is_empty() {
            self.site.write().cluster_dns = vec![dns_address.into()];
        }
        self.dns_failures.get_or_init(|| dns.failures());
        self.dns_directory.get_or_init(|| dns.directory());
        self.tasks.spawn(dns.run(self.services.subscribe(), self.shutdown.clone()));
        let (services, led_since) = (self.services.subscribe(), self.synced_at.subscribe());
        let facts = health::Facts { node: options.node_name.clone(), services, led_since, world: engine.world.clone() };
        self.tasks.spawn(health::run(facts, self.shutdown.clone()));
        Ok((node, filter))
    }

    async fn filter_services(&self, filter: &Mutex<Filter>) {
        let apply = |filter: &mut Filter| {
            let assigned = Arc::clone(&self.assigned_services.borrow());
            filter.apply(&self.local_pods.lock().apply(&assigned))
        };
        apply(&mut filter.lock());
        let is_unsure = filter.lock().is_unsure;
        if let Some(cluster) = self.cluster.get().filter(|_| is_unsure)
            && let Ok(Ok(nodes)) = timeout(ENGINE_TIMEOUT, bridge::nodes_here(&self.engine, cluster)).await
        {
            filter.lock().add_nodes(nodes);
        }
        self.services.send_if_modified(|held| {
            let before = std::mem::replace(held, apply(&mut filter.lock()));
            !Arc::ptr_eq(&before, held)
        });
    }

    async fn sync(&self, verify: bool) -> Result<(), NetworkError> {
        let (node, filter) = self.opened.get_or_try_init(|| self.open()).await?;
        self.filter_services(filter).await;
        node.avoid(Arc::clone(&self.dead.borrow()));
        let listeners = self.listeners.found.borrow().clone();
        node.serve_all_addresses(self.serves_all_addresses.load(Ordering::Relaxed), listeners);
        node.sync(verify).await
    }

    async fn follow(&self, member: &Member) {
        let (mut inputs, mut verdict) = (self.inputs.subscribe(), self.verdict.subscribe());
        let mut services = self.assigned_services.clone();
        let mut dead = self.dead.subscribe();
        let mut verify_at = Instant::now();
        let (mut encryption, mut was_dns_down) = (None, false);
        loop {
            let verify = verify_at <= Instant::now();
            let synced = self.sync(verify).await;
            if verify {
                verify_at = tick::after(VERIFY_PERIOD);
            }
            self.report(member, &synced);
            self.report_encryption(member, &mut encryption);
            self.report_second_address(member);
            let is_dns_down = self.dns_failures.get().is_some_and(|it| it.load(Ordering::Relaxed) >= MAX_DNS_FAILURES);
            if std::mem::replace(&mut was_dns_down, is_dns_down) != is_dns_down {
                report_at_once(member, condition::of_dns(is_dns_down));
            }
            self.synced_at.send_replace(synced.is_ok().then(|| self.engine.world.now()));
            self.save_local_pods();
            tokio::select! {
                _ = inputs.changed() => {}
                _ = verdict.changed() => {}
                _ = dead.changed() => {}
                Ok(()) = services.changed() => {}
                () = self.local_pods_changed.notified() => {}
                () = sleep_until(verify_at) => {}
            }
        }
    }

    fn report(&self, member: &Member, synced: &Result<(), NetworkError>) {
        let problems = self.node().map(NodeNetwork::problems).unwrap_or_default();
        let now = condition::of(self.mode(), &self.topology().settings, synced, &self.verdict.borrow(), &problems);
        member.edit_status(|status| {
            let conditions = status.conditions.get_or_insert_default();
            if conditions.contains(&now) {
                return;
            }
            let failed =
                synced.as_ref().is_err_and(|it| !matches!(it, NetworkError::NotConfigured | NetworkError::NoPodCidr));
            if failed
                || !problems.is_empty()
                || matches!(*self.verdict.borrow(), Verdict::Partial(_) | Verdict::Blocked(_))
            {
                tracing::warn!(reason = now.reason, detail = now.message, "the node's network has a problem");
            } else {
                tracing::info!(reason = now.reason, detail = now.message, "the node's network changed");
            }
            conditions.retain(|condition| condition.type_ != CONDITION);
            // Tools take the last condition for `Ready`, where the kubelet puts it.
            conditions.insert(0, now);
        });
    }

    fn report_encryption(&self, member: &Member, reported: &mut Option<NodeCondition>) {
        let Some(node) = self.node() else { return };
        let now = encryption::condition(node.effective().0.settings.wireguard, node.encryption().as_ref());
        if let Some(now) = now.filter(|now| reported.as_ref() != Some(now)) {
            tracing::info!(reason = now.reason, detail = now.message, "the encryption of Pod traffic changed");
            report_at_once(member, now.clone());
            *reported = Some(now);
        }
    }

    async fn probe(&self, mut prober: Prober) {
        let mut synced = self.synced_at.subscribe();
        loop {
            let works = synced.borrow_and_update().is_some();
            let effective = self.node().map(NodeNetwork::effective);
            if effective.as_ref().is_some_and(|(topology, _)| works && !topology.is_enabled()) {
                prober = Prober::new(None);
                self.publish(&prober);
            }
            let Some((topology, Some(plan))) = effective.filter(|_| works) else {
                let _ = synced.changed().await;
                continue;
            };
            prober.round(&self.options.node_name, &topology, &plan).await;
            self.publish(&prober);
            tick::sleep(if *prober.verdict() == Verdict::Pending { FIRST_PROBE_PERIOD } else { PROBE_PERIOD }).await;
        }
    }

    fn publish(&self, prober: &Prober) {
        self.verdict.send_if_modified(|held| std::mem::replace(held, prober.verdict().clone()) != *held);
    }
}

/// Sets a condition that other machines act on, and sends it without waiting for the next heartbeat.
fn report_at_once(member: &Member, condition: NodeCondition) {
    member.edit_status(|status| {
        let conditions = status.conditions.get_or_insert_default();
        conditions.retain(|it| it.type_ != condition.type_);
        conditions.insert(0, condition);
    });
    member.urgent.notify_one();
}

fn engine_error(error: bollard::errors::Error) -> NetworkError {
    NetworkError::Program { program: "Docker".to_owned(), message: engine::message(&error) }
}
