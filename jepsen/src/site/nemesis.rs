//! Injects a fault, holds it, and ends it.

use std::time::Duration;

use barque_netns::bed::WATCHDOG_TIMEOUT;
use barque_tests::hosts::Daemon;
use barque_tests::process;
use nix::sys::signal::Signal;
use tokio::time::{Instant, sleep};

use super::fault::Fault;
use super::{HOSTS, POLL, Program, STOP_TIME, Site};
use crate::cluster::Harness;

/// The period of lease renewals, and so the uncertainty of when a lease ends.
const RENEWAL: Duration = Duration::from_secs(2);
/// Added to the wait for the leader to notice a fault.
pub const DETECTION: Duration = Duration::from_secs(8);
/// How long Docker may be silent before the agent reports its Node as not ready.
pub const DOCKER_GRACE: Duration = Duration::from_secs(30);
/// How long a fault outlasts the failover, so that a surviving writer leaves evidence.
const OVERLAP: Duration = Duration::from_secs(3);
const SECOND: Duration = Duration::from_secs(1);
const BUSY_THREADS_PER_PROCESSOR: usize = 4;

/// One fault, aimed at a writer's host.
pub struct Nemesis<'a> {
    pub site: &'a Site,
    pub fault: Fault,
    pub host: &'a str,
    /// The leader's host.
    pub leader: &'a str,
    /// The host whose master survives a quorum loss.
    pub survivor: &'a str,
    /// Whether a host that is reset boots at once, rather than after the failover.
    pub reboots: bool,
    /// How long [`Fault::Busy`] lasts.
    pub busy: Duration,
}

impl Nemesis<'_> {
    /// Holds the fault until `is_replaced` or for `limit`, and returns whether the former came first.
    /// What was killed stays down.
    pub async fn run(&self, limit: Duration, is_replaced: impl Fn() -> bool) -> Harness<bool> {
        self.inject().await?;
        let replaced = self.hold(limit, is_replaced).await?;
        self.site.hosts.bed().heal(&[self.host])?;
        self.filter("add table bridge nemesis; delete table bridge nemesis")?;
        for program in [Program::Holder, Program::Docker, Program::Agent] {
            self.signal_if_running(program, Signal::SIGCONT);
        }
        Ok(replaced)
    }

    async fn inject(&self) -> Harness<()> {
        let (hosts, host) = (&self.site.hosts, self.host);
        // The earliest time at which the holder of a hung agent stops pinging.
        let deadline = (self.site.lease + STOP_TIME).saturating_sub(RENEWAL);
        let almost_timeout = WATCHDOG_TIMEOUT.saturating_sub(SECOND);
        match self.fault {
            Fault::PowerOff => hosts.bed().power_off(host)?,
            Fault::Partition => hosts.bed().partition(&[host])?,
            Fault::PartitionInbound => self.drop_packets("daddr")?,
            Fault::PartitionOutbound => self.drop_packets("saddr")?,
            Fault::LeaderChangeInWait => {
                hosts.bed().partition(&[host])?;
                sleep(self.site.release_wait() / 2).await;
                self.restart(self.leader, Daemon::Master).await;
            }
            Fault::AgentKilled => hosts.kill(host, Daemon::Agent).await,
            Fault::AgentCrash => self.restart(host, Daemon::Agent).await,
            Fault::AgentHung => self.signal(Program::Agent, Signal::SIGSTOP)?,
            Fault::AgentHungKilled => {
                self.signal(Program::Agent, Signal::SIGSTOP)?;
                sleep(deadline + almost_timeout).await;
                self.signal_if_running(Program::Agent, Signal::SIGKILL);
            }
            Fault::AgentRestart => hosts.stop(host, Daemon::Agent).await,
            Fault::DockerHung => self.signal(Program::Docker, Signal::SIGSTOP)?,
            Fault::DockerKilled => self.signal(Program::Docker, Signal::SIGKILL)?,
            Fault::DockerHungPartition => {
                self.signal(Program::Docker, Signal::SIGSTOP)?;
                hosts.bed().partition(&[host])?;
            }
            Fault::DockerKilledPartition => {
                self.signal(Program::Docker, Signal::SIGKILL)?;
                hosts.bed().partition(&[host])?;
            }
            Fault::HolderKilled => self.signal(Program::Holder, Signal::SIGKILL)?,
            Fault::HolderHung => self.signal(Program::Holder, Signal::SIGSTOP)?,
            Fault::HolderHungKilled => {
                self.signal(Program::Agent, Signal::SIGSTOP)?;
                sleep(deadline).await;
                self.signal_if_running(Program::Holder, Signal::SIGSTOP);
                sleep(almost_timeout).await;
                self.signal_if_running(Program::Holder, Signal::SIGKILL);
            }
            Fault::LeaderChange => self.restart(self.leader, Daemon::Master).await,
            Fault::QuorumLoss => {
                for master in HOSTS.into_iter().filter(|master| *master != self.survivor) {
                    hosts.kill(master, Daemon::Master).await;
                }
            }
            Fault::Busy => keep_busy(self.busy)?,
        }
        Ok(())
    }

    async fn hold(&self, limit: Duration, is_replaced: impl Fn() -> bool) -> Harness<bool> {
        let end = Instant::now() + limit;
        while Instant::now() < end {
            if self.reboots && self.fault != Fault::PowerOff && self.site.hosts.bed().host(self.host).is_err() {
                self.site.start_host(self.host)?;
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
        self.site.hosts.kill(host, daemon).await;
        self.site.hosts.start(host, daemon);
    }

    fn signal(&self, program: Program, signal: Signal) -> Harness<()> {
        if self.site.pids(self.host, program).is_empty() {
            return Err(format!("{program:?} does not run on {}", self.host).into());
        }
        self.signal_if_running(program, signal);
        Ok(())
    }

    fn signal_if_running(&self, program: Program, signal: Signal) {
        for pid in self.site.pids(self.host, program) {
            // The host may be reset at any moment.
            let _ = process::signal(pid, signal);
        }
    }

    /// Drops the packets between hosts that have the writer's host as `saddr` or `daddr`.
    fn drop_packets(&self, field: &str) -> Harness<()> {
        let address = self.site.hosts.ipv4(self.host);
        self.filter(&format!(
            "add table bridge nemesis; add chain bridge nemesis one_way {{ type filter hook forward priority 0; }}; \
             add rule bridge nemesis one_way ip {field} {address} drop"
        ))
    }

    /// Runs nftables commands on the switch.
    fn filter(&self, commands: &str) -> Harness<()> {
        let output = self.site.hosts.bed().switch_command("nft").arg(commands).output()?;
        if output.status.success() { Ok(()) } else { Err(String::from_utf8_lossy(&output.stderr).into()) }
    }
}

/// Starts threads that spin for a time.
fn keep_busy(time: Duration) -> Harness<()> {
    let end = Instant::now() + time;
    for _ in 0..std::thread::available_parallelism()?.get() * BUSY_THREADS_PER_PROCESSOR {
        std::thread::spawn(move || {
            while Instant::now() < end {
                std::hint::spin_loop();
            }
        });
    }
    Ok(())
}
