//! The composition of an agent process: its nodes, their runtime, their
//! sessions and the log server.

use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use barque_api::world::World;
use barque_api::{machine, names};
use barque_config::AgentError;
use barque_node_client::masters::Masters;
use barque_node_client::renewal;
use barque_support::{Collector, Role};
use barque_upgrade::Upgrader;
use barque_upgrade::rpc::UpgradeService;
use nix::sys::statvfs::statvfs;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tonic::Request;
use tonic::service::Routes;

use crate::address::Selector;
use crate::assignments::Assignments;
use crate::docker::mounts::support::Support;
use crate::docker::pressure::{Manager, Shutdown};
use crate::docker::supply::Supply;
use crate::docker::{self, DockerRuntime};
use crate::engine::{self, Engine, Site};
use crate::fencing::Keeper;
use crate::identity::{Identity, unless_copy};
use crate::member::Member;
use crate::node::{self, Machine, line_of};
use crate::options::{DockerOptions, Options, RuntimeOptions, SimulatedOptions};
use crate::outbox::Outbox;
use crate::pods::env::Runtime;
use crate::pods::named_user;
use crate::runtime::{Page, PodRuntime};
use crate::services::{dns, proxy};
use crate::session::Session;
use crate::simulated::SimulatedRuntime;
use crate::state::StateFile;
use crate::tokens::FromMasters;
use crate::volumes::{node_local, node_volumes};
use crate::{hugepages, logs, quantity};

/// Sessions of simulated nodes opened in one burst at the start.
const OPEN_BURST: usize = 100;
/// Pause between bursts.
const OPEN_PAUSE: Duration = Duration::from_millis(50);

/// An agent process.
pub struct Agent;

impl Agent {
    /// Runs until `shutdown`; containers are left running, unless the machine shuts
    /// down. Masters that are away are no error.
    ///
    /// # Errors
    /// When the agent cannot work at all: wrong options, no container engine,
    /// unreadable certificates, an address that is taken.
    pub async fn serve(mut options: Options, shutdown: CancellationToken) -> Result<(), AgentError> {
        options.check()?;
        let data_dir = options.data_dir.clone();
        std::fs::create_dir_all(&data_dir).map_err(AgentError::file("make", &data_dir))?;
        // Docker wants absolute paths.
        options.data_dir = data_dir.canonicalize().map_err(AgentError::file("find", &data_dir))?;
        // Whatever ends the agent ends all of its tasks.
        let shutdown = shutdown.child_token();
        let _all = shutdown.clone().drop_guard();
        let result = match options.runtime.clone() {
            RuntimeOptions::Docker(docker) => follow_address(&options, &docker, &shutdown).await,
            RuntimeOptions::Simulated(_) if options.provider_id.is_some() => {
                Err(AgentError::Options { option: "providerID", problem: "requires the Docker runtime".to_owned() })
            }
            RuntimeOptions::Simulated(simulated) => run_simulated(&options, simulated, &shutdown).await,
        };
        shutdown.cancel();
        result
    }
}

async fn listen(options: &Options) -> Result<(TcpListener, u16), AgentError> {
    let address = options.logs_listen;
    let failed = |source| AgentError::Listen { address, source };
    let listener = TcpListener::bind(address).await.map_err(failed)?;
    let port = listener.local_addr().map_err(failed)?.port();
    Ok((listener, port))
}

fn masters(options: &Options) -> Arc<Masters> {
    let masters = Masters::new(options.tls.clone(), options.masters.clone(), options.sessions_per_connection);
    Arc::new(masters.remembering(&options.data_dir))
}

fn look_after_certificates(
    options: &Options,
    masters: &Arc<Masters>,
    shutdown: &CancellationToken,
) -> impl Future<Output = ()> + use<> {
    let period = Duration::from_secs(options.certificate_check_seconds.max(1));
    renewal::keep(Arc::clone(masters), options.tls.clone(), period, shutdown.clone())
}

/// The service responds only once the agent has had a session, which makes it healthy.
fn upgrade_routes(options: &Options, masters: &Masters) -> Routes {
    let upgrader = Upgrader::new(&options.data_dir, options.upgrades.enabled, 0);
    upgrader.serving(|| Ok(()));
    let allowed = Arc::clone(&masters.allowed);
    Routes::new(UpgradeService::new(upgrader, move |request: &Request<()>| allowed.admit_named(request).map(drop)))
}

