//! The arguments of `barque dev`.

use std::ffi::OsString;
use std::path::PathBuf;

use barque_agent::options::SESSIONS_PER_CONNECTION;
use clap::{Args, Subcommand};

/// Options of `barque dev`.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub struct DevArgs {
    /// Something other than starting.
    #[command(subcommand)]
    pub action: Option<DevAction>,
    /// Where everything is kept.
    #[arg(long, env = "BARQUE_DEV_DIR", default_value = ".barque")]
    pub dir: PathBuf,
    /// Number of masters.
    #[arg(long, env = "BARQUE_DEV_MASTERS", default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=9))]
    pub masters: u16,
    /// Number of learners beside them: they serve reads and watches and have no
    /// vote.
    #[arg(long, env = "BARQUE_DEV_LEARNERS", default_value_t = 0, value_parser = clap::value_parser!(u16).range(0..=4))]
    pub learners: u16,
    /// Number of witnesses beside them: they vote and keep no objects.
    #[arg(long, env = "BARQUE_DEV_WITNESSES", default_value_t = 0, value_parser = clap::value_parser!(u16).range(0..=2))]
    pub witnesses: u16,
    /// Zones of the masters in turn, then of learners and witnesses; and of the
    /// nodes in turn. With --hosts: zones of the hosts in turn, each a routed subnet.
    #[arg(long, env = "BARQUE_DEV_ZONES", value_delimiter = ',')]
    pub zones: Vec<String>,
    /// Number of agents on Docker; with --hosts, one for each host [default: 1]
    #[arg(long, env = "BARQUE_DEV_AGENTS", value_parser = clap::value_parser!(u16).range(0..=16))]
    pub agents: Option<u16>,
    /// Spread masters and agents over this many hosts, each with its own network,
    /// processes and Docker engine. Needs root.
    #[arg(long, env = "BARQUE_DEV_HOSTS", conflicts_with = "isolated", value_parser = clap::value_parser!(u16).range(1..=16))]
    pub hosts: Option<u16>,
    /// Number of simulated nodes, all in one further process, or in one for each
    /// zone.
    #[arg(long, env = "BARQUE_DEV_SIMULATED_NODES", default_value_t = 0)]
    pub simulated_nodes: u32,
    /// Pods that each simulated node takes.
    #[arg(long, env = "BARQUE_DEV_SIMULATED_MAX_PODS", default_value_t = 110)]
    pub simulated_max_pods: u32,
    /// Simulated nodes that share a connection to the leader; real ones have their own.
    #[arg(
        long,
        env = "BARQUE_DEV_SIMULATED_SHARING",
        default_value_t = SESSIONS_PER_CONNECTION,
        value_parser = clap::value_parser!(u16).range(1..=i64::from(SESSIONS_PER_CONNECTION))
    )]
    pub simulated_sharing: u16,
    /// First of the ports to use: one that goes over all masters, then one
    /// for clients of each master, then one for peers and agents of each.
    #[arg(long, env = "BARQUE_DEV_BASE_PORT", default_value_t = 6443)]
    pub base_port: u16,
    /// Forget an earlier cluster in the directory.
    #[arg(long)]
    pub fresh: bool,
    /// Settings for each of the masters (see docs/configuration.md).
    #[arg(long, env = "BARQUE_DEV_CONFIG")]
    pub config: Option<PathBuf>,
    /// Give each master a network of its own, so that its cable can be pulled:
    /// `barque dev unplug m1`. As root, with iproute2.
    #[arg(long)]
    pub isolated: bool,
    /// Run this shell command as soon as the cluster is ready, with its
    /// KUBECONFIG and BARQUE_DEV_DIR, and stop everything when it ends.
    #[arg(long)]
    pub run: Option<String>,
}

impl DevArgs {
    /// The number of agents on Docker, with the default filled in.
    pub fn agents(&self) -> u16 {
        self.agents.or(self.hosts).unwrap_or(1)
    }
}

/// What `barque dev` does besides starting.
#[derive(Debug, Subcommand)]
pub enum DevAction {
    /// Start a dead master or agent of a running `barque dev` again.
    Restart {
        /// Its name, as in cluster.json.
        name: String,
        /// The directory of the running cluster.
        #[arg(long, env = "BARQUE_DEV_DIR", default_value = ".barque")]
        dir: PathBuf,
    },
    /// Run a command on a host of a running `barque dev --hosts`.
    Exec {
        /// The host: h1, h2, ...
        host: String,
        /// The program and its arguments.
        #[arg(last = true, required = true)]
        command: Vec<OsString>,
        /// The directory of the running cluster.
        #[arg(long, env = "BARQUE_DEV_DIR", default_value = ".barque")]
        dir: PathBuf,
    },
    /// Copy images from this machine's Docker to the hosts of a running `barque dev --hosts`.
    Load {
        /// Their names.
        #[arg(required = true)]
        images: Vec<String>,
        /// The directory of the running cluster.
        #[arg(long, env = "BARQUE_DEV_DIR", default_value = ".barque")]
        dir: PathBuf,
    },
    /// Pull the cable of masters: they reach each other, nothing else reaches
    /// them, and nobody is told. With --hosts this partitions the members' hosts.
    Unplug {
        /// Their names, as in cluster.json.
        #[arg(required = true)]
        names: Vec<String>,
        /// The directory of the running cluster.
        #[arg(long, env = "BARQUE_DEV_DIR", default_value = ".barque")]
        dir: PathBuf,
    },
    /// Put the cables of masters back.
    Plug {
        /// Their names, as in cluster.json.
        #[arg(required = true)]
        names: Vec<String>,
        /// The directory of the running cluster.
        #[arg(long, env = "BARQUE_DEV_DIR", default_value = ".barque")]
        dir: PathBuf,
    },
}
