//! `barque dev`: a whole cluster on this machine. It starts the same programs
//! that run in production, as child processes, and keeps an eye on them.

pub mod args;
mod cleanup;
mod control;
mod exposure;
mod host_commands;
mod hosts;
mod layout;
mod network;
mod observe;
mod partial;
mod pod_network;
mod power;
mod preflight;
mod process;
mod proxy;
mod remembered;
mod removal;
mod user_command;

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use barque_api::world::World;
use barque_chaos::hosts::BedError;
use barque_chaos::network::NetworkError;
use barque_config::ConfigError;
use barque_pki::PkiError;
use barque_process::files::FileError;
use barque_process::pidfile::PidFileError;
use barque_process::{errln, out, outln};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep};

pub(crate) use self::control::set_fault;
pub use self::control::{plug, power_off, power_on, restart, unplug};
use self::layout::{Layout, Program};
use self::observe::Observer;
use self::process::Processes;
use crate::devtools::dev::args::{DevAction, DevArgs};

/// How long the cluster may take until it is ready.
const READY_TIMEOUT: Duration = Duration::from_mins(2);
/// Added to that for each simulated node.
const READY_PER_NODE: Duration = Duration::from_millis(10);
/// Pause between looks at the members; cluster.json is current within one.
const OBSERVE_PERIOD: Duration = Duration::from_millis(250);
/// Engine socket that agents of a development cluster use.
const DOCKER_SOCKET: &str = "/var/run/docker.sock";

