//! What the nemesis can draw: faults with their victims, and operations.

use std::time::Duration;

use clap::ValueEnum;
use serde::Serialize;

/// How long a node is in [`Scenario::Exile`] altogether: time for those that replace it.
pub const EXILE: Duration = Duration::from_secs(32);

/// What happened when, for the report.
#[derive(Debug, Clone, Serialize)]
pub struct Event {
    /// Nanoseconds since the run began.
    pub from: u64,
    /// When it was undone.
    pub to: u64,
    /// Which kind.
    pub fault: Scenario,
    /// Whom it hit.
    pub victims: Vec<String>,
    /// What exactly, where there is more to say.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub detail: String,
}

/// A value of `--faults`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, ValueEnum, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Scenario {
    /// kill -9 of one member, started again later.
    Kill,
    /// kill -9 of the leader, started again later.
    KillLeader,
    /// kill -9 of all masters at once.
    Outage,
    /// SIGTERM, and a start later.
    Restart,
    /// All masters are restarted, one after another.
    Rolling,
    /// SIGSTOP, and SIGCONT later.
    Pause,
    /// The same for the leader.
    PauseLeader,
    /// Short stops, again and again: a slow machine.
    Stutter,
    /// The masters fall into two halves.
    Halves,
    /// Each master hears only one of its neighbours.
    Ring,
    /// The leader hears nobody and is heard by nobody.
    IsolateLeader,
    /// One member's packets to another get lost, not those back.
    OneWay,
    /// Two halves that share one master.
    Bridge,
    /// One agent is cut off, or all of them.
    IsolateAgents,
    /// A third of all packets between masters get lost.
    Lossy,
    /// Little gets through between one master and all others.
    SlowLink,
    /// Packets to and from a member take long, as over a long distance.
    Delay,
    /// A node with containers is cut off for so long that it fences itself;
    /// then it is declared dead and replaced; then it comes back.
    Exile,
    /// A wall clock jumps, or goes too fast or too slowly.
    Clock,
    /// A master's power is cut: what its disk had not synced is lost.
    PowerCut,
    /// The power of all masters is cut at once.
    PowerOutage,
    /// It is, while followers have entries that the leader has not synced yet; and
    /// the leader is back first.
    LeaderBehind,
    /// Every sync of a disk takes long.
    SlowDisk,
    /// A disk is full, or nearly.
    FullDisk,
    /// Writes and syncs of a disk fail now and then.
    BrokenDisk,
    /// A master finds bits flipped in its data.
    Corrupt,
    /// A master finds an older copy of its data.
    OldCopy,
    /// A master finds an empty disk.
    LostDisk,
    /// One master is cut off, another one forgets what it acknowledged
    /// meanwhile, the leader dies: the first two must not decide alone.
    Amnesia,
    /// A master stalls, fails or crashes at a place in its code.
    Place,
    /// Leadership is handed over.
    HandOver,
    /// A member without a vote comes, and goes again.
    Learner,
    /// A master is removed, and joins again with nothing, under another id.
    Replace,
    /// A master gets a new certificate and key.
    Certificate,
    /// The next step of replacing the certificate authority.
    Authority,
    /// The next step of rotating the keys that encrypt what is stored; all masters
    /// are restarted for it, one after another.
    Keys,
    /// A master is restarted with another version.
    Upgrade,
    /// Half way, all masters are lost and begin anew with a backup.
    Restore,
    /// The largest possible minority of masters loses its disks at once.
    LostMinority,
    /// A majority loses its disks, has to wait, and `barque recover` is run.
    LostMajority,
    /// All masters have slow fsyncs; availability is judged meanwhile.
    SustainedSlowDisks,
    /// All masters are far apart; availability is judged meanwhile.
    LongRoundTrips,
    /// The storage quota is filled, the leader killed, and the space freed.
    StorageQuota,
    /// A firewall drops calls to a master's cluster port; the others must serve.
    BlockInbound,
    /// A firewall drops a master's calls to the cluster port; the others must serve.
    BlockOutbound,
    /// Each master sends at most 10 Mbit/s; large writes must succeed without an election.
    LowBandwidth,
    /// A second master joins while the first one's cluster port is closed, and is switched off.
    BlockedJoin,
}

/// How a master forgets in [`Scenario::Amnesia`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Forgetting {
    /// It finds an older copy of its data, if there is one yet.
    OldCopy,
    /// The end of its log is damaged.
    TornLog,
    /// It finds nothing.
    EmptyDisk,
}

impl Forgetting {
    /// All ways.
    pub const ALL: &'static [Self] = &[Self::OldCopy, Self::TornLog, Self::EmptyDisk];
}

impl Scenario {
    /// The faults of a run that names none.
    pub fn defaults() -> Vec<Self> {
        Self::value_variants().iter().copied().filter(|fault| !fault.is_opt_in()).collect()
    }

    /// Whether it has to be named: it takes long, or is meant for five masters.
    pub fn is_opt_in(self) -> bool {
        self.runs_alone() || matches!(self, Self::LostMinority | Self::LostMajority)
    }

    /// Whether availability is judged during it, so that no other fault may overlap.
    pub fn runs_alone(self) -> bool {
        matches!(self, Self::SustainedSlowDisks | Self::LongRoundTrips | Self::StorageQuota)
            || matches!(self, Self::BlockInbound | Self::BlockOutbound | Self::LowBandwidth | Self::BlockedJoin)
    }

    /// Whether it is injected once, between two parts of a run, instead of by the nemesis.
    pub fn is_disaster(self) -> bool {
        matches!(self, Self::Restore | Self::LostMajority)
    }

    /// Whether it needs a disk of our own.
    pub fn needs_disk(self) -> bool {
        use Scenario::{BrokenDisk, FullDisk, LeaderBehind, PowerCut, PowerOutage, SlowDisk};
        self.costs_data()
            || self == Self::SustainedSlowDisks
            || matches!(self, PowerCut | PowerOutage | LeaderBehind | SlowDisk | FullDisk | BrokenDisk)
    }

    /// Whether a master is no copy of the data any more afterwards.
    pub fn costs_data(self) -> bool {
        matches!(
            self,
            Self::Corrupt | Self::OldCopy | Self::LostDisk | Self::Amnesia | Self::LostMinority | Self::LostMajority
        )
    }

    /// Whether its victims are not to be touched meanwhile. Others may well be
    /// killed while packets of theirs get lost.
    pub fn holds(self) -> bool {
        use Scenario::{
            Authority, Bridge, Certificate, Clock, Halves, HandOver, IsolateAgents, IsolateLeader, Learner,
        };
        use Scenario::{Delay, Keys, Lossy, OneWay, Ring, Rolling, SlowLink};
        !matches!(self, Halves | Ring | IsolateLeader | OneWay | Bridge | IsolateAgents | Lossy | SlowLink | Clock)
            && !matches!(self, Delay | Keys | Certificate | Authority | HandOver | Rolling | Learner)
    }

    /// How long it lasts, if that is not a matter of chance.
    pub fn lasts(self) -> Option<Duration> {
        match self {
            Self::Exile => Some(EXILE),
            // These are over when `begin` returns.
            _ => self.runs_alone().then_some(Duration::ZERO),
        }
    }

    /// Its name, as in options.
    pub fn name(self) -> String {
        self.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
    }
}
