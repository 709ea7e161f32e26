//! What `barque ps` and the console say of a release. Pure.
//!
//! A master computes it for [`GetReleaseStatus`](super::GetReleaseStatus).

mod addresses;
mod loopback;
mod workloads;

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use self::addresses::is_unserved;
pub use self::addresses::{Address, Addresses};
pub use self::loopback::{Skipped, bindings};
pub use self::workloads::{Condition, Image, LiveWorkload, WorkloadStatus, reported, restart_obstacle, selects};
use super::{Member, Workload};
use crate::compose::ALL_PORTS;
use crate::k8s_openapi::api::core::v1::Node;
use crate::machine::all_lack_services;
use crate::validation::Fields as _;

/// The resources of the members that have a row in [`Status::workloads`].
pub const WORKLOADS: [&str; 4] = ["deployments.apps", "statefulsets.apps", "daemonsets.apps", "jobs.batch"];
/// The same for [`Status::addresses`].
pub const ROUTES: [&str; 2] = ["services", "ingresses.networking.k8s.io"];
/// The nodes that are asked whether they have Services.
const SAMPLED_NODES: usize = 20;

/// The present state of a release.
#[derive(Debug, Serialize, Deserialize)]
pub struct Status {
    /// The newest that the user may read.
    pub revision: u64,
    pub workloads: Vec<WorkloadStatus>,
    pub addresses: Vec<Addresses>,
    /// Its own, and those that its workloads mount. They may not exist.
    pub claims: Vec<Claim>,
}

/// Names a PersistentVolumeClaim.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Claim {
    pub namespace: String,
    pub name: String,
}

/// As kubectl accepts it: `deployment/web`.
pub fn title(object: &Value) -> String {
    format!("{}/{}", object.text("kind").to_lowercase(), object["metadata"].text("name"))
}

/// A member of a release that no longer exists.
#[derive(Debug)]
pub struct Deleted {
    title: String,
}

impl From<&Member> for Deleted {
    fn from(member: &Member) -> Self {
        Self { title: format!("{}/{}", member.storage, member.name) }
    }
}

/// The objects of a release as they are now.
pub struct Live {
    workloads: Vec<Result<Value, Deleted>>,
    pods: Vec<Value>,
    routes: Vec<Value>,
}

impl Live {
    /// From its members among [`WORKLOADS`] and [`ROUTES`], and the Pods that those select.
    pub fn new(workloads: Vec<Result<Value, Deleted>>, pods: Vec<Value>, routes: Vec<Result<Value, Deleted>>) -> Self {
        // Any other Service only gives another one its address.
        let is_used_by_name = |route: &Value| route["metadata"]["annotations"][ALL_PORTS].is_null();
        Self { workloads, pods, routes: routes.into_iter().flatten().filter(is_used_by_name).collect() }
    }

    fn depends_on_services(&self) -> bool {
        self.routes.iter().any(|route| is_unserved(route, false))
    }

    /// How many of the first nodes [`Live::status`] reads; `None` for all.
    pub fn node_limit(&self) -> Option<usize> {
        if self.routes.iter().any(|route| bindings(route).next().is_some()) {
            return None;
        }
        Some(if self.depends_on_services() { SAMPLED_NODES } else { 0 })
    }

    /// `health` is [`Revision::workloads`](super::Revision::workloads). A user who may not list `nodes` passes none:
    /// that user is on a cluster with an administrator, and is told of the node ports.
    pub fn status(&self, revision: u64, members: &[Member], health: &[Workload], nodes: &[Value]) -> Status {
        let sample: Vec<Node> =
            nodes.iter().take(SAMPLED_NODES).filter_map(|node| Node::deserialize(node).ok()).collect();
        let has_services = !(self.depends_on_services() && all_lack_services(&sample));
        let skipped = Skipped::of(nodes);
        let row = |found: &Result<Value, Deleted>| match found {
            Ok(object) => WorkloadStatus::of(object, &self.pods, health),
            Err(deleted) => WorkloadStatus::deleted(&deleted.title),
        };
        Status {
            revision,
            workloads: self.workloads.iter().map(row).collect(),
            addresses: self.routes.iter().map(|route| Addresses::of(route, has_services, &skipped)).collect(),
            claims: self.claims(members),
        }
    }

    fn claims(&self, members: &[Member]) -> Vec<Claim> {
        let claim = |namespace: &str, name: &str| Claim { namespace: namespace.to_owned(), name: name.to_owned() };
        let own = members.iter().filter(|member| member.storage == "persistentvolumeclaims");
        let mut claims: BTreeSet<Claim> = own.map(|member| claim(&member.namespace, &member.name)).collect();
        // Only its Pods name the claims of a StatefulSet's templates.
        for object in self.workloads.iter().flatten().chain(&self.pods) {
            let spec = object.pointer("/spec/template/spec").unwrap_or(&object["spec"]);
            for volume in spec.list("volumes") {
                let name = volume["persistentVolumeClaim"]["claimName"].as_str();
                claims.extend(name.map(|name| claim(object["metadata"].text("namespace"), name)));
            }
        }
        claims.into_iter().collect()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::published::LOOPBACK_PORTS;

    fn with_service(annotations: &Value, kind: &str) -> Live {
        let service = json!({"kind": "Service", "metadata": {"annotations": annotations}, "spec": {"type": kind}});
        Live::new(Vec::new(), Vec::new(), vec![Ok(service), Err(Deleted { title: "services/gone".to_owned() })])
    }

    #[test]
    fn nodes_are_read_only_for_addresses_that_depend_on_them() {
        assert_eq!(with_service(&json!({}), "ClusterIP").node_limit(), Some(0));
        assert_eq!(with_service(&json!({}), "NodePort").node_limit(), Some(SAMPLED_NODES));
        assert_eq!(with_service(&json!({LOOPBACK_PORTS: "127.0.0.1:80"}), "ClusterIP").node_limit(), None);
    }

    #[test]
    fn a_service_that_only_lends_its_address_has_no_row() {
        let rows = |annotations: Value| with_service(&annotations, "ClusterIP").status(1, &[], &[], &[]).addresses;
        assert_eq!((rows(json!({})).len(), rows(json!({ALL_PORTS: "true"})).len()), (1, 0));
    }

    #[test]
    fn claims_are_its_own_and_the_mounted_ones() {
        let mounting =
            |name: &str| json!({"volumes": [{"persistentVolumeClaim": {"claimName": name}}, {"emptyDir": {}}]});
        let workload = json!({"metadata": {"namespace": "n"}, "spec": {"template": {"spec": mounting("shared")}}});
        let pod = json!({"metadata": {"namespace": "n"}, "spec": mounting("data-db-0")});
        let members = ["kept", "shared"].map(|name| Member {
            storage: "persistentvolumeclaims".to_owned(),
            namespace: "n".to_owned(),
            name: name.to_owned(),
        });
        let status = Live::new(vec![Ok(workload)], vec![pod], Vec::new()).status(1, &members, &[], &[]);
        let names: Vec<&str> = status.claims.iter().map(|claim| claim.name.as_str()).collect();
        assert_eq!(names, ["data-db-0", "kept", "shared"]);
    }
}
