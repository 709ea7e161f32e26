//! `barque init`: founds a cluster. Its authority, the keys that all masters
//! share, the first master's configuration and its data, which say that it is
//! the only member, are made on this machine.

use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use barque_admin::join::ClusterNetworks;
use barque_admin::kubeconfig::{self, Endpoint};
use barque_api::world::World;
use barque_config::{
    AdvertisedError, ApiConfig, ClusterConfig, FrontProxyConfig, MemberConfig, ServerConfig, TlsConfig,
};
use barque_pki::certificates::FRONT_PROXY_AUTHORITY;
use barque_pki::{Authority, CertificatePaths, PkiError, Subject};
use barque_process::files::{self, FileError};
use barque_raft::recovery::{self, RecoveryError};
use barque_raft::{Member, MemberRole};
use barque_server::{ServerError, replica};
use barque_store::MasterId;
use clap::Args;

use crate::cmd::init_network::NetworkArgs;

/// File with the keys of what masters store.
pub const ENCRYPTION_KEYS: &str = "encryption.keys";
/// The configuration, below the directory for it.
pub const CONFIGURATION: &str = "server.yaml";
/// Certificates and keys, below the directory for the configuration.
pub const PKI: &str = "pki";
/// The id of a cluster's first master.
const FIRST: u64 = 1;

/// Options of `barque init`.
#[derive(Debug, Args)]
pub struct InitArgs {
    /// Name of the first master.
    #[arg(long, env = "BARQUE_NAME", default_value = "m1")]
    pub name: String,
    /// Host name or address at which others reach this machine.
    #[arg(long)]
    pub address: String,
    /// Further names and addresses for its certificate: a load balancer's, say.
    #[arg(long, value_delimiter = ',')]
    pub also: Vec<String>,
    /// Failure zone that it stands in.
    #[arg(long, env = "BARQUE_ZONE", default_value = "")]
    pub zone: String,
    #[command(flatten)]
    pub place: PlaceArgs,
    /// What kubeconfigs name instead of this master: a load balancer, as in
    /// `https://k.example.com:6443`.
    #[arg(long)]
    pub server: Option<String>,
    #[command(flatten)]
    pub network: NetworkArgs,
}

/// Where a new master keeps its files, and on which ports it listens.
#[derive(Debug, Clone, Args)]
pub struct PlaceArgs {
    /// Where certificates, keys and the configuration go.
    #[arg(long, default_value = "/etc/barque")]
    pub dir: PathBuf,
    /// Where the master keeps its data.
    #[arg(long, env = "BARQUE_DATA_DIR", default_value = "/var/lib/barque")]
    pub data_dir: PathBuf,
    /// Address and port for clients.
    #[arg(long, default_value = "0.0.0.0:6443")]
    pub api_listen: SocketAddr,
    /// Address and port for other masters and agents.
    #[arg(long, default_value = "0.0.0.0:6444")]
    pub cluster_listen: SocketAddr,
}

