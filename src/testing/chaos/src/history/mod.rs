//! What clients did and saw, and whether a correct store could have answered
//! so.
//!
//! Every checker takes plain records and returns [`Violation`]s; an empty list
//! is the verdict "consistent". Nothing here does I/O or reads a clock: times
//! are nanoseconds on one clock of the recorder's choice.
//!
//! * [`register`]: per key, a search for a linearization that trusts no
//!   revision;
//! * [`revisions`]: all keys at once, in the order that the store itself
//!   claims, with real time;
//! * [`watches`]: what each watcher was told, against what was written;
//! * [`cycles`]: dependency cycles between transactions over several objects;
//! * [`bank`]: atomic transfers between accounts;
//! * [`appends`]: one writer at a time on a shared volume, and no lost append;
//! * [`accidents`]: no write to a claim is lost, and no old data is served in silence;
//! * [`gaps`]: how long clients had to wait.
//!
//! [`edn`] exports histories for Jepsen's own checkers.

#![cfg_attr(test, allow(clippy::unwrap_used, reason = "tests"))]

pub mod accidents;
pub mod appends;
pub mod bank;
pub mod cycles;
pub mod edn;
pub mod gaps;
pub mod operation;
pub mod register;
pub mod revisions;
pub mod watches;

pub use operation::{Action, Operation, Outcome};

use serde::Serialize;

/// A proof that a promise was broken.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Violation {
    /// The promise, in one word of this crate: `stale-read`, `lost-write`, ...
    pub kind: &'static str,
    /// What was seen, for a person.
    pub detail: String,
}

impl Violation {
    pub(crate) fn new(kind: &'static str, detail: String) -> Self {
        Self { kind, detail }
    }
}