/// Adds the service for support bundles.
fn with_support(routes: Routes, options: &Options, masters: &Masters, runtime: &Arc<dyn PodRuntime>) -> Routes {
    let role = if matches!(options.runtime, RuntimeOptions::Docker(_)) { Role::Node } else { Role::SimulatedNode };
    // Only a path that is not text cannot be encoded.
    let document = serde_json::to_value(options).unwrap_or_else(|error| error.to_string().into());
    let collector = Collector::new(role, document);
    let (allowed, runtime) = (Arc::clone(&masters.allowed), Arc::clone(runtime));
    collector.take_metrics_from(move || Arc::clone(&runtime).page(Page::Metrics));
    routes.add_service(barque_support::rpc::service(collector, move |request| allowed.admit_listed(request).map(drop)))
}

fn fence_after(options: &Options) -> Option<Duration> {
    options.fence_after_seconds.map(Duration::from_secs)
}

/// Runs the agent, and restarts it when the node's address changes. Containers are adopted, as after any restart.
async fn follow_address(
    options: &Options,
    docker: &DockerOptions,
    shutdown: &CancellationToken,
) -> Result<(), AgentError> {
    let selector = Selector::new(options);
    let mut address = selector.initial().await;
    while !shutdown.is_cancelled() {
        let (restart, old) = (shutdown.child_token(), address.ip);
        let mut running = Box::pin(run_docker(options, docker.clone(), old, &restart));
        address = tokio::select! {
            result = &mut running => return result,
            changed = selector.changed(address) => changed,
        };
        tracing::warn!(%old, new = %address.ip, "the node's address changed; restarting the agent");
        restart.cancel();
        running.await?;
    }
    Ok(())
}

