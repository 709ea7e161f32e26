//! How long clients had to wait: for the first success after a fault, and
//! between two successes.

use crate::history::operation::{Action, Operation, Outcome};

/// Which calls count.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Of {
    /// Creates, updates, deletions.
    Writes,
    /// Linearizable reads.
    Reads,
}

fn counts(operation: &Operation, of: Of) -> bool {
    let answered =
        matches!(operation.outcome, Outcome::Done { .. } | Outcome::Absent | Outcome::Present | Outcome::Conflict);
    answered && (operation.action == Action::Read) == (of == Of::Reads)
}

/// From a moment until the first answer to a call that was sent after it (ns).
#[must_use]
pub fn after(operations: &[Operation], of: Of, moment: u64) -> Option<u64> {
    let sent_after = operations.iter().filter(|operation| operation.call >= moment && counts(operation, of));
    sent_after.map(|operation| operation.back - moment).min()
}

/// The longest time without an answer between two moments (ns).
#[must_use]
pub fn longest(operations: &[Operation], of: Of, from: u64, to: u64) -> u64 {
    let mut answers: Vec<u64> = operations
        .iter()
        .filter(|operation| counts(operation, of))
        .map(|operation| operation.back)
        .filter(|back| (from..=to).contains(back))
        .collect();
    answers.extend([from, to]);
    answers.sort_unstable();
    answers.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or(0)
}

/// The value below which that share of the sample lies, by nearest rank; `None`
/// of an empty sample. `share` is between 0 and 1.
#[must_use]
pub fn quantile(sample: &[u64], share: f64) -> Option<u64> {
    let mut sorted = sample.to_vec();
    sorted.sort_unstable();
    let rank = (share * sorted.len() as f64).ceil() as usize;
    sorted.get(rank.saturating_sub(1)).copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn op(call: u64, back: u64, action: Action, outcome: Outcome) -> Operation {
        Operation { process: 1, key: "k".to_owned(), call, back, action, outcome }
    }

    #[test]
    fn gaps_are_measured_from_the_fault() {
        let done = Outcome::Done { value: None, revision: None };
        let history = [
            op(0, 10, Action::Create { value: 1 }, done.clone()),
            // Sent before the fault: its answer says nothing about recovery.
            op(15, 25, Action::Create { value: 2 }, done.clone()),
            op(21, 0, Action::Create { value: 3 }, Outcome::Unknown),
            op(22, 23, Action::Create { value: 4 }, Outcome::Refused),
            op(30, 60, Action::Overwrite { value: 5 }, Outcome::Absent),
            op(26, 80, Action::Delete, done.clone()),
            op(21, 40, Action::Read, done),
        ];
        assert_eq!(after(&history, Of::Writes, 20), Some(40));
        assert_eq!(after(&history, Of::Reads, 20), Some(20));
        assert_eq!(after(&history, Of::Reads, 22), None);
        assert_eq!(longest(&history, Of::Writes, 0, 100), 35);
        assert_eq!(longest(&history, Of::Reads, 0, 100), 60);
    }

    #[test]
    fn quantiles_are_by_nearest_rank() {
        let sample = [5, 1, 4, 2, 3];
        let quantiles = [0.0, 0.2, 0.5, 0.99, 1.0].map(|share| quantile(&sample, share));
        assert_eq!(quantiles, [Some(1), Some(1), Some(3), Some(5), Some(5)]);
        assert_eq!(quantile(&[], 0.5), None);
    }
}
