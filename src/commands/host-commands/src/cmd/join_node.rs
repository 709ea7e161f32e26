//! `barque join-node`: writes the files of a node that joins a cluster.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use barque_install::config_file::Detail;
use barque_install::invitation::Invitation;
use barque_install::master::Identity;
use barque_install::{Error, node};
use barque_process::outln;
use clap::Args;

use crate::cmd::doctor::PreflightArgs;
use crate::cmd::reach_flags::ReachFlags;
use barque_client::shared::remedy::quoted;

/// Options of `barque join-node`.
#[derive(Debug, Args)]
pub struct JoinNodeArgs {
    /// The token, from `barque cluster token create --role node`.
    #[arg(env = "BARQUE_JOIN_TOKEN", hide_env_values = true)]
    pub token: String,
    /// A running master or a load balancer, such as `https://10.0.0.1:6443`.
    #[arg(long, short = 's', value_parser = barque_admin::address::server_url)]
    pub server: String,
    /// Name of the new node.
    #[arg(long, env = "BARQUE_NAME")]
    pub name: String,
    /// Host name or address at which masters reach this machine.
    #[arg(long)]
    pub address: String,
    #[command(flatten)]
    pub reach: ReachFlags,
    /// Additional DNS names and IP addresses for the TLS certificate.
    #[arg(long = "tls-san", visible_alias = "also", value_name = "NAME", value_delimiter = ',')]
    pub also: Vec<String>,
    /// Failure zone of this machine.
    #[arg(long, env = "BARQUE_ZONE")]
    pub zone: Option<String>,
    /// Directory for certificates, keys and configuration.
    #[arg(long, default_value = "/etc/barque-agent")]
    pub dir: PathBuf,
    /// Data directory.
    #[arg(long, env = "BARQUE_DATA_DIR", default_value = "/var/lib/barque-agent")]
    pub data_dir: PathBuf,
    /// Listen address for logs, exec and metrics.
    #[arg(long, default_value = "0.0.0.0:10250")]
    pub logs_listen: SocketAddr,
    /// How long to wait for approval, if the token asks for it.
    #[arg(long, default_value_t = 60)]
    pub wait_minutes: u64,
    /// Replace this dead machine; needs a token from `barque cluster token create --replace`.
    #[arg(long, value_name = "OLD")]
    pub replace: Option<String>,
    #[command(flatten)]
    pub preflight: PreflightArgs,
}

/// Runs `barque join-node`.
pub async fn run(args: JoinNodeArgs) -> Result<(), Error> {
    let invitation = Invitation::parse(&args.token, &args.server)?.replacing(args.replace);
    let spec = node::Spec {
        identity: Identity {
            name: args.name,
            address: args.address,
            also: args.also,
            zone: args.zone.unwrap_or_default(),
        },
        pin_address: true,
        reach: args.reach.reach(),
        dir: args.dir,
        data_dir: args.data_dir,
        logs_listen: args.logs_listen,
        approval_timeout: Duration::from_secs(args.wait_minutes.saturating_mul(60)),
    };
    args.preflight.node(&spec).await?;
    if !args.preflight.skip_checks {
        barque_install::doctor::check_node_ports(&spec, &invitation).await?;
    }
    let joined = node::join(&spec, &invitation, Detail::Full).await?;
    joined.print_notes();
    outln!("{} joins as a node. Start it:", spec.identity.name);
    outln!("  barque agent --config {}", quoted(&joined.path.to_string_lossy()));
    Ok(())
}
