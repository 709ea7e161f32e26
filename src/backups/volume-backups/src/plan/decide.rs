//! Turns what the bucket has into the plan. Pure.

use barque_api::k8s_openapi::api::core::v1::PodSpec;
use barque_api::volume_restore::{Phase, Restore, SOURCE_GROUP, SOURCE_KIND};
use barque_api::{Object, node_volumes, volume_move};
use barque_store::tables::DecodeError;
use barque_store::{Draft, Key, Op, Snapshot};
use serde_json::json;

use super::{Action, PlanRequest, Planned, RestorePlan, copy};
use crate::claims::{CLAIMS, Claim, VOLUMES, command};
use crate::lineage::Entry;
use crate::placement::ZONE;
use crate::state::Placement;
use crate::{restores, uncovered};

/// A claim, and what the bucket has said about it.
pub struct Surveyed {
    before: Claim,
    pub claim: Claim,
    pub entry: Option<Entry>,
    pub bytes_read: Option<u64>,
    /// The backup that it should get, if the bucket lacks that.
    pub missing: Option<String>,
    /// The bucket has later backups than the cluster knows, and no catalog that says which is right.
    pub lacks_catalog: bool,
    pub failure: Option<String>,
}

impl Surveyed {
    pub fn new(claim: Claim) -> Self {
        Self {
            before: claim.clone(),
            claim,
            entry: None,
            bytes_read: None,
            missing: None,
            lacks_catalog: false,
            failure: None,
        }
    }
}

/// Its current backup, or the one that it was being filled from.
pub fn wanted(claims: &[Claim], claim: &Claim) -> Option<Entry> {
    claim.current().cloned().or_else(|| restores::resolve(claims, claim, &claim.restore()?))
}

/// Whether the restored cluster does not have its volume. The other node of a move may have it.
pub fn is_lost(request: &PlanRequest, claim: &Claim) -> bool {
    let is_absent =
        |volume: &Object| volume.annotation(node_volumes::NODE).is_some_and(|it| !request.survivors.contains(it));
    request.is_copy
        || claim.volume.as_ref().is_some_and(|it| is_absent(it) && it.annotation(volume_move::MOVE).is_none())
}

/// Whether it is on storage that often runs on the cluster's own machines. The plan cannot tell whether that is gone.
fn may_share_the_loss(claim: &Claim) -> bool {
    let is_on = |source: &str| claim.volume.as_ref().is_some_and(|volume| volume.get(&["spec", source]).is_some());
    ["rbd", "cephfs", "glusterfs"].into_iter().any(is_on)
}

/// An anchor of a path stands for the data of a bind mount. That of a group only keeps claims together.
fn is_group_anchor(snapshot: &Snapshot, claim: &Claim) -> bool {
    let is_named_alike = |path: &String| path.to_lowercase().starts_with("/group");
    claim.is_anchor()
        && claim.name().starts_with("pin-group-")
        && !claim.users(snapshot).iter().any(|pod| uncovered::places(pod).iter().any(is_named_alike))
}

fn action(snapshot: &Snapshot, request: &PlanRequest, found: &Surveyed) -> Action {
    let claim = &found.claim;
    let may_have_one = claim.current().is_some() || (claim.is_scheduled() && found.failure.is_some());
    if !is_lost(request, claim) {
        Action::Keep
    } else if claim.choice().is_some() {
        Action::Choose
    } else if found.entry.is_some() || may_have_one || found.lacks_catalog {
        Action::Restore
    } else if request.is_copy || !claim.holds_data() || is_group_anchor(snapshot, claim) {
        Action::CreateEmpty
    } else if claim.is_scheduled() {
        Action::Restore
    } else {
        Action::Wait
    }
}

fn constraints(snapshot: &Snapshot, claim: &Claim) -> Vec<PodSpec> {
    let mut all = Vec::new();
    for pod in claim.users(snapshot) {
        let spec = json!({
            "containers": [], "nodeSelector": pod.get(&["spec", "nodeSelector"]), "tolerations": pod.get(&["spec", "tolerations"]),
            "affinity": {"nodeAffinity": pod.get(&["spec", "affinity", "nodeAffinity"])},
        });
        all.extend(serde_json::from_value(spec).ok().filter(|spec| !all.contains(spec)));
    }
    all
}

