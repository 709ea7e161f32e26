//! What only each master itself can tell: its certificates and backups, its paths to agents and webhooks,
//! and the users that it refuses.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use barque_admin::expiry;
use barque_admin::findings::{Area, BackupHealth, Finding, Health, NewestBackup, Severity};
use barque_admin::messages::{CertificateReport, OwnReport};
use barque_admin::network::abridged;
use barque_admin::operations::Kind;
use barque_admin::routes::GetOwnReport;
use barque_admin::status::{ClusterStatus, MemberView};
use barque_api::{Reason, StatusError};
use barque_apiserver::Api;
use barque_certificates::renewals::CertificatesPage;
use barque_model::member::MemberRole;
use barque_pipeline::auth::User;
use barque_raft_model::options::Member;
use barque_store::Store;
use futures::future::join_all;
use serde_json::json;
use tokio::time::timeout;

use super::agent_paths::AgentPaths;
use super::{Depth, api, certificates};
use crate::cluster::ClusterPaths;
use crate::cluster::orders::Connections;

const DIRECTORY_TIMEOUT: Duration = Duration::from_secs(3);
/// For a master's own report.
const OWN_TIMEOUT: Duration = Duration::from_secs(4);
const BUCKET_TIMEOUT: Duration = Duration::from_secs(30);
/// With more agents, a report lists only the certificates that expire soon.
const MAX_AGENTS: usize = 100;

/// What lasts from one round of reports to the next.
#[derive(Default)]
pub(in crate::cluster) struct Reporting {
    connections: Connections,
    agents: AgentPaths,
    reading_backups: Arc<tokio::sync::Mutex<()>>,
    api: Arc<OnceLock<Weak<Api>>>,
}

impl Reporting {
    pub fn new(api: Arc<OnceLock<Weak<Api>>>) -> Self {
        Self { api, ..Self::default() }
    }
}

fn not_checked(area: Area, severity: Severity, what: &str, master: &str, why: &str) -> Finding {
    Finding::new(area, format!("the {what} of {master} were not checked: {why}"), "wait until it serves")
        .coded(Finding::NOT_CHECKED, severity)
        .about(master)
}

/// Makes one finding of those with the same key. It names their objects, and the masters that see it.
fn merge(seen: Vec<(&str, Finding)>) -> Vec<Finding> {
    let mut by_key: BTreeMap<String, Vec<(&str, Finding)>> = BTreeMap::new();
    for (master, finding) in seen {
        by_key.entry(finding.key()).or_default().push((master, finding));
    }
    let merged = by_key.values().filter_map(|same| {
        let masters: BTreeSet<String> = same.iter().map(|(master, _)| (*master).to_owned()).collect();
        let objects: BTreeSet<&String> = same.iter().flat_map(|(_, it)| &it.objects).collect();
        let mut finding = same.iter().map(|(_, it)| it).max_by_key(|it| it.severity)?.clone().shared_by(objects);
        finding.since = same.iter().filter_map(|(_, it)| it.since.clone()).min();
        if !finding.objects.is_empty() {
            finding.problem += &format!(": {}", abridged(finding.objects.iter().cloned()));
        }
        finding.problem += &format!(" (seen by {})", abridged(masters));
        Some(finding)
    });
    merged.collect()
}

impl ClusterPaths {
    pub(super) async fn add_masters_findings(&self, health: &mut Health, status: &ClusterStatus, depth: Depth) {
        let mut masters = self.store.members();
        masters.retain(|it| {
            // One that is joining has not said yet where it serves.
            let serves = |view: &MemberView| view.term.is_some() && (view.voter || !view.url.is_empty());
            it.role != MemberRole::Witness && status.members.iter().any(|view| view.id == it.id.0 && serves(view))
        });
        self.reporting.connections.retain(&masters);
        let mut asked = Vec::new();
        for master in &masters {
            asked.push(self.report_of(master));
        }
        let responses = join_all(asked).await;
        let (mut reports, mut backups, mut seen) = (Vec::new(), Vec::new(), Vec::new());
        for (Member { name, .. }, response) in masters.iter().zip(responses) {
            match response {
                Ok(own) => {
                    reports.push(json!(own.certificates));
                    backups.extend(own.backups);
                    seen.extend(own.findings.into_iter().map(|it| (name.as_str(), it)));
                }
                Err(error) => health.findings.extend([
                    not_checked(
                        Area::Certificates,
                        Severity::Warning,
                        "certificates and backups",
                        name,
                        &error.message,
                    ),
                    not_checked(Area::Api, Severity::Info, "paths to agents and webhooks", name, "it sent no report"),
                ]),
            }
        }
        health.findings.extend(merge(seen));
        health.findings.extend(api::of_api_services(&self.store.view().snapshot()));
        if depth.reads_bucket && self.config.backups().s3.is_some() {
            let unknown =
                |s3: barque_config::S3Config| (s3.location(), NewestBackup::Unknown { why: "timed out".into() });
            let fresh = match timeout(BUCKET_TIMEOUT, self.backups.health(true)).await {
                Ok(own) => own.and_then(|own| own.off_site),
                Err(_) => self.config.backups().s3.map(unknown),
            };
            for master in &mut backups {
                master.off_site.clone_from(&fresh);
            }
        }
        health.findings.extend(certificates::expiring(&reports, self.world.now()));
        if health.operations.iter().all(|it| it.kind != Kind::CaRotation) {
            health.findings.extend(certificates::disagreement(&reports));
        }
        health.summary.extend(certificates::summary(&reports).map(|line| (Area::Certificates, line)));
        health.add_backups(&backups);
    }

