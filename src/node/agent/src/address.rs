//! Which address the node reports as its `InternalIP`, and when that changes.
//!
//! Masters connect to it for logs and exec, and other nodes for Pod traffic. They
//! identify the agent by its certificate's subject, so a new address needs no new certificate.

use std::net::{IpAddr, ToSocketAddrs};
use std::path::PathBuf;
use std::time::Duration;

use barque_process::{files, tick};
use nix::ifaddrs::getifaddrs;
use nix::sys::socket::SockaddrStorage;
use tracing::warn;

use crate::node::{address_towards, own_address};
use crate::options::Options;

const CHECK_PERIOD: Duration = Duration::from_secs(3);
/// Holds the configured address once it has been seen on an interface. That
/// distinguishes an address that was lost from one behind NAT, which is never local.
const SEEN_FILE: &str = "local-address";

/// Chooses the node's address from its options and the machine's interfaces.
#[derive(Clone)]
pub struct Selector {
    configured: Option<IpAddr>,
    name: Option<String>,
    masters: Vec<String>,
    seen_file: PathBuf,
}

/// The address in use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Selected {
    pub ip: IpAddr,
    /// It stands in for the configured address or name, until that is usable again.
    is_fallback: bool,
}

impl Selector {
    pub fn new(options: &Options) -> Self {
        Self {
            configured: options.address,
            name: options.address_name.clone(),
            masters: options.masters.clone(),
            seen_file: options.data_dir.join(SEEN_FILE),
        }
    }

    /// The address to start with.
    pub async fn initial(&self) -> Selected {
        let default = || self.configured.unwrap_or_else(|| own_address(&self.masters));
        let selected = self.check(None).await.unwrap_or_else(|| Selected { ip: default(), is_fallback: true });
        if !is_local(selected.ip) {
            warn!(address = %selected.ip, "the option address is not on this machine; correct it unless NAT forwards it");
        } else if selected.is_fallback {
            warn!(address = %selected.ip, "the node's usual address is unavailable; using a detected one");
        }
        selected
    }

    /// Waits until two checks in a row select the same other address.
    pub async fn changed(&self, mut current: Selected) -> Selected {
        let mut previous = None;
        loop {
            tick::sleep(CHECK_PERIOD).await;
            let found = self.check(Some(current)).await;
            match found {
                Some(same) if same.ip == current.ip => current = same,
                Some(other) if found == previous => return other,
                _ => {}
            }
            previous = found;
        }
    }

    async fn check(&self, current: Option<Selected>) -> Option<Selected> {
        let this = self.clone();
        // DNS lookups block.
        tokio::task::spawn_blocking(move || this.select(current)).await.ok().flatten()
    }

    /// `None` while the machine has no usable address.
    fn select(&self, current: Option<Selected>) -> Option<Selected> {
        let current = current.filter(|current| is_local(current.ip));
        if current.is_some_and(|current| !current.is_fallback) {
            return current;
        }
        let preferred = match (self.configured, &self.name) {
            (Some(ip), _) => self.is_usable(ip).then_some(ip),
            (None, Some(name)) => resolve(name),
            (None, None) => Some(own_address(&self.masters)).filter(|ip| !ip.is_loopback()),
        };
        preferred.map(|ip| Selected { ip, is_fallback: false }).or(current).or_else(|| {
            let ip = self.masters.iter().filter_map(|master| address_towards(master)).find(|ip| !ip.is_loopback())?;
            Some(Selected { ip, is_fallback: true })
        })
    }

    /// False for a configured address that the machine had and has lost.
    fn is_usable(&self, configured: IpAddr) -> bool {
        let text = configured.to_string();
        let was_local = std::fs::read_to_string(&self.seen_file).is_ok_and(|seen| seen == text);
        if !is_local(configured) {
            return !was_local;
        }
        if !was_local
            && !configured.is_loopback()
            && let Err(error) = files::write(&self.seen_file, text.as_bytes())
        {
            warn!(%error, "cannot record the node's address; address changes will not be detected");
        }
        true
    }
}

/// This machine's IPv4 address for a name. Debian maps the host name to 127.0.1.1, which others cannot reach.
fn resolve(name: &str) -> Option<IpAddr> {
    let all = (name, 0).to_socket_addrs().ok()?.map(|address| address.ip());
    all.filter(|ip| ip.is_ipv4() && !ip.is_loopback() && is_local(*ip)).min()
}

/// Whether an interface has the address. True if they cannot be listed, so that nothing changes.
fn is_local(ip: IpAddr) -> bool {
    let Ok(interfaces) = getifaddrs() else { return true };
    ip.is_loopback() || interfaces.filter_map(|interface| interface.address).any(|address| ip_of(&address) == Some(ip))
}

/// The IP address of an interface's entry, if it is one.
pub(crate) fn ip_of(address: &SockaddrStorage) -> Option<IpAddr> {
    let v4 = address.as_sockaddr_in().map(|own| IpAddr::V4(own.ip()));
    v4.or_else(|| address.as_sockaddr_in6().map(|own| IpAddr::V6(own.ip())))
}
