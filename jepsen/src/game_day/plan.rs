//! What a seed makes of a game day. No I/O.

use std::time::Duration;

use clap::ValueEnum;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use serde::Serialize;

use crate::partial::plan::Partial;

/// What an administrator does.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Operation {
    Settings,
    RotateKeys,
    RotateCa,
    RotateRecoveryKey,
    Upgrade,
    /// Grows three masters to five, or shrinks them to three.
    Resize,
    /// A master's machine dies for good.
    Replace,
    MoveVolume,
    BackUpVolume,
    /// In place, from its newest backup.
    RestoreVolume,
}

/// What happens in the middle of it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Incident {
    /// The master on which the first command runs loses power for a while.
    CutCommand,
    CutLeader,
    CutNode,
    /// All masters lose power, and go back in time to some backup.
    GoBack,
    /// All masters are lost, and some backup is restored onto new machines.
    LoseMasters,
    /// All masters but one are lost.
    LoseQuorum,
    /// All masters and nodes are lost. The volume comes back from the bucket too.
    LoseEverything,
    /// A machine half works for a while.
    #[value(skip)]
    Partial(Partial),
}

impl Incident {
    const CUTS: [Self; 3] = [Self::CutCommand, Self::CutLeader, Self::CutNode];
    const DISASTERS: [Self; 3] = [Self::GoBack, Self::LoseMasters, Self::LoseQuorum];

    pub fn is_disaster(self) -> bool {
        self == Self::LoseEverything || Self::DISASTERS.contains(&self)
    }

    /// Takes the names of the partial faults too.
    pub fn parser() -> impl TypedValueParser<Value = Self> {
        let own = Self::value_variants().iter().filter_map(ValueEnum::to_possible_value);
        let names = own.chain(Partial::value_variants().iter().filter_map(ValueEnum::to_possible_value));
        PossibleValuesParser::new(names).try_map(|name: String| {
            Self::from_str(&name, false).or_else(|_| Partial::from_str(&name, false).map(Self::Partial))
        })
    }
}

/// Two operations that overlap, a backup, and a fault. Times count from the start of the first.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Round {
    pub operations: [Operation; 2],
    pub second_at: Duration,
    pub backup_at: Duration,
    pub fault: Incident,
    pub fault_at: Duration,
    /// Chooses machines and the backup to restore.
    pub choice: usize,
    /// Whether unfinished operations are cancelled rather than resumed, where both are possible.
    pub cancels: bool,
}

/// Each operation once, or as often as it is `named`; three of five faults are disasters unless `faults` are named.
pub fn draw(random: &mut StdRng, named: &[Operation], faults: &[Incident]) -> Vec<Round> {
    let mut operations = if named.is_empty() { Operation::value_variants().to_vec() } else { named.to_vec() };
    if named.is_empty() {
        operations.shuffle(random);
    }
    let (mut cuts, mut disasters) = (Incident::CUTS, Incident::DISASTERS);
    cuts.shuffle(random);
    disasters.shuffle(random);
    let mut drawn = [cuts[0], cuts[1], disasters[0], disasters[1], Incident::LoseEverything];
    drawn.shuffle(random);
    let faults = if faults.is_empty() { &drawn } else { faults };
    let rounds = operations.chunks(2).zip(faults.iter().cycle()).map(|(pair, fault)| {
        let operations = [pair[0], *pair.last().expect("a chunk is not empty")];
        let longest = if pair.contains(&Operation::Upgrade) { 60_000 } else { 15_000 };
        let fault_at = random.random_range(2_000..longest);
        let mut before_fault = || Duration::from_millis(random.random_range(0..fault_at));
        let (second_at, backup_at) = (before_fault() / 2, before_fault());
        let (choice, cancels) = (usize::from(random.random::<u16>()), random.random_bool(0.5));
        Round {
            operations,
            second_at,
            backup_at,
            fault: *fault,
            fault_at: Duration::from_millis(fault_at),
            choice,
            cancels,
        }
    });
    rounds.collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use rand::SeedableRng;

    use super::*;

    #[test]
    fn a_seed_has_every_operation_and_three_disasters() {
        let plan = |seed| draw(&mut StdRng::seed_from_u64(seed), &[], &[]);
        for seed in 1..=10 {
            let rounds = plan(seed);
            assert_eq!(rounds, plan(seed));
            assert_eq!(rounds.iter().flat_map(|it| it.operations).collect::<BTreeSet<_>>().len(), 10);
            assert_eq!(rounds.iter().filter(|it| it.fault.is_disaster()).count(), 3);
        }
        assert_eq!((1..=10).flat_map(plan).map(|it| it.fault).collect::<BTreeSet<_>>().len(), 7);
    }
}