/// Why a development cluster does not start or go on.
#[derive(Debug, thiserror::Error)]
pub enum DevError {
    /// A check before the start has failed.
    #[error(transparent)]
    Preflight(#[from] preflight::Refusal),
    /// The directory cannot be used.
    #[error("cannot use directory {}", path.display())]
    Directory {
        /// Which.
        path: PathBuf,
        /// Why.
        #[source]
        source: std::io::Error,
    },
    /// `--fresh` on a directory that holds something else.
    #[error("{} is not empty and holds no Barque cluster: refusing to clear it", path.display())]
    Foreign {
        /// Which.
        path: PathBuf,
    },
    /// Too high a base port.
    #[error("there are not enough ports above {base}")]
    Ports {
        /// The base port.
        base: u16,
    },
    /// A port is taken.
    #[error("cannot listen on {address}")]
    Listen {
        /// Which address.
        address: std::net::SocketAddr,
        /// Why.
        #[source]
        source: std::io::Error,
    },
    /// The member runs already.
    #[error("{name} is already running, with pid {pid}")]
    Running {
        /// Which member.
        name: String,
        /// Its pid.
        pid: u32,
    },
    /// There is no such member.
    #[error("there is no member {name:?}; there are: {known}")]
    Unknown {
        /// What was asked for.
        name: String,
        /// The names that exist.
        known: String,
    },
    /// A process could not be started.
    #[error("cannot start {name}")]
    Start {
        /// Which member.
        name: String,
        /// Why.
        #[source]
        source: std::io::Error,
    },
    /// The cluster did not become ready.
    #[error("the cluster is not ready after {} s: {missing} (see the files named output.log below {})", READY_TIMEOUT.as_secs(), dir.display())]
    NotReady {
        /// What is missing.
        missing: String,
        /// The cluster's directory.
        dir: PathBuf,
    },
    /// The control socket of a running cluster cannot be used.
    #[error("cannot connect to the `barque dev` of {}", dir.display())]
    Control {
        /// The cluster's directory.
        dir: PathBuf,
        /// Why.
        #[source]
        source: std::io::Error,
    },
    /// The running `barque dev` refused.
    #[error("{0}")]
    Refused(String),
    /// Certificates.
    #[error(transparent)]
    Pki(#[from] PkiError),
    /// Configuration.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// Files.
    #[error(transparent)]
    File(#[from] FileError),
    /// Another `barque dev` has the directory.
    #[error(transparent)]
    Taken(#[from] PidFileError),
    /// Networks of their own.
    #[error("cannot create network namespaces for the masters: {0}")]
    Network(#[from] NetworkError),
    /// The hosts of `--hosts`.
    #[error(transparent)]
    Hosts(#[from] BedError),
    /// The command that the cluster was started for failed.
    #[error("{line}: {status}")]
    Command {
        /// The command.
        line: String,
        /// How it ended.
        status: std::process::ExitStatus,
    },
    /// TLS set-up.
    #[error(transparent)]
    Tls(#[from] barque_pki::tls::TlsError),
    /// Signals cannot be received.
    #[error("cannot install signal handlers")]
    Signals(#[source] std::io::Error),
}

/// Runs `barque dev`.
///
/// # Errors
/// See [`DevError`].
pub async fn run(args: DevArgs) -> Result<(), DevError> {
    match &args.action {
        None => {}
        Some(DevAction::Restart { name, dir }) => {
            outln!("{name} runs with pid {}", control::restart(dir, name).await?);
            return Ok(());
        }
        Some(DevAction::Exec { host, command, dir }) => return host_commands::exec(dir, host, command).await,
        Some(DevAction::Load { images, dir }) => return host_commands::load(dir, images).await,
        Some(DevAction::PowerOff { hosts, dir }) => return control::power_off(dir, hosts).await,
        Some(DevAction::PowerOn { hosts, dir }) => return control::power_on(dir, hosts).await,
        Some(DevAction::Unplug { names, dir }) => return control::unplug(dir, names).await,
        Some(DevAction::Plug { names, dir }) => return control::plug(dir, names).await,
    }
    let dir = layout::directory(&args)?;
    if let Ok(scope) = std::env::var(cleanup::VARIABLE) {
        return Box::pin(cleanup::run(&dir, &scope)).await;
    }
    hosts::check(&args)?;
    let on_hosts = args.hosts.is_some();
    let with_docker = args.agents() > 0 && (on_hosts || preflight::has_docker(&args, &dir).await?);
    let local_docker = with_docker && !on_hosts;
    let containers_reach = if local_docker { barque_agent::docker_host_address(DOCKER_SOCKET).await } else { None };
    cleanup::wait(&dir).await?;
    preflight::check(&args, &dir, with_docker, containers_reach)?;
    if args.fresh {
        Box::pin(cleanup::before_fresh(&dir, local_docker)).await?;
    }
    let _held = Layout::claim(&args)?;
    let run_id: u64 = rand::random();
    let needs_cleaner = local_docker || args.isolated || args.run.is_some();
    let cleaner = needs_cleaner.then(|| cleanup::spawn(&dir, cleanup::Scope { local_docker, run_id })).transpose()?;
    let result = Box::pin(run_cluster(&args, with_docker, containers_reach, run_id)).await;
    if let Some(mut cleaner) = cleaner {
        // It may have been killed already.
        let _ = cleaner.kill().await;
    }
    result
}

/// Starts the cluster, and stops it on a signal or at the end of `--run`.
async fn run_cluster(
    args: &DevArgs,
    with_docker: bool,
    containers_reach: Option<IpAddr>,
    run_id: u64,
) -> Result<(), DevError> {
    let (layout, network) = Layout::prepare(args, with_docker, containers_reach, World::system().now())?;
    let (layout, network) = (Arc::new(layout), network.map(Arc::new));
    let mut interrupts = signal(SignalKind::interrupt()).map_err(DevError::Signals)?;
    let mut terminations = signal(SignalKind::terminate()).map_err(DevError::Signals)?;

    let processes = Arc::new(Mutex::new(Processes::default()));
    let observer = Arc::new(Observer::new(Arc::clone(&layout), Arc::clone(&processes))?);
    let proxy = proxy::listen(layout.proxy, observer.serving()).await?;
    let control = control::listen(Arc::clone(&layout), Arc::clone(&processes), network.clone())?;
    let outcome = async {
        {
            let mut processes = processes.lock().await;
            for member in &layout.members {
                match processes.start(member) {
                    // Left over from a `barque dev` that was killed: adopted.
                    Err(DevError::Running { name, pid }) => outln!("{name} is already running, with pid {pid}"),
                    other => {
                        other?;
                    }
                }
            }
        }
        wait_until_ready(&observer, &layout, &processes, READY_TIMEOUT + READY_PER_NODE * args.simulated_nodes).await?;
        introduce(args, &layout, &observer, with_docker);
        let watching = async {
            loop {
                observer.look().await;
                sleep(OBSERVE_PERIOD).await;
            }
        };
        tokio::select! {
            () = watching => Ok(()),
            ended = user_command::run(args.run.as_deref(), run_id, &layout) => ended,
        }
    };
    let result: Result<(), DevError> = tokio::select! {
        result = outcome => result,
        () = power::reboot_after_resets(&layout, &processes) => Ok(()),
        _ = interrupts.recv() => Ok(()),
        _ = terminations.recv() => Ok(()),
        result = hangup() => result,
    };
    outln!("barque dev: stopping");
    proxy.abort();
    control.abort();
    stop(&layout, &processes).await;
    if args.run.is_some() {
        user_command::terminate(run_id);
    }
    observer.look().await;
    if let Some(network) = network {
        // Others may hold it for another moment.
        network.remove();
    }
    result
}

/// Waits until the terminal is closed. Under `nohup`, which a handler would override, it waits for ever.
async fn hangup() -> Result<(), DevError> {
    let status = barque_process::files::read_text(Path::new("/proc/self/status"))?;
    let ignored = status.lines().find_map(|line| u64::from_str_radix(line.strip_prefix("SigIgn:")?.trim(), 16).ok());
    // SIGHUP is the lowest bit.
    if ignored.is_some_and(|mask| mask & 1 == 1) {
        return std::future::pending().await;
    }
    signal(SignalKind::hangup()).map_err(DevError::Signals)?.recv().await;
    Ok(())
}

async fn wait_until_ready(
    observer: &Observer,
    layout: &Layout,
    processes: &Mutex<Processes>,
    patience: Duration,
) -> Result<(), DevError> {
    let deadline = Instant::now() + patience;
    loop {
        observer.look().await;
        if let Some(dead) = observer.seen().iter().find(|member| member.pid.is_none()) {
            return Err(processes.lock().await.exited(&dead.name, &dead.data_dir));
        }
        let missing = observer.missing().await;
        match missing {
            None => return Ok(()),
            Some(missing) if Instant::now() > deadline => {
                return Err(DevError::NotReady { missing, dir: layout.dir.clone() });
            }
            Some(_) => sleep(OBSERVE_PERIOD / 2).await,
        }
    }
}

fn introduce(args: &DevArgs, layout: &Layout, observer: &Observer, with_docker: bool) {
    outln!("{:<8} {:<9} {:<24} {:>8}", "NAME", "ROLE", "URL", "PID");
    for seen in observer.seen() {
        let pid = seen.pid.map_or_else(|| "-".to_owned(), |pid| pid.to_string());
        outln!("{:<8} {:<9} {:<24} {pid:>8}", seen.name, seen.role, seen.url);
    }
    out!("\n");
    if !layout.hosts.is_empty() {
        introduce_hosts(layout);
    } else if with_docker && !pod_network::may_change_rules() {
        outln!("Without root and nftables, Pods run on Docker's bridge and lack Services, DNS and NetworkPolicy.");
    } else if let Some(why) = layout.pod_network.off_because {
        outln!("Pods run on Docker's bridge and lack NetworkPolicy. The Pod network is off: {why}.");
    }
    if let Some(distance) = args.distance() {
        let (round_trip, loss) = (distance.round_trip.as_millis(), distance.loss_percent);
        outln!("Zones:        {round_trip} ms round trip, {loss}% packet loss in each direction");
    }
    outln!("All masters:  https://{}", layout.proxy);
    outln!("Kubeconfig:   {}", layout.kubeconfig.display());
    out!("\n");
    outln!("Try:");
    outln!("  export KUBECONFIG={}", layout.kubeconfig.display());
    outln!("  kubectl get nodes,namespaces -o wide");
    outln!("  kubectl create configmap hello --from-literal=a=1 && kubectl get configmap hello -o yaml");
    outln!("  kill -9 the leader's pid, write again, then: barque dev restart NAME --dir {}", layout.dir.display());
    out!("\n");
    layout.exposure.introduce(!layout.hosts.is_empty());
    outln!("Ctrl-C stops everything and removes the containers; the state stays in {}.", layout.dir.display());
    // Last, where it is not overlooked.
    if args.agents() > 0 && layout.hosts.is_empty() && preflight::docker_host_differs() {
        outln!("DOCKER_HOST is not used: nodes need a Docker engine that runs as root, at {DOCKER_SOCKET}.");
    }
    if args.agents() > 0 && !with_docker {
        outln!(
            "There is no Docker engine at {DOCKER_SOCKET}: the {} node(s) are simulated, no container really runs.",
            args.agents()
        );
        outln!("Pods will show as Running but serve nothing. For real ones, install or start Docker and pass --fresh.");
    } else if args.simulated_nodes > 0 {
        outln!("The sim-* nodes are simulated: their Pods show as Running but serve nothing.");
    }
    outln!("barque dev: ready");
}

fn introduce_hosts(layout: &Layout) {
    outln!("{:<8} {:<16} {:<12} MEMBERS", "HOST", "ADDRESS", "ZONE");
    for host in &layout.hosts {
        let here = layout.members.iter().filter(|member| member.host.as_ref().is_some_and(|on| on.name == host.name));
        let names: Vec<&str> = here.map(|member| member.name.as_str()).collect();
        let zone = host.zone.as_deref().unwrap_or("-");
        outln!("{:<8} {:<16} {zone:<12} {}", host.name, host.address, names.join(", "));
    }
    let dir = layout.dir.display();
    out!("\n");
    if let Some(bed) = &layout.bed {
        outln!("Storage that all hosts share: {}", bed.shared_dir().display());
    }
    outln!("The hosts reach no registry. As root:");
    outln!("  barque dev load --dir {dir} IMAGE...           # copy images from this machine's Docker");
    outln!("  barque dev exec --dir {dir} h1 -- docker ps    # run a command on a host");
    out!("\n");
}

/// Stops agents first, so that they can report, then removes their
/// containers, then stops the masters: followers before the leader would only
/// cause elections, so all at once.
async fn stop(layout: &Layout, processes: &Mutex<Processes>) {
    let of = |program| layout.members.iter().filter(|m| m.program == program).collect::<Vec<_>>();
    let mut processes = processes.lock().await;
    processes.stop(&of(Program::Agent)).await;
    let mut engines: Vec<PathBuf> = layout
        .hosts
        .iter()
        .filter(|host| host.docker && host.is_on())
        .map(|host| host.handle().docker_socket())
        .collect();
    if layout.has_docker && layout.hosts.is_empty() {
        engines.push(DOCKER_SOCKET.into());
        // On a host, the DNS process ends with the host.
        for agent in of(Program::Agent) {
            barque_agent::services::dns::stop(&agent.data_dir);
        }
    }
    if engines.is_empty() {
        // Nodes may have joined by hand. Where this is not permitted, they left no rules.
        let _ = barque_agent::services::proxy::remove(&layout.cluster_id).await;
    }
    for socket in engines {
        cleanup::remove_containers(&socket.to_string_lossy(), &layout.cluster_id).await;
    }
    for agent in of(Program::Agent) {
        if let Err(error) = barque_agent::docker::volumes::unmount_all(&agent.data_dir) {
            errln!("the volumes of {} could not be unmounted: {error}", agent.name);
        }
    }
    processes.stop(&of(Program::Server)).await;
}
