//! The commands about a release, and what `barque apply` shares with them.

pub mod api;
pub mod cluster;
pub mod error;
pub mod exec;
pub mod history;
pub mod hooks;
pub mod logs;
mod objects;
mod one_off;
pub mod poll;
pub mod prepull;
pub mod ps;
pub mod remove;
pub mod restart;
pub mod rollback;
pub mod run;
pub mod streams;
mod terminal;
mod update;
pub mod wait;
