//! Where a development cluster keeps what, and which port is whose.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

use barque_admin::kubeconfig::{self, Endpoint};
use barque_agent::options::{Options, RuntimeOptions, SimulatedOptions};
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_chaos::hosts::{Bed, WATCHDOG};
use barque_chaos::network::Network;
use barque_config::cluster_settings::{self, ClusterSettings};
use barque_config::migrate::IMPLIED;
use barque_config::{
    ApiConfig, ClusterConfig, ConnectionsConfig, FrontProxyConfig, MasterOverlay, MemberConfig, ServerConfig, TlsConfig,
};
use barque_model::member::MemberRole;
use barque_node_client::Tls;
use barque_pki::{Authority, CertificatePaths, Subject};
use barque_process::pidfile::{self, PidFile, PidFileError};
use barque_process::{errln, files};
use serde_json::{Value, json};

use super::exposure::Exposure;
use super::hosts::{self, DevHost};
use super::pod_network::PodNetwork;
use super::remembered::{VOTERS_FILE, Voters};
use super::{DevError, network};
use crate::devtools::dev::args::DevArgs;

/// Holds the pid file of the cleanup process.
pub const CLEANUP_DIRECTORY: &str = "cleanup";

/// File with the keys of what masters store.
const ENCRYPTION_KEYS: &str = "encryption.keys";

/// Ports of masters that have networks of their own.
const API_PORT: u16 = 6443;
const CLUSTER_PORT: u16 = 6444;

pub const LOOPBACK: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

/// Which program a member is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Program {
    /// `barque server`
    Server,
    /// `barque agent`
    Agent,
}

/// A process of the development cluster.
#[derive(Debug, Clone)]
pub struct Member {
    /// Name, as in cluster.json.
    pub name: String,
    /// What it is.
    pub program: Program,
    /// Its configuration file.
    pub config: PathBuf,
    /// Its data.
    pub data_dir: PathBuf,
    /// Masters: URL for clients.
    pub url: Option<String>,
    /// Masters: where peers and agents reach it.
    pub cluster_address: Option<SocketAddr>,
    /// Masters: where clients reach it.
    pub api_address: Option<SocketAddr>,
    /// Agents: names of the nodes it must bring up.
    pub nodes: Vec<String>,
    /// The network namespace that it runs in, if not the machine's own.
    pub space: Option<String>,
    /// The host that it runs on, if not the machine itself.
    pub host: Option<DevHost>,
    /// Its zone, or that of its nodes; "" for none.
    pub zone: String,
}

/// Everything about a development cluster that is fixed before it starts.
pub struct Layout {
    /// The directory.
    pub dir: PathBuf,
    /// The cluster's id, a label of its containers.
    pub cluster_id: String,
    /// Whether agents run containers on a Docker engine.
    pub has_docker: bool,
    /// Masters first, then agents.
    pub members: Vec<Member>,
    /// The address that goes over all masters.
    pub proxy: SocketAddr,
    /// The kubeconfig.
    pub kubeconfig: PathBuf,
    /// The authority's certificate.
    pub authority: PathBuf,
    /// The administrator's certificate.
    pub administrator: CertificatePaths,
    /// The first master's certificate: masters answer only each other.
    pub master: CertificatePaths,
    /// With `--hosts`: the hosts.
    pub hosts: Vec<DevHost>,
    /// With `--hosts`: their test bed.
    pub bed: Option<Bed>,
    /// What was decided about the Pod network.
    pub pod_network: PodNetwork,
    /// How applications are reached.
    pub exposure: Exposure,
}

/// The cluster's directory, as an absolute path.
pub fn directory(args: &DevArgs) -> Result<PathBuf, DevError> {
    std::path::absolute(&args.dir).map_err(|source| DevError::Directory { path: args.dir.clone(), source })
}

impl Layout {
    /// Takes the directory, after forgetting an earlier cluster in it if that
    /// is asked for.
    ///
    /// # Errors
    /// When it is another one's.
    pub fn claim(args: &DevArgs) -> Result<PidFile, DevError> {
        let dir = directory(args)?;
        if args.fresh && dir.exists() {
            if let Some(pid) = pidfile::running(&dir) {
                return Err(PidFileError::InUse { path: dir, pid: pid.to_string() }.into());
            }
            clear(&dir)?;
        }
        Ok(PidFile::take(&dir)?)
    }

