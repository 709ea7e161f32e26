//! Parameters of the kernel that Pods set.
//!
//! Rules: `k8s.io/component-helpers/node/util/sysctl`.

use std::fmt;

/// What any Pod may set: each belongs to the Pod alone and does no harm to
/// others. In the order in which versions of Kubernetes came to take them for
/// safe.
pub const SAFE: [&str; 12] = [
    "kernel.shm_rmid_forced",
    "net.ipv4.ip_local_port_range",
    "net.ipv4.tcp_syncookies",
    "net.ipv4.ping_group_range",
    "net.ipv4.ip_unprivileged_port_start",
    "net.ipv4.ip_local_reserved_ports",
    "net.ipv4.tcp_keepalive_time",
    "net.ipv4.tcp_fin_timeout",
    "net.ipv4.tcp_keepalive_intvl",
    "net.ipv4.tcp_keepalive_probes",
    "net.ipv4.tcp_rmem",
    "net.ipv4.tcp_wmem",
];

/// What the kernel keeps apart for each Pod.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Namespace {
    /// Shared memory, semaphores and queues.
    Ipc,
    /// The network.
    Net,
}

impl fmt::Display for Namespace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Ipc => "IPC",
            Self::Net => "Net",
        })
    }
}

/// Where a parameter (`net.core.somaxconn`) belongs, or all that a pattern
/// covers (`kernel.msg*`); `None` if the kernel has them once for all.
pub fn namespace(pattern: &str) -> Option<Namespace> {
    match dotted(pattern).trim_end_matches('*').split_once('.')? {
        ("net", _) => Some(Namespace::Net),
        ("fs", name) if name.starts_with("mqueue.") => Some(Namespace::Ipc),
        ("kernel", "sem" | "shm" | "shmall" | "shmmax" | "shmmni" | "shm_rmid_forced") => Some(Namespace::Ipc),
        ("kernel", "msg" | "msgmax" | "msgmnb" | "msgmni") => Some(Namespace::Ipc),
        _ => None,
    }
}

/// The name of a parameter with dots between its parts. Where slashes are
/// between them, dots may be within.
pub fn dotted(name: &str) -> String {
    let slashes = name.find(['.', '/']).is_some_and(|first| name[first..].starts_with('/'));
    let turned = |letter| match letter {
        '/' => '.',
        '.' => '/',
        other => other,
    };
    if slashes { name.chars().map(turned).collect() } else { name.to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dots_within_names_are_told_from_those_between() {
        assert_eq!(dotted("net/ipv4/conf/eno2.100/rp_filter"), "net.ipv4.conf.eno2/100.rp_filter");
        assert_eq!(dotted("net.ipv4.conf.eno2/100.rp_filter"), "net.ipv4.conf.eno2/100.rp_filter");
    }

    #[test]
    fn parameters_belong_to_namespaces() {
        for (pattern, expected) in [
            ("net/core/somaxconn", Some(Namespace::Net)),
            ("net.*", Some(Namespace::Net)),
            ("fs.mqueue.msg_max", Some(Namespace::Ipc)),
            ("kernel.shm*", Some(Namespace::Ipc)),
            ("kernel.sem", Some(Namespace::Ipc)),
            ("kernel.sem_next_id", None),
            ("kernel.*", None),
            ("vm.swappiness", None),
        ] {
            assert_eq!(namespace(pattern), expected, "{pattern}");
        }
        assert!(SAFE.into_iter().all(|name| namespace(name).is_some()));
    }
}
