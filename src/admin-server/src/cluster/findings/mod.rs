//! Collects everything that is wrong with the cluster, each problem with its remedy. Nothing here needs a quorum,
//! and what cannot be checked is a finding too.

mod certificates;
mod handshakes;
mod members;
mod metric;
mod nodes;
mod placement;

use std::time::Duration;

use barque_admin::expiry;
use barque_admin::findings::{Area, Finding, Health, NewestBackup};
use barque_admin::messages::OwnHealth;
use barque_admin::operations::Kind;
use barque_admin::routes::GetOwnHealth;
use barque_admin::status::{BrokenLink, ClusterStatus};
use barque_api::StatusError;
use barque_apiserver::User;
use barque_backup_service::failures::{self, Step};
use barque_certificates::renewals::CertificatesPage;
use barque_raft::{Member, MemberRole, Survey};
use barque_store::tables::DecodeError;
use barque_store::{Store, StoreError, Term};
use futures::future::join_all;
use serde_json::{Value, json};
use tokio::time::timeout;

pub(super) use self::members::of_members;
pub use self::metric::FindingsMetric;
use super::{ClusterPaths, duplicates, links};

/// For a master's own report: its directory of backups may hang.
const OWN_TIMEOUT: Duration = Duration::from_secs(4);
const BUCKET_TIMEOUT: Duration = Duration::from_secs(30);

/// How far a full status looks.
#[derive(Debug, Clone, Copy)]
pub(super) struct Depth {
    /// A listing may cost money, so by default the bucket is as the masters saw it last.
    pub reads_bucket: bool,
}

pub(super) fn undecodable(area: Area, error: &DecodeError) -> Finding {
    Finding::new(area, error.to_string(), "upgrade this master to the version of the others")
}

fn add(health: &mut Health, area: Area, remedy: &str, problems: impl IntoIterator<Item = String>) {
    health.findings.extend(problems.into_iter().map(|problem| Finding::new(area, problem, remedy)));
}

impl ClusterPaths {
    /// What this master knows without asking anybody.
    pub(super) fn quick_findings(
        &self,
        status: &ClusterStatus,
        survey: &Survey,
        broken_links: &[BrokenLink],
    ) -> Health {
        let (snapshot, mut all) = (self.store.view().snapshot(), Health::default());
        let health = &mut all;
        health.findings = of_members(status, survey);
        add(health, Area::Masters, "see docs/operate/disaster-recovery.md", self.store.diagnosis());
        let exceeded = self.store.storage_usage().filter(|usage| usage.used_bytes >= usage.quota_bytes);
        let exceeded = exceeded.map(|usage| StoreError::quota_message(usage.used_bytes, usage.quota_bytes));
        add(health, Area::Storage, "see docs/operate/datastore-quota.md", exceeded);
        let retry = "remove the cause, and run `barque cluster backup now`";
        for (area, step) in [(Area::Backups, Step::Write), (Area::OffSite, Step::Upload)] {
            add(health, area, retry, failures::problems(&snapshot, &self.store.members(), step));
        }
        let log = "see `journalctl -u barque` on the leader";
        add(health, Area::Controllers, log, barque_runtime::loops::problems(&snapshot, Term(status.term)));
        add(health, Area::Controllers, log, barque_releases::problem(&snapshot, status.term));
        add(health, Area::Network, "run `barque doctor` on both machines", links::problems(broken_links));
        let unique = "see docs/operate/unique-pods.md";
        add(health, Area::Nodes, unique, crate::unique_pods::problems(&snapshot, Term(status.term)));
        let settings = barque_cluster_settings::reports::problems(&self.store);
        add(health, Area::Settings, "see `barque cluster operations`, and docs/operate/cluster-settings.md", settings);
        add(health, Area::Masters, unique, duplicates::problems(&self.store));
        let (summary, finding) = members::of_nodes(&snapshot);
        health.summary.insert(Area::Nodes, summary);
        health.findings.extend(finding);
        health.findings.extend(nodes::findings(&snapshot, self.world.now()));
        placement::add(health, &snapshot, self.world.now());
        health.findings.extend(super::reissue::finding(&snapshot));
        match self.operations.list() {
            Ok(operations) => health.operations = operations,
            Err(error) => health.findings.push(undecodable(Area::Operations, &error)),
        }
        // A rollout and a join have their lines above, by master.
        let others = health.operations.iter().filter(|it| !matches!(it.kind, Kind::Settings | Kind::Join));
        health.findings.extend(others.map(|it| Finding::new(Area::Operations, it.to_string(), it.remedy())));
        all
    }

