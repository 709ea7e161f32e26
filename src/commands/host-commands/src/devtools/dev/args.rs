//! The arguments of `barque dev`.

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use barque_agent::options::SESSIONS_PER_CONNECTION;
use barque_chaos::hosts::Distance;
use clap::{Args, Subcommand};

use crate::devtools::addons::AddonArgs;

/// Options of `barque dev`.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub struct DevArgs {
    /// Subcommand; without one, start the cluster.
    #[command(subcommand)]
    pub action: Option<DevAction>,
    /// Directory for data, certificates and logs.
    #[arg(long, env = "BARQUE_DEV_DIR", default_value = ".barque")]
    pub dir: PathBuf,
    /// Number of masters.
    #[arg(long, env = "BARQUE_DEV_MASTERS", default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=9))]
    pub masters: u16,
    /// Number of learners: non-voting members that serve reads and watches.
    #[arg(long, env = "BARQUE_DEV_LEARNERS", default_value_t = 0, value_parser = clap::value_parser!(u16).range(0..=4))]
    pub learners: u16,
    /// Number of witnesses: voting members that store no objects.
    #[arg(long, env = "BARQUE_DEV_WITNESSES", default_value_t = 0, value_parser = clap::value_parser!(u16).range(0..=2))]
    pub witnesses: u16,
    /// Zones, assigned round-robin to members and nodes. With --hosts they are assigned to hosts, and each
    /// is a routed subnet.
    #[arg(long, env = "BARQUE_DEV_ZONES", value_delimiter = ',')]
    pub zones: Vec<String>,
    /// Number of agents on Docker; with --hosts, one for each host [default: 1]
    #[arg(long, env = "BARQUE_DEV_AGENTS", value_parser = clap::value_parser!(u16).range(0..=16))]
    pub agents: Option<u16>,
    /// Spread masters and agents over this many hosts, each with its own network,
    /// processes and Docker engine. Needs root.
    #[arg(long, env = "BARQUE_DEV_HOSTS", conflicts_with = "isolated", value_parser = clap::value_parser!(u16).range(1..=16))]
    pub hosts: Option<u16>,
    /// Number of simulated nodes; those of a zone share a process.
    #[arg(long, env = "BARQUE_DEV_SIMULATED_NODES", default_value_t = 0)]
    pub simulated_nodes: u32,
    /// Pod capacity of each simulated node.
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
    /// First port of the range: the load balancer, then each master's API port, then their cluster ports.
    #[arg(long, env = "BARQUE_DEV_BASE_PORT", default_value_t = 6443)]
    pub base_port: u16,
    /// Delete an existing cluster in the directory first.
    #[arg(long)]
    pub fresh: bool,
    /// Settings for each of the masters (see docs/reference/configuration.md).
    #[arg(long, env = "BARQUE_DEV_CONFIG")]
    pub config: Option<PathBuf>,
    /// Run each master in its own network namespace, for `barque dev partition`. Needs root and iproute2.
    #[arg(long)]
    pub isolated: bool,
    /// Run this shell command as soon as the cluster is ready, with its
    /// KUBECONFIG and BARQUE_DEV_DIR, and stop everything when it ends.
    #[arg(long)]
    pub run: Option<String>,
    /// Give LoadBalancer Services virtual IPs from the hosts' subnet.
    #[arg(long, requires = "hosts", conflicts_with = "zones")]
    pub virtual_ips: bool,
    /// Add this round-trip time between hosts of different zones.
    #[arg(long, value_name = "MS", requires = "hosts", value_parser = clap::value_parser!(u16).range(0..=1000))]
    pub zone_round_trip_ms: Option<u16>,
    /// Drop this share of the packets between hosts of different zones, in each direction.
    #[arg(long, value_name = "PERCENT", requires = "hosts", value_parser = loss_percent)]
    pub zone_loss_percent: Option<f64>,
    /// Add-ons.
    #[command(flatten)]
    pub addons: AddonArgs,
}

impl DevArgs {
    /// The number of agents on Docker, with the default filled in.
    pub fn agents(&self) -> u16 {
        self.agents.or(self.hosts).unwrap_or(1)
    }

    /// The distance between zones, if one was asked for.
    pub(super) fn distance(&self) -> Option<Distance> {
        (self.zone_round_trip_ms.is_some() || self.zone_loss_percent.is_some()).then(|| Distance {
            round_trip: Duration::from_millis(self.zone_round_trip_ms.unwrap_or(0).into()),
            loss_percent: self.zone_loss_percent.unwrap_or(0.0),
        })
    }
}

fn loss_percent(text: &str) -> Result<f64, &'static str> {
    text.parse::<f64>().ok().filter(|percent| (0.0..=50.0).contains(percent)).ok_or("expected a number from 0 to 50")
}

/// What `barque dev` does besides starting.
#[derive(Debug, Subcommand)]
pub enum DevAction {
    /// Restart a stopped master or agent.
    Restart {
        /// Member name, as in cluster.json.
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
        /// Image names.
        #[arg(required = true)]
        images: Vec<String>,
        /// The directory of the running cluster.
        #[arg(long, env = "BARQUE_DEV_DIR", default_value = ".barque")]
        dir: PathBuf,
    },
    /// Cut the power of hosts of a running `barque dev --hosts`.
    PowerOff {
        /// The hosts: h1, h2, ...
        #[arg(required = true)]
        hosts: Vec<String>,
        /// The directory of the running cluster.
        #[arg(long, env = "BARQUE_DEV_DIR", default_value = ".barque")]
        dir: PathBuf,
    },
    /// Boot hosts that were powered off, and start their members.
    PowerOn {
        /// The hosts: h1, h2, ...
        #[arg(required = true)]
        hosts: Vec<String>,
        /// The directory of the running cluster.
        #[arg(long, env = "BARQUE_DEV_DIR", default_value = ".barque")]
        dir: PathBuf,
    },
    /// Partition masters from the rest of the network; with --hosts, their whole hosts.
    #[command(name = "partition", visible_alias = "unplug")]
    Unplug {
        /// Member names, as in cluster.json.
        #[arg(required = true)]
        names: Vec<String>,
        /// The directory of the running cluster.
        #[arg(long, env = "BARQUE_DEV_DIR", default_value = ".barque")]
        dir: PathBuf,
    },
    /// Heal a network partition.
    #[command(name = "heal", visible_alias = "plug")]
    Plug {
        /// Member names, as in cluster.json.
        #[arg(required = true)]
        names: Vec<String>,
        /// The directory of the running cluster.
        #[arg(long, env = "BARQUE_DEV_DIR", default_value = ".barque")]
        dir: PathBuf,
    },
}
