//! What a fault does, and which masters it hits.

use std::time::Duration;

use barque_admin::pace::Pace;
use barque_admin::remote::{Remote, RemoteError};
use barque_admin::routes::GetStatus;
use barque_chaos::Fault::{
    BlockInboundCalls, BlockOutboundCalls, CutLink, Flap, Hang, Kill, LowBandwidth, NoPeers, OneWay, Partition,
    PowerOff, Terminate, Throttle,
};
use barque_chaos::Program::{Barque, Docker};
use barque_raft_model::majority;
use rand::seq::SliceRandom as _;
use serde::Deserialize;
use tokio::time::Instant;

use super::{DrillError, Fault};

/// A master as the cluster describes it.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Master {
    /// Its name.
    pub name: String,
    /// Where clients reach it.
    pub url: String,
    /// Its zone.
    #[serde(default)]
    pub zone: String,
    /// What it is at the moment.
    pub role: String,
    /// Whether it votes.
    pub voter: bool,
    /// Whether it answers.
    pub reachable: bool,
    /// Entries that it lacks.
    pub lag: Option<u64>,
}

impl Master {
    /// Whether clients can ask it.
    pub fn serves(&self) -> bool {
        self.reachable && self.role != "witness" && !self.url.is_empty()
    }
}

/// The cluster at a moment.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Cluster {
    /// Its term.
    pub term: u64,
    /// Who leads.
    pub leader: Option<String>,
    /// How many more voters can fail.
    #[serde(default)]
    pub tolerates: usize,
    /// All members.
    pub members: Vec<Master>,
}

/// For one look: a connection to a master that was cut off may hang.
const LOOK_TIMEOUT: Duration = Duration::from_secs(5);
/// Entries that a member may lack and still count as settled.
const SMALL_LAG: u64 = 1_000;

impl Cluster {
    /// Asks how it is.
    ///
    /// # Errors
    /// When nobody answers.
    pub async fn look(entry: &Remote) -> Result<Self, RemoteError> {
        let status = entry.call(GetStatus {}).await?.json;
        Ok(serde_json::from_value(status).map_err(|error| entry.malformed(error))?)
    }

    /// Why a fault now would be careless.
    pub fn unfit(&self) -> Option<String> {
        if self.leader.is_none() {
            return Some("there is no leader".to_owned());
        }
        let down: Vec<_> = self.members.iter().filter(|member| !member.reachable).map(|member| &*member.name).collect();
        if !down.is_empty() {
            return Some(format!("{} cannot be reached", down.join(", ")));
        }
        // Members tell it soon after their start.
        let hidden = self.members.iter().find(|member| member.role != "witness" && member.url.is_empty());
        if let Some(hidden) = hidden {
            return Some(format!("{} has not reported its API address yet", hidden.name));
        }
        let behind = self.members.iter().find(|member| member.lag.is_some_and(|lag| lag > SMALL_LAG));
        behind.map(|member| format!("{} is {} entries behind", member.name, member.lag.unwrap_or_default()))
    }

    /// Waits until everybody is there again.
    ///
    /// # Errors
    /// When that takes longer than the deadline.
    pub async fn settled(entry: &Remote, deadline: Duration) -> Result<Self, DrillError> {
        Self::tolerating(entry, 0, deadline).await
    }

    /// As [`Self::settled`], and until so many voters can fail. A master that responds may still be unfit.
    pub async fn tolerating(entry: &Remote, failures: usize, deadline: Duration) -> Result<Self, DrillError> {
        let end = Instant::now() + deadline;
        let mut pace = Pace::quick();
        loop {
            let look = tokio::time::timeout(LOOK_TIMEOUT, Self::look(entry)).await;
            let problem = match look.unwrap_or_else(|_| Err(entry.silent())) {
                Ok(cluster) => match cluster.unfit() {
                    None if cluster.tolerates < failures => "a master is still unfit, or a link is down".to_owned(),
                    None => return Ok(cluster),
                    Some(problem) => problem,
                },
                Err(error) => error.to_string(),
            };
            if Instant::now() > end {
                return Err(DrillError::Unfit(problem));
            }
            pace.pause().await;
        }
    }

    /// Whom a fault hits.
    ///
    /// # Errors
    /// When there is nobody, or the cluster would not survive it.
    pub fn victims(&self, fault: Fault) -> Result<Vec<Master>, DrillError> {
        let leads = |member: &&Master| Some(&member.name) == self.leader.as_ref();
        let leader =
            self.members.iter().find(leads).ok_or_else(|| DrillError::Unfit("there is no leader".to_owned()))?;
        let mut others: Vec<_> = self.members.iter().filter(|member| !leads(member) && member.voter).collect();
        others.shuffle(&mut rand::rng());
        let mut follower =
            |which: &str| others.pop().cloned().ok_or_else(|| DrillError::Unfit(format!("there is no {which}")));
        let mut victims: Vec<Master> = match fault.target() {
            Target::Follower => vec![follower("follower")?],
            Target::Zone => self.members.iter().filter(|member| member.zone == leader.zone).cloned().collect(),
            Target::Leader => vec![leader.clone()],
            Target::All => self.members.clone(),
        };
        let voters = self.members.iter().filter(|member| member.voter).count();
        let lost = victims.iter().filter(|member| member.voter).count();
        if fault.means().removes() && voters - lost < majority(voters) {
            let names: Vec<_> = victims.iter().map(|victim| victim.name.as_str()).collect();
            return Err(DrillError::Unfit(format!(
                "without {} only {} of {voters} voters are left, which is no quorum",
                names.join(", "),
                voters - lost
            )));
        }
        // The cluster needs to do without only one end of a link.
        if matches!(fault.means(), Means::Inject(CutLink | OneWay)) {
            victims.push(follower("follower for the other end of the link")?);
        }
        Ok(victims)
    }
}

