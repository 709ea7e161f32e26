//! One look at a node: what to detach, what to report, what to attach.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use barque_api::validation::Fields as _;
use barque_runtime::fencing::{Lease, timed_pods};
use barque_runtime::{Batch, EventNote, EventType, Reconcile, ReconcileContext, Record, Write, WriteKind};
use serde_json::{Value, json};

use crate::indexes::Indexes;
use crate::patch;
use crate::podgc::OUT_OF_SERVICE;

use super::needs::{Need, Needs, attachment_of, is_attachment_name};
use super::{ATTACHMENTS, Memory, NODES, PODS};

/// A node that is not ready gets so long to unmount a volume.
const UNMOUNT_GRACE: Duration = Duration::from_mins(6);
/// Pause before another look at what waits for other objects.
const RETRY: Duration = Duration::from_secs(1);

/// What there is to look at.
pub struct Pass<'a> {
    pub context: &'a ReconcileContext,
    pub indexes: &'a Indexes,
    /// `None` if it does not exist any more.
    pub node: Option<&'a Arc<Record>>,
    /// The attachments to the node.
    pub attachments: &'a [Arc<Record>],
    pub needs: &'a Needs,
    /// What the last pass remembered.
    pub before: Memory,
}

impl Pass<'_> {
    /// What to do, and what to remember.
    pub fn run(self) -> (Reconcile, Memory) {
        let mut after = Memory::default();
        let (unneeded, wait) = self.unneeded(&mut after);
        let (missing, failures) = self.missing();
        let (report, mut events) = self.report(&unneeded);
        let mut writes: Vec<Write> = report.into_iter().collect();
        writes.extend(unneeded.iter().map(|attachment| patch::delete(ATTACHMENTS, attachment)));
        writes.extend(self.complete_built_in());
        // A pass that writes is followed by another one, which tells.
        let is_quiet = writes.is_empty() && missing.is_empty();
        let is_blocked = self.needs.incomplete || !failures.is_empty();
        for (need, text) in failures {
            let is_known = self.before.told.get(&need.attachment) == Some(&text);
            if is_known || is_quiet {
                if !is_known {
                    events.extend(tell(need, EventType::Warning, "FailedAttachVolume", &text));
                }
                after.told.insert(need.attachment.clone(), text);
            }
        }
        let requeue_after = wait.into_iter().chain(is_blocked.then_some(RETRY)).min();
        let batches = if missing.is_empty() { Vec::new() } else { vec![Batch::of(missing)] };
        (Reconcile { batches, writes, events, requeue_after, rest: None }, after)
    }

    /// The attachments that are to go now, because no Pod needs them and the
    /// node has let go of them or has had its time; and when that will be so
    /// for the next one.
    fn unneeded(&self, after: &mut Memory) -> (Vec<Arc<Record>>, Option<Duration>) {
        let now = self.context.running_for;
        let (mut unneeded, mut wait) = (Vec::new(), None);
        for attachment in self.attachments {
            let name = attachment.object().name();
            let is_ours = is_attachment_name(name) && !attachment.object().is_terminating();
            if !is_ours || self.needs.volumes.iter().any(|need| need.attachment == name) {
                continue;
            }
            if self.may_be_mounted(name) {
                let since = self.before.unneeded.get(name).copied().unwrap_or(now);
                after.unneeded.insert(name.to_owned(), since);
                // A node that works says when it has let go.
                if self.node.is_some_and(|node| node.object().has_condition("Ready", "True")) {
                    continue;
                }
                let mut left = UNMOUNT_GRACE.saturating_sub(now.saturating_sub(since));
                let node = attachment.object().text(&["spec", "nodeName"]);
                // Its next node has Ceph refuse this one, so only the Pods of a deleted node are waited for.
                if self.node.is_none() && attachment.object().text(&["spec", "attacher"]) == barque_api::rbd::ATTACHER {
                    let has_pods = !self.indexes.pods_on(self.context, node).is_empty();
                    left = if has_pods { left.min(RETRY) } else { Duration::ZERO };
                }
                if timed_pods(&self.context.snapshot, node).is_none_or(|pods| !pods.is_empty()) {
                    left = left.max(RETRY);
                }
                if !left.is_zero() && !self.is_fenced(attachment) {
                    wait = Some(wait.map_or(left, |other: Duration| other.min(left)));
                    continue;
                }
            }
            unneeded.push(Arc::clone(attachment));
        }
        (unneeded, wait)
    }

    /// Whether only Pods that have since been fenced used an attachment.
    fn is_fenced(&self, attachment: &Record) -> bool {
        let lease = Lease::find(&self.context.snapshot, attachment.object().text(&["spec", "nodeName"]));
        lease.is_some_and(|lease| lease.fenced_attachments.contains(attachment.uid()))
    }

    fn may_be_mounted(&self, attachment: &str) -> bool {
        let Some(node) = self.node.map(|node| node.object()) else { return true };
        let is_dead = node.at("spec").list("taints").iter().any(|taint| taint.text("key") == OUT_OF_SERVICE);
        let mut in_use = node.at("status").texts("volumesInUse");
        !is_dead && in_use.any(|volume| attachment_of(volume, node.name()).as_deref() == Some(attachment))
    }

    /// Tells the node what is attached, without what is about to go; and the
    /// Pods what has been attached for them.
    fn report(&self, unneeded: &[Arc<Record>]) -> (Option<Write>, Vec<EventNote>) {
        let Some(node) = self.node else { return (None, Vec::new()) };
        let leaves = |attachment: &Record| unneeded.iter().any(|other| other.uid() == attachment.uid());
        let attached: BTreeSet<&str> = self
            .attachments
            .iter()
            .filter(|attachment| is_attached(attachment) && !leaves(attachment))
            .map(|attachment| attachment.object().name())
            .collect();
        let known = node.object().at("status").list("volumesAttached");
        // What no CSI driver serves is not this controller's business.
        let stays = |volume: &&Value| {
            attachment_of(volume.text("name"), node.object().name()).is_none_or(|name| attached.contains(&*name))
        };
        let mut volumes: Vec<Value> = known.iter().filter(stays).cloned().collect();
        let mut events = Vec::new();
        for need in &self.needs.volumes {
            if attached.contains(&*need.attachment)
                && !known.iter().any(|volume| volume.text("name") == need.reported_as)
            {
                volumes.push(json!({"name": need.reported_as, "devicePath": ""}));
                let text = format!("AttachVolume.Attach succeeded for volume \"{}\"", need.volume);
                events.extend(tell(need, EventType::Normal, "SuccessfulAttachVolume", &text));
            }
        }
        if volumes == known {
            return (None, events);
        }
        let metadata = json!({"uid": node.uid(), "resourceVersion": node.revision().to_string()});
        let patch = json!({"metadata": metadata, "status": {"volumesAttached": volumes}});
        (Some(patch::write_to(NODES, node, WriteKind::PatchStatus(patch))), events)
    }

    /// An `iscsi` or `rbd` volume has no external attacher, and is attached as soon as it has its attachment.
    fn complete_built_in(&self) -> Vec<Write> {
        let is_due = |attachment: &Record| {
            let object = attachment.object();
            matches!(object.text(&["spec", "attacher"]), barque_api::iscsi::ATTACHER | barque_api::rbd::ATTACHER)
                && !object.at("status").flag("attached")
                && self.needs.volumes.iter().any(|need| need.attachment == object.name())
        };
        let due = self.attachments.iter().filter(|attachment| is_due(attachment));
        due.filter_map(|attachment| patch::status(ATTACHMENTS, attachment, &json!({"attached": true}))).collect()
    }

    /// The attachments to make, and why others do not come about.
    fn missing(&self) -> (Vec<Write>, Vec<(&Need, String)>) {
        let (mut missing, mut failures) = (Vec::new(), Vec::new());
        for need in &self.needs.volumes {
            let known = self.attachments.iter().find(|attachment| attachment.object().name() == need.attachment);
            if let Some(attachment) = known {
                let error = attachment.object().at("status").given("attachError");
                if let Some(error) = error.filter(|_| !is_attached(attachment)) {
                    let (volume, why) = (&need.volume, error.text("message"));
                    failures.push((need, format!("AttachVolume.Attach failed for volume \"{volume}\" : {why}")));
                }
                continue;
            }
            let elsewhere = self.indexes.attachments_of(self.context, &need.volume);
            if need.is_exclusive && !elsewhere.is_empty() {
                failures.push((need, self.already_attached(need, &elsewhere)));
            } else {
                missing.push(patch::create(ATTACHMENTS, need.to_attachment()));
            }
        }
        (missing, failures)
    }

    fn already_attached(&self, need: &Need, elsewhere: &[Arc<Record>]) -> String {
        let nodes = elsewhere.iter().map(|attachment| attachment.object().text(&["spec", "nodeName"]));
        let pods = nodes.flat_map(|node| self.indexes.pods_on(self.context, node));
        // A volume has one claim, so all who use it are in its namespace.
        let users: Vec<String> = pods
            .filter(|pod| need.is_used_by(&self.context.snapshot, pod))
            .map(|pod| pod.record.key().object.name.to_string())
            .collect();
        let why = if users.is_empty() {
            "Volume is already exclusively attached to one node and can't be attached to another".to_owned()
        } else {
            format!("Volume is already used by pod(s) {}", users.join(", "))
        };
        format!("Multi-Attach error for volume \"{}\" {why}", need.volume)
    }
}

fn is_attached(attachment: &Record) -> bool {
    attachment.object().at("status").flag("attached") && !attachment.object().is_terminating()
}

/// The same event for all Pods that need a volume.
fn tell(need: &Need, kind: EventType, reason: &'static str, text: &str) -> Vec<EventNote> {
    need.pods.iter().map(|pod| patch::note(PODS, pod, kind, reason, text)).collect()
}
