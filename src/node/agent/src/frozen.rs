//! What a node stores while it shuts down gracefully.
//!
//! The cluster responds to the shutdown by taking the node's Pods out of Services and
//! policies, and its address out of load balancers. A node that boots without masters
//! could serve nothing from that. So it stores what a power cut would have left.

use std::collections::{BTreeMap, BTreeSet};

use crate::assignments::{Assignments, Held, Key};

/// The objects of an assignment when the shutdown began, without the Pods that end for good.
pub(crate) struct Frozen(BTreeMap<Key, Held>);

impl Frozen {
    /// Keeps the Pods with these uids, and all other kinds of object.
    pub(crate) fn new(assignments: &Assignments, uids: &BTreeSet<&str>) -> Self {
        let mut objects = assignments.objects.clone();
        for (key, _) in assignments.pods().filter(|(_, held)| !uids.contains(held.uid.as_str())) {
            objects.remove(key);
        }
        Self(objects)
    }

    /// What to store in place of `current`. Its other Pods, its term and its fence still count.
    pub(crate) fn over(&self, current: &Assignments) -> Assignments {
        let mut objects: BTreeMap<_, _> = current.pods().map(|(key, held)| (key.clone(), held.clone())).collect();
        objects.extend(self.0.clone());
        Assignments { objects, ..current.clone() }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    /// From resource, name and revision; the name is also the uid.
    fn assignments(highest_term: u64, objects: &[(&str, &str, u64)]) -> Assignments {
        let objects = objects.iter().map(|&(resource, name, revision)| {
            let key = Key { resource: resource.into(), namespace: "ns".into(), name: name.into() };
            (key, Held { uid: name.into(), revision, json: Bytes::new() })
        });
        Assignments { highest_term, objects: objects.collect(), ..Assignments::default() }
    }

    #[test]
    fn only_the_term_and_pods_that_end_for_good_follow_the_leader() {
        let kept = [("pods", "web", 1), ("pods", "daemon", 1), ("secrets", "key", 1), ("services", "web", 1)];
        let before = assignments(1, &[&kept[..], &[("pods", "db", 1), ("pods", "job", 1)][..]].concat());
        let frozen = Frozen::new(&before, &BTreeSet::from(["web", "daemon"]));
        let after = assignments(2, &[("pods", "web", 2), ("pods", "job", 2), ("services", "web", 2)]);
        assert_eq!(frozen.over(&after), assignments(2, &[&kept[..], &[("pods", "job", 2)][..]].concat()));
    }
}
