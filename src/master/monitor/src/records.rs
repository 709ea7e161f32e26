//! What the leader stores for its successor, and for the status on any master.

use std::collections::BTreeMap;

use barque_admin::findings::Finding;
use barque_store::tables::{DecodeError, Table, registry};
use barque_store::{Op, Precondition, Snapshot};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::incident::Incident;

const INCIDENTS: Table<Incident> = Table::new(registry::INCIDENTS);
const STATES: Table<State> = Table::new(registry::MONITOR_STATES);
const STATE: &str = "leader";

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct State {
    /// The timeline entries written so far. It tells whether a write without a response was applied.
    pub entries: u64,
    /// Outages that ended at or before this revision are in the timeline.
    pub outages_until: u64,
    /// By receiver: why the first of its failing attempts failed.
    pub failures: BTreeMap<String, String>,
    pub heartbeat_failure: Option<String>,
}

fn name(finding: &Finding, has_ended: bool) -> String {
    let digest = barque_api::hex::encode(&Sha256::digest(finding.key())[..16]);
    format!("{}-{digest}", if has_ended { "closed" } else { "open" })
}

pub fn state(snapshot: &Snapshot) -> Result<State, DecodeError> {
    Ok(STATES.get(snapshot, STATE)?.unwrap_or_default())
}

/// One that cannot be decoded is left out: its problem is then sent again, which is better than silence.
pub fn incidents(snapshot: &Snapshot) -> impl Iterator<Item = Incident> {
    INCIDENTS.records(snapshot).filter_map(|record| INCIDENTS.decode(record).ok())
}

pub fn open_incident(snapshot: &Snapshot, finding: &Finding) -> Result<Option<Incident>, DecodeError> {
    INCIDENTS.get(snapshot, &name(finding, false))
}

/// What makes the store equal to the leader's memory. There is no operation if it is.
pub fn changes<'a>(
    snapshot: &Snapshot,
    incidents: impl Iterator<Item = &'a Incident>,
    wanted: &State,
) -> (Precondition, Vec<Op>) {
    let mut missing: BTreeMap<String, &Incident> =
        incidents.map(|it| (name(&it.finding, it.ended.is_some()), it)).collect();
    let mut ops = Vec::new();
    for record in INCIDENTS.records(snapshot) {
        let name = &*record.key().object.name;
        match missing.remove(name) {
            Some(incident) if INCIDENTS.decode(record).as_ref() == Ok(incident) => {}
            Some(incident) => ops.push(INCIDENTS.put(name, incident)),
            None => ops.push(INCIDENTS.delete(name)),
        }
    }
    ops.extend(missing.iter().map(|(name, incident)| INCIDENTS.put(name, incident)));
    ops.extend((state(snapshot).as_ref() != Ok(wanted)).then(|| STATES.put(STATE, wanted)));
    (STATES.unchanged(snapshot, STATE), ops)
}

#[cfg(test)]
mod tests {
    use barque_admin::findings::Area;

    use super::*;

    #[test]
    fn only_differences_are_written() {
        let (mut snapshot, incident) = (Snapshot::default(), Incident::new(Finding::new(Area::Nodes, "a", "b"), false));
        let closed = Incident { ended: Some(1), ..incident.clone() };
        for (wanted, count) in [(None, 0), (Some(&incident), 1), (Some(&incident), 0), (Some(&closed), 2), (None, 1)] {
            let (_, ops) = changes(&snapshot, wanted.into_iter(), &State::default());
            assert_eq!(ops.len(), count);
            for op in &ops {
                snapshot.stage(op);
            }
            assert_eq!(incidents(&snapshot).next().as_ref(), wanted);
        }
    }

    #[test]
    fn the_incidents_of_releases_are_neither_forgotten_nor_sent_again() {
        for (_, snapshot) in crate::released::clusters() {
            let all = crate::released::values(&INCIDENTS, &snapshot);
            let loss = all.iter().find(|it| it.finding.code == "NodeNotReady").unwrap();
            assert_eq!(loss.finding.objects, ["n3"]);
            assert_eq!((loss.is_recorded, loss.is_known_to("chat"), loss.is_known_to("pager")), (true, true, false));
            assert_eq!(open_incident(&snapshot, &loss.finding).unwrap().as_ref(), Some(loss));

            let stored = crate::released::values(&STATES, &snapshot).remove(0);
            assert_eq!(stored.failures["pager"], "the server responded with HTTP 503");
            assert_eq!(stored.heartbeat_failure.as_deref(), Some("the server responded with HTTP 501"));
            assert_eq!(changes(&snapshot, all.iter(), &stored).1.len(), 0);
        }
    }
}
