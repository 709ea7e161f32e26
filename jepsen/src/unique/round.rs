//! Carries out one step, by the commands of docs/operate. A machine is declared off only when it
//! is off, and no deletion is forced.

use std::time::Duration;

use barque_tests::docker::IMAGE;
use barque_tests::hosts::{Daemon, fencing_config};
use barque_tests::wait::DEADLINE;

use super::admin::{Admin, outcome};
use super::state::{Running, settle};
use super::step::{Operation, Step};
use super::writer::{Kind, NAMESPACE};
use crate::failure::Harness;
use crate::writers::nemesis::{DETECTION, DOCKER_GRACE, Nemesis};
use crate::writers::scenario::{Expected, Scenario};
use crate::writers::{HOSTS, WriterCluster};

const OUT_OF_SERVICE: &str = "node.kubernetes.io/out-of-service";
const SERVER_CONFIG: &str = "/etc/barque/server.yaml";
/// What a new machine lacks, relative to a host's disk.
const STATE_DIRECTORIES: [&str; 6] =
    ["etc/barque", "etc/barque-agent", "var/lib/barque", "var/lib/barque-agent", "var/lib/docker", "var/lib/kubelet"];
/// How long a host that has booted stays partitioned.
const LATE_NETWORK: Duration = Duration::from_secs(15);
/// Long enough for a Pod that starts too early to write.
const BRIEFLY: Duration = Duration::from_secs(8);
/// Long enough for the leader to replace a dead node's ordinary Pods, and for the new ones to write.
const PAST_EVICTION: Duration = Duration::from_secs(25);

/// One step's cluster, and its random choices.
pub struct Round<'a> {
    pub cluster: &'a WriterCluster,
    /// All writers before the step.
    pub before: &'a [Running],
    /// The writers that deletions of Pods, rollouts and rollbacks hit.
    pub kinds: &'a [Kind],
    /// The host that the other steps hit.
    pub host: &'static str,
    /// Another host.
    pub other: &'static str,
    /// The host whose master survives a loss of quorum. Never `other`.
    pub survivor: &'static str,
    /// Whether a host that is gone returns only after the failover, where a step allows both.
    pub returns_late: bool,
}

