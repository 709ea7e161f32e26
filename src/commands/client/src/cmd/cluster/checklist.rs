//! The production checklist of `barque cluster survive --production`.
//!
//! What every cluster in production needs fails, also if it cannot be checked. What depends on the site warns.

use barque_admin::backups::BackupList;
use barque_admin::checks::{Finding, Report};
use barque_admin::findings::{Area, Health};
use barque_admin::remote::Remote;
use barque_admin::routes::ListBackups;
use barque_admin::status::ClusterStatus;
use barque_admin::survival::{Safeguards, SurvivalReport, Teams};
use barque_process::errors::chain;

use crate::cmd::remedy::{Sentence, relayed, without_connection};

const ASK_AS_ADMIN: &str = "run this as a cluster administrator";

/// What the masters reported. An `Err` says why something is unknown.
struct Facts {
    status: ClusterStatus,
    health: Health,
    survives: bool,
    is_single_endpoint: bool,
    backups: Result<BackupList, String>,
    safeguards: Safeguards,
    teams: Teams,
}

/// Checks a cluster, given its full status and its response to `/cluster/survive`. Returns the report to print, and
/// the one for JSON, whose commands have no connection options.
pub async fn check(
    remote: &Remote,
    status: ClusterStatus,
    health: Health,
    survival: &SurvivalReport,
    is_single_endpoint: bool,
) -> (Report, Report) {
    // The master has read the bucket for its findings.
    let backups = remote.call(ListBackups { bucket: false }).await;
    let facts = Facts {
        status,
        health,
        survives: survival.survives,
        is_single_endpoint,
        backups: backups.map(|reply| reply.body).map_err(|error| chain(&error)),
        safeguards: survival.safeguards,
        teams: survival.teams.clone(),
    };
    (judge(&facts), without_connection(|| judge(&facts)))
}

fn judge(facts: &Facts) -> Report {
    let status = &facts.status;
    let mut findings = vec![quorum(status), health(status, &facts.health), versions(status)];
    findings.extend([zones(facts.survives), endpoint(facts.is_single_endpoint)]);
    for (check, area, absent, remedy) in OWN_CHECKS {
        findings.push(of_area(check, area, &facts.health).unwrap_or_else(|| Finding::fail(check, absent, remedy)));
    }
    findings.extend([volumes(&facts.health), notifications(&facts.health)]);
    findings.push(match facts.backups.as_ref().map(|list| list.recovery_key_id.as_deref()) {
        Ok(Some(id)) => Finding::ok("recovery", format!("the recovery key has the id {id}")),
        Ok(None) => Finding::fail(
            "recovery",
            "there is no recovery key",
            Sentence::new("`{}`, and store it", &["barque cluster recovery-key"]),
        ),
        Err(why) => unchecked("recovery", why),
    });
    findings.extend([at_rest, audit, auth, admission, wireguard].map(|check| check(facts.safeguards)));
    findings.push(teams(&facts.teams));
    findings.into_iter().collect()
}

/// The areas of the status that are checks of their own, and what it means if the status says nothing of one.
const OWN_CHECKS: [(&str, Area, &str, Sentence); 3] = [
    ("certs", Area::Certificates, "not checked: no master listed its certificates", Sentence::text(ASK_AS_ADMIN)),
    (
        "backups",
        Area::Backups,
        "none are scheduled",
        Sentence::new("`{}`", &["barque cluster config set backup.enabled=true"]),
    ),
    (
        "off-site",
        Area::OffSite,
        "no scheduled backup goes to a bucket",
        Sentence::text("set backup.s3 and backup.enabled"),
    ),
];

fn of_area(check: &'static str, area: Area, health: &Health) -> Option<Finding> {
    let problems: Vec<&str> = health.of(area).map(|it| it.problem.as_str()).collect();
    match health.of(area).next() {
        Some(first) => Some(Finding::fail(check, relayed(problems.join("; ")), relayed(&first.remedy))),
        None => advisory(check, health, |it| it == area)
            .or_else(|| Some(Finding::ok(check, relayed(health.summary.get(&area)?)))),
    }
}

