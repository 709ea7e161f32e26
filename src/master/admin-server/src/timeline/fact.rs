//! What the timeline makes of one change, before it is batched.

use barque_admin::findings::Severity;
use barque_admin::timeline::Kind;
use barque_store::Record;
use barque_store::tables::DecodeError;

/// Something to record.
#[derive(Debug, PartialEq)]
pub enum Fact {
    /// An entry of its own.
    Single(Kind, Severity, String),
    /// Pods or addresses have left a node. Those with the same node and `what` share an entry.
    Departure { node: String, what: String, items: Vec<String> },
    /// A Pod has made room for another one. Teams cause these, and all of a batch share an entry.
    Preemption(String),
}

pub type Decoded = Result<Option<Fact>, DecodeError>;

/// Spares nearly all objects their decoding.
pub fn mentions(record: &Record, word: &str) -> bool {
    std::str::from_utf8(record.bytes()).is_ok_and(|json| json.contains(word))
}
