//! What a person is told about copies: volumes that lack their current one, and the copies that are out of service. Pure.

use std::collections::BTreeSet;

use barque_admin::findings::{Area, Finding, Severity};
use barque_admin::volume_copies::{CopyState, VolumeCopy};
use barque_api::Object;
use barque_api::volume_copies::Relation;
use barque_api::volume_move::MOVE;
use barque_api::volume_restore::{Phase, Restore};
use barque_config::VolumeBackupsConfig;
use barque_store::Snapshot;
use barque_store::tables::DecodeError;

use super::expiry::{claim_of, saved_as};
use crate::claims::{self, Claim, VOLUMES, command};
use crate::inventory::{Inventories, Placed, Volume, is_up};
use crate::{RecoveryAdvice, relocation};

/// Volumes, and copies, that get a finding each.
const MAX_FINDINGS: usize = 10;
const MISSING: &str = "VolumeMissing";
/// A restored cluster serves the copy that it knows until it hears of a later one. Each may then lack writes of the other.
const FORKED: &str = "another copy, with whatever was written there since the cluster's restore";

fn is_being_filled(claim: &Claim) -> bool {
    claim.restore().is_some_and(|restore| matches!(restore.phase, Phase::Unplaced | Phase::Filling))
}

/// A copy as commands show it. `volume` is `None` if the cluster has none of its name.
pub fn shown(volume: Option<&Volume<'_>>, claim: Option<&Claim>, Placed { node, copy }: Placed<'_>) -> VolumeCopy {
    let mut shown = VolumeCopy::default();
    (shown.id, shown.node, shown.volume) = (copy.id().to_owned(), node.to_owned(), copy.volume.clone());
    let owner = volume.map_or_else(|| copy.claim.clone(), Volume::claim);
    let (namespace, name) = owner.split_once('/').unwrap_or_default();
    (shown.namespace, shown.claim) = (namespace.to_owned(), name.to_owned());
    shown.state = match volume.filter(|_| claim.is_some()).map(|volume| volume.relation(copy)) {
        None => CopyState::Orphaned,
        Some(_) if claim.is_some_and(|claim| claim.state.unserved.contains(&shown.id)) => CopyState::NeverServed,
        Some(Relation::Superseded) => CopyState::Superseded,
        Some(Relation::Same) if volume.and_then(Volume::holder).is_some_and(|it| it.node == node) => CopyState::Current,
        // Its node was given up, and a backup is to take its place.
        Some(Relation::Same) if claim.is_some_and(is_being_filled) => CopyState::Superseded,
        Some(_) => CopyState::Undecided,
    };
    let measurement = copy.measurement.clone().unwrap_or_default();
    (shown.bytes, shown.modified, shown.set_aside) = (measurement.bytes, measurement.modified, copy.set_aside);
    (shown.backup, shown.expires) = (claim.and_then(|claim| saved_as(claim, copy)).map(str::to_owned), copy.expires);
    shown
}

/// Whether somebody has written a PersistentVolume for the directory that a deleted one has left.
fn is_reused(snapshot: &Snapshot, name: &str) -> bool {
    let names_it = |volume: &Object| {
        ["local", "hostPath"]
            .iter()
            .any(|kind| volume.text(&["spec", kind, "path"]).split('/').any(|part| part == name))
    };
    snapshot.list(VOLUMES, None).any(|record| names_it(record.object()))
}

/// All copies that are out of service, by claim.
pub fn spare(snapshot: &Snapshot, claims: &[Claim], all: &Inventories) -> Vec<VolumeCopy> {
    let mut found = Vec::new();
    // One in a volume's place is measured only if it is still there when the node is next asked.
    for placed in all.all().filter(|placed| !placed.copy.is_in_place() || placed.copy.measurement.is_some()) {
        let volume = all.of_volume(snapshot, &placed.copy.volume);
        let is_listed = match &volume {
            _ if !placed.copy.is_in_place() => true,
            Some(volume) => {
                volume.object.annotation(MOVE).is_none()
                    && volume.spare().any(|other| std::ptr::eq(other.copy, placed.copy))
            }
            None => {
                // A cluster's backup may be from before the claim got its volume.
                let is_awaited = |claim: &Claim| claim.volume_name().as_ref() == Some(&placed.copy.volume);
                !is_reused(snapshot, &placed.copy.volume) && !claims.iter().any(is_awaited)
            }
        };
        found.extend(is_listed.then(|| shown(volume.as_ref(), claim_of(claims, &placed.copy.volume), placed)));
    }
    found.sort_by(|a, b| (&a.namespace, &a.claim, b.modified).cmp(&(&b.namespace, &b.claim, a.modified)));
    found
}

