//! Reads the listening sockets of this network namespace from `/proc`, and finds their processes.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader};
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::time::Duration;

use procfs::net::{TcpNetEntries, UdpNetEntries, UdpState};
use procfs::process::{FDTarget, all_processes};
use procfs::{FromBufReadSI as _, ProcResult, current_system_info};
use tokio::time::Instant;

use super::{Owner, plain};
use crate::NetworkError;
use crate::records::Protocol;

/// `TCP_LISTEN` in the kernel's tables.
const LISTENING: &str = "0A";
/// How long an unconnected UDP socket must last to count, from each port upwards. Until then it may be a
/// client's. Resolvers choose among all unprivileged ports, and other clients get an ephemeral one.
const UDP_MIN_AGES: [(u16, Duration); 2] = [(32_768, Duration::from_mins(1)), (1_024, Duration::from_secs(3))];
/// The kernel walks its whole hash table for each reading of the TCP sockets, which takes milliseconds. So
/// they are read only this often while their number stays the same.
const TCP_REFRESH_PERIOD: Duration = Duration::from_secs(15);
/// How the names of Barque's processes begin.
const PROGRAM: &str = "barque";
/// Hexadecimal digits of a container's id.
const CONTAINER_ID_LENGTH: usize = 64;

/// A socket that waits for clients.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Socket {
    pub(super) protocol: Protocol,
    pub(super) address: IpAddr,
    pub(super) port: u16,
    pub(super) owner: Owner,
    /// The id of the container in which its process runs.
    pub(super) container: Option<String>,
}

/// A line of the kernel's tables.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Entry {
    protocol: Protocol,
    address: IpAddr,
    port: u16,
    inode: u64,
}

#[derive(Debug, Clone)]
struct Process {
    name: String,
    container: Option<String>,
    is_barque: bool,
}

/// Reads the sockets again and again. It searches the processes only for a socket that is new.
#[derive(Debug, Default)]
pub struct Scanner {
    /// When each appeared; `None` for those of the first scan, whose age is unknown.
    since: BTreeMap<Entry, Option<Instant>>,
    /// By inode; `None` if the search found no process.
    processes: BTreeMap<u64, Option<Process>>,
    has_scanned: bool,
    /// When the TCP sockets were last read, and how many there were of each family.
    tcp_read: Option<(Instant, [Option<u64>; 2])>,
}

impl Scanner {
    /// The TCP and UDP sockets of all processes but Barque's. Blocks.
    ///
    /// # Errors
    /// When the kernel's tables cannot be read.
    pub fn scan(&mut self) -> Result<Vec<Socket>, NetworkError> {
        let (now, counts) = (Instant::now(), tcp_counts());
        let mut open = read_table(Protocol::Udp)?;
        if counts[0].is_some()
            && self.tcp_read.is_some_and(|(at, before)| before == counts && now < at + TCP_REFRESH_PERIOD)
        {
            open.extend(self.since.keys().filter(|entry| entry.protocol == Protocol::Tcp));
        } else {
            open.extend(read_table(Protocol::Tcp)?);
            self.tcp_read = Some((now, counts));
        }
        let mut entries = self.settled(open, now);
        let inodes: BTreeSet<u64> = entries.iter().map(|entry| entry.inode).collect();
        self.processes.retain(|inode, _| inodes.contains(inode));
        let new: BTreeSet<u64> = inodes.into_iter().filter(|inode| !self.processes.contains_key(inode)).collect();
        if !new.is_empty() {
            let mut found = find_processes(&new);
            self.processes.extend(new.into_iter().map(|inode| (inode, found.remove(&inode))));
            // One that was closed during the search has no process, and would pass for a stranger's.
            let (tcp, udp) = (read_table(Protocol::Tcp)?, read_table(Protocol::Udp)?);
            entries.retain(|entry| tcp.contains(entry) || udp.contains(entry));
        }
        let socket = |Entry { protocol, address, port, inode }: Entry| {
            let (owner, container) = match self.processes.get(&inode).and_then(Option::as_ref) {
                Some(process) if process.is_barque => return None,
                Some(process) => (Owner::Process(process.name.clone()), process.container.clone()),
                None => (Owner::Unknown, None),
            };
            Some(Socket { protocol, address, port, owner, container })
        };
        Ok(entries.into_iter().filter_map(socket).collect())
    }

