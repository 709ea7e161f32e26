//! Epochs: what begins when a group is formed out of a backup or of one
//! survivor, past the rule of majorities.
//!
//! The epoch is the upper part of the Raft term. Whatever compares terms is
//! thereby fenced across epochs, too: everything of a later epoch is above
//! everything of an earlier one. A term stays exact as a double for 2^29
//! epochs.

use std::fmt;

use barque_model::k8s_openapi::jiff::Timestamp;
use barque_store::{MasterId, Revision, Term};

/// Epochs of different masters differ modulo this.
const MASTERS: u64 = 16;
/// So many epochs there are for each minute: two for each master.
const PER_MINUTE: u64 = 2 * MASTERS;
/// An epoch is at most so far ahead of a clock that is right: the last ones may
/// have begun at short intervals.
const AHEAD: u64 = 60 * PER_MINUTE;
/// Where the clock cannot tell, the next epoch is one of so many.
const SPREAD: u64 = 1 << 16;
/// 2026-01-01T00:00:00Z, in seconds.
const FIRST_MINUTE: i64 = 1_767_225_600;
/// The last epoch: terms of it still fit a double.
const LAST: u32 = (1 << 29) - 1;
/// How far the revision goes on where the clock cannot tell: further than
/// anybody can have written since the copy was made.
const REVISION_JUMP: u64 = 1_000_000_000_000;

/// An epoch; that of a newly founded cluster is 0.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, serde::Serialize, serde::Deserialize)]
pub struct Epoch(pub u32);

impl Epoch {
    /// The epoch of a term.
    #[must_use]
    pub fn of(term: u64) -> Self {
        Self(Term(term).epoch())
    }

    /// A term below all that can be elected in this epoch, and above all of
    /// earlier ones.
    #[must_use]
    pub fn first_term(self) -> u64 {
        u64::from(self.0) << Term::ELECTION_BITS
    }

    /// The epoch that a master begins, knowing of this one: a later one, and
    /// not one that it began more than half a minute ago and knows nothing of any
    /// more, nor one that another master may be beginning at the same time.
    /// `None` when there are no more.
    #[must_use]
    pub fn successor(self, master: MasterId, now: Timestamp) -> Option<Self> {
        let after = u64::from(self.0) + 1;
        let clock = u64::try_from(now.as_second() - FIRST_MINUTE).ok().map(|seconds| seconds * PER_MINUTE / 60);
        let least = match clock {
            Some(clock) if clock + AHEAD >= after => clock.max(after),
            // The clock is wrong, or was. Below a second it still keeps apart what
            // begins after the same epoch twice.
            _ => after + now.as_microsecond().unsigned_abs() % SPREAD,
        };
        let next = least + (MASTERS + master.0 % MASTERS - least % MASTERS) % MASTERS;
        u32::try_from(next).ok().filter(|next| *next <= LAST).map(Self)
    }
}

/// The revision at which a new epoch goes on, knowing of one that was used: the
/// time in microseconds since 1970. No store changes a million objects a second
/// for long, so revisions stay behind the clock, and a new epoch is above all
/// that were used before, also in epochs of which nobody here knows. `None`
/// when there are no more.
#[doc(hidden)]
pub fn first_revision(known: Revision, now: Timestamp) -> Option<Revision> {
    let clock = u64::try_from(now.as_microsecond()).unwrap_or(0);
    if now.as_second() >= FIRST_MINUTE && clock > known.0 {
        return Some(Revision(clock));
    }
    // The clock is wrong, or was. It still keeps apart what goes on from the
    // same revision twice.
    known.0.checked_add(REVISION_JUMP + clock % REVISION_JUMP).map(Revision)
}