    /// Lays out (or finds again) a cluster: directories, certificates,
    /// configurations, kubeconfig; and networks, if masters get their own. Else
    /// masters serve clients at the address by which containers reach this
    /// machine, if there is one: Pods are clients too.
    ///
    /// # Errors
    /// When something cannot be written, or contradicts an earlier start.
    pub fn prepare(
        args: &DevArgs,
        with_docker: bool,
        containers_reach: Option<IpAddr>,
        now: Timestamp,
    ) -> Result<(Self, Option<Network>), DevError> {
        let dir = directory(args)?;
        let mut overlay = args.config.as_deref().map(MasterOverlay::read).transpose()?.unwrap_or_default();
        let is_new = super::remembered::is_new(&dir);
        let has_addons = super::remembered::has_addons(&dir)?;
        let mut settings =
            if is_new { ClusterSettings::for_new_cluster() } else { cluster_settings::local(&dir.join("m1")) };
        let directory = dir.join("pki");
        let authority = Authority::open_or_create(&directory, now)?;
        if is_new {
            let voters = Voters { masters: args.masters, witnesses: args.witnesses };
            super::remembered::write(&dir.join(VOTERS_FILE), &voters)?;
        }
        let keys = directory.join(ENCRYPTION_KEYS);
        if !keys.exists() {
            files::write_secret(&keys, barque_raft_model::vault::KeyRing::new_line().as_bytes())?;
        }
        let port = |offset: u16| args.base_port.checked_add(offset).ok_or(DevError::Ports { base: args.base_port });
        let proxy = SocketAddr::new(LOOPBACK, port(0)?);
        let total = args.masters + args.learners + args.witnesses;
        let role = |id: u16| match id {
            id if id <= args.masters => MemberRole::Voter,
            id if id <= args.masters + args.learners => MemberRole::Learner,
            _ => MemberRole::Witness,
        };
        let names: Vec<String> = (1..=total).map(|id| format!("m{id}")).collect();
        let (bed, hosts) = hosts::boot(&dir, args)?;
        let pod_network = PodNetwork::settle(&dir, args, with_docker, containers_reach.is_some(), &mut overlay)?;
        let exposure =
            Exposure::settle(args, with_docker, containers_reach, &hosts, &settings, has_addons, &mut overlay);
        // A new cluster's settings leave out what the files decide, which a later start may decide otherwise.
        let chosen = ClusterSettings::of(&overlay.config);
        for option in IMPLIED.into_iter().filter(|option| is_new && chosen.get(option).is_some()) {
            settings.set(option, Value::Null);
        }
        // Masters take the hosts in turn, and so do agents; both count from 1.
        let host_of = |number: u16| hosts.iter().cycle().nth(usize::from(number - 1));
        let zone_of = |number: u16| match host_of(number) {
            Some(host) => host.zone.as_ref(),
            None => args.zones.iter().cycle().nth(usize::from(number - 1)),
        };
        let network = args.isolated.then(|| network::build(&dir, &names)).transpose()?;
        let shared = containers_reach.unwrap_or(LOOPBACK);
        let host = network.as_ref().map_or(shared, |network| IpAddr::V4(network.host()));
        // With a network of its own each master has the usual ports.
        let address = |id: u16, usual: u16, shared: IpAddr, offset: u16| match (host_of(id), &network) {
            // Further masters of a host take the next pairs of ports.
            (Some(host), _) => Ok(SocketAddr::new(host.address, usual + (id - 1) / hosts.len() as u16 * 2)),
            (None, Some(network)) => Ok(SocketAddr::new(network.address(&format!("m{id}")).into(), usual)),
            (None, None) => Ok::<_, DevError>(SocketAddr::new(shared, port(offset)?)),
        };
        let masters: Vec<_> = (1..=total)
            .map(|id| {
                Ok(MemberConfig {
                    id: u64::from(id),
                    name: format!("m{id}"),
                    address: address(id, CLUSTER_PORT, LOOPBACK, total + id)?.to_string(),
                    zone: zone_of(id).cloned().unwrap_or_default(),
                    role: role(id),
                })
            })
            .collect::<Result<_, DevError>>()?;

        let mut members = Vec::new();
        for (master, id) in masters.iter().zip(1u16..) {
            let api = address(id, API_PORT, shared, id)?;
            let cluster = address(id, CLUSTER_PORT, LOOPBACK, total + id)?;
            let mut member = prepare_master(&dir, master, &masters, api, cluster, &authority, &overlay, now)?;
            if is_new && id == 1 {
                cluster_settings::propose(&member.data_dir, &settings, "install")?;
            } else if is_new && master.role != MemberRole::Witness {
                cluster_settings::inherit(&member.data_dir, &settings)?;
            }
            member.space = network.as_ref().map(|network| network.space(&master.name));
            member.host = host_of(id).cloned();
            members.push(member);
        }
        let serving = masters.iter().filter(|m| m.role != MemberRole::Witness);
        let addresses: Vec<_> = serving.map(|m| m.address.clone()).collect();
        if with_docker {
            let of_cluster = settings.get("nodes.mountNamespaces").and_then(Value::as_bool);
            let mounts_namespaces = overlay.config.nodes.mount_namespaces.or(of_cluster) != Some(false);
            for index in 1..=args.agents() {
                let name = format!("node-{index}");
                let (zone, on) = (zone_of(index), host_of(index));
                let host = on.map_or(host, |on| on.address);
                let mut config = agent_config(&dir, &name, &addresses, host, RuntimeOptions::default(), zone);
                // The disk and the images are the developer's.
                (config.eviction.enabled, config.image_gc.enabled) = (false, false);
                // Only the first agent of a host can have it.
                if usize::from(index) <= hosts.len() {
                    config.logs_listen.set_port(KUBELET_PORT);
                } else {
                    config.kubelet_dir = Some(config.data_dir.join("kubelet"));
                }
                if let RuntimeOptions::Docker(docker) = &mut config.runtime {
                    // The first agent on each engine keeps the pull records for all of them.
                    let first = (index - 1) % args.hosts.unwrap_or(1) + 1;
                    docker.images.records_dir = (first != index).then(|| dir.join(format!("node-{first}")));
                }
                // A host has one watchdog, and the machine's own would reset the developer's machine.
                let fencing = if usize::from(index) <= hosts.len() {
                    json!({"watchdog": WATCHDOG, "watchdogTimeoutSeconds": hosts::WATCHDOG_TIMEOUT.as_secs()})
                } else {
                    json!({"watchdog": "off"})
                };
                // The machine's own engine would need a script in the developer's /usr/local.
                config.mount_namespaces = mounts_namespaces && on.is_some();
                members.push(prepare_agent(config, Some(fencing), &authority, &overlay, on, vec![name], now)?);
            }
        }
        let stand_in = if with_docker { 0 } else { u32::from(args.agents()) };
        let mut groups_of_nodes = groups("node", stand_in, &args.zones);
        groups_of_nodes.extend(groups("sim", args.simulated_nodes, &args.zones));
        for ((name, count, zone), process) in groups_of_nodes.into_iter().zip(0..) {
            let on = hosts.iter().find(|on| on.zone.as_ref() == zone).or(hosts.first());
            let host = on.map_or(host, |on| on.address);
            let mut config = agent_config(&dir, &name, &addresses, host, simulated(count, process), zone);
            config.max_pods = args.simulated_max_pods;
            config.sessions_per_connection = args.simulated_sharing.into();
            let nodes = (0..count).map(|number| format!("{name}-{number}")).collect();
            members.push(prepare_agent(config, None, &authority, &overlay, on, nodes, now)?);
        }

        let administrator = CertificatePaths::new(&directory, "admin");
        authority.ensure(&administrator, &Subject::administrator(), now)?;
        let kubeconfig = dir.join("kubeconfig");
        let mut endpoints = vec![Endpoint { context: "barque".into(), url: format!("https://{proxy}") }];
        endpoints
            .extend(members.iter().filter_map(|m| Some(Endpoint { context: m.name.clone(), url: m.url.clone()? })));
        kubeconfig::write(&kubeconfig, &endpoints, &authority.certificate_pem, &administrator)?;
        give_to_sudo_user(&kubeconfig);
        let master = CertificatePaths::new(&members[0].data_dir.join("pki"), "master");
        let cluster_id = barque_pki::cluster_id(&authority.certificate_pem);
        let authority = directory.join("ca.crt");
        let layout = Self {
            authority,
            dir,
            cluster_id,
            has_docker: with_docker,
            members,
            proxy,
            kubeconfig,
            administrator,
            master,
            hosts,
            bed,
            pod_network,
            exposure,
        };
        Ok((layout, network))
    }
}

