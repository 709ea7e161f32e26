//! Why a node's network cannot be set up. These messages appear in node
//! conditions and Pod events, so each is complete without its source chain.

use std::io;
use std::net::IpAddr;

use ipnet::IpNet;

use crate::host::listeners::Owner;
use crate::records::Protocol;

/// See the module's documentation.
#[derive(Debug, thiserror::Error)]
pub enum NetworkError {
    /// A system call or netlink request failed.
    #[error("cannot {action}: {cause}")]
    System {
        /// What was attempted.
        action: String,
        /// The kernel's response.
        cause: io::Error,
    },
    /// `nft`, `iptables`, `wg` or a CNI plugin failed.
    #[error("{program}: {message}")]
    Program {
        /// Its name.
        program: String,
        /// Its error output.
        message: String,
    },
    /// The kernel cannot create VXLAN devices.
    #[error("the kernel has no VXLAN support: load the vxlan module, or use podNetworks.backend: direct on one subnet")]
    NoVxlan,
    /// Something else listens on the tunnel's port.
    #[error("UDP port {0} for VXLAN is in use on this node: free it, or change podNetworks.vxlanPort")]
    PortInUse(u16),
    /// The program `wg` is not installed.
    #[error("the program wg is missing: run `apt-get install --no-install-recommends wireguard-tools`")]
    NoWg,
    /// Neither the kernel nor `wireguard-go` can create WireGuard devices.
    #[error("the kernel has no WireGuard support: load the wireguard module, or install wireguard-go")]
    NoWireGuard,
    /// Something else listens on one of WireGuard's ports.
    #[error("UDP port {0} for WireGuard is in use on this node: free it, or change wireguard.port")]
    WireGuardPortInUse(u16),
    /// The Pod range collides with one of the host's networks.
    #[error("the Pod range overlaps a host network ({0}): change podNetworks.clusterCidrs or remove that network")]
    Overlap(String),
    /// The leader has not assigned the node a range.
    #[error("the node has no podCIDR within podNetworks.clusterCidrs; if this persists, that range is used up")]
    NoPodCidr,
    /// All addresses of the node's range are taken.
    #[error("no free address in the node's podCIDR {0}")]
    Exhausted(IpNet),
    /// The node's address cannot be the tunnel's source.
    #[error("the node's address {0} is on none of its interfaces: set the agent's option address")]
    ForeignAddress(IpAddr),
    /// The MTU is unusable.
    #[error("the Pod MTU is {mtu}, but must be at least {min}, and the uplink allows {max}: check podNetworks.mtu")]
    Mtu {
        /// The configured or derived value.
        mtu: u32,
        /// The minimum for the address families in use.
        min: u32,
        /// What fits through the uplink.
        max: u32,
    },
    /// A file has unusable content.
    #[error("{path}: {problem}")]
    File {
        /// The file or directory.
        path: String,
        /// What is wrong with it.
        problem: String,
    },
    /// A `hostPort` cannot be forwarded.
    #[error("a container port has an invalid hostIP or hostPort")]
    HostPort,
    /// Another program serves a `hostPort`.
    #[error("host port {port}/{protocol} is used by {owner} on this node: stop that, or choose another port")]
    HostPortInUse {
        /// The node's port.
        port: u16,
        /// Its protocol.
        protocol: Protocol,
        /// Who serves it.
        owner: Owner,
    },
    /// A `hostPort` may be another program's.
    #[error("cannot tell whether the host ports are free: see the node's condition ListenersUnknown")]
    ListenersUnknown,
    /// This process cannot use nftables at all, as without root.
    #[error(transparent)]
    NoNftables(Box<NetworkError>),
    /// No leader has sent the network settings yet.
    #[error("waiting for the cluster's network settings")]
    NotConfigured,
}

impl NetworkError {
    pub(crate) fn system(action: impl Into<String>) -> impl FnOnce(io::Error) -> Self {
        move |cause| Self::System { action: action.into(), cause }
    }

    pub(crate) fn file(path: &std::path::Path, problem: impl ToString) -> Self {
        Self::File { path: path.display().to_string(), problem: problem.to_string() }
    }

    pub(crate) fn is(&self, errno: nix::errno::Errno) -> bool {
        matches!(self, Self::System { cause, .. } if cause.raw_os_error() == Some(errno as i32))
    }
}
