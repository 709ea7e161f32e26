//! `barque doctor`, and the preflight checks of the commands that install.

mod capacity;
mod engine;
mod host;
pub(crate) mod ingress;
mod machine;
pub(crate) mod network;
mod peers;
pub(crate) mod ports;
mod rbd;
mod report;
pub(crate) mod stalled;
mod watchdog;
mod watchdog_trial;
mod wireguard;

use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};

use barque_admin::checks::{Finding, Report};
use barque_admin::join::ClusterNetworks;
use barque_admin::paths::{MASTER_DIR, NODE_DATA, NODE_DIR};
use barque_admin::remote::Remote;
use barque_admin::routes::GetFullStatus;
use barque_agent::options::{DEFAULT_DOCKER_SOCKET, RuntimeOptions};
use barque_model::member::MemberRole;
use barque_process::errors::chain;
use barque_process::{err, pidfile};
use futures::future::join_all;

use self::network::PodNetwork;
use self::ports::Joiner;
use self::report::Level;
pub(crate) use self::report::Preflight;
pub use self::watchdog_trial::{WatchdogTest, WatchdogTestError};
use crate::addresses::Reach;
use crate::error::Error;
use crate::installed::Installed;
use crate::invitation::Invitation;
use crate::master::{Identity, Place};
use crate::systemd::{self, Unit};
use crate::{api, detect, node, ready};

/// What a machine does in a cluster.
#[derive(Debug, Clone, Copy)]
pub struct Roles {
    /// It is a master.
    pub master: bool,
    /// It runs Pods.
    pub node: bool,
}

/// What the machine is checked for.
#[derive(Debug, Default)]
pub struct Target {
    /// Its host name or address; detected if absent.
    pub address: Option<String>,
    /// Its external address, if that was given. No interface needs to have it.
    pub external: Option<IpAddr>,
    /// The URL of a master to compare with.
    pub server: Option<String>,
    /// Present if it is to be a master.
    pub master: Option<Place>,
    /// Present if it is to be a node.
    pub node: Option<NodeTarget>,
}

/// What a node needs.
#[derive(Debug)]
pub struct NodeTarget {
    data_dir: PathBuf,
    listen: SocketAddr,
    /// Absent for simulated nodes.
    docker_socket: Option<String>,
}

impl NodeTarget {
    /// A node on the default Docker engine.
    pub fn new(data_dir: PathBuf, listen: SocketAddr) -> Self {
        Self { data_dir, listen, docker_socket: Some(DEFAULT_DOCKER_SOCKET.to_owned()) }
    }

    fn of(options: &barque_agent::Options) -> Self {
        let docker_socket = match &options.runtime {
            RuntimeOptions::Docker(docker) => Some(docker.socket.clone()),
            RuntimeOptions::Simulated(_) => None,
        };
        Self { data_dir: options.data_dir.clone(), listen: options.logs_listen, docker_socket }
    }
}

