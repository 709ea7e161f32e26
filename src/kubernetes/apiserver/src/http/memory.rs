//! The memory of request bodies, shared so that no tenant can take it all.
//!
//! Only bytes that have arrived are charged, never a declared length.
//! Unfinished uploads have a pool of their own, so however many of them stall,
//! they take nothing from requests whose bodies are complete.

use std::sync::Arc;

use super::pool::Pool;

/// The two halves of the memory for bodies.
pub(super) struct BodyMemory {
    /// Bodies of which more is to come.
    pub uploads: Arc<Pool>,
    /// Complete bodies and what they decode to, until the response.
    pub requests: Arc<Pool>,
}

impl BodyMemory {
    pub(super) fn new(bytes: usize) -> Self {
        let half = || Pool::new(bytes / 2);
        Self { uploads: half(), requests: half() }
    }
}
