//! Lines for the cluster's status about nodes that are not ready, and rotations that have not ended.

use barque_admin::network::abridged;
use barque_runtime::fencing::is_ready;
use barque_store::Snapshot;
use barque_store::tables::registry::{CA_ROTATIONS, KEY_ROTATIONS};

/// `trusted_cas` is the number of CAs in this master's own `ca.crt`, or 1 if Barque cannot rotate them.
pub(super) fn problems(snapshot: &Snapshot, trusted_cas: usize) -> Vec<String> {
    let mut lines = Vec::new();
    let unready = snapshot.list("nodes", None).filter(|node| !is_ready(node));
    let unready: Vec<String> = unready.map(|node| node.key().object.name.to_string()).collect();
    if !unready.is_empty() {
        let (count, all) = (unready.len(), snapshot.count("nodes"));
        lines.push(format!(
            "{count} of {all} nodes are not ready: {}; see `kubectl describe node`, and delete those that are gone for good",
            abridged(unready)
        ));
    }
    // A restore drops the record, and keeps both CAs.
    if snapshot.count(CA_ROTATIONS.resource) > 0 || trusted_cas > 1 {
        lines.push(
            "a CA rotation is unfinished: run `barque cluster rotate-ca` until only the new CA is trusted".to_owned(),
        );
    }
    if snapshot.count(KEY_ROTATIONS.resource) > 0 {
        lines.push("a rotation of the encryption key is unfinished: run `barque cluster rotate-keys`".to_owned());
    }
    lines
}

#[cfg(test)]
mod tests {
    use barque_api::Object;
    use barque_store::tables::Table;
    use barque_store::{Draft, Key, Op};
    use serde_json::json;

    use super::*;

    #[test]
    fn dead_nodes_and_unfinished_rotations_are_problems() {
        let mut snapshot = Snapshot::default();
        assert!(problems(&snapshot, 1).is_empty());
        for (name, ready) in [("a", "True"), ("b", "Unknown"), ("c", "False")] {
            let status = json!({"conditions": [{"type": "Ready", "status": ready}]});
            let node = json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": name}, "status": status});
            snapshot.stage(&Op::Put(Key::new("nodes", "", name), Draft::encode(&Object::from_value(node).unwrap())));
        }
        snapshot.stage(&Table::new(KEY_ROTATIONS).put("current", &json!({"key": "k"})));
        let lines = problems(&snapshot, 2);
        for (line, expected) in lines.iter().zip(["2 of 3 nodes are not ready: b, c;", "rotate-ca", "rotate-keys"]) {
            assert!(line.contains(expected), "{line}");
        }
        assert_eq!(lines.len(), 3);
    }
}
