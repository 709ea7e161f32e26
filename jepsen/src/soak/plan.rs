//! What a seed makes of a soak. No I/O.

use clap::ValueEnum;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};
use serde::Serialize;

/// One thing that happens to the cluster. The next begins when the cluster is well again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Event {
    /// From the last release; the first event.
    #[value(skip)]
    Upgrade,
    Deploy,
    Rollback,
    HelmUpgrade,
    HelmRollback,
    Drain,
    RebootNode,
    RebootMaster,
    RestartDocker,
    Settings,
    RotateKeys,
    RotateCa,
    RotateRecoveryKey,
    ReplaceMaster,
    ReplaceNode,
    CutNode,
    CutLeader,
    HangMaster,
    PartitionMaster,
    /// On new machines; the last event.
    #[value(skip)]
    Restore,
}

impl Event {
    /// Whether a message with this finding's code can be true.
    pub fn explains(self, code: &str) -> bool {
        if code == "QuorumLost" { matches!(self, Self::PartitionMaster | Self::Restore) } else { self.is_fault() }
    }

    /// Whether it stops something that was not drained.
    pub fn is_fault(self) -> bool {
        self >= Self::CutNode || matches!(self, Self::RebootMaster | Self::RestartDocker | Self::ReplaceMaster)
    }

    pub fn name(self) -> String {
        serde_json::json!(self).as_str().expect("a variant is a string").to_owned()
    }
}

/// The `named` events in their order, or else all events in ever new orders. Each has a number that chooses its machine.
pub fn draw(seed: u64, named: &[Event]) -> impl Iterator<Item = (Event, usize)> {
    let mut random = StdRng::seed_from_u64(seed);
    let deck = move || {
        let mut events = named.to_vec();
        if named.is_empty() {
            // Users deploy more often than they do anything else.
            events = [Event::value_variants(), &[Event::Deploy; 4], &[Event::HelmUpgrade; 2]].concat();
            events.shuffle(&mut random);
        }
        events.into_iter().map(|event| (event, usize::from(random.random::<u16>()))).collect::<Vec<_>>()
    };
    std::iter::repeat_with(deck).take(if named.is_empty() { usize::MAX } else { 1 }).flatten()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn a_seed_fixes_the_order_and_soon_has_every_event() {
        let plan = |seed| draw(seed, &[]).take(24).collect::<Vec<_>>();
        assert_eq!(plan(1), plan(1));
        assert_ne!(plan(1), plan(2));
        assert!(
            plan(1).iter().map(|(event, _)| event).collect::<BTreeSet<_>>().into_iter().eq(Event::value_variants())
        );
        let named = [Event::Drain, Event::Deploy];
        assert!(draw(1, &named).map(|(event, _)| event).eq(named));
    }
}
