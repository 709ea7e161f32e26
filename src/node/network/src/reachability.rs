//! A failure detector for machines, used by nodes and by masters.
//!
//! A probe is a TCP connection attempt, which the other kernel accepts or refuses
//! whatever its processes do. Time is counted in ticks that this process really
//! ran, so a stall on this side does not look like silence on the other.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::time::Duration;

use barque_process::tick;
use serde::{Deserialize, Serialize};
use socket2::SockRef;
use tokio::net::TcpSocket;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

const TICK: Duration = Duration::from_millis(250);
/// Probes overlap, so that a late answer still counts.
pub const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// A machine is silent after so many unanswered probes, one a tick.
const MAX_MISSES: u32 = 5;
/// Bounds packets, sockets and conntrack entries in a cluster of any size.
const PROBES_PER_TICK: usize = 32;
/// The discard port. A hung process stops accepting, and once its backlog is full
/// the kernel ignores that port; it still refuses a closed one.
pub const CLOSED_PORT: u16 = 9;
const CLOSED_PORT_DELAY: Duration = Duration::from_millis(200);

/// Connects, and resets the connection instead of acknowledging it, as HAProxy's TCP checks do.
/// The listening process is not woken, and no socket stays in `TIME_WAIT`.
pub(crate) async fn connect_and_reset(address: SocketAddr) -> io::Result<()> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    // Both options only save work.
    let _ = SockRef::from(&socket).set_tcp_quickack(false);
    let _ = socket.connect(address).await?.set_zero_linger();
    Ok(())
}

/// Whether the kernel at an address answers in time. A local error, such as a lack
/// of file descriptors, is not held against it.
pub async fn answers(address: SocketAddr, limit: Duration) -> bool {
    let connect = |port: u16| async move {
        match connect_and_reset(SocketAddr::new(address.ip(), port)).await {
            Ok(()) => true,
            Err(error) => !matches!(error.kind(), ErrorKind::HostUnreachable | ErrorKind::NetworkUnreachable),
        }
    };
    let either = async {
        tokio::select! {
            true = connect(address.port()) => true,
            true = async { sleep(CLOSED_PORT_DELAY).await; connect(CLOSED_PORT).await } => true,
            else => false,
        }
    };
    timeout(limit, either).await.unwrap_or(false)
}

/// What is known about one machine.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Target {
    address: SocketAddr,
    /// Without an earlier answer, silence may be a firewall's.
    has_answered: bool,
    /// Probes since the last answer, including one that was just sent.
    misses: u32,
    /// Time since the first of those, and since the last probe.
    #[serde(skip)]
    silence: Duration,
    #[serde(skip)]
    idle: Duration,
}

impl Target {
    /// For how long it has not answered, once that is more than packet loss.
    pub fn silent_for(&self) -> Option<Duration> {
        (self.misses > MAX_MISSES).then_some(self.silence)
    }

    /// Like [`Self::silent_for`], for a machine that used to answer.
    pub fn down_for(&self) -> Option<Duration> {
        self.silent_for().filter(|_| self.has_answered)
    }

    /// Whether probes are known to reach it.
    pub fn has_answered(&self) -> bool {
        self.has_answered
    }

    /// Where it is probed.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Probes since the last answer, including one that was just sent.
    pub fn misses(&self) -> u32 {
        self.misses
    }

    /// Its silence proves nothing, until it has answered again.
    pub fn distrust(&mut self) {
        self.has_answered = false;
    }

    fn is_suspect(&self) -> bool {
        (1..=MAX_MISSES).contains(&self.misses)
    }
}

/// Probes a set of machines in turn.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Detector {
    targets: BTreeMap<String, Target>,
    #[serde(skip)]
    probes: JoinSet<Option<String>>,
}

impl Detector {
    /// Sets the machines, by name. One whose address has changed starts afresh.
    pub fn watch(&mut self, machines: impl Iterator<Item = (String, SocketAddr)>) {
        let mut known = std::mem::take(&mut self.targets);
        for (name, address) in machines {
            let new = Target { address, has_answered: false, misses: 0, silence: Duration::ZERO, idle: Duration::MAX };
            let target = known.remove(&name).filter(|target| target.address == address).unwrap_or(new);
            self.targets.insert(name, target);
        }
    }

    /// The machines, by name.
    pub fn targets(&self) -> impl ExactSizeIterator<Item = (&String, &Target)> {
        self.targets.iter()
    }

