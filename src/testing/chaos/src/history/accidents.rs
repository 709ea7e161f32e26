//! Sequences of accidents that happen to one claim, and the verdict on its writes.
//!
//! The model in `src/backups/volume-backups` and the game day on hosts take the same steps for a seed. After each, an operator
//! follows the advice of the cluster's status, and a [`Ledger`] judges what is left.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use serde::Serialize;

use crate::history::Violation;

/// What happens. A step that cannot, such as a move without a second machine, is skipped.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Accident {
    /// The application acknowledges a write.
    Write,
    /// The claim is backed up.
    BackUp,
    /// The claim's machine loses power, and keeps its disk.
    LoseMachine,
    /// A machine that is off starts again.
    BringBack,
    /// The claim's machine is given up, and its Node is deleted for an odd choice. It is switched off first.
    Abandon,
    /// The claim moves to another machine.
    Move,
    /// The claim is restored in place.
    Restore,
    /// The same, but the dump does not load.
    FailLoad,
    /// The claim is deleted, and its manifest is applied again.
    DeleteClaim,
    /// The same for its namespace.
    DeleteNamespace,
    /// Backups go to an empty bucket from now on.
    ChangeBucket,
    /// The cluster's objects are backed up.
    BackUpCluster,
    /// The masters go back to the last such backup. The nodes keep their disks.
    RestoreCluster,
}

/// An accident, and a number that picks among machines or backups.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct Step {
    /// What happens.
    pub accident: Accident,
    /// To be taken modulo the number of candidates.
    pub choice: usize,
}

impl Step {
    /// A step of a fixed sequence.
    pub fn new(accident: Accident, choice: usize) -> Self {
        Self { accident, choice }
    }
}

impl fmt::Display for Accident {
    /// As in JSON, such as `back-up`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, letter) in format!("{self:?}").char_indices() {
            let dash = if index > 0 && letter.is_ascii_uppercase() { "-" } else { "" };
            write!(f, "{dash}{}", letter.to_ascii_lowercase())?;
        }
        Ok(())
    }
}

impl fmt::Display for Step {
    /// As it is parsed, such as `abandon:1`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.accident, self.choice)
    }
}

/// A text is not a [`Step`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ParseStepError;

impl fmt::Display for ParseStepError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names = WEIGHTS.map(|(accident, _)| accident.to_string());
        write!(f, "expected NAME or NAME:NUMBER, where NAME is one of {}", names.join(", "))
    }
}

impl std::error::Error for ParseStepError {}

impl FromStr for Step {
    type Err = ParseStepError;

    /// `NAME` or `NAME:CHOICE`. The default choice is 0.
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (name, choice) = text.split_once(':').unwrap_or((text, "0"));
        let accident = WEIGHTS.into_iter().find_map(|(accident, _)| accident.to_string().eq(name).then_some(accident));
        Ok(Self::new(accident.ok_or(ParseStepError)?, choice.parse().map_err(|_| ParseStepError)?))
    }
}

const WEIGHTS: [(Accident, usize); 13] = [
    (Accident::Write, 6),
    (Accident::BackUp, 4),
    (Accident::LoseMachine, 1),
    (Accident::BringBack, 3),
    (Accident::Abandon, 3),
    (Accident::Move, 2),
    (Accident::Restore, 2),
    (Accident::FailLoad, 1),
    (Accident::DeleteClaim, 1),
    (Accident::DeleteNamespace, 1),
    (Accident::ChangeBucket, 1),
    (Accident::BackUpCluster, 1),
    (Accident::RestoreCluster, 2),
];

/// The steps of a seed. They do not depend on any library's version, so a reported seed stays valid.
pub fn draw(seed: u64, count: usize) -> Vec<Step> {
    let pool: Vec<Accident> =
        WEIGHTS.iter().flat_map(|&(accident, weight)| std::iter::repeat_n(accident, weight)).collect();
    // Knuth's MMIX generator, of which only the high bits are good.
    let mut state = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let mut next = move || -> usize {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        usize::from((state >> 48) as u16)
    };
    (0..count).map(|_| Step::new(pool[next() % pool.len()], next())).collect()
}

