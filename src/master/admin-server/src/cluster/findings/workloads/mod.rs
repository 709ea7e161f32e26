//! Findings about workloads that stay below their replicas: one for each cause. No I/O.
//!
//! A cause that lies with the cluster joins the finding that it already has, or gets one. The rest are listed as
//! applications. A workload in a team's namespace can only join, so that no team can make `--check` fail.

mod addons;
mod cause;
mod config;
mod cron_jobs;
mod diagnosis;
mod ignored;
mod pending;
mod ports;
mod routes;
mod shortfall;
#[cfg(test)]
mod tests;

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use barque_admin::findings::{Area, Finding, Health, Severity};
use barque_admin::network::abridged;
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_scheduler::profile::Profiles;
use barque_store::Snapshot;

pub use self::addons::Addons;
use self::cause::{Cause, Kind};
use self::diagnosis::Diagnosis;
use self::shortfall::Workload;
use super::conditions::NO_NETWORK;
use super::lines::NETWORK_FAULT;

/// Beyond so many new findings about the cluster, workloads are listed as applications.
const MAX_CAUSES: usize = 20;
const MAX_APPLICATIONS: usize = 100;
const MAX_CRON_JOBS: usize = 40;
const MAX_PER_NAMESPACE: usize = 10;
/// The workloads that an impact has room for.
const MAX_NAMED: usize = 5;

