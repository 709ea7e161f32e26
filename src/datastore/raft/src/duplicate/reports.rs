//! The duplicates that a master has heard of lately.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use super::Duplicate;

/// How long a copy's own report counts. It repeats that at each attempt to start.
const DIRECT_TTL: Duration = Duration::from_mins(1);
/// How long a peer's report counts. Members call each other every second.
const RELAYED_TTL: Duration = Duration::from_secs(5);
/// With [`MAX_ADDRESS_BYTES`], keeps the relayed list within the size limit of HTTP/2 headers.
const MAX_DUPLICATES: usize = 8;
/// The longest host name, and a port.
const MAX_ADDRESS_BYTES: usize = 260;

/// When each report expires. Only direct ones are relayed, so none circulates.
#[derive(Default)]
pub(super) struct Reports {
    direct: BTreeMap<Duplicate, Instant>,
    relayed: BTreeMap<Duplicate, Instant>,
}

impl Reports {
    /// Takes a copy's own report; true if it is news.
    pub fn note_direct(&mut self, duplicate: Duplicate, now: Instant) -> bool {
        note(&mut self.direct, duplicate, now, DIRECT_TTL)
    }

    pub fn note_relayed(&mut self, duplicate: Duplicate, now: Instant) {
        note(&mut self.relayed, duplicate, now, RELAYED_TTL);
    }

    pub fn direct(&self, now: Instant) -> Vec<Duplicate> {
        current(&self.direct, now).collect()
    }

    pub fn all(&self, now: Instant) -> Vec<Duplicate> {
        let mut all: Vec<_> = current(&self.direct, now).chain(current(&self.relayed, now)).collect();
        all.sort();
        all.dedup();
        all
    }
}

fn current(reports: &BTreeMap<Duplicate, Instant>, now: Instant) -> impl Iterator<Item = Duplicate> {
    reports.iter().filter(move |(_, expiry)| **expiry > now).map(|(duplicate, _)| duplicate.clone())
}

fn note(reports: &mut BTreeMap<Duplicate, Instant>, duplicate: Duplicate, now: Instant, ttl: Duration) -> bool {
    reports.retain(|_, expiry| *expiry > now);
    let has_room = reports.len() < MAX_DUPLICATES || reports.contains_key(&duplicate);
    let is_valid = is_address(&duplicate.original) && is_address(&duplicate.copy);
    has_room && is_valid && reports.insert(duplicate, now + ttl).is_none()
}

/// Addresses end up in terminals, and in metric labels, which are not escaped.
fn is_address(text: &str) -> bool {
    text.len() <= MAX_ADDRESS_BYTES && text.bytes().all(|byte| byte.is_ascii_graphic() && !matches!(byte, b'"' | b'\\'))
}

#[cfg(test)]
mod tests {
    use barque_store::MasterId;

    use super::*;

    fn copy_at(address: &str) -> Duplicate {
        Duplicate { member: MasterId(2), original: "10.0.0.2:6444".to_owned(), copy: address.to_owned() }
    }

    #[test]
    fn reports_expire_and_only_direct_ones_are_relayed() {
        let (mut reports, start) = (Reports::default(), Instant::now());
        assert!(reports.note_direct(copy_at("a"), start));
        assert!(!reports.note_direct(copy_at("a"), start));
        reports.note_relayed(copy_at("a"), start);
        reports.note_relayed(copy_at("b"), start);
        assert_eq!(reports.direct(start), [copy_at("a")]);
        assert_eq!(reports.all(start), [copy_at("a"), copy_at("b")]);
        assert_eq!(reports.all(start + RELAYED_TTL), [copy_at("a")]);
        assert!(reports.all(start + DIRECT_TTL).is_empty());
    }

    #[test]
    fn reports_are_bounded_and_printable() {
        let (mut reports, now) = (Reports::default(), Instant::now());
        for address in ["a\"", "a\n", "a".repeat(MAX_ADDRESS_BYTES + 1).as_str()] {
            assert!(!reports.note_direct(copy_at(address), now), "{address}");
        }
        for number in 0..2 * MAX_DUPLICATES {
            reports.note_direct(copy_at(&number.to_string()), now);
        }
        assert_eq!(reports.all(now).len(), MAX_DUPLICATES);
    }
}
