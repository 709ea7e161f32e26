//! Finds out whether an address belongs to a container bridge of this machine.

use std::net::IpAddr;
use std::path::Path;

use ipnet::IpNet;
use nix::ifaddrs::getifaddrs;
use nix::sys::socket::SockaddrStorage;

/// Whether `ip` is in the subnet of such a bridge; true if the interfaces cannot be listed.
pub(super) fn on_local_bridge(ip: IpAddr) -> bool {
    let Ok(mut interfaces) = getifaddrs() else { return true };
    interfaces.any(|interface| {
        let subnet = interface.address.as_ref().and_then(ip_of).zip(interface.netmask.as_ref().and_then(ip_of));
        subnet.is_some_and(|(own, mask)| IpNet::with_netmask(own, mask).is_ok_and(|subnet| subnet.contains(&ip)))
            && is_container_bridge(&Path::new("/sys/class/net").join(&interface.interface_name))
    })
}

fn ip_of(address: &SockaddrStorage) -> Option<IpAddr> {
    let v4 = address.as_sockaddr_in().map(|v4| IpAddr::V4(v4.ip()));
    v4.or_else(|| address.as_sockaddr_in6().map(|v6| IpAddr::V6(v6.ip())))
}

/// Docker and the CNI bridge plugin name their ports `veth*`. A bridge with any
/// other port has an uplink, so its subnet is shared with other machines.
fn is_container_bridge(device: &Path) -> bool {
    device.ends_with("docker0")
        || std::fs::read_dir(device.join("brif"))
            .is_ok_and(|ports| ports.flatten().all(|port| port.file_name().to_string_lossy().starts_with("veth")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bridge_with_an_uplink_is_not_a_container_bridge() {
        let root = tempfile::tempdir().unwrap();
        for path in ["pods/brif/veth1", "empty/brif", "lan/brif/veth2", "lan/brif/eth0", "eth0"] {
            std::fs::create_dir_all(root.path().join(path)).unwrap();
        }
        for (name, expected) in [("docker0", true), ("pods", true), ("empty", true), ("lan", false), ("eth0", false)] {
            assert_eq!(is_container_bridge(&root.path().join(name)), expected, "{name}");
        }
    }
}
