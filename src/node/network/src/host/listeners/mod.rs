//! The ports that other programs on a machine serve. A Service's rules come before any socket, so the
//! kernel reports no conflict: the program just loses its clients. Agents, `barque install` and
//! `barque doctor` therefore look first.
//!
//! [`Scanner`] reads the sockets, and [`foreign`] joins them with what Docker says about its containers.
//! An agent sends the result to the leader as a [`Report`].

mod report;
mod sockets;

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;
use std::ops::RangeInclusive;

pub use self::report::{CONDITION, Report};
pub use self::sockets::{Scanner, Socket};
use crate::records::Protocol;

/// Characters of a name that are kept.
const MAX_NAME: usize = 128;
/// By how much an object's creation may seem to precede a listener's end that it really followed: the agent
/// notices late, and has its own clock.
const SLACK_SECONDS: i64 = 10;

/// Who serves a port.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Owner {
    /// A process, by its name.
    Process(String),
    /// A Docker container.
    Container {
        /// Its name.
        name: String,
        /// Its Compose project.
        project: Option<String>,
    },
    /// The kernel, or a process that the reader may not inspect.
    Unknown,
}

impl Owner {
    /// The Compose project of a container.
    pub fn project(&self) -> Option<&str> {
        match self {
            Self::Container { project, .. } => project.as_deref(),
            _ => None,
        }
    }
}

impl fmt::Display for Owner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Process(name) => write!(f, "the process {name}"),
            Self::Container { name, project: None } => write!(f, "the container {name}"),
            Self::Container { name, project: Some(project) } => {
                write!(f, "the container {name} of the Compose project {project}")
            }
            Self::Unknown => f.write_str("another program"),
        }
    }
}

/// A process chooses its own name, which ends up in reports and on terminals.
fn plain(name: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    name.chars().take(MAX_NAME).map(|c| if is_plain(c) { c } else { '_' }).collect()
}

/// Consecutive ports that something other than Barque serves.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listener {
    /// Their protocol.
    pub protocol: Protocol,
    /// The address that they are bound to, which may be a wildcard.
    pub address: IpAddr,
    /// Their numbers.
    pub ports: RangeInclusive<u16>,
    /// Who serves them.
    pub owner: Owner,
    /// When it was found gone, in Unix seconds. See [`Report::after`].
    pub gone_since: Option<i64>,
}

impl Listener {
    /// Whether it has a port, at whichever address.
    pub fn has(&self, (protocol, number): (Protocol, u16)) -> bool {
        self.protocol == protocol && self.ports.contains(&number)
    }

    /// Whether it keeps its ports from an object that was created at this time, in Unix seconds. One that is gone
    /// may be restarting, so what has waited for its ports waits on. What was created since is its replacement.
    pub fn excludes(&self, created: i64) -> bool {
        self.gone_since.is_none_or(|gone| created < gone.saturating_sub(SLACK_SECONDS))
    }

    /// Whether it answers at an address of its machine. `::` counts for IPv4 too, which is Linux's
    /// default: the kernel's tables do not show `IPV6_V6ONLY`.
    pub fn answers_at(&self, address: IpAddr) -> bool {
        self.address == address || (self.address.is_unspecified() && (self.address.is_ipv6() || address.is_ipv4()))
    }
}

/// A container, as Docker lists it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Container {
    /// Its full id.
    pub id: String,
    /// Its name, without the leading slash.
    pub name: String,
    /// Its Compose project.
    pub project: Option<String>,
    /// Whether it belongs to a Pod.
    pub is_barque: bool,
    /// Whether it exists without running.
    pub is_stopped: bool,
    /// Its published ports, on the machine's side.
    pub published: Vec<(Protocol, IpAddr, u16)>,
}

impl Container {
    /// `None` for Barque's.
    fn owner(&self) -> Option<Owner> {
        let (name, project) = (plain(&self.name), self.project.as_deref().map(plain));
        (!self.is_barque).then_some(Owner::Container { name, project })
    }
}

/// What is not Barque's, in the order of ports.
///
/// A published port is its container's, whether `docker-proxy`, `dockerd` or nobody has a socket for it.
/// So is a socket of a container on the host's network.
pub fn foreign(sockets: &[Socket], containers: &[Container]) -> Vec<Listener> {
    let mut owners = BTreeMap::new();
    for socket in sockets {
        let container = containers.iter().find(|it| socket.container.as_ref() == Some(&it.id));
        let owner = container.map_or_else(|| Some(socket.owner.clone()), Container::owner);
        owners.insert((socket.protocol, socket.address, socket.port), owner);
    }
    for container in containers {
        owners.extend(container.published.iter().map(|port| (*port, container.owner())));
    }
    let mut all: Vec<Listener> = Vec::new();
    for ((protocol, address, port), owner) in owners {
        let Some(owner) = owner else { continue };
        match all.last_mut() {
            Some(last)
                if (last.protocol, last.address, &last.owner) == (protocol, address, &owner)
                    && last.ports.end().checked_add(1) == Some(port) =>
            {
                last.ports = *last.ports.start()..=port;
            }
            _ => all.push(Listener { protocol, address, ports: port..=port, owner, gone_since: None }),
        }
    }
    all.sort_by_key(|listener| *listener.ports.start());
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ip(text: &str) -> IpAddr {
        text.parse().unwrap()
    }

    #[test]
    fn a_port_is_its_containers_and_pods_are_not_foreign() {
        let socket = |port, name: &str, container: Option<&str>| Socket {
            protocol: Protocol::Tcp,
            address: ip("0.0.0.0"),
            port,
            owner: Owner::Process(name.to_owned()),
            container: container.map(str::to_owned),
        };
        let container = |name: &str, ports: &[u16]| Container {
            is_stopped: false,
            id: name.to_owned(),
            name: name.to_owned(),
            project: Some("shop".to_owned()),
            is_barque: name == "pod",
            published: ports.iter().map(|port| (Protocol::Tcp, ip("0.0.0.0"), *port)).collect(),
        };
        let sockets = [
            socket(22, "sshd", None),
            socket(80, "docker-proxy", None),
            socket(90, "docker-proxy", None),
            socket(91, "httpd", Some("pod")),
            socket(5432, "postgres", Some("db")),
        ];
        let containers = [container("web", &[80, 81, 443]), container("pod", &[90]), container("db", &[])];
        let found: Vec<_> =
            foreign(&sockets, &containers).iter().map(|it| format!("{:?} {}", it.ports, it.owner)).collect();
        assert_eq!(
            found,
            [
                "22..=22 the process sshd",
                "80..=81 the container web of the Compose project shop",
                "443..=443 the container web of the Compose project shop",
                "5432..=5432 the container db of the Compose project shop",
            ]
        );
    }

    #[test]
    fn a_listener_answers_at_its_address_or_at_all() {
        for (bound, expected) in [
            ("0.0.0.0", [true, false]),
            ("::", [true, true]),
            ("10.0.0.1", [true, false]),
            ("10.0.0.2", [false, false]),
            ("127.0.0.1", [false, false]),
        ] {
            let listener = Listener {
                protocol: Protocol::Tcp,
                address: ip(bound),
                ports: 80..=80,
                owner: Owner::Unknown,
                gone_since: None,
            };
            assert_eq!(["10.0.0.1", "fd00::1"].map(|it| listener.answers_at(ip(it))), expected, "{bound}");
        }
    }
}
