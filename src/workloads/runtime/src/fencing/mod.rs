//! The fencing lease of a node: its record, and every decision about it as a pure function.
//! `docs/rfd/0017-fencing.md` explains why the protocol is safe.
//!
//! Any master handles a node's request with [`renew`], and the leader decides with
//! [`next_step`]. Every write is conditional on the revision that it was decided from.
//!
//! The record holds the terms as the node sent them. Which of their Pods are covered is
//! derived from the snapshot, so a revoked Pod causes no write.

mod release;
mod renewal;
#[cfg(test)]
mod simulation_tests;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::sync::Arc;

use barque_api::k8s_openapi::api::core::v1::Node;
use barque_store::tables::{DecodeError, Table, registry};
use barque_store::{Key, Op, Precondition, Record, Revision, Snapshot};
use serde::{Deserialize, Serialize};

use crate::outline::Outline;

pub use release::{Observations, Step, next_step, release_unleased};
pub use renewal::{Outcome, Refusal, Renewal, renew};

/// [`Lease`]s by node name. The API does not serve them, and the storage quota exempts them.
pub const LEASES: &str = TABLE.resource();
const TABLE: Table<Lease> = Table::new(registry::FENCING_LEASES);

/// One incarnation of a Pod.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PodRef {
    /// Its namespace.
    pub namespace: String,
    /// Its name.
    pub name: String,
    /// Its UID.
    pub uid: String,
}

impl PodRef {
    /// The reference to a stored Pod.
    pub fn of(pod: &Record) -> Self {
        let name = &pod.key().object;
        Self { namespace: name.namespace.to_string(), name: name.name.to_string(), uid: pod.uid().to_owned() }
    }

    /// The Pod, unless it is gone or another one has its name.
    pub fn find<'a>(&self, snapshot: &'a Snapshot) -> Option<&'a Arc<Record>> {
        snapshot.find("pods", &self.namespace, &self.name).filter(|pod| pod.uid() == self.uid)
    }
}

/// What a node promises.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Terms {
    /// The Pods that it runs under the lease.
    pub pods: BTreeSet<PodRef>,
    /// They have stopped this long after its last granted request; `None` promises nothing.
    pub wait_ms: Option<u64>,
}

/// The stored record. One without Pods stays, because its generation refuses delayed requests.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Lease {
    /// The generation of the terms.
    pub generation: u64,
    /// The terms that the node sent last.
    pub terms: Terms,
    /// The UID of the Node at that time.
    pub node_uid: String,
    /// The cluster's epoch at that time.
    pub epoch: u32,
    /// Nothing is granted. Omitted if false, so that a resumption shrinks the record:
    /// a nearly full disk still accepts that.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub suspended: bool,
    /// Pods that were released. An entry stays at least until its Pod is gone.
    pub fenced: BTreeSet<PodRef>,
    /// UIDs of the VolumeAttachments that only fenced Pods used.
    pub fenced_attachments: BTreeSet<String>,
}

impl Lease {
    /// Decodes a record, at most once.
    pub fn decode(record: &Record) -> Result<Arc<Self>, DecodeError> {
        record.outline(|record| TABLE.decode(record))
    }

    /// As [`Lease::decode`], for a caller that acts only on a lease that it can read.
    pub fn of(record: &Record) -> Option<Arc<Self>> {
        Self::decode(record).ok()
    }

    /// The lease of a node, for such a caller.
    pub fn find(snapshot: &Snapshot, node: &str) -> Option<Arc<Self>> {
        Self::of(snapshot.find(LEASES, "", node)?)
    }

    /// Every Pod that the record names.
    pub fn pods(&self) -> impl Iterator<Item = &PodRef> {
        self.terms.pods.iter().chain(&self.fenced)
    }

    /// The covered Pods that may still run.
    pub fn running(&self, facts: &Facts) -> Vec<PodRef> {
        let may_run = |pod: &&PodRef| facts.bound.contains(*pod) && !facts.ended.contains(*pod);
        self.terms.pods.difference(&self.fenced).filter(may_run).cloned().collect()
    }

    /// Whether it was written for the Node that now has the name.
    pub fn belongs_to(&self, facts: &Facts) -> bool {
        facts.node_uid.as_ref() == Some(&self.node_uid)
    }

    /// The op that stores it.
    pub fn put(&self, node: &str) -> Op {
        TABLE.put(node, self)
    }
}

/// The Pods that a node's lease may still let run, until its wait has passed. No other timer may release them.
/// `None` if the record cannot be decoded, and so may cover any.
pub fn timed_pods(snapshot: &Snapshot, node: &str) -> Option<Vec<PodRef>> {
    let Some(record) = snapshot.find(LEASES, "", node) else { return Some(Vec::new()) };
    let lease = Lease::of(record)?;
    let running = lease.running(&Facts::read(snapshot, node, lease.epoch, lease.pods()));
    Some(if lease.terms.wait_ms.is_some() { running } else { Vec::new() })
}

/// The key of a node's lease.
pub fn key(node: &str) -> Key {
    TABLE.key(node)
}

/// The condition that a node's lease still has this revision, or still does not exist.
pub fn unchanged(node: &str, revision: Option<Revision>) -> Precondition {
    match revision {
        Some(revision) => Precondition::Revision(key(node), revision),
        None => Precondition::Absent(key(node)),
    }
}

/// What a snapshot says about a node and some Pods.
#[derive(Debug, Clone, Default)]
pub struct Facts {
    /// The cluster's current epoch.
    pub epoch: u32,
    /// `None` if the Node does not exist.
    pub node_uid: Option<String>,
    /// Whether the Node's `Ready` condition is `True`.
    pub is_ready: bool,
    /// The Pods that exist and are bound to the node.
    pub bound: BTreeSet<PodRef>,
    /// Those of them that have succeeded or failed.
    pub ended: BTreeSet<PodRef>,
}

impl Facts {
    /// Looks up a node and `pods`.
    pub fn read<'a>(snapshot: &Snapshot, node: &str, epoch: u32, pods: impl Iterator<Item = &'a PodRef>) -> Self {
        let record = snapshot.find("nodes", "", node);
        let mut facts = Self {
            epoch,
            node_uid: record.map(|record| record.uid().to_owned()),
            is_ready: record.is_some_and(|record| is_ready(record)),
            ..Self::default()
        };
        for pod in pods {
            let outline = pod.find(snapshot).and_then(|record| Outline::of(record));
            let Some(outline) = outline.filter(|outline| outline.node_name == node) else { continue };
            facts.bound.insert(pod.clone());
            if matches!(outline.phase.as_str(), "Succeeded" | "Failed") {
                facts.ended.insert(pod.clone());
            }
        }
        facts
    }
}

/// Whether a Node's `Ready` condition is `True`.
pub fn is_ready(node: &Record) -> bool {
    node.typed::<Node>().is_ok_and(|node| {
        let mut conditions = node.status.iter().flat_map(|status| status.conditions.iter().flatten());
        conditions.any(|condition| condition.type_ == "Ready" && condition.status == "True")
    })
}
