//! What overload must not cost: a quorum, a session, or a node. Only the logs show all of it, since a master that is
//! killed takes its counters along.

use std::collections::BTreeMap;

use barque_tests::Cluster;
use serde_json::json;

use crate::report::Report;

/// None of these follows from the kill of a leader either: its agents see their connection close.
const HARMS: [(&str, &str); 7] = [
    ("lost quorums", "this master reaches no quorum"),
    ("unfit masters", "this master is unfit"),
    ("lost leaderships", "leadership lost, controllers stopped"),
    ("sessions without a heartbeat", "heartbeat from the master timed out"),
    ("sessions without a receipt", "the master does not acknowledge status updates"),
    ("ended sessions", "barque_sessions::session: session ended"),
    ("refused sessions", "session refused"),
];

/// Reports how often each has happened, and fails unless none has.
pub fn check(cluster: &Cluster, report: &mut Report) -> Result<(), String> {
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    for member in cluster.masters().into_iter().chain(cluster.agents()) {
        let path = cluster.dir().join(&member.name).join("output.log");
        let log = std::fs::read_to_string(&path).map_err(|error| format!("{}: {error}", path.display()))?;
        for (harm, line) in HARMS {
            *counts.entry(harm).or_default() += log.matches(line).count();
        }
    }
    let summary = counts.iter().map(|(harm, count)| format!("{count} {harm}")).collect::<Vec<_>>().join(", ");
    report.line(&format!("scale          {summary}"));
    report.add("scale-harm", json!(counts));
    if counts.values().all(|count| *count == 0) { Ok(()) } else { Err(format!("the overload has cost {summary}")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Keeps out a reworded message, which would count as no harm.
    #[test]
    fn each_phrase_is_still_logged() {
        let sources = [
            "master/monitor/src/quorum.rs",
            "master/master-core/src/fitness.rs",
            "workloads/runtime/src/duty.rs",
            "node/agent/src/session/mod.rs",
            "node/agent/src/session/mod.rs",
            "workloads/sessions/src/session.rs",
            "workloads/sessions/src/session.rs",
        ];
        assert_eq!(sources.len(), HARMS.len());
        for ((_, line), source) in HARMS.into_iter().zip(sources) {
            let text = std::fs::read_to_string(barque_tests::workspace_root().join("src").join(source)).unwrap();
            let message = line.rsplit(": ").next().unwrap();
            assert!(text.contains(&format!(", \"{message}")), "{source} does not log {message:?}");
        }
    }
}
