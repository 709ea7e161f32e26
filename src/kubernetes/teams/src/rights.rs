//! What reaches beyond a namespace. Each is the verb [`VERB`] on a resource of [`GROUP`], which RBAC grants.
//!
//! The right is asked of whoever writes the Pod or its template, and only for what the write adds.

use barque_api::validation::Fields as _;
use barque_api::{Object, fencing};

use crate::ports::bound_ports;
use crate::stored::of_pod;

/// The API group of the rights. It serves no objects.
pub const GROUP: &str = "barque.dev";
/// Not `get`, which read-only roles have on everything.
pub const VERB: &str = "use";

/// See the module.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Right {
    /// Pods for which a node may reset itself.
    Fencing,
    /// `nfs`, `rbd`, `cephfs` and `glusterfs` volumes in a Pod, which can name any server.
    Nfs,
    /// `iscsi` volumes in a Pod, which can name any disk.
    Iscsi,
    /// `externalIPs` and loopback ports of a Service.
    ExternalIps,
    /// Host names, addresses and ports, whoever owns them and however many.
    AnyAddress,
    /// Downloading a backup of the cluster. It counts only cluster-wide.
    Backups,
    /// `rbd` and `cephfs` volumes in a Pod that name no Secret, and so use a Ceph key in the node's files.
    NodeKeys,
}

impl Right {
    /// Those that `barque cluster team allow` grants.
    pub const OF_NAMESPACE: [Self; 5] = [Self::Fencing, Self::Nfs, Self::Iscsi, Self::ExternalIps, Self::AnyAddress];

    /// Its name in a role's `resources`.
    pub fn resource(self) -> &'static str {
        match self {
            Self::Fencing => "fencing",
            Self::Nfs => "nfs",
            Self::Iscsi => "iscsi",
            Self::ExternalIps => "externalips",
            Self::AnyAddress => "anyaddress",
            Self::Backups => "backups",
            Self::NodeKeys => "nodekeys",
        }
    }
}

/// The right that a type of inline volume needs, and its description in a refusal.
const VOLUMES: [(Right, &str, &str); 7] = [
    (Right::Nfs, "nfs", "an nfs volume"),
    (Right::Iscsi, "iscsi", "an iscsi volume"),
    (Right::Nfs, "rbd", "an rbd volume"),
    (Right::Nfs, "cephfs", "a cephfs volume"),
    (Right::Nfs, "glusterfs", "a glusterfs volume"),
    (Right::NodeKeys, "rbd", "an rbd volume without a secretRef"),
    (Right::NodeKeys, "cephfs", "a cephfs volume without a secretRef"),
];

/// The rights that a Pod needs beyond its earlier version, each with what needs it. `template` is the path of a
/// workload's Pod template, or empty.
pub fn for_pod(new: &Object, old: Option<&Object>, template: &[&str]) -> Vec<(Right, &'static str)> {
    let is_fenced =
        |object: &Object| of_pod(object, template, &["metadata", "annotations", fencing::ANNOTATION]) == fencing::FENCE;
    let mut needed = Vec::new();
    if is_fenced(new) && !old.is_some_and(is_fenced) {
        needed.push((Right::Fencing, "fencing"));
    }
    for (right, source, what) in VOLUMES {
        let had = old.map_or(&[][..], |old| of_pod(old, template, &["spec"]).list("volumes"));
        let sources = of_pod(new, template, &["spec"]).list("volumes").iter().filter_map(|it| it.given(source));
        let mut sources = sources.filter(|it| right != Right::NodeKeys || it.at("secretRef").text("name").is_empty());
        if sources.any(|wanted| had.iter().all(|volume| volume.at(source) != wanted)) {
            needed.push((right, what));
        }
    }
    needed
}

/// Whether a Service has an external IP that its earlier version lacks.
pub fn adds_external_ip(new: &Object, old: Option<&Object>) -> bool {
    let had: Vec<&str> = old.into_iter().flat_map(|old| old.at("spec").texts("externalIPs")).collect();
    new.at("spec").texts("externalIPs").any(|address| !had.contains(&address))
}

/// Whether a Service has a port at the nodes' loopback addresses that its earlier version lacks.
pub fn adds_loopback_port(new: &Object, old: Option<&Object>) -> bool {
    !bound_ports(new).is_subset(&old.map(bound_ports).unwrap_or_default())
}