/// Lets the user who ran `sudo barque dev` read a file from their own shell.
fn give_to_sudo_user(path: &Path) {
    let id = |variable: &str| std::env::var(variable).ok()?.parse::<u32>().ok();
    if let Some(user) = id("SUDO_UID")
        && nix::unistd::geteuid().is_root()
        && let Err(error) = std::os::unix::fs::lchown(path, Some(user), id("SUDO_GID"))
    {
        errln!("only root can read {}: {error}", path.display());
    }
}

/// Processes for simulated nodes: name, number of nodes, zone. Each zone has its
/// own, so that it can fail alone.
fn groups<'a>(prefix: &str, count: u32, zones: &'a [String]) -> Vec<(String, u32, Option<&'a String>)> {
    let zones: BTreeSet<&String> = zones.iter().collect();
    let mut groups = if zones.is_empty() { vec![(prefix.to_owned(), count, None)] } else { Vec::new() };
    let mut left = count;
    for (zone, rest) in zones.iter().zip((1..=zones.len() as u32).rev()) {
        let share = left.div_ceil(rest);
        left -= share;
        groups.push((format!("{prefix}-{}", groups.len() + 1), share, Some(*zone)));
    }
    groups.retain(|(_, count, _)| *count > 0);
    groups
}

/// Removes what an earlier cluster left, and nothing else.
fn clear(dir: &Path) -> Result<(), DevError> {
    let failed = |source| DevError::Directory { path: dir.to_owned(), source };
    // A start that failed early, as on a bad `--config`, leaves only its pid files.
    let holds_pid = |entry: std::fs::DirEntry| entry.file_name() == "pid" || entry.file_name() == CLEANUP_DIRECTORY;
    if std::fs::read_dir(dir).map_err(failed)?.all(|entry| entry.is_ok_and(holds_pid)) {
        return Ok(());
    }
    if !dir.join("pki").join("ca.crt").exists() {
        return Err(DevError::Foreign { path: dir.to_owned() });
    }
    let entries = std::fs::read_dir(dir).map_err(failed)?.map(|entry| Ok(entry?.path()));
    let entries = entries.collect::<std::io::Result<Vec<_>>>().map_err(failed)?;
    for agent in entries.iter().filter(|path| path.join("agent.yaml").exists() && !path.is_symlink()) {
        barque_agent::docker::volumes::unmount_all(agent).map_err(failed)?;
    }
    if let Some(path) = barque_mounts::mount_points(dir).map_err(failed)?.first() {
        return Err(failed(std::io::Error::other(format!("{} is a mount point; unmount it first", path.display()))));
    }
    // The CA goes last: after a failure the directory is still recognized as a cluster's.
    let pki = dir.join("pki");
    let mut all = entries.iter().filter(|path| **path != pki).chain([&pki]);
    all.try_for_each(|path| super::removal::remove(path)).map_err(failed)
}

