//! The flags of a repeated `barque install` that it does not apply, each with the way to get its effect.
//!
//! They are no errors: the command that installed a machine stays valid after its settings were changed.
//! A flag with its default value looks like one that was left out, so it gets only a note.

use std::net::SocketAddr;
use std::path::Path;

use barque_admin::join::ClusterNetworks;
use barque_admin::paths::{MASTER_CONFIG, MASTER_DIR, NODE_CONFIG, NODE_DATA, NODE_DIR};
use barque_config::{PodNetworksConfig, ServerConfig, ServicesConfig};
use barque_model::member::MemberRole;
use barque_process::files;
use serde_json::json;

use super::Request;
use crate::error::Error;
use crate::installed::Installed;
use crate::master::Place;
use crate::program::quoted;
use crate::{detect, node};

/// The lines to print. Only `--wireguard` is refused, because traffic would be taken for encrypted.
pub fn check(request: &Request, installed: &Installed) -> Result<Vec<String>, Error> {
    let mut lines = Vec::new();
    let has_cluster_flags = request.server.is_none();
    if let Some(config) = &installed.master {
        // With `false`, somebody has turned it off since.
        if request.networks.wireguard.is_enabled() && config.wireguard.enabled.is_none() && !request.skip_checks {
            return Err(Error::Preflight(
                "--wireguard is only for a new cluster, and this one does not encrypt: install wireguard-tools on \
                 every node, and run `sudo barque cluster config set wireguard.enabled=true`"
                    .to_owned(),
            ));
        }
        lines.extend(of_master(&request.place, config));
        if has_cluster_flags {
            lines.extend(of_cluster(&request.networks, &networks_of(config)));
        }
    } else if installed.node.is_some() && has_cluster_flags && !of_cluster(&request.networks, &new_cluster()).is_empty()
    {
        lines.push(ignored("the options for a new cluster", "repeat this command on a master, which says how"));
    }
    if let Some(options) = &installed.node {
        let edit = format!("set logsListen in {NODE_DIR}/{NODE_CONFIG}, and run `sudo systemctl restart barque-agent`");
        lines.extend(socket("--logs-listen", [request.logs_listen, options.logs_listen, node::LOGS_LISTEN], &edit));
        let how = "drain the node, run `sudo barque reset`, and install again; its local volumes do not move";
        let paths = [request.agent_data_dir.as_path(), options.data_dir.as_path(), Path::new(NODE_DATA)];
        lines.extend(directory("--agent-data-dir", paths, how));
    }
    lines.extend(of_roles(request, installed));
    lines.extend(of_names(request, installed)?);
    Ok(lines)
}

fn ignored(flag: &str, how: &str) -> String {
    format!("warning: this run did not apply {flag}; {how}")
}

/// For a flag that always has a value.
fn kept(flag: &str, [given, held, default]: [String; 3], how: &str) -> Option<String> {
    if given == held {
        None
    } else if given == default {
        Some(format!("note: {flag} stays {held:?}; to change it, {how}"))
    } else {
        Some(ignored(flag, &format!("to change it from {held:?}, {how}")))
    }
}

fn socket(flag: &str, values: [SocketAddr; 3], how: &str) -> Option<String> {
    kept(flag, values.map(|address| address.to_string()), how)
}

fn directory(flag: &str, values: [&Path; 3], how: &str) -> Option<String> {
    let absolute = |path: &Path| std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    let text = |path: &Path| absolute(path).to_string_lossy().trim_end_matches('/').to_owned();
    kept(flag, values.map(text), how)
}

fn of_master(given: &Place, config: &ServerConfig) -> Vec<String> {
    let default = Place::default();
    let edit = |options: &str| {
        format!("set {options} in {MASTER_DIR}/{MASTER_CONFIG}, and run `sudo systemctl restart barque`")
    };
    let relocate = format!("stop barque.service, move the directory, {}", edit("dataDir"));
    let cluster = [given.cluster_listen, config.cluster.listen, default.cluster_listen];
    let lines = [
        directory(
            "--data-dir",
            [given.data_dir.as_path(), config.data_dir.as_path(), default.data_dir.as_path()],
            &relocate,
        ),
        socket("--api-listen", [given.api_listen, config.api.listen, default.api_listen], &edit("api.listen")),
        socket("--cluster-listen", cluster, &edit("cluster.listen and cluster.advertise")),
    ];
    lines.into_iter().flatten().collect()
}

/// What a cluster has that was installed without flags.
fn new_cluster() -> ClusterNetworks {
    let mut networks = ClusterNetworks { pod_networks: PodNetworksConfig::vxlan(), ..ClusterNetworks::default() };
    (networks.ingress.enabled, networks.load_balancers.enabled) = (Some(true), Some(true));
    networks
}

fn networks_of(config: &ServerConfig) -> ClusterNetworks {
    ClusterNetworks {
        pod_networks: config.pod_networks.clone(),
        services: config.services.clone(),
        load_balancers: config.load_balancers.clone(),
        vip: config.vip,
        defaults: None,
        ingress: config.ingress.clone(),
        volumes: config.volumes.clone(),
        failover: config.failover.clone(),
        wireguard: config.wireguard,
    }
}

