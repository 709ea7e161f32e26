//! Keeps services on the node that has their data.
//!
//! An *anchor* is a small node-local claim that a Pod names but does not mount. The scheduler
//! puts all Pods with that claim on one node, and neither an update nor a rollback deletes it.
//! An anchor would keep services on Ceph from failing over, so those get [`companions`] instead,
//! unless one of them has node-local data too.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use serde_json::{Value, json};

use crate::existing::{ADOPTED, Existing, SELECTED_NODE};
use crate::mounts::name_for;
use crate::node::Node;
use crate::project::object_name;

/// Paths that belong to whichever node runs the Pod.
const NODE_PATHS: [&str; 5] = ["/dev", "/proc", "/sys", "/etc/localtime", "/etc/timezone"];

/// Anchors by name, each with the node that has the data, if that is known.
pub type Anchors = BTreeMap<String, Option<String>>;

/// A service that may need anchors.
pub struct Candidate<'a> {
    pub name: &'a str,
    pub service: Node<'a>,
    /// Its node-local claims, anchors included.
    pub claims: BTreeSet<String>,
    /// Its claims on Ceph, which any one node can mount.
    pub rbd_claims: BTreeSet<String>,
    /// Its paths on the node, and whether it writes to each.
    pub paths: Vec<(PathBuf, bool)>,
    /// The nodes on which it has data.
    pub nodes: BTreeSet<String>,
    pub anchors: Anchors,
}

impl Candidate<'_> {
    /// Whether it writes there, if it mounts the path or one above or below it.
    fn access(&self, path: &Path) -> Option<bool> {
        let overlapping = self.paths.iter().filter(|(own, _)| own.starts_with(path) || path.starts_with(own));
        overlapping.map(|(_, writes)| *writes).max()
    }

    fn pin(&mut self, anchor: String, nodes: &BTreeSet<String>, existing: &Existing) {
        let node = existing.claims.get(&anchor).cloned().unwrap_or_else(|| nodes.first().cloned());
        self.claims.insert(anchor.clone());
        self.anchors.insert(anchor, node);
    }
}

/// The path in its plain form, unless it cannot hold a service's data.
pub fn data_path(path: &str) -> Option<PathBuf> {
    let path: PathBuf = Path::new(path).components().collect();
    let is_of_node = path.parent().is_none()
        || path.extension().is_some_and(|extension| extension == "sock")
        || NODE_PATHS.iter().any(|system| path.starts_with(system));
    (!is_of_node).then_some(path)
}

pub fn anchor_name(subject: &str) -> String {
    format!("pin-{}", name_for(subject))
}

pub fn claim(node: Option<&str>) -> Value {
    json!({
        "apiVersion": "v1", "kind": "PersistentVolumeClaim",
        // It is empty. Restored on another node, it would take its service away from the data.
        "metadata": {"annotations": {barque_api::volume_restore::BACKUP: "false", SELECTED_NODE: node, ADOPTED: node.map(|_| "true")}},
        "spec": {
            "accessModes": ["ReadWriteOnce"], "storageClassName": "node-local",
            "resources": {"requests": {"storage": "1Mi"}},
        },
    })
}

