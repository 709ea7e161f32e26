//! Checks the certificates and backups of masters of 0.2.0, which send no findings, by the rules of later masters.

use std::time::Duration;

use barque_admin::backups::{BackupFile, BackupList};
use barque_admin::call::Options;
use barque_admin::expiry;
use barque_admin::findings::{Area, BackupHealth, Finding, Health, NewestBackup};
use barque_admin::remote::Remote;
use barque_admin::routes::GetCertificates;
use barque_admin::status::ClusterStatus;
use barque_api::clock;
use barque_api::k8s_openapi::jiff::Timestamp;
use futures::future::join_all;
use serde_json::Value;

const ONCE: Options<'static> = Options::once(Duration::from_secs(2));

/// What the masters' lists of certificates show.
pub(super) struct Certificates {
    /// A line for each certificate that expires soon.
    pub overdue: Vec<String>,
    /// The masters that are up, but whose list this command did not get.
    pub unchecked: Vec<String>,
}

/// `None` if no master lists its certificates.
pub(super) async fn certificates(remote: &Remote, status: &ClusterStatus, now: Timestamp) -> Option<Certificates> {
    let up: Vec<_> = status.members.iter().filter(|it| it.reachable && it.role != "witness").collect();
    let masters: Vec<Remote> = up.iter().filter(|it| !it.url.is_empty()).filter_map(|it| remote.at(&it.url)).collect();
    let mut reports: Vec<Value> = join_all(masters.iter().map(fetch)).await.into_iter().flatten().collect();
    if reports.is_empty() {
        // `--server`, or only a load balancer is in reach.
        reports.push(fetch(remote).await?);
    }
    let unchecked = up.iter().filter(|master| reports.iter().all(|report| report["answeredBy"] != master.name));
    let unchecked = unchecked.map(|master| master.name.clone()).collect();
    Some(Certificates { overdue: expiry::overdue(&reports, now), unchecked })
}

async fn fetch(master: &Remote) -> Option<Value> {
    master.call_with(GetCertificates {}, ONCE).await.ok().map(|reply| reply.json)
}

/// The state of the scheduled backups. A list shows their age, but not whether they predate a change of the cluster.
pub(super) fn backups(list: &BackupList, now: Timestamp) -> Health {
    let mut health = Health::default();
    let Some(period) = list.masters.iter().filter_map(|master| master.every_minutes).min() else { return health };
    let mut known = BackupHealth::new(period, newest(list.masters.iter().flat_map(|master| &master.backups), now));
    if let Some(bucket) = &list.bucket {
        if let Some(error) = &bucket.error {
            let problem = format!("cannot list {}: {error}", bucket.location);
            health.findings.push(Finding::new(Area::OffSite, problem, "correct backup.s3"));
        } else {
            known.off_site = Some((bucket.location.clone(), newest(bucket.backups.iter(), now)));
        }
    }
    health.add_backups(&[known]);
    health
}

/// One from the future was taken under a wrong clock, and does not count.
fn newest<'a>(files: impl Iterator<Item = &'a BackupFile>, now: Timestamp) -> NewestBackup {
    let youngest = files.filter_map(|file| clock::age(now, file.taken_at.parse().ok()?)).min();
    youngest.map_or(NewestBackup::Missing, |age| NewestBackup::Found { age_seconds: age.as_secs(), lacks: Vec::new() })
}
