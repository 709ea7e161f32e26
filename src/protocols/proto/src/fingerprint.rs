//! Short names for versions of objects, by which an agent and a new leader agree
//! on what need not be sent again. See `Hello.held` in `session.proto`.
//!
//! A revision is never given twice, not by a restored cluster either, so the same
//! fingerprint means the same bytes. Only `barque recover`, which takes a master's
//! unconfirmed entries for true, can show another change under a known revision.

use sha2::{Digest as _, Sha256};

/// Length of a [`Fingerprint`].
const BYTES: usize = 16;

/// Names one version of one object.
pub type Fingerprint = [u8; BYTES];

/// That of an object at a revision.
pub fn of(resource: &str, namespace: &str, name: &str, uid: &str, revision: u64) -> Fingerprint {
    let mut hash = Sha256::new();
    for text in [resource, namespace, name, uid] {
        hash.update((text.len() as u64).to_be_bytes());
        hash.update(text.as_bytes());
    }
    hash.update(revision.to_be_bytes());
    let digest = hash.finalize();
    std::array::from_fn(|at| digest[at])
}

/// Those in a field of a message.
pub fn all_in(field: &[u8]) -> &[Fingerprint] {
    field.as_chunks::<BYTES>().0
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Masters and agents of different versions must come to the same.
    #[test]
    fn a_fingerprint_is_as_the_protocol_says() {
        assert_eq!(u128::from_be_bytes(of("pods", "ns", "a", "u", 7)), 0x7654_a7ef_2ab7_234f_3388_f58d_bf04_1da0);
    }
}
