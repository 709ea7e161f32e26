//! Which copies Barque may delete unasked. Pure.
//!
//! Only one that has no write of its own: its files are unchanged since a backup that today's bucket still has, or it
//! never served a client. Even that stays while its replacement is not proven.

use barque_store::Snapshot;

use crate::claims::Claim;
use crate::inventory::{Copy, Inventories, Inventory, Placed};

/// How long such a copy stays after that, unless its room is needed.
pub const KEEP_SECONDS: i64 = 24 * 60 * 60;

/// The backup that has all of a copy's files.
pub fn saved_as<'a>(claim: &Claim, copy: &'a Copy) -> Option<&'a str> {
    let (id, lineage) = (copy.backup.as_deref()?, &claim.state.lineage);
    let is_sound = lineage.find(id).is_some_and(|entry| !entry.is_elsewhere && lineage.corruption_of(entry).is_none());
    (is_sound && copy.measurement.as_ref()?.is_unchanged).then_some(id)
}

/// The claim of the volume with this name.
pub fn claim_of<'a>(claims: &'a [Claim], name: &str) -> Option<&'a Claim> {
    claims.iter().find(|claim| claim.volume.as_ref().is_some_and(|volume| volume.name() == name))
}

fn is_redundant(claim: &Claim, copy: &Copy) -> bool {
    claim.state.unserved.iter().any(|id| id == copy.id()) || saved_as(claim, copy).is_some()
}

fn is_expendable(snapshot: &Snapshot, claims: &[Claim], all: &Inventories, copy: &Copy) -> bool {
    let Some(claim) = claim_of(claims, &copy.volume).filter(|_| !copy.is_in_place()) else { return false };
    let is_replaced = all.of_volume(snapshot, &copy.volume).is_some_and(|volume| volume.is_at_home());
    is_replaced && claim.has_inherited() && claim.unloaded().is_none() && is_redundant(claim, copy)
}

/// The node's inventory with the time at which each copy expires.
pub fn with_times(
    snapshot: &Snapshot,
    claims: &[Claim],
    all: &Inventories,
    mut inventory: Inventory,
    now: i64,
) -> Inventory {
    for copy in inventory.copies.iter_mut().filter(|copy| !copy.is_in_place()) {
        let begins = || is_expendable(snapshot, claims, all, copy).then_some(now + KEEP_SECONDS);
        let holds = claim_of(claims, &copy.volume).is_some_and(|claim| is_redundant(claim, copy));
        copy.expires = copy.expires.filter(|_| holds).or_else(begins);
    }
    inventory
}

/// The copies of a node that a restore may delete for their room.
pub fn expendable<'a>(claims: &'a [Claim], inventory: &'a Inventory) -> impl Iterator<Item = &'a Copy> {
    let is_proven = |claim: &Claim, copy: &Copy| {
        !claim.lacks_current_copy() && claim.unloaded().is_none() && is_redundant(claim, copy)
    };
    inventory.copies.iter().filter(move |copy| {
        copy.expires.is_some() && claim_of(claims, &copy.volume).is_some_and(|claim| is_proven(claim, copy))
    })
}

/// Those to delete now.
pub fn due<'a>(snapshot: &Snapshot, claims: &[Claim], all: &'a Inventories, now: i64) -> Vec<Placed<'a>> {
    let is_over = |placed: &Placed<'_>| {
        placed.copy.expires.is_some_and(|time| time <= now || all.by_node[placed.node].is_short_of_room)
    };
    all.all().filter(|placed| is_over(placed) && is_expendable(snapshot, claims, all, placed.copy)).collect()
}
