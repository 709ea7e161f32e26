//! The resolv.conf that the containers of a Pod share, composed by the kubelet's rules.

use std::collections::HashSet;
use std::io;
use std::net::IpAddr;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use barque_network::dns::ResolvConf;

use crate::pods::model::Desired;
use crate::services::dns::address_for;
use crate::volumes::pod_dir;

/// Where systemd-resolved lists the servers behind its stub on loopback.
const RESOLVED_UPSTREAMS: &str = "/run/systemd/resolve/resolv.conf";
const RESOLVED_STUB: &str = "127.0.0.53";
const MAX_NAMESERVERS: usize = 3;
const MAX_SEARCHES: usize = 32;
const MAX_SEARCH_LINE_BYTES: usize = 2_048;
const MAX_DOMAIN_BYTES: usize = 253;

/// Writes the file once for each sandbox, so that an init container's edits stay.
/// Returns its path, and warnings about what had to be left out.
pub async fn prepare(
    data_dir: &Path,
    cluster_dns: &[IpAddr],
    domain: &str,
    desired: &Desired,
    sandbox_id: &str,
) -> io::Result<(PathBuf, Vec<String>)> {
    let directory = pod_dir(data_dir, desired.uid()).join("resolv");
    let path = directory.join(sandbox_id);
    if tokio::fs::try_exists(&path).await? {
        return Ok((path, Vec::new()));
    }
    let mut host = ResolvConf::read(Path::new(ResolvConf::PATH))?;
    if !desired.host_network() {
        host.nameservers = reachable(host.nameservers, Path::new(RESOLVED_UPSTREAMS), address_for(data_dir).into())?;
    }
    let mut conf = compose(cluster_dns, domain, desired, host);
    let warnings = enforce_limits(&mut conf);
    crate::volumes::remove(directory.clone()).await?;
    tokio::fs::create_dir_all(&directory).await?;
    let staged = directory.join("new");
    tokio::fs::write(&staged, conf.to_string()).await?;
    tokio::fs::set_permissions(&staged, std::fs::Permissions::from_mode(0o644)).await?;
    tokio::fs::rename(staged, &path).await?;
    Ok((path, warnings))
}

/// The host's servers as a Pod with its own network namespace can use them. If all are
/// on loopback or scoped to an interface, the node's DNS server relays to them.
fn reachable(mut servers: Vec<String>, resolved_upstreams: &Path, relay: IpAddr) -> io::Result<Vec<String>> {
    if servers == [RESOLVED_STUB] {
        servers = ResolvConf::read(resolved_upstreams)?.nameservers;
    }
    servers.retain(|server| server.parse::<IpAddr>().is_ok_and(|ip| !ip.is_loopback() && !ip.is_unspecified()));
    Ok(if servers.is_empty() { vec![relay.to_string()] } else { servers })
}

/// Applies `dnsPolicy` and `dnsConfig` to the host's configuration. Pure.
pub fn compose(cluster_dns: &[IpAddr], domain: &str, desired: &Desired, host: ResolvConf) -> ResolvConf {
    let spec = desired.spec();
    let policy = spec.dns_policy.as_deref().unwrap_or("ClusterFirst");
    let cluster_first = policy == "ClusterFirstWithHostNet" || (policy == "ClusterFirst" && !desired.host_network());
    let mut conf = if policy == "None" { ResolvConf::default() } else { host };
    if cluster_first && !cluster_dns.is_empty() {
        conf.nameservers = cluster_dns.iter().map(ToString::to_string).collect();
        conf.searches
            .splice(..0, [format!("{}.svc.{domain}", desired.namespace()), format!("svc.{domain}"), domain.to_owned()]);
        conf.options = vec!["ndots:5".to_owned()];
    }
    if let Some(config) = &spec.dns_config {
        conf.nameservers.extend(config.nameservers.iter().flatten().cloned());
        conf.searches.extend(config.searches.iter().flatten().cloned());
        for option in config.options.iter().flatten() {
            let name = option.name.as_deref().unwrap_or_default();
            match option.value.as_deref() {
                None | Some("") => conf.options.push(name.to_owned()),
                Some(value) => conf.options.push(format!("{name}:{value}")),
            }
        }
        conf.dedup_options();
    }
    for list in [&mut conf.nameservers, &mut conf.searches] {
        let mut seen = HashSet::new();
        list.retain(|item| seen.insert(item.clone()));
    }
    conf
}

