//! How large the log is, roughly. Raft counts entries only, and ten thousand
//! large ones fill a small disk.

use std::collections::VecDeque;

/// Milestones within the bound of the log.
const WITHIN_BOUND: usize = 16;

/// The entries with which the log has grown by another part of its bound.
#[derive(Debug, Default)]
pub(crate) struct Milestones {
    indexes: VecDeque<u64>,
    /// Bytes from one to the next.
    apart: usize,
    /// Bytes since the last one.
    beyond: usize,
}

impl Milestones {
    /// Those of an empty log that shall not outgrow so many bytes.
    pub fn within(bound: usize) -> Self {
        Self { apart: (bound / WITHIN_BOUND).max(1), ..Self::default() }
    }

    pub fn append(&mut self, index: u64, bytes: usize) {
        self.beyond += bytes;
        self.indexes.extend(std::iter::repeat_n(index, self.beyond / self.apart));
        self.beyond %= self.apart;
    }

    pub fn truncate_from(&mut self, index: u64) {
        self.indexes.retain(|at| *at < index);
    }

    pub fn purge_to(&mut self, index: u64) {
        self.indexes.retain(|at| *at > index);
    }

    /// Of a log that has reached its bound: the last entry to go, so that about
    /// half the bound is left.
    pub fn excess(&self) -> Option<u64> {
        let count = self.indexes.len();
        (count >= WITHIN_BOUND).then(|| self.indexes[count - 1 - WITHIN_BOUND / 2])
    }

    /// Whether the log is half as large again as its bound.
    pub fn is_overgrown(&self) -> bool {
        self.indexes.len() >= WITHIN_BOUND + WITHIN_BOUND / 2
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_at_its_bound_is_halved() {
        let mut milestones = Milestones::within(16_000);
        for index in 1..160 {
            milestones.append(index, 100);
        }
        assert_eq!(milestones.excess(), None);
        milestones.append(160, 100);
        assert_eq!(milestones.excess(), Some(80));
        milestones.purge_to(80);
        assert_eq!(milestones.excess(), None);
        milestones.append(161, 9_000);
        assert_eq!(milestones.excess(), Some(161), "one entry may be more than half");
        assert!(!milestones.is_overgrown());
        milestones.append(162, 7_000);
        assert!(milestones.is_overgrown());
        milestones.truncate_from(161);
        assert_eq!(milestones.excess(), None);
    }
}