impl Round<'_> {
    /// Afterwards no link is cut, but what was killed may still be down.
    pub async fn run(&self, step: Step) -> Harness<()> {
        match step {
            Step::Scenario(fault) => self.inject(fault).await,
            Step::Operation(Operation::DeletePod) => {
                Admin::new(self.cluster).replace_pods(&self.chosen(self.before)).await
            }
            Step::Operation(Operation::DeleteNode) => self.delete_node().await,
            Step::Operation(Operation::Drain) => self.drain().await,
            Step::Operation(Operation::Rollout) => self.roll_out(false).await,
            Step::Operation(Operation::Rollback) => self.roll_back().await,
            Step::Operation(Operation::Restore) => self.restore().await,
            Step::Operation(Operation::Recover) => self.recover().await,
            Step::Operation(Operation::Replace) => self.replace().await,
            Step::Operation(Operation::LateNetwork) => self.boot_before_network().await,
        }
    }

    fn chosen<'a>(&self, writers: &'a [Running]) -> Vec<&'a Running> {
        writers.iter().filter(|pod| self.kinds.contains(&pod.kind)).collect()
    }

    fn on_host(&self) -> Vec<&Running> {
        self.before.iter().filter(|pod| pod.host == self.host).collect()
    }

    async fn inject(&self, fault: Scenario) -> Harness<()> {
        let (cluster, wait) = (self.cluster, self.cluster.release_wait());
        let leader = if fault == Scenario::LeaderChangeInWait {
            cluster.hosts.lead_from(self.other).await
        } else {
            cluster.hosts.leader().await
        };
        let fenced: Vec<&Running> = self.on_host().into_iter().filter(|pod| pod.kind.is_fenced()).collect();
        let limit = match fault {
            Scenario::AgentCrash | Scenario::LeaderChange => BRIEFLY,
            Scenario::QuorumLoss => cluster.lease + BRIEFLY,
            Scenario::DockerHung | Scenario::DockerKilled if fenced.is_empty() => DOCKER_GRACE + BRIEFLY,
            Scenario::DockerHung | Scenario::DockerKilled => DOCKER_GRACE + wait + DETECTION,
            _ if fenced.is_empty() => PAST_EVICTION,
            _ if fault.expected() == Expected::Replaced => wait + DETECTION + BRIEFLY,
            _ => wait + DETECTION,
        };
        let nemesis = Nemesis {
            cluster,
            fault,
            host: self.host,
            leader: &leader,
            survivor: self.survivor,
            reboots: !self.returns_late,
        };
        nemesis.run(limit, || !fenced.is_empty() && fenced.iter().all(|pod| pod.successor(cluster).is_some())).await?;
        Ok(())
    }

    async fn delete_node(&self) -> Harness<()> {
        let (admin, host) = (Admin::new(self.cluster), self.host);
        admin.kubectl(&format!("delete node {host} --wait=false --ignore-not-found")).await?;
        if self.returns_late {
            admin.await_replaced(&self.on_host()).await?;
        } else {
            admin.wait(BRIEFLY).await?;
        }
        // Whether a readmission took effect shows in the Node: a repeated one fails.
        let readmit = || async move {
            let readmitted = admin.try_barque("cluster", &["readmit", host, "--all-certificates"]).await;
            self.cluster.check_ready(host).await.map_err(|why| format!("{why}; readmit: {readmitted:?}"))
        };
        admin.until(readmit).await
    }

    async fn drain(&self) -> Harness<()> {
        let (admin, host) = (Admin::new(self.cluster), self.host);
        admin.kubectl(&format!("drain {host} --ignore-daemonsets --timeout=60s")).await?;
        admin.await_replaced(&self.on_host()).await?;
        admin.kubectl(&format!("uncordon {host}")).await?;
        Ok(())
    }

    /// With `as_release`, the Compose service gets a revision that `barque rollback` can undo.
    async fn roll_out(&self, as_release: bool) -> Harness<()> {
        let admin = Admin::new(self.cluster);
        for kind in self.kinds {
            if as_release && *kind == Kind::Compose {
                admin.apply_compose().await?;
            } else {
                admin.kubectl(&format!("rollout restart {}/{}", kind.resource(), kind.name())).await?;
            }
        }
        admin.await_replaced(&self.chosen(self.before)).await
    }

    async fn roll_back(&self) -> Harness<()> {
        let admin = Admin::new(self.cluster);
        self.roll_out(true).await?;
        let updated = settle(self.cluster, DEADLINE).await??;
        for kind in self.kinds {
            if *kind == Kind::Compose {
                admin.barque("rollback", &[NAMESPACE, "--namespace", NAMESPACE]).await?;
            } else {
                admin.kubectl(&format!("rollout undo {}/{}", kind.resource(), kind.name())).await?;
            }
        }
        admin.await_replaced(&self.chosen(&updated)).await
    }

    async fn restore(&self) -> Harness<()> {
        let admin = Admin::new(self.cluster);
        let backup =
            self.cluster.hosts.bed().dir().join(format!("{}.backup", self.cluster.now())).display().to_string();
        admin.barque("cluster", &["backup", "--to", &backup]).await?;
        self.move_writers(admin).await?;
        self.start_epoch(&["restore", "--from", &backup, "--set-aside", "--config", SERVER_CONFIG]).await
    }

    async fn recover(&self) -> Harness<()> {
        self.stop_master(self.survivor).await;
        self.move_writers(Admin::avoiding(self.cluster, self.survivor)).await?;
        self.start_epoch(&["recover", "--config", SERVER_CONFIG]).await
    }

    /// Moves all writers to the other host.
    async fn move_writers(&self, admin: Admin<'_>) -> Harness<()> {
        let rest: Vec<&str> = HOSTS.into_iter().filter(|host| *host != self.other).collect();
        for host in &rest {
            admin.kubectl(&format!("cordon {host}")).await?;
        }
        let moving: Vec<&Running> = self.before.iter().filter(|pod| pod.host != self.other).collect();
        admin.replace_pods(&moving).await?;
        for host in &rest {
            admin.kubectl(&format!("uncordon {host}")).await?;
        }
        Ok(())
    }

    async fn stop_master(&self, host: &str) {
        if self.cluster.hosts.pid(host, Daemon::Master).is_some() {
            self.cluster.hosts.stop(host, Daemon::Master).await;
        }
    }

    /// Stops all masters, and runs `command` on the survivor. The other host reaches the new epoch late.
    async fn start_epoch(&self, command: &[&str]) -> Harness<()> {
        let (cluster, hosts) = (self.cluster, &self.cluster.hosts);
        for host in HOSTS {
            self.stop_master(host).await;
        }
        hosts.bed().partition(&[self.other])?;
        outcome(hosts.barque(self.survivor, command).await)?;
        hosts.start(self.survivor, Daemon::Master);
        hosts.master_ready(self.survivor).await;
        let admin = Admin::avoiding(cluster, self.other);
        // The third master must have left the old epoch before the late one could form a quorum with it.
        for host in HOSTS.into_iter().filter(|host| *host != self.other) {
            admin.until(|| cluster.check_ready(host)).await?;
        }
        admin.wait(if self.returns_late { cluster.release_wait() + DETECTION } else { LATE_NETWORK }).await?;
        hosts.bed().heal(&[self.other])?;
        Ok(())
    }

    async fn replace(&self) -> Harness<()> {
        let (hosts, host) = (&self.cluster.hosts, self.host);
        let (admin, bed) = (Admin::avoiding(self.cluster, host), hosts.bed());
        bed.power_off(host)?;
        let token = admin.barque("cluster", &["token", "create", "--replace", host, "--yes"]).await?;
        for directory in STATE_DIRECTORIES {
            std::fs::remove_dir_all(bed.disk(host)?.join(directory))?;
        }
        bed.boot(host)?;
        bed.host(host)?.load_images(&[IMAGE])?;
        self.join(admin, &["join", token.trim(), "--replace", host]).await?;
        hosts.start(host, Daemon::Master);
        hosts.master_ready(host).await;
        if self.returns_late {
            admin.await_replaced(&self.on_host()).await?;
        }
        let token = admin.barque("cluster", &["token", "create", "--role", "node"]).await?;
        self.join(admin, &["join-node", token.trim()]).await?;
        hosts.configure(host, Daemon::Agent, &fencing_config(self.cluster.lease));
        Ok(())
    }

    /// Runs `barque join` or `join-node` on the host, with its old name, address and zone.
    async fn join(&self, admin: Admin<'_>, command: &[&str]) -> Harness<()> {
        let (hosts, host) = (&self.cluster.hosts, self.host);
        let (server, address) = (hosts.url(admin.host()), hosts.ipv4(host).to_string());
        let zone = host.replace('h', "zone-");
        let identity = ["--server", server.as_str(), "--name", host, "--address", &address, "--zone", &zone];
        let all = [command, identity.as_slice()].concat();
        let arguments = all.as_slice();
        admin.until(|| async move { outcome(hosts.barque(host, arguments).await) }).await?;
        Ok(())
    }

    async fn boot_before_network(&self) -> Harness<()> {
        let (cluster, host) = (self.cluster, self.host);
        let (admin, bed) = (Admin::avoiding(cluster, host), cluster.hosts.bed());
        bed.power_off(host)?;
        admin.kubectl(&format!("taint node {host} {OUT_OF_SERVICE}=:NoExecute --overwrite")).await?;
        admin.await_replaced(&self.on_host()).await?;
        bed.partition(&[host])?;
        cluster.hosts.revive(host)?;
        admin.wait(LATE_NETWORK).await?;
        bed.heal(&[host])?;
        Admin::new(cluster).until(|| cluster.check_ready(host)).await?;
        admin.kubectl(&format!("taint node {host} {OUT_OF_SERVICE}-")).await?;
        Ok(())
    }
}
