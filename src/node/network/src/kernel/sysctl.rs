//! Kernel settings. Those below `/proc/sys/net` belong to the calling thread's
//! network namespace.

use std::net::IpAddr;
use std::path::Path;
use std::{fs, io};

use crate::NetworkError;
use crate::topology::{Host, Interface, Plan};

/// kube-proxy's timeout for half-closed connections; the kernel's minute is too
/// short for slow servers.
const CLOSE_WAIT_SECONDS: u32 = 3_600;

/// The value of a setting below `net/`, if it exists.
pub fn get(name: &str) -> Option<u32> {
    fs::read_to_string(Path::new("/proc/sys/net").join(name)).ok()?.trim().parse().ok()
}

pub fn set(name: &str, value: u32) -> Result<(), NetworkError> {
    if get(name) == Some(value) {
        return Ok(());
    }
    fs::write(Path::new("/proc/sys/net").join(name), value.to_string())
        .map_err(NetworkError::system(format!("set net/{name}")))
}

/// Enables forwarding.
pub fn forward(plan: &Plan, host: &Host) -> Result<(), NetworkError> {
    set("ipv4/ip_forward", 1)?;
    forward_from(&plan.uplink.name)?;
    let ipv6 = plan.pod_cidrs.iter().any(|range| range.addr().is_ipv6());
    if ipv6 && get("ipv6/conf/all/forwarding") != Some(1) {
        // At 1, a forwarding host ignores router advertisements and loses its default route.
        for interface in host.interfaces.iter().filter(|it| it.index == plan.uplink.index || has_routable_ipv6(it)) {
            let accept_ra = format!("ipv6/conf/{}/accept_ra", interface.name);
            if get(&accept_ra) == Some(1) {
                set(&accept_ra, 2)?;
            }
        }
        set("ipv6/conf/all/forwarding", 1)?;
    }
    Ok(())
}

fn has_routable_ipv6(interface: &Interface) -> bool {
    interface
        .addresses
        .iter()
        .any(|it| matches!(it.addr(), IpAddr::V6(ip) if !ip.is_unicast_link_local() && !ip.is_loopback()))
}

/// Enables IPv4 forwarding for an interface. Its own setting overrides `ip_forward`.
pub fn forward_from(interface: &str) -> Result<(), NetworkError> {
    set(&format!("ipv4/conf/{interface}/forwarding"), 1)
}

/// Lets an interface receive from sources that are routed through another one.
pub fn loosen_reverse_path(interface: &str) -> Result<(), NetworkError> {
    set(&format!("ipv4/conf/{interface}/rp_filter"), 2)
}

/// Raises a conntrack timeout to that of half-closed connections, unless it is higher.
pub fn keep_half_closed(name: &str) -> Result<(), NetworkError> {
    set(name, get(name).unwrap_or(0).max(CLOSE_WAIT_SECONDS))
}

/// Enables hairpin mode on a bridge's ports: a Pod may be its own endpoint.
pub fn hairpin(ports: &Path) -> io::Result<()> {
    for port in fs::read_dir(ports)? {
        let mode = port?.path().join("hairpin_mode");
        if fs::read(&mode).is_ok_and(|mode| mode.starts_with(b"0")) {
            // The port may be gone by now.
            let _ = fs::write(&mode, "1");
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_port_of_the_bridge_gets_hairpin_mode() {
        let dir = tempfile::tempdir().unwrap();
        for (port, mode) in [("a", "0\n"), ("b", "1\n")] {
            fs::create_dir(dir.path().join(port)).unwrap();
            fs::write(dir.path().join(port).join("hairpin_mode"), mode).unwrap();
        }
        hairpin(dir.path()).unwrap();
        for port in ["a", "b"] {
            assert_eq!(fs::read_to_string(dir.path().join(port).join("hairpin_mode")).unwrap().trim(), "1", "{port}");
        }
    }

    #[test]
    fn half_closed_connections_are_tracked_for_at_least_an_hour() {
        let dir = tempfile::tempdir().unwrap();
        let setting = dir.path().join("timeout");
        for (before, after) in [("60\n", "3600"), ("7200\n", "7200\n")] {
            fs::write(&setting, before).unwrap();
            keep_half_closed(setting.to_str().unwrap()).unwrap();
            assert_eq!(fs::read_to_string(&setting).unwrap(), after);
        }
    }
}
