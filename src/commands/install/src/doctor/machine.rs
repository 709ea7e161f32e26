//! Checks of this machine alone.

use std::io::{self, ErrorKind, Write};
use std::net::{IpAddr, SocketAddr, TcpListener, ToSocketAddrs, UdpSocket};
use std::path::Path;
use std::time::Duration;

use barque_admin::checks::Finding;
use barque_process::errors::chain;
use tokio::time::Instant;

use super::engine::Engine;
use crate::detect;
use crate::program::{ProgramError, run};

const DOCKER_TIMEOUT: Duration = Duration::from_secs(30);
const MIN_DOCKER: [u32; 2] = [20, 10];
const MIN_NFT: [u32; 3] = [1, 0, 6];
const MIN_KERNEL: [u32; 2] = [5, 10];
const SYNCS: usize = 30;
/// A slow disk gets fewer syncs.
const SYNC_BUDGET: Duration = Duration::from_secs(1);
const SLOW_SYNC: Duration = Duration::from_millis(10);
const GIB: u64 = 1 << 30;
const LITTLE_SPACE: u64 = 2 * GIB;
const USE_SUDO: &str = "run this with sudo";
/// The kernel's command line on a Raspberry Pi. The firmware reads only its first line.
const PI_COMMAND_LINE: &str = "/boot/firmware/cmdline.txt";

/// Whether the first dotted number in a text is below a version.
fn is_older(text: &str, minimum: &[u32]) -> bool {
    let number = text.split(|c: char| !c.is_ascii_digit() && c != '.').find(|word| word.contains('.'));
    number
        .is_some_and(|number| number.split('.').map_while(|part| part.parse::<u32>().ok()).lt(minimum.iter().copied()))
}

pub(super) async fn docker(socket: &str) -> Finding {
    let problem =
        match tokio::time::timeout(DOCKER_TIMEOUT, barque_agent::docker::teardown::engine_version(socket)).await {
            Ok(Ok(version)) => return running_docker(socket, &version).await,
            Ok(Err(error)) => chain(&error),
            Err(_) => format!("Docker does not respond at {socket}"),
        };
    if !Path::new(socket.trim_start_matches("unix://")).exists() {
        let remedy = "`apt-get install docker.io`, then `systemctl enable --now docker`; only nodes need it";
        return Finding::fail("docker", format!("Docker is not running: there is no {socket}"), remedy);
    }
    Finding::fail(
        "docker",
        problem,
        if detect::is_root() { "`systemctl restart docker`; see `journalctl -u docker`" } else { USE_SUDO },
    )
}

async fn running_docker(socket: &str, version: &str) -> Finding {
    match Engine::inspect(socket).await.map(|engine| engine.objection()) {
        Ok(Some(objection)) => objection,
        _ if is_older(version, &MIN_DOCKER) => {
            Finding::warn("docker", format!("Docker {version} is untested"), "upgrade to 20.10 or later")
        }
        Ok(None) => Finding::ok("docker", format!("Docker {version}")),
        Err(error) => Finding::warn(
            "docker",
            format!("Docker {version}; its settings were not checked: {}", chain(&error)),
            "see whether `docker info` works",
        ),
    }
}

pub(super) async fn nftables() -> Finding {
    if !detect::is_root() {
        return Finding::warn("nftables", "not checked", USE_SUDO);
    }
    match (run("nft", &["--version"]).await, barque_network::check().await) {
        (Err(error), _) => Finding::fail("nftables", chain(&error), "`apt-get install nftables`"),
        (_, Err(error)) => {
            Finding::fail("nftables", chain(&error), "`modprobe nf_tables`; after a kernel upgrade, reboot")
        }
        (Ok(version), _) if is_older(&version, &MIN_NFT) => {
            Finding::fail("nftables", version, "upgrade nftables to 1.0.6 or later")
        }
        (Ok(version), _) => Finding::ok("nftables", version.split(" (").next().unwrap_or_default()),
    }
}

/// Whether the kernel has a type of link; `None` if that cannot be checked.
pub(super) async fn has_driver(driver: &str, options: &str) -> Option<bool> {
    // Built-in drivers are listed nowhere reliably, so create the device in a namespace that ends at once.
    let command = format!("--net ip link add probe type {driver} {options}");
    let created = run("unshare", &command.split_whitespace().collect::<Vec<_>>()).await;
    match created {
        Ok(_) => Some(true),
        Err(ProgramError::Failed(_, said))
            if said.contains("Unknown device type") || said.contains("not supported") =>
        {
            Some(false)
        }
        Err(_) => None,
    }
}