/// Warns of the first advisory finding in some areas.
fn advisory(check: &'static str, health: &Health, is_wanted: impl Fn(Area) -> bool) -> Option<Finding> {
    let first = health.findings.iter().find(|it| it.advisory && is_wanted(it.area))?;
    Some(Finding::warn(check, relayed(&first.problem), relayed(&first.remedy)))
}

/// A cluster may have other backups of its volumes, so having none of Barque's is only a warning.
fn volumes(health: &Health) -> Finding {
    let remedy = Sentence::new(
        "install restic on the nodes, and `{}`",
        &["barque cluster config set backup.volumes.enabled=true"],
    );
    of_area("volumes", Area::VolumeBackups, health)
        .unwrap_or_else(|| Finding::warn("volumes", "the claims' data is in no backup", remedy))
}

/// Prometheus may watch the cluster instead, so having no receiver is only a warning.
fn notifications(health: &Health) -> Finding {
    let remedy = Sentence::new(
        "`{}`; see docs/operate/notifications.md",
        &["barque cluster config set notifications.receiversFile=FILE"],
    );
    of_area("notify", Area::Notifications, health)
        .unwrap_or_else(|| Finding::warn("notify", "there is no receiver, so nobody is told of problems", remedy))
}

fn unchecked(check: &'static str, why: &str) -> Finding {
    Finding::fail(check, format!("not checked: {}", relayed(why)), ASK_AS_ADMIN)
}

fn quorum(status: &ClusterStatus) -> Finding {
    let message = format!("{} of {} voters may fail", status.tolerates, status.voters);
    if status.tolerates == 0 {
        return Finding::fail("quorum", message, "run three or five voters, and keep all of them up");
    }
    Finding::ok("quorum", message)
}

fn health(status: &ClusterStatus, health: &Health) -> Finding {
    let areas = OWN_CHECKS.iter().map(|(_, area, ..)| *area).chain([Area::VolumeBackups, Area::Notifications]);
    let elsewhere = areas.clone().flat_map(|area| health.of(area));
    let elsewhere: Vec<&String> = elsewhere.map(|it| &it.problem).collect();
    let problems: Vec<&str> = status.problems.iter().filter(|it| !elsewhere.contains(it)).map(String::as_str).collect();
    if problems.is_empty() {
        let warning = advisory("health", health, |area| areas.clone().all(|it| it != area));
        return warning.unwrap_or_else(|| Finding::ok("health", "the masters report no problem"));
    }
    Finding::fail("health", relayed(problems.join("; ")), Sentence::new("see `{}`", &["barque cluster status"]))
}

