//! Probes the path that logs, exec and port-forward take from this master to the agents of Ready nodes,
//! and the path back to its cluster port: a link counts only if it works both ways.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use barque_admin::findings::{Area, Finding, Severity};
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_master_core::agent_address::AgentAddress;
use barque_master_core::nodes::NodeStreams;
use barque_process::errors::is_tls_refusal;
use barque_raft_model::options::Member;
use barque_runtime::fencing::is_ready;
use barque_store::Snapshot;
use futures::future::join_all;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};

/// Longer than the timeout of a connection, whose error says more.
const PROBE_TIMEOUT: Duration = Duration::from_secs(6);
/// Before the second attempt, which must fail too.
const RETRY_PAUSE: Duration = Duration::from_secs(2);
const SUCCESS_TTL: Duration = Duration::from_secs(12);
/// A round probes so many failing paths, and as many others.
const MAX_PROBES: usize = 128;
/// How long a report waits for failing paths to turn out repaired.
const RECHECK_WAIT: Duration = Duration::from_millis(500);

/// Which direction of a link fails.
enum Failure {
    /// This master cannot call the agent, with this error.
    ToAgent(String),
    /// The agent cannot call this master.
    ToMaster,
}

struct Path {
    address: AgentAddress,
    probed: Option<Instant>,
    /// Since when, and the latest failure.
    failure: Option<(Timestamp, Failure)>,
}

/// By node.
type Paths = BTreeMap<String, Path>;

#[derive(Default)]
pub struct AgentPaths {
    paths: Arc<Mutex<Paths>>,
    round: Arc<tokio::sync::Mutex<()>>,
}

impl AgentPaths {
    /// Starts a round of probes unless one runs, and reports what is known. `own` is this master, unless it is
    /// the only one: then the sessions prove that nodes can call it, at whichever address they were given.
    pub async fn findings(
        &self,
        nodes: &Arc<NodeStreams>,
        own: Option<&Member>,
        snapshot: &Snapshot,
        now: Timestamp,
    ) -> Vec<Finding> {
        track_ready_nodes(&mut self.paths.lock(), snapshot);
        if let Ok(turn) = Arc::clone(&self.round).try_lock_owned() {
            let due = due(&self.paths.lock(), Instant::now());
            let rechecks = due.iter().any(|(_, is_failing)| *is_failing);
            let mut probes = Vec::new();
            for (node, is_failing) in due {
                // The streams of a dial-out node are its own calls to this master.
                let dials_out = self.paths.lock().get(&node).is_some_and(|path| path.address.dial_out);
                let back = own.filter(|_| !dials_out).map(|own| own.address.clone()).unwrap_or_default();
                probes.push(probe(Arc::clone(&self.paths), Arc::clone(nodes), node, back, is_failing, now));
            }
            let round = tokio::spawn(async move {
                join_all(probes).await;
                drop(turn);
            });
            if rechecks {
                let _ = timeout(RECHECK_WAIT, round).await;
            }
        }
        by_cause(&self.paths.lock(), own)
    }
}

fn track_ready_nodes(paths: &mut Paths, snapshot: &Snapshot) {
    let mut before = std::mem::take(paths);
    for node in snapshot.list("nodes", None).filter(|node| is_ready(node)) {
        let Some(address) = AgentAddress::of(node) else { continue };
        let name = node.key().object.name.to_string();
        let known = before.remove(&name).filter(|path| path.address == address);
        paths.insert(name, known.unwrap_or(Path { address, probed: None, failure: None }));
    }
}

/// The nodes that have waited longest for a probe, and whether each is failing.
fn due(paths: &Paths, now: Instant) -> Vec<(String, bool)> {
    let is_due = |path: &Path| path.failure.is_some() || path.probed.is_none_or(|at| now - at >= SUCCESS_TTL);
    let mut due: Vec<_> = paths.iter().filter(|(_, path)| is_due(path)).collect();
    due.sort_by_key(|(_, path)| path.probed);
    let (failing, others): (Vec<_>, Vec<_>) = due.into_iter().partition(|(_, path)| path.failure.is_some());
    let chosen = failing.into_iter().take(MAX_PROBES).chain(others.into_iter().take(MAX_PROBES));
    chosen.map(|(node, path)| (node.clone(), path.failure.is_some())).collect()
}

/// `back` is the address that the agent shall call; with an empty one it only responds.
async fn probe(
    paths: Arc<Mutex<Paths>>,
    nodes: Arc<NodeStreams>,
    node: String,
    back: String,
    is_failing: bool,
    now: Timestamp,
) {
    let mut failure = failure_of(&nodes, &node, &back).await;
    if failure.is_some() && !is_failing {
        sleep(RETRY_PAUSE).await;
        failure = failure_of(&nodes, &node, &back).await;
    }
    if let Some(path) = paths.lock().get_mut(&node) {
        let since = path.failure.as_ref().map_or(now, |(since, _)| *since);
        path.failure = failure.map(|failure| (since, failure));
        path.probed = Some(Instant::now());
    }
}

/// It takes a request: a handshake alone would not show whether the agent accepts our certificate.
async fn failure_of(nodes: &NodeStreams, node: &str, back: &str) -> Option<Failure> {
    match timeout(PROBE_TIMEOUT, nodes.probe(node, back)).await {
        Ok(Ok(can_call)) => (can_call == Some(false)).then_some(Failure::ToMaster),
        Ok(Err(error)) => Some(Failure::ToAgent(error.message)),
        Err(_) => Some(Failure::ToAgent("timed out".to_owned())),
    }
}

fn cluster_port(master: &Member) -> &str {
    master.address.rsplit(':').next().unwrap_or_default()
}

