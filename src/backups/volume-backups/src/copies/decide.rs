//! The next step for the copies of each volume. Pure.
//!
//! The record only ever advances to a copy that has replaced the recorded one. It learns of that from any node, or from
//! the catalog in the bucket, so a restored cluster catches up with what it has missed. A node's own directory gets an
//! identity only when nothing speaks against it; otherwise a finding asks.

use std::collections::BTreeMap;

use barque_api::node_volumes::UNUSED;
use barque_api::volume_copies::{Current, Identity, Relation};
use barque_api::volume_move::MOVE;
use barque_api::volume_restore::{Phase, Restore};
use barque_proto::v1::copy_command::Action;
use barque_store::Snapshot;

use super::nodes::{command, with_identity};
use super::steps::Steps;
use super::{expiry, switch};
use crate::claims::{Claim, VOLUMES};
use crate::inventory::{Inventories, Placed, Volume, is_up};

pub fn steps(snapshot: &Snapshot, claims: &[Claim], all: &Inventories, now: i64, new_id: impl Fn() -> String) -> Steps {
    let by_volume: BTreeMap<&str, &Claim> =
        claims.iter().filter_map(|claim| Some((claim.volume.as_ref()?.name(), claim))).collect();
    let mut steps = Steps::default();
    for record in snapshot.list(VOLUMES, None) {
        let Some(volume) = all.of_volume(snapshot, &record.key().object.name) else { continue };
        let claim = by_volume.get(volume.object.name()).copied();
        if volume.current.as_ref().is_some_and(|current| current.from.is_some()) {
            switch::advance(snapshot, all, &volume, claim, &mut steps);
        } else if let Some(back) = claim.and_then(|claim| switch::after_failed_load(snapshot, &volume, claim, &new_id))
        {
            steps.volumes.push(back);
        } else {
            settle(snapshot, &volume, claim, &new_id, &mut steps);
        }
    }
    for Placed { node, copy } in expiry::due(snapshot, claims, all, now) {
        steps.send(node, command(Action::Delete, &copy.volume, copy.id()));
    }
    steps.commands.retain(|node, _| is_up(snapshot, node));
    steps
}

fn settle(
    snapshot: &Snapshot,
    volume: &Volume<'_>,
    claim: Option<&Claim>,
    new_id: impl Fn() -> String,
    steps: &mut Steps,
) {
    // The end of a restore records its copy.
    let phase = Restore::of(volume.object).map(|restore| restore.phase);
    let is_restoring = phase.is_some_and(|phase| !matches!(phase, Phase::Awaiting | Phase::Failed));
    if let Some(next) = next_record(volume, claim).filter(|next| !is_restoring && Some(next) != volume.current.as_ref())
    {
        steps.volumes.push(next.applied_to(volume.object));
        return;
    }
    // A move deletes its own directories.
    if volume.object.annotation(MOVE).is_some() {
        return;
    }
    for Placed { node, copy } in volume.spare().filter(|placed| placed.copy.is_in_place()) {
        let is_superseded = volume.relation(copy) == Relation::Superseded;
        // On the volume's own node it stays until a person has chosen, unless a backup is to take its place.
        let is_due = if node == volume.node {
            is_superseded && phase == Some(Phase::Filling)
        } else {
            is_superseded || (volume.is_at_home() && !is_restoring)
        };
        if is_due {
            steps.send(node, command(Action::SetAside, &copy.volume, copy.id()));
        }
    }
    let Some(own) = volume.own().filter(|_| volume.is_fresh && !is_restoring) else { return };
    if volume.relation(own) == Relation::Superseded {
        // Its agent keeps their replacements waiting.
        let pods = claim.map(|claim| claim.pods(snapshot)).unwrap_or_default();
        steps.stop(pods.into_iter().filter(|pod| pod.text(&["status", "phase"]) == "Running"));
    }
    // The catalog may name a later copy.
    let awaits_catalog = claim.is_some_and(|claim| claim.needs_lineage() && !claim.has_inherited());
    if !own.is_identified && volume.admits(own) && !awaits_catalog && volume.object.annotation(UNUSED).is_none() {
        let identity = Identity::new(new_id(), volume.current.as_ref().map(|current| &current.identity));
        steps.send(
            volume.node,
            with_identity(command(Action::Identify, &own.volume, own.id()), &identity, volume.claim()),
        );
    }
}

/// The record that all which is known calls for, if there is a copy with an identity.
fn next_record(volume: &Volume<'_>, claim: Option<&Claim>) -> Option<Current> {
    let own = volume.own().and_then(|own| own.stored_identity());
    let others = volume.copies.iter().filter(|placed| !placed.copy.is_staged);
    let known = own.into_iter().chain(others.filter_map(|placed| placed.copy.stored_identity()));
    let recorded = volume.current.as_ref().map(|current| &current.identity);
    let newest = recorded
        .into_iter()
        .chain(known)
        .chain(claim.and_then(Claim::copy_in_catalog))
        .reduce(|best, other| if other.relation_to(best) == Relation::Newer { other } else { best })?;
    let mut next = Current::new(newest.clone(), volume.node);
    if own.is_some_and(|own| own.id == newest.id) {
        // An earlier report may be from before the copy was set aside.
        return (volume.is_fresh || Some(newest) != recorded).then_some(next);
    }
    next.is_elsewhere = true;
    (Some(newest) != recorded || (volume.is_fresh && own.is_some())).then_some(next)
}

/// The volumes whose directories on this node are out of service, and so are shown with their sizes.
pub fn to_measure(snapshot: &Snapshot, all: &Inventories, node: &str) -> Vec<String> {
    let in_place =
        all.by_node.get(node).into_iter().flat_map(|inventory| &inventory.copies).filter(|copy| copy.is_in_place());
    let is_spare = |name: &&String| match all.of_volume(snapshot, name) {
        Some(volume) => volume.spare().any(|placed| placed.node == node && placed.copy.is_in_place()),
        None => true,
    };
    in_place.map(|copy| &copy.volume).filter(is_spare).cloned().collect()
}