/// The numbers of some writes.
pub type Writes = BTreeSet<u32>;

/// What the application's clients were told, and what its operator has knowingly given up.
#[derive(Debug, Clone, Default)]
pub struct Ledger {
    count: u32,
    /// Every acknowledged write that nobody has asked to destroy.
    kept: Writes,
    /// Those that the operator believes to be in service.
    expected: Writes,
}

impl Ledger {
    /// The number for the next write.
    pub fn next_write(&mut self) -> u32 {
        self.count += 1;
        self.count
    }

    /// The application has acknowledged it.
    pub fn acknowledge(&mut self, write: u32) {
        self.kept.insert(write);
        self.expected.insert(write);
    }

    /// The operator has asked for data that was shown to be of an earlier time, and has these writes.
    pub fn go_back_to(&mut self, writes: &Writes) {
        self.expected.clone_from(writes);
    }

    /// The operator has asked to destroy data, as by deleting its claim. Only the `remaining` writes are left anywhere.
    pub fn destroy_all_but(&mut self, remaining: &Writes) {
        self.kept.retain(|write| remaining.contains(write));
        self.expected.retain(|write| remaining.contains(write));
    }

    /// Whether data has every write that the operator believes to be in service.
    pub fn is_satisfied_by(&self, served: &Writes) -> bool {
        self.expected.is_subset(served)
    }

    /// Judges the end of a step. `anywhere` is on some disk or in some bucket. `served` is what a ready Pod has, and
    /// `is_warned` whether the status has a warning about the claim.
    pub fn judge(&self, anywhere: &Writes, served: Option<&Writes>, is_warned: bool) -> Vec<Violation> {
        let mut found = Vec::new();
        if !self.kept.is_subset(anywhere) {
            found.push(Violation::new("lost-data", format!("the writes {:?} are nowhere", &self.kept - anywhere)));
        }
        if let Some(served) = served.filter(|served| !is_warned && !self.expected.is_subset(served)) {
            let detail = format!("data without the writes {:?} is served in silence", &self.expected - served);
            found.push(Violation::new("stale-data", detail));
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seeds_draw_every_accident() {
        let drawn: BTreeSet<Accident> = (1..=20).flat_map(|seed| draw(seed, 12)).map(|step| step.accident).collect();
        assert_eq!(drawn.len(), WEIGHTS.len());
        assert_ne!(draw(1, 12), draw(2, 12));
    }

    #[test]
    fn a_printed_step_can_be_parsed() {
        for step in draw(1, 200) {
            assert_eq!(step.to_string().parse::<Step>(), Ok(step));
        }
        assert_eq!("back-up-cluster".parse::<Step>(), Ok(Step::new(Accident::BackUpCluster, 0)));
        for text in ["", "backup", "move:", "move:-1"] {
            assert_eq!(text.parse::<Step>(), Err(ParseStepError));
        }
    }

    #[test]
    fn only_a_request_excuses_a_missing_write() {
        let (mut ledger, first, both) = (Ledger::default(), Writes::from([1]), Writes::from([1, 2]));
        ledger.acknowledge(1);
        ledger.acknowledge(2);
        let kinds = |ledger: &Ledger, anywhere: &Writes, is_warned: bool| -> Vec<&str> {
            ledger.judge(anywhere, Some(&first), is_warned).iter().map(|violation| violation.kind).collect()
        };
        assert_eq!(kinds(&ledger, &both, false), ["stale-data"]);
        assert_eq!(kinds(&ledger, &first, true), ["lost-data"]);
        ledger.go_back_to(&first);
        assert!(kinds(&ledger, &both, false).is_empty());
        assert_eq!(kinds(&ledger, &first, false), ["lost-data"]);
        ledger.destroy_all_but(&first);
        assert!(kinds(&ledger, &first, false).is_empty());
    }
}
