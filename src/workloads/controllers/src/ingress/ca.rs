//! Replaces Traefik's Pods when the cluster's CA changes.
//!
//! Traefik reads the CA when it starts. With an old one it stays ready, but cannot connect to the API again, and keeps
//! routing to Pods that are gone.

use barque_api::Object;
use barque_store::Snapshot;
use serde_json::json;

use super::manifests::{CONFIG_MAPS, DEPLOYMENTS, NAME, NAMESPACE};
use crate::deployment::template_hash;
use crate::patch;

/// The ConfigMap from which Pods get the CA.
pub const BUNDLE: &str = "kube-root-ca.crt";
const HASH: &str = "barque.dev/ca-hash";

pub fn bundle(snapshot: &Snapshot) -> Option<&str> {
    Some(snapshot.find(CONFIG_MAPS, NAMESPACE, BUNDLE)?.object().text(&["data", "ca.crt"]))
}

/// The Deployment records each CA, and its template only a change of it. So an upgrade replaces no Pod.
pub fn follow(snapshot: &Snapshot, deployment: &mut Object) {
    let Some(hash) = bundle(snapshot).map(|it| template_hash(&json!(it), None)) else { return };
    let recorded = snapshot.find(DEPLOYMENTS, NAMESPACE, NAME).and_then(|it| it.object().annotation(HASH));
    if recorded.is_some_and(|recorded| recorded != hash) {
        deployment.set(&["spec", "template", "metadata", "annotations"], json!({HASH: hash}));
    }
    patch::annotate(deployment, HASH, Some(&hash));
}
