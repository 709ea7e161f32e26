//! All values of `--faults`. [`Fault`] and [`DrillArgs`] are released, so the later ones are beside them.

use std::sync::LazyLock;

use clap::builder::{EnumValueParser, PossibleValue};
use clap::{ArgMatches, Args, Command, FromArgMatches, ValueEnum};

use super::{DrillArgs, Fault};

const FAULTS: &str = "faults";

/// A fault after which a machine half works.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Partial {
    /// The leader loses its cluster port, and keeps its clients.
    NoPeersLeader,
    /// A follower loses its cluster port, and keeps its clients.
    NoPeersFollower,
    /// Cut the link between the leader and a follower.
    CutLinkLeader,
    /// Cut the link between two followers.
    CutLinkFollowers,
    /// A follower receives nothing from the leader.
    OneWayLeader,
    /// Partition and reconnect a follower's machine repeatedly, for at least 30 s.
    FlapFollower,
    /// Stop Docker on the leader's machine.
    StopDocker,
    /// Pause Docker on the leader's machine.
    PauseDocker,
    /// Drop calls to the leader's cluster port; its own calls pass.
    BlockInboundLeader,
    /// Drop calls to a follower's cluster port; its own calls pass.
    BlockInboundFollower,
    /// Drop the leader's calls to the cluster port; calls to it pass.
    BlockOutboundLeader,
    /// Drop a follower's calls to the cluster port; calls to it pass.
    BlockOutboundFollower,
    /// Limit each master's uplink to 10 Mbit/s, and write large objects.
    LowBandwidth,
}

/// A value of `--faults`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Choice {
    Whole(Fault),
    Partial(Partial),
}

impl ValueEnum for Choice {
    fn value_variants<'a>() -> &'a [Self] {
        static ALL: LazyLock<Vec<Choice>> = LazyLock::new(|| {
            let whole = Fault::value_variants().iter().copied().map(Choice::Whole);
            whole.chain(Partial::value_variants().iter().copied().map(Choice::Partial)).collect()
        });
        ALL.as_slice()
    }

    fn to_possible_value(&self) -> Option<PossibleValue> {
        match self {
            Self::Whole(fault) => fault.to_possible_value(),
            Self::Partial(fault) => fault.to_possible_value(),
        }
    }
}

/// Options of `barque drill`, whose `--faults` also takes the faults that [`Fault`] lacks.
#[derive(Debug)]
pub struct ExtendedDrillArgs {
    /// The other options. Parsing leaves their `faults` empty; any that are added run first.
    pub base: DrillArgs,
    pub(super) faults: Vec<Choice>,
}

impl From<DrillArgs> for ExtendedDrillArgs {
    fn from(base: DrillArgs) -> Self {
        Self { base, faults: Vec::new() }
    }
}

fn with_all_faults(command: Command) -> Command {
    // Unlike `mut_arg`, this keeps the order of the flags.
    command.mut_args(|flag| {
        if flag.get_id().as_str() == FAULTS { flag.value_parser(EnumValueParser::<Choice>::new()) } else { flag }
    })
}

impl Args for ExtendedDrillArgs {
    fn augment_args(command: Command) -> Command {
        with_all_faults(DrillArgs::augment_args(command))
    }

    fn augment_args_for_update(command: Command) -> Command {
        with_all_faults(DrillArgs::augment_args_for_update(command))
    }
}

impl FromArgMatches for ExtendedDrillArgs {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let mut rest = matches.clone();
        let faults = rest.remove_many::<Choice>(FAULTS).into_iter().flatten().collect();
        Ok(Self { base: DrillArgs::from_arg_matches_mut(&mut rest)?, faults })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        let mut rest = matches.clone();
        if let Some(faults) = rest.remove_many::<Choice>(FAULTS) {
            self.faults = faults.collect();
        }
        self.base.update_from_arg_matches_mut(&mut rest)
    }
}
