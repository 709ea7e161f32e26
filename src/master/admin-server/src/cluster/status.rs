//! The state of the whole cluster as one document.

use std::collections::BTreeMap;

use barque_admin::findings::Area;
use barque_admin::routes::{GetFullStatus, GetStatus};
use barque_admin::status::{ClusterStatus, MemberView, StorageView, TimingView};
use barque_api::{Reason, StatusError};
use barque_master_core::restart_lock;
use barque_model::member::MemberRole;
use barque_pipeline::auth::User;
use barque_raft::{Description, Measured, MemberStatus, Survey, feature_level};
use barque_raft_model::majority;
use barque_store::{MasterId, Store};

use super::findings::{self, Depth};
use super::{ClusterPaths, links};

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
pub(crate) fn compose(cluster_id: &str, own: MasterId, level: u32, survey: &Survey) -> ClusterStatus {
    let members = &survey.members;
    let names: BTreeMap<MasterId, String> = members.iter().map(|m| (m.member.id, m.member.name.clone())).collect();
    let known = |id: MasterId| survey.descriptions.get(&id);
    let all: Vec<&Description> = members.iter().filter_map(|m| known(m.member.id)).collect();
    // Of several that think they lead, the one of the highest term does.
    let leader = all.iter().filter(|d| d.role == "leader").max_by_key(|d| d.term).copied();
    let newest =
        leader.map_or_else(|| all.iter().map(|d| d.next_log_index).max().unwrap_or(0), |leader| leader.next_log_index);
    let mut views: Vec<_> = members.iter().map(|m| view(m, known(m.member.id), &names, newest)).collect();
    for view in &mut views {
        view.reachable = survey.is_reachable(MasterId(view.id));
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
        tolerates: survey.tolerates(),
        members: views,
        ..ClusterStatus::default()
    };
    status.problems = findings::of_members(&status, survey).into_iter().map(|it| it.problem).collect();
    status
}

impl ClusterPaths {
    /// What all members tell now.
    pub(super) async fn overview(&self) -> ClusterStatus {
        self.overview_of(&self.store.survey().await)
    }

    fn overview_of(&self, survey: &Survey) -> ClusterStatus {
        let level = feature_level(&self.store.view().snapshot());
        compose(self.store.cluster_id(), self.store.id(), level, survey)
    }

    pub(super) async fn status(&self, _: &User, _: GetStatus) -> Result<ClusterStatus, StatusError> {
        self.describe(None).await
    }

    pub(super) async fn full_status(&self, _: &User, request: GetFullStatus) -> Result<ClusterStatus, StatusError> {
        let mut status = self.describe(request.full.then_some(Depth { reads_bucket: request.bucket })).await?;
        if let Some(health) = &mut status.health {
            // Without a quorum, no leader has stored when the masters' problems began.
            let lost = self.watch.lost_since();
            barque_monitor::add_start_times(health, &self.store.view().snapshot(), lost, self.world.now());
        }
        Ok(status)
    }

    /// Without a depth, only with the problems that cost no further request.
    pub(super) async fn describe(&self, depth: Option<Depth>) -> Result<ClusterStatus, StatusError> {
        let survey = self.store.survey().await;
        let mut cluster = self.overview_of(&survey);
        if self.store.is_expelled() {
            let text = "this master was removed from the cluster: ask another one";
            return Err(StatusError::new(Reason::ServiceUnavailable, text));
        }
        let usage = self.store.storage_usage();
        let storage = usage.map(|usage| StorageView { used_bytes: usage.used_bytes, quota_bytes: usage.quota_bytes });
        let members: Vec<Description> = self.store.descriptions().into_values().collect();
        let broken_links = links::broken(&members, cluster.leader.as_deref());
        let mut health = self.quick_findings(&cluster, &survey, &broken_links);
        let restarting = restart_lock::holder(&self.store, &self.world).unwrap_or_else(|error| {
            health.findings.push(findings::undecodable(Area::Operations, &error));
            None
        });
        if let Some(depth) = depth {
            self.add_slow_findings(&mut health, &cluster, depth).await;
        }
        health.mark_advisory();
        cluster.problems = health.findings.iter().filter(|it| !it.advisory).map(|it| it.problem.clone()).collect();
        let wireguard = self.config.wireguard.is_enabled();
        Ok(ClusterStatus { storage, broken_links, wireguard, restarting, health: depth.map(|_| health), ..cluster })
    }
}

#[cfg(test)]
#[path = "status_tests.rs"]
mod tests;
