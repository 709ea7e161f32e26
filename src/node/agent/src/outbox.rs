//! What a node has to tell the leader: the newest status of each Pod and a
//! bounded number of events. Nothing leaves before a receipt confirms it.

mod linger;
#[cfg(test)]
mod linger_tests;

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::hash::{DefaultHasher, Hash, Hasher};

use barque_api::k8s_openapi::api::core::v1::{PodCondition, PodStatus};
use barque_api::typed::{Decode, Encode};
use barque_proto::v1::{AgentEvent, ObjectRef, PodStatusUpdate, StatusBatch, StatusReceipt};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

use crate::pods::status::OWN_CONDITIONS;

use linger::{Linger, is_routine, only_starts};

/// Statuses in one batch.
const MAX_BATCH_PODS: usize = 200;
/// Bytes of statuses in one batch, roughly. A heartbeat may have to wait behind them, and must be
/// acknowledged within 2 s: on 10 Mbit/s, about 70 nodes can send so much at once.
const MAX_BATCH_BYTES: usize = 32 << 10;
/// Events in one batch.
const MAX_BATCH_EVENTS: usize = 100;
/// Volumes in one batch.
const MAX_BATCH_VOLUMES: usize = 100;
/// Events kept while there is no leader; the oldest go first.
const MAX_EVENTS: usize = 500;

/// See the module.
#[derive(Debug, Default)]
pub struct Outbox {
    inner: Mutex<Inner>,
    changed: Notify,
}

#[derive(Debug, Default)]
struct Inner {
    /// Statuses to be sent, and how often each has been replaced.
    pods: BTreeMap<String, (u64, PodStatusUpdate)>,
    /// The last status confirmed, to keep repetitions out.
    confirmed: HashMap<String, PodStatusUpdate>,
    /// Pods that the leader no longer knows.
    gone: BTreeSet<String>,
    /// Statuses refused for a reason that may pass; sent on `retry`.
    deferred: BTreeSet<String>,
    linger: Linger,
    /// Pods forgotten while a last status was still to be sent.
    forgotten: BTreeSet<String>,
    /// Pods that are being deleted.
    deleted: BTreeSet<String>,
    /// What was last sent again, against which shown status. The same is not
    /// tried twice before a `retry`, unless it had an effect in between.
    repeated: HashMap<String, u64>,
    /// Shown statuses that `compare` could not act on. The leader sends each version only
    /// once, so `retry` compares them again.
    unchecked: BTreeMap<String, PodStatus>,
    events: VecDeque<AgentEvent>,
    /// Volumes whose data is gone, by uid.
    emptied: BTreeMap<String, ObjectRef>,
    in_flight: Option<InFlight>,
    sequence: u64,
    replaced: u64,
    dropped_events: u64,
}

#[derive(Debug)]
struct InFlight {
    sequence: u64,
    pods: Vec<(String, u64)>,
    events: usize,
    emptied: Vec<String>,
}

impl Outbox {
    /// The newest status of a Pod.
    pub fn report(&self, update: PodStatusUpdate) {
        let mut inner = self.inner.lock();
        let uid = update.uid.clone();
        if inner.gone.contains(&uid) {
            return;
        }
        let same = match inner.pods.get(&uid) {
            Some((_, waiting)) => *waiting == update,
            None => inner.confirmed.get(&uid) == Some(&update),
        };
        if same {
            return;
        }
        inner.replaced += 1;
        let version = inner.replaced;
        // A Pod that was known to run and does not is news.
        let may_wait = only_starts(&update) && inner.confirmed.get(&uid).is_none_or(only_starts);
        let is_first = !inner.pods.contains_key(&uid);
        inner.linger.status(&uid, may_wait, is_first, Instant::now());
        inner.deferred.remove(&uid);
        inner.forgotten.remove(&uid);
        inner.pods.insert(uid, (version, update));
        drop(inner);
        self.changed.notify_one();
    }

