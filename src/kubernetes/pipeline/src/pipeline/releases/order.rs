//! Keeps an apply that began earlier from replacing one that began later.
//!
//! A command takes a ticket before it builds, and each release remembers the highest that was applied. The release's
//! revision would not do: it would refuse the later apply if the earlier commits first, and miss one that changed
//! nothing.

use std::fmt;
use std::str::FromStr;

use barque_api::StatusError;
use barque_store::tables::{DecodeError, Table, registry};
use barque_store::{Op, Precondition, Snapshot};
use serde::{Deserialize, Serialize};

/// Its records are named `NAMESPACE-UID.NAME`.
pub(super) const ORDER: Table<Ticket> = Table::new(registry::APPLY_ORDER);

/// When an apply began. Its text is `REVISION-MILLISECONDS`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Ticket {
    /// The store's.
    revision: u64,
    /// A master's Unix time, which only breaks ties.
    millis: i64,
}

impl Ticket {
    /// For an apply that begins now. The snapshot must be linearizable.
    pub fn new(snapshot: &Snapshot, unix_millis: i64) -> Self {
        Self { revision: snapshot.revision().0, millis: unix_millis }
    }
}

impl fmt::Display for Ticket {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}-{}", self.revision, self.millis)
    }
}

impl FromStr for Ticket {
    type Err = StatusError;

    fn from_str(text: &str) -> Result<Self, StatusError> {
        let parts = text.split_once('-');
        let ticket = parts.and_then(|(one, two)| Some(Self { revision: one.parse().ok()?, millis: two.parse().ok()? }));
        ticket.ok_or_else(|| StatusError::bad_request("the apply's ticket is invalid"))
    }
}

/// The place of an apply among those of its release.
pub(in crate::pipeline) struct Turn {
    /// Another apply may commit after the snapshot.
    pub unchanged: Precondition,
    /// Remembers the ticket. `None` if an apply that began later has been applied.
    pub put: Option<Op>,
}

pub(in crate::pipeline) fn turn(
    snapshot: &Snapshot,
    namespace_uid: &str,
    release: &str,
    ticket: Ticket,
) -> Result<Turn, DecodeError> {
    // A ticket from the future would lock the release.
    let ticket = Ticket { revision: ticket.revision.min(snapshot.revision().0), ..ticket };
    let name = format!("{namespace_uid}.{release}");
    let is_latest = ORDER.get(snapshot, &name)?.is_none_or(|latest| latest <= ticket);
    Ok(Turn { unchanged: ORDER.unchanged(snapshot, &name), put: is_latest.then(|| ORDER.put(&name, &ticket)) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_earlier_ticket_is_overtaken() {
        let mut snapshot = Snapshot::default();
        let mut passes = |release: &str, ticket: &str| {
            let put = turn(&snapshot, "n", release, ticket.parse().unwrap()).unwrap().put;
            put.inspect(|op| snapshot.stage(op)).is_some()
        };
        assert_eq!(["0-2", "0-1", "0-2", "0-3"].map(|ticket| passes("web", ticket)), [true, false, true, true]);
        assert!(passes("other", "0-1"));
        assert!(passes("web", "999-4") && passes("web", "0-5"), "a ticket from the future counts as one of now");
    }

    #[test]
    fn the_ticket_that_a_release_stored_overtakes_earlier_ones() {
        let mut clusters = crate::released::clusters();
        clusters.retain(|(_, snapshot)| ORDER.records(snapshot).next().is_some());
        assert!(!clusters.is_empty(), "no release has tickets");
        for (_, snapshot) in clusters {
            assert!(crate::released::values(&ORDER, &snapshot)[0].revision > 0);
            let tickets = ORDER.all(&snapshot).unwrap();
            let namespace_uid = tickets[0].0.strip_suffix(".shop").unwrap();
            assert!(turn(&snapshot, namespace_uid, "shop", "0-0".parse().unwrap()).unwrap().put.is_none());
        }
    }

    #[test]
    fn the_revision_counts_before_the_clock() {
        let [earlier, later] = ["7-900", "8-100"].map(|text| text.parse::<Ticket>().unwrap());
        assert!(earlier < later);
        assert_eq!(later.to_string(), "8-100");
        assert!(["", "7", "-1-2", "a-1"].iter().all(|text| text.parse::<Ticket>().is_err()));
    }
}