/// The options for a new cluster.
fn of_cluster(given: &ClusterNetworks, held: &ClusterNetworks) -> Vec<String> {
    let edit = |option: &str| {
        format!("set {option} in every master's {MASTER_CONFIG}, and replace the Pods; see docs/operate/networking.md")
    };
    let default = PodNetworksConfig::vxlan();
    let pods = [&given.pod_networks, &held.pod_networks, &default];
    let services = [&given.services, &held.services, &ServicesConfig::default()]
        .map(|services| services.cluster_ip_range.replace(' ', ""));
    let backends = pods.map(|pods| format!("{:?}", pods.backend).to_lowercase());
    let ranges = [
        kept("--pod-network", backends, &edit("podNetworks.backend")),
        kept("--pod-cidr", pods.map(|pods| pods.cluster_cidrs.join(",")), &edit("podNetworks.clusterCidrs")),
        kept("--service-cidr", services, &edit("services.clusterIpRange")),
    ];

    let (ingress, balancers) = (&given.ingress, &given.load_balancers);
    let is_pooled = |range| held.load_balancers.pools.iter().any(|pool| pool.addresses.contains(range));
    let settings = [
        ("--wireguard", "wireguard.enabled", json!(true), given.wireguard.is_enabled() && !held.wireguard.is_enabled()),
        ("--vip", "vip", json!(given.vip), given.vip.is_some() && given.vip != held.vip),
        (
            "--load-balancer-pool",
            "loadBalancers.pools",
            json!(balancers.pools),
            !balancers.pools.iter().flat_map(|pool| &pool.addresses).all(is_pooled),
        ),
        (
            "--disable ingress",
            "ingress.enabled",
            json!(false),
            ingress.enabled == Some(false) && held.ingress.is_enabled(),
        ),
        (
            "--disable load-balancer",
            "loadBalancers.enabled",
            json!(false),
            balancers.enabled == Some(false) && held.load_balancers.is_enabled(),
        ),
        (
            "--ingress-image",
            "ingress.image",
            json!(ingress.image),
            ingress.image.is_some() && ingress.image() != held.ingress.image(),
        ),
        ("--gateway-api", "ingress.gatewayApi", json!(true), ingress.gateway_api && !held.ingress.gateway_api),
        (
            "--nfs",
            "volumes.nfs",
            json!(given.volumes.nfs),
            given.volumes.nfs.is_some() && given.volumes.nfs != held.volumes.nfs,
        ),
    ];
    let mut lines: Vec<String> = ranges.into_iter().flatten().collect();
    for (flag, option, value, differs) in settings {
        if differs {
            let assignment = quoted(&format!("{option}={value}"));
            lines.push(ignored(flag, &format!("run `sudo barque cluster config set {assignment}`")));
        }
    }
    lines
}

/// `--role` adds roles, and removes none.
fn of_roles(request: &Request, installed: &Installed) -> Option<String> {
    let roles = request.roles.filter(|_| installed.master.is_some() && installed.node.is_some())?;
    let (role, command) = if !roles.master {
        ("master", format!("`sudo barque reset --dir {MASTER_DIR}`"))
    } else if !roles.node {
        ("node", format!("`sudo barque reset --agent-dir {NODE_DIR}`"))
    } else {
        return None;
    };
    Some(format!("note: this machine stays a {role} too; to remove that role, run {command}"))
}

/// `--tls-san` on a machine that serves no API.
fn of_names(request: &Request, installed: &Installed) -> Result<Option<String>, Error> {
    let certificate = match (&installed.master, &installed.node) {
        _ if request.tls_sans.is_empty() => return Ok(None),
        (Some(config), _) if config.role() == MemberRole::Witness => &config.tls.certificate,
        (None, Some(options)) if request.roles.is_none_or(|roles| !roles.master) => &options.tls.cert,
        _ => return Ok(None),
    };
    let held = barque_pki::inspect::first(&files::read_text(certificate)?);
    let is_held =
        |name: &String| held.iter().flat_map(|held| &held.names).any(|known| detect::is_same_host(known, name));
    let how = "this machine serves no API; to add a name to the API's certificate, pass the flag on every master";
    Ok((!request.tls_sans.iter().all(is_held)).then(|| ignored("--tls-san", how)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn networks(edit: impl FnOnce(&mut ClusterNetworks)) -> ClusterNetworks {
        let mut networks = new_cluster();
        edit(&mut networks);
        networks
    }

    #[test]
    fn a_flag_that_differs_is_named_with_its_remedy_and_the_same_one_is_not() {
        let plain = networks(|_| ());
        let ranged = networks(|given| given.pod_networks.cluster_cidrs = vec!["10.9.0.0/16".to_owned()]);
        let note = of_cluster(&plain, &ranged);
        assert!(note.len() == 1 && note[0].starts_with("note: --pod-cidr stays \"10.9.0.0/16\""), "{note:?}");
        for (given, expected) in [
            (ranged, "podNetworks.clusterCidrs"),
            (networks(|given| given.ingress.enabled = Some(false)), "ingress.enabled=false"),
            (networks(|given| given.ingress.gateway_api = true), "ingress.gatewayApi=true"),
            (networks(|given| given.vip = Some([10, 0, 0, 9].into())), "10.0.0.9"),
            (networks(|given| given.volumes.nfs = "files:/srv".parse().ok()), "files:/srv"),
        ] {
            let lines = of_cluster(&given, &plain);
            assert!(lines.len() == 1 && lines[0].starts_with("warning:") && lines[0].contains(expected), "{lines:?}");
            assert_eq!(of_cluster(&given, &given), Vec::<String>::new());
        }
    }
}