fn versions(status: &ClusterStatus) -> Finding {
    let reachable = status.members.iter().filter(|it| it.reachable);
    let mut versions: Vec<&str> = reachable.map(|it| it.version.as_str()).collect();
    versions.sort_unstable();
    versions.dedup();
    let message = format!("the masters run {}", versions.join(" and "));
    if versions.len() > 1 {
        return Finding::fail(
            "versions",
            message,
            Sentence::new("finish the upgrade: `{}`", &["barque cluster upgrade --binary FILE --sha256 HEX"]),
        );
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
    Finding::fail(
        "audit",
        "the audit log is off",
        Sentence::new("`{}`", &["barque cluster config set audit.policyFile=FILE"]),
    )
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

/// A cluster of one team needs none of this, so it fails only once it has a team's namespace.
fn teams(teams: &Teams) -> Finding {
    const SHOWN: usize = 5;
    let some = |all: &[String], separator: &str| {
        let more = if all.len() > SHOWN { format!("{separator}and {} more", all.len() - SHOWN) } else { String::new() };
        format!("{}{more}", all[..all.len().min(SHOWN)].join(separator))
    };
    let (problem, remedy) = if !teams.isolation {
        let problem = "a user of one namespace can take another's host names and ports".to_owned();
        (problem, Sentence::text("remove NamespaceIsolation from admission.disable; see docs/operate/teams.md"))
    } else if !teams.problems.is_empty() {
        (
            relayed(some(&teams.problems, "; ")),
            Sentence::new(
                "`{}`, or list a shared host in each namespace",
                &["barque cluster team create NAME --existing"],
            ),
        )
    } else if !teams.open.is_empty() {
        let problem = format!("people have roles in namespaces that are no team's: {}", some(&teams.open, ", "));
        return Finding::warn("teams", problem, Sentence::new("`{}`", &["barque cluster team create NAME --existing"]));
    } else {
        return Finding::ok("teams", format!("namespaces are isolated, and {} belong to teams", teams.count));
    };
    if teams.count > 0 { Finding::fail("teams", problem, remedy) } else { Finding::warn("teams", problem, remedy) }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// A cluster that passes every check.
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
        let mut health = Health::default();
        health.summary.extend(OWN_CHECKS.map(|(_, area, ..)| (area, "well".to_owned())));
        health.summary.extend([Area::VolumeBackups, Area::Notifications].map(|area| (area, "well".to_owned())));
        Facts {
            teams: Teams { isolation: true, ..Teams::default() },
            status: serde_json::from_value(status).unwrap(),
            health,
            survives: true,
            is_single_endpoint: false,
            backups: Ok(serde_json::from_value(json!({"recoveryKeyId": "k", "problems": [], "masters": []})).unwrap()),
            safeguards: Safeguards {
                encryption_at_rest: true,
                audit: true,
                anonymous: false,
                static_tokens: false,
                pod_security: true,
                pod_encryption: true,
            },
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
        expect("fail quorum", |it| it.status.tolerates = 0);
        expect("fail health", |it| it.status.problems.push("the disk is full".to_owned()));
        expect("fail versions", |it| it.status.members[1].version.push('1'));
        expect("warn zones", |it| it.survives = false);
        expect("fail endpoint", |it| it.is_single_endpoint = true);
    }

    #[test]
    fn certificates_and_backups_fail_on_a_finding_and_on_silence() {
        for (check, area, ..) in OWN_CHECKS {
            expect(&format!("fail {check}"), |it| {
                it.status.problems.push("bad".to_owned());
                it.health.findings.push(barque_admin::findings::Finding::new(area, "bad", "mend it"));
            });
            expect(&format!("fail {check}"), |it| drop(it.health.summary.remove(&area)));
        }
        expect("fail recovery", |it| it.backups.as_mut().unwrap().recovery_key_id = None);
        expect("warn volumes", |it| drop(it.health.summary.remove(&Area::VolumeBackups)));
        expect("warn notify", |it| drop(it.health.summary.remove(&Area::Notifications)));
        let stale = barque_admin::findings::Finding::new(Area::VolumeBackups, "old", "take one");
        expect("fail volumes", |it| it.health.findings.push(stale.clone()));
    }

    #[test]
    fn settings_that_depend_on_the_site_only_warn() {
        expect("fail at-rest", |it| it.safeguards.encryption_at_rest = false);
        expect("fail audit", |it| it.safeguards.audit = false);
        expect("warn auth", |it| it.safeguards.anonymous = true);
        expect("warn auth", |it| it.safeguards.static_tokens = true);
        expect("warn admission", |it| it.safeguards.pod_security = false);
        expect("warn wireguard", |it| it.safeguards.pod_encryption = false);
    }

    #[test]
    fn isolation_is_required_once_there_are_teams() {
        for (count, level) in [(0, "warn teams"), (1, "fail teams")] {
            let changes: [fn(&mut Teams); 2] =
                [|it| it.isolation = false, |it| it.problems.push("no quota".to_owned())];
            for change in changes {
                expect(level, |it| {
                    it.teams.count = count;
                    change(&mut it.teams);
                });
            }
        }
        expect("warn teams", |it| it.teams.open.push("shop".to_owned()));
    }

    #[test]
    fn what_cannot_be_checked_does_not_pass() {
        expect("fail recovery", |it| it.backups = Err("forbidden".to_owned()));
    }
}
