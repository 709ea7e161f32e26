//! Which Pods with the [annotation](super::ANNOTATION) are twins because they write to the same data.
//!
//! Whether two of them share data on purpose is recorded on their Deployments. In the Pod template, a new sharer would
//! restart the others. Only one of the two needs a record: so a Deployment without any is protected from newcomers,
//! and goes on sharing with those that have none either.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use serde_json::Value;

use crate::validation::Fields as _;
use crate::volume_properties::is_system_path;

/// Annotation of a Deployment: [`Writer::guarded`] as JSON.
pub const WRITERS: &str = "barque.dev/writers";
/// Annotation of a Deployment: with `"true"`, it runs beside any other writer of its data.
pub const SHARES_DATA: &str = "barque.dev/shares-data";

/// The data that a Pod's spec mounts, and whether for writing. An absolute path is one of the node. Any other begins
/// with a claim's name.
pub fn mounted(spec: &Value) -> Vec<(PathBuf, bool)> {
    let data = |mount: &Value| {
        let volume = spec.list("volumes").iter().find(|volume| volume["name"] == mount["name"])?;
        let claim = volume.at("persistentVolumeClaim");
        let root = claim["claimName"].as_str().or(volume["hostPath"]["path"].as_str())?;
        let path: PathBuf = Path::new(root).join(mount.text("subPath")).components().collect();
        let is_of_node =
            path.has_root() && (is_system_path(&path) || path.extension().is_some_and(|extension| extension == "sock"));
        let writes = !mount.flag("readOnly") && !claim.flag("readOnly");
        (!is_of_node).then_some((path, writes))
    };
    let containers = spec.list("initContainers").iter().chain(spec.list("containers"));
    containers.flat_map(|container| container.list("volumeMounts")).filter_map(data).collect()
}

/// What is [`mounted`] for writing.
pub fn written(spec: &Value) -> BTreeSet<PathBuf> {
    mounted(spec).into_iter().filter_map(|(data, writes)| writes.then_some(data)).collect()
}

/// Whether one is the other, or lies in it.
pub fn overlap(one: &Path, other: &Path) -> bool {
    one.starts_with(other) || other.starts_with(one)
}

/// The claim that [`written`] data is in, unless it is a path of the node.
pub fn claim_of(data: &Path) -> Option<&str> {
    data.iter().next().filter(|_| !data.has_root())?.to_str()
}

/// [`written`] data, for a message.
pub fn describe(data: &Path) -> String {
    claim_of(data).map_or_else(|| data.display().to_string(), |claim| format!("the claim {claim}"))
}

/// A Pod or Pod template, with what its Deployment says about sharing.
#[derive(Debug, Clone)]
pub struct Writer {
    /// Its namespace.
    pub namespace: String,
    /// The Deployment's name. Empty if there is none.
    pub name: String,
    /// See [`written`].
    pub data: BTreeSet<PathBuf>,
    /// The data that it keeps to itself, except from these Deployments of its namespace.
    pub guarded: BTreeMap<PathBuf, BTreeSet<String>>,
    /// See [`SHARES_DATA`].
    pub shares_data: bool,
}

impl Writer {
    /// `metadata` is the Deployment's, or null, and `spec` the Pod's. A record that cannot be decoded guards all data.
    pub fn new(namespace: &str, metadata: &Value, spec: &Value) -> Self {
        let (annotations, data) = (metadata.at("annotations"), written(spec));
        let all = |_| data.iter().map(|path| (path.clone(), BTreeSet::new())).collect();
        let guarded = serde_json::from_str(annotations[WRITERS].as_str().unwrap_or("{}")).unwrap_or_else(all);
        let (namespace, name) = (namespace.to_owned(), metadata.text("name").to_owned());
        Self { namespace, name, data, guarded, shares_data: annotations.text(SHARES_DATA) == "true" }
    }

    /// Its data and the other's, wherever they [`overlap`].
    pub fn common<'a>(&'a self, other: &'a Self, is_on_same_node: bool) -> impl Iterator<Item = (&'a Path, &'a Path)> {
        let is_in_reach =
            move |own: &&PathBuf| if own.has_root() { is_on_same_node } else { self.namespace == other.namespace };
        let own = self.data.iter().filter(is_in_reach);
        let pairs = own.flat_map(move |own| other.data.iter().map(move |theirs| (own.as_path(), theirs.as_path())));
        pairs.filter(|(own, theirs)| overlap(own, theirs))
    }

    /// Data of its own that it must not write to while the other runs.
    pub fn conflict<'a>(&'a self, other: &'a Self, is_on_same_node: bool) -> Option<&'a Path> {
        let admits = |guard: &Self, data: &Path, guest: &Self| {
            guard.guarded.get(data).map(|names| guard.namespace == guest.namespace && names.contains(&guest.name))
        };
        // A sharer that is added later names the earlier ones, which need not name it.
        let is_refused =
            |&(own, theirs): &(&Path, &Path)| admits(self, own, other).max(admits(other, theirs, self)) == Some(false);
        let (own, _) = self.common(other, is_on_same_node).find(is_refused)?;
        (!self.shares_data && !other.shares_data).then_some(own)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_writable_mounts_of_data_count() {
        let (claim, host) =
            (json!({"persistentVolumeClaim": {"claimName": "c"}}), |path: &str| json!({"hostPath": {"path": path}}));
        for (mut volume, mut mount, expected) in [
            (claim.clone(), json!({}), Some("c")),
            (claim.clone(), json!({"subPath": "a"}), Some("c/a")),
            (claim, json!({"readOnly": true}), None),
            (host("/srv//db/"), json!({}), Some("/srv/db")),
            (host("/var/run/docker.sock"), json!({}), None),
            (host("/home/me/docker.sock"), json!({}), None),
            (host("/etc/localtime"), json!({}), None),
            (host("/"), json!({}), None),
            (json!({"emptyDir": {}}), json!({}), None),
        ] {
            (volume["name"], mount["name"]) = (json!("v"), json!("v"));
            let anchor = json!({"name": "pin", "persistentVolumeClaim": {"claimName": "pin"}});
            let found = written(&json!({"volumes": [anchor, volume], "containers": [{"volumeMounts": [mount]}]}));
            assert_eq!(found.iter().map(|path| path.to_str().unwrap()).collect::<Vec<_>>(), expected.as_slice());
        }
    }
}
