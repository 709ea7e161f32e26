//! Tells a retry from another request that reuses its `Idempotency-Key`.
//!
//! The store remembers the key of every op of a transaction. A write therefore ends
//! with the deletion of an absent object that is named after the request's
//! fingerprint: nothing changes, and every master, of any version, remembers the
//! fingerprint for as long as it remembers the response.

use barque_api::{Reason, StatusError, hex};
use barque_store::{Key, Op, RememberedOutcome, RequestId, View};
use sha2::{Digest, Sha256};

/// Nothing is ever stored under this resource.
const FINGERPRINTS: &str = barque_store::tables::registry::FINGERPRINTS.resource;
/// Query parameters that a retry may change.
const INCIDENTAL: [&str; 2] = ["timeout", "pretty"];

/// A hash of a request's query and body.
#[derive(Debug, Clone, Copy)]
pub struct Fingerprint([u8; 16]);

impl Fingerprint {
    /// Ignores the order of the query parameters, and those that a retry may change.
    pub fn of(mut query: Vec<(String, String)>, body: &[u8]) -> Self {
        query.retain(|(name, _)| !INCIDENTAL.contains(&name.as_str()));
        query.sort_unstable();
        let mut hash = Sha256::new();
        for part in query.iter().flat_map(|(name, value)| [name.as_bytes(), value.as_bytes()]).chain([body]) {
            hash.update((part.len() as u64).to_le_bytes());
            hash.update(part);
        }
        let digest = hash.finalize();
        Self(std::array::from_fn(|index| digest[index]))
    }

    fn key(self) -> Key {
        Key::new(FINGERPRINTS, "", hex::encode(&self.0))
    }

    /// The op that makes the store remember this fingerprint.
    pub(crate) fn op(self) -> Op {
        Op::Delete(self.key())
    }

    /// Fails with 422 if `request` was committed with another fingerprint. A write without one matches any.
    pub(crate) fn verify(self, view: &View, request: RequestId) -> Result<(), StatusError> {
        let Some(RememberedOutcome::Committed { results, .. }) = view.remembered_outcome(request) else {
            return Ok(());
        };
        if results.iter().any(|result| *result.key.resource == *FINGERPRINTS && result.key != self.key()) {
            let message = "the Idempotency-Key was already used with another body or query; nothing was changed";
            return Err(StatusError::new(Reason::Invalid, message));
        }
        Ok(())
    }
}
