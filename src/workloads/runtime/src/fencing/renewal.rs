//! The response to a node's request, and the write that must commit before it is sent.

use super::{Facts, Lease, PodRef, Terms};

/// As `LeaseResponse.Outcome` in `session.proto`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// The terms are recorded, and the lease is not suspended.
    Granted,
    /// The terms are recorded, but the lease stays suspended.
    Suspended,
    /// The record has a higher generation, or other terms under the same one.
    Stale,
}

/// Why a request can be neither recorded nor granted at present.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The agent has not registered yet, or its Node was deleted.
    #[error("the Node does not exist")]
    NoNode,
    /// Another machine may still run the Pods that are bound to this name.
    #[error("the fencing lease of a deleted Node of this name has not expired yet")]
    EarlierNode,
}

/// The decision about a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Renewal {
    /// What the node is told.
    pub outcome: Outcome,
    /// The record's generation after the request.
    pub generation: u64,
    /// UIDs of the requested Pods that must not run.
    pub revoked: Vec<String>,
    /// The record to store first, unless the current one has changed by then.
    pub write: Option<Lease>,
}

/// Decides a request. `current` and `facts` must come from a linearizable read that began
/// after it arrived, and `facts` must know the Pods of both `current` and `terms`.
pub fn renew(current: Option<&Lease>, generation: u64, terms: &Terms, facts: &Facts) -> Result<Renewal, Refusal> {
    let node_uid = facts.node_uid.clone().ok_or(Refusal::NoNode)?;
    let is_revoked =
        |pod: &&PodRef| !facts.bound.contains(*pod) || current.is_some_and(|lease| lease.fenced.contains(*pod));
    let revoked = terms.pods.iter().filter(is_revoked).map(|pod| pod.uid.clone()).collect();
    if let Some(lease) = current {
        if !lease.belongs_to(facts) && lease.terms.wait_ms.is_some() && !lease.running(facts).is_empty() {
            return Err(Refusal::EarlierNode);
        }
        if generation < lease.generation || (generation == lease.generation && *terms != lease.terms) {
            return Ok(Renewal { outcome: Outcome::Stale, generation: lease.generation, revoked, write: None });
        }
    }
    let before = current.cloned().unwrap_or_default();
    let suspended = before.suspended && !facts.is_ready;
    let mut next = Lease { generation, terms: terms.clone(), node_uid, epoch: facts.epoch, suspended, ..before };
    let outcome = if suspended { Outcome::Suspended } else { Outcome::Granted };
    if current == Some(&next) {
        return Ok(Renewal { outcome, generation, revoked, write: None });
    }
    next.fenced.retain(|pod| facts.bound.contains(pod));
    if !suspended {
        // A ready node reports by itself what it has unmounted.
        next.fenced_attachments.clear();
    }
    Ok(Renewal { outcome, generation, revoked, write: Some(next) })
}
