//! `barque server`: one master, put together.

use std::net::SocketAddr;
use std::num::NonZero;
use std::sync::Arc;
use std::time::Duration;

use barque_admin_server::cluster::{ClusterPaths, is_master};
use barque_admin_server::leadership::{LeaderEvents, LeadershipPage};
use barque_admin_server::operations::Operations;
use barque_admin_server::support;
use barque_admin_server::timeline::TimelineService;
use barque_admin_server::upgrades::{self, UpgradePaths};
use barque_admin_server::volumes::VolumePaths;
use barque_api::world::World;
use barque_apiserver::http::SharedRegistry;
use barque_apiserver::{Api, Router, ServerOptions, serve};
use barque_certificates::acme::challenges::ChallengePaths;
use barque_certificates::kubeconfigs::Kubeconfigs;
use barque_certificates::renewals::{CertificatesPage, Issuer, ReservedNames};
use barque_cluster_backups::{self as backup, BackupPaths, Backups};
use barque_config::{ServerConfig, migrate, overrides, switched_off};
use barque_master_core::error::ServerError;
use barque_master_core::fitness::Fitness;
use barque_master_core::nodes::NodeStreams;
use barque_master_core::readiness::{self, Readiness};
use barque_master_core::replica::{check_certificate, form, open, replica_options_with};
use barque_master_core::threads::Threads;
use barque_master_core::vip::VirtualIp;
use barque_master_core::{access, announce, master_names, sessions};
use barque_model::member::MemberRole;
use barque_monitor::{PreviousRun, QuorumWatch, Sender};
use barque_outbound::SharedIdentity;
use barque_pipeline::audit::{Audit, FileOptions, FileSink};
use barque_pipeline::options::PipelineOptions;
use barque_pipeline::pipeline::{Pipeline, PipelineClient};
use barque_pki::certificates::{self, Certificates};
use barque_pki::tls;
use barque_process::pidfile::PidFile;
use barque_process::{parent, shutdown, tick};
use barque_raft::RaftStore;
use barque_runtime::{Client, run_duties};
use barque_settings_rollout::{Active, Gate, Reconciler, Reload, standby};
use barque_shipping::{Copies, Shipping};
use barque_store::Store;
use barque_support::{Collector, Role};
use barque_upgrade::Upgrader;
use barque_volume_backups::VolumeBackups;
use futures::future::BoxFuture;
use tokio::net::{TcpListener, TcpSocket};
use tokio::runtime::{Builder, Runtime};
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;
use tracing::{info, warn};

use crate::aggregation::Aggregation;
use crate::node_access::Reviewer;
use crate::tokens::PodTokenIssuer;
use crate::usage::UsageMetrics;
use crate::usage_history::UsageRecorder;
use crate::{cluster_port, duties, metrics, otlp, reload, witness};

/// Threads for Raft and the connections of other masters: no long list and no slow
/// admission may delay a heartbeat. A second one applies while the first talks, but
/// they wake each other for every message. That pays only with processors to spare:
/// on two, one thread answers a quarter more gets.
fn raft_threads() -> usize {
    if processors() > 4 { 2 } else { 1 }
}

/// Threads for clients. Each has connections of its own, and none wakes another
/// one to share work, so there are as many as can run at once.
fn client_threads() -> usize {
    processors()
}

/// Threads for the connections of agents and their heartbeats: no burst of duties
/// makes a node look dead, or a master silent.
fn agent_threads() -> usize {
    processors().div_ceil(4)
}

/// Threads for all the rest, which is the leader's duties and what agents are told
/// and report for the most part: clients do not wait for a burst of these.
fn duty_threads() -> usize {
    processors()
}

fn processors() -> usize {
    std::thread::available_parallelism().map_or(1, NonZero::get)
}

/// How long leadership may take to be handed over at a graceful stop.
const HAND_OVER_TIMEOUT: Duration = Duration::from_secs(2);
/// Connections that wait to be accepted. Whoever finds no room tries again only after
/// a second; with much more of it, callers would give up before their turn.
const BACKLOG: u32 = 1_024;

