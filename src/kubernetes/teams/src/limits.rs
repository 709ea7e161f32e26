//! Bounds on what no ResourceQuota counts. An annotation of the Namespace, which a team cannot write, changes each.

use barque_api::Object;
use barque_api::quantity::Quantity;
use barque_store::Snapshot;

use crate::stored::{LABEL, NAMESPACES};

/// One bound.
#[derive(Debug, Clone, Copy)]
pub struct Limit {
    /// The annotation that changes it.
    pub annotation: &'static str,
    default: usize,
}

/// Host names. It also bounds ACME certificates and published objects, and sets the share of ACME orders.
pub const HOSTS: Limit = Limit { annotation: "barque.dev/max-hosts", default: 50 };
/// Backups that deleted claims have left. Beyond it, a new claim gets none.
pub const OLD_BACKUPS: Limit = Limit { annotation: "barque.dev/max-old-backups", default: 3_000 };
/// The annotation that bounds the size of a namespace's shipped images: a quantity, such as `20Gi`.
pub const IMAGE_BYTES: &str = "barque.dev/max-image-bytes";
/// Its value for a team without it.
pub const DEFAULT_IMAGE_BYTES: &str = "10Gi";

impl Limit {
    /// For a namespace.
    pub fn of(self, snapshot: &Snapshot, namespace: &str) -> usize {
        let record = snapshot.find(NAMESPACES, "", namespace);
        let text = record.map(|record| record.text(&["metadata", "annotations", self.annotation]));
        text.and_then(|text| text.parse().ok()).unwrap_or(self.default)
    }
}

/// How large a namespace's shipped images may be together. Only teams and annotated namespaces have a limit.
pub fn image_bytes(snapshot: &Snapshot, namespace: &str) -> Option<u64> {
    let namespace = snapshot.find(NAMESPACES, "", namespace)?.object();
    let text = namespace.annotation(IMAGE_BYTES).or(namespace.label(LABEL).map(|_| DEFAULT_IMAGE_BYTES))?;
    // A mistyped limit must not lift it.
    bytes(text).or_else(|| bytes(DEFAULT_IMAGE_BYTES))
}

fn bytes(quantity: &str) -> Option<u64> {
    Quantity::parse(quantity).ok()?.value().try_into().ok()
}

/// The annotation of a Namespace that is no number, if there is one.
pub fn invalid(namespace: &Object) -> Option<&'static str> {
    let is_invalid = |key: &&str| namespace.annotation(key).is_some_and(|text| text.parse::<usize>().is_err());
    let size = namespace.annotation(IMAGE_BYTES).is_some_and(|text| bytes(text).is_none()).then_some(IMAGE_BYTES);
    [HOSTS.annotation, OLD_BACKUPS.annotation].into_iter().find(is_invalid).or(size)
}

#[cfg(test)]
mod tests {
    use barque_store::{Draft, Key, Op};
    use serde_json::json;

    use super::*;

    #[test]
    fn only_teams_and_annotated_namespaces_have_a_limit_of_images() {
        for (metadata, limit, is_valid) in [
            (json!({}), None, true),
            (json!({"labels": {LABEL: "true"}}), Some(10 << 30), true),
            (json!({"labels": {LABEL: "true"}, "annotations": {IMAGE_BYTES: "0"}}), Some(0), true),
            (json!({"annotations": {IMAGE_BYTES: "2Mi"}}), Some(2 << 20), true),
            (json!({"annotations": {IMAGE_BYTES: "-1"}}), Some(10 << 30), false),
        ] {
            let namespace = Object::from_value(json!({"metadata": metadata})).unwrap();
            let mut snapshot = Snapshot::default();
            snapshot.stage(&Op::Put(Key::new(NAMESPACES, "", "shop"), Draft::encode(&namespace)));
            assert_eq!((image_bytes(&snapshot, "shop"), invalid(&namespace).is_none()), (limit, is_valid));
        }
    }
}
