//! Leases as locks with fencing: who holds the Lease may write, and every
//! write carries the number of the holder's term. A client that believes too
//! long that it holds the lock does no harm.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use barque_chaos::history::Violation;
use http::Method;
use serde_json::{Value, json};

use super::{Answer, CONFIGMAPS, Run, revision};
use crate::failure::violation;

const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/jepsen/leases";
const LOCK: &str = "/apis/coordination.k8s.io/v1/namespaces/jepsen/leases/lock";
/// Who holds the lock longer than this without a sign of life loses it.
const PATIENCE: Duration = Duration::from_secs(2);

/// What the clients saw.
#[derive(Default)]
pub struct Seen {
    /// Terms of holders: number → who was told that it holds it.
    terms: Mutex<BTreeMap<u64, Vec<u32>>>,
    /// Writes under the lock that were acknowledged: revision → term.
    writes: Mutex<BTreeMap<u64, u64>>,
}

/// One client, until the run ends.
pub async fn client(run: Arc<Run>, seen: Arc<Seen>) {
    let me = run.process();
    let mut stuck: Option<(u64, tokio::time::Instant)> = None;
    while !run.over() {
        if let Some(term) = acquire(&run, me, &mut stuck).await {
            seen.terms.lock().expect("no panic while it is held").entry(term).or_default().push(me);
            for _ in 0..3 {
                guarded(&run, &seen, term).await;
            }
            release(&run, me).await;
        }
        tokio::time::sleep(Duration::from_millis(30)).await;
    }
}

fn lease(me: u32, term: u64, at: Option<&Value>) -> Value {
    let mut lease = json!({
        "apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": {"name": "lock"},
        "spec": {"holderIdentity": me.to_string(), "leaseTransitions": term},
    });
    if let Some(at) = at {
        lease["metadata"]["resourceVersion"] = at["metadata"]["resourceVersion"].clone();
    }
    lease
}

/// Takes the lock if it is free; gives the number of the term.
async fn acquire(run: &Run, me: u32, stuck: &mut Option<(u64, tokio::time::Instant)>) -> Option<u64> {
    match run.call(&run.any(), Method::GET, LOCK, None).await {
        Answer::Absent => match run.call(&run.any(), Method::POST, LEASES, Some(&lease(me, 1, None))).await {
            Answer::Done(_) => Some(1),
            _ => None,
        },
        Answer::Done(held) => {
            let holder = held["spec"]["holderIdentity"].as_str().unwrap_or_default();
            if !holder.is_empty() {
                // By this client's own clock, as client-go does it.
                let at = revision(&held);
                let since = match *stuck {
                    Some((seen, since)) if seen == at => since,
                    _ => stuck.insert((at, tokio::time::Instant::now())).1,
                };
                if since.elapsed() < PATIENCE {
                    return None;
                }
            }
            let term = held["spec"]["leaseTransitions"].as_u64().unwrap_or(0) + 1;
            match run.call(&run.any(), Method::PUT, LOCK, Some(&lease(me, term, Some(&held)))).await {
                Answer::Done(_) => Some(term),
                _ => None,
            }
        }
        _ => None,
    }
}

async fn release(run: &Run, me: u32) {
    let own = me.to_string();
    if let Answer::Done(mut held) = run.call(&run.any(), Method::GET, LOCK, None).await
        && held["spec"]["holderIdentity"] == own
    {
        held["spec"]["holderIdentity"] = json!("");
        let _ = run.call(&run.any(), Method::PUT, LOCK, Some(&held)).await;
    }
}

/// Writes to what the lock guards, unless a later holder has.
async fn guarded(run: &Run, seen: &Seen, term: u64) {
    let path = format!("{CONFIGMAPS}/guarded");
    let answer = match run.call(&run.any(), Method::GET, &path, None).await {
        Answer::Done(mut object) => {
            let last: u64 = object["data"]["term"].as_str().and_then(|text| text.parse().ok()).unwrap_or(0);
            if last > term {
                return;
            }
            object["data"] = json!({"term": term.to_string(), "write": run.value().to_string()});
            run.call(&run.any(), Method::PUT, &path, Some(&object)).await
        }
        Answer::Absent => {
            let object = json!({
                "apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "guarded"},
                "data": {"term": term.to_string()},
            });
            run.call(&run.any(), Method::POST, CONFIGMAPS, Some(&object)).await
        }
        _ => return,
    };
    if let Answer::Done(object) = answer {
        seen.writes.lock().expect("no panic while it is held").insert(revision(&object), term);
    }
}

/// No two clients held the lock in the same term, and no write of an earlier
/// holder came after one of a later one.
pub fn check(seen: &Seen) -> Vec<Violation> {
    let mut found = Vec::new();
    for (term, holders) in seen.terms.lock().expect("no panic while it is held").iter() {
        if holders.len() > 1 {
            found.push(violation("locked-twice", format!("term {term} belongs to the clients {holders:?}")));
        }
    }
    let writes = seen.writes.lock().expect("no panic while it is held");
    let mut latest = None;
    for (revision, term) in writes.iter() {
        match latest {
            Some((at, later)) if term < later => {
                let what = format!("term {term} wrote at revision {revision}, term {later} had at {at}");
                found.push(violation("unfenced-write", what));
            }
            _ => latest = Some((revision, term)),
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn broken_locks_are_seen() {
        let seen = Seen::default();
        seen.terms.lock().unwrap().extend([(1, vec![7]), (2, vec![8])]);
        seen.writes.lock().unwrap().extend([(10, 1), (11, 1), (14, 2)]);
        assert_eq!(check(&seen), []);
        seen.terms.lock().unwrap().insert(3, vec![7, 8]);
        seen.writes.lock().unwrap().insert(15, 1);
        let kinds: Vec<_> = check(&seen).into_iter().map(|violation| violation.kind).collect();
        assert_eq!(kinds, ["locked-twice", "unfenced-write"]);
    }
}