/// Removes what resolvers cannot take, and says what that was.
fn enforce_limits(conf: &mut ResolvConf) -> Vec<String> {
    let mut warnings = Vec::new();
    if conf.nameservers.len() > MAX_NAMESERVERS {
        conf.nameservers.truncate(MAX_NAMESERVERS);
        warnings.push(format!("Too many nameservers; using only: {}", conf.nameservers.join(" ")));
    }
    let searches = conf.searches.len();
    conf.searches.retain(|domain| domain.trim_end_matches('.').len() <= MAX_DOMAIN_BYTES);
    conf.searches.truncate(MAX_SEARCHES);
    while conf.searches.join(" ").len() > MAX_SEARCH_LINE_BYTES {
        conf.searches.pop();
    }
    if conf.searches.len() < searches {
        warnings.push(format!("The search list is too long; using only: {}", conf.searches.join(" ")));
    }
    // The API accepts any text as an option.
    let invalid = conf.options.extract_if(.., |option| option.contains(char::is_control)).count();
    if invalid > 0 {
        warnings.push(format!("Options with a control character are left out ({invalid} in all)"));
    }
    warnings
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::pods::testing::desired;

    const HOST: &str = "search corp cluster.local\nnameserver 192.0.2.1\noptions ndots:1 rotate\n";
    const CLUSTER: &str =
        "search ns.svc.cluster.local svc.cluster.local cluster.local corp\nnameserver 10.96.0.10\noptions ndots:5\n";

    #[test]
    fn policies_and_merging() {
        let dns = [IpAddr::from([10, 96, 0, 10])];
        let config = json!({"nameservers": ["192.0.2.1"], "searches": ["x", "corp"],
            "options": [{"name": "ndots", "value": "2"}, {"name": "edns0", "value": ""}]});
        for (mut spec, expected) in [
            (json!({}), CLUSTER),
            (json!({"hostNetwork": true}), HOST),
            (json!({"hostNetwork": true, "dnsPolicy": "ClusterFirstWithHostNet"}), CLUSTER),
            (json!({"dnsPolicy": "Default"}), HOST),
            (
                json!({"dnsPolicy": "Default", "dnsConfig": config}),
                "search corp cluster.local x\nnameserver 192.0.2.1\noptions rotate ndots:2 edns0\n",
            ),
            (
                json!({"dnsPolicy": "None", "dnsConfig": config}),
                "search x corp\nnameserver 192.0.2.1\noptions ndots:2 edns0\n",
            ),
        ] {
            spec["containers"] = json!([]);
            let conf = compose(&dns, "cluster.local", &desired(spec.clone()), ResolvConf::parse(HOST));
            assert_eq!(conf.to_string(), expected, "{spec}");
        }
    }

    #[test]
    fn limits_are_enforced_with_warnings() {
        for (domain_bytes, kept) in [(10, 32), (200, 10), (254, 0)] {
            let mut conf = ResolvConf {
                nameservers: vec!["192.0.2.1".into(); 4],
                searches: vec!["a".repeat(domain_bytes); 40],
                options: vec!["edns0".into(), "a\nb".into(), "c\nd".into()],
            };
            assert_eq!(enforce_limits(&mut conf).len(), 3);
            assert_eq!((conf.nameservers.len(), conf.searches.len(), conf.options.len()), (3, kept, 1));
            assert!(enforce_limits(&mut conf).is_empty());
        }
    }

    #[test]
    fn loopback_servers_are_replaced() {
        let resolved = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&resolved, HOST).unwrap();
        for (host, expected) in
            [("127.0.0.53", "192.0.2.1"), ("::1 192.0.2.7", "192.0.2.7"), ("127.0.0.1", "169.254.32.1")]
        {
            let servers = host.split(' ').map(str::to_owned).collect();
            assert_eq!(reachable(servers, resolved.path(), IpAddr::from([169, 254, 32, 1])).unwrap(), [expected]);
        }
    }
}