pub(crate) async fn before_install(target: &Target) -> Report {
    let mut findings =
        vec![
            match target.address.clone().or_else(|| Some(detect::address(target.server.as_deref()).ok()?.to_string())) {
                Some(address) if target.external.is_some_and(|ip| address.parse::<IpAddr>() == Ok(ip)) => {
                    Finding::ok("address", format!("{address} is this machine's external address"))
                }
                Some(address) => machine::address(&address),
                None => Finding::fail("address", "there is no default route, and no single address", "pass --address"),
            },
        ];
    if let Some(socket) = target.node.as_ref().and_then(|node| node.docker_socket.as_ref()) {
        findings.extend([machine::docker(socket).await, machine::nftables().await, machine::kernel().await]);
    }
    // A running service holds its own ports.
    if let Some(master) = target.master.as_ref().filter(|it| pidfile::running(&it.data_dir).is_none()) {
        findings.push(machine::port(master.api_listen, "--api-listen"));
        findings.push(machine::port(master.cluster_listen, "--cluster-listen"));
    }
    if let Some(node) = &target.node {
        if pidfile::running(&node.data_dir).is_none() {
            findings.push(machine::port(node.listen, "--logs-listen"));
        }
        if barque_agent::stored_topology(&node.data_dir).is_none() {
            findings.push(machine::tunnel_port());
        }
        findings.push(machine::space(&node.data_dir));
        if let Some(socket) = &node.docker_socket {
            let address =
                target.address.as_ref().and_then(|it| it.parse().ok()).filter(|it| Some(*it) != target.external);
            findings
                .extend(ingress::check(socket, address, barque_agent::stored_topology(&node.data_dir).is_some()).await);
        }
    }
    if let Some(master) = &target.master {
        findings.extend([machine::space(&master.data_dir), machine::fsync(&master.data_dir)]);
    }
    findings.push(machine::time_sync().await);
    if let Some(server) = &target.server
        && let Some(address) = peers::socket_address(server)
    {
        let (skew, round_trip) = tokio::join!(peers::skew(server), peers::round_trip(&address));
        findings.extend(skew);
        findings.push(round_trip);
        if server.starts_with("http://") {
            let remedy = "masters serve only HTTPS: use https://, and the API's port (6443 by default)";
            findings.push(Finding::warn("masters", format!("{server} is a URL without TLS"), remedy));
        }
    }
    Report::from_iter(findings)
}

/// Adds the check of a node that must encrypt the Pod network.
pub(crate) async fn require_wireguard(report: &mut Report) {
    report.findings.push(wireguard::check(true).await);
}

/// Adds the check of a new cluster's virtual IP. One on no subnet of this machine is refused later.
pub(crate) async fn require_unused(report: &mut Report, vip: IpAddr) {
    if barque_network::vip::check_segment(vip).await.is_ok() {
        report.findings.push(match barque_network::vip::check_unused(vip).await {
            Ok(()) => Finding::ok("vip", format!("no machine responds at {vip}")),
            Err(error) => Finding::fail("vip", chain(&error), "pass an unused address as --vip"),
        });
    }
}

/// The checks of `init`, `join` and `join-node`, which write into `dir`. Problems go to standard error.
///
/// These commands start nothing, so a script may fix most problems afterwards. Only a wrong address and
/// an unusable Docker are errors, and only in the default directory: other files may be for another machine.
pub async fn before_writing(target: &Target, dir: &Path) -> Result<(), Error> {
    let for_this_machine = [MASTER_DIR, NODE_DIR].map(Path::new).contains(&dir);
    let mut report = before_install(target).await;
    report.findings.retain(|it| it.level != Level::Ok);
    for finding in &mut report.findings {
        if !(for_this_machine && ["address", "docker"].contains(&finding.check)) {
            finding.level = Level::Warn;
        }
    }
    err!("{report}");
    report.into_preflight_result()
}

/// Says on standard error what is in the way of the network of the cluster that `init` writes files for.
pub async fn check_new_network(
    identity: &Identity,
    reach: Reach,
    place: &Place,
    networks: &ClusterNetworks,
) -> Result<(), Error> {
    if place.dir == Path::new(MASTER_DIR) {
        let machine = Joiner { address: &identity.address, reach, dir: &place.dir, master: Some(place), node: None };
        let report = advice(&PodNetwork::of_new_cluster(networks)?, &machine).await;
        err!("{report}");
    }
    Ok(())
}

/// The checks of the network without failures: for a machine that is installed, or on which nothing is started.
async fn advice(network: &PodNetwork, machine: &Joiner<'_>) -> Report {
    let mut findings = network.check(machine).await;
    for finding in findings.iter_mut().filter(|finding| finding.level == Level::Fail) {
        finding.level = Level::Warn;
    }
    Report::from_iter(findings)
}

/// Checks the ports between the cluster and the member that `join` writes files for. Problems go to standard error.
pub async fn check_member_ports(
    identity: &Identity,
    reach: Reach,
    place: &Place,
    invitation: &Invitation,
) -> Result<(), Error> {
    let joiner = Joiner { address: &identity.address, reach, dir: &place.dir, master: Some(place), node: None };
    check_ports_before_writing(&joiner, invitation).await
}

