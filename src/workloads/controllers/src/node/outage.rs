//! Tells silent nodes that are lost from those that an outage of the control plane
//! may have silenced. The Pods of the latter stay ready.
//!
//! Doubt favours the Pods: nodes route around a dead machine by themselves, but
//! nothing makes up for endpoints that were removed in error.
//!
//! A leader change can look like an outage: a new leader has heartbeats only from gossip,
//! and agents take seconds to find it. Unless more than that speaks for an outage, a
//! machine that the probes show down is not waited for. After a real one it is: the
//! probes of live machines may have failed too, and their links return one by one.
//!
//! Nothing is stored. A new leader recognizes a spared node by its ready Pods.

use std::collections::HashSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use barque_api::k8s_openapi::api::core::v1::Node;
use barque_faults::Bug;
use barque_runtime::{ReconcileContext, Record, Snapshot};

use super::{Ears, NODES, NodeLifecycleOptions, ready};
use crate::api_endpoints::master_addresses;
use crate::indexes::{Indexes, decode};
use crate::pods;

/// Grace periods that spared nodes get to reconnect, counted anew whenever one does.
const RECOVERY_GRACES: u32 = 3;

/// A node is late after this silence. It exceeds any heartbeat period, and nodes
/// that fell silent together are mostly late before the first one's grace ends.
pub fn late_after(options: &NodeLifecycleOptions) -> Duration {
    options.monitor_grace * 2 / 3
}

/// One leader's verdict on the nodes that are late.
#[derive(Default)]
pub struct OutageGuard {
    /// Nodes whose silence may be the control plane's fault.
    spared: HashSet<Arc<str>>,
    /// Nodes that are to blame for their silence. They count towards no majority, so
    /// that Nodes which were never deleted cannot fake an outage.
    lost: HashSet<Arc<str>>,
    /// When spared nodes have had time to reconnect, in the controller's own time.
    recovery_ends: Duration,
    last_pass: Option<Duration>,
    was_isolated: bool,
    /// Since nodes have been spared, there was an outage that no leader change explains.
    is_confirmed: bool,
}

/// A node that is late, and not known to be lost.
struct Late<'a> {
    record: &'a Arc<Record>,
    /// `Duration::MAX` if no master remembers a heartbeat.
    silence: Duration,
}

impl Late<'_> {
    fn name(&self) -> &Arc<str> {
        &self.record.key().object.name
    }
}

impl OutageGuard {
    /// Whether a node's Pods are to be marked unready.
    pub fn is_lost(&self, node: &str) -> bool {
        self.lost.contains(node)
    }

    /// Whether a node still has time to reconnect before it is tainted for eviction.
    pub fn is_awaited(&self, node: &str, context: &ReconcileContext) -> bool {
        self.spared.contains(node) && context.running_for < self.recovery_ends
    }

