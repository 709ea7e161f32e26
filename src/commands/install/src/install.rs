//! `barque install`: from a bare machine to a running master, node or both.
//! Every step is skipped if its result exists.

mod unapplied;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use barque_admin::join::ClusterNetworks;
use barque_admin::messages::{Entrant, TokenRequest};
use barque_admin::paths::{MASTER_CONFIG, MASTER_DIR, NODE_CONFIG, NODE_DIR};
use barque_admin::remote::Remote;
use barque_admin::routes::{CreateToken, DeleteToken};
use barque_config::ServerConfig;
use barque_model::member::MemberRole;
use barque_process::errors::chain;
use barque_process::{errln, out, outln};

use crate::addresses::Reach;
use crate::config_file::Detail;
use crate::doctor::network::PodNetwork;
use crate::doctor::ports::Joiner;
use crate::doctor::{self, Preflight as _, Target};
use crate::error::Error;
use crate::installed::Installed;
use crate::invitation::Invitation;
use crate::restore::{self, Restore};
use crate::{api, detect, master, needrestart, node, ready, relocate, systemd};

const TOKEN_MINUTES: u64 = 60;
const APPROVAL_TIMEOUT: Duration = Duration::from_hours(1);

/// What to install. What is `None` is taken from an earlier installation, or detected.
#[derive(Debug)]
pub struct Request {
    /// The cluster to join; without one, a new cluster is initialized.
    pub invitation: Option<Invitation>,
    /// A master's URL: that of the invitation, or where an installed machine finds its cluster again.
    pub server: Option<String>,
    /// By default both, except on a witness and on a machine that is only a node already.
    pub roles: Option<doctor::Roles>,
    /// Name of master and node.
    pub name: Option<String>,
    /// Host name or address at which others reach this machine. An installed machine moves to it.
    pub address: Option<String>,
    /// How it is reached from outside its site. Without `address`, a new master is known by its external address.
    pub reach: Reach,
    /// Failure zone.
    pub zone: Option<String>,
    /// Further names in the certificates.
    pub tls_sans: Vec<String>,
    /// The master's directories and ports.
    pub place: master::Place,
    /// The agent's data directory.
    pub agent_data_dir: PathBuf,
    /// The agent's port.
    pub logs_listen: SocketAddr,
    /// The settings of a new cluster.
    pub networks: ClusterNetworks,
    /// Install without preflight checks.
    pub skip_checks: bool,
    /// How long each service may take to become ready.
    pub timeout: Duration,
}

