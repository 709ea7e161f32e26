//! Turns the oldest unrecorded facts into the entries of one transaction. No I/O.

use std::collections::{BTreeMap, HashMap};

use barque_admin::findings::Severity;
use barque_admin::network::abridged;
use barque_admin::timeline::{Entry, Kind};
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_store::Revision;

use super::fact::Fact;

const MAX_ENTRIES: usize = 100;
/// A node's further entries of a day use the teams' budget: a workload that is bound to a tainted node is evicted
/// without end.
const FAILOVERS_PER_NODE: usize = 10;

/// A fact, the revision of its change, and when the leader saw it.
pub type Pending = (Revision, Timestamp, Fact);

pub struct Batch {
    pub entries: Vec<Entry>,
    /// How many facts they cover.
    pub facts: usize,
    /// The number of entries about each node, with these.
    pub failovers: HashMap<String, usize>,
}

impl Batch {
    pub fn of(pending: &[Pending], mut failovers: HashMap<String, usize>) -> Self {
        let (mut entries, mut facts) = (Vec::new(), 0);
        let mut departures: BTreeMap<(&str, &str), (Timestamp, Vec<String>)> = BTreeMap::new();
        let mut preempted: Option<(Timestamp, Vec<String>)> = None;
        for (_, time, fact) in pending {
            if entries.len() + departures.len() + usize::from(preempted.is_some()) == MAX_ENTRIES {
                break;
            }
            facts += 1;
            match fact {
                Fact::Single(kind, severity, text) => entries.push(Entry::new(*time, *kind, *severity, text)),
                Fact::Preemption(pod) => preempted.get_or_insert((*time, Vec::new())).1.push(pod.clone()),
                Fact::Departure { node, what, items } => {
                    let (_, all) = departures.entry((node.as_str(), what.as_str())).or_insert((*time, Vec::new()));
                    all.extend_from_slice(items);
                }
            }
        }
        for ((node, what), (time, items)) in departures {
            let count = failovers.entry(node.to_owned()).or_default();
            *count += 1;
            let kind = if *count > FAILOVERS_PER_NODE { Kind::Application } else { Kind::Failover };
            let text = format!("node {node}: {what}: {}", abridged(items));
            entries.push(Entry::new(time, kind, Severity::Warning, text));
        }
        if let Some((time, pods)) = preempted {
            let text = format!("Pods were preempted for ones of higher priority: {}", abridged(pods));
            entries.push(Entry::new(time, Kind::Application, Severity::Info, text));
        }
        Self { entries, facts, failovers }
    }
}
