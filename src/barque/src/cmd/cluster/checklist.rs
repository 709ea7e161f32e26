//! The production checklist of `barque cluster survive --production`.
//!
//! What every cluster in production needs fails, also if it cannot be checked. What depends on the site warns.

use barque_admin::backups::{BackupFile, BackupList};
use barque_admin::messages::Survival;
use barque_admin::remote::Remote;
use barque_admin::routes::ListBackups;
use barque_admin::status::ClusterStatus;
use barque_admin::survival::Safeguards;
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::world::World;
use barque_install::doctor::{Finding, Report};
use barque_process::errors::chain;
use serde_json::Value;

use super::{expiring, network};

/// A backup is old after so many periods, as in the alert `BarqueBackupOld`.
const LOCAL_PERIODS: u64 = 2;
/// As in the alert `BarqueBackupUploadOld`.
const UPLOAD_PERIODS: u64 = 3;
const ASK_AS_ADMIN: &str = "run this as a cluster administrator, against an upgraded master";

/// What the masters reported. An `Err` says why something is unknown.
struct Facts {
    status: Result<ClusterStatus, String>,
    survives: bool,
    is_single_endpoint: bool,
    /// Certificates that expire soon; `None` if no master reported its certificates.
    expiring: Option<Vec<String>>,
    backups: Result<BackupList, String>,
    safeguards: Option<Safeguards>,
    now: Timestamp,
}

/// Checks a cluster, given its responses to `/cluster` and `/cluster/survive`.
pub async fn check(remote: &Remote, mut status: Value, survival: &Survival, is_single_endpoint: bool) -> Report {
    network::add_to(&mut status, remote).await;
    let expiring = expiring::find(&status, remote).await;
    let backups = remote.call(ListBackups { bucket: true }).await;
    judge(&Facts {
        status: serde_json::from_value(status).map_err(|error| error.to_string()),
        survives: survival.report.survives,
        is_single_endpoint,
        expiring,
        backups: backups.map(|reply| reply.body).map_err(|error| chain(&error)),
        safeguards: survival.safeguards,
        now: World::system().now(),
    })
}

fn judge(facts: &Facts) -> Report {
    let mut findings = match &facts.status {
        Ok(status) => vec![quorum(status), health(status), versions(status)],
        Err(why) => vec![unchecked("health", why)],
    };
    findings.extend([zones(facts.survives), endpoint(facts.is_single_endpoint), certs(facts.expiring.as_deref())]);
    match &facts.backups {
        Ok(list) => findings.extend([backups(list, facts.now), off_site(list, facts.now), recovery_key(list)]),
        Err(why) => findings.push(unchecked("backups", why)),
    }
    match facts.safeguards {
        Some(it) => findings.extend([at_rest(it), audit(it), auth(it), admission(it), wireguard(it)]),
        None => findings.push(unchecked("security", "the master runs an older version")),
    }
    findings.into_iter().collect()
}

fn unchecked(check: &'static str, why: &str) -> Finding {
    Finding::fail(check, format!("not checked: {why}"), ASK_AS_ADMIN)
}

fn quorum(status: &ClusterStatus) -> Finding {
    let message = format!("{} of {} voters may fail", status.tolerates, status.voters);
    if status.tolerates == 0 {
        return Finding::fail("quorum", message, "run three or five voters, and keep all of them up");
    }
    Finding::ok("quorum", message)
}

fn health(status: &ClusterStatus) -> Finding {
    if status.problems.is_empty() {
        return Finding::ok("health", "the masters report no problem");
    }
    Finding::fail("health", status.problems.join("; "), "see `barque cluster status`")
}

fn versions(status: &ClusterStatus) -> Finding {
    let reachable = status.members.iter().filter(|it| it.reachable);
    let mut versions: Vec<&str> = reachable.map(|it| it.version.as_str()).collect();
    versions.sort_unstable();
    versions.dedup();
    let message = format!("the masters run {}", versions.join(" and "));
    if versions.len() > 1 {
        return Finding::fail("versions", message, "finish the upgrade: `barque cluster upgrade`");
    }
    Finding::ok("versions", message)
}

fn zones(survives: bool) -> Finding {
    if survives {
        return Finding::ok("zones", "the cluster survives the loss of any one zone");
    }
    let remedy = "give every machine a zone, and spread masters, replicas and data over three";
    Finding::warn("zones", "the loss of a zone may stop the API or an application", remedy)
}

