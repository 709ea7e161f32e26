//! The hosts file that the containers of a Pod share, as far as they bring
//! none of their own.

use std::io::Write as _;
use std::path::{Path, PathBuf};

use barque_api::compose::HOST_GATEWAY;
use barque_api::names::dns_subdomain;

use crate::pods::compose::annotation;
use crate::pods::model::Desired;
use crate::volumes::pod_dir;

/// Where containers expect it.
pub const PATH: &str = "/etc/hosts";
/// Longest host name.
const MAX_HOSTNAME: usize = 63;

const HEADER: &str = "\
# Kubernetes-managed hosts file.
127.0.0.1\tlocalhost
::1\tlocalhost ip6-localhost ip6-loopback
fe00::0\tip6-localnet
fe00::0\tip6-mcastprefix
fe00::1\tip6-allnodes
fe00::2\tip6-allrouters
";

const HOST_NETWORK_HEADER: &str = "# Kubernetes-managed hosts file (host network).\n";

/// A Pod's host name, and the domain it is in, if it is in one.
pub fn hostname(desired: &Desired, cluster_domain: &str) -> (String, Option<String>) {
    let spec = desired.spec();
    let given = |name: &Option<String>| name.clone().filter(|name| !name.is_empty());
    let whole = given(&spec.hostname_override);
    let subdomain = given(&spec.subdomain).filter(|_| whole.is_none());
    let name = whole.or_else(|| given(&spec.hostname)).unwrap_or_else(|| desired.name().to_owned());
    let cut: String = name.chars().take(MAX_HOSTNAME).collect();
    let domain = subdomain.map(|subdomain| format!("{subdomain}.{}.svc.{cluster_domain}", desired.namespace()));
    (cut.trim_end_matches(['-', '.']).to_owned(), domain)
}

/// Writes the file of a Pod with these addresses. A Pod on the node's network gets
/// the node's entries, and without aliases Docker provides those.
///
/// # Errors
/// Those of the file system.
pub async fn prepare(
    data_dir: &Path,
    desired: &Desired,
    ips: &[String],
    domain: &str,
    other_names: &[String],
    node_ip: &str,
) -> std::io::Result<Option<PathBuf>> {
    let gateway = gateway_entries(annotation(&desired.pod, HOST_GATEWAY).unwrap_or_default(), node_ip);
    let mut text = if !desired.host_network() {
        let others = ips.iter().flat_map(|ip| other_names.iter().map(move |name| format!("{ip}\t{name}\n")));
        content(desired, ips, domain) + &others.collect::<String>()
    } else if gateway.is_empty() && desired.spec().host_aliases.as_ref().is_none_or(Vec::is_empty) {
        return Ok(None);
    } else {
        host_network_content(desired, Path::new(PATH)).await?
    };
    if !gateway.is_empty() {
        // The node's own file may lack its last newline.
        text.push_str(&format!("\n# Entries for the node.\n{gateway}"));
    }
    let path = pod_dir(data_dir, desired.uid()).join("etc-hosts");
    if let Some(parent) = path.parent() {
        tokio::fs::create_dir_all(parent).await?;
    }
    tokio::task::spawn_blocking(move || overwrite(&path, text.as_bytes()).map(|()| Some(path))).await?
}

/// The lines for the value of [`HOST_GATEWAY`], which the API does not validate.
fn gateway_entries(names: &str, node_ip: &str) -> String {
    let names = names.split(',').filter(|name| dns_subdomain(name).is_empty());
    names.map(|name| format!("{node_ip}\t{name}\n")).collect::<Vec<_>>().concat()
}

/// Running containers have this very file mounted, so it is neither replaced nor ever empty.
fn overwrite(path: &Path, text: &[u8]) -> std::io::Result<()> {
    if std::fs::read(path).is_ok_and(|old| old == text) {
        return Ok(());
    }
    let mut file = std::fs::OpenOptions::new().write(true).create(true).truncate(false).open(path)?;
    file.set_permissions(std::os::unix::fs::PermissionsExt::from_mode(0o644))?;
    file.write_all(text)?;
    file.set_len(text.len() as u64)
}

