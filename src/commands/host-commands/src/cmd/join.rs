//! `barque join`: writes the files of a master that joins a cluster.

use barque_admin::paths::MASTER_CONFIG;
use barque_client::shared::remedy::quoted;
use barque_install::Error;
use barque_install::config_file::Detail;
use barque_install::invitation::Invitation;
use barque_install::master::{self, Identity, Place};
use barque_process::{errln, outln};
use clap::Args;

use crate::cmd::doctor::PreflightArgs;
use crate::cmd::init::PlaceArgs;
use crate::cmd::reach_flags::ExternalFlag;

/// Options of `barque join`.
#[derive(Debug, Args)]
pub struct JoinArgs {
    /// The token, from `barque cluster token create`.
    #[arg(env = "BARQUE_JOIN_TOKEN", hide_env_values = true)]
    pub token: String,
    /// A running master or a load balancer, such as `https://10.0.0.1:6443`.
    #[arg(long, short = 's', value_parser = barque_admin::address::server_url)]
    pub server: String,
    /// Name of the new master.
    #[arg(long, env = "BARQUE_NAME")]
    pub name: String,
    /// Host name or address at which others reach this machine.
    #[arg(long)]
    pub address: String,
    #[command(flatten)]
    pub external: ExternalFlag,
    /// Additional DNS names and IP addresses for the TLS certificate.
    #[arg(long = "tls-san", visible_alias = "also", value_name = "NAME", value_delimiter = ',')]
    pub also: Vec<String>,
    /// Failure zone of this machine.
    #[arg(long, env = "BARQUE_ZONE", default_value = "")]
    pub zone: String,
    /// Replace this dead machine; needs a token from `barque cluster token create --replace`.
    #[arg(long, value_name = "OLD")]
    pub replace: Option<String>,
    #[command(flatten)]
    pub place: PlaceArgs,
    #[command(flatten)]
    pub preflight: PreflightArgs,
}

/// Runs `barque join`.
pub async fn run(args: JoinArgs) -> Result<(), Error> {
    let invitation = Invitation::parse(&args.token, &args.server)?.replacing(args.replace);
    let place = Place::from(args.place);
    let identity = Identity { name: args.name, address: args.address, also: args.also, zone: args.zone };
    let reach = args.external.reach();
    let identity = reach.certify(identity, &place.dir);
    master::discard_interrupted_join(&place, &invitation)?;
    args.preflight.master(&identity, reach, &place).await?;
    if !args.preflight.skip_checks {
        barque_install::doctor::check_member_ports(&identity, reach, &place, &invitation).await?;
    }
    let config = master::join(&identity, &place, &invitation, Detail::Full).await?;
    if config.authority_key().is_some() {
        errln!("Wrote an administrator's kubeconfig to {}", place.dir.join("kubeconfig").display());
    }
    outln!("{} joins as {} with the id {}. Start it:", config.name, config.role(), config.id);
    outln!("  barque server --config {}", quoted(&place.dir.join(MASTER_CONFIG).to_string_lossy()));
    Ok(())
}
