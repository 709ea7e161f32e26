//! The sandbox container, which holds a Pod's namespaces.

use barque_api::k8s_openapi::api::core::v1::{Container, PodSpec};
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::sysctls::dotted;
use barque_network::dns::ResolvConf;
use bollard::models::{ContainerCreateBody, HostConfig, Mount, MountType, PortBinding, PortMap};

use super::resources::OOM_SANDBOX;
use super::security::Context;
use super::{log_config, runtime, stop_timeout};
use crate::docker::pause;
use crate::engine::{Site, labels};
use crate::hosts::hostname;
use crate::pods::env::ConfigError;
use crate::pods::model::Desired;
use crate::pods::ports::published;
use crate::resolv;

/// User and group of the sandbox's process, as in Kubernetes' pause image.
const USER: &str = "65535:65535";
/// Longest name that the kernel takes for a machine.
const MAX_NODENAME: usize = 64;

/// The sandbox: holds the namespaces, publishes ports, resolves names.
pub fn sandbox(
    site: &Site,
    desired: &Desired,
    attempt: u32,
    start_time: Timestamp,
    mounted: &[(String, String)],
) -> Result<ContainerCreateBody, ConfigError> {
    let spec = desired.spec();
    let nodename = if desired.host_network() { None } else { Some(nodename(desired, &site.cluster_domain)?) };
    let mut labels = labels::common(desired, &site.cluster, &site.node, labels::SANDBOX, attempt);
    labels.insert(labels::START_TIME.to_owned(), labels::time(start_time));
    let (exposed_ports, port_bindings) = if desired.host_network() { Default::default() } else { ports(spec) };
    let dns = dns(site, desired);
    let security = spec.security_context.as_ref();
    let sysctls = security.and_then(|context| context.sysctls.as_ref());
    let mut options = Context::of(spec, &Container::default()).labels();
    options.push("no-new-privileges=true".to_owned());
    let host = HostConfig {
        runtime: runtime(desired),
        network_mode: Some(if desired.host_network() { "host".to_owned() } else { site.docker.network.clone() }),
        ipc_mode: Some(if spec.host_ipc == Some(true) { "host" } else { "shareable" }.to_owned()),
        pid_mode: (spec.host_pid == Some(true)).then(|| "host".to_owned()),
        port_bindings: (!port_bindings.is_empty()).then_some(port_bindings),
        dns: dns.servers,
        dns_search: dns.searches,
        dns_options: dns.options,
        extra_hosts: extra_hosts(spec),
        sysctls: sysctls.map(|list| list.iter().map(|s| (dotted(&s.name), s.value.clone())).collect()),
        readonly_rootfs: Some(true),
        log_config: Some(log_config(&site.docker)),
        cpu_shares: Some(2),
        security_opt: Some(options),
        cap_drop: Some(vec!["ALL".to_owned()]),
        oom_score_adj: Some(OOM_SANDBOX),
        mounts: Some(mounted.iter().map(|(name, target)| keep_mounted(name, target)).collect()),
        ..HostConfig::default()
    };
    // The end of their PID 1 would kill the containers. So it ignores Docker's signal, and is killed when they are.
    let is_init = spec.share_process_namespace == Some(true);
    Ok(ContainerCreateBody {
        stop_signal: is_init.then(|| "SIGCONT".to_owned()),
        stop_timeout: is_init.then(|| stop_timeout(desired)),
        image: Some(pause::IMAGE.to_owned()),
        entrypoint: Some(vec![pause::COMMAND.to_owned()]),
        user: Some(USER.to_owned()),
        hostname: nodename,
        labels: Some(labels),
        exposed_ports: (!exposed_ports.is_empty()).then_some(exposed_ports),
        host_config: Some(host),
        ..ContainerCreateBody::default()
    })
}

/// The engine keeps its volumes mounted as long as a running container uses
/// them; the sandbox runs as long as the Pod does.
fn keep_mounted(name: &str, target: &str) -> Mount {
    Mount {
        typ: Some(MountType::VOLUME),
        source: Some(name.to_owned()),
        target: Some(target.to_owned()),
        ..Mount::default()
    }
}

/// What a Pod's machine is called to those within.
pub fn nodename(desired: &Desired, cluster_domain: &str) -> Result<String, ConfigError> {
    let (name, domain) = hostname(desired, cluster_domain);
    let Some(domain) = domain.filter(|_| desired.spec().set_hostname_as_fqdn == Some(true)) else { return Ok(name) };
    let full = format!("{name}.{domain}");
    if full.len() > MAX_NODENAME {
        let length = full.len();
        return Err(ConfigError(format!(
            "failed to construct FQDN from pod hostname and cluster domain, FQDN {full} is too long \
             ({MAX_NODENAME} characters is the max, {length} characters requested)"
        )));
    }
    Ok(full)
}

