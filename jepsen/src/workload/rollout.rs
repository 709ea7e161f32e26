//! A Deployment that is changed all the time, to what can run and to what
//! cannot, and rolled back: the controller never takes away more than was
//! allowed, and in the end all is as it was asked for.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use barque_chaos::history::Violation;
use http::Method;
use serde_json::{Value, json};

use super::placement::Log;
use super::{Answer, Run};
use crate::cluster::RUNS;
use crate::failure::violation;

/// Where its Pods are.
pub const PODS: &str = "/api/v1/namespaces/jepsen-rollout/pods";
const NAMESPACE: &str = "jepsen-rollout";
const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/jepsen-rollout/deployments";
const DEPLOYMENT: &str = "/apis/apps/v1/namespaces/jepsen-rollout/deployments/web";
/// Taint of nodes that are given up because nothing is heard of them.
const UNREACHABLE: &str = "node.kubernetes.io/unreachable";
const REPLICAS: usize = 6;
/// So many may be away because of a change.
const UNAVAILABLE: usize = 1;
/// Between two changes, in milliseconds.
const PAUSE: std::ops::Range<u64> = 500..4000;
/// After the last change and the last fault all is as it should be.
const PATIENCE: Duration = Duration::from_mins(1);

/// A version; one that cannot run wants nodes that do not exist.
fn template(version: u64, can_run: bool) -> Value {
    let container = json!({
        "name": "c", "image": "simulated:1", "env": [{"name": "VERSION", "value": version.to_string()}],
    });
    json!({
        "metadata": {"labels": {"app": "web"}},
        "spec": {
            "nodeSelector": {RUNS: "nothing", "nowhere": if can_run { Value::Null } else { json!("true") }},
            "terminationGracePeriodSeconds": 1, "containers": [container],
            // Whoever gives a node up takes its Pods away at once.
            "tolerations": [{"key": UNREACHABLE, "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 0}],
        },
    })
}

fn version(pod: &Value) -> Option<u64> {
    pod["spec"]["containers"][0]["env"][0]["value"].as_str()?.parse().ok()
}

/// Makes the Deployment.
///
/// # Errors
/// Says what was not taken.
pub async fn prepare(run: &Run) -> Result<(), String> {
    let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": NAMESPACE}});
    let mut first = template(0, true);
    // Nothing to take away yet.
    first["spec"]["nodeSelector"] = json!({RUNS: "nothing"});
    let deployment = json!({
        "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web"},
        "spec": {
            "replicas": REPLICAS, "selector": {"matchLabels": {"app": "web"}}, "template": first,
            "strategy": {"rollingUpdate": {"maxUnavailable": UNAVAILABLE, "maxSurge": 2}},
        },
    });
    for (path, object) in [("/api/v1/namespaces", &namespace), (DEPLOYMENTS, &deployment)] {
        let answer = run.call(&run.any(), Method::POST, path, Some(object)).await;
        if !matches!(answer, Answer::Done(_) | Answer::Present) {
            return Err(format!("{path}: {answer:?}"));
        }
    }
    Ok(())
}

async fn change(run: &Run, version: u64, can_run: bool) -> bool {
    let change = json!({"spec": {"template": template(version, can_run)}});
    matches!(run.call(&run.any(), Method::PATCH, DEPLOYMENT, Some(&change)).await, Answer::Done(_))
}

/// Changes it until the run ends.
pub async fn client(run: Arc<Run>) {
    let mut good = 0;
    while !run.over() {
        let (next, can_run) = match rand::random::<u32>() % 4 {
            // Back to what ran before; perhaps it still does.
            0 => (good, true),
            dice => (run.value(), dice > 1),
        };
        if change(&run, next, can_run).await && can_run {
            good = next;
        }
        run.rest(Duration::from_millis(rand::random_range(PAUSE))).await;
    }
}

/// Asks for a last version and waits until there is nothing else.
pub async fn finish(run: &Run) -> Vec<Violation> {
    let last = run.value();
    let done = super::until(PATIENCE, || async {
        if change(run, last, true).await { Ok(()) } else { Err("the last change is not taken".to_owned()) }
    });
    let all_run = super::until(PATIENCE, || async {
        let Answer::Done(list) = run.call(&run.any(), Method::GET, PODS, None).await else {
            return Err("Pods cannot be listed".to_owned());
        };
        let pods = list["items"].as_array().map_or(&[][..], Vec::as_slice);
        let pods: Vec<_> = pods.iter().filter(|pod| is_web(pod)).collect();
        let right = pods.iter().filter(|pod| version(pod) == Some(last) && is_ready(pod)).count();
        let told = format!("{right} Pods of {} are ready and of the version asked for", pods.len());
        if (right, pods.len()) == (REPLICAS, REPLICAS) { Ok(()) } else { Err(told) }
    });
    let outcome = match done.await {
        Ok(()) => all_run.await,
        Err(why) => Err(why),
    };
    outcome.err().map(|why| violation("rollout-unfinished", why)).into_iter().collect()
}

fn is_web(pod: &Value) -> bool {
    pod["metadata"]["labels"]["app"] == "web"
}

fn conditions(pod: &Value) -> &[Value] {
    pod["status"]["conditions"].as_array().map_or(&[][..], Vec::as_slice)
}

fn is_ready(pod: &Value) -> bool {
    conditions(pod).iter().any(|condition| condition["type"] == "Ready" && condition["status"] == "True")
}

/// Whether it has to go because its node was given up.
fn is_evicted(pod: &Value) -> bool {
    conditions(pod).iter().any(|condition| condition["reason"] == "DeletionByTaintManager")
}

/// A Pod as far as it serves.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Serves {
    NotYet,
    Yes,
    /// It did, and nobody asked it to stop: a fault.
    NoMore,
    Deleted,
}

