//! API versions that Kubernetes has removed, and what replaces them. Manifests from
//! old tutorials still use them.

use std::sync::LazyLock;

use crate::Registry;

static BUILT_IN: LazyLock<Registry> = LazyLock::new(crate::kinds::builtin);

/// Says what to use in place of a removed version of a built-in kind, which is given by
/// its name or its plural.
pub fn hint(api_version: &str, kind_or_plural: &str) -> Option<String> {
    let (group, version) = api_version.split_once('/')?;
    if !["v1alpha1", "v1beta1", "v1beta2", "v1beta3", "v2alpha1", "v2beta1", "v2beta2"].contains(&version) {
        return None;
    }
    if matches!((group, kind_or_plural), ("extensions" | "policy", "PodSecurityPolicy" | "podsecuritypolicies")) {
        return Some(
            "PodSecurityPolicy was removed; use the namespace label pod-security.kubernetes.io/enforce".into(),
        );
    }
    let groups = if group == "extensions" { vec!["apps", "networking.k8s.io"] } else { vec![group] };
    let rows: Vec<_> = BUILT_IN
        .rows()
        .iter()
        .filter(|row| groups.contains(&&*row.group) && [&*row.kind, &*row.plural].contains(&kind_or_plural))
        .collect();
    if rows.iter().any(|row| (&*row.group, &*row.version) == (group, version)) {
        return None;
    }
    let row = rows.into_iter().max_by(|a, b| a.version.cmp(&b.version))?;
    Some(format!("{api_version} {} is no longer served; use apiVersion {}/{}", row.kind, row.group, row.version))
}
