//! Joins a cluster as a node, and writes the agent's credentials and configuration.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use barque_admin::bootstrap::{self, RequestError};
use barque_admin::join::{NodeAdmitted, NodeAsked};
use barque_admin::messages::NodeAdmission;
use barque_admin::pace::Pace;
use barque_admin::paths::NODE_CONFIG;
use barque_admin::routes::JoinNode;
use barque_agent::Options;
use barque_agent::eviction::shutdown::ShutdownOptions;
use barque_config::UpgradesConfig;
use barque_node_client::Tls;
use barque_pki::{CertificatePaths, Subject};
use barque_process::{errln, files, outln};
use tokio::time::Instant;

use crate::addresses::{Reach, add_name};
use crate::config_file::{self, Detail};
use crate::error::Error;
use crate::invitation::Invitation;
use crate::master::Identity;

/// The default of [`Spec::logs_listen`].
pub const LOGS_LISTEN: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), 10250);

/// A node to set up.
#[derive(Debug)]
pub struct Spec {
    /// Who it is.
    pub identity: Identity,
    /// Whether the address is configured. Otherwise the agent detects it at each start.
    pub pin_address: bool,
    /// How it is reached from outside its site.
    pub reach: Reach,
    /// For credentials and configuration.
    pub dir: PathBuf,
    /// For the agent's data.
    pub data_dir: PathBuf,
    /// Where masters fetch logs and reach into containers.
    pub logs_listen: SocketAddr,
    /// How long to wait, if the token requires approval.
    pub approval_timeout: Duration,
}

/// A node that has joined.
#[derive(Debug)]
pub struct Joined {
    /// The configuration file.
    pub path: PathBuf,
    pub(crate) options: Options,
    /// Names that were requested and are not in the certificate.
    withheld: Vec<String>,
}

impl Joined {
    /// Reports withheld names on standard error.
    pub fn print_notes(&self) {
        for name in &self.withheld {
            errln!("note: {name} is reserved for masters and was left out of the node's certificate");
        }
    }
}

/// Fails if the directory holds a node's configuration.
pub fn check_absent(dir: &Path) -> Result<(), Error> {
    let config = dir.join(NODE_CONFIG);
    if config.exists() {
        return Err(Error::NodeExists { name: Options::read(&config)?.node_name, config });
    }
    Ok(())
}

/// Joins, after approval if the token requires it.
pub async fn join(spec: &Spec, invitation: &Invitation, detail: Detail) -> Result<Joined, Error> {
    check_absent(&spec.dir)?;
    let mut identity = spec.identity.clone();
    let split = spec.reach.split(&identity.address, &spec.dir);
    if let Some(external) = split.external {
        add_name(&mut identity, external);
        if spec.reach.external.is_none() {
            errln!(
                "note: {external} is this machine's external address, at which LoadBalancer Services and Ingresses \
                 will respond; to prevent that, remove externalAddress from {NODE_CONFIG}"
            );
        }
    }
    files::create_dir(&spec.dir)?;
    let dir = std::path::absolute(&spec.dir).map_err(Error::file("find", &spec.dir))?;
    let names: Vec<String> = std::iter::once(identity.address.clone()).chain(identity.also.iter().cloned()).collect();
    let (key, admitted) = request_certificate(&identity.name, &names, invitation, spec.approval_timeout).await?;
    let paths = CertificatePaths::new(&dir, "agent");
    let ca = dir.join("ca.crt");
    files::write_secret(&paths.key, key.as_bytes())?;
    files::write(&paths.certificate, admitted.certificate.as_bytes())?;
    files::write(&ca, admitted.authority.as_bytes())?;
    let options = Options {
        node_name: identity.name.clone(),
        mount_namespaces: admitted.mounts_namespaces(),
        masters: admitted.masters,
        data_dir: spec.data_dir.clone(),
        tls: Tls { ca, cert: paths.certificate, key: paths.key, ..Tls::default() },
        zones: Some(identity.zone.clone()).filter(|zone| !zone.is_empty()).into_iter().collect(),
        address: identity.address.parse().ok().filter(|_| spec.pin_address && !split.is_translated),
        address_name: Some(identity.address.clone()).filter(|address| address.parse::<IpAddr>().is_err()),
        external_address: split.external,
        dial_out: spec.reach.dial_out,
        logs_listen: spec.logs_listen,
        shutdown: ShutdownOptions::recommended(),
        upgrades: UpgradesConfig { enabled: admitted.upgrades_enabled },
        ..Options::default()
    };
    let path = dir.join(NODE_CONFIG);
    config_file::write(&path, &options.document(), detail, |document| Options::parse(document).ok())?;
    let issued = barque_pki::inspect::first(&admitted.certificate).map(|issued| issued.names).unwrap_or_default();
    let requested = names.iter().map(|name| name.parse::<IpAddr>().map_or_else(|_| name.clone(), |ip| ip.to_string()));
    Ok(Joined { path, options, withheld: requested.filter(|name| !issued.contains(name)).collect() })
}

/// Has a new key certified for a node. Returns the key (PEM) and the response.
pub(crate) async fn request_certificate(
    name: &str,
    names: &[String],
    invitation: &Invitation,
    approval_timeout: Duration,
) -> Result<(String, NodeAdmitted), Error> {
    let Invitation { token, server, .. } = invitation;
    let (key, request) = barque_pki::request_for(&Subject::node(name, names))?;
    let asked = NodeAsked {
        token_id: token.id.clone(),
        token_secret: token.secret.clone(),
        name: name.to_owned(),
        names: names.to_vec(),
        request,
        replace: invitation.replaces.clone(),
    };
    let remote = bootstrap::connect(server, token).await?;
    let start = Instant::now();
    let mut told = false;
    let mut pace = Pace::for_approval();
    loop {
        let waits_for = match invitation.post(&remote, JoinNode { body: asked.clone() }).await? {
            NodeAdmission::Admitted(node) => return Ok((key, node)),
            NodeAdmission::Pending { waits_for } => waits_for,
        };
        if !told {
            outln!("{name} is waiting for approval: kubectl certificate approve {waits_for}");
            told = true;
        }
        if start.elapsed() > approval_timeout {
            return Err(RequestError::Refused(format!("timed out waiting for approval of {waits_for}")).into());
        }
        pace.pause().await;
    }
}
