//! How far a CA rotation is.

use barque_admin::authority::AuthorityStep;
use barque_store::tables::{DecodeError, Table, registry};
use barque_store::{Op, Precondition, Snapshot};
use serde::{Deserialize, Serialize};

const ROTATIONS: Table<Stored> = Table::new(registry::CA_ROTATIONS);
const CURRENT: &str = "current";

#[derive(Serialize, Deserialize)]
struct Stored {
    replacement: Replacement,
}

#[derive(Clone, Serialize, Deserialize)]
pub struct Replacement {
    /// Certificate of the next CA, PEM.
    pub next: String,
    /// What is under way, or was done last.
    pub step: AuthorityStep,
    /// It was done, and people were told what is left for them.
    pub done: bool,
}

pub fn read(snapshot: &Snapshot) -> Result<Option<Replacement>, DecodeError> {
    Ok(ROTATIONS.get(snapshot, CURRENT)?.map(|stored| stored.replacement))
}

pub fn put(replacement: &Replacement) -> Op {
    ROTATIONS.put(CURRENT, &Stored { replacement: replacement.clone() })
}

pub fn delete() -> Op {
    ROTATIONS.delete(CURRENT)
}

pub fn unchanged(snapshot: &Snapshot) -> Precondition {
    ROTATIONS.unchanged(snapshot, CURRENT)
}

/// Whether it is known that the next CA has signed nothing.
pub fn can_be_cancelled(snapshot: &Snapshot) -> Result<bool, DecodeError> {
    Ok(read(snapshot)?.is_some_and(|it| it.step == AuthorityStep::Prepare))
}
