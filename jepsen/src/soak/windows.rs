//! When a request may fail. No I/O.

use std::fmt;
use std::ops::Range;
use std::time::Duration;

use serde::Serialize;

/// What a client calls.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub enum Target {
    Api,
    Compose,
    Ingress,
    Database,
}

/// A request that failed. Times count from the start of the run.
#[derive(Debug)]
pub struct Failure {
    pub target: Target,
    /// The node that it was sent to.
    pub node: Option<&'static str>,
    pub time: Range<Duration>,
    pub error: String,
}

impl fmt::Display for Failure {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (target, node, sent) = (self.target, self.node.unwrap_or("any master"), self.time.start.as_secs_f64());
        write!(out, "{target:?} through {node} at {sent:.1} s: {}", self.error)
    }
}

/// The requests that a window covers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scope {
    To(Target),
    Through(&'static str),
    All,
}

#[derive(Debug, Default)]
pub struct Windows(Vec<(Scope, Range<Duration>)>);

impl Windows {
    pub fn open(&mut self, scope: Scope, now: Duration, length: Duration) {
        self.0.push((scope, now..now.saturating_add(length)));
    }

    /// Ends all that are open, so that none covers the next event.
    pub fn close(&mut self, now: Duration) {
        for (_, time) in &mut self.0 {
            time.end = time.end.min(now);
        }
    }

    /// A request that was under way when a window opened is covered too.
    pub fn cover(&self, failure: &Failure) -> bool {
        self.0.iter().any(|(scope, time)| {
            let applies = match *scope {
                Scope::To(target) => failure.target == target,
                Scope::Through(node) => failure.node == Some(node),
                Scope::All => true,
            };
            applies && failure.time.start < time.end && time.start <= failure.time.end
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_window_covers_only_its_own_requests_and_time() {
        let (mut windows, at) = (Windows::default(), Duration::from_secs);
        windows.open(Scope::To(Target::Compose), at(10), at(2));
        windows.open(Scope::Through("h6"), at(10), Duration::MAX);
        windows.close(at(50));
        for (target, node, sent, is_covered) in [
            (Target::Compose, "h7", 8, false),
            (Target::Compose, "h7", 9, true),
            (Target::Compose, "h7", 16, false),
            (Target::Ingress, "h7", 11, false),
            (Target::Ingress, "h6", 49, true),
            (Target::Ingress, "h6", 50, false),
        ] {
            let failure = Failure { target, node: Some(node), time: at(sent)..at(sent + 1), error: String::new() };
            assert_eq!(windows.cover(&failure), is_covered, "{failure:?}");
        }
    }
}