/// Installs, printing its progress. With a backup the cluster comes from that, and the request's invitation and
/// networks are not used.
pub async fn install(request: &Request, backup: Option<&Restore>, plan: restore::PlanOptions) -> Result<(), Error> {
    if !detect::is_root() {
        return Err(Error::NotRoot);
    }
    if !systemd::is_running() {
        return Err(Error::NoSystemd);
    }
    let mut installed = Installed::read(None, None)?;
    let roles = match backup {
        Some(backup) => restore_roles(request, backup, &installed)?,
        None => roles(request, &installed)?,
    };
    let reach = request.reach.or_installed(&installed)?;
    if reach.dial_out && (roles.master || installed.master.is_some()) {
        return Err(Error::MasterDialsOut);
    }
    let identity = identity(request, &installed, roles)?;
    let (new_master, new_node) = (roles.master && installed.master.is_none(), roles.node && installed.node.is_none());
    let unapplied = if backup.is_some() { Vec::new() } else { unapplied::check(request, &installed)? };
    let identity = if new_master { reach.certify(identity, &request.place.dir) } else { identity };
    if (new_master || new_node) && !request.skip_checks {
        outln!("Checking {} ({})", identity.name, identity.address);
        let target = Target {
            address: Some(identity.address.clone()),
            external: reach.external,
            server: request.invitation.as_ref().map(|it| it.server.clone()),
            master: new_master.then(|| request.place.clone()),
            node: new_node.then(|| doctor::NodeTarget::new(request.agent_data_dir.clone(), request.logs_listen)),
        };
        let mut report = doctor::before_install(&target).await;
        let network = match (&installed.master, &request.invitation) {
            (Some(config), invitation) => PodNetwork::of_master(config, invitation.is_some())?,
            (None, Some(invitation)) => PodNetwork::assumed(new_node && invitation.needs_wireguard().await?, true)?,
            (None, None) if backup.is_some() => PodNetwork::assumed(false, false)?,
            (None, None) => PodNetwork::of_new_cluster(&request.networks)?,
        };
        let joiner = Joiner {
            address: &identity.address,
            reach,
            dir: Path::new(NODE_DIR),
            master: new_master.then_some(&request.place),
            node: new_node.then_some(request.logs_listen),
        };
        report.findings.extend(network.check(&joiner).await);
        if new_node && network.is_encrypted() {
            doctor::require_wireguard(&mut report).await;
        }
        if request.invitation.is_none() && request.networks.ingress.enabled == Some(false) {
            report.findings.retain(|it| it.check != doctor::ingress::CHECK);
        }
        if let Some(vip) = request.networks.vip.filter(|_| new_master && backup.is_none()) {
            doctor::require_unused(&mut report, vip).await;
        }
        out!("{report}");
        report.into_preflight_result()?;
        // An installed master invites its own node, and does not use the invitation.
        let joins = backup.is_none() && (new_master || !roles.master);
        if let Some(invitation) = request.invitation.as_ref().filter(|_| joins) {
            let report = doctor::ports::check(&joiner, invitation).await?;
            out!("{report}");
            report.into_detailed_result()?;
        }
    }
    let change = relocate::Change {
        identity: &identity,
        is_address_given: request.address.is_some(),
        zone: request.zone.as_deref(),
        server: request.server.as_deref(),
        invitation: request.invitation.as_ref(),
        skip_checks: request.skip_checks,
        approval_timeout: APPROVAL_TIMEOUT,
        timeout: request.timeout,
    };
    let pending = relocate::apply(&change, &mut installed).await?;
    let mut admin = None;
    if roles.master {
        let config = match backup {
            Some(backup) => {
                let ca = installed.ca();
                restore::write_master(backup, plan, &identity, &request.place, None, ca.as_deref(), new_node).await?
            }
            None => set_up_master(request, &identity, installed.master.take()).await?,
        };
        needrestart::install(Path::new(needrestart::DIR))?;
        systemd::MASTER.install().await?;
        admin = start_master(&config, &pending, request.timeout).await?;
        installed.master = Some(config);
    } else if let Some(config) = &installed.master {
        admin = local_admin(config)?;
    }
    // Only a join with the given token replaces a machine, and a master invites its own node.
    if let Some(old) = request.invitation.as_ref().and_then(|it| it.replaces.as_ref())
        && !new_master
        && (admin.is_some() || !new_node)
    {
        errln!("note: this machine has already joined, so this run does not remove {old}");
    }
    if roles.node && !(request.roles.is_none() && is_witness(&installed)) {
        let options = set_up_node(request, identity, installed.node.take(), admin.as_ref()).await?;
        installed.node = Some(options.clone());
        let urls = request.server.iter().cloned().chain(installed.api_urls());
        let masters = urls.map(|url| api::as_node(&options, &url)).collect::<Result<Vec<_>, _>>()?;
        outln!("Starting {}", systemd::NODE.name);
        systemd::NODE.start().await?;
        let is_ready = async || pending.node_is_ready(&options, &masters).await;
        if let Err(error) = ready::wait(&systemd::NODE, request.timeout, is_ready).await {
            return Err(ready::with_causes(error, &doctor::stalled::node(&installed.known_masters()).await));
        }
        outln!("Node {} is ready", options.node_name);
    }
    restore::finish(&request.place)?;
    if let Some(admin) = &admin {
        print_summary(admin).await;
        if new_master && request.invitation.is_none() && backup.is_none() {
            crate::recovery_key::print(admin).await;
        }
    }
    // A rerun creates no token, because their number is limited. A node does not repeat its own, which may admit masters.
    match admin.as_ref().filter(|_| new_master || backup.is_some()) {
        Some(admin) => print_invitations(admin, request.invitation.as_ref().filter(|it| it.replaces.is_none())).await,
        None => {
            outln!("To add a machine, run `barque cluster token create` on a master (for a node, with --role node).");
        }
    }
    for line in unapplied {
        errln!("{line}");
    }
    Ok(())
}

fn is_witness(installed: &Installed) -> bool {
    installed.master.as_ref().is_some_and(|it| it.role() == MemberRole::Witness)
}