    /// Those that have lasted long enough to be a server's.
    fn settled(&mut self, entries: BTreeSet<Entry>, now: Instant) -> Vec<Entry> {
        let appeared = std::mem::replace(&mut self.has_scanned, true).then_some(now);
        let known = std::mem::take(&mut self.since);
        self.since = entries.into_iter().map(|entry| (entry, known.get(&entry).copied().unwrap_or(appeared))).collect();
        let is_settled = |entry: &Entry, since: Option<Instant>| {
            let rule = UDP_MIN_AGES.iter().find(|(from, _)| entry.protocol == Protocol::Udp && entry.port >= *from);
            rule.zip(since).is_none_or(|((_, age), since)| now >= since + *age)
        };
        self.since.iter().filter(|(entry, since)| is_settled(entry, **since)).map(|(entry, _)| *entry).collect()
    }
}

/// From lines such as `TCP: inuse 4 orphan 0`.
fn tcp_counts() -> [Option<u64>; 2] {
    ["/proc/net/sockstat", "/proc/net/sockstat6"].map(|path| {
        let text = fs::read_to_string(path).ok()?;
        text.lines().find(|line| line.starts_with("TCP"))?.split(' ').nth(2)?.parse().ok()
    })
}

fn read_table(protocol: Protocol) -> Result<BTreeSet<Entry>, NetworkError> {
    let mut entries = BTreeSet::new();
    for table in [protocol.to_string(), format!("{protocol}6")] {
        let path = Path::new("/proc/net").join(&table);
        let file = match File::open(&path) {
            // The kernel has no IPv6.
            Err(error) if error.kind() == io::ErrorKind::NotFound && table.ends_with('6') => continue,
            opened => opened.map_err(|error| NetworkError::file(&path, error))?,
        };
        entries.extend(parse(protocol, BufReader::new(file)).map_err(|error| NetworkError::file(&path, error))?);
    }
    Ok(entries)
}

/// The sockets of a table that have no peer.
fn parse(protocol: Protocol, table: impl BufRead) -> ProcResult<Vec<Entry>> {
    let entry =
        |local: SocketAddr, inode| Entry { protocol, address: local.ip().to_canonical(), port: local.port(), inode };
    if protocol != Protocol::Tcp {
        let UdpNetEntries(sockets) = UdpNetEntries::from_buf_read(table, current_system_info())?;
        let unconnected = sockets.iter().filter(|socket| socket.state == UdpState::Close);
        return Ok(unconnected.map(|socket| entry(socket.local_address, socket.inode)).collect());
    }
    // Listeners come first (the kernel's `proc_net_tcp.rst`), and a busy server has many connections.
    let mut head = Vec::new();
    for line in table.lines() {
        let line = line?;
        if !head.is_empty() && line.split_whitespace().nth(3) != Some(LISTENING) {
            break;
        }
        head.push(line);
    }
    let TcpNetEntries(sockets) = TcpNetEntries::from_buf_read(head.join("\n").as_bytes(), current_system_info())?;
    Ok(sockets.iter().map(|socket| entry(socket.local_address, socket.inode)).collect())
}

/// Processes end meanwhile, and only root may inspect all. Their sockets still count, without a name.
fn find_processes(inodes: &BTreeSet<u64>) -> BTreeMap<u64, Process> {
    let mut pids: Vec<i32> = all_processes().into_iter().flatten().flatten().map(|process| process.pid).collect();
    // A parent comes before its workers, but systemd also holds the sockets of the services that it activates.
    pids.sort_by_key(|pid| (*pid == 1, *pid));
    let mut found = BTreeMap::new();
    for process in pids.into_iter().flat_map(procfs::process::Process::new) {
        for descriptor in process.fd().into_iter().flatten().flatten() {
            if let FDTarget::Socket(inode) = descriptor.target
                && inodes.contains(&inode)
                && !found.contains_key(&inode)
            {
                found.extend(describe(&process).map(|described| (inode, described)));
            }
        }
        if found.len() == inodes.len() {
            break;
        }
    }
    found
}

