//! Operations of many steps that a command drives against a cluster. They keep no state of their own,
//! so running one again resumes it.
#![deny(clippy::print_stdout, clippy::print_stderr, reason = "the command prints, through Reporter")]

mod turn;
pub mod upgrade;
pub mod volume;

pub use turn::in_turn;

/// Shows the progress of an operation.
pub trait Reporter {
    /// A step.
    fn note(&self, text: &str);
    /// A failure that does not stop the operation.
    fn warn(&self, text: &str);
    /// The bytes that a step has copied so far, or `None` when it has ended.
    fn copied(&self, bytes: Option<u64>);
}
