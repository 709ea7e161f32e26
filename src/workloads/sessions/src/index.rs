//! Which Pods belong to which node, which objects they need, and which volumes
//! are to be emptied there, kept up to date change by change.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use barque_api::k8s_openapi::api::core::v1::Pod;
use barque_api::node_volumes;
use barque_runtime::{Alike, Event, EventKind, Key, ObjectName, Outline, Record, Revision, Snapshot};

use crate::references::{CLAIMS, CONFIG_MAPS, RUNTIME_CLASSES, SECRETS, references};

/// Storage name of Pods.
pub const PODS: &str = "pods";
/// Storage name of PersistentVolumes.
pub const VOLUMES: &str = "persistentvolumes";

/// Whether a Pod is assigned to a node.
pub fn is_on(record: &Record, node: &str) -> bool {
    node_of(record, Outline::of(record).as_deref()) == node
}

/// The node of a Pod, "" for none; as its JSON says if it cannot be decoded: no
/// container ends because a master cannot read an object.
fn node_of<'a>(record: &'a Record, pod: Option<&'a Outline>) -> &'a str {
    pod.map_or_else(|| record.object().text(&["spec", "nodeName"]), |pod| pod.node_name.as_str())
}

/// The objects that a Pod needs on its node.
type Needs = Arc<BTreeSet<Key>>;

fn needs_of(pod: &Pod) -> Needs {
    Arc::new(references(pod))
}

struct Placed {
    node: Arc<str>,
    needs: Needs,
}

#[derive(Default)]
struct OfNode {
    /// The newest version of each: they are asked for with every change of one,
    /// and finding them all among the cluster's Pods takes long.
    pods: BTreeMap<ObjectName, Arc<Record>>,
    /// Objects that Pods of the node need, and how many Pods do.
    needs: HashMap<Key, usize>,
    /// Volumes whose data is to be deleted.
    to_empty: BTreeSet<Key>,
}

impl OfNode {
    fn is_empty(&self) -> bool {
        self.pods.is_empty() && self.to_empty.is_empty()
    }
}

/// See the module's documentation.
#[derive(Default)]
pub struct AssignmentIndex {
    /// All changes of Pods up to here have been taken in, and no later ones.
    pub pods_at: Revision,
    placed: HashMap<ObjectName, Placed>,
    alike: Alike<Needs>,
    nodes: HashMap<Arc<str>, OfNode>,
    /// Nodes on which an object is needed.
    needed_on: HashMap<Key, BTreeSet<Arc<str>>>,
    /// Where the data of volumes is to be deleted.
    to_empty: HashMap<Key, Arc<str>>,
}

