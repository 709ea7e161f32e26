//! Reads the timeline entries that earlier releases have stored.

use barque_admin::findings::Finding;
use barque_admin::timeline::Entry;

/// Whether an entry tells of a finding, though it has no key. Leaders of 0.4.0 recorded none.
pub fn is_keyless_entry_of(entry: &Entry, finding: &Finding) -> bool {
    entry.finding.is_empty() && entry.text.starts_with(&finding.problem)
}