    /// Like [`Self::targets`], for [`Target::distrust`].
    pub fn targets_mut(&mut self) -> impl Iterator<Item = (&String, &mut Target)> {
        self.targets.iter_mut()
    }

    /// Waits for the next tick, takes in answers and sends the probes that are due.
    /// `period` is the pause between the probes of a machine that is not suspect.
    pub async fn tick<F: Future<Output = bool> + Send + 'static>(
        &mut self,
        period: impl Fn(&str, &Target) -> Duration,
        probe: impl Fn(SocketAddr) -> F,
    ) {
        tick::sleep(TICK).await;
        while let Some(result) = self.probes.try_join_next() {
            if let Ok(Some(name)) = result {
                self.answered(&name);
            }
        }
        for (name, address) in self.advance(period) {
            let answer = probe(address);
            self.probes.spawn(async move { answer.await.then_some(name) });
        }
    }

    pub(crate) fn answered(&mut self, name: &str) {
        if let Some(target) = self.targets.get_mut(name) {
            (target.has_answered, target.misses, target.silence) = (true, 0, Duration::ZERO);
        }
    }

    /// Lets a tick pass, and returns whom to probe: suspects, then the most overdue.
    pub(crate) fn advance(&mut self, period: impl Fn(&str, &Target) -> Duration) -> Vec<(String, SocketAddr)> {
        let mut due = Vec::new();
        for (name, target) in &mut self.targets {
            target.idle = target.idle.saturating_add(TICK);
            if target.misses > 0 {
                target.silence += TICK;
            }
            let period = if target.is_suspect() { Duration::ZERO } else { period(name, target) };
            if let Some(overdue) = target.idle.checked_sub(period) {
                due.push(((target.is_suspect(), overdue), name, target));
            }
        }
        due.sort_by_key(|(urgency, ..)| std::cmp::Reverse(*urgency));
        let chosen = due.into_iter().take(PROBES_PER_TICK).map(|(_, name, target)| {
            (target.misses, target.idle) = (target.misses.saturating_add(1), Duration::ZERO);
            (name.clone(), target.address)
        });
        chosen.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn detector(machines: u16) -> Detector {
        let mut detector = Detector::default();
        detector.watch((0..machines).map(|number| (format!("n{number}"), ([192, 0, 2, 1], number).into())));
        detector
    }

    /// The machines that are down after some ticks in which `silent` do not answer.
    fn after(detector: &mut Detector, ticks: u32, silent: &[&str]) -> String {
        for _ in 0..ticks {
            let probes = detector.advance(|_, _| TICK);
            assert!(probes.len() <= PROBES_PER_TICK);
            for (name, _) in probes.iter().filter(|(name, _)| !silent.contains(&name.as_str())) {
                detector.answered(name);
            }
        }
        detector.targets().filter_map(|(name, target)| target.down_for().map(|_| name.as_str())).collect()
    }

    #[test]
    fn only_unbroken_silence_after_an_answer_means_down() {
        let mut detector = detector(2);
        assert_eq!(after(&mut detector, 99, &["n0"]), "", "it may be behind a firewall");
        for _ in 0..3 {
            assert_eq!(after(&mut detector, 1, &[]), "");
            assert_eq!(after(&mut detector, MAX_MISSES, &["n0"]), "", "packet loss");
        }
        assert_eq!(after(&mut detector, 1, &["n0"]), "n0");
        let mut restarted: Detector = serde_json::from_str(&serde_json::to_string(&detector).unwrap()).unwrap();
        assert_eq!(after(&mut restarted, 0, &[]), "n0");
        assert_eq!(after(&mut restarted, 1, &[]), "");
    }

    #[test]
    fn a_large_cluster_is_covered_at_a_bounded_rate() {
        let (mut detector, round) = (detector(2_000), 2_000 / PROBES_PER_TICK as u32 + 1);
        after(&mut detector, round, &[]);
        assert!(detector.targets().all(|(_, target)| target.has_answered()));
        assert_eq!(after(&mut detector, round + MAX_MISSES, &["n1234"]), "n1234");
    }

    #[tokio::test]
    async fn the_kernel_answers_for_a_process_that_hangs_or_is_gone() {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let address = socket.local_addr().unwrap();
        assert!(answers(address, Duration::from_mins(1)).await);
        let _never_accepts = socket.listen(1).unwrap();
        // Probes do not fill the backlog, but other clients do.
        for _ in 0..4 {
            let _ = timeout(TICK, tokio::net::TcpStream::connect(address)).await;
            assert!(answers(address, Duration::from_mins(1)).await);
        }
    }
}
