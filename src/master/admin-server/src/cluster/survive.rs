//! What would survive the loss of a zone: the quorum's own rule for the
//! masters, and the scheduler itself, on the state that would be left, for
//! the workloads.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use barque_admin::routes::GetSurvival;
use barque_admin::survival::{Fate, QuorumReport, Safeguards, SurvivalReport, Teams, WorkloadReport, ZoneReport};
use barque_api::k8s_openapi::api::core::v1::{Node, Pod};
use barque_api::{Object, StatusError};
use barque_config::ServerConfig;
use barque_controllers::{Brake, Unreplaced};
use barque_model::member::MemberRole;
use barque_pipeline::auth::User;
use barque_raft::Survey;
use barque_raft_model::epoch::Epoch;
use barque_raft_model::majority;
use barque_scheduler::node::NodeInfo;
use barque_scheduler::pod::PodInfo;
use barque_scheduler::profile::Profiles;
use barque_shipping::Inventory;
use barque_store::{Snapshot, Store};
use serde_json::Value;

use super::ClusterPaths;
use super::survive_ceph::CephCheck;
use super::survive_failover::{check_placement, note_frozen_writers, stateful_pods};
use super::survive_forecast::{Stranded, forecast, without_moves};
use super::survive_images::{ImageNotes, check_stateful_pods};
use super::survive_resources::{Loss, VirtualIps};

/// Who keeps Pods alive.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Workload {
    namespace: String,
    kind: String,
    name: String,
}

struct PodOf {
    workload: Workload,
    info: PodInfo,
}

impl PodOf {
    /// Its workload's namespace, kind and name, and its own name, if it has a node.
    fn bound(&self) -> Option<((&str, &str, &str), &str)> {
        let Workload { namespace, kind, name } = &self.workload;
        self.info.node.is_some().then_some(((namespace.as_str(), kind.as_str(), name.as_str()), &*self.info.name.name))
    }
}

fn controller(object: &Object) -> Option<(String, String)> {
    let owners = object.get(&["metadata", "ownerReferences"])?.as_array()?;
    let owner = owners.iter().find(|owner| owner["controller"] == Value::Bool(true))?;
    Some((owner["kind"].as_str()?.to_owned(), owner["name"].as_str()?.to_owned()))
}

/// Who keeps a Pod; a ReplicaSet's Deployment stands for it.
fn workload(snapshot: &Snapshot, pod: &Object) -> Workload {
    let namespace = pod.namespace().to_owned();
    let Some((kind, name)) = controller(pod) else {
        return Workload { namespace, kind: "Pod".to_owned(), name: pod.name().to_owned() };
    };
    let above = if kind == "ReplicaSet" {
        snapshot.find("replicasets.apps", &namespace, &name).and_then(|record| controller(record.object()))
    } else {
        None
    };
    let (kind, name) = above.unwrap_or((kind, name));
    Workload { namespace, kind, name }
}

/// Pods that run or shall run, with who keeps them.
fn pods(snapshot: &Snapshot) -> Vec<PodOf> {
    let records = snapshot.list("pods", None);
    records
        .filter_map(|record| {
            let info = PodInfo::of(record.typed::<Pod>().ok()?.as_ref());
            (!info.terminal && !info.terminating).then(|| PodOf { workload: workload(snapshot, record.object()), info })
        })
        .collect()
}

fn nodes(snapshot: &Snapshot) -> Vec<NodeInfo> {
    snapshot
        .list("nodes", None)
        .filter_map(|record| Some(NodeInfo::of(record.typed::<Node>().ok()?.as_ref())))
        .collect()
}

