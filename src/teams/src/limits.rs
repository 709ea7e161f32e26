//! Bounds on what no ResourceQuota counts. An annotation of the Namespace, which a team cannot write, changes each.

use barque_api::Object;
use barque_store::Snapshot;

use crate::stored::NAMESPACES;

/// One bound.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct Limit {
    /// The annotation that changes it.
    pub annotation: &'static str,
    default: usize,
}

/// Host names. It also bounds ACME certificates and published objects, and sets the share of ACME orders.
pub const HOSTS: Limit = Limit { annotation: "barque.dev/max-hosts", default: 50 };
/// Backups that deleted claims have left. Beyond it, a new claim gets none.
pub const OLD_BACKUPS: Limit = Limit { annotation: "barque.dev/max-old-backups", default: 3_000 };

impl Limit {
    /// For a namespace.
    pub fn of(self, snapshot: &Snapshot, namespace: &str) -> usize {
        let record = snapshot.find(NAMESPACES, "", namespace);
        let text = record.map(|record| record.text(&["metadata", "annotations", self.annotation]));
        text.and_then(|text| text.parse().ok()).unwrap_or(self.default)
    }
}

/// The annotation of a Namespace that is no number, if there is one.
pub fn invalid(namespace: &Object) -> Option<&'static str> {
    let is_invalid = |key: &&str| namespace.annotation(key).is_some_and(|text| text.parse::<usize>().is_err());
    [HOSTS.annotation, OLD_BACKUPS.annotation].into_iter().find(is_invalid)
}
