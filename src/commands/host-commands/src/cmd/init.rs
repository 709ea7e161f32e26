//! `barque init`: writes the files of a new cluster's first master.

use std::net::SocketAddr;
use std::path::PathBuf;

use barque_admin::paths::MASTER_CONFIG;
use barque_client::shared::remedy::quoted;
use barque_install::config_file::Detail;
use barque_install::master::{self, Identity, Place};
use barque_install::{Error, restore};
use barque_process::outln;
use clap::Args;

use crate::cmd::doctor::PreflightArgs;
use crate::cmd::init_network::NetworkArgs;
use crate::cmd::reach_flags::ExternalFlag;
use crate::cmd::restore_flags::RestoreFlags;

/// Options of `barque init`.
#[derive(Debug, Args)]
pub struct InitArgs {
    /// Name of the first master.
    #[arg(long, env = "BARQUE_NAME", default_value = "m1")]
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
    #[command(flatten)]
    pub place: PlaceArgs,
    /// Server URL for the kubeconfig, such as a load balancer's; by default this master.
    #[arg(long, value_parser = barque_admin::address::server_url)]
    pub server: Option<String>,
    #[command(flatten)]
    pub network: NetworkArgs,
    #[command(flatten)]
    pub preflight: PreflightArgs,
    #[command(flatten, next_help_heading = "Options for a restore")]
    pub restore: Box<RestoreFlags>,
}

/// Where a new master keeps its files, and on which ports it listens.
#[derive(Debug, Clone, Args)]
pub struct PlaceArgs {
    /// Directory for certificates, keys and configuration.
    #[arg(long, default_value = "/etc/barque")]
    pub dir: PathBuf,
    /// Data directory.
    #[arg(long, env = "BARQUE_DATA_DIR", default_value = "/var/lib/barque")]
    pub data_dir: PathBuf,
    /// Listen address of the API.
    #[arg(long, default_value = "0.0.0.0:6443")]
    pub api_listen: SocketAddr,
    /// Listen address for Raft peers and agents.
    #[arg(long, default_value = "0.0.0.0:6444")]
    pub cluster_listen: SocketAddr,
}

impl From<PlaceArgs> for Place {
    fn from(PlaceArgs { dir, data_dir, api_listen, cluster_listen }: PlaceArgs) -> Self {
        Self { dir, data_dir, api_listen, cluster_listen }
    }
}

