//! What can go wrong on a machine.

#[cfg(target_os = "linux")]
use crate::hosts::BedError;

/// A program on a machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Program {
    /// Its master and its agent, whichever it has.
    Barque,
    /// `barque server`
    Master,
    /// `barque agent`
    Agent,
    /// The Docker engine.
    Docker,
    /// `barque watchdog`, which holds the watchdog device.
    Watchdog,
}

/// One fault. Whom it hits, and when, is up to the caller of [`inject`](crate::inject()).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// SIGKILL. Healing starts the program again.
    Kill(Program),
    /// SIGTERM. For Docker, injection waits until it has stopped its containers. Healing starts the program again.
    Terminate(Program),
    /// SIGSTOP.
    Hang(Program),
    /// The program runs for only a fifth of the time.
    Throttle(Program),
    /// The victims reach each other, and nothing else.
    Partition,
    /// The victims receive nothing from other hosts.
    DropInbound,
    /// Other hosts receive nothing from the victims.
    DropOutbound,
    /// Processes and kernel state are lost, and the disk stays. Healing boots the machine.
    PowerOff,
    /// All CPUs are busy. The machines share them, so it hits all.
    CpuLoad,
    /// Writes to the program's data directory block.
    HungDisk(Program),
    /// The program's data directory has no free space.
    FullDisk(Program),
    /// The program's data directory refuses writes, as after an I/O error. Healing reboots a test host.
    ReadOnlyDisk(Program),
    /// Exactly two victims lose each other, and reach all others.
    CutLink,
    /// Of exactly two victims, the second receives nothing from the first.
    OneWay,
    /// The victims lose the cluster port in both directions, and keep their clients. That hits their agents too.
    NoPeers,
    /// Each victim is partitioned for ten seconds and connected for ten, again and again.
    Flap,
    /// A firewall drops calls to the victims' cluster port. Their own calls, and the responses to those, pass.
    BlockInboundCalls,
    /// A firewall drops the victims' calls to any cluster port. Calls to them, and their responses, pass.
    BlockOutboundCalls,
    /// Each victim sends at most 10 Mbit/s, to peers and clients together.
    LowBandwidth,
}

impl Fault {
    /// Whether it is a state that goes on until it is healed, and not an event.
    pub fn lasts(self) -> bool {
        !matches!(self, Self::Kill(_) | Self::Terminate(_))
    }

    /// Whether the rest of a cluster must do without its victims. Of the two ends of a link, it keeps one.
    pub fn removes_victims(self) -> bool {
        !matches!(self, Self::Throttle(_) | Self::CpuLoad | Self::LowBandwidth)
    }

    /// What a person does to a machine to inject it, and to heal it.
    pub fn instructions(self) -> (&'static str, &'static str) {
        match self {
            Self::Terminate(Program::Docker) => ("stop docker.socket and docker.service on", "start Docker on"),
            Self::Hang(Program::Docker) => ("pause (kill -STOP) dockerd on", "resume (kill -CONT) dockerd on"),
            Self::Kill(_) => ("kill -9", "start"),
            Self::Terminate(_) => ("stop", "start"),
            Self::Hang(_) => ("pause (kill -STOP)", "resume (kill -CONT)"),
            Self::Throttle(_) => {
                ("slow down (tc qdisc add dev DEVICE root netem delay 200ms)", "stop throttling (tc qdisc del)")
            }
            Self::Partition => ("disconnect", "reconnect"),
            Self::DropInbound => ("drop all packets to", "stop dropping packets to"),
            Self::DropOutbound => ("drop all packets from", "stop dropping packets from"),
            Self::PowerOff => ("power off the machine of", "power on the machine of"),
            Self::CpuLoad => ("load all CPUs of", "end the load on"),
            Self::HungDisk(_) => ("freeze the data disk (fsfreeze --freeze) of", "thaw the data disk of"),
            Self::FullDisk(_) => ("fill the data disk of", "free the data disk of"),
            Self::ReadOnlyDisk(_) => ("fail the data disk (mount -o remount,abort) of", "reboot the machine of"),
            Self::CutLink => ("drop all packets between", "stop dropping packets between"),
            Self::OneWay => ("drop all packets from the first to the second of", "stop dropping packets between"),
            Self::NoPeers => ("block the cluster port, inbound and outbound, on", "unblock the cluster port on"),
            Self::Flap => ("disconnect and reconnect, again and again,", "reconnect"),
            Self::BlockInboundCalls => ("drop inbound packets to the cluster port on", "unblock the cluster port on"),
            Self::BlockOutboundCalls => ("drop outbound packets to the cluster port on", "unblock the cluster port on"),
            Self::LowBandwidth => (
                "limit the uplink (tc qdisc add dev DEVICE root tbf rate 10mbit burst 64k latency 20ms) of",
                "remove the limit (tc qdisc del dev DEVICE root) of",
            ),
        }
    }
}

/// Why a fault cannot be injected or healed.
#[derive(Debug, thiserror::Error)]
pub enum FaultError {
    /// The machines are processes or namespaces, and no whole hosts.
    #[error("this fault needs test hosts")]
    NeedsHosts,
    /// The data directory is on a file system that others use too.
    #[error("disk faults need test hosts that were created with data disks")]
    NeedsDataDisks,
    /// A link has two ends.
    #[error("{0:?} needs exactly two different victims")]
    NeedsTwoVictims(Fault),
    /// The machines do not have this fault.
    #[error("{0:?} cannot be injected here")]
    Unsupported(Fault),
    /// Docker has ignored SIGTERM.
    #[error("Docker has not stopped")]
    DockerRuns,
    /// There is no process to hit.
    #[error("{program:?} does not run on {machine}")]
    NotRunning {
        /// Which.
        program: Program,
        /// Where.
        machine: String,
    },
    /// The machines do not know how.
    #[error("{0:?} cannot be started here")]
    CannotStart(Program),
    /// The kernel refuses a signal.
    #[error("process {0}: {1}")]
    Signal(u32, nix::errno::Errno),
    /// Test hosts fail.
    #[cfg(target_os = "linux")]
    #[error(transparent)]
    Hosts(#[from] BedError),
    /// Other [`Machines`](crate::Machines) fail.
    #[error(transparent)]
    Machines(Box<dyn std::error::Error + Send + Sync>),
}
