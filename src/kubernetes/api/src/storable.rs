//! What may be stored: only objects that every reader can decode, including
//! masters of earlier versions, and that a client can send back.
//!
//! Limits on request bodies do not ensure this, because patches, admission and
//! managed fields all build larger and deeper objects than were sent.

use crate::budget::{self, MAX_DECODED_BYTES, weight_of_map};
use crate::json::{RESERVED_PREFIX, depth, map_has_reserved_key};
use crate::schema::Limits;
use crate::{Object, StatusError};

/// Checks an object that is about to replace `old`. An object that already
/// breaks a rule may keep doing so, or its finalizers could never be removed.
///
/// # Errors
/// 400 for a reserved key or too deep nesting, 413 for too many values.
pub fn check(new: &Object, old: Option<&Object>) -> Result<(), StatusError> {
    let exceeds = |measure: fn(&Object) -> usize, limit: usize| {
        let found = measure(new);
        found > limit && old.is_none_or(|old| found > measure(old))
    };
    if uses_reserved_key(new) && !old.is_some_and(uses_reserved_key) {
        return Err(StatusError::bad_request(format!("map keys that begin with {RESERVED_PREFIX:?} are reserved")));
    }
    let levels = Limits::default().max_depth;
    if exceeds(|object| 1 + object.0.values().map(depth).max().unwrap_or(0), levels) {
        let why = format!("the object, with its managed fields, is nested more than {levels} levels deep");
        return Err(StatusError::bad_request(why));
    }
    if exceeds(|object| weight_of_map(&object.0), MAX_DECODED_BYTES) {
        return Err(budget::too_large(MAX_DECODED_BYTES));
    }
    Ok(())
}

fn uses_reserved_key(object: &Object) -> bool {
    map_has_reserved_key(&object.0)
}