/// The runtime for [`start`].
///
/// # Errors
/// When the system gives no threads.
pub fn runtime() -> std::io::Result<Runtime> {
    tick::runtime(Builder::new_multi_thread().worker_threads(duty_threads()).thread_name("duties"))
}

/// Runs until SIGTERM or SIGINT, or until the replica cannot go on. `config` includes
/// the local copy of the cluster's settings.
///
/// # Errors
/// See [`ServerError`].
pub async fn start(config: ServerConfig, reload: Reload) -> Result<(), ServerError> {
    let _held = PidFile::take(&config.data_dir)?;
    if let Err(error) = migrate::close_to_others(&config.data_dir) {
        warn!(%error, directory = %config.data_dir.display(), "other users may be able to read the store");
    }
    let settings = Arc::new(Active::open(config, reload));
    let result = run_master_boxed(&settings).await;
    settings.end(result)
}

/// Behind a trait object, the master and its gRPC services are compiled in this crate, which is optimized
/// for speed, and not in the one that awaits [`start`].
#[inline(never)]
fn run_master_boxed(settings: &Arc<Active>) -> BoxFuture<'_, Result<(), ServerError>> {
    Box::pin(run_master(settings.config.clone(), settings))
}

async fn run_master(config: ServerConfig, settings: &Arc<Active>) -> Result<(), ServerError> {
    // Whoever wants a restart ends this master as a signal does.
    let restart = CancellationToken::new();
    let token = restart.child_token();
    shutdown::on_signal(&token).map_err(ServerError::Signals)?;
    tokio::spawn(parent::watch(token.clone()));

    master_names::ensure_in_certificate(&config, &World::system())?;
    barque_master_core::policy_files::check_pem(&config)?;
    let receivers = barque_master_core::policy_files::read_receivers(&config.notifications)?;
    let ceph = barque_master_core::ceph::Ceph::open(config.volumes.ceph.as_ref())?;
    let previous_run = PreviousRun::read(&config.data_dir);
    let certificates = Certificates::read(&config.tls, tls::front_proxy(&config)?)?;
    check_certificate(&config, &certificates.current().certificate)?;
    let authority = certificates.current().authority.clone();
    let peer_tls = certificates.peers();
    let mut options = replica_options_with(&config, &authority, peer_tls.clone())?;
    barque_raft::duplicate::check(&options).await?;
    let for_agents = Threads::start("agents", agent_threads()).map_err(ServerError::Threads)?;
    let cluster = {
        let _inside = for_agents.handle().enter();
        listen(config.cluster.listen)?
    };
    let api_listener = listen(config.api.listen)?;
    let raft = Threads::start("raft", raft_threads()).map_err(ServerError::Threads)?;
    let upgrader = Upgrader::new(&config.data_dir, config.upgrades.enabled, barque_raft_model::FEATURE_LEVEL);
    options.reads = options.reads.min(upgrader.writable_level());
    let opened = raft.spawn(open(options)).await;
    let store = opened.map_err(|error| ServerError::Stopped(error.to_string()))??;
    if config.role() == MemberRole::Witness {
        drop(api_listener);
        return witness::run(&config, store, cluster, certificates, upgrader, token).await;
    }

    // The write pipeline, and the door of the leader duties into it.
    let world = World::system();
    otlp::start(&config, &world, token.clone());
    let (gate, gate_opener) = Gate::new(Arc::new(store.clone()), settings.is_new);
    let replicated: Arc<dyn Store> = Arc::new(gate);
    let registry = Arc::new(barque_api::kinds::builtin().with(barque_api::kinds::measured()));
    let pipeline =
        Arc::new(Pipeline::new(Arc::clone(&replicated), registry, world.clone(), pipeline_options(&config, &store)?));
    let callbacks = barque_sessions::CallbackService::new(Arc::clone(store.view()));
    let node_streams = Arc::new(NodeStreams::new(Arc::clone(&replicated), certificates.clone(), callbacks.clone()));
    pipeline.outbound().reach_pods(node_streams.clone(), config.pod_networks.routed_ranges());
    let shipping = Shipping::new(&config, store.clone(), Arc::clone(&pipeline), Arc::clone(&node_streams));
    let client: Arc<dyn Client> = Arc::new(PipelineClient::new(Arc::clone(&pipeline)));

    let node_grace = Duration::from_millis(config.timings.node_grace_ms);
    let mut network = config.pod_networks.settings(&config.services)?;
    network.failover = config.failover.for_nodes();
    network.wireguard = config.wireguard.for_nodes();
    // A route that somebody added to the machine must not keep a master from restarting.
    if let Err(error) = config.pod_networks.check_this_machine().await {
        warn!(%error, "pod network check failed");
    }
    let agents = sessions::start(&store, &client, node_grace, network, &world, &token);
    if config.failover.enforces_read_write_once() {
        agents.enforce_read_write_once();
    }
    if config.ports.serves_all_addresses() {
        agents.serve_all_addresses();
    }
    if config.isolates_namespaces() {
        agents.restrict_labels();
    }
    let reviewer = Reviewer::new(Arc::clone(&pipeline));
    let routes = Routes::new(store.peer_service()).add_service(agents.service()).add_service(reviewer.service());
    let routes = routes.add_service(upgrades::service(&upgrader, &store)).add_service(callbacks.server());
    let (copies, verifier) = (Copies::new(Arc::clone(&shipping)), Arc::clone(&reviewer));
    let routes = copies.serve(routes, move |certificate, node| verifier.is_agent_of(certificate, node));
    let collector = Collector::new(Role::Master, config.document());
    let routes = routes.add_service(support::service(&collector, &store));
    let machines = barque_sessions::MachineMonitor::new(agents.liveness());
    let routes = crate::node_links::start(routes, &store, &machines, &certificates, &token);
    let cluster_token = CancellationToken::new();
    let view = Arc::clone(store.view());
    let port =
        cluster_port::serve(cluster, peer_tls, routes, view, raft.handle().clone(), node_grace, cluster_token.clone());
    let mut cluster_port = for_agents.spawn(port);
    let usage = Arc::new(UsageMetrics::new(store.clone(), agents.usage(), certificates.clone()));
    pipeline.take_measurements_from(usage.clone());
    form(&store, &config).await?;
    let api_listener = if standby::is_needed(&store, settings) {
        // Clients are refused at once, and go to another master.
        drop(api_listener);
        if !standby::wait(&store, settings, &token).await? {
            cluster_token.cancel();
            cluster_port.abort();
            return Ok(());
        }
        listen(config.api.listen)?
    } else {
        api_listener
    };

    let access = access::build(&config, &pipeline, &store)?;
    pipeline.set_authorizers(access.authorizers);
    reviewer.start(Arc::clone(&access.identity));

    // Duties, whenever this master leads.
    let duty_token = CancellationToken::new();
    let group = store.clone();
    let live = Arc::new(move || {
        let members = group.serving_members().into_iter();
        members.filter(|member| member.connected).map(|member| member.member.name).collect()
    });
    let front_proxy = SharedIdentity::new(certificates::front_proxy_identity(&config)?);
    tokio::spawn(token.clone().run_until_cancelled_owned(Arc::clone(&machines).run(Arc::clone(store.view()))));
    let heard = duties::Heard { liveness: machines.clone(), usage: agents.usage(), live_masters: live };
    let mut all = duties::all(
        &config,
        &store,
        &pipeline,
        heard,
        &certificates,
        &access.tokens,
        front_proxy.clone(),
        node_streams.clone(),
    )?;
    all.push(agents.duty());
    let volume_backups =
        VolumeBackups::new(config.backups(), store.clone(), Arc::clone(&pipeline), Arc::clone(&node_streams));
    all.push(volume_backups.duty());
    all.push(barque_ceph_volumes::duty(ceph.clone()));
    all.push(shipping.duty());
    all.push(Arc::new(barque_publish::Publisher::new(&config, store.clone(), machines.clone())));
    let balancers = duties::load_balancers(&config, store.clone(), machines);
    if !switched_off(&config.duties)?.contains("service-lb-controller") {
        pipeline.forecast_with(balancers.forecaster());
    }
    all.push(Arc::new(balancers));
    all.push(Arc::new(Aggregation::new(&config, &pipeline, &certificates, front_proxy.clone())?));
    let off = switched_off(&config.duties)?;
    let bootstraps = !off.contains("bootstrap");

    tokio::spawn(announce::run(Arc::clone(&pipeline), announce::identity(&config), token.clone()));
    tokio::spawn(master_names::keep_published(store.clone(), config.clone(), World::system(), token.clone()));
    let backups = Backups::new(store.clone(), &config, World::system());
    tokio::spawn(token.clone().run_until_cancelled_owned(backup::run(Arc::clone(&backups))));

    // Clients.
    let (identity, tokens) = (access.identity, access.tokens);
    let structured = reload::Structured {
        config: config.clone(),
        pipeline: Arc::clone(&pipeline),
        identity: Arc::clone(&identity),
        group: store.clone(),
        issuers: access.issuers,
        audiences: tokens.audiences().to_vec(),
    };
    tokio::spawn(structured.watch(token.clone()));
    let issuer = PodTokenIssuer::new(Arc::clone(&pipeline), Arc::clone(&tokens));
    agents.take_tokens_from(Arc::new(issuer));
    let group = store.clone();
    let reserved: ReservedNames =
        Box::new(move |config| master_names::MasterNames::read(config, &group.view().snapshot()));
    let group = store.clone();
    let is_member = Box::new(move |id| group.status().members.iter().any(|member| member.member.id == id));
    agents.renew_certificates_by(Arc::new(Issuer::new(
        certificates.clone(),
        config.clone(),
        is_member,
        reserved,
        World::system(),
    )));
    tokio::spawn(reload::tokens(config.clone(), Arc::clone(&identity), token.clone()));
    let metrics = SharedRegistry::default();
    metrics::register(&metrics, &config, &store, agents.metrics(), &World::system());
    let readiness = Readiness::new(Arc::clone(&replicated), bootstraps, readiness::PATIENCE);
    // Beside Raft: controllers that keep their threads busy must not look like a lost quorum.
    raft.spawn(Arc::clone(&readiness).follow(Arc::clone(pipeline.quorum()), token.clone()));
    let fitness = Fitness::new(store.clone(), Arc::clone(&readiness));
    let vip = config
        .vip
        .map(|ip| VirtualIp::start(ip, &api_listener, store.clone(), fitness.clone(), World::system(), &for_agents));
    let reconciler =
        Reconciler::new(Arc::clone(settings), store.clone(), fitness.clone(), Arc::clone(&upgrader), World::system());
    let group = store.clone();
    let built_api = Arc::new(std::sync::OnceLock::new());
    let mut router = Router::new(Arc::clone(&pipeline), move |user| is_master(&group, user));
    let operations =
        Operations::new(store.clone(), World::system(), config.authority_key().map(|_| certificates.clone()));
    let sender = Sender::new(receivers, store.cluster_id(), &config.name);
    let watch = QuorumWatch::new(store.clone(), sender, previous_run, World::system());
    for_agents.spawn(token.clone().run_until_cancelled_owned(Arc::clone(&watch).run(Arc::clone(&readiness))));
    let (findings, monitor) = ClusterPaths::new(
        store.clone(),
        Arc::clone(&pipeline),
        Arc::clone(&backups),
        World::system(),
        config.clone(),
        certificates.clone(),
        agents.clone(),
        Arc::clone(&node_streams),
        restart.clone(),
        Arc::clone(settings),
        operations.clone(),
        watch,
        Arc::clone(&built_api),
    )?
    .register(&mut router);
    all.push(monitor);
    all.push(Arc::new(LeaderEvents::new(store.clone(), Arc::clone(&readiness))));
    let timeline = Arc::new(TimelineService::new(store.clone(), Arc::clone(&readiness)));
    all.push(timeline.clone());
    let duties = tokio::spawn(run_duties(Arc::clone(&replicated), client, world, all, off, duty_token.clone()));
    metrics.lock().register_collector(Box::new(findings));
    VolumePaths::new(Arc::clone(&pipeline), Arc::clone(&node_streams), operations.clone()).register(&mut router);
    volume_backups.register(&mut router);
    barque_ceph_volumes::register(&mut router, store.clone(), World::system());
    barque_ceph_volumes::register_images(&mut router, store.clone(), World::system(), ceph);
    shipping.register(&mut router);
    copies.register(&mut router);
    router.route(&timeline, TimelineService::report);
    let usage_recorder = UsageRecorder::new(Arc::clone(&pipeline));
    usage_recorder.register(&mut router);
    tokio::spawn(token.clone().run_until_cancelled_owned(usage_recorder.run(store.clone(), usage)));
    ChallengePaths::new(Arc::new(store.clone()), config.acme.directory_url().is_some()).register(&mut router);
    BackupPaths::new(backups, Arc::clone(&pipeline)).register(&mut router);
    router.route(&Arc::new(LeadershipPage::new(store.clone(), readiness)), LeadershipPage::report);
    router.route(
        &Arc::new(CertificatesPage::new(config.clone(), agents.clone(), World::system())),
        CertificatesPage::report,
    );
    let upgrade_paths = UpgradePaths {
        store: store.clone(),
        nodes: Arc::clone(&node_streams),
        certificates: certificates.clone(),
        upgrader: Arc::clone(&upgrader),
        world: World::system(),
        operations,
    };
    router.route_raw(&Arc::new(upgrade_paths), UpgradePaths::act);
    let streams = Arc::clone(&node_streams);
    support::register(&mut router, collector, store.clone(), streams, certificates.clone(), Arc::clone(&metrics));
    router.assert_serves(barque_admin::routes::ALL);
    let health = Arc::clone(&fitness);
    upgrader.serving(move || barque_apiserver::HealthCheck::check(&*health));
    let api = Api::builder(pipeline)
        .metrics(Arc::clone(&metrics))
        .identity(identity)
        .service_accounts(tokens)
        .check(fitness.clone())
        .own_paths(Arc::new(router))
        .proxy(node_streams);
    let mut api = api.proxy_identity(front_proxy.clone());
    if let Some(proxy) = certificates.front_proxy() {
        api = api.front_proxy(proxy);
    }
    if let Some(audit) = audit(&config, &metrics)? {
        api = api.audit(audit);
    }
    let api = api.options(api_options(&config)).build();
    built_api.get_or_init(|| Arc::downgrade(&api));
    let shedding = fitness.follow(Arc::clone(&api), config.drains_unfit_masters());
    tokio::spawn(token.clone().run_until_cancelled_owned(shedding));
    let api_token = CancellationToken::new();
    let threads = (0..client_threads()).map(|_| Threads::start("api", 1)).collect::<Result<Vec<_>, _>>();
    let threads = threads.map_err(ServerError::Threads)?;
    let runtimes = threads.iter().map(|thread| thread.handle().clone()).collect();
    let (clients_tls, until) = (certificates.clients(), api_token.clone());
    let mut serving = threads[0].spawn(serve(api_listener, clients_tls, Arc::clone(&api), runtimes, until));
    let kubeconfigs = Kubeconfigs {
        store: store.clone(),
        certificates: certificates.clone(),
        config: config.clone(),
        world: World::system(),
    };
    tokio::spawn(token.clone().run_until_cancelled_owned(kubeconfigs.run()));
    tokio::spawn(certificates::keep(certificates, front_proxy, config.clone(), World::system(), token.clone()));
    info!(name = config.name, id = config.id, api = %config.api.listen, cluster = %config.cluster.listen, "master started");

    let result = tokio::select! {
        biased;
        () = token.cancelled() => Ok(()),
        superseded = store.superseded() => Err(ServerError::Superseded(superseded)),
        reason = store.stopped() => Err(match store.is_superseded() {
            Some(superseded) => ServerError::Superseded(superseded),
            None => ServerError::Stopped(reason.unwrap_or_else(|| "no reason given".into())),
        }),
        error = reconciler.run(gate_opener, &restart) => Err(error),
        ended = &mut serving => match ended {
            Ok(Err(error)) => Err(ServerError::Serve(error)),
            _ => Err(ServerError::Stopped("the API listener stopped".into())),
        },
        ended = &mut cluster_port => match ended {
            Ok(Err(error)) => Err(ServerError::ClusterPort(error)),
            _ => Err(ServerError::Stopped("the cluster listener stopped".into())),
        },
    };

    if let Err(ServerError::Superseded(superseded)) = &result {
        // Nothing here counts any more: clients and agents look elsewhere.
        warn!(epoch = %superseded.epoch, peer = %superseded.by, "restarting in a later epoch");
        duty_token.cancel();
        api_token.cancel();
        store.halt().await;
        return result;
    }

    // Leadership goes first, and load balancers look elsewhere, while this
    // master still serves; then clients are drained; the replica and the
    // cluster port go last.
    api.begin_drain();
    let delay = Duration::from_millis(if result.is_ok() { config.connections.drain_delay_ms } else { 0 });
    tokio::join!(hand_over(&store), tokio::time::sleep(delay));
    if let Some(vip) = vip {
        vip.hand_over(|| api_token.cancel()).await;
    }
    duty_token.cancel();
    api_token.cancel();
    if !serving.is_finished() {
        let _ = serving.await;
    }
    let _ = duties.await;
    store.shutdown().await;
    cluster_token.cancel();
    cluster_port.abort();
    info!("master stopped");
    result?;
    if restart.is_cancelled() { Err(ServerError::Restart) } else { Ok(()) }
}

