//! The part of `barque cluster survive` about addresses, volumes and stateful Pods.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::net::SocketAddr;
use std::time::Duration;

use barque_admin::survival::{Fate, ResourceReport, StatefulPodReport};
use serde_json::Value;

const DNS_TIMEOUT: Duration = Duration::from_secs(2);

/// Empty if the URL's host cannot be resolved.
async fn resolve(url: &str) -> BTreeSet<SocketAddr> {
    let found = tokio::time::timeout(DNS_TIMEOUT, tokio::net::lookup_host(url.trim_start_matches("https://"))).await;
    found.ok().and_then(Result::ok).into_iter().flatten().collect()
}

/// A warning if the server in use is just one of the masters in a cluster's status.
pub async fn single_endpoint(server: &str, status: &Value) -> Option<String> {
    let (addresses, mut reached) = (resolve(server).await, Vec::new());
    for member in status["members"].as_array()? {
        let url = member["url"].as_str().unwrap_or_default();
        if url == server || !resolve(url).await.is_disjoint(&addresses) {
            reached.push(member["name"].as_str()?);
        }
    }
    let [name] = reached.as_slice() else { return None };
    Some(format!(
        "{server} is only the master {name}: kubectl with this address fails without it. \
         Use a virtual IP, DNS or a balancer; see docs/applications/load-balancers.md"
    ))
}

/// Appends a line for each of the first `limit` resources.
pub fn resources_text(out: &mut String, resources: &[ResourceReport], limit: usize) {
    for ResourceReport { fate, kind, namespace, name, why } in resources.iter().take(limit) {
        let fate = match fate {
            Fate::Lost => "LOST",
            Fate::Interrupted => "interrupted",
            Fate::Reduced => "degraded",
            Fate::Kept => "fails over",
        };
        let owner = match namespace.as_str() {
            "" if kind == "CephPool" => "storage",
            "" => "API",
            namespace => namespace,
        };
        let _ = writeln!(out, "  {fate}: {owner} {kind}/{name}: {why}");
    }
    if resources.len() > limit {
        let _ = writeln!(out, "  ... and {} more; -o json lists all", resources.len() - limit);
    }
}

/// Appends the first `limit` Pods that fail over by themselves, and as many that do not.
pub fn stateful_pods_text(out: &mut String, pods: &[StatefulPodReport], limit: usize) {
    for (fails_over, title) in [(true, "fail over by themselves"), (false, "wait for their node or an operator")] {
        let all: Vec<_> = pods.iter().filter(|pod| pod.fails_over == fails_over).collect();
        if all.is_empty() {
            continue;
        }
        let _ = writeln!(out, "Stateful Pods that {title} ({}):", all.len());
        for StatefulPodReport { namespace, name, node, why, .. } in all.iter().copied().take(limit) {
            let colon = if why.is_empty() { "" } else { ": " };
            let _ = writeln!(out, "  {namespace}/{name} on {node}{colon}{why}");
        }
        if all.len() > limit {
            let _ = writeln!(out, "  ... and {} more; -o json lists all", all.len() - limit);
        }
    }
}