fn ports(spec: &PodSpec) -> (Vec<String>, PortMap) {
    let mut exposed = Vec::new();
    let mut bindings = PortMap::new();
    for (host_port, port) in published(spec) {
        let protocol = port.protocol.as_deref().unwrap_or("TCP").to_lowercase();
        let key = format!("{}/{protocol}", port.container_port);
        exposed.push(key.clone());
        let binding = PortBinding { host_ip: port.host_ip.clone(), host_port: Some(host_port.to_string()) };
        bindings.entry(key).or_insert_with(|| Some(Vec::new())).get_or_insert_default().push(binding);
    }
    (exposed, bindings)
}

#[derive(Default)]
struct Dns {
    servers: Option<Vec<String>>,
    searches: Option<Vec<String>>,
    options: Option<Vec<String>>,
}

fn dns(site: &Site, desired: &Desired) -> Dns {
    // The engine fills in the host's settings for whatever is empty.
    let ResolvConf { nameservers: servers, searches, options } =
        resolv::compose(&site.cluster_dns, &site.cluster_domain, desired, ResolvConf::default());
    let some = |list: Vec<String>| (!list.is_empty()).then_some(list);
    // "." keeps the engine from adding the host's search path.
    let searches = if servers.is_empty() { some(searches) } else { some(searches).or_else(|| Some(vec![".".into()])) };
    Dns { servers: some(servers), searches, options: some(options) }
}

fn extra_hosts(spec: &PodSpec) -> Option<Vec<String>> {
    let aliases = spec.host_aliases.as_ref()?;
    let lines = aliases.iter().flat_map(|alias| {
        alias.hostnames.iter().flatten().map(|name| format!("{name}:{}", alias.ip)).collect::<Vec<_>>()
    });
    Some(lines.collect())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::docker::create::tests::site;
    use crate::pods::testing::{at, desired};

    #[test]
    fn a_class_names_the_runtime() {
        let mut pod = desired(json!({"containers": [{"name": "a"}]}));
        for (handler, runtime) in [(None, None), (Some("runsc"), Some("runsc")), (Some("docker"), None)] {
            pod.runtime_handler = handler.map(str::to_owned);
            let host = sandbox(&site(), &pod, 0, at(0), &[]).expect("builds").host_config.expect("set");
            assert_eq!(host.runtime.as_deref(), runtime);
        }
    }

    #[test]
    fn names_of_a_pod() {
        let name = |spec: Value| {
            let made = sandbox(&site(), &desired(spec), 0, at(0), &[]);
            made.map(|made| made.hostname.unwrap_or_default()).map_err(|error| error.0)
        };
        let ok = |name: &str| Ok::<_, String>(name.to_owned());
        assert_eq!(name(json!({"containers": []})), ok("p"));
        assert_eq!(name(json!({"hostname": "h", "subdomain": "s", "containers": []})), ok("h"));
        let mut full = json!({"hostname": "h", "subdomain": "s", "setHostnameAsFQDN": true, "containers": []});
        assert_eq!(name(full.clone()), ok("h.s.ns.svc.cluster.local"));
        full["subdomain"] = json!("s".repeat(50));
        let too_long = name(full).expect_err("too long");
        assert!(too_long.ends_with("(64 characters is the max, 73 characters requested)"), "{too_long}");
        let own = json!({"hostname": "h", "subdomain": "s", "hostnameOverride": "a.b", "containers": []});
        assert_eq!(name(own), ok("a.b"));
    }

    #[test]
    fn a_sandbox_publishes_ports_and_resolves_names() {
        let pod = desired(json!({"hostname": "h",
            "dnsConfig": {"options": [{"name": "ndots", "value": "2"}], "searches": ["x.y"]},
            "hostAliases": [{"ip": "1.2.3.4", "hostnames": ["a", "b"]}],
            "securityContext": {"sysctls": [{"name": "net/ipv4/tcp_rmem", "value": "1 2 3"}]},
            "containers": [{"name": "a", "ports": [{"containerPort": 80, "hostPort": 8080}, {"containerPort": 81}]}]}));
        let made = sandbox(&site(), &pod, 0, at(0), &[]).expect("builds");
        assert_eq!(made.hostname.as_deref(), Some("h"));
        assert_eq!(made.exposed_ports, Some(vec!["80/tcp".to_owned()]));
        let host = made.host_config.expect("set");
        assert_eq!(host.dns, Some(vec!["10.96.0.10".to_owned()]));
        let searches = ["ns.svc.cluster.local", "svc.cluster.local", "cluster.local", "x.y"].map(str::to_owned);
        assert_eq!(host.dns_search, Some(searches.to_vec()));
        assert_eq!(host.dns_options, Some(vec!["ndots:2".to_owned()]));
        assert_eq!(host.extra_hosts, Some(vec!["a:1.2.3.4".to_owned(), "b:1.2.3.4".to_owned()]));
        assert_eq!(host.sysctls, Some([("net.ipv4.tcp_rmem".to_owned(), "1 2 3".to_owned())].into()));
        assert_eq!(host.ipc_mode.as_deref(), Some("shareable"));
        let on_host = desired(json!({"hostNetwork": true, "containers": [{"name": "a"}]}));
        let host = sandbox(&site(), &on_host, 0, at(0), &[]).expect("builds").host_config.expect("set");
        assert_eq!((host.network_mode.as_deref(), host.dns), (Some("host"), None));
    }
}