async fn run_docker(
    options: &Options,
    docker: DockerOptions,
    address: IpAddr,
    shutdown: &CancellationToken,
) -> Result<(), AgentError> {
    let masters = masters(options);
    // First: the lease of an agent that crashed is running out.
    let keeper = Keeper::start(options, Arc::clone(&masters), shutdown.clone())?;
    let identity = Identity::detect(&options.data_dir, address);
    keeper.fencing.identify(&identity.current);
    let stop = Shutdown::after(shutdown.clone(), keeper.left());
    let shutdown = &stop.token;
    let world = World::system();
    let client = engine::connect(&docker.socket).await?;
    let info = client.info().await.map_err(engine::failed(&docker.socket))?;
    let architecture = info.architecture.clone().unwrap_or_else(|| std::env::consts::ARCH.to_owned());
    let machine = machine(options, address, &info, &architecture);
    let (listener, port) = listen(options).await?;
    let state = StateFile::open(&options.data_dir, &options.node_name, options.tls.key.parent())?
        .with_timeout(barque_process::blocking::WRITE_TIMEOUT);
    let mut held = state.load()?;
    if identity.has_foreign_disk {
        tracing::warn!(
            "this disk was last used by another machine; no Pod starts until the leader has admitted this one"
        );
        held.objects.clear();
    }
    let volumes = node_volumes::directory(&options.data_dir);
    if let Err(error) = node_local::start_records(&options.data_dir, &volumes, !held.cluster_id.is_empty()) {
        tracing::warn!(%error, "cannot record the existing node-local volumes");
    }
    let mut object =
        node::node(options, &options.node_name, options.zones.first().map(String::as_str), &machine, port, world.now());
    object.status.get_or_insert_default().runtime_handlers = Some(Support::runtime_handlers(&info));
    let annotations = object.metadata.annotations.get_or_insert_default();
    annotations.insert(machine::ANNOTATION.to_owned(), identity.current.encode());
    annotations.extend(info.memory_limit.map(|has_cgroup| (machine::MEMORY_CGROUP.to_owned(), has_cgroup.to_string())));
    object.spec.get_or_insert_default().provider_id.clone_from(&options.provider_id);
    named_user::offer(&mut object);
    crate::pods::node_volumes::offer_backups(&mut object);
    crate::pods::compose::offer(&mut object);
    hugepages::advertise(&mut object, &hugepages::pools(Path::new(hugepages::SYSFS)));
    node::keep_headroom(&mut object, options, &machine);
    let own_names = proxy::check().await.is_ok().then(|| IpAddr::V4(dns::address_for(&options.data_dir)));
    let site = Site {
        cluster: held.cluster_id.clone(),
        node: options.node_name.clone(),
        docker,
        cluster_dns: if options.cluster_dns.is_empty() {
            own_names.into_iter().collect()
        } else {
            options.cluster_dns.clone()
        },
        cluster_domain: options.cluster_domain.clone(),
        memory: machine.memory,
    };
    let allocatable = object.status.as_ref().and_then(|status| status.allocatable.clone()).unwrap_or_default();
    let facts = Runtime {
        pod_ips: Vec::new(),
        host_ip: machine.address.clone(),
        allocatable: allocatable.into_iter().map(|(name, amount)| (name, amount.0)).collect(),
        ..Runtime::default()
    };
    let outbox = Arc::new(Outbox::default());
    let engine = Engine { docker: client.clone(), data_dir: options.data_dir.clone(), world: world.clone() };
    let supply = Supply::new(engine.clone(), Arc::clone(&masters), options, &architecture);
    let runtime = DockerRuntime::new(engine, site, facts, architecture, supply, Arc::clone(&outbox), shutdown.clone());
    runtime.manage_cgroups(options, &info).await?;
    runtime.mount_namespaces(options.mount_namespaces);
    runtime.take_tokens_from(Arc::new(FromMasters::new(Arc::clone(&masters))));
    runtime.encrypt_with(state.key());
    runtime.start_csi(options, &mut object)?;
    runtime.start_devices(options)?;
    runtime.enforce_lease(Arc::clone(&keeper.fencing));
    let network = runtime.network(options, address);
    masters.follow_peers(network.machine_lost());
    let as_runtime: Arc<dyn PodRuntime> = runtime.clone();
    tracing::info!(
        node = options.node_name,
        objects = held.objects.len(),
        term = held.highest_term,
        "starting the agent"
    );
    let storage = docker::storage_report::Reporter::new(&runtime, options, &mut object).await;
    let pressure = Manager::new(&runtime, options, &info, &mut object).await;
    let member = Member::new(options.node_name.clone(), object, Arc::clone(&as_runtime), outbox, Some(state), held);
    runtime.report_fencing(&keeper, options, Arc::clone(&member));
    runtime.report_devices(Arc::clone(&member));
    runtime.watch_foreign_containers(Arc::clone(&member));
    let tasks = TaskTracker::new();
    tasks.spawn(Arc::clone(&member).keep(shutdown.clone()));
    network.start(Arc::clone(&member)).await;
    let (tick, reported) = (Arc::clone(&storage.due), Arc::clone(&member));
    tasks.spawn(docker::inventory::report(Arc::clone(&member), client.clone(), tick, shutdown.clone()));
    let reporting = unless_copy(member.verdicts(), move || Arc::clone(&storage).run(Arc::clone(&reported)));
    tasks.spawn(shutdown.clone().run_until_cancelled_owned(reporting));
    stop.arm(&pressure, &member);
    tasks.spawn(pressure.run(Arc::clone(&member)));
    let fencing = Arc::clone(&keeper.fencing);
    let following = identity.follow(member.verdicts(), move |machine| fencing.identify(machine));
    tasks.spawn(shutdown.clone().run_until_cancelled_owned(following));
    // A copy that renewed the certificate, or took the masters' calls, would cut its original off.
    let (own, known, stopping) = (options.clone(), Arc::clone(&masters), shutdown.clone());
    let renewing = unless_copy(member.verdicts(), move || look_after_certificates(&own, &known, &stopping));
    tasks.spawn(shutdown.clone().run_until_cancelled_owned(renewing));
    if options.dial_out {
        let (known, tls, listening) =
            (Arc::clone(&masters), options.tls.clone(), SocketAddr::new(options.logs_listen.ip(), port));
        let offering = unless_copy(member.verdicts(), move || {
            barque_node_client::dial_out::run(Arc::clone(&known), tls.clone(), listening)
        });
        tasks.spawn(shutdown.clone().run_until_cancelled_owned(offering));
    }
    let session = Session::new(member, Arc::clone(&masters), fence_after(options), false);
    tasks.spawn(session.run(shutdown.clone()));
    let (names, routes) = (vec![options.node_name.clone()], upgrade_routes(options, &masters));
    let routes = with_support(routes, options, &masters, &as_runtime);
    let served = logs::serve(listener, &options.tls, masters, as_runtime, names, routes, shutdown.clone()).await;
    shutdown.cancel();
    tasks.close();
    tasks.wait().await;
    runtime.stopped().await;
    served
}

fn machine(options: &Options, address: IpAddr, info: &bollard::models::SystemInfo, architecture: &str) -> Machine {
    let machine_id = line_of("/etc/machine-id");
    let uuid = line_of("/sys/class/dmi/id/product_uuid");
    let storage = statvfs(&options.data_dir).map(|disk| disk.blocks() * disk.fragment_size()).unwrap_or(0);
    Machine {
        cpu_milli: info.ncpu.unwrap_or(0) * 1000,
        memory: info.mem_total.unwrap_or(0),
        storage: i64::try_from(storage).unwrap_or(i64::MAX),
        architecture: names::architecture(architecture).to_owned(),
        os_image: info.operating_system.clone().unwrap_or_default(),
        kernel: info.kernel_version.clone().unwrap_or_default(),
        runtime: format!(
            "docker://{}",
            info.server_version.as_deref().unwrap_or_default().split('+').next().unwrap_or_default()
        ),
        system_uuid: if uuid.is_empty() { machine_id.clone() } else { uuid },
        machine_id,
        boot_id: line_of("/proc/sys/kernel/random/boot_id"),
        address: address.to_string(),
        hostname: options.node_name.clone(),
    }
}