fn roles(request: &Request, installed: &Installed) -> Result<doctor::Roles, Error> {
    let only_node = installed.master.is_none() && installed.node.is_some();
    let roles = request.roles.unwrap_or(doctor::Roles { master: !only_node, node: !is_witness(installed) });
    match &request.invitation {
        Some(it) if installed.ca().is_some_and(|ca| it.token.trusted(&ca).is_empty()) => Err(Error::OtherCluster(
            "token: run `barque reset` first. If it is this cluster, restored with an earlier CA, \
             see docs/operate/backup-and-restore.md#if-a-node-has-a-later-ca instead",
        )),
        None if installed.is_empty() && request.server.is_some() => Err(Error::NotInstalled),
        None if only_node && roles.master => Err(Error::NeedsToken("a node")),
        None if installed.is_empty() && !roles.master => Err(Error::NodeAlone),
        _ => Ok(roles),
    }
}

fn restore_roles(request: &Request, backup: &Restore, installed: &Installed) -> Result<doctor::Roles, Error> {
    let is_written = restore::is_written(&request.place, backup)?;
    let roles = request.roles.unwrap_or(doctor::Roles { master: true, node: true });
    if !roles.master {
        return Err(Error::RestoreRole("a backup is restored on a master: leave out --role node"));
    }
    if roles.node && installed.node.is_some() && !is_written {
        return Err(Error::RestoreRole(
            "this machine is a node: restore with --role master, and then run \
             `barque install --server URL` with its address",
        ));
    }
    Ok(roles)
}

fn identity(request: &Request, installed: &Installed, roles: doctor::Roles) -> Result<master::Identity, Error> {
    let name = match (&request.name, installed.name()) {
        (Some(given), Some(installed)) if *given != installed => {
            return Err(Error::Differs { flag: "--name", installed });
        }
        (given, installed) => installed.or_else(|| given.clone()).map_or_else(detect::name, Ok)?,
    };
    if roles.master && installed.master.is_none() && !detect::is_member_name(&name) {
        return Err(Error::Name(name));
    }
    // A master has one address for all other machines.
    let external = request.reach.external.filter(|_| roles.master).map(|ip| ip.to_string());
    let address = match request.address.clone().or_else(|| installed.address()).or(external) {
        Some(address) => address,
        None => detect::address(request.server.as_deref())?.to_string(),
    };
    barque_config::advertised(&address, 0)?;
    let zone = match (&request.zone, installed.zone()) {
        // As from a script's unset variable.
        (Some(given), Some(installed)) if given.is_empty() && !installed.is_empty() => {
            return Err(Error::Differs { flag: "--zone", installed });
        }
        (given, installed) => given.clone().or(installed).unwrap_or_default(),
    };
    // It becomes a label, and a Node with a bad one never registers.
    let is_label = roles.node || installed.node.is_some();
    if let Some(problem) = barque_api::names::label_value(&zone).into_iter().next().filter(|_| is_label) {
        return Err(barque_config::ConfigError::Option { option: "--zone", problem }.into());
    }
    Ok(master::Identity { name, address, also: certificate_names(&request.tls_sans), zone })
}

/// Leaves out what no client can ask for, such as a URL. That is no error, because it never was one.
fn certificate_names(given: &[String]) -> Vec<String> {
    let is_name = |name: &&String| {
        name.parse::<std::net::IpAddr>().is_ok() || !name.contains(|c: char| c.is_whitespace() || "/:@".contains(c))
    };
    let (names, others): (Vec<&String>, Vec<&String>) = given.iter().partition(is_name);
    for other in others {
        errln!(
            "warning: --tls-san {other:?} is left out; give a host name or an IP address, without https:// or a port"
        );
    }
    names.into_iter().cloned().collect()
}

async fn set_up_master(
    request: &Request,
    identity: &master::Identity,
    existing: Option<ServerConfig>,
) -> Result<ServerConfig, Error> {
    let config = match (existing, &request.invitation) {
        (Some(config), _) => {
            outln!(
                "Master {} is installed; options are not changed here, but with `barque cluster config` or in \
                 {MASTER_DIR}/{MASTER_CONFIG}",
                config.name
            );
            config
        }
        (None, Some(invitation)) => {
            outln!("Joining {} as a master", invitation.server);
            master::join(identity, &request.place, invitation, Detail::Chosen).await?
        }
        (None, None) => {
            outln!("Initializing a new cluster");
            master::init(identity, &request.place, request.networks.clone(), None, Detail::Chosen).await?
        }
    };
    Ok(config)
}