/// Puts the report together, for a scheduler with these profiles.
pub(crate) fn report(
    snapshot: &Snapshot,
    survey: &Survey,
    leader: Option<&str>,
    profiles: &Arc<Profiles>,
    virtual_ips: &VirtualIps,
    images: &Inventory,
) -> SurvivalReport {
    let (snapshot, members) = (&without_moves(snapshot), &survey.fit_members());
    let (nodes, pods) = (nodes(snapshot), pods(snapshot));
    let mut zones: BTreeSet<&str> = members.iter().map(|m| m.member.zone.as_str()).collect();
    zones.extend(nodes.iter().filter_map(NodeInfo::zone));
    zones.remove("");
    let mut image_notes = ImageNotes::default();
    let zones: Vec<ZoneReport> = zones
        .into_iter()
        .map(|zone| {
            let lost: BTreeSet<&str> = nodes.iter().filter(|n| n.zone() == Some(zone)).map(|n| &*n.name).collect();
            let quorum = quorum(survey, zone, leader);
            let workloads = workloads(snapshot, &pods, &lost, profiles, images, &mut image_notes);
            let (has_quorum, pods) = (quorum.survives, lost_pods(&pods, &lost, &workloads));
            let resources =
                Loss { snapshot, virtual_ips, zone, members, has_quorum, nodes: &nodes, lost: &lost, pods }.resources();
            ZoneReport {
                zone: zone.to_owned(),
                quorum,
                nodes_lost: lost.len(),
                nodes_left: nodes.len() - lost.len(),
                workloads,
                resources,
            }
        })
        .collect();
    let fine = |zone: &ZoneReport| {
        zone.quorum.survives
            && zone.workloads.iter().all(|w| w.fate > Fate::Lost)
            && zone.resources.iter().all(|r| r.fate > Fate::Lost)
    };
    let members_without_zone: Vec<String> =
        members.iter().filter(|m| m.member.zone.is_empty()).map(|m| m.member.name.clone()).collect();
    let nodes_without_zone = nodes.iter().filter(|node| node.zone().is_none_or(str::is_empty)).count();
    // They count as left above, but may be lost with any zone.
    let all_known = members_without_zone.is_empty() && nodes_without_zone == 0 && image_notes.unknown.is_empty();
    let mut warnings = image_notes.warnings();
    if zones.iter().flat_map(|zone| &zone.resources).any(|it| it.kind == "Service" && it.fate == Fate::Reduced) {
        warnings.push(
            "node addresses do not move: give LoadBalancer Services virtual IPs (loadBalancers.pools), \
             or put DNS or a balancer in front"
                .to_owned(),
        );
    }
    let ports: BTreeSet<&str> = members.iter().filter_map(|it| Some(it.member.url.rsplit_once(':')?.1)).collect();
    if virtual_ips.api.is_some() && ports.len() > 1 {
        warnings.push("the masters' API ports differ, so the port at the virtual IP changes when it moves".to_owned());
    }
    SurvivalReport {
        warnings,
        survives: all_known && !zones.is_empty() && zones.iter().all(fine),
        zones,
        members_without_zone,
        nodes_without_zone,
        ..SurvivalReport::default()
    }
}

/// The report's workloads for the loss of one zone. Only for the simulator.
#[doc(hidden)]
pub fn workload_survival(snapshot: &Snapshot, profiles: &Arc<Profiles>, zone: &str) -> Vec<WorkloadReport> {
    let survey = Survey::new(Vec::new(), Default::default());
    let zones = report(snapshot, &survey, None, profiles, &VirtualIps::default(), &Inventory::default()).zones;
    zones.into_iter().find(|it| it.zone == zone).map(|it| it.workloads).unwrap_or_default()
}

/// The Pods on lost nodes by namespace and name, with their workloads' fates.
fn lost_pods<'a>(
    pods: &'a [PodOf],
    lost: &BTreeSet<&str>,
    workloads: &[WorkloadReport],
) -> BTreeMap<(&'a str, &'a str), Fate> {
    let fates: BTreeMap<_, _> = workloads.iter().map(|it| ((&it.namespace, &it.kind, &it.name), it.fate)).collect();
    let pods = pods.iter().filter(|pod| pod.info.node.as_deref().is_some_and(|node| lost.contains(node)));
    pods.filter_map(|PodOf { workload, info }| {
        let fate = fates.get(&(&workload.namespace, &workload.kind, &workload.name))?;
        Some(((&*info.name.namespace, &*info.name.name), *fate))
    })
    .collect()
}

