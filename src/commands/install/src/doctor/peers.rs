//! Checks against other machines: round trips, clock skew and the tunnel.

use std::io::{self, ErrorKind};
use std::time::Duration;

use barque_admin::checks::Finding;
use barque_admin::network::abridged;
use barque_admin::routes::{GetCa, Route};
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::k8s_openapi::jiff::fmt::rfc2822::DateTimeParser;
use barque_api::world::World;
use barque_network::probe::PROBE_PORT;
use barque_network::records::Peer;
use barque_network::topology::{Topology, gateway};
use futures::StreamExt;
use tokio::net::{TcpStream, ToSocketAddrs};
use tokio::time::{Instant, timeout};

/// Allows for two retransmissions.
const TIMEOUT: Duration = Duration::from_secs(4);
const SAMPLES: usize = 3;
const SLOW_ROUND_TRIP: Duration = Duration::from_millis(50);
const NOTABLE_SKEW_SECONDS: i64 = 2;
const HARMFUL_SKEW_SECONDS: i64 = 300;
const PARALLEL_PROBES: usize = 128;

/// The `host:port` of a URL.
pub(super) fn socket_address(url: &str) -> Option<String> {
    let url = reqwest::Url::parse(url).ok()?;
    Some(format!("{}:{}", url.host_str()?, url.port_or_known_default()?))
}

pub(super) async fn connect(address: impl ToSocketAddrs) -> io::Result<Duration> {
    let start = Instant::now();
    timeout(TIMEOUT, TcpStream::connect(address)).await.map_err(|_| ErrorKind::TimedOut)??;
    Ok(start.elapsed())
}

/// The fastest of a few TCP handshakes with a master's `host:port`.
pub(super) async fn round_trip(address: &str) -> Finding {
    let mut best = Duration::MAX;
    for _ in 0..SAMPLES {
        match connect(address).await {
            Ok(time) => best = best.min(time),
            Err(error) => {
                let remedy = "check the address, start that master, and open the port in firewalls";
                return Finding::fail("masters", format!("cannot reach {address}: {error}"), remedy);
            }
        }
    }
    let message = format!("round trip to {address}: {:.1} ms", best.as_secs_f64() * 1e3);
    if best > SLOW_ROUND_TRIP {
        return Finding::warn(
            "masters",
            message,
            "each write takes a round trip between masters: keep a majority close together",
        );
    }
    Finding::ok("masters", message)
}

/// Compares this clock with a master's `Date` header; `None` without a response.
#[expect(clippy::disallowed_methods, reason = "talks only to a master")]
pub(super) async fn skew(url: &str) -> Option<Finding> {
    // A wrong clock makes verification fail. Nothing secret is sent, and the result is only advice.
    let client = reqwest::Client::builder().timeout(TIMEOUT).no_proxy().tls_danger_accept_invalid_certs(true);
    let request =
        client.redirect(reqwest::redirect::Policy::none()).build().ok()?.head(format!("{url}{}", GetCa::SPEC.path));
    let sent = World::system().now();
    let response = request.send().await.ok()?;
    let theirs =
        DateTimeParser::new().parse_timestamp(response.headers().get(reqwest::header::DATE)?.as_bytes()).ok()?;
    Some(judge_skew(url, [sent, theirs, World::system().now()].map(Timestamp::as_second)))
}