pub(super) async fn kernel() -> Finding {
    let release = std::fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
    let linux = format!("Linux {}", release.trim());
    for (driver, options) in [("veth", ""), ("vxlan", "id 1 dstport 8472")] {
        match has_driver(driver, options).await {
            Some(true) => {}
            Some(false) => {
                let remedy = format!(
                    "install the kernel's extra modules and run `modprobe {driver}`; after a kernel upgrade, reboot"
                );
                return Finding::fail("kernel", format!("{linux} has no {driver} driver"), remedy);
            }
            None => {
                return Finding::warn(
                    "kernel",
                    format!("{linux}; drivers not checked"),
                    "install iproute2, and run this with sudo",
                );
            }
        }
    }
    let unified = std::fs::read_to_string("/sys/fs/cgroup/cgroup.controllers").unwrap_or_default();
    if !unified.contains("memory") && !Path::new("/sys/fs/cgroup/memory").exists() {
        let remedy = if Path::new(PI_COMMAND_LINE).exists() {
            format!("add cgroup_enable=memory to the end of the line in {PI_COMMAND_LINE}, and reboot")
        } else {
            "add cgroup_enable=memory to the kernel's command line, and reboot".to_owned()
        };
        return Finding::warn("kernel", format!("{linux} has no memory cgroup, so limits are not enforced"), remedy);
    }
    if is_older(&release, &MIN_KERNEL) {
        return Finding::warn(
            "kernel",
            format!("{linux} may lack features that nodes use"),
            "upgrade to 5.10 or later",
        );
    }
    Finding::ok("kernel", format!("{linux} with veth, VXLAN and cgroups"))
}

/// Whether a listener could start; `flag` chooses another port.
pub(super) fn port(listen: SocketAddr, flag: &str) -> Finding {
    let port = listen.port();
    match TcpListener::bind(listen) {
        Ok(_) => Finding::ok("ports", format!("TCP {port} is free")),
        Err(error) if error.kind() == ErrorKind::AddrInUse => {
            let remedy = format!("stop the program that `ss -ltnp sport = {port}` shows, or pass {flag}");
            Finding::fail("ports", format!("TCP {port} is in use"), remedy)
        }
        Err(error) => Finding::fail("ports", format!("cannot listen on {listen}: {error}"), format!("correct {flag}")),
    }
}

/// Only a warning: the cluster may use another port, or no tunnel.
pub(super) fn tunnel_port() -> Finding {
    let port = barque_config::PodNetworksConfig::default().vxlan_port;
    match UdpSocket::bind((std::net::Ipv4Addr::UNSPECIFIED, port)) {
        Ok(_) => Finding::ok("ports", format!("UDP {port} is free")),
        Err(error) => {
            let remedy = "remove the tunnel that `ip link show type vxlan` shows, or set podNetworks.vxlanPort";
            Finding::warn("ports", format!("UDP {port}: {error}"), remedy)
        }
    }
}

pub(super) fn address(host: &str) -> Finding {
    let resolved: Vec<IpAddr> = (host, 0).to_socket_addrs().into_iter().flatten().map(|it| it.ip()).collect();
    let own: Vec<String> = detect::candidates().iter().map(ToString::to_string).collect();
    let remedy = format!("use an address of this machine ({})", own.join(", "));
    if let Some((_, interface)) = detect::addresses().iter().find(|(ip, _)| !ip.is_loopback() && resolved.contains(ip))
    {
        return on_interface(host, interface, Path::new("/sys/class/net"));
    }
    if resolved.is_empty() {
        return Finding::warn("address", format!("{host} does not resolve"), format!("add it to DNS, or {remedy}"));
    }
    if resolved.iter().all(IpAddr::is_loopback) {
        return Finding::warn(
            "address",
            format!("{host} is a loopback address here"),
            format!("for other machines to join, {remedy}"),
        );
    }
    let message = format!("{host} is not an address of this machine");
    if resolved.iter().any(may_be_translated) {
        return Finding::warn("address", message, format!("unless NAT forwards it here, {remedy}"));
    }
    Finding::fail("address", message, remedy)
}

/// Wi-Fi delays and loses heartbeats, more so while the card saves power.
fn on_interface(host: &str, interface: &str, sysfs: &Path) -> Finding {
    if sysfs.join(interface).join("phy80211").exists() {
        let remedy = "prefer a cable, or turn off power saving: see docs/operate/arm64.md";
        return Finding::warn("address", format!("{host} is on {interface}, which is Wi-Fi"), remedy);
    }
    Finding::ok("address", format!("{host} is on {interface}"))
}

/// Clouds give machines a public IPv4 address that is on none of their interfaces.
fn may_be_translated(address: &IpAddr) -> bool {
    let IpAddr::V4(ip) = address else { return false };
    let reserved = matches!(ip.octets(), [0 | 224..=255, ..] | [198, 18 | 19, ..] | [100, 64..128, ..]);
    !(reserved || ip.is_private() || ip.is_link_local() || ip.is_documentation())
}

