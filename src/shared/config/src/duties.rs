//! `duties`: which controllers the leader runs.

use std::collections::HashSet;

use crate::error::ConfigError;

/// Names of the duties that exist.
pub const NAMES: &[&str] = &[
    "bootstrap",
    "scheduler",
    "pod-moves",
    "monitor",
    "deployment",
    "replicaset",
    "replicationcontroller",
    "statefulset",
    "daemonset",
    "job",
    "cronjob",
    "ttl-after-finished",
    "validatingadmissionpolicy-status",
    "garbagecollector",
    "storage-version-migrator-controller",
    "namespace",
    "serviceaccount",
    "serviceaccount-token",
    "clusterrole-aggregation",
    "root-ca-cert-publisher",
    "podgc",
    "disruption",
    "nodelifecycle",
    "node-lease",
    "fencing",
    "taint-eviction-controller",
    "device-taint-eviction-controller",
    "ttl",
    "nodeipam",
    "ttl-after-events",
    "endpointslice",
    "endpointslicemirroring",
    "endpoints",
    "service-lb-controller",
    "service-cidr-controller",
    "ipallocator-repair-controller",
    "portallocator-repair-controller",
    "flowschema",
    "customresourcedefinition",
    "apiserver-endpoints",
    "resourceclaim-controller",
    "resourcequota",
    "persistentvolume-binder",
    "persistentvolume-expander",
    "node-volumes",
    "nfs-volumes",
    "ceph-volumes",
    "ephemeral-volume",
    "attachdetach",
    "persistentvolumeclaim-protection",
    "persistentvolume-protection",
    "volumeattributesclass-protection",
    "bootstrap-signer",
    "token-cleaner",
    "compose-dependencies",
    "horizontalpodautoscaling",
    "csrapproving",
    "csrsigning",
    "csrcleaner",
    "apiservice",
    "ingress",
    "releases",
    "acme",
    "publish",
    "volume-backups",
    "shipped-images",
    "sessions",
    "leader-events",
    "timeline",
];

/// The default list, which switches nothing off.
pub fn all_duties() -> Vec<String> {
    vec!["*".to_owned()]
}

/// Reads a duty list: the names that are switched off.
///
/// # Errors
/// When an entry is neither `*`, nor a known duty, nor `-` and a known duty.
pub fn switched_off(duties: &[String]) -> Result<HashSet<String>, ConfigError> {
    let mut off = HashSet::new();
    let named: Vec<_> = duties.iter().filter(|d| *d != "*" && !d.starts_with('-')).collect();
    for duty in duties {
        let name = duty.strip_prefix('-').unwrap_or(duty);
        if name != "*" && !NAMES.contains(&name) {
            let known = NAMES.join(", ");
            return Err(ConfigError::Option {
                option: "duties",
                problem: format!("unknown controller {name:?}; expected one of: {known}"),
            });
        }
        if duty.starts_with('-') {
            off.insert(name.to_owned());
        }
    }
    // A list that names duties without `*` means: only these.
    if !named.is_empty() && !duties.iter().any(|d| d == "*") {
        off.extend(NAMES.iter().filter(|n| !named.iter().any(|d| d == *n)).map(|n| (*n).to_owned()));
    }
    Ok(off)
}