fn quorum(survey: &Survey, zone: &str, leader: Option<&str>) -> QuorumReport {
    let members = survey.fit_members();
    let voters: Vec<_> = members.iter().filter(|m| m.voter).collect();
    let needed = majority(voters.len());
    let left: Vec<_> = voters.iter().filter(|m| m.member.zone != zone && m.connected).collect();
    let leader_lost = members.iter().any(|m| m.member.zone == zone && Some(m.member.name.as_str()) == leader);
    let why = if left.len() < needed {
        format!("{} of {} voters would be left, {needed} are needed", left.len(), voters.len())
    } else if left.iter().all(|m| m.member.role == MemberRole::Witness) {
        "only witnesses would be left, which keep no objects".to_owned()
    } else if !survey.survives(|member| member.zone == zone) {
        "a link between the voters that would be left is down".to_owned()
    } else {
        String::new()
    };
    QuorumReport { survives: why.is_empty(), needed, left: left.len(), leader_lost, why }
}

#[derive(Default)]
struct Count {
    kept: usize,
    lost: usize,
    replaced: usize,
    why: String,
    /// Why it cannot be told whether its images would survive.
    image_doubt: Option<String>,
    /// Its controller would stop its other Pods too.
    fails: bool,
}

fn workloads(
    snapshot: &Snapshot,
    pods: &[PodOf],
    lost: &BTreeSet<&str>,
    profiles: &Arc<Profiles>,
    images: &Inventory,
    image_notes: &mut ImageNotes,
) -> Vec<WorkloadReport> {
    let (after, brake) = (forecast(snapshot, lost, profiles), Brake::after_loss(snapshot, lost));
    let mut standbys: BTreeMap<&Workload, Vec<&Arc<str>>> = BTreeMap::new();
    for pod in pods {
        standbys.entry(&pod.workload).or_default().extend(after.started.get(&pod.info.name));
    }
    let mut counts: BTreeMap<&Workload, Count> = BTreeMap::new();
    for pod in pods.iter().filter(|pod| pod.info.node.is_some() && !goes_with_node(&pod.workload)) {
        let count = counts.entry(&pod.workload).or_default();
        let Some(outcome) = after.stopped.get(&pod.info.name) else {
            count.kept += 1;
            continue;
        };
        count.lost += 1;
        if let Err(Stranded::Unreplaced(why)) = outcome {
            count.fails |= *why == Unreplaced::JobFails;
            // What stops an earlier Pod says more than that this one waits for it.
            if count.why.is_empty() {
                count.why = why.to_string();
            }
            continue;
        }
        let prospect = images.prospect(&pod.info.name, lost);
        image_notes.from_registry.extend(prospect.from_registry);
        count.image_doubt = count.image_doubt.take().or(prospect.doubt);
        let node = outcome.as_ref().or_else(|why| standbys.get_mut(&pod.workload).and_then(Vec::pop).ok_or(why));
        // The scheduler does not ask whether a node can get the image.
        match (node, prospect.only_on, brake) {
            (_, Some((holders, limit)), _) if holders.is_empty() => count.why = limit,
            (Ok(node), Some((holders, limit)), _) if !holders.contains(&**node) => count.why = limit,
            (Err(why), Some((_, limit)), _) => count.why = format!("{why} ({limit})"),
            (Err(why), None, _) => count.why = why.to_string(),
            (Ok(_), _, Some(brake)) => count.why = brake.to_string(),
            (Ok(_), _, None) => count.replaced += 1,
        }
    }
    for count in counts.values_mut().filter(|count| count.fails) {
        (count.kept, count.lost, count.replaced) = (0, count.kept + count.lost, 0);
    }
    for (workload, count) in counts.iter_mut().filter(|(_, count)| count.kept == 0 && count.replaced > 0) {
        if let Some(doubt) = count.image_doubt.take() {
            image_notes.unknown.insert(format!("{} {}/{}", workload.namespace, workload.kind, workload.name));
            count.why = doubt;
        }
    }
    let concerned = counts.into_iter().filter(|(_, count)| count.lost > 0);
    let mut reports: Vec<_> = concerned.map(row).collect();
    reports.sort_by(|a: &WorkloadReport, b| {
        (a.fate, &a.namespace, &a.kind, &a.name).cmp(&(b.fate, &b.namespace, &b.kind, &b.name))
    });
    reports
}