async fn run_simulated(
    options: &Options,
    simulated: SimulatedOptions,
    shutdown: &CancellationToken,
) -> Result<(), AgentError> {
    let world = World::system();
    let (listener, port) = listen(options).await?;
    let address = Selector::new(options).initial().await.ip.to_string();
    let runtime = SimulatedRuntime::new(simulated.clone(), world.clone());
    let as_runtime: Arc<dyn PodRuntime> = runtime.clone();
    let tasks = TaskTracker::new();
    tasks.spawn(Arc::clone(&runtime).run(shutdown.clone()));
    let masters = masters(options);
    let names: Vec<String> =
        (0..simulated.count).map(|n| format!("{}-{}", options.node_name, simulated.first.saturating_add(n))).collect();
    tracing::info!(nodes = names.len(), first = names[0], "starting simulated nodes");
    let amount = |text: &str, read: fn(&str) -> Option<i64>| read(text).unwrap_or(0);
    let boot_id = line_of("/proc/sys/kernel/random/boot_id");
    let mut sessions = Vec::with_capacity(names.len());
    for (index, name) in names.iter().enumerate() {
        let id = world.new_uid();
        let machine = Machine {
            cpu_milli: amount(&simulated.cpu, quantity::milli),
            memory: amount(&simulated.memory, quantity::units),
            storage: amount(&simulated.ephemeral_storage, quantity::units),
            architecture: names::architecture(std::env::consts::ARCH).to_owned(),
            os_image: "Barque simulated node".to_owned(),
            kernel: line_of("/proc/sys/kernel/osrelease"),
            runtime: concat!("simulated://", env!("CARGO_PKG_VERSION")).to_owned(),
            machine_id: id.clone(),
            system_uuid: id,
            boot_id: boot_id.clone(),
            address: address.clone(),
            hostname: name.clone(),
        };
        let zone = (!options.zones.is_empty()).then(|| options.zones[index % options.zones.len()].as_str());
        let mut object = node::node(options, name, zone, &machine, port, world.now());
        crate::pods::compose::offer(&mut object);
        let outbox = Arc::new(Outbox::default());
        runtime.add_node(name, Arc::clone(&outbox), address.clone());
        let (state, held) = kept(simulated.keep_state, &options.data_dir, name)?;
        let member = Member::new(name.clone(), object, Arc::clone(&as_runtime), outbox, state, held);
        if simulated.keep_state {
            tasks.spawn(Arc::clone(&member).keep(shutdown.clone()));
        }
        sessions.push(Session::new(member, Arc::clone(&masters), fence_after(options), names.len() > 1));
    }
    let opener = {
        let (tasks, shutdown) = (tasks.clone(), shutdown.clone());
        async move {
            for (index, session) in sessions.into_iter().enumerate() {
                if index > 0 && index % OPEN_BURST == 0 {
                    tokio::time::sleep(OPEN_PAUSE).await;
                }
                if shutdown.is_cancelled() {
                    return;
                }
                tasks.spawn(session.run(shutdown.clone()));
            }
        }
    };
    tasks.spawn(opener);
    tasks.spawn(look_after_certificates(options, &masters, shutdown));
    let routes = with_support(Routes::default(), options, &masters, &as_runtime);
    let served = logs::serve(listener, &options.tls, masters, as_runtime, names, routes, shutdown.clone()).await;
    shutdown.cancel();
    tasks.close();
    tasks.wait().await;
    served
}

fn kept(keep: bool, data_dir: &Path, name: &str) -> Result<(Option<StateFile>, Assignments), AgentError> {
    if !keep {
        return Ok((None, Assignments::default()));
    }
    let state = StateFile::new(data_dir, name)?;
    let held = state.load()?;
    Ok((Some(state), held))
}

/// Whether a Docker engine answers at this socket.
pub async fn docker_available(socket: &str) -> bool {
    docker::available(socket).await
}

/// This machine's address for containers in the usual network of the engine at
/// `socket`, if it has one.
pub async fn docker_host_address(socket: &str) -> Option<IpAddr> {
    let client = engine::connect(socket).await.ok()?;
    engine::host_address(&client, &DockerOptions::default().network).await.map(IpAddr::V4)
}

/// Removes all containers of a cluster from the engine at `socket`, and the
/// host's rules for its Services.
///
/// # Errors
/// When the engine cannot be reached or refuses.
pub async fn remove_cluster_containers(socket: &str, cluster_id: &str) -> Result<(), AgentError> {
    if let Err(problem) = proxy::remove(cluster_id).await {
        // Where that is not possible there are none.
        tracing::debug!(problem, "cannot remove the Service rules");
    }
    docker::remove_cluster(socket, cluster_id).await
}
