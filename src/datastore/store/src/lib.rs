//! The deterministic state machine behind every master: transactions, MVCC
//! objects, watch history and snapshots. No I/O, no clock, no randomness.
//!
//! The write side is [`replica::Replica`], owned by whoever applies the log.
//! The read side is [`view::View`], shared by everybody in the process: it is
//! the watch cache, the informer cache and the database in one.

mod aside;
pub mod codec;
mod decoded;
mod followers;
mod history;
pub mod ids;
pub mod key;
pub mod lookout;
pub mod map;
pub mod memory;
pub mod record;
pub mod replica;
pub mod snapshot;
#[cfg(test)]
mod state_machine_tests;
pub mod store;
pub mod tables;
pub mod trace;
pub mod txn;
pub mod view;
mod weight;

pub use aside::aside;
pub use history::archive::{ArchiveEdit, Archived};
pub use history::deltas::{Delta, DeltaEdit, DeltaError};
pub use history::{BUDGETED_HISTORY, DELTA_HISTORY, FEATURES};
pub use ids::{MasterId, RequestId, Revision, Term};
pub use key::{Key, ObjectName};
pub use lookout::{Lookout, Scope};
pub use memory::MemoryStore;
pub use record::{Draft, Excerpt, Record};
pub use replica::{Applied, Limits, Remembered, RememberedOutcome, RememberedResult, Replica, Restored};
pub use snapshot::{Snapshot, Usage};
pub use store::{Leadership, Store, StoreError};
pub use txn::{Op, OpResult, Precondition, Txn, TxnOutcome};
pub use view::{Event, EventKind, HistoryError, View, WatchBatch};
