//! The objects as a rollback would leave them. A problem that they have too is no reason for one. No I/O.

use std::collections::BTreeMap;

use barque_api::Object;
use barque_pipeline::pipeline::releases::{Changed, has_health};
use barque_store::{Draft, Key, Op, Snapshot};

/// The first change of each object that routes or receives traffic.
pub struct Baseline(Vec<Changed>);

impl Baseline {
    /// Each object's changes are newest first.
    pub fn of(changes: &BTreeMap<Key, Vec<Changed>>) -> Self {
        let matters =
            |storage: &str| has_health(storage) || matches!(storage, "services" | "ingresses.networking.k8s.io");
        Self(changes.values().filter_map(|it| it.last()).filter(|it| matters(&it.member.storage)).cloned().collect())
    }

    /// The present state with the earlier specs.
    pub fn over(&self, present: &Snapshot) -> Snapshot {
        let mut snapshot = present.clone();
        for Changed { member, before, after, .. } in &self.0 {
            let key = member.key();
            let object = before.as_ref().and_then(|before| match present.get(&key) {
                Some(live) => {
                    let mut object = Object::clone(live.object());
                    object.set(&["spec"], before["spec"].clone());
                    Some(object)
                }
                // What somebody else has deleted does not come back.
                None => before.as_object().filter(|_| after.is_none()).cloned().map(Object),
            });
            snapshot.stage(&match object {
                Some(object) => Op::Put(key, Draft::encode(&object)),
                None => Op::Delete(key),
            });
        }
        snapshot
    }
}
