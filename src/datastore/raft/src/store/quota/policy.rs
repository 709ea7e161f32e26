//! Which writes go on when memory or disk is short.
//!
//! Deleting takes writes: a deletion timestamp, statuses, finalizers. So does keeping
//! a cluster alive. Each exemption has its own bound, and what a client can use up is
//! never what a deletion needs. `docs/operate/datastore-quota.md` summarizes the bounds for operators.

use barque_model::json;
use barque_store::tables::registry;
use barque_store::{Draft, Key, Op, Record, Snapshot, Txn};

/// Counted for each object on top of its weight: its key, and entries in maps and indexes.
const OBJECT_OVERHEAD_BYTES: u64 = 512;
/// Growth of an edit such as scaling down, cordoning, or a new holder of a Lease.
const SMALL_GROWTH_BYTES: u64 = 1 << 10;
/// Growth of one step of a deletion: a timestamp, finalizers, conditions.
const DELETION_GROWTH_BYTES: u64 = 4 << 10;
/// Largest status of a controller's exempt write. Statuses come from nodes, too.
const STATUS_BYTES: usize = 64 << 10;
/// Each of the cluster's own resources may take this much, whatever the quota.
const SYSTEM_RESOURCE_BYTES: u64 = 4 << 20;
/// Beyond the quota, controllers create objects within this fraction of it.
const CREATION_HEADROOM_DIVISOR: u64 = 16;
/// The same for small edits and for controllers' updates.
const UPDATE_HEADROOM_DIVISOR: u64 = 8;
/// Share of the disk reserve that must be left for updates that a deletion may wait for.
const UPDATE_RESERVE_PERCENT: u64 = 50;
/// The same for the cluster's own records.
const SYSTEM_RESERVE_PERCENT: u64 = 25;

/// What all objects count against the quota.
pub(super) fn used_bytes(snapshot: &Snapshot) -> u64 {
    let usage = snapshot.usage();
    usage.weight + usage.objects * OBJECT_OVERHEAD_BYTES
}

fn record_bytes(record: &Record) -> u64 {
    record.weight() + OBJECT_OVERHEAD_BYTES
}

fn draft_bytes(key: &Key, draft: &Draft) -> u64 {
    draft.weight(key) + OBJECT_OVERHEAD_BYTES
}

/// Members, join tokens, revocations.
fn is_system(key: &Key) -> bool {
    registry::is_own_group(&key.resource)
}

/// What a transaction asks of the store.
pub(super) struct Demand<'a> {
    snapshot: &'a Snapshot,
    txn: &'a Txn,
    added: u64,
    freed: u64,
}

impl<'a> Demand<'a> {
    pub fn of(snapshot: &'a Snapshot, txn: &'a Txn) -> Self {
        let added = puts(txn).map(|(key, draft)| draft_bytes(key, draft)).sum();
        let freed = final_ops(txn).filter_map(|op| snapshot.get(op.key())).map(|old| record_bytes(old)).sum();
        Self { snapshot, txn, added, freed }
    }

    /// Bytes by which the state grows.
    pub fn growth(&self) -> u64 {
        self.added.saturating_sub(self.freed)
    }

    /// The write that crosses the quota is accepted, so that usage shows whether writes are refused.
    pub fn fits_quota(&self, used: u64, quota: u64) -> bool {
        if used < quota {
            return true;
        }
        if puts(self.txn).any(|(key, draft)| self.scales_up(key, draft)) {
            return false;
        }
        if self.growth() == 0 {
            return true;
        }
        let has_headroom = |divisor| used - quota < quota / divisor;
        let by_controller = self.txn.actor_term.is_some();
        puts(self.txn).all(|(key, draft)| {
            if is_system(key) {
                let rows = self.snapshot.list(&key.resource, None);
                return rows.map(|row| record_bytes(row)).sum::<u64>() < SYSTEM_RESOURCE_BYTES;
            }
            let Some(update) = self.update(key, draft) else {
                return by_controller && &*key.resource != "events" && has_headroom(CREATION_HEADROOM_DIVISOR);
            };
            let is_small = update.growth <= SMALL_GROWTH_BYTES;
            update.growth == 0
                || update.advances_deletion()
                || (by_controller && (is_small || update.is_terminating_or_node()) && update.has_bounded_status())
                || ((by_controller || is_small || update.is_deletion_step()) && has_headroom(UPDATE_HEADROOM_DIVISOR))
        })
    }