/// Call it after all other checks, since it adds to their findings.
pub fn add(health: &mut Health, snapshot: &Snapshot, now: Timestamp, expected: Addons, profiles: &Arc<Profiles>) {
    if snapshot.count("nodes") == 0 {
        return;
    }
    let (diagnosis, workloads) = (Diagnosis::new(snapshot, now, profiles), shortfall::find(snapshot, now));
    let mut short: Vec<_> = workloads.iter().filter_map(|it| Some((it, diagnosis.of(it)?))).collect();
    // The oldest dates its finding.
    short.sort_by_key(|(_, cause)| cause.since);
    let limit = health.findings.len() + MAX_CAUSES;
    for (workload, cause) in &short {
        if let Some(subject) = cause.kind.shared_subject()
            && health.findings.len() < limit
            && position(health, &cause.kind).is_none()
            && may_open_finding(snapshot, workload)
        {
            let area = if matches!(cause.kind, Kind::Webhook(_)) { Area::Api } else { Area::Workloads };
            health.findings.push(finding(area, &cause.detail, cause, Severity::Warning).about(subject));
        }
    }
    // Those without any replica are named first.
    short.sort_by_key(|&(workload, _)| (!workload.is_down(), &workload.record.key().object));
    let (mut impacts, mut applications) =
        (BTreeMap::<usize, Vec<(&Workload<'_>, Option<Timestamp>)>>::new(), Vec::new());
    let clashes = ports::clashes(snapshot, expected.load_balancers);
    let mut addon = addons::check(snapshot, expected, &clashes, now);
    for (workload, cause) in short {
        let severity = if workload.is_down() { Severity::Critical } else { Severity::Warning };
        let problem = format!("{}: {}", workload.describe(), cause.detail);
        if let Some(index) = position(health, &cause.kind) {
            health.findings[index].severity = health.findings[index].severity.max(severity);
            impacts.entry(index).or_default().push((workload, cause.since));
            let is_of_node = matches!(cause.kind, Kind::Node(..));
            // Any other is news for the receivers of applications, as it would be without that finding.
            if is_of_node || may_open_finding(snapshot, workload) {
                // That a node's DaemonSets fail with it is no news.
                if !is_of_node || workload.kind != "DaemonSet" {
                    health.findings[index].affected.extend(stages(workload.name(), severity));
                }
                continue;
            }
        }
        if addons::is_ingress(workload.record) && cause.kind != Kind::Drain {
            let (problem, remedy) = (format!("lacks replicas: {problem}"), cause.kind.code_and_remedy().1);
            addon = Some(addons::finding(&problem, remedy, severity).began(cause.since));
        } else {
            let own = finding(Area::Workloads, &problem, &cause, severity).about(workload.name());
            applications.push((&*workload.record.key().object.namespace, own));
        }
    }
    for (index, mut all) in impacts {
        // A repeated message should name what is new.
        if all.len() > MAX_NAMED {
            all.sort_by_key(|(workload, since)| (!workload.is_down(), Reverse(*since)));
        }
        health.findings[index].impact = abridged(all.iter().map(|(workload, _)| workload.describe()));
    }
    health.findings.extend(addon);
    health.findings.extend(ignored::flags(snapshot));
    for (namespace, finding) in routes::check(snapshot).into_iter().chain(ignored::fields(snapshot, expected)) {
        if health.findings.len() < limit && barque_teams::review::team(snapshot, namespace).is_none() {
            health.findings.push(finding);
        } else {
            applications.push((namespace, finding));
        }
    }
    health.findings.extend(ports::findings(&clashes));
    health.applications.extend(fair_share(applications, MAX_APPLICATIONS, |count| {
        let remedy = "see `kubectl get deployments,statefulsets,daemonsets -A`";
        Finding::new(Area::Workloads, format!("{count} more workloads lack replicas"), remedy)
            .coded("MoreApplications", Severity::Warning)
    }));
    health.applications.extend(fair_share(cron_jobs::check(snapshot, now), MAX_CRON_JOBS, |count| {
        Finding::new(Area::Workloads, format!("{count} more CronJobs keep failing"), "see `kubectl get jobs -A`")
            .coded(cron_jobs::CODE, Severity::Warning)
    }));
}

/// A workload's part of [`Finding::affected`]: the loss of its last replica is news again.
fn stages(name: String, severity: Severity) -> impl Iterator<Item = String> {
    let down = (severity == Severity::Critical).then(|| format!("{name} is down"));
    std::iter::once(name).chain(down)
}

fn finding(area: Area, problem: &str, cause: &Cause, severity: Severity) -> Finding {
    let (code, remedy) = cause.kind.code_and_remedy();
    Finding::new(area, problem, remedy).coded(code, severity).began(cause.since)
}

/// Of the finding that a cause has.
fn position(health: &Health, kind: &Kind) -> Option<usize> {
    let (subject, (code, _)) = (kind.shared_subject()?, kind.code_and_remedy());
    health.findings.iter().position(|it| {
        (it.code == code || (code == NO_NETWORK && it.code == NETWORK_FAULT))
            && (it.subject == subject || it.objects.iter().any(|name| name == subject))
    })
}

fn may_open_finding(snapshot: &Snapshot, workload: &Workload<'_>) -> bool {
    barque_teams::review::team(snapshot, &workload.record.key().object.namespace).is_none()
        && workload.record.field(&["spec", "paused"]).and_then(|it| it.as_bool()) != Some(true)
}

/// Takes from the namespaces in turn, and counts the rest.
fn fair_share(applications: Vec<(&str, Finding)>, limit: usize, count: fn(usize) -> Finding) -> Vec<Finding> {
    let (mut counts, mut ranked) = (BTreeMap::<&str, usize>::new(), Vec::<(usize, Finding)>::new());
    for (namespace, finding) in applications {
        let rank = counts.entry(namespace).or_default();
        ranked.push((*rank, finding));
        *rank += 1;
    }
    ranked.sort_by_key(|(rank, _)| *rank);
    let room = ranked.partition_point(|(rank, _)| *rank < MAX_PER_NAMESPACE).min(limit);
    let mut shown: Vec<Finding> = ranked.into_iter().map(|(_, finding)| finding).collect();
    let rest = shown.split_off(room);
    if let Some(severity) = rest.iter().map(|it| it.severity).max() {
        let mut more = count(rest.len()).affecting(rest.into_iter().flat_map(|it| stages(it.subject, it.severity)));
        more.severity = severity;
        shown.push(more);
    }
    shown
}