/// The finding for nodes that cannot call `master`, without those nodes.
fn blocked_calls(master: &Member) -> Finding {
    let (name, port) = (&master.name, cluster_port(master));
    let problem = format!("nodes cannot call {name} on TCP port {port}, although it can call them");
    let remedy = format!("let the nodes reach {} in all firewalls; with NAT, see docs/operate/nat.md", master.address);
    Finding::new(Area::Network, problem, remedy).coded("MasterNodeLinkDown", Severity::Warning).about(name)
}

/// A finding without its nodes. gRPC passes on only the text of an error.
fn cause(address: &AgentAddress, error: &str, own: Option<&Member>) -> Finding {
    let port = address.port;
    let path = if address.dial_out { "their dial-out streams".to_owned() } else { format!("TCP port {port}") };
    let firewall = format!("let the masters reach {path} in all firewalls; with NAT, see docs/operate/nat.md");
    let own_port = own.map(|own| format!(" (TCP port {})", cluster_port(own))).unwrap_or_default();
    let dial_out = format!("let the nodes reach the cluster port of every master{own_port}");
    let (kind, shown, remedy) = if is_tls_refusal(&error) {
        ("tls", error, "compare the clocks, and run `barque doctor` on the nodes")
    } else if address.dial_out {
        ("down", "no working connection", dial_out.as_str())
    } else if error.contains("timed out") {
        ("timeout", "timed out", firewall.as_str())
    } else if error.contains("Connection refused") {
        ("refused", "connection refused", firewall.as_str())
    } else {
        ("other", error, firewall.as_str())
    };
    let problem = format!("agents are unreachable over {path} ({shown}), so logs, exec and port-forward fail");
    let subject = if address.dial_out { format!("dial-out {kind}") } else { format!("port {port} {kind}") };
    Finding::new(Area::Network, problem, remedy).coded("AgentUnreachable", Severity::Warning).about(subject)
}

fn by_cause(paths: &Paths, own: Option<&Member>) -> Vec<Finding> {
    let mut failing: Vec<_> =
        paths.iter().filter_map(|(node, path)| Some((path.failure.as_ref()?, node, &path.address))).collect();
    failing.sort_by_key(|((since, _), ..)| *since);
    let mut found = BTreeMap::new();
    for ((since, failure), node, address) in failing {
        let finding = match (failure, own) {
            (Failure::ToAgent(error), _) => cause(address, error, own),
            (Failure::ToMaster, Some(own)) => blocked_calls(own),
            // The other masters have been removed since the probe.
            (Failure::ToMaster, None) => continue,
        };
        let finding = finding.began(Some(*since));
        found.entry(finding.key()).or_insert(finding).objects.push(node.clone());
    }
    found.into_values().collect()
}

#[cfg(test)]
mod tests {
    use barque_model::member::MemberRole;
    use barque_store::MasterId;

    use super::*;

    fn path(error: Option<&str>) -> Path {
        let address = AgentAddress { internal: "10.0.0.1".to_owned(), external: None, port: 10250, dial_out: false };
        Path {
            address,
            probed: None,
            failure: error.map(|error| (Timestamp::UNIX_EPOCH, Failure::ToAgent(error.to_owned()))),
        }
    }

    #[test]
    fn rounds_are_bounded_reach_every_node_and_always_recheck_failures() {
        let mut paths: Paths = (0..300).map(|number| (format!("n{number}"), path(None))).collect();
        paths.insert("blocked".to_owned(), path(Some("timed out")));
        let start = Instant::now();
        let sizes = [0, 1, 2, 3, 12].map(|seconds| {
            let now = start + Duration::from_secs(seconds);
            let round = due(&paths, now);
            assert_eq!(round[0], ("blocked".to_owned(), true));
            for (node, _) in &round {
                paths.get_mut(node).unwrap().probed = Some(now);
            }
            round.len() - 1
        });
        assert_eq!(sizes, [128, 128, 44, 0, 128]);
    }

    #[test]
    fn one_cause_is_one_finding() {
        let errors =
            [("a", Some("at a: timed out")), ("b", None), ("c", Some("Connection refused")), ("d", Some("timed out"))];
        let found = by_cause(&errors.into_iter().map(|(node, error)| (node.to_owned(), path(error))).collect(), None);
        let shown: Vec<_> = found.iter().map(|it| format!("{}: {}", it.subject, it.objects.join(" "))).collect();
        assert_eq!(shown, ["port 10250 refused: c", "port 10250 timeout: a d"]);
        assert!(found[1].problem.contains("TCP port 10250 (timed out)"));
    }

    /// Keeps out a clean status while a node could hold no session with the next leader.
    #[test]
    fn a_blocked_link_is_named_with_its_direction_and_port() {
        let own = Member {
            id: MasterId(2),
            name: "m2".to_owned(),
            address: "[fd00::2]:6444".to_owned(),
            zone: String::new(),
            url: String::new(),
            role: MemberRole::Voter,
        };
        let one_way = Path { failure: Some((Timestamp::UNIX_EPOCH, Failure::ToMaster)), ..path(None) };
        let mut dial_out = path(Some("timed out"));
        dial_out.address.dial_out = true;
        let paths = [("a", one_way), ("b", path(None)), ("c", dial_out)].map(|(node, path)| (node.to_owned(), path));
        let found = by_cause(&Paths::from(paths), Some(&own));
        let shown: Vec<_> = found.iter().map(|it| format!("{}: {}", it.code, it.objects.join(" "))).collect();
        assert_eq!(shown, ["AgentUnreachable: c", "MasterNodeLinkDown: a"]);
        assert_eq!(found[0].remedy, "let the nodes reach the cluster port of every master (TCP port 6444)");
        assert_eq!(found[1].problem, "nodes cannot call m2 on TCP port 6444, although it can call them");
    }
}