/// The volume with its restore, which names the backup if that is known.
fn restoring(volume: &Object, found: &Surveyed, action: Action, now: i64) -> Object {
    let phase = if node_volumes::node(volume).is_some() { Phase::Awaiting } else { Phase::Unplaced };
    let mut restore = Restore::new(format!("{now}-{}", volume.uid()), phase, found.claim.repository.clone());
    match (&found.entry, found.claim.restore()) {
        _ if action == Action::Choose => restore.of_claim = found.claim.uid().map(str::to_owned),
        _ if action != Action::Restore => restore.repository.clear(),
        (Some(entry), _) => {
            let is_known = found.claim.state.lineage.find(entry.id()).is_some();
            restore.repository = entry.owner.clone().filter(|_| !is_known).unwrap_or(restore.repository);
            restore.backup = Some(entry.id().to_owned());
        }
        (None, Some(begun)) => restore = begun,
        (None, None) => restore.of_claim = found.claim.uid().map(str::to_owned),
    }
    restore.applied_to(volume)
}

fn problem(found: &Surveyed, is_expected: bool) -> Option<String> {
    let missing = found.missing.as_ref().map(|id| format!("the bucket lacks its current backup {id}"));
    let unjudged = "the bucket lacks its catalog, so its later backups are restored only by their ids";
    let missing = found.lacks_catalog.then(|| unjudged.to_owned()).or(missing);
    let has_none = is_expected && found.entry.is_none();
    found
        .failure
        .clone()
        .or(missing)
        .or_else(|| has_none.then(|| barque_backup::restic::Error::NoRepository.to_string()))
}

fn warnings(found: &Surveyed, action: Action) -> Vec<String> {
    let (claim, lineage, mut all) = (&found.claim, &found.claim.state.lineage, Vec::new());
    if action == Action::Wait {
        let what =
            if claim.is_anchor() { "it stands for a bind mount, which is in no backup" } else { "it has no backup" };
        let accept = command(claim, "accept", "");
        all.push(format!("{what}, so its Pods wait until {accept} lets them start without that data"));
    }
    if let Some(choice) = claim.choice().filter(|_| action == Action::Choose) {
        let restore = command(claim, "restore", " --backup ID --yes");
        all.push(format!("{}. Its Pods wait for {restore}", choice.shown()));
    }
    if let Some(entry) = &found.entry {
        all.extend(
            lineage.corruption_of(entry).map(|corruption| format!("its repository is corrupt: {}", corruption.why)),
        );
        let is_passed_over = lineage.own().next().is_some_and(|newest| newest.id() != entry.id());
        if is_passed_over && found.missing.is_none() && action != Action::Choose {
            let backups = command(claim, "backups", "");
            all.push(format!("later backups than {} are passed over; {backups} says why", entry.id()));
        }
    }
    all
}

/// A claim that had no volume at the cluster's backup may have got one since, and backups.
fn plan_pending(snapshot: &Snapshot, found: &Surveyed, plan: &mut RestorePlan) {
    let (claim, Some(object)) = (&found.claim, found.claim.object.as_deref()) else { return };
    let name = format!("{}/{}", claim.namespace(), claim.name());
    plan.problems.extend(problem(found, false).map(|why| format!("claim {name}: {why}")));
    let Some(entry) = &found.entry else { return };
    let class = snapshot.find("storageclasses.storage.k8s.io", "", object.text(&["spec", "storageClassName"]));
    let is_local = class.is_some_and(|class| class.object().text(&["provisioner"]) == node_volumes::PROVISIONER);
    if !is_local || claim.choice().is_some() || !object.text(&["spec", "volumeName"]).is_empty() {
        let restore = command(claim, "restore", &format!(" --backup {} --yes", entry.id()));
        plan.warnings.push(format!(
            "claim {name}: it had no volume at the cluster's backup, so it starts without its later data. \
             Once its Pod has started, run {restore}"
        ));
        return;
    }
    let source =
        json!({"apiGroup": SOURCE_GROUP, "kind": SOURCE_KIND, "name": format!("{}@{}", claim.name(), entry.id())});
    let mut object = object.clone();
    object.set(&["spec", "dataSource"], source.clone());
    object.set(&["spec", "dataSourceRef"], source);
    plan.changes.push(Op::Put(Key::new(CLAIMS, claim.namespace(), claim.name()), Draft::encode(&object)));
    plan.changes.extend(claim.writes(&found.before));
    let backup = Some(entry.backup.clone());
    plan.claims.push(Planned {
        claim: name,
        node: None,
        action: Action::Restore,
        backup,
        bytes_read: found.bytes_read,
    });
}

