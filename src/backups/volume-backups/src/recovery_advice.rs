//! Tells the reader of a dead node's finding how its node-local claims come back. Pure.
//!
//! Only the remedy is extended. A finding's key, objects and severity decide whether it is sent again, so an age
//! that grows notifies nobody.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use barque_admin::findings::Finding;
use barque_admin::network::abridged;
use barque_api::volume_restore::Phase;
use barque_api::{Object, node_volumes};
use barque_config::VolumeBackupsConfig;
use barque_runtime::fencing::is_ready;
use barque_store::Snapshot;

use crate::claims::{self, Claim, VOLUMES};
use crate::lineage::Entry;
use crate::restores;

/// Nodes whose claims one finding lists.
const MAX_NODES: usize = 3;

/// What `barque volume abandon --restore` does with a claim. A long list is cut at its end, so the worst come first.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Outcome {
    Deleted,
    /// Its backup is in a former bucket.
    Elsewhere,
    Asks,
    /// An unfinished restore takes a backup that the cluster does not list.
    Unlisted,
    Restored {
        time: i64,
        age: String,
    },
    /// It has no data to restore.
    Empty,
}

impl Outcome {
    /// Must agree with that command, which decides from the claim's view.
    fn of(all: &[Claim], claim: &Claim, now: i64) -> Self {
        let unfinished = claim.restore().filter(|restore| matches!(restore.phase, Phase::Awaiting | Phase::Filling));
        if claim.is_anchor() || unfinished.as_ref().is_some_and(|restore| restore.repository.is_empty()) {
            return Self::Empty;
        }
        let named = unfinished.as_ref().filter(|restore| restore.of_claim.is_none()).and_then(|restore| {
            let id = restores::backup_of(claim, restore)?;
            let mut neighbours = all.iter().filter(|other| other.namespace() == claim.namespace());
            neighbours.find_map(|other| other.state.lineage.find(&id))
        });
        let restored = |entry: &Entry| {
            if entry.is_elsewhere {
                Self::Elsewhere
            } else {
                Self::Restored { time: entry.backup.time, age: entry.backup.ago(now) }
            }
        };
        match (named, claim.current()) {
            (Some(entry), _) => restored(entry),
            _ if claim.choice().is_some() => Self::Asks,
            (None, Some(entry)) => restored(entry),
            (None, None) if unfinished.is_some() => Self::Unlisted,
            (None, None) => Self::Deleted,
        }
    }

    /// `None` if the claim does not come back.
    fn description(&self) -> Option<String> {
        match self {
            Self::Deleted => None,
            Self::Elsewhere => Some("only once its backup is in today's bucket".to_owned()),
            Self::Asks => Some("the restore will ask which backup".to_owned()),
            Self::Unlisted => Some("the newest backup in the bucket, if any".to_owned()),
            Self::Restored { age, .. } => Some(format!("backup {age}")),
            Self::Empty => Some("recreated empty".to_owned()),
        }
    }
}

/// What would become of the node-local claims of each node that is not ready, or is deleted.
#[derive(Debug, Default)]
pub struct RecoveryAdvice {
    /// Each claim as `NAMESPACE/NAME`, sorted by outcome.
    by_node: BTreeMap<String, Vec<(Outcome, String)>>,
}

fn dead_node<'a>(snapshot: &Snapshot, volume: &'a Object) -> Option<&'a str> {
    node_volumes::node(volume).filter(|node| !snapshot.find("nodes", "", node).is_some_and(|record| is_ready(record)))
}

impl RecoveryAdvice {
    /// `now` is Unix time. Nothing is advised if a record cannot be decoded, which is a finding of its own.
    pub fn new(snapshot: &Snapshot, config: &VolumeBackupsConfig, now: i64) -> Self {
        let mut advice = Self::default();
        if snapshot.list(VOLUMES, None).all(|record| dead_node(snapshot, record.object()).is_none()) {
            return advice;
        }
        let Ok(all) = claims::all(snapshot, config) else { return advice };
        for claim in &all {
            let Some(node) = claim.volume.as_ref().and_then(|volume| dead_node(snapshot, volume)) else { continue };
            let name = format!("{}/{}", claim.namespace(), claim.name());
            advice.by_node.entry(node.to_owned()).or_default().push((Outcome::of(&all, claim, now), name));
        }
        for outcomes in advice.by_node.values_mut() {
            outcomes.sort();
        }
        advice
    }

    /// Extends the remedy of a finding whose objects are nodes. If its subject is a claim, that one is listed first.
    pub fn add_to(&self, finding: &mut Finding) {
        let mut nodes = finding.objects.iter().filter_map(|node| self.by_node.get_key_value(node));
        for (node, outcomes) in nodes.by_ref().take(MAX_NODES) {
            finding.remedy.push_str(&of_node(node, outcomes, &finding.subject));
        }
        let rest = abridged(nodes.map(|(node, _)| node.clone()));
        if !rest.is_empty() {
            let _ = write!(finding.remedy, ". Node-local claims are also on {rest}: see `barque volume backups -A`");
        }
    }
}

/// The warning precedes the command, because a notification cuts a long remedy short.
fn of_node(node: &str, outcomes: &[(Outcome, String)], subject: &str) -> String {
    let mut ordered: Vec<&(Outcome, String)> = outcomes.iter().collect();
    ordered.sort_by_key(|(_, name)| name.as_str() != subject);
    let (mut deleted, mut kept) = (Vec::new(), Vec::new());
    for (outcome, name) in ordered {
        match outcome.description() {
            Some(description) => kept.push(format!("{name} ({description})")),
            None => deleted.push(name.clone()),
        }
    }
    let mut text = String::new();
    if !deleted.is_empty() {
        let _ = write!(text, ". Abandoning {node} deletes the claims that have no backup: {}", abridged(deleted));
    }
    let command = format!("`barque volume abandon --node {node} --restore`");
    let _ = write!(text, ". If {node} is off for good, run {command}, and then again with --yes");
    if !kept.is_empty() {
        let _ = write!(text, ", to bring back {}", abridged(kept));
    }
    text
}
