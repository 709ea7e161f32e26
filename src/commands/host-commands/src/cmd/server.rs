//! `barque server`: runs one master.

use std::error::Error;
use std::net::SocketAddr;
use std::path::PathBuf;

use barque_config::cluster_settings::{self, ClusterSettings};
use barque_config::{ConfigError, ServerConfig, Source};
use barque_master_core::error::ServerError;
use barque_process::outln;
use barque_settings_rollout::{Loaded, Reload};
use clap::Args;

use crate::logging;

/// Options of `barque server`.
#[derive(Debug, Clone, Args)]
pub struct ServerArgs {
    /// Configuration file (samples: cluster-configs/).
    #[arg(long, env = "BARQUE_CONFIG")]
    pub config: PathBuf,
    /// Validate the configuration and exit.
    #[arg(long)]
    pub check: bool,
    /// Overrides `id` and `name`: selects this master among the members.
    #[arg(long, env = "BARQUE_MEMBER")]
    pub member: Option<String>,
    /// Overrides `dataDir`.
    #[arg(long, env = "BARQUE_DATA_DIR")]
    pub data_dir: Option<PathBuf>,
    /// Overrides `zone`.
    #[arg(long, env = "BARQUE_ZONE")]
    pub zone: Option<String>,
    /// Overrides `api.listen`.
    #[arg(long, env = "BARQUE_API_LISTEN")]
    pub api_listen: Option<SocketAddr>,
    /// Overrides `cluster.listen`.
    #[arg(long, env = "BARQUE_CLUSTER_LISTEN")]
    pub cluster_listen: Option<SocketAddr>,
    /// Overrides `cluster.advertise`.
    #[arg(long, env = "BARQUE_CLUSTER_ADVERTISE")]
    pub cluster_advertise: Option<String>,
    /// Overrides the address of a member, as in `m1=10.0.0.1:6444`.
    #[arg(long, env = "BARQUE_MEMBER_ADDRESSES", value_delimiter = ',')]
    pub member_address: Vec<String>,
    /// Overrides `tls.ca`.
    #[arg(long, env = "BARQUE_TLS_CA")]
    pub tls_ca: Option<PathBuf>,
    /// Overrides `tls.certificate`.
    #[arg(long, env = "BARQUE_TLS_CERTIFICATE")]
    pub tls_certificate: Option<PathBuf>,
    /// Overrides `tls.key`.
    #[arg(long, env = "BARQUE_TLS_KEY")]
    pub tls_key: Option<PathBuf>,
    /// Overrides `auth.tokenFile`.
    #[arg(long, env = "BARQUE_TOKEN_FILE")]
    pub token_file: Option<PathBuf>,
    /// Controllers to run while leader: `*` for all, `-NAME` disables one. Overrides `duties`.
    #[arg(
        long = "controllers",
        visible_alias = "duties",
        value_name = "NAME",
        env = "BARQUE_DUTIES",
        value_delimiter = ',',
        allow_hyphen_values = true
    )]
    pub duties: Option<Vec<String>>,
    /// Overrides `log.level`.
    #[arg(long, env = "BARQUE_LOG")]
    pub log_level: Option<String>,
    /// Overrides `log.json`.
    #[arg(long, env = "BARQUE_LOG_JSON")]
    pub log_json: Option<bool>,
    /// Overrides any other option, as in `timings.nodeGraceMs=5000`.
    #[arg(long, env = "BARQUE_SET", value_delimiter = ',')]
    pub set: Vec<String>,
}

/// Reads a master's configuration with all overrides, over its copy of the cluster's settings, and checks it.
///
/// # Errors
/// When file or overrides are not valid.
pub fn configuration(args: &ServerArgs) -> Result<ServerConfig, ConfigError> {
    Ok(load(args, None)?.config)
}

fn load(args: &ServerArgs, settings: Option<&ClusterSettings>) -> Result<Loaded, ConfigError> {
    let flags = [
        ("member", args.member.is_some()),
        ("member-address", !args.member_address.is_empty()),
        ("zone", args.zone.is_some()),
        ("cluster.advertise", args.cluster_advertise.is_some()),
        ("auth.tokenFile", args.token_file.is_some()),
        ("tls.ca", args.tls_ca.is_some()),
        ("tls.certificate", args.tls_certificate.is_some()),
        ("tls.key", args.tls_key.is_some()),
        ("duties", args.duties.is_some()),
    ];
    let given = flags.into_iter().filter_map(|(option, given)| given.then_some(option));
    let source = Source::read(&args.config, &args.set)?.strict(args.check).with_flags(given);
    source.parse_with(|mut document| {
        let mut overridden = cluster_settings::merge(&mut document, args.data_dir.as_deref(), settings);
        let tokens = "auth.tokenFile".to_owned();
        if args.token_file.is_some()
            && settings.is_some_and(|it| it.get(&tokens).is_some())
            && !overridden.contains(&tokens)
        {
            overridden.push(tokens);
        }
        let config = with_flags(ServerConfig::parse(document)?, args)?;
        if args.check {
            barque_master_core::policy_files::check(&config, true)?;
        }
        Ok(Loaded { config, overridden })
    })
}

