//! Counts: how many Services there are, as the first page of a list tells it.
//! Each is right at its revision, and that is none from before the question.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use barque_chaos::history::Violation;
use http::Method;

use super::once::SERVICES;
use super::placement::Log;
use super::{Answer, Run, revision};
use crate::failure::violation;

/// One answer.
struct Count {
    /// The newest revision that anybody had seen before.
    known: u64,
    revision: u64,
    objects: u64,
}

/// What the clients saw.
#[derive(Default)]
pub struct Seen(Mutex<Vec<Count>>);

/// Counts until the run ends.
pub async fn client(run: Arc<Run>, seen: Arc<Seen>) {
    let path = format!("{SERVICES}?limit=1");
    while !run.over() {
        let known = run.newest();
        if let Answer::Done(page) = run.call(&run.any(), Method::GET, &path, None).await {
            let shown = page["items"].as_array().map_or(0, Vec::len) as u64;
            let left = page["metadata"]["remainingItemCount"].as_u64().unwrap_or(0);
            let count = Count { known, revision: revision(&page), objects: shown + left };
            seen.0.lock().expect("no panic while it is held").push(count);
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Compares with all that happened to Services.
pub fn check(seen: &Seen, log: &Log) -> Vec<Violation> {
    let mut found = Vec::new();
    let mut counts = seen.0.lock().expect("no panic while it is held");
    counts.sort_by_key(|count| count.revision);
    let mut events = log.iter().peekable();
    let mut there = BTreeSet::new();
    for Count { known, revision, objects } in counts.iter() {
        while let Some((_, (kind, service))) = events.next_if(|(at, _)| *at <= revision) {
            let name = service["metadata"]["name"].as_str().unwrap_or_default();
            match kind.as_str() {
                "DELETED" => there.remove(name),
                _ => there.insert(name),
            };
        }
        if there.len() as u64 != *objects {
            let what = format!("{objects} Services were counted at {revision}, where {} are", there.len());
            found.push(violation("wrong-count", what));
        }
        if revision < known {
            let what = format!("Services were counted at {revision} after {known} had been seen");
            found.push(violation("stale-list", what));
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn wrong_and_old_counts_are_seen() {
        let event = |kind: &str, name: &str| (kind.to_owned(), json!({"metadata": {"name": name}}));
        let log = Log::from([
            (3, event("ADDED", "a")),
            (4, event("ADDED", "b")),
            (6, event("MODIFIED", "a")),
            (8, event("DELETED", "a")),
        ]);
        let kinds = |counts: &[(u64, u64, u64)]| {
            let count = |&(known, revision, objects): &(u64, u64, u64)| Count { known, revision, objects };
            let seen = Seen(Mutex::new(counts.iter().map(count).collect()));
            check(&seen, &log).into_iter().map(|violation| violation.kind).collect::<Vec<_>>()
        };
        assert_eq!(kinds(&[(9, 9, 1), (2, 2, 0), (0, 5, 2), (6, 7, 2)]), [""; 0]);
        assert_eq!(kinds(&[(6, 7, 1)]), ["wrong-count"]);
        assert_eq!(kinds(&[(8, 7, 2)]), ["stale-list"]);
    }
}