/// Whoever deletes a Pod that serves leaves enough others. One that a fault has
/// taken away meanwhile is not the controller's doing. And when no Pod at all
/// serves any more, the fault is not with the nodes: none of them is given up.
pub fn check(log: &Log) -> Vec<Violation> {
    let mut found = Vec::new();
    let mut pods: BTreeMap<String, Serves> = BTreeMap::new();
    let mut complete = false;
    for (revision, (kind, pod)) in log.iter().filter(|(_, (_, pod))| is_web(pod)) {
        let uid = pod["metadata"]["uid"].as_str().unwrap_or_default().to_owned();
        let before = pods.get(&uid).copied().unwrap_or(Serves::NotYet);
        let now = match before {
            _ if kind == "DELETED" || !pod["metadata"]["deletionTimestamp"].is_null() => Serves::Deleted,
            _ if is_ready(pod) => Serves::Yes,
            Serves::Yes | Serves::NoMore => Serves::NoMore,
            other => other,
        };
        pods.insert(uid, now);
        if before != Serves::Deleted && is_evicted(pod) && !pods.values().any(|serves| *serves == Serves::Yes) {
            let (name, node) = (&pod["metadata"]["name"], &pod["spec"]["nodeName"]);
            found.push(violation(
                "evicted",
                format!("{name} has to leave {node} at {revision}, when nothing is heard of any node"),
            ));
        }
        let left = pods.values().filter(|serves| matches!(serves, Serves::Yes | Serves::NoMore)).count();
        complete |= left >= REPLICAS;
        if complete && before == Serves::Yes && now == Serves::Deleted && left < REPLICAS - UNAVAILABLE {
            let name = &pod["metadata"]["name"];
            found.push(violation(
                "unavailable",
                format!("{name} is deleted at {revision}: {left} of {REPLICAS} are left"),
            ));
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Pods by name: `+` ready, `-` not ready, `!` evicted, `x` deleted.
    fn log(steps: &[&str]) -> Log {
        let event = |step: &str| {
            let (sign, name) = step.split_at(1);
            let metadata = json!({
                "name": name, "uid": name, "labels": {"app": "web"},
                "deletionTimestamp": if sign == "x" { json!("now") } else { Value::Null },
            });
            let ready = json!({"type": "Ready", "status": if sign == "+" { "True" } else { "False" }});
            let reason = if sign == "!" { json!("DeletionByTaintManager") } else { Value::Null };
            let disrupted = json!({"type": "DisruptionTarget", "reason": reason});
            ("MODIFIED".to_owned(), json!({"metadata": metadata, "status": {"conditions": [ready, disrupted]}}))
        };
        steps.iter().enumerate().map(|(index, step)| (index as u64, event(step))).collect()
    }

    #[test]
    fn too_many_deletions_are_seen_and_faults_excused() {
        let begin = ["+a", "+b", "+c", "+d", "+e", "+f"];
        let with = |more: &[&str]| check(&log(&[&begin[..], more].concat()));
        assert_eq!(with(&["xa", "+g", "xb", "+h", "xc"]), []);
        assert_eq!(with(&["-a", "xb"]), [], "it lost one that nobody deleted");
        assert_eq!(with(&["-a", "-b", "xa", "xb"]), [], "those did not serve");
        let found = with(&["xa", "xb"]);
        assert!(found.len() == 1 && found[0].kind == "unavailable", "{found:?}");
        assert_eq!(check(&log(&["+a", "xa"])), [], "it was never complete");
        assert_eq!(with(&["-a", "!a", "xa"]), [], "its node alone is dead");
        let found = with(&["-a", "-b", "-c", "-d", "-e", "-f", "!a", "xa"]);
        assert!(found.len() == 1 && found[0].kind == "evicted", "{found:?}");
    }
}