fn content(desired: &Desired, ips: &[String], domain: &str) -> String {
    let names = match hostname(desired, domain) {
        (name, Some(domain)) => format!("{name}.{domain}\t{name}"),
        (name, None) => name,
    };
    let mut text = HEADER.to_owned();
    for ip in ips {
        text.push_str(&format!("{ip}\t{names}\n"));
    }
    with_aliases(text, desired)
}

/// Docker leaves the node's entries out of its own file once it has to add any.
async fn host_network_content(desired: &Desired, node_file: &Path) -> std::io::Result<String> {
    let entries = match tokio::fs::read(node_file).await {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Vec::new(),
        read => read?,
    };
    Ok(with_aliases(format!("{HOST_NETWORK_HEADER}{}", String::from_utf8_lossy(&entries)), desired))
}

fn with_aliases(mut text: String, desired: &Desired) -> String {
    let aliases = desired.spec().host_aliases.iter().flatten();
    for (number, alias) in aliases.enumerate() {
        if number == 0 {
            text.push_str("\n# Entries added by HostAliases.\n");
        }
        let names: Vec<&str> = alias.hostnames.iter().flatten().map(String::as_str).collect();
        text.push_str(&format!("{}\t{}\n", alias.ip, names.join("\t")));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pods::testing::desired;
    use serde_json::json;

    #[test]
    fn a_pod_knows_its_names_and_aliases() {
        let pod = desired(json!({"hostname": "h", "subdomain": "web", "containers": [],
            "hostAliases": [{"ip": "1.2.3.4", "hostnames": ["a", "b"]}]}));
        let text = content(&pod, &["10.0.0.7".to_owned()], "cluster.local");
        assert!(text.starts_with("# Kubernetes-managed hosts file.\n127.0.0.1\tlocalhost\n"), "{text}");
        assert!(text.contains("\n10.0.0.7\th.web.ns.svc.cluster.local\th\n"), "{text}");
        assert!(text.ends_with("\n# Entries added by HostAliases.\n1.2.3.4\ta\tb\n"), "{text}");
    }

    #[test]
    fn only_dns_names_get_the_nodes_address() {
        assert_eq!(gateway_entries("a.b,c\nd,e", "192.0.2.1"), "192.0.2.1\ta.b\n192.0.2.1\te\n");
        assert_eq!(gateway_entries("", "192.0.2.1"), "");
    }

    #[test]
    fn the_file_is_written_only_if_it_differs() {
        let file = tempfile::NamedTempFile::new().unwrap();
        overwrite(file.path(), b"longer text").unwrap();
        overwrite(file.path(), b"text").unwrap();
        file.as_file().set_modified(std::time::UNIX_EPOCH).unwrap();
        overwrite(file.path(), b"text").unwrap();
        assert_eq!(file.as_file().metadata().unwrap().modified().unwrap(), std::time::UNIX_EPOCH);
        assert_eq!(std::fs::read(file.path()).unwrap(), b"text");
    }

    #[tokio::test]
    async fn aliases_are_added_to_the_entries_of_the_node() {
        let pod = desired(json!({"hostNetwork": true, "containers": [],
            "hostAliases": [{"ip": "1.2.3.4", "hostnames": ["cache"]}]}));
        let directory = tempfile::tempdir().unwrap();
        let (file, aliases) = (directory.path().join("hosts"), "\n# Entries added by HostAliases.\n1.2.3.4\tcache\n");
        assert_eq!(host_network_content(&pod, &file).await.unwrap(), format!("{HOST_NETWORK_HEADER}{aliases}"));
        std::fs::write(&file, "10.0.0.5 database").unwrap();
        let text = host_network_content(&pod, &file).await.unwrap();
        assert_eq!(text, format!("{HOST_NETWORK_HEADER}10.0.0.5 database{aliases}"));
        assert!(prepare(directory.path(), &pod, &[], "cluster.local", &[], "192.0.2.1").await.unwrap().is_some());
        let plain = desired(json!({"hostNetwork": true, "containers": [], "hostAliases": []}));
        assert_eq!(prepare(directory.path(), &plain, &[], "cluster.local", &[], "192.0.2.1").await.unwrap(), None);
    }
}
