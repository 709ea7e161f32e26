//! Keeps a master from serving beside one that is too old for it.
//!
//! Only what a running peer says of itself counts, so a cluster of any release opens once all its masters are
//! stopped or upgraded. Peers are asked before the data directory is opened, which leaves it as the old version
//! wrote it. A peer that starts later is found by the periodic descriptions.

use barque_raft_model::epoch::Epoch;
use barque_raft_model::version::{OLDEST_MEMBER, is_too_old};

/// A running member that is too old.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "master {name} runs {version}, and this version cannot serve beside it: install the previous version on this \
     master again, and upgrade the cluster to {oldest} first; if most masters have already served with this \
     version, install it on {name} instead",
    oldest = OLDEST_MEMBER
)]
pub struct OldPeer {
    /// Its name.
    pub name: String,
    /// Its version.
    pub version: String,
}

impl OldPeer {
    /// From a peer's description. One of an earlier epoch is no member: a restore or recovery has replaced it.
    pub(crate) fn of(name: &str, version: &str, term: u64, own: Epoch) -> Option<Self> {
        (is_too_old(version) && Epoch::of(term) >= own)
            .then(|| Self { name: name.to_owned(), version: version.to_owned() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_old_peer_of_this_epoch_or_a_later_one_counts() {
        let old = OldPeer::of("m2", "0.5.0", 7, Epoch(0)).unwrap().to_string();
        assert!(old.starts_with("master m2 runs 0.5.0,") && old.contains("to 0.6.0 first"), "{old}");
        assert!(old.contains("install the previous version on this master again"), "{old}");
        assert_eq!(OldPeer::of("m2", "0.6.0", 7, Epoch(0)), None);
        assert_eq!(OldPeer::of("m2", "0.5.0", 7, Epoch(1)), None);
    }
}
