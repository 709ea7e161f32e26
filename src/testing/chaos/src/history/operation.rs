//! One call of one client, as the client saw it.

use serde::{Deserialize, Serialize};

/// What was asked for. Values are unique over a whole history, so that an
/// answer names the write it saw.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "action", rename_all = "kebab-case")]
pub enum Action {
    /// Create the object; refused when it is there.
    Create {
        /// Value of the new object.
        value: u64,
    },
    /// Replace the object if it still is the version read before.
    Update {
        /// Value that the client had read.
        from: u64,
        /// Value of the new version.
        value: u64,
    },
    /// Replace the object whatever it is now.
    Overwrite {
        /// Value of the new version.
        value: u64,
    },
    /// Delete the object.
    Delete,
    /// Read the object, linearizably.
    Read,
}

/// What came back.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "outcome", rename_all = "kebab-case")]
pub enum Outcome {
    /// A write took effect; or a read found the object.
    Done {
        /// The value read; for writes the value written, for deletions the
        /// value deleted where the answer says it. In JSON it is `told`: the
        /// action's `value` stands beside it.
        #[serde(rename = "told")]
        value: Option<u64>,
        /// Revision of the object, where the answer says it.
        revision: Option<u64>,
    },
    /// There is no such object (404).
    Absent,
    /// The object is there already (409 on create).
    Present,
    /// It is no longer the version expected (409 on update).
    Conflict,
    /// Certainly without effect: refused before it was taken.
    Refused,
    /// It may have taken effect, or may yet, or never.
    Unknown,
}

/// A call with its answer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Operation {
    /// Who asked; a process asks one thing at a time.
    pub process: u32,
    /// The object.
    pub key: String,
    /// When it was sent (ns).
    pub call: u64,
    /// When the answer had come (ns); without meaning for unknown outcomes.
    pub back: u64,
    /// What was asked for.
    #[serde(flatten)]
    pub action: Action,
    /// What came back.
    #[serde(flatten)]
    pub outcome: Outcome,
}

impl Operation {
    /// Whether the outcome is open.
    #[must_use]
    pub fn open(&self) -> bool {
        self.outcome == Outcome::Unknown
    }

    /// The value this would leave behind if it took effect: `Some(None)` for
    /// deletions, `None` for what changes nothing.
    #[must_use]
    pub fn written(&self) -> Option<Option<u64>> {
        match self.action {
            Action::Create { value } | Action::Update { value, .. } | Action::Overwrite { value } => Some(Some(value)),
            Action::Delete => Some(None),
            Action::Read => None,
        }
    }

    /// For people.
    #[must_use]
    pub fn describe(&self) -> String {
        format!(
            "process {} {:?} {} from {} to {}: {:?}",
            self.process,
            self.action,
            self.key,
            milliseconds(self.call),
            if self.open() { "?".to_owned() } else { milliseconds(self.back) },
            self.outcome
        )
    }
}

fn milliseconds(nanoseconds: u64) -> String {
    format!("{}.{:03}ms", nanoseconds / 1_000_000, nanoseconds / 1_000 % 1_000)
}
