//! Probes the path that logs, exec and port-forward take from this master to the agents of Ready nodes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use barque_admin::findings::{Area, Finding, Severity};
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_apiserver::NodeProxy as _;
use barque_master::agent_address::AgentAddress;
use barque_master::nodes::NodeStreams;
use barque_process::errors::is_tls_refusal;
use barque_runtime::fencing::is_ready;
use barque_store::Snapshot;
use futures::future::join_all;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};

/// Every agent responds to an unknown method, and logs nothing. A handshake alone would not show whether
/// it accepts our certificate.
const PROBE_PATH: &str = "/barque.v1.AgentStreams/Probe";
/// Longer than the timeout of a connection, whose error says more.
const PROBE_TIMEOUT: Duration = Duration::from_secs(6);
/// Before the second attempt, which must fail too.
const RETRY_PAUSE: Duration = Duration::from_secs(2);
const SUCCESS_TTL: Duration = Duration::from_secs(12);
/// A round probes so many failing paths, and as many others.
const MAX_PROBES: usize = 128;
/// How long a report waits for failing paths to turn out repaired.
const RECHECK_WAIT: Duration = Duration::from_millis(500);

struct Path {
    address: AgentAddress,
    probed: Option<Instant>,
    /// Since when, and the latest error.
    failure: Option<(Timestamp, String)>,
}

/// By node.
type Paths = BTreeMap<String, Path>;

#[derive(Default)]
pub struct AgentPaths {
    paths: Arc<Mutex<Paths>>,
    round: Arc<tokio::sync::Mutex<()>>,
}

impl AgentPaths {
    /// Starts a round of probes unless one runs, and reports what is known.
    pub async fn findings(&self, nodes: &Arc<NodeStreams>, snapshot: &Snapshot, now: Timestamp) -> Vec<Finding> {
        track_ready_nodes(&mut self.paths.lock(), snapshot);
        if let Ok(turn) = Arc::clone(&self.round).try_lock_owned() {
            let due = due(&self.paths.lock(), Instant::now());
            let rechecks = due.iter().any(|(_, is_failing)| *is_failing);
            let mut probes = Vec::new();
            for (node, is_failing) in due {
                probes.push(probe(Arc::clone(&self.paths), Arc::clone(nodes), node, is_failing, now));
            }
            let round = tokio::spawn(async move {
                join_all(probes).await;
                drop(turn);
            });
            if rechecks {
                let _ = timeout(RECHECK_WAIT, round).await;
            }
        }
        by_cause(&self.paths.lock())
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

async fn probe(paths: Arc<Mutex<Paths>>, nodes: Arc<NodeStreams>, node: String, is_failing: bool, now: Timestamp) {
    let mut error = error_of(&nodes, &node).await;
    if error.is_some() && !is_failing {
        sleep(RETRY_PAUSE).await;
        error = error_of(&nodes, &node).await;
    }
    if let Some(path) = paths.lock().get_mut(&node) {
        let since = path.failure.as_ref().map_or(now, |(since, _)| *since);
        path.failure = error.map(|error| (since, error));
        path.probed = Some(Instant::now());
    }
}

async fn error_of(nodes: &NodeStreams, node: &str) -> Option<String> {
    match timeout(PROBE_TIMEOUT, nodes.page(node, PROBE_PATH)).await {
        Ok(response) => response.err().map(|error| error.message),
        Err(_) => Some("timed out".to_owned()),
    }
}

/// A finding without its nodes. gRPC passes on only the text of an error.
fn cause(address: &AgentAddress, error: &str) -> Finding {
    let port = address.port;
    let path = if address.dial_out { "their dial-out streams".to_owned() } else { format!("TCP port {port}") };
    let firewall = format!("let the masters reach {path} in all firewalls; with NAT, see docs/operate/nat.md");
    let (kind, shown, remedy) = if is_tls_refusal(&error) {
        ("tls", error, "compare the clocks, and run `barque doctor` on the nodes")
    } else if address.dial_out {
        ("down", "no working connection", "let the nodes reach the cluster port of every master")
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

fn by_cause(paths: &Paths) -> Vec<Finding> {
    let mut failing: Vec<_> =
        paths.iter().filter_map(|(node, path)| Some((path.failure.as_ref()?, node, &path.address))).collect();
    failing.sort_by_key(|((since, _), ..)| *since);
    let mut found = BTreeMap::new();
    for ((since, error), node, address) in failing {
        let finding = cause(address, error).began(Some(*since));
        found.entry(finding.key()).or_insert(finding).objects.push(node.clone());
    }
    found.into_values().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn path(error: Option<&str>) -> Path {
        let address = AgentAddress { internal: "10.0.0.1".to_owned(), external: None, port: 10250, dial_out: false };
        Path { address, probed: None, failure: error.map(|error| (Timestamp::UNIX_EPOCH, error.to_owned())) }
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
        let found = by_cause(&errors.into_iter().map(|(node, error)| (node.to_owned(), path(error))).collect());
        let shown: Vec<_> = found.iter().map(|it| format!("{}: {}", it.subject, it.objects.join(" "))).collect();
        assert_eq!(shown, ["port 10250 refused: c", "port 10250 timeout: a d"]);
        assert!(found[1].problem.contains("TCP port 10250 (timed out)"));
    }
}
