//! What a restore of the cluster does to the restores of its volumes.

use std::collections::BTreeSet;

use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::volume_restore::{self, Phase, RESTORE, Restore};
use barque_api::world::format_time;
use barque_api::{Object, node_volumes, volume_move};
use barque_store::{Draft, Op, Snapshot};

/// A volume's restore in place that the backup has caught halfway was finished or cancelled long ago. It must not
/// run again. A volume on a node that is not among the `survivors` waits for that, or else for its backup.
pub(crate) fn changes(snapshot: &Snapshot, survivors: Option<&BTreeSet<String>>, now: Timestamp) -> Vec<Op> {
    let mut ops = Vec::new();
    for record in snapshot.list("persistentvolumes", None) {
        let mut volume = Object::clone(record.object());
        let is_absent =
            node_volumes::node(&volume).is_some_and(|node| survivors.is_some_and(|all| !all.contains(node)));
        if Restore::of(&volume).is_some_and(|it| matches!(it.phase, Phase::Copying | Phase::Switching | Phase::Failed))
        {
            volume.remove(&["metadata", "annotations", RESTORE]);
        }
        volume.remove(&["metadata", "annotations", barque_api::volume_dumps::LOADING]);
        let [namespace, claim, uid] =
            ["namespace", "name", "uid"].map(|field| record.object().text(&["spec", "claimRef", field]));
        // It has probably been filled, written to and backed up since.
        if let Some(mut restore) = Restore::of(&volume) {
            restore.of_claim = Some(uid.to_owned());
            volume = restore.applied_to(&volume);
        }
        let is_used = volume.annotation(node_volumes::UNUSED).is_none() && volume.text(&["status", "phase"]) == "Bound";
        // It starts empty, and the backups that it got after all must count as earlier ones, which are kept.
        if is_absent && !is_used {
            volume.set(&["metadata", "creationTimestamp"], format_time(now).into());
        }
        // The other node of a move may have the data.
        if let Some(namespace) = snapshot.find("namespaces", "", namespace)
            && is_absent
            && is_used
            && volume_move::Move::of(&volume)
                .is_none_or(|it| survivors.is_some_and(|all| !all.contains(&it.from) && !all.contains(&it.to)))
        {
            let repository = volume_restore::repository(namespace.object(), claim);
            let mut restore = Restore::of(&volume).unwrap_or_else(|| {
                let mut restore = Restore::new(String::new(), Phase::Awaiting, repository);
                restore.of_claim = Some(uid.to_owned());
                restore
            });
            restore.id = format!("{}-{}", now.as_second(), record.uid());
            volume.remove(&["metadata", "annotations", volume_move::MOVE]);
            volume = restore.at(Phase::Awaiting).applied_to(&volume);
        }
        if volume != **record.object() {
            ops.push(Op::Put(record.key().clone(), Draft::encode(&volume)));
        }
    }
    ops
}

#[cfg(test)]
mod tests {
    use barque_store::Key;
    use serde_json::json;

    use super::*;

    #[test]
    fn only_the_volumes_of_absent_nodes_may_go_back() {
        let mut snapshot = Snapshot::default();
        let mut put = |resource: &str, name: &str, object: Object| {
            snapshot.stage(&Op::Put(Key::new(resource, "", name), Draft::encode(&object)));
        };
        put("namespaces", "ns", Object::from_value(json!({"metadata": {"name": "ns", "uid": "1"}})).unwrap());
        for node in ["alive", "absent"] {
            let metadata = json!({"name": node, "uid": node, "annotations": {node_volumes::NODE: node}});
            let spec = json!({"claimRef": {"namespace": "ns", "name": "data", "uid": "c"}});
            let volume =
                Object::from_value(json!({"metadata": metadata, "spec": spec, "status": {"phase": "Bound"}})).unwrap();
            put(
                "persistentvolumes",
                node,
                Restore::new("old".to_owned(), Phase::Copying, String::new()).applied_to(&volume),
            );
        }
        let metadata =
            json!({"name": "new", "annotations": {node_volumes::NODE: "absent", node_volumes::UNUSED: "true"}});
        put("persistentvolumes", "new", Object::from_value(json!({"metadata": metadata})).unwrap());
        for op in changes(&snapshot, Some(&BTreeSet::from(["alive".to_owned()])), Timestamp::UNIX_EPOCH) {
            snapshot.stage(&op);
        }
        let unused = snapshot.find("persistentvolumes", "", "new").unwrap();
        assert_eq!(unused.text(&["metadata", "creationTimestamp"]), "1970-01-01T00:00:00Z");
        let restore = |name: &str| Restore::of(snapshot.find("persistentvolumes", "", name).unwrap().object());
        assert_eq!(restore("alive"), None);
        let absent = restore("absent").unwrap();
        assert_eq!(
            (absent.phase, absent.repository.as_str(), absent.of_claim.as_deref()),
            (Phase::Awaiting, "ns/data/1", Some("c"))
        );
    }
}
