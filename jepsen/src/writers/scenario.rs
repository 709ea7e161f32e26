//! The values of `--faults` in a run on test hosts, and what each may do to the cluster.

use clap::ValueEnum;
use serde::Serialize;

/// What is done to the writer's host, or to the masters.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Scenario {
    /// The host loses power.
    PowerOff,
    /// The host is partitioned from all others.
    Partition,
    /// The host receives nothing from the others.
    PartitionInbound,
    /// The others receive nothing from the host.
    PartitionOutbound,
    /// The host is partitioned, and the leader is killed and restarted during the wait.
    LeaderChangeInWait,
    /// The agent is killed and stays down.
    AgentKilled,
    /// The agent is killed and restarted at once.
    AgentCrash,
    /// The agent hangs.
    AgentHung,
    /// The agent hangs, and is killed just before the reset.
    AgentHungKilled,
    /// The agent is stopped gracefully, and stays down for longer than the wait.
    AgentRestart,
    /// Docker hangs.
    DockerHung,
    /// Docker is killed; its containers keep running.
    DockerKilled,
    /// Docker hangs on a partitioned host.
    DockerHungPartition,
    /// Docker is killed on a partitioned host.
    DockerKilledPartition,
    /// The watchdog's holder is killed.
    HolderKilled,
    /// The watchdog's holder hangs.
    HolderHung,
    /// The agent hangs. The holder hangs just before its deadline, and is killed just before the reset.
    HolderHungKilled,
    /// The leader is killed and restarted.
    LeaderChange,
    /// Two of the three masters are down for longer than the wait.
    QuorumLoss,
    /// All processors are busy for --busy-seconds. Not among the default faults.
    Busy,
    /// The host freezes with its watchdog, and wakes after the failover. Without --ceph, there are two writers then.
    Frozen,
}

/// What a fault means for a fenced writer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Expected {
    /// Its container must keep running.
    Undisturbed,
    /// Another container must take over while the fault lasts.
    Replaced,
    /// It need only write again after the repair.
    Recovered,
}

impl Scenario {
    /// The faults of a run that names none.
    pub fn defaults() -> Vec<Self> {
        Self::value_variants().iter().copied().filter(|fault| !matches!(fault, Self::Busy | Self::Frozen)).collect()
    }

    /// Its name on the command line.
    pub fn name(self) -> String {
        self.to_possible_value().map_or_else(String::new, |value| value.get_name().to_owned())
    }

    pub fn expected(self) -> Expected {
        match self {
            Self::AgentRestart | Self::LeaderChange | Self::Busy => Expected::Undisturbed,
            Self::PowerOff
            | Self::Frozen
            | Self::Partition
            | Self::PartitionInbound
            | Self::PartitionOutbound
            | Self::LeaderChangeInWait
            | Self::AgentKilled
            | Self::AgentHung
            | Self::AgentHungKilled
            | Self::DockerHungPartition
            | Self::DockerKilledPartition
            | Self::HolderHungKilled => Expected::Replaced,
            Self::AgentCrash
            | Self::DockerHung
            | Self::DockerKilled
            | Self::HolderKilled
            | Self::HolderHung
            | Self::QuorumLoss => Expected::Recovered,
        }
    }

    /// Whether the writer's host must not be reset, and its other Pods must keep their containers.
    pub fn spares_host(self) -> bool {
        self.expected() == Expected::Undisturbed
            || matches!(
                self,
                Self::Partition
                    | Self::PartitionInbound
                    | Self::PartitionOutbound
                    | Self::LeaderChangeInWait
                    | Self::QuorumLoss
            )
    }
}
