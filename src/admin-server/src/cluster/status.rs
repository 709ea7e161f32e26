//! The state of the whole cluster as one document.

use std::collections::BTreeMap;

use barque_admin::messages::Status;
use barque_admin::routes::GetStatus;
use barque_admin::status::{ClusterStatus, MemberView, StorageView, TimingView};
use barque_api::{Reason, StatusError};
use barque_apiserver::User;
use barque_backup_service::failures;
use barque_master::restart_lock;
use barque_pki::inspect;
use barque_raft::{Description, Measured, MemberRole, MemberStatus, feature_level, majority};
use barque_store::{MasterId, Store, StoreError, Term};

use super::{ClusterPaths, links};

/// Entries that a member may lack without it being a problem.
const MUCH: u64 = 10_000;

fn timing(measured: Measured) -> TimingView {
    let millis = |duration: std::time::Duration| (duration.as_secs_f64() * 1e6).round() / 1e3;
    TimingView { last_ms: millis(measured.last), mean_ms: millis(measured.mean) }
}

fn view(
    member: &MemberStatus,
    told: Option<&Description>,
    names: &BTreeMap<MasterId, String>,
    newest: u64,
) -> MemberView {
    let entry = &member.member;
    let mut view = MemberView {
        id: entry.id.0,
        name: entry.name.clone(),
        address: entry.address.clone(),
        url: entry.url.clone(),
        zone: entry.zone.clone(),
        role: entry.role.as_str().to_owned(),
        voter: member.voter,
        ..MemberView::default()
    };
    if view.role == "voter" {
        "follower".clone_into(&mut view.role);
    }
    let Some(told) = told else { return view };
    if told.role == "leader" || entry.role == MemberRole::Voter {
        view.role.clone_from(&told.role);
    }
    MemberView {
        reachable: true,
        term: Some(told.term.0),
        log: Some(told.next_log_index),
        committed: Some(told.next_committed_index),
        applied: Some(told.next_applied_index),
        lag: Some(newest.saturating_sub(told.next_log_index)),
        revision: (!told.witness).then_some(told.revision.0),
        disk_free_bytes: Some(told.disk_free),
        disk_total_bytes: Some(told.disk_total),
        disk_full: told.disk_low,
        storage_quota_bytes: told.storage_quota,
        storage_used_bytes: told.storage_used,
        feature_level: Some(told.feature_level),
        version: told.version.clone(),
        sync: told.sync.map(timing),
        round_trips: told
            .round_trips
            .iter()
            .filter_map(|(id, measured)| Some((names.get(id)?.clone(), timing(*measured))))
            .collect(),
        diverged: told.diverged,
        ..view
    }
}

/// Puts together what members told.
pub(crate) fn compose(
    cluster_id: &str,
    own: MasterId,
    level: u32,
    members: &[MemberStatus],
    told: &BTreeMap<MasterId, Option<Description>>,
) -> ClusterStatus {
    let names: BTreeMap<MasterId, String> = members.iter().map(|m| (m.member.id, m.member.name.clone())).collect();
    let known = |id: MasterId| told.get(&id).and_then(Option::as_ref);
    let all: Vec<&Description> = members.iter().filter_map(|m| known(m.member.id)).collect();
    // Of several that think they lead, the one of the highest term does.
    let leader = all.iter().filter(|d| d.role == "leader").max_by_key(|d| d.term).copied();
    let newest =
        leader.map_or_else(|| all.iter().map(|d| d.next_log_index).max().unwrap_or(0), |leader| leader.next_log_index);
    let mut views: Vec<_> = members.iter().map(|m| view(m, known(m.member.id), &names, newest)).collect();
    for view in &mut views {
        if view.role == "leader" && leader.is_some_and(|leader| leader.id.0 != view.id) {
            "follower".clone_into(&mut view.role);
        }
    }
    views.sort_by_key(|view| view.id);
    let voters = views.iter().filter(|view| view.voter).count();
    let reachable = views.iter().filter(|view| view.voter && view.reachable).count();
    let needed = majority(voters);
    let mut status = ClusterStatus {
        cluster_id: cluster_id.to_owned(),
        answered_by: names.get(&own).cloned().unwrap_or_default(),
        term: all.iter().map(|d| d.term.0).max().unwrap_or(0),
        leader: leader.and_then(|leader| names.get(&leader.id).cloned()),
        feature_level: level,
        voters,
        needed,
        reachable,
        tolerates: reachable.saturating_sub(needed),
        members: views,
        problems: Vec::new(),
    };
    status.problems = problems(&status);
    status
}