impl AssignmentIndex {
    /// Resources whose changes matter.
    pub const RESOURCES: [&'static str; 6] = [PODS, CONFIG_MAPS, SECRETS, CLAIMS, VOLUMES, RUNTIME_CLASSES];

    /// The index of a snapshot.
    #[must_use]
    pub fn from_snapshot(snapshot: &Snapshot) -> Self {
        let mut index = Self { pods_at: snapshot.revision(), ..Self::default() };
        for record in snapshot.list(PODS, None) {
            index.place(record);
        }
        for record in snapshot.list(VOLUMES, None) {
            index.note_volume(record, false);
        }
        index
    }

    /// Takes in a change; gives the nodes that it concerns.
    pub fn apply(&mut self, event: &Event) -> BTreeSet<Arc<str>> {
        let key = event.record.key();
        if &*key.resource == VOLUMES {
            return self.note_volume(&event.record, event.kind == EventKind::Deleted);
        }
        if &*key.resource != PODS {
            return self.needed_on.get(key).cloned().unwrap_or_default();
        }
        // Most changes of a Pod are about its status.
        if self.needs_the_same(event)
            && let Some(placed) = self.placed.get(&key.object)
        {
            if let Some(held) = self.nodes.get_mut(&placed.node).and_then(|of_node| of_node.pods.get_mut(&key.object)) {
                *held = Arc::clone(&event.record);
            }
            return BTreeSet::from([Arc::clone(&placed.node)]);
        }
        let mut concerned = BTreeSet::new();
        concerned.extend(self.displace(key));
        if event.kind != EventKind::Deleted {
            concerned.extend(self.place(&event.record));
        }
        concerned
    }

    /// Whether a change leaves a Pod where it is and with what it needs there.
    fn needs_the_same(&mut self, event: &Event) -> bool {
        let record = &event.record;
        let is_same = event.previous.as_ref().is_some_and(|previous| previous.uid() == record.uid());
        let placed = self.placed.get(&record.key().object).filter(|_| is_same && event.kind == EventKind::Modified);
        let Some(placed) = placed else { return false };
        // If it cannot be read: as far as is known.
        self.alike
            .get(record, needs_of)
            .is_none_or(|(pod, needs)| *pod.node_name == *placed.node && *needs == placed.needs)
    }

    /// Takes in a volume; gives the nodes that may have to know of it.
    fn note_volume(&mut self, record: &Record, gone: bool) -> BTreeSet<Arc<str>> {
        let (object, key) = (record.object(), record.key());
        let (namespace, claim) = (["spec", "claimRef", "namespace"], ["spec", "claimRef", "name"]);
        let claim = Key::new(CLAIMS, object.text(&namespace), object.text(&claim));
        let mut concerned = self.needed_on.get(&claim).cloned().unwrap_or_default();
        if let Some(node) = self.to_empty.remove(key) {
            if let Some(of_node) = self.nodes.get_mut(&node) {
                of_node.to_empty.remove(key);
            }
            self.drop_if_empty(&node);
            concerned.insert(node);
        }
        if let Some(node) = node_volumes::to_be_emptied(object).filter(|_| !gone) {
            let node: Arc<str> = Arc::from(node);
            self.to_empty.insert(key.clone(), Arc::clone(&node));
            self.nodes.entry(Arc::clone(&node)).or_default().to_empty.insert(key.clone());
            concerned.insert(node);
        }
        concerned
    }

    fn place(&mut self, record: &Arc<Record>) -> Option<Arc<str>> {
        let pod = Outline::of(record);
        let node: Arc<str> = Arc::from(Some(node_of(record, pod.as_deref())).filter(|node| !node.is_empty())?);
        let needs = self.alike.get(record, needs_of).map(|(_, needs)| Arc::clone(needs)).unwrap_or_default();
        let of_node = self.nodes.entry(Arc::clone(&node)).or_default();
        of_node.pods.insert(record.key().object.clone(), Arc::clone(record));
        for key in &*needs {
            let count = of_node.needs.entry(key.clone()).or_insert(0);
            *count += 1;
            if *count == 1 {
                self.needed_on.entry(key.clone()).or_default().insert(Arc::clone(&node));
            }
        }
        self.placed.insert(record.key().object.clone(), Placed { node: Arc::clone(&node), needs });
        Some(node)
    }

    fn displace(&mut self, pod: &Key) -> Option<Arc<str>> {
        let Placed { node, needs } = self.placed.remove(&pod.object)?;
        if let Some(of_node) = self.nodes.get_mut(&node) {
            of_node.pods.remove(&pod.object);
            for key in &*needs {
                let Some(count) = of_node.needs.get_mut(key) else { continue };
                *count -= 1;
                if *count == 0 {
                    of_node.needs.remove(key);
                    if let Some(nodes) = self.needed_on.get_mut(key) {
                        nodes.remove(&node);
                        if nodes.is_empty() {
                            self.needed_on.remove(key);
                        }
                    }
                }
            }
        }
        self.drop_if_empty(&node);
        Some(node)
    }

    fn drop_if_empty(&mut self, node: &Arc<str>) {
        if self.nodes.get(node).is_some_and(OfNode::is_empty) {
            self.nodes.remove(node);
        }
    }

    /// What a node shall have, as of a snapshot that is not older than the
    /// index.
    #[must_use]
    pub fn wanted(&self, node: &str, snapshot: &Snapshot) -> Vec<Arc<Record>> {
        let Some(of_node) = self.nodes.get(node) else { return Vec::new() };
        let mut wanted: Vec<Arc<Record>> =
            of_node.to_empty.iter().filter_map(|volume| snapshot.get(volume)).cloned().collect();
        if snapshot.changed(PODS) <= self.pods_at {
            wanted.extend(of_node.pods.values().cloned());
        } else {
            let newest = of_node.pods.values().filter_map(|pod| snapshot.get(pod.key()));
            wanted.extend(newest.filter(|pod| is_on(pod, node)).cloned());
        }
        for record in of_node.needs.keys().filter_map(|key| snapshot.get(key)) {
            wanted.push(Arc::clone(record));
            if &*record.key().resource == CLAIMS {
                let bound = snapshot.find(VOLUMES, "", record.object().text(&["spec", "volumeName"]));
                let ours = bound.filter(|it| it.object().text(&["spec", "claimRef", "uid"]) == record.uid());
                wanted.extend(ours.cloned());
            }
        }
        wanted
    }
}

#[cfg(test)]
mod tests {
    use barque_api::Object;
    use barque_store::{Draft, Revision};
    use serde_json::{Value, json};

    use super::*;

    fn pod(containers: Value, revision: u64) -> Arc<Record> {
        let spec = json!({"nodeName": "n", "containers": containers});
        let object =
            Object::from_value(json!({"metadata": {"name": "p", "namespace": "ns", "uid": "u"}, "spec": spec}))
                .unwrap();
        Arc::new(Record::seal(Key::new(PODS, "ns", "p"), &Draft::encode(&object), Revision(revision)))
    }

    #[test]
    fn a_node_is_given_the_newest_version_of_its_pods() {
        let (old, new) = (pod(json!([{"name": "a"}]), 1), pod(json!([{"name": "a"}]), 2));
        let mut index = AssignmentIndex::default();
        index.apply(&Event::new(EventKind::Added, Arc::clone(&old), None));
        index.apply(&Event::new(EventKind::Modified, Arc::clone(&new), Some(old)));
        assert_eq!(index.wanted("n", &Snapshot::default()), [Arc::clone(&new)]);
        index.apply(&Event::new(EventKind::Deleted, Arc::clone(&new), Some(new)));
        assert!(index.wanted("n", &Snapshot::default()).is_empty());
    }

    /// Keeps out containers that end because a master cannot read their Pod.
    #[test]
    fn a_pod_that_cannot_be_decoded_stays_on_its_node() {
        let pull = json!([{"name": "a", "envFrom": [{"secretRef": {"name": "s"}}]}]);
        let (good, bad) = (pod(pull, 1), pod(json!(5), 2));
        assert!(is_on(&bad, "n") && !is_on(&bad, "m"));
        let here = BTreeSet::from([Arc::<str>::from("n")]);
        let mut index = AssignmentIndex::default();
        assert_eq!(index.apply(&Event::new(EventKind::Added, Arc::clone(&good), None)), here);
        assert_eq!(index.apply(&Event::new(EventKind::Modified, Arc::clone(&bad), Some(good))), here);
        assert!(index.needed_on.contains_key(&Key::new(SECRETS, "ns", "s")), "it needs what it needed before");
        let mut index = AssignmentIndex::default();
        assert_eq!(index.apply(&Event::new(EventKind::Added, bad, None)), here, "a new leader knows no better");
    }
}
