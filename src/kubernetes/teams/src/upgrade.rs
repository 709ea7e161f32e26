//! What an upgrade changes for an object, so that `barque cluster upgrade` can name it beforehand.
//!
//! Each function returns the wildcards or the type of volume, or `None` if the object is not affected.

use barque_api::Object;
use barque_api::validation::Fields as _;

use crate::hosts::{self, ANNOTATION, Usage};
use crate::stored::of_pod;

/// For an Ingress or a Service and its Namespace, in an upgrade from 0.3.0 with isolated namespaces.
pub fn wildcard_loses_names(object: &Object, namespace: &Object) -> Option<String> {
    unlisted_wildcards(object, namespace).filter(|_| hosts::is_fallback(object))
}

/// For the same objects, in an upgrade from 0.4.0 of a cluster that gets [`crate::Reserved::below_wildcards`].
pub fn wildcard_regains_names(object: &Object, namespace: &Object) -> Option<String> {
    unlisted_wildcards(object, namespace).filter(|_| !hosts::is_fallback(object))
}

/// For a workload, Pod or PersistentVolume, in an upgrade from a release before 0.4.0. `template` is the path of its
/// Pod template, or empty.
pub fn volume_gets_mounted(object: &Object, template: &[&str]) -> Option<String> {
    let spec = of_pod(object, template, &["spec"]);
    let is_used = |source: &&str| spec.list("volumes").iter().chain([spec]).any(|it| it.given(source).is_some());
    ["rbd", "cephfs", "glusterfs"].into_iter().find(is_used).map(str::to_owned)
}

fn unlisted_wildcards(object: &Object, namespace: &Object) -> Option<String> {
    let (usage, listed) = (Usage::of(object), hosts::entries(namespace.annotation(ANNOTATION).unwrap_or_default()));
    let is_unlisted = |name: &&str| name.starts_with("*.") && !listed.iter().any(|it| hosts::covers(it, name));
    let wildcards: Vec<&str> = usage.hosts().into_iter().filter(is_unlisted).collect();
    (!wildcards.is_empty()).then(|| wildcards.join(", "))
}