    /// Updates the verdict; to be called in every monitor period. Without `may_be_late`
    /// all nodes are known to be on time, which saves a walk over them.
    pub(super) fn observe(&mut self, ears: &Ears, context: &ReconcileContext, indexes: &Indexes, may_be_late: bool) {
        let (options, now) = (ears.options, context.running_for);
        let gap = self.last_pass.replace(now).map(|last| now.saturating_sub(last));
        if !may_be_late && self.spared.is_empty() && self.lost.is_empty() {
            return;
        }
        let (was_spared, was_lost) = (std::mem::take(&mut self.spared), std::mem::take(&mut self.lost));
        let (mut on_time, mut late) = (Vec::new(), Vec::new());
        for record in context.snapshot.list(NODES, None) {
            let name = &record.key().object.name;
            let silence = ears.liveness.last_seen(name).unwrap_or(Duration::MAX);
            if silence <= late_after(options) {
                on_time.push(record);
            } else if was_lost.contains(name) || (gap.is_none() && was_marked(record, context, indexes)) {
                self.lost.insert(Arc::clone(name));
            } else {
                late.push(Late { record, silence });
            }
        }

        let records: Vec<_> = late.iter().map(|node| node.record).collect();
        let is_isolated = is_isolated(&context.snapshot, &on_time, &records);
        let is_outage = is_isolated || late.len() > on_time.len();
        let has_stalled = gap.is_some_and(|gap| gap > options.monitor_period + options.monitor_grace / 2);
        // No leader was listening for a part of its silence.
        let was_unwatched = |node: &Late| has_stalled || (gap.is_none() && node.silence > options.monitor_grace);
        self.is_confirmed =
            (self.is_confirmed && !was_spared.is_empty()) || (is_outage && !is_explained_by_takeover(ears, &late));
        // Its Pods would not be marked any sooner, and until then the probes may get through again.
        let may_trust_probes = !self.is_confirmed && ears.leading_for >= ears.takeover_grace;
        let is_dead = |node: &Late| {
            may_trust_probes && node.silence > options.monitor_grace && ears.liveness.is_down(node.name())
        };
        let is_spared = |node: &&Late| {
            is_outage
                || (was_spared.contains(node.name()) && !is_dead(node))
                || (was_unwatched(node) && !ears.liveness.is_down(node.name()))
        };
        if !barque_faults::bug(Bug::MassEviction) {
            self.spared = late.iter().filter(is_spared).map(|node| Arc::clone(node.name())).collect();
        }
        if was_spared.is_empty() && !self.spared.is_empty() {
            tracing::warn!(nodes = self.spared.len(), "possible control plane outage; Pods of silent nodes stay ready");
        }
        // The first node to be heard again may be one that was lost earlier, or a new one.
        let has_healed = std::mem::replace(&mut self.was_isolated, is_isolated) && !is_isolated;
        if has_stalled || has_healed || self.spared != was_spared {
            self.recovery_ends = now + options.monitor_grace * RECOVERY_GRACES;
        }
        if !is_isolated && now >= self.recovery_ends && !self.spared.is_empty() {
            tracing::warn!(nodes = self.spared.len(), "nodes did not reconnect; marking their Pods unready");
            self.spared.clear();
        }
        let overdue = late.iter().filter(|node| node.silence > options.monitor_grace).map(Late::name);
        self.lost.extend(overdue.filter(|name| !self.spared.contains(*name)).cloned());
    }
}

/// Whether all late nodes but one may only be looking for a new leader. The one may be the former leader's machine.
fn is_explained_by_takeover(ears: &Ears, late: &[Late]) -> bool {
    let longest_silence = ears.options.monitor_grace + ears.takeover_grace;
    let unexplained = late.iter().filter(|node| node.silence > longest_silence || ears.liveness.is_down(node.name()));
    ears.leading_for < ears.takeover_grace && unexplained.count() <= 1
}

/// Whether an earlier leader has left nothing to spare on a node.
fn was_marked(record: &Arc<Record>, context: &ReconcileContext, indexes: &Indexes) -> bool {
    decode::<Node>(Arc::clone(record)).is_some_and(|node| ready(&node.value) != "True")
        && !indexes.pods_on(context, &record.key().object.name).iter().any(|pod| pods::is_ready(&pod.value))
}

/// Whether nothing is heard from beyond the masters' own machines. One silent worker
/// beside nodes on those is more likely dead.
pub(super) fn is_isolated(snapshot: &Snapshot, on_time: &[&Arc<Record>], late: &[&Arc<Record>]) -> bool {
    if on_time.is_empty() || late.len() < 2 {
        return on_time.is_empty();
    }
    let masters: Vec<IpAddr> = master_addresses(snapshot, |_| true).iter().map(|address| address.ip()).collect();
    let is_on_master = |record: &Arc<Record>| {
        decode::<Node>(Arc::clone(record)).is_some_and(|node| {
            let addresses = node.value.status.iter().flat_map(|status| status.addresses.iter().flatten());
            addresses.filter_map(|it| it.address.parse::<IpAddr>().ok()).any(|address| masters.contains(&address))
        })
    };
    on_time.iter().copied().all(is_on_master) && late.iter().filter(|node| !is_on_master(node)).count() > 1
}
