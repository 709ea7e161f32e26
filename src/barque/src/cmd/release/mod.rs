//! `barque history` and `barque rollback`, and what `barque apply` shares with them.

pub mod api;
pub mod cluster;
pub mod error;
pub mod history;
pub mod rollback;
pub mod wait;
