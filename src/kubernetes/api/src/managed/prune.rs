//! What an applier no longer says goes from the object, unless somebody else
//! holds it.

use serde_json::{Map, Value};

use super::compare::field_set;
use super::entries::Entry;
use super::merge::{Emptied, without};
use super::set::{self, Set};
use super::versions::Other;
use crate::schema::TypeDef;

type Object = Map<String, Value>;

/// Takes out of `merged` what the manager applied `last`, does not apply now,
/// and nobody else owns. Every entry is read in its own version.
pub(super) fn prune(
    merged: Object,
    last: Option<&Entry>,
    own: &Entry,
    others: &[Entry],
    typedef: Option<&TypeDef>,
    other: Option<&Other>,
) -> Object {
    let Some(last) = last else { return merged };
    // The version of `last`, if the manager has changed over since.
    let left = other.filter(|other| other.has(last));
    let mut dropped = last.fields.clone();
    set::subtract(&mut dropped, &own.fields);
    if dropped.is_empty() && left.is_none() {
        return merged;
    }
    let there = |object: Object| match left {
        Some(left) => left.there(object),
        None => object,
    };
    let back = |object: Object| match left {
        Some(left) => left.back(object),
        None => object,
    };
    let last_def = left.map_or(typedef, |left| left.typedef);
    let last = set::with_named(&last.fields, last_def);
    let before = there(merged.clone());
    let pruned = back(without(before.clone(), &last, last_def, Emptied::Null));

    let (apart, here): (Vec<&Entry>, Vec<&Entry>) =
        others.iter().chain([own]).partition(|entry| other.is_some_and(|other| other.has(entry)));
    let mut pruned = with_owned(merged.clone(), &pruned, &here, typedef);
    if let Some(other) = other.filter(|_| !apart.is_empty()) {
        pruned = other.back(with_owned(other.there(merged.clone()), &other.there(pruned), &apart, other.typedef));
    }

    // Only what the manager itself had applied may go.
    let removable = set::intersection(&missing(&before, &there(pruned), last_def), &last);
    if removable.is_empty() {
        return merged;
    }
    // Nobody drops the nulls of a custom resource, and its schema may forbid them.
    let emptied = if typedef.is_some_and(|def| !def.custom) { Emptied::Null } else { Emptied::Empty };
    back(without(before, &removable, last_def, emptied))
}

/// `pruned` with those parts of `whole` put back that somebody owns.
fn with_owned(whole: Object, pruned: &Object, owners: &[&Entry], typedef: Option<&TypeDef>) -> Object {
    let mut held = Set::new();
    for entry in owners {
        set::unite(&mut held, entry.fields.clone());
    }
    let mut removable = missing(&whole, pruned, typedef);
    set::subtract(&mut removable, &set::with_named(&held, typedef));
    without(whole, &removable, typedef, Emptied::Null)
}

/// The fields of `whole` that `part` has not.
fn missing(whole: &Object, part: &Object, typedef: Option<&TypeDef>) -> Set {
    let fields = |object: &Object| set::with_named(&field_set(object, typedef), typedef);
    let mut missing = fields(whole);
    set::subtract(&mut missing, &fields(part));
    missing
}
