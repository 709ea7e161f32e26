//! Watchers that hop from master to master, each with a selector or none.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use barque_chaos::history::watches::{Event, Kind, Segment, Watcher};
use barque_tests::watch::{Event as Received, Watch};
use tokio::time::Instant;

use super::{CONFIGMAPS, Run, revision, value_of};

/// How a watcher behaves.
#[derive(Debug, Clone, Copy, Default)]
pub struct Manner {
    /// Takes only registers with odd values.
    pub odd: bool,
    /// Begins so long after the others, with what is then an old revision.
    pub late: Duration,
    /// Begins with the newest revision that any client saw.
    pub fresh: bool,
    /// Waits so long after each event.
    pub pause: Duration,
    /// Reads nothing for so long, now and then: events pile up on their way.
    pub nap: Duration,
    /// Leaves a master after so many events even if all is well.
    pub hop_after: usize,
}

/// Between two naps.
const AWAKE: Duration = Duration::from_secs(5);

/// How long one endpoint may take to open a watch before the next is tried as well.
const HEDGE_DELAY: Duration = Duration::from_millis(500);
const OPEN_TIMEOUT: Duration = Duration::from_secs(5);

/// Opens a watch at the endpoint whose turn it is, or at a later one, and returns its address.
///
/// A `410` counts as a violation, but under load the bounded history covers only some ten
/// seconds. So a watcher must not wait out timeouts at a paused master.
pub async fn open(run: &Run, turn: usize, path: &str) -> Option<(String, Watch)> {
    let attempts = (0..4_u32).map(|attempt| {
        Box::pin(async move {
            tokio::time::sleep(HEDGE_DELAY * attempt).await;
            let client = run.turn(turn + attempt as usize);
            client.watch(path).await.ok().map(|watch| (client.address(), watch))
        })
    });
    tokio::time::timeout(OPEN_TIMEOUT, futures::future::select_all(attempts)).await.ok()?.0
}

/// Watches registers from a revision until told that everything up to `end`
/// has happened and has seen it (by a bookmark or a later event).
pub async fn follow(run: Arc<Run>, from: u64, manner: Manner, end: Arc<Mutex<Option<u64>>>) -> Result<Watcher, String> {
    let mut watcher = Watcher { process: run.process(), segments: Vec::new() };
    run.rest(manner.late).await;
    let mut at = if manner.fresh { run.newest().max(from) } else { from };
    let mut woke = Instant::now();
    let selector = if manner.odd { "workload%3Dregister%2Cparity%3Dodd" } else { "workload%3Dregister" };
    let reached = |at: u64| end.lock().expect("no panic while it is held").is_some_and(|end| at >= end);
    let mut turn = watcher.process as usize;
    while !reached(at) {
        turn += 1;
        let path = format!(
            "{CONFIGMAPS}?watch=true&allowWatchBookmarks=true&labelSelector={selector}&resourceVersion={at}&timeoutSeconds=20"
        );
        let Some((master, mut watch)) = open(&run, turn, &path).await else {
            tokio::time::sleep(Duration::from_millis(50)).await;
            continue;
        };
        let mut segment = Segment { from: at, master, events: Vec::new() };
        while segment.events.len() < manner.hop_after && !reached(at) {
            // A master that hangs says nothing; leave it after a while.
            let Ok(Ok(Some(received))) = tokio::time::timeout(Duration::from_secs(3), watch.next()).await else {
                break;
            };
            match event(&received)? {
                Some(event) => {
                    at = event.revision.max(at);
                    segment.events.push(event);
                }
                // Asked to come back later, or a master that is not ready.
                None => break,
            }
            if !manner.pause.is_zero() {
                tokio::time::sleep(manner.pause).await;
            }
            if !manner.nap.is_zero() && woke.elapsed() > AWAKE {
                tokio::time::sleep(manner.nap).await;
                woke = Instant::now();
            }
        }
        watcher.segments.push(segment);
    }
    Ok(watcher)
}

fn event(received: &Received) -> Result<Option<Event>, String> {
    let kind = match received.kind.as_str() {
        "ADDED" => Kind::Added,
        "MODIFIED" => Kind::Modified,
        "DELETED" => Kind::Deleted,
        "BOOKMARK" => Kind::Bookmark,
        "ERROR" if received.object["code"] == 410 => return Err(format!("history was gone: {}", received.object)),
        _ => return Ok(None),
    };
    let object = &received.object;
    let (key, value) = if kind == Kind::Bookmark {
        (String::new(), 0)
    } else {
        let value = value_of(object).ok_or_else(|| format!("an event without a value: {object}"))?;
        (received.name().to_owned(), value)
    };
    Ok(Some(Event { kind, key, value, revision: revision(object) }))
}
