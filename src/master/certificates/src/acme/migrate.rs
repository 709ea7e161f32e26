//! Converts the ACME states that earlier releases have stored.

use std::collections::BTreeSet;

use super::dns::Record;

/// Takes the TXT records, as name and value, that 0.2.0 listed in the open order.
pub fn take_txt_records(listed: &mut BTreeSet<(String, String)>) -> Vec<Record> {
    std::mem::take(listed).into_iter().map(|(name, value)| Record::Txt(name, value)).collect()
}