/// As [`check_member_ports`], for `join-node`.
pub async fn check_node_ports(spec: &node::Spec, invitation: &Invitation) -> Result<(), Error> {
    let address = spec.identity.address.as_str();
    let joiner = Joiner { address, reach: spec.reach, dir: &spec.dir, master: None, node: Some(spec.logs_listen) };
    check_ports_before_writing(&joiner, invitation).await
}

/// A closed port is an error only if the address is known to be this machine's. Another may be that of
/// a load balancer, which forwards nothing until the service runs, or of the machine that gets the files.
async fn check_ports_before_writing(joiner: &Joiner<'_>, invitation: &Invitation) -> Result<(), Error> {
    let is_default_dir = [MASTER_DIR, NODE_DIR].map(Path::new).contains(&joiner.dir);
    let is_external = joiner.reach.external.is_some_and(|ip| joiner.address.parse::<IpAddr>() == Ok(ip));
    let is_this_machine = detect::is_here(joiner.address) || (is_default_dir && is_external);
    if is_this_machine && is_default_dir {
        let network = PodNetwork::assumed(invitation.needs_wireguard().await?, true)?;
        let report = advice(&network, joiner).await;
        err!("{report}");
    }
    let mut report = if is_this_machine || is_default_dir {
        ports::check(joiner, invitation).await?
    } else {
        let what = format!("the ports between {} and the masters", joiner.address);
        Report::from_iter([ports::unchecked(&what, "the files may be for another machine")])
    };
    report.findings.retain(|finding| finding.level != Level::Ok);
    if !is_this_machine {
        for finding in &mut report.findings {
            finding.level = Level::Warn;
        }
    }
    err!("{report}");
    report.into_detailed_result()
}

/// Checks what is installed, and that the machine is fit for `roles`: by default both, on a bare machine.
pub async fn examine(
    installed: &Installed,
    roles: Option<Roles>,
    address: Option<String>,
    server: Option<&str>,
) -> Result<Report, Error> {
    // Without the pid files, a healthy service would look like a stranger on its ports.
    let data_dirs = installed.master.iter().map(|it| &it.data_dir).chain(installed.node.iter().map(|it| &it.data_dir));
    if data_dirs
        .map(|dir| nix::unistd::access(dir.as_path(), nix::unistd::AccessFlags::W_OK))
        .any(|it| it == Err(nix::errno::Errno::EACCES))
    {
        return Err(Error::NotRoot);
    }
    let roles = roles.unwrap_or(Roles { master: installed.is_empty(), node: installed.is_empty() });
    let place = |it: &barque_config::ServerConfig| Place {
        data_dir: it.data_dir.clone(),
        api_listen: it.api.listen,
        cluster_listen: it.cluster.listen,
        ..Place::default()
    };
    let new_node = || NodeTarget::new(NODE_DATA.into(), node::LOGS_LISTEN);
    let target = Target {
        address: address.or_else(|| installed.address()),
        external: installed.node.as_ref().and_then(|node| node.external_address),
        server: server.map(barque_admin::address::server_url).transpose()?,
        master: installed.master.as_ref().map(place).or_else(|| roles.master.then(Place::default)),
        node: installed.node.as_ref().map(NodeTarget::of).or_else(|| roles.node.then(new_node)),
    };
    let mut report = before_install(&target).await;
    if installed.master.as_ref().is_some_and(|it| !it.ingress.is_enabled()) {
        report.findings.retain(|it| it.check != ingress::CHECK);
    }
    report.findings.extend(of_network(installed, &target).await?);
    report.findings.extend(duplicate(installed));
    let is_witness = installed.master.as_ref().is_some_and(|it| it.role() == MemberRole::Witness);
    let witness = installed.master.as_ref().filter(|_| is_witness).map(|it| &it.tls.certificate);
    report
        .findings
        .extend(installed.node.iter().map(|it| &it.tls.cert).chain(witness).filter_map(|it| certificate(it)));
    let member = if is_witness { capacity::WITNESS } else { capacity::MASTER };
    let minimums = [target.master.is_some().then_some(member), target.node.is_some().then_some(capacity::NODE)];
    report.findings.push(capacity::check(&minimums.into_iter().flatten().collect::<Vec<_>>()));
    if let Some(node) = target.node.as_ref().filter(|node| node.docker_socket.is_some()) {
        let unjoined = barque_agent::Options { data_dir: node.data_dir.clone(), ..barque_agent::Options::default() };
        report.findings.push(watchdog::check(installed.node.as_ref().unwrap_or(&unjoined)));
        let is_encrypted =
            barque_agent::stored_topology(&node.data_dir).is_some_and(|it| it.settings.encryption().is_some());
        report.findings.push(wireguard::check(is_encrypted).await);
        report.findings.extend(rbd::check().await);
        report.findings.extend(sandbox(&node.data_dir));
    }
    report.findings.extend(in_cluster(installed, target.server).await);
    Ok(report)
}