fn endpoint(is_single: bool) -> Finding {
    if is_single {
        let remedy = "put a virtual IP, a published name or a load balancer into the kubeconfig";
        return Finding::fail("endpoint", "this kubeconfig reaches only one master", remedy);
    }
    Finding::ok("endpoint", "this kubeconfig does not name a single master")
}

fn certs(expiring: Option<&[String]>) -> Finding {
    match expiring {
        None => unchecked("certs", "no master listed its certificates"),
        Some([]) => Finding::ok("certs", "no certificate is overdue for renewal"),
        Some(lines) => Finding::fail("certs", lines.join("; "), "see `barque cluster certs`"),
    }
}

/// The shortest interval of scheduled backups, if any master takes them.
fn period_minutes(list: &BackupList) -> Option<u64> {
    list.masters.iter().filter_map(|master| master.every_minutes).min()
}

/// Whether the newest of the backups in `place` is at most `max_minutes` old.
fn recent<'a>(
    check: &'static str,
    place: &str,
    files: impl Iterator<Item = &'a BackupFile>,
    max_minutes: u64,
    now: Timestamp,
) -> Finding {
    let remedy = "run `barque cluster backup now`, and see `barque cluster backup list`";
    let Some(newest) = files.filter_map(|file| file.taken_at.parse::<Timestamp>().ok()).max() else {
        return Finding::fail(check, format!("there is no backup {place}"), remedy);
    };
    let minutes = u64::try_from(now.as_second() - newest.as_second()).unwrap_or_default() / 60;
    let message = format!("the newest backup {place} is {minutes} min old");
    if minutes > max_minutes { Finding::fail(check, message, remedy) } else { Finding::ok(check, message) }
}

fn backups(list: &BackupList, now: Timestamp) -> Finding {
    let Some(period) = period_minutes(list) else {
        return Finding::fail("backups", "none are scheduled", "`barque cluster config set backup.enabled=true`");
    };
    let files = list.masters.iter().flat_map(|master| &master.backups);
    recent("backups", "on the masters", files, period.saturating_mul(LOCAL_PERIODS), now)
}

fn off_site(list: &BackupList, now: Timestamp) -> Finding {
    let (Some(bucket), Some(period)) = (&list.bucket, period_minutes(list)) else {
        return Finding::fail("off-site", "no scheduled backup goes to a bucket", "set backup.s3 and backup.enabled");
    };
    if let Some(error) = &bucket.error {
        return Finding::fail("off-site", format!("cannot list {}: {error}", bucket.location), "correct backup.s3");
    }
    let place = format!("in {}", bucket.location);
    recent("off-site", &place, bucket.backups.iter(), period.saturating_mul(UPLOAD_PERIODS), now)
}

fn recovery_key(list: &BackupList) -> Finding {
    match &list.recovery_key_id {
        Some(id) => Finding::ok("recovery", format!("the recovery key has the id {id}")),
        None => Finding::fail("recovery", "there is no recovery key", "`barque cluster recovery-key`, and store it"),
    }
}

fn at_rest(safeguards: Safeguards) -> Finding {
    if safeguards.encryption_at_rest {
        return Finding::ok("at-rest", "stored data is encrypted");
    }
    Finding::fail("at-rest", "stored data is not encrypted", "set storage.encryptionKeys on every master")
}

fn audit(safeguards: Safeguards) -> Finding {
    if safeguards.audit {
        return Finding::ok("audit", "the audit log is on");
    }
    Finding::fail("audit", "the audit log is off", "`barque cluster config set audit.policyFile=FILE`")
}

fn auth(safeguards: Safeguards) -> Finding {
    if safeguards.anonymous {
        return Finding::warn("auth", "anonymous requests are accepted", "turn auth.anonymous off");
    }
    if safeguards.static_tokens {
        return Finding::warn("auth", "static tokens never expire", "unset auth.tokenFile, and use OIDC or grants");
    }
    Finding::ok("auth", "auth.anonymous and auth.tokenFile are off")
}

fn admission(safeguards: Safeguards) -> Finding {
    if safeguards.pod_security {
        return Finding::ok("admission", "Pod Security is enforced by default");
    }
    let remedy = "set admission.podSecurity.enforce to baseline";
    Finding::warn("admission", "privileged Pods are allowed by default", remedy)
}

