//! The command line.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Parser, Subcommand};
use serde_json::json;

use crate::kube::{self, Operation, Targets};
use crate::report::{self, Report};
use crate::{
    admission, all, bulk, environment, etcd, failover, memory, nodes, overload, probe, readers, scale, schedule, store,
    takeover, watch, watchers,
};

/// Measures a Kubernetes-compatible server, or three etcd members beside it.
#[derive(Debug, Parser)]
#[command(name = "barque-bench")]
pub struct Cli {
    /// Writes all results as JSON into this file as well.
    #[arg(long, global = true)]
    json: Option<PathBuf>,
    #[command(subcommand)]
    command: Command,
}

/// Where to, and how hard.
#[derive(Debug, Clone, Args)]
pub struct LoadArgs {
    /// Kubeconfig of the server; a local Barque is started without one.
    #[arg(long, env = "KUBECONFIG")]
    kubeconfig: Option<PathBuf>,
    /// Contexts over which clients are spread; by default all that lead to
    /// different servers.
    #[arg(long, value_delimiter = ',')]
    context: Vec<String>,
    /// Asks as a ServiceAccount, which the user of the kubeconfig makes, with a
    /// role for all ConfigMaps and Pods, and leaves there. A local Barque is always asked so.
    #[arg(long)]
    service_account: bool,
    /// Clients, each with one connection and one request at a time.
    #[arg(long, value_delimiter = ',', default_values_t = [1, 64, 512])]
    clients: Vec<usize>,
    /// Seconds of each measurement.
    #[arg(long, default_value_t = 5.0)]
    seconds: f64,
    /// Measurements of each kind; the median is reported.
    #[arg(long, default_value_t = 3)]
    rounds: usize,
    /// Bytes of a value.
    #[arg(long, default_value_t = 1024)]
    bytes: usize,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Pod network throughput and the latency of endpoint changes, on test hosts (needs root).
    Network(crate::network::Arguments),
    /// One agent: Pod start time, the cost of quiet Pods, and leaks, on a test host (needs root).
    Node(crate::agent::Arguments),
    /// Barque, Kubernetes, Swarm and Nomad on test hosts: starts, an update, idle cost and a power cut (needs root).
    Peers(crate::peers::Arguments),
    /// The time to restore a lost cluster on a new test host (needs root).
    Restore(crate::restore::Arguments),
    /// One measurement of `make bench` on running servers, over HTTP/2; prints JSON.
    Drive(crate::drive::Arguments),
    /// One of the bare servers of `drive --floor-directory`.
    #[command(hide = true)]
    FloorMember(crate::floor::Arguments),
    /// Whether a watcher that missed a steady stream of writes can resume on every master of a local Barque; prints JSON.
    Resume(crate::drive::resume::Arguments),
    /// Creates ConfigMaps.
    Create(LoadArgs),
    /// Reads single ConfigMaps, linearizably.
    Get(LoadArgs),
    /// Lists 500 ConfigMaps, linearizably.
    List(LoadArgs),
    /// The same lists in Kubernetes' protobuf.
    ListProtobuf(LoadArgs),
    /// What roles and admission cost: creates of ConfigMaps and Pods on two
    /// local clusters in turns, one with all of it and one without.
    Admission {
        /// Clients.
        #[arg(long, value_delimiter = ',', default_values_t = [64])]
        clients: Vec<usize>,
        /// Seconds of each measurement.
        #[arg(long, default_value_t = 4.0)]
        seconds: f64,
        /// Measurements of each kind; the median is reported.
        #[arg(long, default_value_t = 3)]
        rounds: usize,
    },
    /// Memory of a master while readers hold lists that they do not read.
    SlowReaders {
        /// ConfigMaps created.
        #[arg(long, default_value_t = 20_000)]
        objects: usize,
        /// Bytes of a value.
        #[arg(long, default_value_t = 1024)]
        bytes: usize,
        /// Readers.
        #[arg(long, default_value_t = 50)]
        readers: usize,
        /// Pods instead of ConfigMaps.
        #[arg(long, conflicts_with = "bytes")]
        pods: bool,
    },
    /// Lists of many ConfigMaps, in bytes a second.
    Bulk {
        /// ConfigMaps created.
        #[arg(long, default_value_t = 5_000)]
        objects: usize,
        /// Bytes of a value.
        #[arg(long, default_value_t = 1024)]
        bytes: usize,
        /// Lists at once.
        #[arg(long, value_delimiter = ',', default_values_t = [1, 16])]
        clients: Vec<usize>,
        /// Seconds of each measurement.
        #[arg(long, default_value_t = 5.0)]
        seconds: f64,
    },
    /// Memory of watchers that have nothing to see, and what writes notice of
    /// them.
    IdleWatchers {
        /// Watchers, spread over all masters.
        #[arg(long, default_value_t = 1_000)]
        watchers: usize,
        /// So many share an HTTP/2 connection; with 0, each has one of HTTP/1.
        #[arg(long, default_value_t = 0)]
        sharing: usize,
        /// Seconds of each measurement.
        #[arg(long, default_value_t = 4.0)]
        seconds: f64,
    },
    /// What quiet simulated nodes cost, and how soon a new leader works for
    /// them.
    Nodes {
        /// Simulated nodes.
        #[arg(long, default_value_t = 1_000)]
        nodes: u32,
        /// Pods that run on them.
        #[arg(long, default_value_t = 0)]
        pods: usize,
        /// So many share a connection; with 1 they are as real ones, and need as many
        /// open files.
        #[arg(long, default_value_t = nodes::SHARING)]
        sharing: u16,
    },
    /// What is still done when ten times the peak rate of creates is offered.
    /// Needs two cores, and more than 4,096 open files.
    Overload {
        /// Seconds of each measurement.
        #[arg(long, default_value_t = 5.0)]
        seconds: f64,
        /// Measurements of each kind; the median is reported.
        #[arg(long, default_value_t = 3)]
        rounds: usize,
    },
    /// The store without an API server, and etcd, in turns.
    Store {
        /// Writers, each with one write under way.
        #[arg(long, value_delimiter = ',', default_values_t = [1, 512])]
        writers: Vec<usize>,
        /// Seconds of each measurement.
        #[arg(long, default_value_t = 5.0)]
        seconds: f64,
        /// Measurements of each kind; the median is reported.
        #[arg(long, default_value_t = 3)]
        rounds: usize,
        /// Directory for the data of all members; on the disk to be measured.
        #[arg(long, default_value = ".")]
        directory: PathBuf,
    },
    /// Patches (merge) ConfigMaps.
    Patch(LoadArgs),
    /// Fans writes out to many watchers.
    Watch {
        #[command(flatten)]
        load: LoadArgs,
        /// Watchers, spread over all servers.
        #[arg(long, default_value_t = 100)]
        watchers: usize,
        /// Writes a second.
        #[arg(long, default_value_t = 100)]
        rate: u32,
        /// Clients that create as fast as they can meanwhile, in another
        /// namespace.
        #[arg(long, default_value_t = 0)]
        writers: usize,
    },
    /// Write gap after kill -9 of the leader.
    Failover {
        /// Kubeconfig of a server, together with --pid.
        #[arg(long, requires = "pid")]
        kubeconfig: Option<PathBuf>,
        /// Kills this process once, instead of the leaders of a local Barque.
        #[arg(long, requires = "kubeconfig")]
        pid: Option<u32>,
        /// Number of kills.
        #[arg(long, default_value_t = 20)]
        kills: usize,
    },
    /// What a change of leader costs: the next write, and until scheduler and
    /// controllers work again.
    Takeover {
        /// How the old leader goes.
        #[arg(long, value_enum, default_value = "kill")]
        way: takeover::Way,
        /// How often.
        #[arg(long, default_value_t = 50)]
        rounds: usize,
    },
    /// Elections that nobody needed while every processor is busy.
    Calm {
        /// For how long.
        #[arg(long, default_value_t = 600)]
        seconds: u64,
        /// Threads that keep processors busy; by default two for each.
        #[arg(long)]
        burners: Option<usize>,
    },
    /// How long it takes until a dead node is known as such, without and with
    /// the leader dying at the same moment.
    LostNode {
        /// How often each.
        #[arg(long, default_value_t = 5)]
        rounds: usize,
    },
    /// Time until a large Deployment is bound.
    Schedule {
        /// Kubeconfig of a server that has nodes; a local Barque is started
        /// without one.
        #[arg(long)]
        kubeconfig: Option<PathBuf>,
        /// Replicas.
        #[arg(long, default_value_t = 1_000)]
        pods: u32,
        /// Use a fresh cluster for each round, and print a line of JSON with the masters'
        /// CPU time and writes per Pod, and their memory.
        #[arg(long, conflicts_with = "kubeconfig")]
        costs: bool,
        /// Size of a Pod, as a multiple of a minimal one's bytes.
        #[arg(long, requires = "costs", value_parser = clap::value_parser!(u32).range(1..=100))]
        pod_size: Option<u32>,
        /// Simulated nodes of a local Barque.
        #[arg(long, default_value_t = 100)]
        nodes: u32,
        /// Measurements; the median is reported.
        #[arg(long, default_value_t = 3)]
        rounds: usize,
    },
    /// Very many Deployments: until all their Pods run, until all are replaced,
    /// and until their namespace is gone, with what that costs.
    Scale(scale::Size),
    /// Resident memory of local masters, idle and full.
    Memory {
        /// ConfigMaps created.
        #[arg(long, default_value_t = 50_000)]
        objects: u64,
        /// Bytes of a value.
        #[arg(long, default_value_t = 1024)]
        bytes: usize,
    },
    /// Resident memory of local masters after many objects were deleted, and after a restart.
    Retained(crate::retained::Arguments),
    /// Puts into and gets from three etcd members, started for it.
    Etcd {
        #[command(flatten)]
        load: LoadArgs,
    },
    /// What the disk and the loopback interface can do at best.
    Probe {
        /// Directory on the disk in question.
        #[arg(long, default_value = ".")]
        directory: PathBuf,
        /// Bytes of each write and message.
        #[arg(long, default_value_t = 1024)]
        bytes: usize,
    },
    /// Everything, Barque and etcd in turns, as one Markdown page.
    All {
        /// A few minutes.
        #[arg(long, conflicts_with = "full")]
        quick: bool,
        /// Long enough to be quoted.
        #[arg(long)]
        full: bool,
        /// Directory for the data of all members; on the disk to be measured.
        #[arg(long)]
        directory: Option<PathBuf>,
    },
    /// The nine targets of speed and size, clause by clause, as one Markdown
    /// table.
    Targets(crate::targets::Plan),
}