/// The runtime in which this is called watches the socket.
fn listen(address: SocketAddr) -> Result<TcpListener, ServerError> {
    let listening = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }.and_then(|socket| {
        socket.set_reuseaddr(true)?;
        socket.bind(address)?;
        socket.listen(BACKLOG)
    });
    listening.map_err(|source| ServerError::Listen { address, source })
}

fn pipeline_options(config: &ServerConfig, store: &RaftStore) -> Result<PipelineOptions, ServerError> {
    let ports = config.services.node_ports()?;
    let (service_cidr, second_service_cidr) = config.services.blocks()?;
    let admission = barque_master_core::options::admission(&config.admission, access::signing_key(config).is_some())?;
    Ok(PipelineOptions {
        write_timeout: Duration::from_millis(config.timings.request_timeout_ms),
        read_timeout: Duration::from_millis(config.timings.request_timeout_ms),
        service_cidr,
        second_service_cidr,
        node_ports: ports,
        admission,
        reserved: duties::reserved(config, store.clone()),
        checks: duties::write_checks(config)?,
        has_balancer: !switched_off(&config.duties)?.contains("service-lb-controller"),
        ..PipelineOptions::default()
    })
}

fn api_options(config: &ServerConfig) -> ServerOptions {
    ServerOptions {
        drain_timeout: Duration::from_millis(config.connections.drain_timeout_ms),
        goaway_chance: config.connections.goaway_chance,
        connection_age: Some(config.connections.max_age_minutes).filter(|most| *most > 0).map(Duration::from_mins),
        max_in_flight: config.connections.max_requests_in_flight,
        flags: overrides::flags(config),
        ..ServerOptions::default()
    }
}

fn audit(config: &ServerConfig, registry: &SharedRegistry) -> Result<Option<Audit>, ServerError> {
    let Some(audit) = &config.audit else { return Ok(None) };
    let policy = barque_master_core::policy_files::audit(&barque_config::Source::read(&audit.policy_file, &[])?)?;
    let options = FileOptions {
        path: audit.log_file.clone(),
        max_bytes: audit.max_size_mib.max(1) << 20,
        max_backups: audit.max_backups,
        max_age: Duration::from_hours(24 * u64::from(audit.max_age_days)),
    };
    let sink =
        FileSink::open(options).map_err(|source| ServerError::AuditLog { path: audit.log_file.clone(), source })?;
    let name = "apiserver_audit_error";
    registry.lock().register(name, "Audit entries that could not be written", sink.failures().clone());
    Ok(Some(Audit::new(policy, Arc::new(sink))))
}

async fn hand_over(store: &RaftStore) {
    let status = store.status();
    if status.leader != Some(store.id()) {
        return;
    }
    if status.members.iter().filter(|m| m.voter).count() < 2 {
        return;
    }
    if let Err(error) = store.hand_over(None, HAND_OVER_TIMEOUT).await {
        warn!(%error, "leadership transfer failed");
    }
}
