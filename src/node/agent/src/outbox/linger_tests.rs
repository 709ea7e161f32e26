//! How many batches a Pod's start takes, and how long anything is held back.

use std::time::Duration;

use barque_proto::v1::{PodStatusUpdate, StatusReceipt};
use bytes::Bytes;
use tokio::time::{Instant, timeout};

use super::linger::{LINGER, Linger};
use super::{Decode, MAX_BATCH_EVENTS, Outbox, PodStatus};

const STARTING: &str =
    r#"{"phase":"Pending","containerStatuses":[{"state":{"waiting":{"reason":"ContainerCreating"}}}]}"#;
const WITH_ADDRESS: &str = r#"{"phase":"Pending","podIP":"10.0.0.2",
    "containerStatuses":[{"state":{"waiting":{"reason":"ContainerCreating"}}}]}"#;
const FAILING: &str = r#"{"phase":"Pending","containerStatuses":[{"state":{"waiting":{"reason":"ErrImagePull"}}}]}"#;
const RUNNING: &str = r#"{"phase":"Running","containerStatuses":[{"state":{"running":{}}}]}"#;

fn update(uid: &str, status: &'static str) -> PodStatusUpdate {
    PodStatusUpdate { uid: uid.into(), status: Bytes::from_static(status.as_bytes()), ..Default::default() }
}

fn tell(outbox: &Outbox, kind: &str, reason: &str) {
    outbox.pod_event(["default", "a", "a"], kind, reason, "", "");
}

/// Moves the deadlines of what is held an hour ahead, so that a stall of the test releases nothing.
fn postpone_deadlines(outbox: &Outbox) {
    let later = Instant::now() + Duration::from_hours(1);
    let mut inner = outbox.inner.lock();
    let held: Vec<String> = inner.pods.keys().filter(|uid| inner.linger.holds(uid)).cloned().collect();
    for uid in held {
        inner.linger.status(&uid, true, true, later);
    }
    let events = inner.linger.held_events();
    inner.linger.release_events();
    for _ in 0..events {
        inner.linger.event(true, later);
    }
}

/// Confirms the next batch; gives the uids of its statuses, then the reasons of its Events.
fn sent(outbox: &Outbox) -> Vec<String> {
    postpone_deadlines(outbox);
    let Some(batch) = outbox.next_batch() else { return Vec::new() };
    outbox.receipt(&StatusReceipt { sequence: batch.sequence, term: 1, refused: vec![] });
    batch.pods.into_iter().map(|pod| pod.uid).chain(batch.events.into_iter().map(|event| event.reason)).collect()
}

#[test]
fn a_quick_start_is_one_batch() {
    let outbox = Outbox::default();
    outbox.report(update("slow", STARTING));
    for status in [STARTING, WITH_ADDRESS] {
        outbox.report(update("a", status));
        assert!(sent(&outbox).is_empty());
    }
    for reason in ["Pulled", "Created", "Started"] {
        tell(&outbox, "Normal", reason);
        outbox.retry();
        assert!(sent(&outbox).is_empty());
    }
    outbox.report(update("a", RUNNING));
    assert_eq!(sent(&outbox), ["a", "Pulled", "Created", "Started"]);
    assert!(sent(&outbox).is_empty());
}

#[test]
fn what_the_cluster_acts_on_does_not_wait() {
    let ended = PodStatusUpdate { terminated: true, ..update("a", STARTING) };
    for urgent in [update("a", FAILING), update("a", RUNNING), ended] {
        let outbox = Outbox::default();
        outbox.report(update("a", STARTING));
        outbox.report(urgent);
        assert_eq!(sent(&outbox), ["a"]);
    }
}

/// Keeps out a Pod that stays in its Service while its lost containers are created again.
#[test]
fn that_a_pod_no_longer_runs_does_not_wait() {
    let shown = PodStatus::decode(RUNNING.as_bytes()).unwrap();
    let outbox = Outbox::default();
    outbox.report(update("a", RUNNING));
    assert_eq!(sent(&outbox), ["a"]);
    outbox.report(update("a", STARTING));
    assert_eq!(sent(&outbox), ["a"]);

    // After the agent's restart, only the leader knows that they ran.
    outbox.compare("b", &shown);
    outbox.report(update("b", STARTING));
    outbox.report(update("c", STARTING));
    outbox.compare("c", &shown);
    assert_eq!(sent(&outbox), ["b", "c"]);
}

#[test]
fn a_warning_or_a_full_batch_takes_earlier_events_along() {
    let outbox = Outbox::default();
    tell(&outbox, "Normal", "Pulling");
    tell(&outbox, "Warning", "Failed");
    tell(&outbox, "Normal", "BackOff");
    assert_eq!(sent(&outbox), ["Pulling", "Failed", "BackOff"]);
    for _ in 0..MAX_BATCH_EVENTS {
        tell(&outbox, "Normal", "Pulled");
    }
    assert_eq!(sent(&outbox).len(), MAX_BATCH_EVENTS);
}

#[test]
fn successors_do_not_extend_the_delay() {
    assert!(LINGER < Duration::from_secs(1));
    let (mut linger, start) = (Linger::default(), Instant::now());
    let later = start + LINGER / 2;
    linger.status("a", true, true, start);
    linger.status("a", true, false, later);
    linger.status("b", true, true, later);
    linger.event(true, start);
    linger.event(true, later);
    linger.expire(later);
    assert_eq!((linger.deadline(), linger.held_events()), (Some(start + LINGER), 2));
    linger.expire(start + LINGER);
    linger.status("a", true, false, start + LINGER);
    assert_eq!(linger.deadline(), None);
}

#[tokio::test]
async fn a_pod_that_waits_says_why_by_itself() {
    let outbox = Outbox::default();
    outbox.report(update("a", STARTING));
    tell(&outbox, "Normal", "Pulling");
    // A session that may not send yet only waits. It must not be woken again and again.
    let released = async {
        while outbox.inner.lock().linger.deadline().is_some() {
            outbox.changed().await;
        }
    };
    timeout(Duration::from_mins(1), released).await.unwrap();
    assert_eq!(sent(&outbox), ["a", "Pulling"]);
    outbox.report(update("a", WITH_ADDRESS));
    assert!(sent(&outbox).is_empty(), "it is still starting");
}
