//! The memory of decoded objects, which is up to a hundred times their JSON.

use std::sync::atomic::{AtomicUsize, Ordering};

/// The structures around a decoded form.
const RECORD_BYTES: usize = 512;
/// A node of a B-tree, which even a map of one member allocates.
const MAP_BYTES: usize = 640;
/// A value in its map or list, with spare capacity and the allocations of texts.
const VALUE_BYTES: usize = 64;

/// Shared by all records of the process; see [`crate::Record::object_cached`].
pub(crate) static ON_REQUEST: Budget = Budget::new(16 << 20);

/// About how many bytes a JSON text takes when it is decoded. Punctuation inside
/// strings is counted too, which errs on the safe side and needs no parser.
pub(crate) fn estimate(json: &[u8]) -> usize {
    RECORD_BYTES + weigh(json, MAP_BYTES)
}

/// The same for an outline, which has fields in place of most maps.
pub(crate) fn estimate_outline(json: &[u8]) -> usize {
    RECORD_BYTES + weigh(json, 0)
}

fn weigh(json: &[u8], map_bytes: usize) -> usize {
    // Counters of one byte let the compiler vectorize the loop.
    const CHUNK: usize = 64;
    let mut bytes = json.len();
    for (chunk, following) in json.chunks(CHUNK).zip(json.get(1..).unwrap_or_default().chunks(CHUNK)) {
        let (mut maps, mut values) = (0_u8, 0_u8);
        for (byte, next) in chunk.iter().zip(following) {
            maps = maps.wrapping_add(u8::from(*byte == b'{') & u8::from(*next == b'"'));
            values = values.wrapping_add(u8::from(*byte == b',') | (u8::from(*byte == b'[') << 1));
        }
        bytes += usize::from(maps) * map_bytes + usize::from(values) * VALUE_BYTES;
    }
    bytes
}

/// Bytes that are still free.
pub(crate) struct Budget(AtomicUsize);

/// Bytes of a [`Budget`], returned on drop.
pub(crate) struct Reservation(&'static Budget, usize);

impl Budget {
    const fn new(bytes: usize) -> Self {
        Self(AtomicUsize::new(bytes))
    }

    pub(crate) fn reserve(&'static self, bytes: usize) -> Option<Reservation> {
        self.0.try_update(Ordering::Relaxed, Ordering::Relaxed, |free| free.checked_sub(bytes)).ok()?;
        Some(Reservation(self, bytes))
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.0.0.fetch_add(self.1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn maps_with_members_and_values_are_counted_across_chunks() {
        let json = format!("[{}{{}}]", r#"{"ab":1},"#.repeat(100));
        assert_eq!(estimate(json.as_bytes()), RECORD_BYTES + json.len() + 100 * MAP_BYTES + 102 * VALUE_BYTES);
        assert_eq!(estimate(b""), RECORD_BYTES);
    }

    #[test]
    fn a_reservation_is_returned_on_drop() {
        static BUDGET: Budget = Budget::new(10);
        let held = BUDGET.reserve(6).unwrap();
        assert!(BUDGET.reserve(5).is_none());
        drop(held);
        assert!(BUDGET.reserve(10).is_some());
    }
}