    async fn report_of(&self, master: &Member) -> Result<OwnReport, StatusError> {
        let asking = async {
            if master.id == self.store.id() {
                Ok(self.local_report().await)
            } else {
                self.poll_master(&self.reporting.connections, master, || GetOwnReport { findings: true }).await
            }
        };
        timeout(OWN_TIMEOUT, asking).await.map_err(|_| StatusError::new(Reason::Timeout, "timed out"))?
    }

    /// Responds to another master.
    pub(in crate::cluster) async fn own_report(&self, _: &User, _: GetOwnReport) -> Result<OwnReport, StatusError> {
        Ok(self.local_report().await)
    }

    async fn local_report(&self) -> OwnReport {
        let (snapshot, now) = (self.store.view().snapshot(), self.world.now());
        let mut masters = self.store.members();
        masters.retain(|master| master.role != MemberRole::Witness);
        let own = masters.iter().find(|master| master.id == self.store.id()).filter(|_| masters.len() > 1);
        let (backups, mut findings, webhooks) = tokio::join!(
            self.backup_health(),
            self.reporting.agents.findings(&self.nodes, own, &snapshot, now),
            self.pipeline.failing_webhooks(),
        );
        findings.extend(webhooks.into_iter().map(|webhook| api::of_webhook(webhook, self.world.now())));
        if let Some(server) = self.reporting.api.get().and_then(Weak::upgrade) {
            findings.extend(server.users_at_limit().iter().map(|(limit, user)| api::of_user(limit, user)));
        }
        if self.config.volumes.ceph.is_some() {
            findings.extend(barque_ceph_volumes::health::master_finding());
            findings.extend(barque_process::blocking::in_place(|| {
                barque_ceph_volumes::health::master_key_finding(&snapshot)
            }));
        }
        OwnReport { certificates: self.certificate_report(), backups, findings }
    }

    fn certificate_report(&self) -> CertificateReport {
        let mut certificates =
            CertificatesPage::new(self.config.clone(), self.agents.clone(), self.world.clone()).describe();
        if certificates.agents.len() > MAX_AGENTS {
            certificates.agents.retain(|it| it["daysLeft"].as_i64().is_none_or(|days| days <= expiry::NOTICE_DAYS));
        }
        certificates
    }

    /// A directory that hangs takes one thread, however often it is checked, and hides no other finding.
    async fn backup_health(&self) -> Option<BackupHealth> {
        let (backups, lock) = (Arc::clone(&self.backups), Arc::clone(&self.reporting.reading_backups));
        let read = async {
            let turn = lock.lock_owned().await;
            tokio::spawn(async move { (backups.health(false).await, turn).0 }).await
        };
        if let Ok(Ok(health)) = timeout(DIRECTORY_TIMEOUT, read).await {
            return health;
        }
        let (config, unknown) = (self.config.backups(), NewestBackup::Unknown { why: "their directory hangs".into() });
        let mut health = BackupHealth::new(config.every_minutes, unknown.clone());
        health.off_site = config.s3.map(|s3| (s3.location(), unknown));
        Some(health)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_several_masters_see_is_one_finding() {
        let seen = |severity, nodes: &[&str], since: &str| {
            Finding::new(Area::Api, "broken", "").coded("Code", severity).shared_by(nodes).began(since.parse().ok())
        };
        let (early, late) = ("2030-01-01T00:00:00Z", "2030-01-01T00:01:00Z");
        let found = merge(vec![
            ("m1", seen(Severity::Critical, &["b"], late)),
            ("m2", seen(Severity::Warning, &[], late).about("other")),
            ("m3", seen(Severity::Warning, &["a", "b"], early)),
        ]);
        let problems: Vec<_> = found.iter().map(|it| it.problem.as_str()).collect();
        assert_eq!(problems, ["broken: a, b (seen by m1, m3)", "broken (seen by m2)"]);
        assert_eq!((found[0].severity, found[0].since.as_deref()), (Severity::Critical, Some(early)));
    }
}