/// Pods that belong to their node alone.
fn goes_with_node(workload: &Workload) -> bool {
    matches!(workload.kind.as_str(), "DaemonSet" | "Node")
}

fn row((workload, count): (&Workload, Count)) -> WorkloadReport {
    let fate = if count.kept > 0 {
        if count.replaced == count.lost { Fate::Kept } else { Fate::Reduced }
    } else if count.replaced > 0 {
        Fate::Interrupted
    } else {
        Fate::Lost
    };
    WorkloadReport {
        namespace: workload.namespace.clone(),
        kind: workload.kind.clone(),
        name: workload.name.clone(),
        fate,
        kept: count.kept,
        lost: count.lost,
        replaced: count.replaced,
        why: count.why,
    }
}

fn safeguards(config: &ServerConfig) -> Safeguards {
    let admission = &config.admission;
    Safeguards {
        encryption_at_rest: config.storage.encryption_keys.is_some(),
        audit: config.audit.is_some(),
        anonymous: config.auth.anonymous,
        static_tokens: config.auth.token_file.is_some(),
        pod_security: !admission.pod_security.enforce.starts_with("privileged")
            && !admission.disable.iter().any(|plugin| plugin == "PodSecurity"),
        pod_encryption: config.wireguard.is_enabled(),
    }
}

impl ClusterPaths {
    pub(super) async fn survive(&self, _: &User, _: GetSurvival) -> Result<SurvivalReport, StatusError> {
        self.barrier().await?;
        let status = self.store.status();
        let leader = status.members.iter().find(|m| Some(m.member.id) == status.leader);
        let leader = leader.map(|m| m.member.name.clone());
        let snapshot = self.store.view().snapshot();
        let images = Inventory::take(&self.nodes, &snapshot, self.config.images.copies());
        let (survey, images) = tokio::join!(self.store.survey(), images);
        let (images, profiles) = (images?, Arc::clone(&self.profiles));
        let virtual_ips = VirtualIps { api: self.config.vip, pools: self.config.load_balancers.pools.clone() };
        let leadership = *self.store.leadership().borrow();
        let (epoch, has_fence_command) = (Epoch::of(leadership.term.0).0, !self.config.fencing.command.is_empty());
        let (outlook, members) = (self.ceph_outlook(&snapshot), self.store.members());
        let report = move || {
            let mut stateful_pods = stateful_pods(&snapshot, epoch, has_fence_command);
            check_stateful_pods(&mut stateful_pods, &images);
            check_placement(&mut stateful_pods, &snapshot, &profiles);
            let zones = report(&snapshot, &survey, leader.as_deref(), &profiles, &virtual_ips, &images);
            let mut report = SurvivalReport { stateful_pods, ..zones };
            let ceph = CephCheck { snapshot: &snapshot, outlook: outlook.as_ref() };
            ceph.check_stateful_pods(&mut report);
            let nodes = nodes(&snapshot);
            ceph.check_zones(&mut report, &members, &nodes, pods(&snapshot).iter().filter_map(PodOf::bound));
            if !has_fence_command {
                note_frozen_writers(&mut report, &snapshot, &nodes);
            }
            (report, barque_teams::review::review(&snapshot))
        };
        let report = tokio::task::spawn_blocking(report).await;
        let (report, review) = report.map_err(|error| StatusError::internal(error.to_string()))?;
        let isolation = self.config.isolates_namespaces();
        let teams = Teams { isolation, count: review.teams, problems: review.problems, open: review.open };
        Ok(SurvivalReport { safeguards: safeguards(&self.config), teams, ..report })
    }
}

#[cfg(test)]
#[path = "survive_tests.rs"]
mod tests;
