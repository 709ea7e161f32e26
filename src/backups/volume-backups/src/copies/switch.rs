//! Puts another copy of a volume into service: on request, or after a dump has failed to load. Pure.
//!
//! One write records the copy's next identity as the current one, with the copy that is to get it. The copy in service
//! is thereby superseded, and the scheduler holds the Pods. Once they have stopped, the node renames the two.

use barque_api::Object;
use barque_api::node_volumes::DIRECTORY;
use barque_api::volume_copies::{Current, Identity, Source};
use barque_api::volume_restore::{Cause, Phase, Restore};
use barque_proto::v1::copy_command::Action;
use barque_store::Snapshot;

use super::nodes::{command, with_identity};
use super::steps::Steps;
use crate::claims::Claim;
use crate::inventory::{Inventories, Placed, Volume};
use crate::loads;
use crate::record::message;
use crate::state::Load;

/// How many claims of one name a catalog remembers the copies of.
const MAX_VOLUMES: usize = 4;

/// The copy that was in service before the current one, apart from those that never got their dump.
pub fn former<'a>(volume: &Volume<'a>, claim: &Claim) -> Option<Placed<'a>> {
    let mut replaced = volume.current.iter().flat_map(|current| &current.identity.replaces);
    replaced.find_map(|id| volume.spare().find(|placed| placed.copy.id() == id && !claim.state.unserved.contains(id)))
}

/// The volume once its switch to `target` is recorded. `None` if that node does not offer volumes.
pub fn begin(snapshot: &Snapshot, volume: &Volume<'_>, target: Placed<'_>, id: String) -> Option<Object> {
    let in_service = volume.own().map(|own| &own.identity).filter(|_| volume.is_fresh);
    let recorded = volume.current.as_ref().map(|current| &current.identity);
    let identity = Identity::new(id, in_service.into_iter().chain(recorded).chain([&target.copy.identity]));
    let (mut current, mut from) = (Current::new(identity, target.node), Source::default());
    (from.volume, from.id) = (target.copy.volume.clone(), target.copy.id().to_owned());
    from.backup.clone_from(&target.copy.backup);
    current.from = Some(from);
    let node = snapshot.find("nodes", "", target.node)?.object_once();
    Some(current.switched_on(volume.object, &node, node.annotation(DIRECTORY)?))
}

/// Where a claim goes back to if the dump of its restore in place does not load.
pub fn fallback<'a>(volume: &Volume<'a>, claim: &Claim) -> Option<Placed<'a>> {
    let unloaded = claim.unloaded().filter(|unloaded| unloaded.attempts_left.is_some())?;
    let is_unchanged =
        volume.current.as_ref().is_some_and(|current| Some(&current.identity.id) == unloaded.copy.as_ref());
    let is_former = |placed: &Placed<'_>| Some(placed.copy.id()) == unloaded.former_copy.as_deref();
    volume.spare().find(is_former).filter(|placed| is_unchanged && placed.node == volume.node)
}

/// The volume on its way back, with the restore as failed.
pub fn after_failed_load(
    snapshot: &Snapshot,
    volume: &Volume<'_>,
    claim: &Claim,
    new_id: impl Fn() -> String,
) -> Option<Object> {
    if !loads::has_failed(claim) || claim.is_in_transit() {
        return None;
    }
    let back = begin(snapshot, volume, fallback(volume, claim)?, new_id())?;
    let (backup, id) = (claim.loading()?, claim.record.restored.clone().unwrap_or_default());
    let why = claim.state.load.failure.as_ref().map(|(_, why)| format!(": {why}")).unwrap_or_default();
    let mut failed = Restore::new(id, Phase::Failed, claim.repository.clone())
        .with_error(Some(Cause::LoadFailed), message(&format!("the dump {backup} fails to load{why}")));
    failed.backup = Some(backup.to_owned());
    // A later restore may have failed before it replaced anything.
    Some(claim.restore().unwrap_or(failed).applied_to(&back))
}

/// The next step of a recorded switch.
pub fn advance(snapshot: &Snapshot, all: &Inventories, volume: &Volume<'_>, claim: Option<&Claim>, steps: &mut Steps) {
    let Some((current, from)) = volume.current.as_ref().and_then(|current| Some((current, current.from.as_ref()?)))
    else {
        return;
    };
    let has_happened = volume.own().is_some_and(|own| own.identity.is_at_least(&current.identity));
    let mut sources = all.by_node.get(volume.node).into_iter().flat_map(|inventory| &inventory.copies);
    let is_gone = volume.is_fresh && !sources.any(|copy| copy.volume == from.volume && copy.id() == from.id);
    let is_overtaken = Restore::of(volume.object).is_some_and(|restore| restore.phase != Phase::Failed);
    if has_happened || is_gone || is_overtaken {
        // Until then, the claim's next backup would descend from the other copy's.
        if claim.is_some_and(|claim| !has_followed(claim, current)) && !is_overtaken {
            return;
        }
        let mut next = Current::new(current.identity.clone(), volume.node);
        next.is_elsewhere = !has_happened;
        let next = next.applied_to(volume.object);
        steps.volumes.push(claim.map_or_else(|| next.clone(), |claim| loads::marked(claim, next.clone())));
        return;
    }
    let pods = claim.map(|claim| claim.pods(snapshot)).unwrap_or_default();
    if pods.is_empty() && volume.is_fresh {
        let mut activate =
            with_identity(command(Action::Activate, &from.volume, &from.id), &current.identity, volume.claim());
        volume.object.name().clone_into(&mut activate.target);
        steps.send(volume.node, activate);
    }
    steps.stop(pods);
}

fn has_followed(claim: &Claim, current: &Current) -> bool {
    // A bucket that is down must not keep the Pods of a restored cluster waiting.
    !claim.has_inherited()
        || claim.state.lineage.entries.is_empty()
        || claim.copy_in_catalog().is_some_and(|known| known.is_at_least(&current.identity))
}

/// Keeps the claim's lineage in step with its volume's record, so that the catalog in the bucket names the current copy.
pub fn follow(claim: &mut Claim) {
    let Some((volume, current)) =
        claim.volume.as_ref().and_then(|volume| Some((volume.name().to_owned(), Current::of(volume)?)))
    else {
        return;
    };
    if has_followed(claim, &current) {
        return;
    }
    if let Some(from) = &current.from {
        claim.note_unserved();
        let lineage = &claim.state.lineage;
        let former_head = claim
            .unloaded()
            .filter(|it| it.former_copy.as_ref() == Some(&from.id))
            .and_then(|it| it.former_head.as_ref());
        let head = former_head.or(from.backup.as_ref()).and_then(|id| lineage.find(id)).cloned();
        if let Some(head) = head {
            let uid = claim.uid().unwrap_or_default().to_owned();
            claim.state.lineage.return_to(&uid, head.id());
        }
        (claim.state.lineage.unloaded, claim.state.load, claim.state.is_due) = (None, Load::default(), true);
        (claim.record.restored, claim.record.unrestored, claim.state.discovered) = (None, None, None);
    }
    let copies = &mut claim.state.lineage.copies;
    copies.retain(|(name, _)| *name != volume);
    copies.insert(0, (volume, current.identity));
    copies.truncate(MAX_VOLUMES);
}