fn wireguard(safeguards: Safeguards) -> Finding {
    if safeguards.pod_encryption {
        return Finding::ok("wireguard", "Pod traffic between nodes is encrypted");
    }
    Finding::warn("wireguard", "wireguard.enabled is not on", "turn it on unless you trust the nodes' network")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// A cluster that passes every check, at noon.
    fn ready() -> Facts {
        let member = |version: &str, reachable: bool| barque_admin::status::MemberView {
            version: version.to_owned(),
            reachable,
            ..Default::default()
        };
        let status = json!({
            "clusterId": "c", "answeredBy": "m1", "term": 1, "featureLevel": 3, "voters": 5, "needed": 3,
            "reachable": 4, "tolerates": 1, "problems": [],
            "members": [member("1", true), member("1", true), member("", false)],
        });
        let file = |time: &str| json!({"name": "b", "master": "m1", "takenAt": time, "revision": 1, "bytes": 1});
        let local = [file("2030-01-01T10:00:00Z"), file("2029-01-01T00:00:00Z")];
        let backups = json!({
            "recoveryKeyId": "k", "problems": [],
            "masters": [{"name": "m1", "everyMinutes": 60, "directory": "/b", "backups": local}],
            "bucket": {"location": "s3://b", "backups": [file("2030-01-01T09:30:00Z")]},
        });
        Facts {
            status: Ok(serde_json::from_value(status).unwrap()),
            survives: true,
            is_single_endpoint: false,
            expiring: Some(Vec::new()),
            backups: Ok(serde_json::from_value(backups).unwrap()),
            safeguards: Some(Safeguards {
                encryption_at_rest: true,
                audit: true,
                anonymous: false,
                static_tokens: false,
                pod_security: true,
                pod_encryption: true,
            }),
            now: "2030-01-01T12:00:00Z".parse().unwrap(),
        }
    }

    /// Asserts which findings are not `ok` after a change.
    #[track_caller]
    fn expect(problems: &str, change: impl FnOnce(&mut Facts)) {
        let mut facts = ready();
        change(&mut facts);
        let report = json!(judge(&facts));
        let found = report["findings"].as_array().unwrap().iter().filter(|it| it["level"] != "ok");
        let found = found.map(|it| format!("{} {}", it["level"].as_str().unwrap(), it["check"].as_str().unwrap()));
        assert_eq!(found.collect::<Vec<_>>().join(", "), problems, "{report:#}");
    }

    #[test]
    fn each_shortcoming_of_the_masters_is_named_alone() {
        expect("", |_| {});
        expect("fail quorum", |it| it.status.as_mut().unwrap().tolerates = 0);
        expect("fail health", |it| it.status.as_mut().unwrap().problems.push("the disk is full".to_owned()));
        expect("fail versions", |it| it.status.as_mut().unwrap().members[1].version.push('1'));
        expect("warn zones", |it| it.survives = false);
        expect("fail endpoint", |it| it.is_single_endpoint = true);
        expect("fail certs", |it| it.expiring = Some(vec!["the CA expires".to_owned()]));
    }

    #[test]
    fn backups_must_be_scheduled_recent_and_in_a_bucket() {
        expect("fail backups", |it| it.now = "2030-01-01T12:01:00Z".parse().unwrap());
        expect("fail backups, fail off-site", |it| it.now = "2030-01-01T12:31:00Z".parse().unwrap());
        expect("fail backups, fail off-site", |it| it.backups.as_mut().unwrap().masters[0].every_minutes = None);
        expect("fail backups", |it| it.backups.as_mut().unwrap().masters[0].backups.clear());
        expect("fail off-site", |it| it.backups.as_mut().unwrap().bucket = None);
        expect("fail off-site", |it| it.backups.as_mut().unwrap().bucket.as_mut().unwrap().error = Some("403".into()));
        expect("fail recovery", |it| it.backups.as_mut().unwrap().recovery_key_id = None);
    }

    #[test]
    fn settings_that_depend_on_the_site_only_warn() {
        expect("fail at-rest", |it| it.safeguards.as_mut().unwrap().encryption_at_rest = false);
        expect("fail audit", |it| it.safeguards.as_mut().unwrap().audit = false);
        expect("warn auth", |it| it.safeguards.as_mut().unwrap().anonymous = true);
        expect("warn auth", |it| it.safeguards.as_mut().unwrap().static_tokens = true);
        expect("warn admission", |it| it.safeguards.as_mut().unwrap().pod_security = false);
        expect("warn wireguard", |it| it.safeguards.as_mut().unwrap().pod_encryption = false);
    }

    #[test]
    fn what_cannot_be_checked_does_not_pass() {
        expect("fail health", |it| it.status = Err("invalid".to_owned()));
        expect("fail certs", |it| it.expiring = None);
        expect("fail backups", |it| it.backups = Err("forbidden".to_owned()));
        expect("fail security", |it| it.safeguards = None);
    }
}
