//! A userland proxy for the published ports that packet rules cannot serve: those at loopback, and IPv6 for
//! a Service that has none. Rules for loopback would need `route_localnet` (CVE-2020-8558).
//!
//! It is in this crate because the DNS process is the one that outlives the agent.

mod tcp;
#[cfg(test)]
mod tests;
mod udp;

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use barque_model::published::Binding;
use nix::errno::Errno;
use socket2::{Domain, Socket, Type};
use tokio::net::{TcpListener, UdpSocket};
use tokio_util::task::{AbortOnDropHandle, TaskTracker};

use crate::dns::quota::Quota;

const MAX_LISTENERS: usize = 8_192;
/// Of TCP connections, and again of UDP flows. Loopback and other clients each have as many.
const MAX_CONNECTIONS: usize = 4_096;
const MAX_CONNECTIONS_PER_REMOTE_CLIENT: usize = 256;
const BACKLOG: i32 = 1_024;

/// Listens on ports, and forwards each to one address. Dropping it closes the ports.
#[derive(Default)]
pub struct Proxy {
    listeners: BTreeMap<Binding, (SocketAddr, AbortOnDropHandle<()>)>,
    /// By whether they are for UDP, and for loopback.
    quotas: BTreeMap<(bool, bool), Arc<Quota>>,
    connections: TaskTracker,
}

/// Why a port is not served.
#[derive(Debug, thiserror::Error)]
enum Unbound {
    #[error("another program has it")]
    InUse,
    #[error("the proxy already has {} ports", MAX_LISTENERS)]
    TooMany,
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl Proxy {
    /// Serves exactly these ports, each with its target, and returns those that it cannot have, with the cause.
    /// The next call tries them again. TCP connections outlast their port.
    pub async fn set(&mut self, forwards: &[(Binding, SocketAddr)]) -> Vec<(Binding, String)> {
        let wanted: BTreeMap<Binding, SocketAddr> = forwards.iter().copied().collect();
        for (binding, (target, task)) in std::mem::take(&mut self.listeners) {
            if wanted.get(&binding) == Some(&target) && !task.is_finished() {
                self.listeners.insert(binding, (target, task));
            } else {
                // The socket must be closed before its port is bound again.
                task.abort();
                let _ = task.await;
            }
        }
        let mut failures = Vec::new();
        for (binding, target) in wanted {
            if !self.listeners.contains_key(&binding)
                && let Err(cause) = self.listen(binding, target)
            {
                failures.push((binding, cause.to_string()));
            }
        }
        failures
    }

    /// Closes all ports, and returns them with their targets.
    pub(crate) async fn release(&mut self) -> Vec<(Binding, SocketAddr)> {
        let forwards = self.listeners.iter().map(|(binding, (target, _))| (*binding, *target)).collect();
        self.set(&[]).await;
        forwards
    }

    /// The TCP connections.
    pub(crate) fn connections(&self) -> TaskTracker {
        self.connections.clone()
    }

    fn listen(&mut self, binding: Binding, target: SocketAddr) -> Result<(), Unbound> {
        if self.listeners.len() >= MAX_LISTENERS {
            return Err(Unbound::TooMany);
        }
        let socket = match bind(binding) {
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => return Err(Unbound::InUse),
            Err(error) if binding.address.is_ipv6() && lacks_family(&error) => return Ok(()),
            bound => bound?,
        };
        let is_loopback = binding.address.ip().is_loopback();
        let per_client = if is_loopback { MAX_CONNECTIONS } else { MAX_CONNECTIONS_PER_REMOTE_CLIENT };
        let quota = self.quotas.entry((binding.is_udp, is_loopback));
        let quota = Arc::clone(quota.or_insert_with(|| Arc::new(Quota::new(MAX_CONNECTIONS, per_client))));
        let task = if binding.is_udp {
            tokio::spawn(udp::serve(UdpSocket::from_std(socket.into())?, target, quota))
        } else {
            socket.listen(BACKLOG)?;
            tokio::spawn(tcp::serve(TcpListener::from_std(socket.into())?, target, quota, self.connections.clone()))
        };
        self.listeners.insert(binding, (target, AbortOnDropHandle::new(task)));
        Ok(())
    }
}

/// Whether the machine has IPv6 turned off, so that no client misses the port.
fn lacks_family(error: &io::Error) -> bool {
    matches!(error.raw_os_error().map(Errno::from_raw), Some(Errno::EAFNOSUPPORT | Errno::EADDRNOTAVAIL))
}

fn bind(binding: Binding) -> io::Result<Socket> {
    let kind = if binding.is_udp { Type::DGRAM } else { Type::STREAM };
    let socket = Socket::new(Domain::for_address(binding.address), kind, None)?;
    socket.set_nonblocking(true)?;
    // For UDP, this would share the port with another program.
    socket.set_reuse_address(!binding.is_udp)?;
    if binding.address.is_ipv6() {
        socket.set_only_v6(true)?;
        if binding.is_udp {
            udp::report_destinations(&socket)?;
        }
    }
    socket.bind(&binding.address.into())?;
    Ok(socket)
}
