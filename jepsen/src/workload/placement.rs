//! Pods that come and go on simulated nodes: none is bound twice, and no node
//! gets more than it has.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use barque_chaos::history::Violation;
use http::Method;
use serde_json::{Value, json};

use super::{Answer, Run};
use crate::cluster::RUNS;
use crate::failure::{Harness, violation};

/// The collection.
pub const PODS: &str = "/api/v1/namespaces/jepsen/pods";
/// For the question which Pods there are at the beginning.
const PATIENCE: Duration = Duration::from_secs(30);
/// What each Pod asks for, in thousandths of a core.
const REQUEST: u64 = 700;

fn pod(name: &str) -> Value {
    json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"name": name},
        "spec": {
            "terminationGracePeriodSeconds": 1, "nodeSelector": {RUNS: "nothing"},
            "containers": [{
                "name": "c", "image": "simulated:1",
                "resources": {"requests": {"cpu": format!("{REQUEST}m")}},
            }],
        },
    })
}

/// Creates Pods and deletes them again, until the run ends.
pub async fn client(run: Arc<Run>) {
    let mut mine: Vec<String> = Vec::new();
    while !run.over() {
        let name = format!("p{}", run.value());
        if let Answer::Done(_) = run.call(&run.any(), Method::POST, PODS, Some(&pod(&name))).await {
            mine.push(name);
        }
        if mine.len() > 12 {
            let name = mine.remove(0);
            let _ = run.call(&run.any(), Method::DELETE, &format!("{PODS}/{name}"), None).await;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// A last Pod of a collection, which its watcher must come to; its revision.
///
/// # Errors
/// When it cannot be created.
pub async fn last_pod(run: &Run, pods: &str) -> Harness<u64> {
    for _ in 0..100 {
        if let Answer::Done(object) =
            run.call(&run.any(), Method::POST, pods, Some(&pod(&format!("last-{}", run.value())))).await
        {
            return Ok(super::revision(&object));
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    Err("the last Pod cannot be created".into())
}

/// All that happened to Pods, in the order of revisions: `(revision, type,
/// object)`.
pub type Log = BTreeMap<u64, (String, Value)>;

/// The Pods that there were at a revision, as if they had just been added.
async fn there_were(run: &Run, pods: &str, at: u64) -> Result<Log, String> {
    let path = format!("{pods}?resourceVersion={at}&resourceVersionMatch=Exact");
    super::until(PATIENCE, || async {
        match run.call(&run.any(), Method::GET, &path, None).await {
            Answer::Done(mut list) => {
                let items = list["items"].as_array_mut().map(std::mem::take).unwrap_or_default();
                Ok(items.into_iter().map(|pod| (super::revision(&pod), ("ADDED".to_owned(), pod))).collect())
            }
            other => Err(format!("{path}: {other:?}")),
        }
    })
    .await
}

/// Watches a collection of Pods, hopping from master to master, until `end` is
/// reached. A watch from the beginning tells by itself what there is.
pub async fn watch(
    run: Arc<Run>,
    pods: &'static str,
    from: u64,
    end: Arc<std::sync::Mutex<Option<u64>>>,
) -> Result<Log, Violation> {
    let mut log = if from == 0 {
        Log::new()
    } else {
        there_were(&run, pods, from).await.map_err(|why| violation("not-live", why))?
    };
    let mut at = from;
    let mut turn = 0;
    let reached = |at: u64| end.lock().expect("no panic while it is held").is_some_and(|end| at >= end);
    while !reached(at) {
        turn += 1;
        // The bookmark that ends each watch keeps the position of a quiet collection current.
        let path = format!("{pods}?watch=true&allowWatchBookmarks=true&resourceVersion={at}&timeoutSeconds=2");
        let Some((_, mut watch)) = super::watcher::open(&run, turn, &path).await else {
            tokio::time::sleep(Duration::from_millis(50)).await;
            continue;
        };
        while let Ok(Ok(Some(event))) = tokio::time::timeout(Duration::from_secs(3), watch.next()).await {
            if event.kind == "ERROR" {
                if event.object["code"] == 410 {
                    return Err(violation("watch-lost", format!("history was gone: {}", event.object)));
                }
                break;
            }
            at = super::revision(&event.object).max(at);
            if event.kind != "BOOKMARK" {
                log.insert(at, (event.kind.clone(), event.object));
            }
            if reached(at) {
                break;
            }
        }
    }
    Ok(log)
}

/// Checks the log: a Pod's node never changes, and what is bound to a node at
/// any time fits it.
pub fn check(log: &Log, cores: u64) -> Vec<Violation> {
    let mut found = Vec::new();
    let mut bound: BTreeMap<String, String> = BTreeMap::new();
    let mut used: BTreeMap<String, u64> = BTreeMap::new();
    for (revision, (kind, pod)) in log {
        let uid = pod["metadata"]["uid"].as_str().unwrap_or_default().to_owned();
        let node = pod["spec"]["nodeName"].as_str().unwrap_or_default();
        if let Some(before) = bound.get(&uid)
            && before != node
        {
            found.push(violation(
                "bound-twice",
                format!("{} from {before} to {node:?} at {revision}", pod["metadata"]["name"]),
            ));
        }
        // A Pod that has ended takes nothing any more.
        let ended = matches!(pod["status"]["phase"].as_str(), Some("Succeeded" | "Failed"));
        if kind == "DELETED" || ended {
            if let Some(node) = bound.remove(&uid) {
                *used.entry(node).or_default() -= REQUEST;
            }
        } else if !node.is_empty() && !bound.contains_key(&uid) {
            bound.insert(uid, node.to_owned());
            let sum = used.entry(node.to_owned()).or_default();
            *sum += REQUEST;
            if *sum > cores * 1000 {
                found.push(violation("overcommitted", format!("{node} has {sum}m of {cores} cores at {revision}")));
            }
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What is found of Pods that ask for most of a node with one core: each step is
    /// a Pod, its node and its phase, or `gone`.
    fn kinds(steps: &[(&str, &str, &str)]) -> Vec<&'static str> {
        let event = |(name, node, phase): &(&str, &str, &str)| {
            let kind = if *phase == "gone" { "DELETED" } else { "MODIFIED" };
            let metadata = json!({"name": name, "uid": name});
            (kind.to_owned(), json!({"metadata": metadata, "spec": {"nodeName": node}, "status": {"phase": phase}}))
        };
        let log: Log = steps.iter().map(event).enumerate().map(|(at, event)| (at as u64, event)).collect();
        check(&log, 1).into_iter().map(|violation| violation.kind).collect()
    }

    #[test]
    fn pods_that_move_or_do_not_fit_are_seen() {
        let one = ("a", "n1", "Running");
        assert_eq!(kinds(&[("a", "", "Pending"), one, ("a", "n1", "gone"), ("b", "n1", "Running")]), [""; 0]);
        assert_eq!(kinds(&[one, ("a", "n1", "Failed"), ("b", "n1", "Running")]), [""; 0], "it has ended");
        assert_eq!(kinds(&[one, ("b", "n2", "Running"), ("b", "n1", "Running")]), ["bound-twice"]);
        assert_eq!(kinds(&[one, ("b", "n1", "Pending")]), ["overcommitted"]);
    }
}