    /// Something worth an Event.
    pub fn event(&self, event: AgentEvent) {
        let mut inner = self.inner.lock();
        if inner.events.len() >= MAX_EVENTS {
            // Events in flight are at the front and may be confirmed any moment.
            let at = inner.in_flight.as_ref().map_or(0, |flight| flight.events);
            inner.events.remove(at);
            inner.dropped_events += 1;
        }
        let may_wait = is_routine(&event) && inner.events.len() + 1 < MAX_BATCH_EVENTS;
        inner.linger.event(may_wait, Instant::now());
        inner.events.push_back(event);
        drop(inner);
        self.changed.notify_one();
    }

    /// An Event about a Pod, given by namespace, name and uid. `path` names its container, if any.
    pub(crate) fn pod_event(&self, pod: [&str; 3], kind: &str, reason: &str, message: &str, path: &str) {
        let [namespace, name, uid] = pod.map(str::to_owned);
        let [r#type, reason, message, field_path] = [kind, reason, message, path].map(str::to_owned);
        self.event(AgentEvent { namespace, name, uid, kind: "Pod".to_owned(), r#type, reason, message, field_path });
    }

    /// The data of a volume is gone, as the leader wished.
    pub fn emptied(&self, volume: ObjectRef) {
        self.inner.lock().emptied.insert(volume.uid.clone(), volume);
        self.changed.notify_one();
    }

    /// A Pod is assigned (again): reports about it are wanted. Only a restored
    /// cluster goes on with one that was being deleted, or was gone. What there was
    /// to say of its end would end it there, too: its worker reports anew.
    pub fn expect(&self, uid: &str, is_deleted: bool) {
        let mut inner = self.inner.lock();
        inner.gone.remove(uid);
        let mut is_back = inner.forgotten.remove(uid);
        if is_deleted {
            inner.deleted.insert(uid.to_owned());
        } else {
            is_back |= inner.deleted.remove(uid);
        }
        if is_back {
            inner.pods.remove(uid);
            inner.deferred.remove(uid);
            inner.linger.release(uid);
            inner.confirmed.remove(uid);
            inner.repeated.remove(uid);
        }
    }

    /// Forgets a Pod that has left no trace; a status still to be sent is sent.
    pub fn forget(&self, uid: &str) {
        let mut inner = self.inner.lock();
        inner.confirmed.remove(uid);
        inner.gone.remove(uid);
        inner.deleted.remove(uid);
        inner.repeated.remove(uid);
        if inner.pods.contains_key(uid) {
            inner.forgotten.insert(uid.to_owned());
        }
        if inner.linger.release(uid) {
            self.changed.notify_one();
        }
    }

    /// Sends again what the leader has confirmed and does not show. `shown` is the
    /// status in the object that the leader assigned. What others decide stays as
    /// shown.
    pub fn compare(&self, uid: &str, shown: &PodStatus) {
        let mut inner = self.inner.lock();
        if shown.phase.as_deref().is_some_and(|phase| phase != "Pending") && !inner.confirmed.contains_key(uid) {
            if inner.linger.release(uid) {
                self.changed.notify_one();
            } else if !inner.pods.contains_key(uid) {
                inner.linger.adopt(uid);
            }
        }
        if let Some((_, waiting)) = inner.pods.get(uid) {
            // What was sent again may show its effect before its receipt comes.
            let is_shown = |sent| own_part(sent, shown) == own_part(shown.clone(), shown);
            if inner.repeated.contains_key(uid)
                && !waiting.terminated
                && PodStatus::decode(&waiting.status).is_ok_and(is_shown)
            {
                inner.repeated.remove(uid);
            }
            // It may be older than the status under way, or have overwritten it already.
            inner.unchecked.insert(uid.to_owned(), shown.clone());
            return;
        }
        inner.unchecked.remove(uid);
        let Some(update) = inner.confirmed.get(uid) else { return };
        let Ok(reported) = PodStatus::decode(&update.status) else { return };
        let (own, own_shown) = (own_part(reported, shown), own_part(shown.clone(), shown));
        // No status shows that the object may be removed; that it is there shows the opposite.
        let is_overdue = update.terminated && inner.deleted.contains(uid);
        if own == own_shown && !is_overdue {
            inner.repeated.remove(uid);
            return;
        }
        let mut hasher = DefaultHasher::new();
        (own.encode(), own_shown.encode()).hash(&mut hasher);
        let attempt = hasher.finish();
        if inner.repeated.insert(uid.to_owned(), attempt) == Some(attempt) {
            // A repair and the next overwrite can arrive as one version.
            inner.unchecked.insert(uid.to_owned(), shown.clone());
            return;
        }
        let Some(update) = inner.confirmed.remove(uid) else { return };
        inner.replaced += 1;
        let version = inner.replaced;
        inner.pods.insert(uid.to_owned(), (version, update));
        drop(inner);
        self.changed.notify_one();
    }

    /// Waits until there may be something to send.
    pub async fn changed(&self) {
        let deadline = self.inner.lock().linger.deadline();
        let Some(deadline) = deadline else { return self.changed.notified().await };
        if timeout_at(deadline, self.changed.notified()).await.is_err() {
            // Also here, or a caller that may not send yet would never wait again.
            self.inner.lock().linger.expire(deadline);
        }
    }

    /// The next batch; none while another one is under way, or while all that waits may linger.
    pub fn next_batch(&self) -> Option<StatusBatch> {
        let mut inner = self.inner.lock();
        if inner.in_flight.is_some() {
            return None;
        }
        inner.linger.expire(Instant::now());
        let mut bytes = 0;
        let mut sent = Vec::new();
        let mut pods = Vec::new();
        let due = inner.pods.iter().filter(|(uid, _)| !inner.deferred.contains(*uid) && !inner.linger.holds(uid));
        for (uid, (version, update)) in due {
            if pods.len() >= MAX_BATCH_PODS || (bytes > 0 && bytes + update.status.len() > MAX_BATCH_BYTES) {
                break;
            }
            bytes += update.status.len();
            sent.push((uid.clone(), *version));
            pods.push(update.clone());
        }
        let gone = inner.emptied.iter().filter(|(uid, _)| !inner.deferred.contains(*uid)).take(MAX_BATCH_VOLUMES);
        let (emptied, emptied_volumes): (Vec<_>, Vec<_>) = gone.map(|(uid, v)| (uid.clone(), v.clone())).unzip();
        if pods.is_empty() && emptied.is_empty() && inner.events.len() == inner.linger.held_events() {
            return None;
        }
        inner.linger.release_events();
        let events: Vec<_> = inner.events.iter().take(MAX_BATCH_EVENTS).cloned().collect();
        inner.sequence += 1;
        let sequence = inner.sequence;
        inner.in_flight = Some(InFlight { sequence, pods: sent, events: events.len(), emptied });
        if inner.dropped_events > 0 {
            tracing::warn!(dropped = inner.dropped_events, "dropped events while no leader accepted them");
            inner.dropped_events = 0;
        }
        Some(StatusBatch { sequence, pods, events, emptied_volumes })
    }

    /// The leader's answer to a batch. Gives the uids it no longer knows.
    pub fn receipt(&self, receipt: &StatusReceipt) -> Vec<String> {
        let mut inner = self.inner.lock();
        let Some(flight) = inner.in_flight.take_if(|flight| flight.sequence == receipt.sequence) else {
            return Vec::new();
        };
        inner.events.drain(..flight.events);
        for uid in flight.emptied {
            if receipt.refused.iter().any(|refusal| refusal.uid == uid && !refusal.gone) {
                inner.deferred.insert(uid);
            } else {
                inner.emptied.remove(&uid);
            }
        }
        let mut gone = Vec::new();
        for (uid, version) in flight.pods {
            match receipt.refused.iter().find(|refusal| refusal.uid == uid) {
                Some(refusal) if refusal.gone => {
                    inner.pods.remove(&uid);
                    inner.confirmed.remove(&uid);
                    inner.repeated.remove(&uid);
                    if !inner.forgotten.remove(&uid) {
                        inner.gone.insert(uid.clone());
                    }
                    gone.push(uid);
                }
                Some(refusal) => {
                    tracing::warn!(pod.uid = uid, reason = refusal.message, "status update rejected; retrying");
                    inner.deferred.insert(uid);
                }
                None => {
                    if inner.pods.get(&uid).is_some_and(|(newest, _)| *newest == version)
                        && let Some((_, update)) = inner.pods.remove(&uid)
                        && !inner.forgotten.remove(&uid)
                    {
                        inner.confirmed.insert(uid, update);
                    }
                }
            }
        }
        let more = !inner.pods.is_empty() || !inner.events.is_empty() || !inner.emptied.is_empty();
        drop(inner);
        if more {
            self.changed.notify_one();
        }
        gone
    }

    /// The session ended: what was not confirmed is sent again.
    pub fn reset(&self) {
        let mut inner = self.inner.lock();
        inner.in_flight = None;
        inner.deferred.clear();
        inner.linger.release_all();
        inner.repeated.clear();
        inner.unchecked.clear();
        drop(inner);
        self.changed.notify_one();
    }

    /// Time to try refused and overwritten statuses again.
    pub fn retry(&self) {
        let unchecked = std::mem::take(&mut self.inner.lock().unchecked);
        for (uid, shown) in unchecked {
            self.inner.lock().repeated.remove(&uid);
            self.compare(&uid, &shown);
        }
        let mut inner = self.inner.lock();
        if std::mem::take(&mut inner.deferred).is_empty() {
            return;
        }
        drop(inner);
        self.changed.notify_one();
    }

    /// Whether a leader has confirmed all statuses and events.
    pub(crate) fn is_empty(&self) -> bool {
        let inner = self.inner.lock();
        inner.pods.is_empty() && inner.events.is_empty()
    }

    /// Whether a batch waits for its receipt.
    pub fn in_flight(&self) -> bool {
        self.inner.lock().in_flight.is_some()
    }
}

fn is_own(condition: &PodCondition) -> bool {
    OWN_CONDITIONS.contains(&condition.type_.as_str())
}

/// What the node decides in a status, given what the leader shows.
fn own_part(status: PodStatus, shown: &PodStatus) -> PodStatus {
    // The masters set these, or keep them as they were first.
    let mut own = PodStatus {
        qos_class: None,
        nominated_node_name: None,
        resource_claim_statuses: None,
        extended_resource_claim_status: None,
        node_allocatable_resource_claim_statuses: None,
        start_time: None,
        ..status
    };
    if matches!(shown.phase.as_deref(), Some("Succeeded" | "Failed")) {
        // They are final.
        (own.phase, own.reason, own.message) = (None, None, None);
    }
    let conditions = own.conditions.get_or_insert_default();
    conditions.retain(is_own);
    conditions.sort_by(|a, b| a.type_.cmp(&b.type_));
    for condition in conditions {
        // The leader keeps the times it has.
        (condition.last_transition_time, condition.last_probe_time) = (None, None);
    }
    let lists = [&mut own.init_container_statuses, &mut own.container_statuses, &mut own.ephemeral_container_statuses];
    for container in lists.into_iter().flatten().flatten() {
        // It is stored with one, if only an empty one.
        container.last_state.get_or_insert_default();
    }
    own
}

#[cfg(test)]
mod tests {
    use super::*;
    use barque_proto::v1::StatusRefusal;
    use bytes::Bytes;
    use serde_json::{Value, json};

    fn status(json: Value) -> PodStatus {
        PodStatus::decode(json.to_string().as_bytes()).expect("a status")
    }

    fn update(uid: &str, status: &'static str) -> PodStatusUpdate {
        PodStatusUpdate { uid: uid.into(), status: Bytes::from_static(status.as_bytes()), ..Default::default() }
    }

    fn statuses(batch: &StatusBatch) -> Vec<(String, String)> {
        batch.pods.iter().map(|p| (p.uid.clone(), String::from_utf8_lossy(&p.status).into_owned())).collect()
    }

    fn receipt(sequence: u64, refused: Vec<StatusRefusal>) -> StatusReceipt {
        StatusReceipt { sequence, term: 1, refused }
    }

    #[test]
    fn one_status_a_pod_until_confirmed() {
        let outbox = Outbox::default();
        outbox.report(update("a", "1"));
        outbox.report(update("a", "2"));
        let batch = outbox.next_batch().expect("something");
        assert_eq!(statuses(&batch), [("a".into(), "2".into())]);
        outbox.report(update("a", "3"));
        assert!(outbox.next_batch().is_none(), "one batch at a time");
        outbox.reset();
        let again = outbox.next_batch().expect("something");
        assert_eq!(statuses(&again), [("a".into(), "3".into())]);
        outbox.receipt(&receipt(batch.sequence, vec![]));
        assert!(outbox.in_flight(), "a receipt of another batch does not count");
        outbox.receipt(&receipt(again.sequence, vec![]));
        assert!(outbox.next_batch().is_none());
        outbox.report(update("a", "3"));
        assert!(outbox.next_batch().is_none(), "nothing new");
    }

    #[test]
    fn a_status_replaced_while_under_way_is_sent_again() {
        let outbox = Outbox::default();
        outbox.report(update("a", "1"));
        let batch = outbox.next_batch().expect("something");
        outbox.report(update("a", "2"));
        outbox.receipt(&receipt(batch.sequence, vec![]));
        assert_eq!(statuses(&outbox.next_batch().expect("something")), [("a".into(), "2".into())]);
    }

    #[test]
    fn refusals() {
        let outbox = Outbox::default();
        outbox.report(update("a", "1"));
        outbox.report(update("b", "1"));
        let batch = outbox.next_batch().expect("something");
        let refused = vec![
            StatusRefusal { uid: "a".into(), gone: true, message: String::new() },
            StatusRefusal { uid: "b".into(), gone: false, message: "busy".into() },
        ];
        assert_eq!(outbox.receipt(&receipt(batch.sequence, refused)), ["a"]);
        outbox.report(update("a", "2"));
        assert!(outbox.next_batch().is_none(), "a is gone, b waits");
        outbox.retry();
        assert_eq!(statuses(&outbox.next_batch().expect("something")), [("b".into(), "1".into())]);
        outbox.reset();
        outbox.expect("a", false);
        outbox.report(update("a", "3"));
        assert_eq!(outbox.next_batch().expect("something").pods.len(), 2);
    }

    #[test]
    fn emptied_volumes_are_told_until_it_is_confirmed() {
        let outbox = Outbox::default();
        outbox.emptied(ObjectRef { uid: "v".into(), ..ObjectRef::default() });
        for gone in [false, true] {
            let batch = outbox.next_batch().expect("something");
            assert_eq!(batch.emptied_volumes.len(), 1);
            let refused = vec![StatusRefusal { uid: "v".into(), gone, message: String::new() }];
            outbox.receipt(&receipt(batch.sequence, refused));
            assert!(outbox.next_batch().is_none());
            outbox.retry();
        }
        assert!(outbox.next_batch().is_none());
    }

    #[test]
    fn events_are_bounded_and_survive_a_lost_session() {
        let outbox = Outbox::default();
        for n in 0..MAX_EVENTS + 3 {
            outbox.event(AgentEvent { message: n.to_string(), ..Default::default() });
        }
        let batch = outbox.next_batch().expect("something");
        assert_eq!((batch.events.len(), batch.events[0].message.as_str()), (MAX_BATCH_EVENTS, "3"));
        outbox.reset();
        let batch = outbox.next_batch().expect("something");
        assert_eq!(batch.events[0].message, "3");
        outbox.receipt(&receipt(batch.sequence, vec![]));
        assert_eq!(outbox.next_batch().expect("something").events[0].message, (3 + MAX_BATCH_EVENTS).to_string());
    }

    #[test]
    fn what_a_new_leader_does_not_show_is_sent_again() {
        let outbox = Outbox::default();
        outbox.report(update("a", r#"{"phase":"Running"}"#));
        let batch = outbox.next_batch().expect("something");
        outbox.receipt(&receipt(batch.sequence, vec![]));
        outbox.compare("a", &status(json!({"phase": "Running"})));
        assert!(outbox.next_batch().is_none());
        outbox.compare("a", &status(json!({"phase": "Pending"})));
        assert_eq!(outbox.next_batch().expect("something").pods.len(), 1);
    }

    fn confirmed(outbox: &Outbox, status: &'static str) {
        outbox.report(update("a", status));
        let batch = outbox.next_batch().expect("something");
        outbox.receipt(&receipt(batch.sequence, vec![]));
    }

    #[test]
    fn what_others_decide_is_no_difference() {
        let outbox = Outbox::default();
        confirmed(
            &outbox,
            r#"{"phase":"Running","startTime":"2026-01-01T00:00:00Z","conditions":[
                {"type":"Ready","status":"True","lastTransitionTime":"2026-01-01T00:00:00Z"},
                {"type":"Initialized","status":"True"},
                {"type":"PodScheduled","status":"True"}]}"#,
        );
        let later = "2026-01-01T00:00:01Z";
        let shown = json!({"phase": "Running", "startTime": later, "qosClass": "Burstable", "conditions": [
            {"type": "PodScheduled", "status": "True", "lastTransitionTime": later},
            {"type": "example.com/gate", "status": "True"},
            {"type": "Initialized", "status": "True"},
            {"type": "Ready", "status": "True", "lastTransitionTime": later}]});
        outbox.compare("a", &status(shown));
        assert!(outbox.next_batch().is_none());
    }

    /// Keeps out a Pod that stays not ready when it is marked so a second time.
    #[test]
    fn a_repair_counts_when_it_shows_before_its_receipt() {
        let outbox = Outbox::default();
        confirmed(&outbox, r#"{"conditions":[{"type":"Ready","status":"True"}]}"#);
        let shown = |ready: &str| status(json!({"conditions": [{"type": "Ready", "status": ready}]}));
        for _ in 0..2 {
            outbox.compare("a", &shown("False"));
            let batch = outbox.next_batch().expect("repaired");
            outbox.compare("a", &shown("True"));
            outbox.receipt(&receipt(batch.sequence, vec![]));
        }
    }

    /// Keeps out a running Pod that stays `NodeNotReady` after its node is back.
    #[test]
    fn an_overwrite_that_races_with_a_receipt_is_repaired_once() {
        let check = |is_repair: bool, before_receipt: &[&str], after_receipt: &[&str]| {
            let outbox = Outbox::default();
            let show = |values: &[&str]| {
                for ready in values {
                    outbox.compare("a", &status(json!({"conditions": [{"type": "Ready", "status": ready}]})));
                }
            };
            let ready = r#"{"conditions":[{"type":"Ready","status":"True"}]}"#;
            if is_repair {
                confirmed(&outbox, ready);
                show(&["False"]);
            } else {
                outbox.report(update("a", ready));
            }
            let batch = outbox.next_batch().unwrap();
            show(before_receipt);
            outbox.retry();
            outbox.receipt(&receipt(batch.sequence, vec![]));
            show(after_receipt);
            let mut repairs = 0;
            for _ in 0..3 {
                outbox.retry();
                if let Some(batch) = outbox.next_batch() {
                    outbox.receipt(&receipt(batch.sequence, vec![]));
                    repairs += 1;
                }
            }
            assert!(outbox.inner.lock().unchecked.is_empty());
            repairs
        };
        for is_repair in [false, true] {
            assert_eq!(check(is_repair, &["False"], &[]), 1);
            assert_eq!(check(is_repair, &["True", "False"], &[]), 1);
            assert_eq!(check(is_repair, &[], &["False"]), 1);
            assert_eq!(check(is_repair, &["False", "True"], &[]), 0);
            assert_eq!(check(is_repair, &["False"], &["True"]), 0);
        }
    }

    /// Keeps out that every new leader is told the status of every Pod.
    #[test]
    fn an_empty_last_state_is_none() {
        let outbox = Outbox::default();
        confirmed(&outbox, r#"{"containerStatuses":[{"name":"c"}],"initContainerStatuses":[{"name":"i"}]}"#);
        let shown = |last: Value| {
            status(json!({
                "containerStatuses": [{"name": "c", "lastState": last}],
                "initContainerStatuses": [{"name": "i", "lastState": {}}],
            }))
        };
        outbox.reset();
        outbox.compare("a", &shown(json!({})));
        assert!(outbox.next_batch().is_none());
        outbox.compare("a", &shown(json!({"terminated": {"exitCode": 1}})));
        assert!(outbox.next_batch().is_some());
    }

    #[test]
    fn the_end_of_a_deleted_pod_that_is_still_there_is_told_once_more() {
        let (outbox, shown) = (Outbox::default(), status(json!({"phase": "Failed"})));
        let told = || {
            let Some(batch) = outbox.next_batch() else { return false };
            outbox.receipt(&receipt(batch.sequence, vec![]));
            batch.pods[0].terminated
        };
        outbox.report(PodStatusUpdate { terminated: true, ..update("a", r#"{"phase":"Failed"}"#) });
        assert!(told());
        for (is_deleted, expected) in [(false, false), (true, true), (true, false)] {
            outbox.expect("a", is_deleted);
            outbox.compare("a", &shown);
            assert_eq!(told(), expected);
        }
    }

    #[test]
    fn an_overwritten_status_is_repaired_without_a_loop_and_keeps_what_others_wrote() {
        let outbox = Outbox::default();
        confirmed(&outbox, r#"{"conditions":[{"type":"Ready","status":"True"}]}"#);
        let shown = |ready: &str| {
            status(json!({"conditions": [
                {"type": "Ready", "status": ready}, {"type": "example.com/gate", "status": "True"}]}))
        };
        for _ in 0..2 {
            outbox.compare("a", &shown("False"));
            let batch = outbox.next_batch().expect("repaired");
            let sent = PodStatus::decode(&batch.pods[0].status).expect("a status");
            assert_eq!(sent, status(json!({"conditions": [{"type": "Ready", "status": "True"}]})));
            outbox.receipt(&receipt(batch.sequence, vec![]));
            outbox.compare("a", &shown("True"));
        }
        outbox.compare("a", &shown("False"));
        let batch = outbox.next_batch().expect("repaired");
        outbox.receipt(&receipt(batch.sequence, vec![]));
        outbox.compare("a", &shown("False"));
        assert!(outbox.next_batch().is_none(), "what had no effect is not tried again");
        outbox.reset();
        outbox.compare("a", &shown("False"));
        assert!(outbox.next_batch().is_some(), "another session, another try");
    }

    /// Keeps out Pods of a restored cluster that end because they had been deleted
    /// in the one before.
    #[test]
    fn the_end_of_a_pod_that_is_back_is_not_told() {
        let outbox = Outbox::default();
        let shown = status(json!({"phase": "Running"}));
        for uid in ["deleting", "told", "gone"] {
            outbox.expect(uid, false);
            outbox.expect(uid, true);
        }
        outbox.report(update("told", r#"{"phase":"Failed"}"#));
        let batch = outbox.next_batch().expect("something");
        outbox.receipt(&receipt(batch.sequence, vec![]));
        outbox.report(update("deleting", r#"{"phase":"Failed"}"#));
        outbox.report(update("gone", r#"{"phase":"Failed"}"#));
        outbox.forget("gone");
        for uid in ["deleting", "told", "gone"] {
            outbox.expect(uid, false);
            outbox.compare(uid, &shown);
        }
        assert!(outbox.next_batch().is_none());
        outbox.report(update("told", r#"{"phase":"Failed"}"#));
        assert!(outbox.next_batch().is_some(), "what its worker says now is told");
    }

    #[test]
    fn a_forgotten_pod_leaves_nothing_behind() {
        let outbox = Outbox::default();
        outbox.report(update("a", "1"));
        outbox.report(update("b", "1"));
        let batch = outbox.next_batch().expect("something");
        outbox.forget("a");
        outbox.forget("b");
        let refused = vec![StatusRefusal { uid: "b".into(), gone: true, message: String::new() }];
        outbox.receipt(&receipt(batch.sequence, refused));
        let inner = outbox.inner.lock();
        assert!(inner.confirmed.is_empty() && inner.gone.is_empty() && inner.forgotten.is_empty());
        assert!(inner.pods.is_empty());
    }
}