fn problems(status: &ClusterStatus) -> Vec<String> {
    let mut found = Vec::new();
    if status.voters > 0 && status.reachable < status.needed {
        found.push(format!(
            "quorum is lost: only {} of {} voters respond, {} are needed; writes are unavailable",
            status.reachable, status.voters, status.needed
        ));
    } else if status.leader.is_none() {
        found.push("there is no leader".to_owned());
    } else if status.tolerates == 0 && status.voters > 1 {
        found.push("losing one more voter would lose quorum".to_owned());
    }
    let newest = status.members.iter().filter_map(|member| member.feature_level).max();
    for member in &status.members {
        let name = &member.name;
        if !member.reachable {
            found.push(format!("{name} does not respond"));
        }
        if member.disk_full {
            found.push(format!("the disk of {name} is full"));
        }
        if member.diverged {
            found.push(format!("the state of {name} differs from that of another member"));
        }
        if member.lag.is_some_and(|lag| lag > MUCH) {
            found.push(format!("{name} is {} log entries behind", member.lag.unwrap_or_default()));
        }
        if let (Some(reads), Some(newest)) = (member.feature_level, newest)
            && reads < newest
        {
            found.push(format!(
                "{name} supports feature level {reads} and others {newest}: the cluster stays at {} until all are upgraded",
                status.feature_level
            ));
        }
        if member.reachable && !member.voter && member.role != "learner" {
            found.push(format!("{name} is not a voter yet"));
        }
    }
    found
}

impl ClusterPaths {
    /// What all members tell now.
    pub(super) async fn overview(&self) -> ClusterStatus {
        let told = self.store.describe_all().await;
        let members = self.store.status().members;
        let level = feature_level(&self.store.view().snapshot());
        let mut status = compose(self.store.cluster_id(), self.store.id(), level, &members, &told);
        status.problems.extend(self.store.diagnosis());
        let exceeded = self.store.storage_usage().filter(|usage| usage.used_bytes >= usage.quota_bytes);
        status.problems.extend(exceeded.map(|usage| StoreError::quota_message(usage.used_bytes, usage.quota_bytes)));
        status
    }

    pub(super) async fn status(&self, _: &User, _: GetStatus) -> Result<Status, StatusError> {
        let mut status = self.overview().await;
        if self.store.is_expelled() {
            let text = "this master was removed from the cluster: ask another one";
            return Err(StatusError::new(Reason::ServiceUnavailable, text));
        }
        status.problems.extend(failures::problems(&self.store.view().snapshot(), &self.store.members()));
        status.problems.extend(barque_runtime::loops::problems(&self.store.view().snapshot(), Term(status.term)));
        status.problems.extend(barque_releases::problem(&self.store.view().snapshot(), status.term));
        let usage = self.store.storage_usage();
        let storage = usage.map(|usage| StorageView { used_bytes: usage.used_bytes, quota_bytes: usage.quota_bytes });
        let members: Vec<Description> = self.store.descriptions().into_values().collect();
        let broken_links = links::broken(&members, status.leader.as_deref());
        status.problems.extend(links::problems(&broken_links));
        status.problems.extend(crate::unique_pods::problems(&self.store.view().snapshot(), Term(status.term)));
        status.problems.extend(barque_cluster_settings::reports::problems(&self.store));
        status.problems.extend(super::duplicates::problems(&self.store));
        // A cluster with the operator's own PKI may trust several CAs for good.
        let cas = if self.config.authority_key().is_some() { inspect::all(&self.authority()).len() } else { 1 };
        status.problems.extend(super::unfinished::problems(&self.store.view().snapshot(), cas));
        let restarting = restart_lock::holder(&self.store, &self.world).unwrap_or_else(|error| {
            status.problems.push(error.to_string());
            None
        });
        let wireguard = self.config.wireguard.is_enabled();
        Ok(Status { cluster: status, storage, broken_links, wireguard, restarting })
    }
}

#[cfg(test)]
#[path = "status_tests.rs"]
mod tests;
