//! Finds out whether the Pod network really connects this node to others. A
//! firewall that drops the tunnel's packets causes no error anywhere else.
//!
//! A probe is a TCP connection attempt. The peer's kernel answers it, with or
//! without a listener, so an agent's restart is no failure.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::net::IpAddr;
use std::time::Duration;

use crate::reachability::connect_and_reset;
use crate::records::{Peer, PeerState};
use crate::topology::{Plan, Topology, gateway};

/// The port of agents' health checks.
pub const PROBE_PORT: u16 = 10_256;
/// Nodes that one node probes: the next ones by name.
const MAX_PEERS: usize = 8;
/// Allows for one retransmission.
const TIMEOUT: Duration = Duration::from_millis(1_500);
/// A peer is unreachable at this score. A failure scores [`CERTAIN`] if the peer's
/// agent answers outside the Pod network. Otherwise it scores 1: the peer may have
/// died, and then the masters will say so first.
const THRESHOLD: u32 = 30;
const CERTAIN: u32 = 10;

/// What the probes show.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    /// No probe has been answered yet.
    Pending,
    /// No peer is known to be unreachable.
    Connected,
    /// These peers are unreachable, but the fault need not be this node's.
    Partial(Vec<String>),
    /// None of these peers is reachable.
    Blocked(Vec<String>),
}

/// The result of one probe.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Outcome {
    Answered,
    OnlyOutside,
    Silent,
}

/// Probes peers round after round.
#[derive(Debug)]
pub struct Prober {
    scores: BTreeMap<String, u32>,
    verdict: Verdict,
}

impl Prober {
    /// Starts from what the node reported last, so that a restart changes nothing.
    pub fn new(reported: Option<PeerState>) -> Self {
        let verdict = if reported == Some(PeerState::Up) { Verdict::Connected } else { Verdict::Pending };
        Self { scores: BTreeMap::new(), verdict }
    }

    /// The result so far.
    pub fn verdict(&self) -> &Verdict {
        &self.verdict
    }

    /// Probes once.
    pub async fn round(&mut self, node: &str, topology: &Topology, plan: &Plan) {
        let (before, after) =
            topology.peers.split_at(topology.peers.partition_point(|peer| peer.name.as_str() <= node));
        let mut probes = Vec::new();
        for peer in after.iter().chain(before).filter(|peer| peer.state != PeerState::Down) {
            let route = plan.routes.iter().find(|it| it.range.addr().is_ipv4() && peer.pod_cidrs.contains(&it.range));
            probes.extend(route.map(|route| probe(peer, gateway(&route.range))));
            if probes.len() == MAX_PEERS {
                break;
            }
        }
        self.judge(&futures::future::join_all(probes).await);
    }

    fn judge(&mut self, outcomes: &[(&Peer, Outcome)]) {
        let score = |(peer, outcome): &(&Peer, Outcome)| {
            let before = self.scores.get(&peer.name).copied().unwrap_or(0);
            let score = match outcome {
                Outcome::Answered => 0,
                Outcome::OnlyOutside => before + CERTAIN,
                Outcome::Silent => before + 1,
            };
            (peer.name.clone(), score.min(THRESHOLD))
        };
        self.scores = outcomes.iter().map(score).collect();
        let failed: Vec<String> = self.scores.iter().filter(|it| *it.1 == THRESHOLD).map(|it| it.0.clone()).collect();
        let answered = outcomes.is_empty() || outcomes.iter().any(|it| it.1 == Outcome::Answered);
        let worked = matches!(self.verdict, Verdict::Connected | Verdict::Partial(_));
        // A node that worked does not take the blame for peers that reach nobody.
        let excused = worked && outcomes.iter().all(|it| it.0.state == PeerState::Blocked);
        if !answered && !excused && failed.len() == outcomes.len() {
            self.verdict = Verdict::Blocked(failed);
        } else if answered || worked {
            self.verdict = if failed.is_empty() { Verdict::Connected } else { Verdict::Partial(failed) };
        }
    }
}

async fn probe(peer: &Peer, gateway: IpAddr) -> (&Peer, Outcome) {
    let connect = |address: IpAddr| tokio::time::timeout(TIMEOUT, connect_and_reset((address, PROBE_PORT).into()));
    let outcome = match connect(gateway).await {
        Ok(Ok(())) => Outcome::Answered,
        Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => Outcome::Answered,
        _ if !peer.dial_out && matches!(connect(peer.address).await, Ok(Ok(()))) => Outcome::OnlyOutside,
        _ => Outcome::Silent,
    };
    (peer, outcome)
}

#[cfg(test)]
mod tests {
    use super::Outcome::*;
    use super::PeerState::{Blocked, Down, Up};
    use super::*;

    fn after(start: PeerState, rounds: usize, peers: &[(&str, PeerState, Outcome)]) -> Verdict {
        let peer = |name: &str, state| Peer {
            name: name.into(),
            address: [10, 0, 0, 1].into(),
            pod_cidrs: vec![],
            state,
            external: None,
            dial_out: false,
            keys: None,
            revoked: false,
        };
        let peers: Vec<_> = peers.iter().map(|(name, state, outcome)| (peer(name, *state), *outcome)).collect();
        let mut prober = Prober::new(Some(start));
        for _ in 0..rounds {
            prober.judge(&peers.iter().map(|(peer, outcome)| (peer, *outcome)).collect::<Vec<_>>());
        }
        prober.verdict
    }

    #[test]
    fn the_blame_goes_to_the_node_that_reaches_nobody() {
        let a = || vec!["a".to_owned()];
        assert_eq!(after(Down, 1, &[]), Verdict::Connected, "the first node");
        assert_eq!(after(Down, 2, &[("a", Up, OnlyOutside)]), Verdict::Pending);
        assert_eq!(after(Down, 3, &[("a", Up, OnlyOutside)]), Verdict::Blocked(a()));
        assert_eq!(after(Up, 9, &[("a", Blocked, OnlyOutside)]), Verdict::Partial(a()), "a newcomer is blocked");
        assert_eq!(after(Up, 9, &[("a", Up, OnlyOutside), ("b", Up, Answered)]), Verdict::Partial(a()));
        assert_eq!(after(Up, 20, &[("a", Up, Silent)]), Verdict::Connected, "the only peer has just died");
        assert_eq!(after(Blocked, 1, &[("a", Blocked, Answered)]), Verdict::Connected, "the port was opened");
    }
}