    /// Every write lengthens the log, so here it is not enough that an object does not grow.
    pub fn fits_reserve(&self, left_percent: u64) -> bool {
        let by_controller = self.txn.actor_term.is_some();
        puts(self.txn).all(|(key, draft)| {
            if is_system(key) {
                return self.freed > self.added || left_percent >= SYSTEM_RESERVE_PERCENT;
            }
            let Some(update) = self.update(key, draft) else { return false };
            // Dependents are orphaned before their owner goes, and a Job counts a Pod before it releases it.
            let is_cleanup = update.shortens("metadata", "ownerReferences") || &*key.resource == "jobs.batch";
            let is_eviction = &*key.resource == "poddisruptionbudgets.policy" && update.growth <= SMALL_GROWTH_BYTES;
            update.advances_deletion()
                || (by_controller && (is_cleanup || update.is_terminating_or_node()))
                || ((by_controller || is_eviction || update.is_deletion_step())
                    && left_percent >= UPDATE_RESERVE_PERCENT)
        })
    }

    /// More Pods would use up the headroom for replacements, whether a client or an autoscaler asks.
    fn scales_up(&self, key: &Key, draft: &Draft) -> bool {
        let name = match &*key.resource {
            "deployments.apps" | "replicasets.apps" | "statefulsets.apps" | "replicationcontrollers" => "replicas",
            "jobs.batch" => "parallelism",
            _ => return false,
        };
        let Some(update) = self.update(key, draft) else { return false };
        // A rollout moves Pods between ReplicaSets, within the Deployment's own count.
        let is_rollout = self.txn.actor_term.is_some()
            && &*key.resource == "replicasets.apps"
            && field(update.old, "metadata", "ownerReferences").is_some();
        let count = |record: &Record| {
            field(record, "spec", name).and_then(|text| serde_json::from_slice::<u64>(text).ok()).unwrap_or(1)
        };
        !is_rollout && count(&update.new) > count(update.old)
    }

    fn update(&self, key: &Key, draft: &Draft) -> Option<Update<'a>> {
        let old = self.snapshot.get(key)?;
        let growth = draft_bytes(key, draft).saturating_sub(record_bytes(old));
        Some(Update { old, new: Record::seal(key.clone(), draft, old.revision()), growth })
    }
}

/// The last op on each key: a stored response is put and deleted in one transaction.
fn final_ops(txn: &Txn) -> impl Iterator<Item = &Op> {
    let ops = txn.ops.iter().enumerate();
    ops.filter(|(at, op)| txn.ops[at + 1..].iter().all(|later| later.key() != op.key())).map(|(_, op)| op)
}

fn puts(txn: &Txn) -> impl Iterator<Item = (&Key, &Draft)> {
    final_ops(txn).filter_map(|op| match op {
        Op::Put(key, draft) => Some((key, draft)),
        Op::Delete(_) => None,
    })
}

/// A change of an existing object. It is read as text: this runs on Raft's thread.
struct Update<'a> {
    old: &'a Record,
    new: Record,
    growth: u64,
}

impl Update<'_> {
    fn is_deletion_step(&self) -> bool {
        self.growth <= DELETION_GROWTH_BYTES && deletion_time(&self.new).is_some()
    }

    /// Starts a deletion, shortens its grace period or removes a finalizer, none of
    /// which can be repeated to make an object larger and larger.
    fn advances_deletion(&self) -> bool {
        let is_sooner = deletion_time(&self.new) < deletion_time(self.old);
        let is_finalized = self.shortens("metadata", "finalizers") || self.shortens("spec", "finalizers");
        self.is_deletion_step()
            && (deletion_time(self.old).is_none() || (self.growth == 0 && (is_sooner || is_finalized)))
    }

    fn is_terminating_or_node(&self) -> bool {
        &*self.new.key().resource == "nodes" || deletion_time(&self.new).is_some()
    }

    fn has_bounded_status(&self) -> bool {
        json::member(self.new.bytes(), "status").is_none_or(|status| status.len() <= STATUS_BYTES)
    }

    fn shortens(&self, part: &str, name: &str) -> bool {
        field(&self.new, part, name).map(<[u8]>::len) < field(self.old, part, name).map(<[u8]>::len)
    }
}

/// In RFC 3339 and UTC, so that earlier times sort first.
fn deletion_time(record: &Record) -> Option<&[u8]> {
    field(record, "metadata", "deletionTimestamp").filter(|time| time.starts_with(b"\""))
}

fn field<'a>(record: &'a Record, part: &str, name: &str) -> Option<&'a [u8]> {
    json::member(json::member(record.bytes(), part).filter(|part| part.starts_with(b"{"))?, name)
}

#[cfg(test)]
#[path = "policy_tests.rs"]
mod tests;
