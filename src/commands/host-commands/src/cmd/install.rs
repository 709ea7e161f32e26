//! `barque install`: its flags.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use barque_admin::paths::{MASTER_DATA, MASTER_DIR, NODE_DATA};
use barque_install::invitation::Invitation;
use barque_install::master::Place;
use barque_install::{Error, install, node, restore};
use clap::Args;

use crate::cmd::doctor::{PreflightArgs, Role};
use crate::cmd::init_network::NetworkArgs;
use crate::cmd::reach_flags::ReachFlags;
use crate::cmd::restore_flags::RestoreFlags;

/// Options of `barque install`.
#[derive(Debug, Args)]
pub struct InstallArgs {
    /// Join token. Without one, a new cluster is initialized.
    #[arg(env = "BARQUE_JOIN_TOKEN", hide_env_values = true, requires = "server", conflicts_with_all = cluster_flags())]
    token: Option<String>,
    /// A master of the cluster to join, or its load balancer. An installed machine needs no token to find its cluster there.
    #[arg(long, short = 's', conflicts_with_all = cluster_flags())]
    server: Option<String>,
    /// Replace this dead machine; needs a token from `barque cluster token create --replace`.
    #[arg(long, value_name = "OLD", requires = "token", conflicts_with_all = cluster_flags())]
    replace: Option<String>,
    /// What this machine becomes; default: both.
    #[arg(long, value_enum)]
    role: Option<Role>,
    /// Name of this machine in the cluster; default: its host name.
    #[arg(long, env = "BARQUE_NAME")]
    name: Option<String>,
    /// Host name or address at which others reach this machine; default: detected. An installed machine moves to it.
    #[arg(long)]
    address: Option<String>,
    #[command(flatten)]
    reach: ReachFlags,
    /// Failure zone of this machine. An installed machine moves to it.
    #[arg(long, env = "BARQUE_ZONE")]
    zone: Option<String>,
    /// Additional DNS names and IP addresses for the TLS certificate. An installed master gains them.
    #[arg(long, value_name = "NAME", visible_alias = "also", value_delimiter = ',')]
    tls_san: Vec<String>,
    /// Data directory of the master.
    #[arg(long, default_value = MASTER_DATA)]
    data_dir: PathBuf,
    /// Data directory of the node, with its local volumes.
    #[arg(long, default_value = NODE_DATA)]
    agent_data_dir: PathBuf,
    /// Address and port of the API.
    #[arg(long, default_value_t = Place::default().api_listen)]
    api_listen: SocketAddr,
    /// Listen address for Raft peers and agents.
    #[arg(long, default_value_t = Place::default().cluster_listen)]
    cluster_listen: SocketAddr,
    /// Address and port of the node for logs, exec and metrics.
    #[arg(long, default_value_t = node::LOGS_LISTEN)]
    logs_listen: SocketAddr,
    /// How long to wait for each service to become ready.
    #[arg(long, default_value_t = 300)]
    wait_seconds: u64,
    #[command(flatten)]
    preflight: PreflightArgs,
    #[command(flatten, next_help_heading = "Options for a new cluster")]
    network: NetworkArgs,
    #[command(flatten, next_help_heading = "Options for a restore")]
    restore: Box<RestoreFlags>,
    /// Declare the machines off that do not respond, and delete their Nodes, so that all their Pods start elsewhere.
    #[arg(long, requires = "restore", help_heading = "Options for a restore")]
    delete_absent_nodes: bool,
}

/// The flags that a joining machine would ignore, because it inherits these settings.
fn cluster_flags() -> Vec<clap::Id> {
    let network = NetworkArgs::augment_args(clap::Command::new(""));
    let restore = RestoreFlags::augment_args(clap::Command::new(""));
    network.get_arguments().chain(restore.get_arguments()).map(|flag| flag.get_id().clone()).collect()
}

/// Runs `barque install`.
pub async fn run(args: InstallArgs) -> Result<(), Error> {
    let InstallArgs { data_dir, api_listen, cluster_listen, .. } = args;
    let request = install::Request {
        server: args.server.as_deref().map(barque_admin::address::server_url).transpose()?,
        invitation: args
            .token
            .zip(args.server)
            .map(|(token, server)| Invitation::parse(&token, &server))
            .transpose()?
            .map(|invitation| invitation.replacing(args.replace)),
        roles: args.role.map(Into::into),
        name: args.name,
        address: args.address,
        reach: args.reach.reach(),
        zone: args.zone,
        tls_sans: args.tls_san,
        place: Place { dir: MASTER_DIR.into(), data_dir, api_listen, cluster_listen },
        agent_data_dir: args.agent_data_dir,
        logs_listen: args.logs_listen,
        networks: args.network.networks(),
        skip_checks: args.preflight.skip_checks,
        timeout: Duration::from_secs(args.wait_seconds),
    };
    match args.restore.request(&request.networks, request.skip_checks) {
        Some(backup) => {
            let mut plan = args.restore.plan_options();
            plan.can_delete_nodes = true;
            install::install(&request, Some(&backup), plan).await?;
            if args.delete_absent_nodes || plan.is_copy {
                restore::delete_absent_nodes(&request.place).await
            } else {
                Ok(())
            }
        }
        None => install::install(&request, None, restore::PlanOptions::default()).await,
    }
}