impl fmt::Display for Epoch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn minute(minutes: i64) -> Timestamp {
        Timestamp::from_second(FIRST_MINUTE + minutes * 60 + 59).expect("in range")
    }

    #[test]
    fn terms_of_a_later_epoch_are_above_all_of_an_earlier_one() {
        let (first, second) = (Epoch(7), Epoch(8));
        let last_of_first = second.first_term() - 1;
        assert_eq!(Epoch::of(first.first_term()), first);
        assert_eq!(Epoch::of(last_of_first), first);
        assert!(second.first_term() > last_of_first);
        assert_eq!((Epoch::of(0), Epoch::of(1), Epoch::of(u64::MAX)), (Epoch(0), Epoch(0), Epoch(u32::MAX)));
        let highest = Epoch(LAST).first_term() | ((1 << Term::ELECTION_BITS) - 1);
        assert_eq!(highest as f64 as u64, highest, "a double must hold every term");
    }

    fn successor(known: u32, master: u64, now: Timestamp) -> u32 {
        Epoch(known).successor(MasterId(master), now).expect("there is one").0
    }

    #[test]
    fn successors_are_later_than_what_is_known_and_differ_among_masters() {
        let clock = 100 * PER_MINUTE as u32;
        for known in (0..200).chain(clock - 50..clock + 200) {
            for master in 1..=9 {
                let next = successor(known, master, minute(100));
                assert!(
                    next > known && next >= clock && u64::from(next) % MASTERS == master,
                    "{known} {master}: {next}"
                );
                assert!(next <= known.max(clock + PER_MINUTE as u32) + 16, "{next} is too far on");
            }
        }
        assert_eq!(Epoch(LAST).successor(MasterId(1), minute(0)), None);
    }

    /// Keeps out two groups in one epoch: a backup is restored, all data of the
    /// restored master are lost, and the same backup is restored again.
    #[test]
    fn beginnings_that_do_not_know_of_each_other_differ() {
        for known in [0, 5_000] {
            let begin = |half_minutes: i64| {
                let now = minute(1_000).as_second() + half_minutes * 30;
                successor(known, 3, Timestamp::from_second(now).expect("in range"))
            };
            assert!((0..100).all(|at| begin(at) < begin(at + 1)), "a later one must be above");
        }
        // The clock was never set, or is far behind what is known.
        let unset = |micros| Timestamp::from_microsecond(micros).expect("in range");
        let behind = |micros: i64| unset(FIRST_MINUTE * 1_000_000 + micros);
        for (known, again) in [(0, [unset(7_000_123), unset(7_004_567)]), (90_000, [behind(123), behind(4_567)])] {
            let [one, other] = again.map(|now| successor(known, 3, now));
            assert!(one > known && other > known && one != other, "{known}: {one} {other}");
        }
    }

    #[test]
    fn revisions_of_a_later_epoch_are_above_all_of_earlier_ones() {
        let begin = |known, now| first_revision(known, now).expect("there is one");
        let old = Revision(5_000);
        let first = begin(old, minute(10));
        // The same copy again a minute later, after sixty writes each millisecond.
        assert!(begin(old, minute(11)) > Revision(first.0 + 60 * 60_000));
        // A copy of the restored cluster, and then the old one again.
        let second = begin(Revision(first.0 + 7), minute(12));
        assert!(first < second && second < begin(old, minute(13)));
        let far = begin(old, minute(100 * 366 * 24 * 60));
        assert_eq!(far.0 as f64 as u64, far.0, "a double must hold every revision");
    }

    #[test]
    fn a_wrong_clock_repeats_no_revision() {
        let unset = |seconds| Timestamp::from_second(seconds).expect("in range");
        let ahead = first_revision(Revision(0), minute(1_000)).expect("there is one");
        for (known, early, late) in [(Revision(5_000), unset(1), unset(2)), (ahead, minute(1), minute(2))] {
            let again = [early, late].map(|now| first_revision(known, now).expect("there is one"));
            assert!(known.0 + REVISION_JUMP <= again[0].0 && again[0] < again[1], "{known} {again:?}");
        }
        assert_eq!(first_revision(Revision(u64::MAX), minute(0)), None);
    }
}