pub fn plan(snapshot: &Snapshot, request: &PlanRequest, all: Vec<Surveyed>) -> Result<RestorePlan, DecodeError> {
    let mut plan = RestorePlan {
        now: request.now,
        nodes: request.nodes.unwrap_or(snapshot.count("nodes")),
        ..RestorePlan::default()
    };
    if request.is_copy {
        (plan.changes, plan.warnings) = (copy::changes(snapshot, request)?, copy::warnings(snapshot));
    } else if !request.config.volumes.enabled && all.iter().all(|found| found.claim.current().is_none()) {
        return Ok(plan);
    }
    if let Some(s3) = &request.config.s3 {
        (plan.bucket, plan.endpoint) = (s3.location(), s3.endpoint.clone());
    }
    if !request.is_copy && all.iter().any(|found| may_share_the_loss(&found.claim)) {
        let warning = "claims on Ceph or Gluster are not restored; if that storage is lost too, \
                       see docs/operate/volume-backups.md#after-the-loss-of-ceph";
        plan.warnings.push(warning.to_owned());
    }
    for mut found in all {
        let Some(mut volume) = found.claim.volume.as_deref().cloned() else {
            plan_pending(snapshot, &found, &mut plan);
            continue;
        };
        let (action, name) =
            (action(snapshot, request, &found), format!("{}/{}", found.claim.namespace(), found.claim.name()));
        let node = node_volumes::node(&volume).filter(|_| action != Action::Keep).map(str::to_owned);
        let is_expected = found.claim.is_scheduled() && (request.reads_data || action != Action::Keep);
        let named = |text: String| format!("claim {name}: {text}");
        plan.problems.extend(problem(&found, is_expected).map(named));
        plan.warnings.extend(warnings(&found, action).into_iter().map(named));
        let candidates = found.claim.choice().into_iter().flat_map(|choice| [choice.newest, choice.earlier]);
        let bytes = candidates.chain(&found.entry).filter_map(|entry| entry.backup.bytes).max().unwrap_or(0);
        if let Some(node) = &node {
            let room = plan.room.entry(node.clone()).or_default();
            *room = room.saturating_add(bytes);
        }
        if action != Action::Keep && (action != Action::Wait || node.is_some()) {
            found.claim.state.placement = node.clone().map(|from| {
                let zone = snapshot.find("nodes", "", &from).and_then(|it| it.object().label(ZONE)).map(str::to_owned);
                Placement {
                    from,
                    zone,
                    bytes,
                    pods: constraints(snapshot, &found.claim),
                    nodes: plan.nodes,
                    needs_consent: action == Action::Wait,
                }
            });
            if volume.annotation(node_volumes::NODE).is_none() {
                volume = copy::as_node_local(&volume);
            }
            let volume = restoring(&volume, &found, action, request.now);
            plan.changes.push(Op::Put(Key::new(VOLUMES, "", volume.name()), Draft::encode(&volume)));
            plan.changes.extend(found.claim.writes(&found.before));
        }
        let backup = found.entry.map(|entry| entry.backup);
        plan.claims.push(Planned { claim: name, node, action, backup, bytes_read: found.bytes_read });
    }
    Ok(plan)
}