/// Nobody is advised to delete a copy while its claim `is_without_data`.
fn of_copy(copy: &VolumeCopy, is_without_data: bool, now: i64) -> Finding {
    let (name, id) = (format!("{}/{}", copy.namespace, copy.claim), &copy.id);
    let owner = match copy.state {
        CopyState::Orphaned if copy.claim.is_empty() => {
            format!("volume {}, which the cluster does not have,", copy.volume)
        }
        CopyState::Orphaned => format!("an earlier claim {name}"),
        _ => format!("claim {name}"),
    };
    let problem = format!("{owner} has a copy out of service on {}: {}", copy.node, copy.describe(now));
    let (delete, activate) = (copy.delete_command(), copy.use_command());
    let (code, severity, remedy) = match copy.state {
        _ if is_without_data && copy.state != CopyState::NeverServed => (
            "VolumeCopy",
            Severity::Info,
            format!("keep it until the claim works again; to go back to it, run {activate}"),
        ),
        CopyState::Undecided => (
            "VolumeCopyUndecided",
            Severity::Warning,
            format!("check the claim's data. If that is right, run {delete}; if the copy is, {activate}"),
        ),
        CopyState::NeverServed => ("VolumeCopy", Severity::Info, format!("to free its space, run {delete}")),
        _ => ("VolumeCopy", Severity::Info, format!("to free its space, run {delete}; to go back to it, {activate}")),
    };
    Finding::new(Area::Storage, problem, remedy).coded(code, severity).about(format!("{name} {id}"))
}

/// The choices for a volume on a ready node, whose current copy no ready node has.
fn without_current(volume: &Volume<'_>, claim: Option<&Claim>, now: i64) -> String {
    let mut remedy = match volume.holder() {
        Some(holder) => format!("start {}, which has the current copy", holder.node),
        None => "start the node that it was moved to, or mount its disk".to_owned(),
    };
    // A later claim's backup is worth asking about even if this claim has none.
    let backup = claim.and_then(|claim| Some((claim, claim.choice().map(|choice| choice.newest).or(claim.current())?)));
    if let Some((claim, entry)) = backup {
        let flags = if claim.choice().is_some() { " --backup ID --yes" } else { " --yes" };
        let (age, restore) = (entry.backup.ago(now), command(claim, "restore", flags));
        let obstacle = relocation::obstacle(entry).map(|why| format!(", but {why}")).unwrap_or_default();
        remedy.push_str(&format!(". If that is lost, run {restore}; its backup is {age}{obstacle}"));
    }
    remedy
}

fn of_missing(
    snapshot: &Snapshot,
    volume: &Volume<'_>,
    claim: Option<&Claim>,
    advice: &RecoveryAdvice,
    now: i64,
) -> Finding {
    let (name, node) = (volume.claim(), volume.node);
    let (namespace, short) = name.split_once('/').unwrap_or_default();
    let finding = |place: &str, remedy: String| {
        Finding::new(Area::Storage, format!("the data of claim {name} is not on its node {node}{place}"), remedy)
            .coded(MISSING, Severity::Critical)
            .about(&name)
            .shared_by([node])
    };
    if let Some(other) = volume.holder().map(|holder| holder.node).filter(|other| is_up(snapshot, other)) {
        let remedy = format!("run `barque volume move {short} -n {namespace} --to {other}`");
        let mut found = finding(&format!(", but on {other}"), remedy);
        if let Some(copy) = volume.own().map(|copy| shown(Some(volume), claim, Placed { node, copy })) {
            let (described, activate) = (copy.describe(now), copy.use_command());
            found.problem.push_str(&format!("; {node} has {FORKED}"));
            found
                .remedy
                .push_str(&format!(", which sets that copy aside ({described}). To stay with it, run {activate}"));
        }
        return found;
    }
    let mut found = if snapshot.find("nodes", "", node).is_some() {
        let place = match volume.own().map(|own| volume.relation(own)) {
            None => String::new(),
            Some(Relation::Superseded) => format!(", which has {FORKED}"),
            Some(_) => ", unless it is the directory there, which is of unknown age".to_owned(),
        };
        finding(&place, without_current(volume, claim, now))
    } else {
        let remedy = format!("let the machine join again, or see `barque volume abandon --node {node}`");
        let mut found = finding(", which is deleted", remedy);
        advice.add_to(&mut found);
        found
    };
    let usable =
        volume.spare().filter(|placed| is_up(snapshot, placed.node)).map(|placed| shown(Some(volume), claim, placed));
    let usable = usable.filter(|copy| copy.state != CopyState::NeverServed);
    let last = match usable.max_by_key(|copy| copy.modified) {
        Some(copy) => {
            format!(". Or go on with the copy on {} ({}): {}", copy.node, copy.describe(now), copy.use_command())
        }
        None if is_up(snapshot, node) => "; see docs/applications/persistent-volumes.md".to_owned(),
        None => String::new(),
    };
    found.remedy.push_str(&last);
    found
}