/// Why a master cannot be set up here.
#[derive(Debug, thiserror::Error)]
pub enum FoundError {
    /// There is one already.
    #[error("{} exists: this machine is a master already, or was one", path.display())]
    Exists {
        /// What there is.
        path: PathBuf,
    },
    /// A directory cannot be looked into.
    #[error("cannot look into {}", path.display())]
    Directory {
        /// Which.
        path: PathBuf,
        /// Why.
        #[source]
        source: io::Error,
    },
    /// Files.
    #[error(transparent)]
    File(#[from] FileError),
    /// Certificates.
    #[error(transparent)]
    Pki(#[from] PkiError),
    /// The address cannot be used.
    #[error(transparent)]
    Address(#[from] AdvertisedError),
    /// The configuration that would be written is not valid.
    #[error(transparent)]
    Config(#[from] barque_config::ConfigError),
    /// The files cannot be used.
    #[error(transparent)]
    Server(#[from] ServerError),
    /// The data cannot be written.
    #[error(transparent)]
    Data(#[from] RecoveryError),
}

/// Makes sure that there is no master here, and makes directories.
pub(crate) fn prepare(place: &PlaceArgs) -> Result<PathBuf, FoundError> {
    let configuration = place.dir.join(CONFIGURATION);
    let pki = place.dir.join(PKI);
    for path in [&configuration, &pki.join("ca.crt")] {
        if path.exists() {
            return Err(FoundError::Exists { path: path.clone() });
        }
    }
    if place.data_dir.exists() {
        let failed = |source| FoundError::Directory { path: place.data_dir.clone(), source };
        if std::fs::read_dir(&place.data_dir).map_err(failed)?.next().is_some() {
            return Err(FoundError::Exists { path: place.data_dir.clone() });
        }
    }
    files::create_dir(&pki)?;
    Ok(pki)
}

/// Who a new master is.
pub(crate) struct Newcomer<'a> {
    pub id: u64,
    pub name: &'a str,
    pub zone: &'a str,
    pub role: MemberRole,
    /// `host:port` for other masters.
    pub advertise: String,
    pub members: Vec<MemberConfig>,
    pub networks: ClusterNetworks,
    pub has_front_proxy: bool,
    pub has_encryption_keys: bool,
}

/// A master's configuration over the files in its directory.
pub(crate) fn configuration(place: &PlaceArgs, master: Newcomer<'_>) -> Result<ServerConfig, FoundError> {
    let absolute = |path: &Path| std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    let pki = absolute(&place.dir).join(PKI);
    let own = CertificatePaths::new(&pki, "master");
    let front = CertificatePaths::new(&pki, "front-proxy");
    let mut config = ServerConfig::minimal(
        master.id,
        master.name,
        absolute(&place.data_dir),
        ApiConfig { listen: place.api_listen, advertise: None },
        ClusterConfig { listen: place.cluster_listen, advertise: Some(master.advertise) },
        TlsConfig { ca: pki.join("ca.crt"), ca_key: None, certificate: own.certificate, key: own.key },
    );
    master.zone.clone_into(&mut config.zone);
    config.role = Some(master.role);
    config.members = master.members;
    config.pod_networks = master.networks.pod_networks;
    config.services = master.networks.services;
    if master.has_front_proxy {
        let ca = pki.join(FRONT_PROXY_AUTHORITY).join("ca.crt");
        config.front_proxy = Some(FrontProxyConfig { ca, certificate: front.certificate, key: front.key });
    }
    if master.has_encryption_keys {
        config.storage.encryption_keys = Some(pki.join(ENCRYPTION_KEYS));
    }
    config.check()?;
    Ok(config)
}

/// Writes a configuration.
pub(crate) fn write_configuration(place: &PlaceArgs, config: &ServerConfig) -> Result<PathBuf, FoundError> {
    let path = place.dir.join(CONFIGURATION);
    let text = serde_yaml::to_string(config).expect("configurations are plain data");
    files::write(&path, format!("# Every option is explained in docs/configuration.md.\n{text}").as_bytes())?;
    Ok(path)
}

/// Runs `barque init`.
///
/// # Errors
/// When there is a cluster here already, or files cannot be written.
pub async fn run(args: &InitArgs) -> Result<(), FoundError> {
    let place = &args.place;
    let advertise = barque_config::advertised(&args.address, place.cluster_listen.port())?;
    // Before any file is written, so that the command can be repeated with other ranges.
    let networks = args.network.networks();
    networks.pod_networks.settings(&networks.services)?;
    networks.pod_networks.check_host(&args.name, &advertise)?;
    networks.pod_networks.check_this_machine().await?;
    let pki = prepare(place)?;
    let now = World::system().now();
    let authority = Authority::open_or_create(&pki, now)?;
    let names: Vec<String> = [args.address.clone(), args.name.clone()]
        .into_iter()
        .chain(args.also.iter().cloned())
        .chain(networks.services.api_address())
        .collect();
    authority.ensure(&CertificatePaths::new(&pki, "master"), &Subject::master(FIRST, &names), now)?;
    files::write_secret(&pki.join(ENCRYPTION_KEYS), barque_raft::KeyRing::new_line().as_bytes())?;
    // Whoever has a certificate of this authority may speak for everybody.
    let front_authority = Authority::open_or_create(&pki.join(FRONT_PROXY_AUTHORITY), now)?;
    front_authority.ensure(&CertificatePaths::new(&pki, "front-proxy"), &Subject::front_proxy(), now)?;

    let own = Member {
        id: MasterId(FIRST),
        name: args.name.clone(),
        address: advertise.clone(),
        zone: args.zone.clone(),
        ..Member::default()
    };
    let master = Newcomer {
        id: FIRST,
        name: &args.name,
        zone: &args.zone,
        role: MemberRole::Voter,
        advertise,
        members: Vec::new(),
        networks,
        has_front_proxy: true,
        has_encryption_keys: true,
    };
    let config = configuration(place, master)?;
    let url = match &args.server {
        Some(server) => server.clone(),
        None => format!("https://{}", barque_config::advertised(&args.address, place.api_listen.port())?),
    };
    let administrator = CertificatePaths::new(&pki, "admin");
    authority.ensure(&administrator, &Subject::administrator(), now)?;
    let kubeconfig = place.dir.join("kubeconfig");
    let endpoint = Endpoint { context: "barque".into(), url };
    kubeconfig::write(&kubeconfig, &[endpoint], &authority.certificate_pem, &administrator)?;
    recovery::found(&replica::replica_options(&config)?, &own)?;
    // Last: with it the machine counts as set up.
    let path = write_configuration(place, &config)?;
    println!("A cluster is founded here. Start its first master:");
    println!("  barque server --config {}", path.display());
    println!("Then, with KUBECONFIG={}:", kubeconfig.display());
    println!("  barque cluster status");
    println!("  barque cluster token create        # prints the command with which another machine joins");
    Ok(())
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::cli::{Cli, Command};
    use crate::cmd::server::ServerArgs;

    fn init(directory: &Path, more: &[&str]) -> Result<(), FoundError> {
        let dir = directory.join("etc").display().to_string();
        let data = directory.join("data").display().to_string();
        let mut line = vec!["barque", "init", "--dir", &dir, "--data-dir", &data];
        line.extend_from_slice(more);
        let Command::Init(args) = Cli::parse_from(line).command else { panic!("not init") };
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
        let path = directory.path().join("etc").join(CONFIGURATION).display().to_string();
        let Command::Server(args) = Cli::parse_from(["barque", "server", "--config", &path]).command else {
            panic!("not server")
        };
        let args: &ServerArgs = &args;
        let config = crate::cmd::server::configuration(args).unwrap();
        assert_eq!((config.id, config.zone.as_str(), config.role()), (1, "a", MemberRole::Voter));
        assert_eq!(config.cluster.advertise.as_deref(), Some("10.0.0.1:6444"));
        let url = barque_server::announce::client_url(&config);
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
        assert!(matches!(again, FoundError::Exists { .. }), "{again}");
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