#[allow(clippy::too_many_arguments, reason = "all of them describe one master")]
fn prepare_master(
    dir: &Path,
    master: &MemberConfig,
    masters: &[MemberConfig],
    api: SocketAddr,
    cluster: SocketAddr,
    authority: &Authority,
    overlay: &MasterOverlay,
    now: Timestamp,
) -> Result<Member, DevError> {
    let data_dir = dir.join(&master.name);
    let paths = CertificatePaths::new(&data_dir.join("pki"), "master");
    let mut names = vec!["localhost".to_owned(), "127.0.0.1".to_owned(), master.name.clone(), api.ip().to_string()];
    names.extend(overlay.config.services.api_address());
    let mut subject = Subject::master(master.id, &names);
    if master.role == MemberRole::Witness {
        subject.alternative_names = vec![master.name.clone()];
    }
    authority.ensure(&paths, &subject, now)?;
    let front_directory = dir.join("pki").join("front-proxy");
    let front = CertificatePaths::new(&data_dir.join("pki"), "front-proxy");
    Authority::open_or_create(&front_directory, now)?.ensure(&front, &Subject::front_proxy(), now)?;
    let ca = dir.join("pki").join("ca.crt");
    let mut config = ServerConfig::minimal(
        master.id,
        &master.name,
        data_dir.clone(),
        ApiConfig { listen: api, advertise: None },
        ClusterConfig { listen: cluster, advertise: None },
        TlsConfig { ca, ca_key: None, certificate: paths.certificate, key: paths.key },
    );
    // Nobody but the relay here has to notice that a master goes.
    config.connections = ConnectionsConfig { drain_delay_ms: 100, ..ConnectionsConfig::default() };
    config.members = masters.to_vec();
    config.front_proxy =
        Some(FrontProxyConfig { ca: front_directory.join("ca.crt"), certificate: front.certificate, key: front.key });
    config.settle();
    overlay.apply(&mut config)?;
    let serves = config.role() != MemberRole::Witness;
    if config.storage.encryption_keys.is_none() {
        let shared = dir.join("pki").join(ENCRYPTION_KEYS);
        // A witness is not told when the others get new ones.
        let own = data_dir.join("pki").join(ENCRYPTION_KEYS);
        if !serves && !own.exists() {
            files::write_secret(&own, files::read_text(&shared)?.as_bytes())?;
        }
        config.storage.encryption_keys = Some(if serves { shared } else { own });
    }
    barque_master_core::options::check(&config)?;
    let path = data_dir.join("server.yaml");
    write_yaml(&path, &config)?;
    Ok(Member {
        name: master.name.clone(),
        program: Program::Server,
        config: path,
        data_dir,
        // A witness serves no clients.
        url: serves.then(|| format!("https://{api}")),
        cluster_address: Some(cluster),
        api_address: serves.then_some(api),
        nodes: Vec::new(),
        space: None,
        host: None,
        zone: master.zone.clone(),
    })
}