fn local_admin(config: &ServerConfig) -> Result<Option<Remote>, Error> {
    barque_master_core::announce::client_url(config).map_or(Ok(None), |url| api::as_admin(config, &url))
}

async fn start_master(
    config: &ServerConfig,
    pending: &relocate::Pending,
    timeout: Duration,
) -> Result<Option<Remote>, Error> {
    outln!("Starting {}", systemd::MASTER.name);
    systemd::MASTER.start().await?;
    let admin = local_admin(config)?;
    let is_ready = async || pending.master_is_ready(config, admin.as_ref()).await;
    if let Err(error) = ready::wait(&systemd::MASTER, timeout, is_ready).await {
        return Err(ready::with_causes(error, &doctor::stalled::master(config).await));
    }
    if admin.is_some() {
        outln!("Master {} is ready", config.name);
    } else {
        outln!(
            "The {} {} is running; `barque cluster status` on another master shows its vote",
            config.role(),
            config.name
        );
    }
    Ok(admin)
}

async fn set_up_node(
    request: &Request,
    identity: master::Identity,
    existing: Option<barque_agent::Options>,
    admin: Option<&Remote>,
) -> Result<barque_agent::Options, Error> {
    let spec = node::Spec {
        pin_address: request.address.is_some() || identity.address != barque_agent::node::own_address(&[]).to_string(),
        identity,
        reach: request.reach,
        dir: NODE_DIR.into(),
        data_dir: std::path::absolute(&request.agent_data_dir).map_err(Error::file("find", &request.agent_data_dir))?,
        logs_listen: request.logs_listen,
        approval_timeout: APPROVAL_TIMEOUT,
    };
    let options = match (existing, admin, &request.invitation) {
        (Some(options), ..) => {
            outln!(
                "Node {} is installed; options are not changed here, but in {NODE_DIR}/{NODE_CONFIG}",
                options.node_name
            );
            options
        }
        // A master invites its own node: the first has no token, and another's may have expired.
        (None, Some(admin), _) => {
            let invitation = invite(admin, Entrant::Node, 5).await?;
            let identity = master::Identity { also: Vec::new(), ..spec.identity.clone() };
            let joined = node::join(&node::Spec { identity, ..spec }, &invitation, Detail::Chosen).await;
            // If this fails, the token expires without anybody having seen it.
            let _ = admin.call(DeleteToken { id: invitation.token.id }).await;
            joined?.options
        }
        (None, None, Some(invitation)) => {
            outln!("Joining {} as a node", invitation.server);
            let joined = node::join(&spec, invitation, Detail::Chosen).await?;
            joined.print_notes();
            joined.options
        }
        (None, None, None) => return Err(Error::NeedsToken("a master without the CA key")),
    };
    needrestart::install(Path::new(needrestart::DIR))?;
    systemd::NODE.install().await?;
    Ok(options)
}

async fn invite(admin: &Remote, role: Entrant, minutes: u64) -> Result<Invitation, Error> {
    let body = TokenRequest { role: Some(role), minutes, ..TokenRequest::default() };
    Invitation::parse(&admin.call(CreateToken { body }).await?.body.token, admin.server())
}

/// The machine is installed by now, so nothing here fails the command.
async fn print_summary(admin: &Remote) {
    admin.learn().await;
    if let Ok(status) = api::status(admin).await {
        let advice = if status.voters < 3 { " High availability needs three." } else { "" };
        outln!("\nVoting masters: {}, of which {} may fail.{advice}", status.voters, status.tolerates);
        if status.voters == 2 {
            outln!("Add the third master now: until then, the loss of either machine stops the API.");
        }
    }
    outln!("The administrator's kubeconfig is {MASTER_DIR}/kubeconfig.");
}

/// `used` is the token that this master has just joined with. A failure is only a warning.
async fn print_invitations(admin: &Remote, used: Option<&Invitation>) {
    for (machine, role, flag, existing) in
        [("master", Entrant::Voter, "", used), ("node", Entrant::Node, " --role node", None)]
    {
        let (invitation, when) = match existing {
            Some(it) => (Ok(it.clone()), String::new()),
            None => (invite(admin, role, TOKEN_MINUTES).await, format!(" within {TOKEN_MINUTES} minutes")),
        };
        match invitation {
            Ok(it) => outln!("\nTo add a {machine}, run there{when}:\n\n  {}{flag}", it.command()),
            Err(error) => errln!("warning: no token for another {machine}: {}", chain(&error)),
        }
    }
}
