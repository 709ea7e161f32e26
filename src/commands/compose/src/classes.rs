//! The StorageClasses of a project's claims: which are on Ceph, and which a file would change.

use std::collections::{BTreeMap, BTreeSet};

use barque_api::volume_import::IMPORT;
use serde_json::Value;

use crate::existing::default_class;
use crate::node::Node;
use crate::{COPIED, Error};

/// The class that the setting `volumes.ceph` gives.
const CEPH: &str = "ceph";

/// A cluster's StorageClasses, and those of a namespace's claims. The default stands for a cluster that was not read.
#[derive(Debug, Clone, Default)]
pub struct Classes {
    by_claim: BTreeMap<String, String>,
    /// The claims' requests.
    sizes: BTreeMap<String, String>,
    /// The claims that have the annotation [`COPIED`].
    copied: BTreeSet<String>,
    /// The claims that a restore or an import has made.
    filled: BTreeSet<String>,
    default: Option<String>,
    /// Those whose volumes are RBD images.
    rbd: BTreeSet<String>,
}

impl Classes {
    /// `classes` is empty if the user may not list them. The class `ceph` is then taken to be Barque's.
    pub fn of(claims: &[Value], classes: &[Value]) -> Self {
        let name = |object: &Value| object["metadata"]["name"].as_str().map(str::to_owned);
        let class = |claim: &Value| claim["spec"]["storageClassName"].as_str().map(str::to_owned);
        let size = |claim: &Value| claim["spec"]["resources"]["requests"]["storage"].as_str().map(str::to_owned);
        let rbd = classes.iter().filter(|it| it["provisioner"] == barque_api::rbd::PROVISIONER);
        let copied = claims.iter().filter(|claim| claim["metadata"]["annotations"][COPIED].is_string());
        let is_filled = |claim: &&Value| {
            claim["spec"]["dataSourceRef"].is_object() || claim["metadata"]["annotations"][IMPORT].is_string()
        };
        Self {
            filled: claims.iter().filter(is_filled).filter_map(name).collect(),
            copied: copied.filter_map(name).collect(),
            by_claim: claims.iter().filter_map(|claim| name(claim).zip(class(claim))).collect(),
            sizes: claims.iter().filter_map(|claim| name(claim).zip(size(claim))).collect(),
            default: default_class(classes).and_then(name),
            rbd: rbd.filter_map(name).chain(classes.is_empty().then(|| CEPH.to_owned())).collect(),
        }
    }

    /// Whether a claim is an RBD image, or will be. `wanted` is its `x-storage-class`.
    pub(crate) fn is_rbd(&self, claim: &str, wanted: Option<&str>) -> bool {
        let class = self.by_claim.get(claim).map(String::as_str).or(wanted).or(self.default.as_deref());
        class.is_some_and(|class| self.rbd.contains(class))
    }

    pub(crate) fn is_copied(&self, claim: &str) -> bool {
        self.copied.contains(claim)
    }

    /// The size that an existing claim keeps if the file states none. An RBD image that has grown cannot shrink, nor
    /// can a claim that was made to fit its data.
    pub(crate) fn kept_size(&self, claim: &str) -> Option<String> {
        let is_fitted = self.is_copied(claim) || self.filled.contains(claim);
        self.sizes.get(claim).filter(|_| self.is_rbd(claim, None) || is_fitted).cloned()
    }

    /// Refuses another class for an existing claim. The API would too, without saying how to keep the data.
    pub(crate) fn check(&self, claim: &str, key: &Node<'_>) -> Result<(), Error> {
        match self.by_claim.get(claim).zip(key.text()?) {
            Some((present, wanted)) if present != wanted => Err(key.error(format!(
                "the claim {claim:?} has the class {present:?}, which cannot be changed; \
                 to move its data to {wanted:?}, see docs/operate/move-to-ceph.md"
            ))),
            _ => Ok(()),
        }
    }
}
