//! What a node gives up, and in which order, when it runs short of a resource or
//! shuts down. No I/O and no clock: times are durations since the agent's start.
//!
//! Rules: the kubelet's `eviction`, `images` and `nodeshutdown` packages.

pub mod images;
pub mod pods;
pub mod shutdown;
pub mod signals;
pub mod thresholds;

/// Options that cannot be used.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum OptionError {
    /// A malformed threshold.
    #[error("{0} is neither a quantity of 0 or more nor a percentage from 0% to 100%")]
    Amount(String),
    /// A soft threshold without a grace period, or the reverse.
    #[error("{} must be in both soft and softGracePeriodSeconds, or in neither", .0.name())]
    SoftGracePeriod(signals::Signal),
    /// The first value exceeds the second.
    #[error("{0} must not exceed {1}")]
    Exceeds(&'static str, &'static str),
    /// An option is zero.
    #[error("{0} must be at least 1")]
    Zero(&'static str),
    /// Both ways to configure shutdown are used.
    #[error("byPriority cannot be combined with gracePeriodSeconds")]
    ShutdownConflict,
    /// Two shutdown stages have one priority.
    #[error("byPriority lists priority {0} twice")]
    DuplicatePriority(i32),
}