pub(super) async fn time_sync() -> Finding {
    let remedy = "certificates and tokens depend on it: `timedatectl set-ntp true`, or run chrony";
    match run("timedatectl", &["show", "--value", "--property=NTPSynchronized"]).await.as_deref() {
        Ok("yes") => Finding::ok("clock", "synchronized by NTP"),
        Ok(_) => Finding::warn("clock", "not synchronized by NTP", remedy),
        Err(_) => Finding::warn("clock", "timedatectl does not tell whether it is synchronized", remedy),
    }
}

/// The directory need not exist yet, and is not created.
fn nearest(directory: &Path) -> &Path {
    directory.ancestors().find(|path| path.exists()).unwrap_or(Path::new("."))
}

pub(super) fn space(directory: &Path) -> Finding {
    let shown = directory.display();
    match nix::sys::statvfs::statvfs(nearest(directory))
        .map(|it| it.blocks_available().saturating_mul(it.fragment_size()))
    {
        Ok(free) if free < LITTLE_SPACE => {
            Finding::warn("disk", format!("only {} MiB free for {shown}", free >> 20), "make room, or use another disk")
        }
        Ok(free) => Finding::ok("disk", format!("{} GiB free for {shown}", free / GIB)),
        Err(error) => Finding::warn("disk", format!("{shown}: {error}"), USE_SUDO),
    }
}

pub(super) fn fsync(directory: &Path) -> Finding {
    match time_syncs(nearest(directory)) {
        Ok(times) => judge_syncs(times),
        Err(error) if error.kind() == ErrorKind::PermissionDenied => Finding::warn("fsync", "not checked", USE_SUDO),
        Err(error) => Finding::fail(
            "fsync",
            format!("cannot write to {}: {error}", directory.display()),
            "use a writable disk as the data directory",
        ),
    }
}

/// Appends and syncs as the Raft log does, at least once.
fn time_syncs(directory: &Path) -> io::Result<Vec<Duration>> {
    let mut file = tempfile::tempfile_in(directory)?;
    let mut times = Vec::new();
    while times.len() < SYNCS && times.iter().sum::<Duration>() < SYNC_BUDGET {
        let start = Instant::now();
        file.write_all(&[1; 4096])?;
        file.sync_data()?;
        times.push(start.elapsed());
    }
    Ok(times)
}

fn judge_syncs(mut times: Vec<Duration>) -> Finding {
    times.sort();
    let (median, slowest) = (times[times.len() / 2], times[times.len() - 1]);
    let message = format!("median {:.1} ms, slowest {:.1} ms", median.as_secs_f64() * 1e3, slowest.as_secs_f64() * 1e3);
    if median > SLOW_SYNC {
        return Finding::warn(
            "fsync",
            message,
            "every write waits for this: put the master's data directory on an SSD",
        );
    }
    Finding::ok("fsync", message)
}

#[cfg(test)]
mod tests {
    use super::super::report::Level;
    use super::*;

    #[test]
    fn versions_compare_by_number() {
        assert!(is_older("nftables v1.0.2 (Lester Gooch)", &MIN_NFT) && !is_older("nftables v1.0.10 (#5)", &MIN_NFT));
        assert!(is_older("19.03.8", &MIN_DOCKER) && !is_older("20.10.24+dfsg1", &MIN_DOCKER));
        assert!(is_older("5.4.0-42-generic", &MIN_KERNEL) && !is_older("dev", &MIN_DOCKER));
    }

    #[test]
    fn one_slow_sync_is_no_slow_disk() {
        let level = |times: [u64; 3]| judge_syncs(times.map(Duration::from_millis).to_vec()).level;
        assert_eq!((level([1, 900, 2]), level([30, 1, 40])), (Level::Ok, Level::Warn));
    }

    #[test]
    fn an_address_on_wifi_gets_a_warning() {
        let sysfs = tempfile::tempdir().unwrap();
        std::fs::create_dir_all(sysfs.path().join("wlan0/phy80211")).unwrap();
        let levels = ["eth0", "wlan0"].map(|interface| on_interface("10.0.0.1", interface, sysfs.path()).level);
        assert_eq!(levels, [Level::Ok, Level::Warn]);
    }

    #[test]
    fn only_public_addresses_are_presumed_behind_nat() {
        let translated =
            ["11.0.0.1", "10.0.0.1", "0.0.0.0", "fd00::1"].map(|it| may_be_translated(&it.parse().unwrap()));
        assert_eq!(translated, [true, false, false, false]);
    }
}