fn with_flags(mut config: ServerConfig, args: &ServerArgs) -> Result<ServerConfig, ConfigError> {
    if let Some(name) = &args.member {
        let member = config
            .members
            .iter()
            .find(|m| m.name == *name)
            .ok_or_else(|| ConfigError::Option { option: "member", problem: format!("no member is named {name:?}") })?;
        (config.id, config.name) = (member.id, member.name.clone());
        // The file may be another member's.
        if !member.zone.is_empty() {
            config.zone.clone_from(&member.zone);
        }
        config.role = None;
        config.cluster.advertise = None;
    }
    for entry in &args.member_address {
        let unknown = || ConfigError::Option {
            option: "member-address",
            problem: format!("{entry:?} is not NAME=HOST:PORT of a member"),
        };
        let (name, address) = entry.split_once('=').ok_or_else(unknown)?;
        let member = config.members.iter_mut().find(|m| m.name == name).ok_or_else(unknown)?;
        address.clone_into(&mut member.address);
    }
    if args.cluster_advertise.is_some() {
        config.cluster.advertise.clone_from(&args.cluster_advertise);
    }
    set(&mut config.data_dir, args.data_dir.as_ref());
    set(&mut config.zone, args.zone.as_ref());
    set(&mut config.api.listen, args.api_listen.as_ref());
    set(&mut config.cluster.listen, args.cluster_listen.as_ref());
    set(&mut config.tls.ca, args.tls_ca.as_ref());
    set(&mut config.tls.certificate, args.tls_certificate.as_ref());
    set(&mut config.tls.key, args.tls_key.as_ref());
    set(&mut config.duties, args.duties.as_ref());
    set(&mut config.log.level, args.log_level.as_ref());
    set(&mut config.log.json, args.log_json.as_ref());
    if args.token_file.is_some() {
        config.auth.token_file.clone_from(&args.token_file);
    }
    config.settle();
    barque_master_core::options::check(&config)?;
    Ok(config)
}

fn set<T: Clone>(slot: &mut T, value: Option<&T>) {
    if let Some(value) = value {
        slot.clone_from(value);
    }
}

/// Runs until the master is told to stop.
pub fn run(args: &ServerArgs) -> Result<(), Box<dyn Error>> {
    let config = configuration(args).inspect_err(|_| launch_upgraded(args))?;
    if args.check {
        outln!("ok");
        return Ok(());
    }
    barque_process::inherited::unblock_signals()?;
    barque_upgrade::launch(&config.data_dir);
    logging::install(&config.log)?;
    // Otherwise an arena returns freed memory only while its threads allocate, and RocksDB's can rest for hours.
    #[cfg(feature = "jemalloc")]
    if let Err(error) = tikv_jemalloc_ctl::background_thread::write(true) {
        tracing::warn!(%error, "cannot start the allocator's threads; freed memory is returned later");
    }
    let has_paths = [&args.data_dir, &args.tls_ca, &args.tls_certificate].into_iter().any(Option::is_some);
    let has_addresses = args.api_listen.or(args.cluster_listen).is_some() || args.cluster_advertise.is_some();
    barque_support::enable_doctor(&args.config, has_paths || has_addresses || !args.set.is_empty());
    let own = args.clone();
    let reload: Reload = Box::new(move |settings: &ClusterSettings| load(&own, Some(settings)));
    barque_process::shutdown::run_to_end(barque_server::runtime()?, async {
        match barque_server::start(config, reload).await {
            // Begin again; if there is a later epoch, as part of it.
            Err(ServerError::Superseded(_) | ServerError::Restart) => Err(restart().into()),
            ended => Ok(ended?),
        }
    })
}

/// The cluster's settings may have options that only the upgraded binary knows.
fn launch_upgraded(args: &ServerArgs) {
    let named = || {
        let document = barque_config::overrides::read_with(&args.config, &args.set).ok()?;
        document["dataDir"].as_str().map(PathBuf::from)
    };
    if !args.check
        && let Some(data_dir) = args.data_dir.clone().or_else(named)
    {
        barque_upgrade::launch(&data_dir);
    }
}

/// Puts a new process in the place of this one, with the same arguments. Only
/// returns when that fails.
fn restart() -> std::io::Error {
    match barque_process::program::path() {
        Ok(program) => barque_upgrade::exec(&program),
        Err(error) => error,
    }
}
