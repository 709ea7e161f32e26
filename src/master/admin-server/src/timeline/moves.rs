//! The timeline's entries about moved Pods, from the marks in [`barque_api::pod_move`]. No I/O.

use barque_admin::findings::Severity::{self, Info, Warning};
use barque_admin::timeline::Kind;
use barque_api::node_health::UNRELIABLE;
use barque_api::pod_move::{CAUSE, FAILED_MOVE, MOVE_TO, REPLACES, SPREAD, STUCK, UNDONE};
use barque_store::Record;

use super::fact::{Fact, mentions};

fn is_extra(pod: &Record) -> bool {
    mentions(pod, REPLACES) && pod.field(&["metadata", "labels", REPLACES]).is_some()
}

fn annotation(record: &Record, name: &str) -> String {
    if mentions(record, name) { record.text(&["metadata", "annotations", name]) } else { String::new() }
}

fn entry(pod: &Record, severity: Severity, what: &str) -> Fact {
    let (name, node) = (&pod.key().object, annotation(pod, MOVE_TO));
    Fact::Single(Kind::Application, severity, format!("the move of a replica to {node}, as Pod {name}, {what}"))
}

/// For a Pod that was created.
pub fn begun(pod: &Record) -> Option<Fact> {
    is_extra(pod).then(|| match annotation(pod, CAUSE).as_str() {
        SPREAD => entry(pod, Info, "began: the replicas are not spread"),
        STUCK => entry(pod, Info, "began: the old Pod cannot start"),
        _ => entry(pod, Info, "began by command"),
    })
}

/// For a Pod that has changed.
pub fn ended(old: &Record, new: &Record) -> Option<Fact> {
    (is_extra(old) && !is_extra(new)).then(|| entry(old, Info, "ended"))
}

/// For a Pod that is gone. It has no reason if somebody else has deleted it, or the annotation was refused.
pub fn undone(pod: &Record) -> Option<Fact> {
    is_extra(pod).then(|| match annotation(pod, UNDONE).as_str() {
        "" => entry(pod, Warning, "was undone"),
        why => entry(pod, Warning, &format!("was undone: {why}")),
    })
}

/// For a ReplicaSet or ReplicationController that has changed.
pub fn failed(old: &Record, new: &Record) -> Option<Fact> {
    let why = annotation(new, FAILED_MOVE);
    (!why.is_empty() && annotation(old, FAILED_MOVE).is_empty()).then(|| {
        let text = format!("the working Pods of {} are no longer moved: {why}", new.key().object);
        Fact::Single(Kind::Application, Warning, text)
    })
}

/// For a Node that has changed. Its finding is only info, and ends before the monitor would record it.
pub fn ranked_last(old: &Record, new: &Record) -> Option<Fact> {
    let is_tainted = |node: &Record| {
        let taints = node.field(&["spec", "taints"]).unwrap_or_default();
        taints.as_array().is_some_and(|all| all.iter().any(|it| it["key"] == UNRELIABLE))
    };
    (mentions(new, UNRELIABLE) && is_tainted(new) && !is_tainted(old)).then(|| {
        let text = format!(
            "node {} is ranked last: it failed repeatedly, or Pods started only elsewhere",
            new.key().object.name
        );
        Fact::Single(Kind::Failover, Info, text)
    })
}