    /// What takes a look at all Pods, or requests to other machines.
    pub(super) async fn add_slow_findings(&self, health: &mut Health, status: &ClusterStatus, depth: Depth) {
        let (snapshot, members, ca) = (self.store.view().snapshot(), self.store.members(), self.authority());
        let tls = self.certificates.peers();
        let (refused, network, volumes, former, ()) = tokio::join!(
            handshakes::refused(&tls, status, &snapshot),
            self.inspect_network(),
            crate::volumes::findings(&self.nodes, &snapshot),
            barque_restore::former_masters::running(&snapshot, &members, &ca, self.world.now()),
            self.add_masters_findings(health, status, depth),
        );
        for (name, finding) in refused {
            health.findings.retain(|it| it.problem != members::silence(&name));
            health.findings.push(finding);
        }
        health.findings.extend(members::of_versions(status));
        match network {
            Ok(network) => health.network = network,
            Err(error) => health.network.problems.push(format!("the Pod network was not checked: {error}")),
        }
        add(health, Area::Network, "run `barque doctor` on the nodes in question", health.network.problems.clone());
        health.findings.extend(volumes);
        health.findings.extend(placement::of_stranded_pods(&snapshot, self.world.now()));
        let (config, now) = (self.config.backups().volumes, self.world.now().as_second());
        let (summary, findings) = barque_volume_backups::findings(&snapshot, &config, now);
        health.summary.extend(summary.map(|line| (Area::VolumeBackups, line)));
        health.findings.extend(findings);
        match former {
            Ok(running) => health.findings.extend(running.into_iter().map(|Member { name, address, .. }| {
                Finding::new(
                    Area::Masters,
                    format!("{name}, a master from before the restore, runs at {address}: there may be two clusters"),
                    "copy its data directory if you may need its later writes, and run `barque reset --force` there",
                )
            })),
            Err(error) => health.findings.push(undecodable(Area::Masters, &error)),
        }
    }

    /// Certificates and backups.
    async fn add_masters_findings(&self, health: &mut Health, status: &ClusterStatus, depth: Depth) {
        let mut masters = self.store.members();
        masters.retain(|it| {
            it.role != MemberRole::Witness && status.members.iter().any(|view| view.id == it.id.0 && view.reachable)
        });
        let mut asked = Vec::new();
        for master in &masters {
            asked.push(self.health_of(master));
        }
        let (mut reports, mut backups): (Vec<Value>, Vec<_>) = (Vec::new(), Vec::new());
        for (master, own) in masters.iter().zip(join_all(asked).await) {
            match own {
                Ok(own) => {
                    reports.push(json!(own.certificates));
                    backups.extend(own.backups);
                }
                Err(why) => {
                    let problem = format!("the certificates and backups of {} were not checked: {why}", master.name);
                    add(health, Area::Certificates, "wait until it serves, or upgrade it", [problem]);
                }
            }
        }
        if depth.reads_bucket && self.config.backups().s3.is_some() {
            let unknown =
                |s3: barque_backup::S3Config| (s3.location(), NewestBackup::Unknown { why: "timed out".into() });
            let fresh = match timeout(BUCKET_TIMEOUT, self.backups.health(true)).await {
                Ok(own) => own.and_then(|own| own.off_site),
                Err(_) => self.config.backups().s3.map(unknown),
            };
            for master in &mut backups {
                master.off_site.clone_from(&fresh);
            }
        }
        add(health, Area::Certificates, "see `barque cluster certs`", expiry::overdue(&reports, self.world.now()));
        if health.operations.iter().all(|it| it.kind != Kind::CaRotation) {
            let remedy = "run `barque cluster rotate-ca --all`, or with your own PKI give all masters the same CA file";
            add(health, Area::Certificates, remedy, certificates::disagreement(&reports));
        }
        health.summary.extend(certificates::summary(&reports).map(|line| (Area::Certificates, line)));
        health.add_backups(&backups);
    }

    async fn health_of(&self, master: &Member) -> Result<OwnHealth, String> {
        let asking = async {
            if master.id == self.store.id() {
                Ok(self.health().await)
            } else {
                self.order(master, GetOwnHealth {}).await
            }
        };
        timeout(OWN_TIMEOUT, asking).await.map_err(|_| "timed out".to_owned())?.map_err(|error| error.message)
    }

    /// Responds to another master.
    pub(super) async fn own_health(&self, _: &User, _: GetOwnHealth) -> Result<OwnHealth, StatusError> {
        Ok(self.health().await)
    }

    async fn health(&self) -> OwnHealth {
        let certificates =
            CertificatesPage::new(self.config.clone(), self.agents.clone(), self.world.clone()).describe();
        OwnHealth { certificates, backups: self.backups.health(false).await }
    }
}
