//! The memory that decoding may allocate.
//!
//! The size of a body does not bound it: the 8 bytes `{"a":1},` become a B-tree
//! node of 640, and a YAML alias copies a whole tree. So every decoder charges
//! a [`Budget`] as it builds values, and stops when that runs out.

use std::cell::Cell;

use serde_json::{Map, Value};

use crate::status::{Reason, StatusError};

/// Largest decoded size of a request body or a stored object.
pub const MAX_DECODED_BYTES: usize = 48 << 20;

/// A shared pool is charged in steps of at least this size, so that small
/// bodies do not contend for it.
const STEP_BYTES: usize = 16 << 10;
/// A node of the standard library's B-tree, with strings as keys.
const NODE_BYTES: usize = 640;
/// The entries that fit into one node.
const NODE_ENTRIES: usize = 11;
/// The initial capacity of a vector.
const FIRST_ITEMS: usize = 4;

/// A charge was refused; [`Budget::explain`] says why.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("decoding takes too much memory")]
pub struct Exhausted;

/// The memory account of one decoding. The default allows [`MAX_DECODED_BYTES`].
pub struct Budget<'a> {
    limit: usize,
    used: Cell<usize>,
    reserved: Cell<usize>,
    reserve: Option<&'a dyn Fn(usize) -> bool>,
    pool_is_empty: Cell<bool>,
}

impl Default for Budget<'_> {
    fn default() -> Self {
        Self::new(MAX_DECODED_BYTES)
    }
}

impl<'a> Budget<'a> {
    /// A budget of `limit` bytes.
    pub fn new(limit: usize) -> Self {
        Self { limit, used: Cell::new(0), reserved: Cell::new(0), reserve: None, pool_is_empty: Cell::new(false) }
    }

    /// The default budget, drawn from a shared pool: `reserve` takes that many
    /// more bytes from the pool, or returns false.
    pub fn pooled(reserve: &'a dyn Fn(usize) -> bool) -> Self {
        Self { reserve: Some(reserve), ..Self::default() }
    }

    /// Charges an allocation.
    ///
    /// # Errors
    /// When the limit is exceeded or the pool is empty.
    #[inline]
    pub fn charge(&self, bytes: usize) -> Result<(), Exhausted> {
        let used = self.used.get().saturating_add(bytes);
        self.used.set(used);
        if used > self.limit {
            return Err(Exhausted);
        }
        let owed = used - self.reserved.get();
        if let Some(reserve) = self.reserve.filter(|_| owed >= STEP_BYTES) {
            if !reserve(owed) {
                self.pool_is_empty.set(true);
                return Err(Exhausted);
            }
            self.reserved.set(used);
        }
        Ok(())
    }

    /// The response to a failed decoding: 413 if it exceeded the limit, 429 if
    /// the pool was empty, and otherwise the decoder's own error.
    pub fn explain(&self, error: StatusError) -> StatusError {
        if self.used.get() > self.limit {
            too_large(self.limit)
        } else if self.pool_is_empty.get() {
            no_memory()
        } else {
            error
        }
    }
}

/// 413 for a value that takes more than `limit` bytes when decoded.
pub fn too_large(limit: usize) -> StatusError {
    let text = format!("Request entity too large: too many values, decoding them takes more than {limit} bytes");
    StatusError::new(Reason::RequestEntityTooLarge, text)
}

/// 429 for a request whose body does not fit beside those of other requests.
pub fn no_memory() -> StatusError {
    let text = "Too many requests: the memory for request bodies is in use, please try again later.";
    StatusError { retry_after_seconds: Some(1), ..StatusError::new(Reason::TooManyRequests, text) }
}

/// Heap bytes of a string.
#[inline]
pub fn text_cost(text: &str) -> usize {
    text.len().next_multiple_of(16)
}

/// Heap bytes of one more key in a map of `entries` entries. Nodes that have
/// been split are about half full.
#[inline]
pub fn entry_cost(entries: usize, key: &str) -> usize {
    let slot = match entries {
        0 => NODE_BYTES,
        1..NODE_ENTRIES => 0,
        NODE_ENTRIES => 2 * NODE_BYTES,
        _ => 2 * NODE_BYTES / NODE_ENTRIES,
    };
    slot + text_cost(key)
}

/// Heap bytes of one more slot in a list of `items` items, which grows by
/// doubling. A null or `{}` counts as the struct that defaulting makes of it.
#[inline]
pub fn item_cost(items: usize, item: &Value) -> usize {
    let slots = match items {
        0 => FIRST_ITEMS,
        1..FIRST_ITEMS => 0,
        _ => 2,
    };
    let is_defaulted = item.is_null() || item.as_object().is_some_and(Map::is_empty);
    slots * size_of::<Value>() + if is_defaulted { NODE_BYTES } else { 0 }
}

/// Estimated heap bytes of a value: what decoding it is charged.
pub fn weight(value: &Value) -> usize {
    match value {
        Value::String(text) => text_cost(text),
        Value::Array(list) => list.iter().enumerate().map(|(at, item)| item_cost(at, item) + weight(item)).sum(),
        Value::Object(map) => weight_of_map(map),
        Value::Null | Value::Bool(_) | Value::Number(_) => 0,
    }
}

/// As [`weight`], of a map.
pub fn weight_of_map(map: &Map<String, Value>) -> usize {
    map.iter().enumerate().map(|(at, (key, value))| entry_cost(at, key) + weight(value)).sum()
}