fn agent_config(
    dir: &Path,
    name: &str,
    masters: &[String],
    host: IpAddr,
    runtime: RuntimeOptions,
    zone: Option<&String>,
) -> Options {
    let data_dir = dir.join(name);
    let paths = CertificatePaths::new(&data_dir.join("pki"), "agent");
    Options {
        node_name: name.to_owned(),
        masters: masters.to_vec(),
        tls: Tls { ca: dir.join("pki").join("ca.crt"), cert: paths.certificate, key: paths.key, ..Tls::default() },
        data_dir,
        runtime,
        address: Some(host),
        logs_listen: SocketAddr::new(host, 0),
        zones: zone.into_iter().cloned().collect(),
        ..Options::default()
    }
}

/// Where monitoring stacks expect a node's metrics.
const KUBELET_PORT: u16 = 10_250;

/// Each process has addresses of its own for Pods.
fn simulated(count: u32, process: u8) -> RuntimeOptions {
    let pod_address_base = Ipv4Addr::new(10, 64 + process, 0, 1);
    RuntimeOptions::Simulated(SimulatedOptions { count, pod_address_base, ..SimulatedOptions::default() })
}

fn prepare_agent(
    mut options: Options,
    fencing: Option<Value>,
    authority: &Authority,
    overlay: &MasterOverlay,
    on: Option<&DevHost>,
    nodes: Vec<String>,
    now: Timestamp,
) -> Result<Member, DevError> {
    let host = options.address.unwrap_or(LOOPBACK);
    let names = ["localhost".to_owned(), LOOPBACK.to_string(), host.to_string()];
    let subject = match options.runtime {
        RuntimeOptions::Docker(_) => Subject::node(&options.node_name, &names),
        RuntimeOptions::Simulated(_) => Subject::node_group(&options.node_name, &names),
    };
    let paths = CertificatePaths { certificate: options.tls.cert.clone(), key: options.tls.key.clone() };
    authority.ensure(&paths, &subject, now)?;
    let (name, data_dir) = (options.node_name.clone(), options.data_dir.clone());
    let zone = options.zones.first().cloned().unwrap_or_default();
    options.log.clone_from(&overlay.config.log);
    let path = data_dir.join("agent.yaml");
    let mut document = options.document();
    if let Some(fencing) = fencing {
        document["fencing"] = fencing;
    }
    write_yaml(&path, &document)?;
    Ok(Member {
        name,
        program: Program::Agent,
        config: path,
        data_dir,
        url: None,
        cluster_address: None,
        api_address: None,
        nodes,
        space: None,
        host: on.cloned(),
        zone,
    })
}

fn write_yaml<T: serde::Serialize>(path: &Path, value: &T) -> Result<(), DevError> {
    let text = serde_yaml::to_string(value).expect("configurations are plain data");
    Ok(files::write(path, text.as_bytes())?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_zone_has_its_simulated_nodes() {
        let zones = ["west", "east", "west"].map(str::to_owned);
        let (east, west) = (&zones[1], &zones[0]);
        assert_eq!(groups("sim", 3, &[]), [("sim".to_owned(), 3, None)]);
        assert_eq!(
            groups("sim", 3, &zones),
            [("sim-1".to_owned(), 2, Some(east)), ("sim-2".to_owned(), 1, Some(west))]
        );
        assert_eq!(groups("sim", 1, &zones), [("sim-1".to_owned(), 1, Some(east))]);
        assert!(groups("sim", 0, &zones).is_empty() && groups("sim", 0, &[]).is_empty());
    }
}