fn of_switch(snapshot: &Snapshot, volume: &Volume<'_>, id: &str) -> Finding {
    let (name, node) = (volume.claim(), volume.node);
    let problem = format!("claim {name} is switching to its copy {id} on {node}, and its Pods wait");
    let (remedy, severity) = if is_up(snapshot, node) {
        ("wait for it; delete any of its Pods that has no controller".to_owned(), Severity::Info)
    } else {
        (format!("start {node}, or see `barque volume abandon --node {node} --restore`"), Severity::Critical)
    };
    Finding::new(Area::Storage, problem, remedy).coded("VolumeSwitching", severity).about(name)
}

/// The findings about the volumes that lack their current copy, and about all copies that are out of service.
/// `absent` names the volumes whose nodes have just said that they have no directory. `now` is Unix time.
pub fn copy_findings(
    snapshot: &Snapshot,
    config: &VolumeBackupsConfig,
    advice: &RecoveryAdvice,
    absent: &BTreeSet<String>,
    now: i64,
) -> Result<Vec<Finding>, DecodeError> {
    let (all, claims) = (Inventories::of(snapshot)?, claims::all(snapshot, config)?);
    let (mut found, mut missing) = (Vec::new(), Vec::new());
    for record in snapshot.list(VOLUMES, None) {
        let volume = all.of_volume(snapshot, &record.key().object.name).filter(|volume| {
            volume.object.text(&["status", "phase"]) == "Bound"
                && !volume.object.is_terminating()
                && !volume.node.is_empty()
        });
        let Some(volume) = volume.filter(|volume| volume.object.annotation(MOVE).is_none()) else { continue };
        if let Some(from) = volume.current.as_ref().and_then(|current| current.from.as_ref()) {
            found.push(of_switch(snapshot, &volume, &from.id));
            continue;
        }
        // Its restore is a finding of its own.
        let phase = Restore::of(volume.object).map(|restore| restore.phase).filter(|phase| *phase != Phase::Failed);
        let is_missing = if snapshot.find("nodes", "", volume.node).is_none() {
            phase.is_none()
        } else {
            let is_elsewhere = volume.current.as_ref().is_some_and(|current| current.is_elsewhere);
            let lacks_it = is_elsewhere && (is_up(snapshot, volume.node) || volume.holder().is_some());
            (lacks_it || absent.contains(volume.object.name())) && !phase.is_some_and(Phase::holds_pods)
        };
        missing.extend(is_missing.then_some(volume));
    }
    let more: Vec<String> = missing.iter().skip(MAX_FINDINGS).map(Volume::claim).collect();
    if !more.is_empty() {
        let problem = format!("{} more volumes are not on their nodes", more.len());
        let finding = Finding::new(Area::Storage, problem, "see `barque volume list`");
        found.push(finding.coded(MISSING, Severity::Critical).shared_by(more));
    }
    for volume in missing.iter().take(MAX_FINDINGS) {
        let claim = claim_of(&claims, volume.object.name());
        found.push(of_missing(snapshot, volume, claim, advice, now));
    }
    let mut copies = spare(snapshot, &claims, &all);
    // That one is in the remedy for its volume.
    copies.retain(|copy| copy.state != CopyState::Current);
    copies.sort_by_key(|copy| copy.state != CopyState::Undecided);
    let finding = |copy: &VolumeCopy| {
        let is_waiting = |claim: &Claim| is_being_filled(claim) || claim.loading().is_some();
        let is_missing = missing.iter().any(|volume| volume.object.name() == copy.volume);
        of_copy(copy, is_missing || claim_of(&claims, &copy.volume).is_some_and(is_waiting), now)
    };
    found.extend(copies.iter().take(MAX_FINDINGS).map(finding));
    if let Some(next) = copies.get(MAX_FINDINGS).map(finding) {
        let problem = format!("{} more copies of volumes are out of service", copies.len() - MAX_FINDINGS);
        found.push(Finding::new(Area::Storage, problem, "see `barque volume list`").coded(&next.code, next.severity));
    }
    Ok(found)
}