/// What is done to a master.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Means {
    /// A fault of the shared library.
    Inject(barque_chaos::Fault),
    /// It hands over.
    Transfer,
    /// Whatever a command does.
    Command,
}

/// To which masters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Target {
    /// The leader.
    Leader,
    /// Another voter.
    Follower,
    /// All members in the leader's zone, and its nodes.
    Zone,
    /// All members.
    All,
}

impl Means {
    pub(super) const PARTITION: Self = Self::Inject(Partition);
    pub(super) const POWER_OFF: Self = Self::Inject(PowerOff);
    pub(super) const FLAP: Self = Self::Inject(Flap);
    pub(super) const LOW_BANDWIDTH: Self = Self::Inject(LowBandwidth);

    /// Whether it goes on until it is ended.
    pub fn lasts(self) -> bool {
        if let Self::Inject(fault) = self { fault.lasts() || self.hits_docker() } else { self == Self::Command }
    }

    pub(super) fn hits_docker(self) -> bool {
        matches!(self, Self::Inject(Terminate(Docker) | Hang(Docker)))
    }

    /// Whether it hits the network of the victims' machines, and so all masters there.
    pub(super) fn drops_packets(self) -> bool {
        matches!(self, Self::Inject(Partition | PowerOff | NoPeers | CutLink | OneWay | Flap)) || self.blocks_calls()
    }

    /// Whether it is a firewall that works in one direction.
    pub(super) fn blocks_calls(self) -> bool {
        matches!(self, Self::Inject(BlockInboundCalls | BlockOutboundCalls))
    }

    /// Whether the Pods on the victims' machines may be restarted or replaced.
    pub(super) fn costs_pods(self) -> bool {
        matches!(self, Self::POWER_OFF | Self::FLAP) || self.hits_docker()
    }

    /// Whether the others must do without the victims.
    fn removes(self) -> bool {
        if let Self::Inject(fault) = self { fault.removes_victims() } else { self == Self::Command }
    }
}

impl Fault {
    /// What is done.
    pub fn means(self) -> Means {
        match self {
            Self::KillLeader | Self::KillFollower | Self::KillZone => Means::Inject(Kill(Barque)),
            Self::PauseLeader | Self::PauseFollower | Self::PauseZone => Means::Inject(Hang(Barque)),
            Self::CutLeader | Self::CutFollower | Self::CutZone => Means::PARTITION,
            Self::SlowLeader | Self::SlowFollower | Self::SlowZone => Means::Inject(Throttle(Barque)),
            Self::PowerOffLeader | Self::PowerOffFollower | Self::PowerOffZone => Means::POWER_OFF,
            Self::StopLeader => Means::Inject(Terminate(Barque)),
            Self::Transfer => Means::Transfer,
            Self::CommandLeader => Means::Command,
            Self::NoPeersLeader | Self::NoPeersFollower => Means::Inject(NoPeers),
            Self::CutLinkLeader | Self::CutLinkFollowers => Means::Inject(CutLink),
            Self::OneWayLeader => Means::Inject(OneWay),
            Self::FlapFollower => Means::FLAP,
            Self::StopDocker => Means::Inject(Terminate(Docker)),
            Self::PauseDocker => Means::Inject(Hang(Docker)),
            Self::BlockInboundLeader | Self::BlockInboundFollower => Means::Inject(BlockInboundCalls),
            Self::BlockOutboundLeader | Self::BlockOutboundFollower => Means::Inject(BlockOutboundCalls),
            Self::LowBandwidth => Means::LOW_BANDWIDTH,
        }
    }

    /// Whether the victims' machines half work during it.
    pub fn is_partial(self) -> bool {
        let means = self.means();
        matches!(means, Means::Inject(NoPeers | CutLink | OneWay | Flap | LowBandwidth))
            || means.hits_docker()
            || means.blocks_calls()
    }

    /// Whether somebody else must lead afterwards. A leader that has lost one link may stay.
    pub fn replaces_leader(self) -> bool {
        if self.is_partial() {
            return matches!(self, Self::NoPeersLeader | Self::BlockInboundLeader | Self::BlockOutboundLeader);
        }
        self.target() != Target::Follower && !matches!(self.means(), Means::Inject(Throttle(_)) | Means::Command)
    }

    /// To whom. The other end of a link is a follower.
    pub fn target(self) -> Target {
        match self {
            Self::KillFollower
            | Self::PauseFollower
            | Self::CutFollower
            | Self::SlowFollower
            | Self::PowerOffFollower
            | Self::NoPeersFollower
            | Self::CutLinkFollowers
            | Self::FlapFollower
            | Self::BlockInboundFollower
            | Self::BlockOutboundFollower => Target::Follower,
            Self::LowBandwidth => Target::All,
            Self::KillZone | Self::PauseZone | Self::CutZone | Self::SlowZone | Self::PowerOffZone => Target::Zone,
            _ => Target::Leader,
        }
    }
}
