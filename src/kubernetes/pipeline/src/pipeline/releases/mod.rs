//! Releases: atomic applies that are recorded, so that they can be watched and undone.
//!
//! A revision is written in the apply's own transaction, so no crash leaves a change unrecorded.
//! The records are internal, because they hold Secrets and the identity under which the leader
//! rolls back, which nobody may forge.

mod access;
pub mod health;
pub(super) mod hooks;
pub(super) mod identity;
mod leftovers;
pub(super) mod needs;
pub(super) mod order;
pub(super) mod protect;
mod record;
pub(super) mod retention;
pub(super) mod revert;
pub(in crate::pipeline) mod settings;
mod watcher;

pub use health::{Health, WORKLOADS, has_health, health, previous_template, stuck_pods};
pub use identity::Asked;
pub use leftovers::replaced_jobs;
pub use needs::references;
pub use order::Ticket;
pub use protect::has_finished;
pub(crate) use record::all_heads;
pub use record::{
    Applier, CONTENTS, Changed, Member, Phase, Policy, RELEASES, Release, changes, read_head, read_heads, read_list,
    undecided,
};
pub use retention::expired;
pub use revert::{Undo, undo};
pub use watcher::{UNWATCHED, is_watched, watcher};
