//! Runs Helm's hooks, and Jobs that run first. RFD 0026 has the design.
//!
//! A *task* is a Job or Pod that the command waits for.

pub mod client;
pub mod early;
pub mod error;
pub mod inputs;
pub mod migrate;
mod output;
pub mod plan;
pub mod run;
pub mod stored;
pub mod trial;