/// Runs `barque init`.
pub async fn run(args: &InitArgs) -> Result<(), Error> {
    let place = Place::from(args.place.clone());
    let identity = Identity {
        name: args.name.clone(),
        address: args.address.clone(),
        also: args.also.clone(),
        zone: args.zone.clone(),
    };
    let reach = args.external.reach();
    let identity = reach.certify(identity, &place.dir);
    let networks = args.network.networks();
    if let Some(backup) = args.restore.request(&networks, args.preflight.skip_checks) {
        args.preflight.machine(&identity, reach, &place).await?;
        let plan = args.restore.plan_options();
        restore::write_master(&backup, plan, &identity, &place, args.server.clone(), None, false).await?;
        restore::finish(&place)?;
        outln!("Cluster restored. Start its first master:");
    } else {
        args.preflight.master(&identity, reach, &place).await?;
        if !args.preflight.skip_checks {
            barque_install::doctor::check_new_network(&identity, reach, &place, &networks).await?;
        }
        master::init(&identity, &place, networks, args.server.clone(), Detail::Full).await?;
        outln!("Cluster initialized. Start its first master:");
    }
    outln!("  barque server --config {}", quoted(&place.dir.join(MASTER_CONFIG).to_string_lossy()));
    outln!("Then, with KUBECONFIG={}:", quoted(&place.dir.join("kubeconfig").to_string_lossy()));
    outln!("  barque cluster status");
    outln!("  barque cluster recovery-key        # prints the key that restores backups: keep it off this machine");
    outln!("  barque cluster token create        # prints the command with which another machine joins");
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use barque_client::Invocation;
    use barque_config::ServerConfig;
    use barque_master_core::replica;
    use barque_model::member::MemberRole;

    use super::*;
    use crate::cli::{Cli, Command};
    use crate::cmd::server::ServerArgs;

    fn init(directory: &Path, more: &[&str]) -> Result<(), Error> {
        let dir = directory.join("etc").display().to_string();
        let data = directory.join("data").display().to_string();
        let mut line = vec!["barque", "init", "--dir", &dir, "--data-dir", &data];
        line.extend_from_slice(more);
        let Invocation::Local(Command::Init(args)) = Cli::read(line).unwrap().command else { panic!("not init") };
        tokio::runtime::Runtime::new().unwrap().block_on(run(&args))
    }

    #[test]
    fn bad_ranges_are_refused_before_anything_is_written() {
        let directory = tempfile::tempdir().unwrap();
        for (flag, range, cause) in [
            ("--pod-cidr", "10.0.0.0/16", "contains 10.0.0.1, the address of m1"),
            ("--pod-cidr", "pods", "is not a network"),
            ("--service-cidr", "10.244.0.0/20", "10.244.0.0/16 overlaps the Service range"),
        ] {
            let error = init(directory.path(), &["--address", "10.0.0.1", flag, range]).unwrap_err().to_string();
            assert!(error.contains(cause), "{error}");
        }
        assert_eq!(directory.path().read_dir().unwrap().count(), 0);
    }

    #[test]
    fn what_init_writes_is_a_configuration_that_a_server_takes() {
        let directory = tempfile::tempdir().unwrap();
        init(directory.path(), &["--address", "10.0.0.1", "--zone", "a"]).unwrap();
        let path = directory.path().join("etc").join(MASTER_CONFIG).display().to_string();
        let Invocation::Local(Command::Server(args)) =
            Cli::read(["barque", "server", "--config", &path]).unwrap().command
        else {
            panic!("not server")
        };
        let args: &ServerArgs = &args;
        let config = crate::cmd::server::configuration(args).unwrap();
        assert_eq!((config.id, config.zone.as_str(), config.role()), (1, "a", MemberRole::Voter));
        assert_eq!(config.cluster.advertise.as_deref(), Some("10.0.0.1:6444"));
        let url = barque_master_core::announce::client_url(&config);
        assert_eq!(url.as_deref(), Some("https://10.0.0.1:6443"), "the certificate names no other address");
        assert_eq!(config.pod_networks, barque_config::PodNetworksConfig::vxlan());
        assert!(config.members.is_empty(), "one that lost its data would found another cluster");
        assert!(config.data_dir.join("log").exists(), "it would wait for others");
        assert!(config.authority_key().is_some(), "it cannot sign for those that join");
        for file in [&config.tls.ca, &config.tls.certificate, &config.tls.key] {
            assert!(file.exists(), "{}", file.display());
        }
        let front = config.front_proxy.as_ref().unwrap();
        assert!(front.certificate.exists() && front.key.exists());
        assert!(barque_pki::certificates::authority_key(&front.ca).is_some(), "nobody could renew the front proxy's");
        let other = replica::replica_options(&ServerConfig { id: 2, ..config.clone() }).err().unwrap().to_string();
        assert!(other.contains("is the certificate of master 1, and this is m1 with the id 2"), "{other}");
        // A second time nothing is overwritten.
        let again = init(directory.path(), &["--address", "10.0.0.1"]).unwrap_err();
        assert!(matches!(again, Error::MasterExists(_)), "{again}");
    }

    #[test]
    fn the_certificate_names_the_external_address() {
        let directory = tempfile::tempdir().unwrap();
        init(directory.path(), &["--address", "10.0.0.1", "--external-address", "203.0.113.1"]).unwrap();
        let certificate = std::fs::read_to_string(directory.path().join("etc/pki/master.crt")).unwrap();
        let names = barque_pki::inspect::first(&certificate).unwrap().names;
        assert!(["10.0.0.1", "203.0.113.1"].map(String::from).iter().all(|it| names.contains(it)), "{names:?}");
    }

    #[test]
    fn data_of_another_master_are_left_alone() {
        let directory = tempfile::tempdir().unwrap();
        std::fs::create_dir_all(directory.path().join("data/state")).unwrap();
        let refused = init(directory.path(), &["--address", "10.0.0.1"]).unwrap_err();
        assert!(refused.to_string().contains("data"), "{refused}");
        assert!(init(directory.path(), &["--address", "a:b:c d"]).is_err());
    }
}
