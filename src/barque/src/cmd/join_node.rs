//! `barque join-node`: lets this machine join a cluster as a node, with a
//! token; after somebody has approved it, if the token says so.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use barque_admin::bootstrap::{self, RequestError};
use barque_admin::join::{NodeAdmitted, NodeAsked};
use barque_admin::token::Token;
use barque_agent::Options;
use barque_agent::options::Tls;
use barque_config::{AgentConfig, LogConfig};
use barque_pki::{CertificatePaths, Subject};
use barque_process::files;
use clap::Args;
use serde_json::Value;
use tokio::time::{Instant, sleep};

use crate::cmd::init::FoundError;
use crate::cmd::join::JoinError;

/// Between two questions whether the node was approved.
const PAUSE: Duration = Duration::from_secs(2);
/// The configuration, below the directory for it.
const CONFIGURATION: &str = "agent.yaml";

/// Options of `barque join-node`.
#[derive(Debug, Args)]
pub struct JoinNodeArgs {
    /// The token, from `barque cluster token create --role node`.
    #[arg(env = "BARQUE_JOIN_TOKEN", hide_env_values = true)]
    pub token: String,
    /// A master that is up, or a load balancer over all of them, as in
    /// `https://10.0.0.1:6443`.
    #[arg(long, short = 's')]
    pub server: String,
    /// Name of the new node.
    #[arg(long, env = "BARQUE_NAME")]
    pub name: String,
    /// Host name or address at which masters reach this machine.
    #[arg(long)]
    pub address: String,
    /// Further names and addresses for its certificate.
    #[arg(long, value_delimiter = ',')]
    pub also: Vec<String>,
    /// Failure zone that it stands in.
    #[arg(long, env = "BARQUE_ZONE")]
    pub zone: Option<String>,
    /// Where certificates, keys and the configuration go.
    #[arg(long, default_value = "/etc/barque-agent")]
    pub dir: PathBuf,
    /// Where the agent keeps its data.
    #[arg(long, env = "BARQUE_DATA_DIR", default_value = "/var/lib/barque-agent")]
    pub data_dir: PathBuf,
    /// Address and port at which masters fetch logs and reach into containers.
    #[arg(long, default_value = "0.0.0.0:10250")]
    pub logs_listen: SocketAddr,
    /// How long to wait for approval, if the token asks for it.
    #[arg(long, default_value_t = 60)]
    pub wait_minutes: u64,
}

/// Makes sure that there is no agent here.
fn prepare(dir: &Path) -> Result<PathBuf, FoundError> {
    let configuration = dir.join(CONFIGURATION);
    if configuration.exists() {
        return Err(FoundError::Exists { path: configuration });
    }
    files::create_dir(dir)?;
    std::path::absolute(dir).map_err(|source: io::Error| FoundError::Directory { path: dir.to_owned(), source })
}

fn configuration(args: &JoinNodeArgs, paths: &CertificatePaths, ca: PathBuf, masters: Vec<String>) -> AgentConfig {
    let options = Options {
        node_name: args.name.clone(),
        masters,
        data_dir: args.data_dir.clone(),
        tls: Tls { ca, cert: paths.certificate.clone(), key: paths.key.clone(), ..Tls::default() },
        zones: args.zone.iter().cloned().collect(),
        address: args.address.parse::<IpAddr>().ok(),
        logs_listen: args.logs_listen,
        shutdown: barque_agent::options::ShutdownOptions::recommended(),
        ..Options::default()
    };
    AgentConfig { options, log: LogConfig::default() }
}

/// Runs `barque join-node`.
///
/// # Errors
/// When the cluster cannot be reached or refuses, or files cannot be written.
pub async fn run(args: JoinNodeArgs) -> Result<(), JoinError> {
    let token = Token::parse(&args.token).ok_or(JoinError::Token)?;
    let server = args.server.trim_end_matches('/');
    let dir = prepare(&args.dir)?;
    let names: Vec<String> = std::iter::once(args.address.clone()).chain(args.also.iter().cloned()).collect();
    let (key, request) = barque_pki::request_for(&Subject::node(&args.name, &names))?;
    let asked = NodeAsked {
        token_id: token.id.clone(),
        token_secret: token.secret.clone(),
        name: args.name.clone(),
        names,
        request,
    };
    let client = bootstrap::client(server, &token).await?;
    let end = Instant::now() + Duration::from_secs(60 * args.wait_minutes);
    let mut told = false;
    let admitted: NodeAdmitted = loop {
        let answer = bootstrap::post(&client, server, "/barque/v1/join/node", &asked).await?;
        let Some(waits_for) = answer["waitsFor"].as_str() else {
            break serde_json::from_value(answer).map_err(|error| bootstrap::unreadable(server, &error))?;
        };
        if !told {
            println!("{} waits until somebody lets it in: kubectl certificate approve {waits_for}", args.name);
            told = true;
        }
        if Instant::now() > end {
            return Err(RequestError::Refused(format!("nobody has approved {waits_for}")).into());
        }
        sleep(PAUSE).await;
    };
    let paths = CertificatePaths::new(&dir, "agent");
    let ca = dir.join("ca.crt");
    files::write_secret(&paths.key, key.as_bytes())?;
    files::write(&paths.certificate, admitted.certificate.as_bytes())?;
    files::write(&ca, admitted.authority.as_bytes())?;
    let document: Value = configuration(&args, &paths, ca, admitted.masters).to_document();
    let text = serde_yaml::to_string(&document).expect("configurations are plain data");
    let path = dir.join(CONFIGURATION);
    files::write(&path, format!("# Every option is explained in docs/configuration.md.\n{text}").as_bytes())?;
    let issued = barque_pki::inspect::first(&admitted.certificate).map(|issued| issued.names).unwrap_or_default();
    for name in &asked.names {
        let name = name.parse::<IpAddr>().map_or_else(|_| name.clone(), |address| address.to_string());
        if !issued.contains(&name) {
            eprintln!("note: {name} is reserved for masters and was left out of the node's certificate");
        }
    }
    println!("{} joins as a node. Start it:", args.name);
    println!("  barque agent --config {}", path.display());
    Ok(())
}
