//! When and how a container gets its Pod's resolv.conf in place of the engine's.

use std::path::Path;

use barque_network::dns::ResolvConf;
use bollard::models::{ContainerCreateBody, Mount};

use super::mounts::{add_unless_taken, bind_file};
use crate::engine::Site;

/// Whether a sandbox on this Docker network needs our file. Docker's own stays on a
/// user-defined network, where its embedded server resolves the names of other
/// containers, and on nodes without cluster DNS, where the engine may be rootless.
pub fn is_needed(site: &Site, network: &str) -> bool {
    network == "none" || (matches!(network, "host" | "bridge" | "default") && !site.cluster_dns.is_empty())
}

/// Mounts the file, unless the container has a volume in its place.
pub fn mount(body: &mut ContainerCreateBody, file: &Path) {
    let host = body.host_config.get_or_insert_default();
    let read_only = host.readonly_rootfs;
    add_unless_taken(host, Mount { read_only, ..bind_file(file, ResolvConf::PATH) });
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::docker::create::tests::site;

    #[test]
    fn user_defined_networks_and_own_mounts_are_left_alone() {
        assert_eq!(["none", "bridge", "mine"].map(|network| is_needed(&site(), network)), [true, true, false]);
        let mut body = ContainerCreateBody::default();
        mount(&mut body, Path::new("/first"));
        mount(&mut body, Path::new("/second"));
        assert_eq!(body.host_config.unwrap().mounts.unwrap(), [bind_file(Path::new("/first"), ResolvConf::PATH)]);
    }
}