/// The checks of the network, by the best of what this machine knows of it.
async fn of_network(installed: &Installed, target: &Target) -> Result<Vec<Finding>, Error> {
    let topology = installed.node.as_ref().and_then(|node| barque_agent::stored_topology(&node.data_dir));
    let network = match (&topology, &installed.master) {
        (Some(topology), _) => PodNetwork::of_node(topology),
        (None, Some(config)) => PodNetwork::of_master(config, crate::master::join_server(config).is_some())?,
        (None, None) => PodNetwork::assumed(false, target.server.is_some() || installed.node.is_some())?,
    };
    let reported = || Some(topology.as_ref()?.peer(&installed.name()?)?.address);
    let detected = || reported().or_else(|| detect::address(target.server.as_deref()).ok());
    // Without an address, another check has failed.
    let Some(address) = target.address.clone().or_else(|| Some(detected()?.to_string())) else { return Ok(Vec::new()) };
    let machine = Joiner {
        address: &address,
        reach: Reach { external: target.external, dial_out: installed.node.as_ref().is_some_and(|node| node.dial_out) },
        dir: Path::new(NODE_DIR),
        master: target.master.as_ref(),
        node: target.node.as_ref().filter(|node| node.docker_socket.is_some()).map(|node| node.listen),
    };
    Ok(if installed.node.is_some() { advice(&network, &machine).await.findings } else { network.check(&machine).await })
}

/// Either kind works, but a failed trial is a fault of the machine. `None` until an agent has chosen one.
fn sandbox(data_dir: &Path) -> Option<Finding> {
    use barque_agent::docker::{has_failed_sandbox_trial, stored_sandbox_kind};
    match stored_sandbox_kind(data_dir).and_then(|kind| Ok((kind, has_failed_sandbox_trial(data_dir)?))) {
        Ok((kind, false)) => Some(Finding::ok("sandbox", format!("new sandboxes are {kind}"))),
        Ok((kind, true)) => Some(Finding::warn(
            "sandbox",
            format!("new sandboxes are {kind}"),
            "see `journalctl -u docker -u containerd`; the agent tries again within 10 minutes, and when it restarts",
        )),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => None,
        Err(error) => Some(Finding::warn("sandbox", format!("cannot read the agent's choice: {error}"), "see its log")),
    }
}

/// Of a node or witness. The check of its service reports a file that cannot be read.
fn certificate(path: &Path) -> Option<Finding> {
    let found = barque_pki::inspect::first(&barque_process::files::read_text(path).ok()?)?;
    let (problem, remedy) = barque_admin::reissue::problem(&found, barque_api::world::World::system().now())?;
    Some(Finding::fail("identity", problem, remedy))
}