/// Gives the candidates their anchors. A path that nobody writes to gets one only if it `is_on_one_node`.
pub fn assign(candidates: &mut [Candidate<'_>], existing: &Existing, is_on_one_node: impl Fn(&Path) -> bool) {
    let paths = candidates.iter().flat_map(|candidate| &candidate.paths);
    let tying = paths.filter(|(path, writes)| *writes || is_on_one_node(path.as_path()));
    let tying: BTreeSet<PathBuf> = tying.map(|(path, _)| path.clone()).collect();
    for path in &tying {
        pin_path(candidates, path, existing);
    }
    for (members, claims) in groups(candidates.iter().map(|candidate| &candidate.claims)) {
        pin_group(candidates, &members, &claims, existing);
    }
    let all: Vec<BTreeSet<String>> = candidates.iter().map(|it| &it.claims | &it.rbd_claims).collect();
    for (members, _) in groups(all.iter()) {
        pin_ceph_group(candidates, &members, existing);
    }
}

/// The Kubernetes names of each set of services that claims on Ceph link. If all have a claim in common, the
/// scheduler keeps them together by itself.
pub fn companions(candidates: &[Candidate<'_>]) -> Vec<BTreeSet<String>> {
    let mut all = Vec::new();
    for (members, claims) in groups(candidates.iter().map(|candidate| &candidate.rbd_claims)) {
        let is_common = |claim: &String| members.iter().all(|index| candidates[*index].rbd_claims.contains(claim));
        if members.len() > 1 && !claims.iter().any(is_common) {
            all.push(members.iter().map(|index| object_name(candidates[*index].name)).collect());
        }
    }
    all
}

/// All services that see a path share its anchor, except those that already have their data elsewhere.
fn pin_path(candidates: &mut [Candidate<'_>], path: &Path, existing: &Existing) {
    let nodes_of = |writers: bool| -> BTreeSet<String> {
        let users = candidates.iter().filter(|candidate| candidate.access(path) == Some(writers));
        users.flat_map(|candidate| candidate.nodes.iter().cloned()).collect()
    };
    let mut home = nodes_of(true);
    if home.is_empty() {
        home = nodes_of(false).into_iter().take(1).collect();
    }
    let shown = path.to_string_lossy();
    let shared = anchor_name(&shown);
    let listed = home.iter().map(String::as_str).collect::<Vec<_>>().join(", ");
    for candidate in candidates {
        let Some(writes) = candidate.access(path) else { continue };
        let (own, nodes) = (anchor_name(&format!("{}:{shown}", candidate.name)), candidate.nodes.clone());
        let is_apart = if home.len() > 1 { !existing.has(&shared) } else { !nodes.is_subset(&home) };
        if existing.has(&own) || (is_apart && writes && nodes.len() <= 1) {
            candidate.service.warn(format!("{shown} has been written on several nodes; this service keeps its own"));
            candidate.pin(own, &nodes, existing);
        } else if is_apart {
            candidate.service.warn(format!(
                "not kept with {shown}, which is used on {listed}: its Pods already have data on several or other nodes"
            ));
        } else {
            candidate.pin(shared.clone(), &home, existing);
        }
    }
}

/// The indexes and claims of each set of candidates that shared claims link.
fn groups<'a>(claims_of_each: impl Iterator<Item = &'a BTreeSet<String>>) -> Vec<(Vec<usize>, BTreeSet<String>)> {
    let mut groups: Vec<(Vec<usize>, BTreeSet<String>)> = Vec::new();
    for (index, own) in claims_of_each.enumerate() {
        let (mut members, mut claims) = (vec![index], own.clone());
        for (linked, theirs) in groups.extract_if(.., |(_, theirs)| !theirs.is_disjoint(own)) {
            members.extend(linked);
            claims.extend(theirs);
        }
        groups.push((members, claims));
    }
    groups
}

/// If A mounts one claim, B another and C both, then C can run only if A and B have chosen the same node.
fn pin_group(candidates: &mut [Candidate<'_>], members: &[usize], claims: &BTreeSet<String>, existing: &Existing) {
    let Some(first) = claims.first() else { return };
    let anchor = anchor_name(&format!("group:{first}"));
    let nodes: BTreeSet<String> = members.iter().flat_map(|index| candidates[*index].nodes.iter().cloned()).collect();
    let new = claims.iter().filter(|claim| !existing.has(claim)).count();
    // A claim of all members does the job, unless a new member could take it away from the others' data.
    let is_held = claims.iter().any(|claim| {
        members.iter().all(|index| candidates[*index].claims.contains(claim))
            && (nodes.is_empty() || existing.has(claim) || candidates[members[0]].anchors.contains_key(claim))
    });
    let has_one_place = nodes.len() == 1 || (nodes.is_empty() && new == claims.len());
    if existing.has(&anchor) || (members.len() > 1 && new > 0 && !is_held && has_one_place) {
        for index in members {
            candidates[*index].pin(anchor.clone(), &nodes, existing);
        }
    }
}

/// A service could otherwise take a volume on Ceph to a node where another, which has node-local data, cannot follow.
fn pin_ceph_group(candidates: &mut [Candidate<'_>], members: &[usize], existing: &Existing) {
    let group: Vec<&Candidate<'_>> = members.iter().map(|index| &candidates[*index]).collect();
    let Some(first) = group.iter().flat_map(|it| &it.rbd_claims).min() else { return };
    let local: BTreeSet<&String> = group.iter().flat_map(|it| &it.claims).collect();
    // In the second case, node-local claims already link all of them.
    if local.is_empty() || groups(group.iter().map(|it| &it.claims)).len() == 1 {
        return;
    }
    let anchor = anchor_name(&format!("ceph:{first}"));
    let tied = group.iter().filter(|it| !it.claims.is_empty());
    let mut nodes: BTreeSet<String> = tied.flat_map(|it| it.nodes.iter().cloned()).collect();
    nodes.extend(local.iter().filter_map(|claim| existing.claims.get(*claim)?.clone()));
    let is_new = nodes.is_empty() && !local.iter().any(|claim| existing.has(claim));
    for index in members {
        let candidate = &mut candidates[*index];
        if existing.has(&anchor) || nodes.len() == 1 || is_new {
            candidate.pin(anchor.clone(), &nodes, existing);
        } else {
            candidate.service.warn(
                "not kept with the services that share its volumes: their local data is on several or unknown nodes",
            );
        }
    }
}