/// Does what the command line says.
pub async fn run(cli: Cli) -> Result<(), String> {
    let unwritable = |path: &PathBuf, error: std::io::Error| format!("{}: {error}", path.display());
    if let Some(path) = &cli.json {
        // Fails now, and not after the measurements. Earlier results stay until there are new ones.
        std::fs::File::options().append(true).create(true).open(path).map_err(|error| unwritable(path, error))?;
    }
    let mut report = Report::new(environment::describe());
    let mut outcome = Ok(());
    match cli.command {
        Command::Create(load) => operation(&load, Operation::Create, &mut report).await?,
        Command::Get(load) => operation(&load, Operation::Get, &mut report).await?,
        Command::List(load) => operation(&load, Operation::List, &mut report).await?,
        Command::ListProtobuf(load) => operation(&load, Operation::ListProtobuf, &mut report).await?,
        Command::Admission { clients, seconds, rounds } => {
            admission::run(&clients, Duration::from_secs_f64(seconds), rounds, &mut report).await?;
        }
        Command::SlowReaders { objects, bytes, readers, pods } => {
            let listed = if pods { readers::Listed::Pods } else { readers::Listed::ConfigMaps(bytes) };
            for result in readers::run(objects, listed, readers).await? {
                report.line(&result.to_string());
                report.add("slow readers", json!(result));
            }
        }
        Command::Bulk { objects, bytes, clients, seconds } => {
            bulk::run(objects, bytes, &clients, Duration::from_secs_f64(seconds), &mut report).await?;
        }
        Command::IdleWatchers { watchers, sharing, seconds } => {
            watchers::run(watchers, sharing, Duration::from_secs_f64(seconds), &mut report).await?;
        }
        Command::Nodes { nodes, pods, sharing } => nodes::run(nodes, pods, sharing, &mut report).await?,
        Command::Overload { seconds, rounds } => {
            overload::run(Duration::from_secs_f64(seconds), rounds, &mut report).await?;
        }
        Command::Store { writers, seconds, rounds, directory } => {
            store::run(&writers, Duration::from_secs_f64(seconds), rounds, &directory, &mut report).await?;
        }
        Command::Patch(load) => operation(&load, Operation::Patch, &mut report).await?,
        Command::Watch { load, watchers, rate, writers } => {
            let targets = targets(&load).await?;
            let result = watch::run(&targets.targets, watchers, rate, writers, seconds(&load), load.bytes).await?;
            report.line(&result.to_string());
            report.add("watch", json!(result));
        }
        Command::Failover { kubeconfig, pid, kills } => {
            let gaps = match (kubeconfig, pid) {
                (Some(path), Some(pid)) => vec![failover::kill_once(&Targets::read(&path, &[])?, pid).await?],
                _ => failover::kill_leaders(kills, None).await?,
            };
            let result = failover::Gaps::new(gaps);
            report.line(&result.to_string());
            report.add("failover", json!(result));
        }
        Command::Takeover { way, rounds } => {
            let result = takeover::run(way, rounds).await?;
            report.line(&result.to_string());
            report.add("takeover", json!(result));
        }
        Command::Calm { seconds, burners } => {
            let result = takeover::calm(Duration::from_secs(seconds), burners).await?;
            report.line(&result.to_string());
            report.add("calm", json!(result));
        }
        Command::LostNode { rounds } => {
            let result = takeover::lost_node(rounds).await?;
            report.line(&result.to_string());
            report.add("lost node", json!(result));
        }
        Command::Drive(arguments) => {
            let result = crate::drive::run(arguments).await?;
            report.line(&result.to_string());
            report.add("drive", result);
        }
        Command::FloorMember(arguments) => {
            let served = tokio::task::spawn_blocking(move || crate::floor::serve(&arguments)).await;
            served.map_err(|error| error.to_string())?.map_err(|error| error.to_string())?;
        }
        Command::Resume(arguments) => outcome = crate::drive::resume::run(arguments, &mut report).await,
        Command::Schedule { costs: true, pods, pod_size, nodes, rounds, .. } => {
            for _ in 0..rounds {
                let result = schedule::costs::run(pods, nodes, pod_size.unwrap_or(1)).await?;
                report.line(&result.to_string());
                report.add("schedule costs", result);
            }
        }
        Command::Schedule { kubeconfig, pods, nodes, rounds, .. } => {
            let results = match kubeconfig {
                Some(path) => schedule::on(&Targets::read(&path, &[])?, pods, rounds).await?,
                None => schedule::local(pods, nodes, rounds, None).await?,
            };
            for result in &results {
                report.line(&result.to_string());
            }
            report.add("schedule", json!(results));
        }
        Command::Scale(size) => scale::run(size, &mut report).await?,
        Command::Memory { objects, bytes } => {
            let result = memory::local(objects, bytes, None).await?;
            report.line(&result.to_string());
            report.add("memory", json!(result));
        }
        Command::Retained(arguments) => crate::retained::run(&arguments, &mut report).await?,
        Command::Restore(arguments) => crate::restore::run(&arguments, &mut report).await?,
        Command::Etcd { load } => {
            let directory = tempfile::tempdir().map_err(|error| error.to_string())?;
            let members = etcd::Members::start(directory.path()).await?;
            for clients in &load.clients {
                let mut samples = Vec::new();
                for _ in 0..load.rounds {
                    samples.push(etcd::puts(&members, *clients, seconds(&load), load.bytes).await?);
                }
                report::add_samples(&mut report, "etcd put", *clients, &samples);
            }
        }
        Command::Probe { directory, bytes } => {
            let result = probe::run(&directory, bytes, Duration::from_secs(3)).await?;
            report.line(&result.to_string());
            report.add("probe", json!(result));
        }
        Command::All { quick: _, full, directory } => {
            let plan = if full { all::Plan::full() } else { all::Plan::quick() };
            all::run(&plan, directory.as_deref(), &mut report).await?;
        }
        Command::Node(arguments) => crate::agent::run(&arguments, &mut report).await?,
        // What could be measured is written down all the same.
        Command::Network(arguments) => crate::network::run(&arguments, &mut report).await?,
        Command::Peers(arguments) => outcome = crate::peers::run(&arguments, &mut report).await,
        Command::Targets(plan) => outcome = crate::targets::run(&plan, &mut report).await,
    }
    if let Some(path) = cli.json {
        std::fs::write(&path, report.json()).map_err(|error| unwritable(&path, error))?;
    }
    outcome
}

fn seconds(load: &LoadArgs) -> Duration {
    Duration::from_secs_f64(load.seconds)
}

/// A server to measure; a local one lives as long as this value.
struct Chosen {
    targets: Targets,
    _local: Option<barque_tests::Cluster>,
}

async fn targets(load: &LoadArgs) -> Result<Chosen, String> {
    if let Some(path) = &load.kubeconfig {
        let given = Targets::read(path, &load.context)?;
        let targets = if load.service_account { given.ordinary().await? } else { given };
        return Ok(Chosen { targets, _local: None });
    }
    let cluster = barque_tests::Cluster::start(barque_tests::Options::default()).await;
    let targets = Targets::of(&cluster).ordinary().await?;
    Ok(Chosen { targets, _local: Some(cluster) })
}

async fn operation(load: &LoadArgs, operation: Operation, report: &mut Report) -> Result<(), String> {
    let chosen = targets(load).await?;
    for clients in &load.clients {
        let mut samples = Vec::new();
        for _ in 0..load.rounds {
            samples.push(kube::measure(&chosen.targets, operation, *clients, seconds(load), load.bytes).await?);
        }
        report::add_samples(report, operation.name(), *clients, &samples);
    }
    Ok(())
}