fn duplicate(installed: &Installed) -> Option<Finding> {
    let master = installed.master.as_ref().filter(|it| barque_raft::duplicate::is_marked(&it.data_dir));
    let node = installed.node.as_ref().filter(|it| barque_agent::is_copy(&it.data_dir));
    let name = master.map(|it| &it.name).or(node.map(|it| &it.node_name))?;
    let message = format!("the cluster has refused this machine, because another one is {name}");
    Some(Finding::fail("identity", message, "if this is a copy, run `barque reset`; see docs/operate/unique-pods.md"))
}

async fn in_cluster(installed: &Installed, server: Option<String>) -> Vec<Finding> {
    let (mut masters, mut urls) = (installed.known_masters(), installed.api_urls());
    let (mut services, mut of_cluster) = (Vec::new(), Vec::new());
    if let Some(config) = &installed.master {
        let state = async {
            let admin =
                urls.first().map_or(Ok(None), |url| api::as_admin(config, url)).map_err(|error| chain(&error))?;
            if let Some(admin) = &admin
                && let Ok(status) = api::status(admin).await
            {
                of_cluster = cluster_findings(admin).await;
                masters = status.members.iter().map(|it| it.address.clone()).collect();
                urls = status.members.into_iter().map(|it| it.url).filter(|url| !url.is_empty()).collect();
            }
            ready::master(config, admin.as_ref()).await
        };
        services.push(service(&systemd::MASTER, &config.data_dir, state.await));
    }
    let mut findings: Vec<_> = join_all(urls.iter().map(|url| peers::skew(url))).await.into_iter().flatten().collect();
    findings.extend(join_all(masters.iter().map(|address| peers::round_trip(address))).await);
    if let Some(options) = installed.node.as_ref().filter(|it| matches!(it.runtime, RuntimeOptions::Docker(_))) {
        match barque_agent::stored_topology(&options.data_dir) {
            Some(topology) => {
                findings.extend(host::network(options, &topology).await);
                findings.extend(peers::tunnel(&options.node_name, &topology).await);
            }
            None => findings.push(Finding::warn(
                "tunnel",
                "this node has no Pod network",
                "start the agent, and see docs/operate/networking.md",
            )),
        }
        let state = async {
            if certificate(&options.tls.cert).is_some() {
                return Err("its certificate is not valid".to_owned());
            }
            let clients: Result<Vec<_>, _> = server.iter().chain(&urls).map(|url| api::as_node(options, url)).collect();
            ready::node(options, &clients.map_err(|error| chain(&error))?).await
        };
        services.push(service(&systemd::NODE, &options.data_dir, state.await));
    }
    findings.extend(services);
    findings.extend(of_cluster);
    findings
}

/// What `barque cluster status` shows. Those are warnings here, because this machine may not be at fault.
async fn cluster_findings(admin: &Remote) -> Vec<Finding> {
    let unchecked =
        |why: &str| vec![Finding::warn("cluster", format!("not checked: {why}"), "`barque cluster status`")];
    match admin.call(GetFullStatus { full: true, bucket: false }).await.map(|reply| reply.body.health) {
        Ok(Some(health)) if health.findings.is_empty() => vec![Finding::ok("cluster", "the masters report no problem")],
        Ok(Some(health)) => {
            health.findings.into_iter().map(|it| Finding::warn("cluster", it.problem, it.remedy)).collect()
        }
        Ok(None) => unchecked("the master sent no findings"),
        Err(error) => unchecked(&chain(&error)),
    }
}

fn service(Unit { name, .. }: &Unit, data_dir: &Path, state: Result<(), String>) -> Finding {
    let log = format!("see `journalctl -u {name}`");
    match (pidfile::running(data_dir), state) {
        (None, _) => {
            Finding::fail("service", format!("{name} is not running"), format!("`systemctl start {name}`; {log}"))
        }
        (_, Err(reason)) => Finding::fail("service", format!("{name} is not ready: {reason}"), log),
        (_, Ok(())) => Finding::ok("service", format!("{name} is ready")),
    }
}