fn judge_skew(url: &str, [sent, theirs, received]: [i64; 3]) -> Finding {
    let (seconds, side) = if theirs < sent { (sent - theirs, "ahead of") } else { (theirs - received, "behind") };
    let (message, remedy) = (format!("{seconds} s {side} {url}"), "`timedatectl set-ntp true` on both machines");
    match seconds {
        ..=NOTABLE_SKEW_SECONDS => Finding::ok("clock", format!("within {NOTABLE_SKEW_SECONDS} s of {url}")),
        HARMFUL_SKEW_SECONDS.. => Finding::fail("clock", message, remedy),
        _ => Finding::warn("clock", message, remedy),
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Reached {
    Inside,
    OnlyOutside,
    Nowhere,
    /// One of the two dials out, and the cluster offers no way around that.
    NoPath,
}

/// Whether NAT keeps a node from a peer: without WireGuard, or without a node to relay between them.
fn lacks_path(node: &str, peer: &Peer, topology: &Topology) -> bool {
    let is_behind_nat = peer.dial_out || topology.peer(node).is_some_and(|own| own.dial_out);
    let encrypts = topology.settings.wireguard.is_some_and(|it| it.enabled);
    is_behind_nat && (!encrypts || topology.peers.iter().all(|it| it.dial_out))
}

/// The peer's kernel answers even without a listener. `None` for a node without a Pod range.
async fn probe(peer: &Peer) -> Option<(&Peer, Reached)> {
    let answers = async |ip| {
        connect(std::net::SocketAddr::new(ip, PROBE_PORT))
            .await
            .err()
            .is_none_or(|error| error.kind() == ErrorKind::ConnectionRefused)
    };
    let inside = gateway(peer.pod_cidrs.iter().find(|range| range.addr().is_ipv4())?);
    // Another site's internal address may be a stranger's here, and nothing reaches a node that dials out.
    let outside = async { !peer.dial_out && answers(peer.external.unwrap_or(peer.address)).await };
    let reached = match tokio::join!(answers(inside), outside) {
        (true, _) => Reached::Inside,
        (false, true) => Reached::OnlyOutside,
        (false, false) => Reached::Nowhere,
    };
    Some((peer, reached))
}

/// Connects to every other node through the Pod network.
pub(super) async fn tunnel(node: &str, topology: &Topology) -> Vec<Finding> {
    if !topology.is_enabled() {
        return vec![Finding::ok("tunnel", "the cluster has no Pod network")];
    }
    let probes = topology.peers.iter().filter(|peer| peer.name != node).map(probe);
    let mut results: Vec<_> = futures::stream::iter(probes).buffered(PARALLEL_PROBES).collect().await;
    for (peer, reached) in results.iter_mut().flatten() {
        if *reached != Reached::Inside && lacks_path(node, peer, topology) {
            *reached = Reached::NoPath;
        }
    }
    let names = |wanted| {
        Some(abridged(results.iter().flatten().filter(|it| it.1 == wanted).map(|it| it.0.name.clone())))
            .filter(|it| !it.is_empty())
    };
    let ports = topology.settings.udp_ports();
    let unreached = results.iter().flatten().find(|it| matches!(it.1, Reached::OnlyOutside | Reached::Nowhere));
    let mut diversion = None;
    if let Some((own, (peer, _))) = topology.peer(node).zip(unreached) {
        for to in peer.pod_cidrs.iter().map(gateway).chain([peer.address]) {
            diversion = diversion.or(barque_network::host::diverted_peer(own.address, to).await);
        }
    }
    let open = if let Some(problem) = diversion {
        format!("{problem}: {}", problem.remedy())
    } else if topology.peers.iter().any(|peer| peer.dial_out) {
        format!("allow UDP {ports} from all nodes to those that do not dial out")
    } else {
        format!("allow UDP {ports} between all nodes, in both directions")
    };
    let findings = [
        results.is_empty().then(|| Finding::ok("tunnel", "there is no other node")),
        names(Reached::Inside).map(|names| Finding::ok("tunnel", format!("reaches {names}"))),
        names(Reached::OnlyOutside).map(|names| {
            Finding::fail("tunnel", format!("up, but not reached through the Pod network: {names}"), &open)
        }),
        names(Reached::NoPath).map(|names| {
            let remedy =
                "dial-out nodes need wireguard.enabled and a node that accepts connections: see docs/operate/nat.md#nodes-that-only-dial-out";
            Finding::warn("tunnel", format!("NAT leaves no path to {names}"), remedy)
        }),
        names(Reached::Nowhere).map(|names| {
            Finding::fail(
                "tunnel",
                format!("no response from {names}"),
                format!("start those machines or delete their Nodes; {open}"),
            )
        }),
    ];
    findings.into_iter().flatten().collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::report::Level;
    use super::*;

    #[test]
    fn dial_out_nodes_need_wireguard_and_a_relay() {
        for (enabled, dial_out, expected) in [
            (false, [false, false, true], false),
            (false, [true, false, false], true),
            (false, [false, true, false], true),
            (true, [true, true, false], false),
            (true, [true, true, true], true),
        ] {
            let peers: Vec<_> = ["own", "peer", "third"].into_iter().zip(dial_out).map(|(name, dial_out)| {
                json!({"name": name, "address": "192.0.2.1", "podCidrs": [], "state": "up", "dialOut": dial_out})
            }).collect();
            let topology = json!({"settings": {"wireguard": {"enabled": enabled}}, "peers": peers});
            let topology: Topology = serde_json::from_value(topology).unwrap();
            assert_eq!(
                lacks_path("own", topology.peer("peer").unwrap(), &topology),
                expected,
                "{enabled} {dial_out:?}"
            );
        }
    }

    #[test]
    fn a_slow_response_is_no_skew() {
        let levels = [1000, 1004, 990, 1014, 0, 2000].map(|theirs| judge_skew("m", [1000, theirs, 1004]).level);
        assert_eq!(levels, [Level::Ok, Level::Ok, Level::Warn, Level::Warn, Level::Fail, Level::Fail]);
    }
}
