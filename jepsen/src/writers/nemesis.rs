//! Makes a scenario out of the shared faults, holds it, and ends it.

use std::time::Duration;

use barque_chaos::Program::{Agent, Docker, Master, Watchdog};
use barque_chaos::hosts::WATCHDOG_TIMEOUT;
use barque_chaos::{Fault, FaultError, Injected, inject};
use barque_tests::hosts::Daemon;
use tokio::time::{Instant, sleep};

use super::scenario::Scenario;
use super::{HOSTS, POLL, STOP_TIME, WriterCluster, freeze};
use crate::failure::Harness;

/// The period of lease renewals, and so the uncertainty of when a lease ends.
const RENEWAL: Duration = Duration::from_secs(2);
/// Added to the wait for the leader to notice a fault.
pub const DETECTION: Duration = Duration::from_secs(8);
/// How long Docker may be silent before the agent reports its Node as not ready.
pub const DOCKER_GRACE: Duration = Duration::from_secs(30);
/// How long a fault outlasts the failover, so that a surviving writer leaves evidence.
const OVERLAP: Duration = Duration::from_secs(3);
const SECOND: Duration = Duration::from_secs(1);

/// One fault, aimed at a writer's host.
pub struct Nemesis<'a> {
    pub cluster: &'a WriterCluster,
    pub fault: Scenario,
    pub host: &'a str,
    /// The leader's host.
    pub leader: &'a str,
    /// The host whose master survives a quorum loss.
    pub survivor: &'a str,
    /// Whether a host that is reset boots at once, rather than after the failover.
    pub reboots: bool,
}

impl Nemesis<'_> {
    /// Holds the faults until `is_replaced` or for `limit`, heals them, and returns whether the former came first.
    pub async fn run(&self, limit: Duration, is_replaced: impl Fn() -> bool) -> Harness<bool> {
        if self.fault == Scenario::Frozen {
            return freeze::during(&self.cluster.hosts, self.host, self.hold(limit, is_replaced)).await;
        }
        let injected = self.inject().await?;
        let replaced = self.hold(limit, is_replaced).await?;
        for fault in injected.into_iter().rev() {
            fault.heal(&self.cluster.hosts)?;
        }
        Ok(replaced)
    }

    async fn inject(&self) -> Harness<Vec<Injected>> {
        let hosts = &self.cluster.hosts;
        let at_once: &[Fault] = match self.fault {
            Scenario::PowerOff => &[Fault::PowerOff],
            Scenario::Partition | Scenario::LeaderChangeInWait => &[Fault::Partition],
            Scenario::PartitionInbound => &[Fault::DropInbound],
            Scenario::PartitionOutbound => &[Fault::DropOutbound],
            Scenario::AgentKilled => &[Fault::Kill(Agent)],
            Scenario::AgentHung | Scenario::AgentHungKilled | Scenario::HolderHungKilled => &[Fault::Hang(Agent)],
            Scenario::DockerHung => &[Fault::Hang(Docker)],
            Scenario::DockerKilled => &[Fault::Kill(Docker)],
            Scenario::DockerHungPartition => &[Fault::Hang(Docker), Fault::Partition],
            Scenario::DockerKilledPartition => &[Fault::Kill(Docker), Fault::Partition],
            Scenario::HolderKilled => &[Fault::Kill(Watchdog)],
            Scenario::HolderHung => &[Fault::Hang(Watchdog)],
            Scenario::Busy => &[Fault::CpuLoad],
            Scenario::AgentCrash
            | Scenario::AgentRestart
            | Scenario::LeaderChange
            | Scenario::QuorumLoss
            | Scenario::Frozen => &[],
        };
        let mut injected = Vec::new();
        for fault in at_once {
            injected.push(inject(hosts, *fault, &[self.host])?);
        }
        // The earliest time at which the holder of a hung agent stops pinging.
        let deadline = (self.cluster.lease + STOP_TIME).saturating_sub(RENEWAL);
        let almost_timeout = WATCHDOG_TIMEOUT.saturating_sub(SECOND);
        match self.fault {
            Scenario::LeaderChangeInWait => {
                sleep(self.cluster.release_wait() / 2).await;
                self.restart(self.leader, Daemon::Master).await;
            }
            Scenario::AgentCrash => self.restart(self.host, Daemon::Agent).await,
            // The wait begins when it has ended. It stays down until the cluster settles.
            Scenario::AgentRestart => hosts.stop(self.host, Daemon::Agent).await,
            Scenario::AgentHungKilled => {
                sleep(deadline + almost_timeout).await;
                injected.extend(self.unless_reset(Fault::Kill(Agent))?);
            }
            Scenario::HolderHungKilled => {
                sleep(deadline).await;
                injected.extend(self.unless_reset(Fault::Hang(Watchdog))?);
                sleep(almost_timeout).await;
                injected.extend(self.unless_reset(Fault::Kill(Watchdog))?);
            }
            Scenario::LeaderChange => self.restart(self.leader, Daemon::Master).await,
            Scenario::QuorumLoss => {
                let lost: Vec<&str> = HOSTS.into_iter().filter(|master| *master != self.survivor).collect();
                injected.push(inject(hosts, Fault::Kill(Master), &lost)?);
            }
            _ => {}
        }
        Ok(injected)
    }

    /// The watchdog may reset the host at any moment.
    fn unless_reset(&self, fault: Fault) -> Result<Option<Injected>, FaultError> {
        match inject(&self.cluster.hosts, fault, &[self.host]) {
            Err(FaultError::NotRunning { .. } | FaultError::Signal(..)) => Ok(None),
            outcome => outcome.map(Some),
        }
    }

    async fn hold(&self, limit: Duration, is_replaced: impl Fn() -> bool) -> Harness<bool> {
        let end = Instant::now() + limit;
        while Instant::now() < end {
            if self.reboots && self.fault != Scenario::PowerOff && self.cluster.hosts.bed().host(self.host).is_err() {
                self.cluster.hosts.revive(self.host)?;
            }
            if is_replaced() {
                sleep(OVERLAP).await;
                return Ok(true);
            }
            sleep(POLL).await;
        }
        Ok(false)
    }

    async fn restart(&self, host: &str, daemon: Daemon) {
        self.cluster.hosts.kill(host, daemon).await;
        self.cluster.hosts.start(host, daemon);
    }
}