fn describe(process: &procfs::process::Process) -> Option<Process> {
    let name = plain(&process.stat().ok()?.comm);
    let is_barque = process.pid.cast_unsigned() == std::process::id() || name.starts_with(PROGRAM);
    let cgroups = process.cgroups().map(|cgroups| cgroups.0).unwrap_or_default();
    let container = cgroups.iter().rev().find_map(|cgroup| container_id(&cgroup.pathname));
    Some(Process { name, container, is_barque })
}

/// Docker names a container's cgroup `ID` or `docker-ID.scope`. The last one is the innermost.
fn container_id(cgroup: &str) -> Option<String> {
    cgroup.rsplit(|c: char| !c.is_ascii_hexdigit()).find(|word| word.len() == CONTAINER_ID_LENGTH).map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[cfg(target_endian = "little")]
    fn only_sockets_without_a_peer_are_read() {
        for (protocol, local, state, expected) in [
            (Protocol::Tcp, "0100007F:0050", "0A", Some("127.0.0.1 80")),
            (Protocol::Tcp, "0100007F:0050", "01", None),
            (Protocol::Tcp, "00000000000000000000000000000000:01BB", "0A", Some(":: 443")),
            (Protocol::Tcp, "000000FD000000000000000001000000:01BB", "0A", Some("fd00::1 443")),
            (Protocol::Tcp, "0000000000000000FFFF00000100000A:01BB", "0A", Some("10.0.0.1 443")),
            (Protocol::Udp, "00000000:0035", "07", Some("0.0.0.0 53")),
            (Protocol::Udp, "0100000A:9C40", "01", None),
        ] {
            let line = format!("  0: {local} 00000000:0000 {state} 00000000:00000000 00:00000000 00000000 0 0 130 1");
            let entries = parse(protocol, format!("header\n{line}\n").as_bytes()).unwrap();
            let found = entries.first().map(|entry| format!("{} {}", entry.address, entry.port));
            assert_eq!(found.as_deref(), expected, "{line}");
        }
    }

    #[test]
    fn a_clients_udp_socket_is_gone_before_it_counts() {
        let (mut scanner, start) = (Scanner::default(), Instant::now());
        let mut settled = |seconds: u64, ports: &[u16]| -> Vec<u16> {
            let entry = |port: &u16| Entry { protocol: Protocol::Udp, address: [0; 4].into(), port: *port, inode: 1 };
            let entries = scanner.settled(ports.iter().map(entry).collect(), start + Duration::from_secs(seconds));
            entries.iter().map(|entry| entry.port).collect()
        };
        let all = [53, 5353, 40_000, 51_820];
        assert_eq!(settled(0, &[51_820]), [51_820]);
        assert_eq!(settled(2, &all), [53, 51_820]);
        assert_eq!(settled(6, &all), [53, 5353, 51_820]);
        assert_eq!(settled(62, &all), all);
    }

    #[test]
    fn the_readers_own_sockets_are_not_foreign() {
        let own = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let port = own.local_addr().unwrap().port();
        assert!(read_table(Protocol::Tcp).unwrap().iter().any(|entry| entry.port == port));
        assert!(Scanner::default().scan().unwrap().iter().all(|it| (it.protocol, it.port) != (Protocol::Tcp, port)));
    }

    #[test]
    fn a_process_is_in_the_container_that_its_cgroup_names() {
        let id = "ab".repeat(32);
        for path in [format!("/system.slice/docker-{id}.scope"), format!("/docker/{id}")] {
            assert_eq!(container_id(&path).as_ref(), Some(&id));
        }
        assert_eq!(container_id("/system.slice/nginx.service"), None);
    }
}
