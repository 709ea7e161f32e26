//! Who the built-in writers are to admission and audit.
//!
//! The names are those of Kubernetes with `--use-service-account-credentials`. Anybody with a token of such an
//! account has the same name, so a name grants nothing: the rights of a built-in writer come from
//! [`RequestContext::trusted`], which no request can set.
//!
//! Sources: `cmd/kube-controller-manager/app`, and `plugin/pkg/auth/authorizer/rbac/bootstrappolicy`.

use barque_api::{nfs_volumes, node_volumes, rbd};
use barque_runtime::{Write, WriteKind};
use barque_store::{Snapshot, Term};

use super::{Pipeline, RequestContext};
use crate::auth::{AUTHENTICATED, NODE_USER_PREFIX, NODES, User, service_account_groups, service_account_user};

const NAMESPACE: &str = "kube-system";
const KUBELET: &str = "kubelet";
/// Renews the nodes' Leases, which is the kubelet's job in Kubernetes.
const NODE_LEASES: &str = "node-lease-controller";
const AUTOSCALER: &str = "horizontal-pod-autoscaler";

/// The user of a component, unless it writes for a node.
fn user_of(component: &str) -> User {
    let (name, mut groups) = match component {
        "default-scheduler" => ("system:kube-scheduler".to_owned(), Vec::new()),
        "tokens-controller" => ("system:kube-controller-manager".to_owned(), Vec::new()),
        "apiserver"
        | "apiserver-endpoints"
        | "bootstrap"
        | "flowschema"
        | "ipallocator-repair-controller"
        | "kube-aggregator"
        | "kube-apiserver"
        | "portallocator-repair-controller" => ("system:apiserver".to_owned(), Vec::new()),
        _ => (service_account_user(NAMESPACE, account_of(component)), service_account_groups(NAMESPACE)),
    };
    groups.push(AUTHENTICATED.to_owned());
    User { name, groups, ..User::default() }
}

/// A component is named as the source of its Events, which is not always its account's name.
fn account_of(component: &str) -> &str {
    match component {
        "cidrAllocator" | "taint-eviction-controller" => "node-controller",
        "controllermanager" => "disruption-controller",
        "csrcleaner" => "certificate-controller",
        "daemonset-controller" => "daemon-set-controller",
        "endpoint-slice-controller" => "endpointslice-controller",
        "endpoint-slice-mirroring-controller" => "endpointslicemirroring-controller",
        "ephemeral_volume" => "ephemeral-volume-controller",
        "garbage-collector-controller" => "generic-garbage-collector",
        "persistentvolume-controller" => "persistent-volume-binder",
        "resource_claim" => "resource-claim-controller",
        "service-cidr-controller" => "service-cidrs-controller",
        "vac-protection-controller" => "volumeattributesclass-protection-controller",
        "validatingadmissionpolicy-status" => "validatingadmissionpolicy-status-controller",
        "volume_expand" => "expand-controller",
        KUBELET => "node-sessions",
        nfs_volumes::PROVISIONER => "nfs-provisioner",
        node_volumes::PROVISIONER => "node-local-provisioner",
        rbd::PROVISIONER => "rbd-provisioner",
        own => own,
    }
}

/// The node for which a write is made. A session writes only its own node's objects, so the object tells.
fn node_of(component: &str, write: &Write, snapshot: &Snapshot) -> Option<String> {
    let path: &[&str] = match (component, write.resource) {
        (KUBELET, "nodes") | (NODE_LEASES, "leases.coordination.k8s.io") => return Some(write.name.clone()),
        (KUBELET, "pods") => &["spec", "nodeName"],
        (KUBELET, "events") => &["source", "host"],
        _ => return None,
    };
    let node = match &write.kind {
        WriteKind::Create(object) => object.text(path).to_owned(),
        _ => snapshot.find(write.resource, &write.namespace, &write.name)?.text(path),
    };
    Some(node).filter(|node| !node.is_empty())
}

/// Whether a write goes through the subresource `scale`.
pub(super) fn is_scaling(component: &str, write: &Write) -> bool {
    component == AUTOSCALER && write.resource != "events" && matches!(write.kind, WriteKind::Patch(_))
}

/// The verb and subresource of the request with which Kubernetes makes this write.
pub(super) fn request_of(component: &str, write: &Write) -> (&'static str, &'static str) {
    let patch = |subresource| (if is_update(component, write, subresource) { "update" } else { "patch" }, subresource);
    match &write.kind {
        WriteKind::Create(_) => ("create", ""),
        WriteKind::Bind { .. } => ("create", "binding"),
        WriteKind::Delete(_) => ("delete", ""),
        WriteKind::Update(_) => ("update", ""),
        WriteKind::Finalize(_) => ("update", "finalize"),
        WriteKind::UpdateStatus(_) | WriteKind::ReplaceStatus { .. } if component == KUBELET => ("patch", "status"),
        WriteKind::UpdateStatus(_) | WriteKind::ReplaceStatus { .. } => ("update", "status"),
        WriteKind::Patch(_) if is_scaling(component, write) => ("update", "scale"),
        WriteKind::Patch(_) => patch(""),
        WriteKind::PatchStatus(_) | WriteKind::StrategicPatchStatus(_) => patch("status"),
        WriteKind::PatchPart { part, .. } => patch(*part),
    }
}

/// Whether Kubernetes sends the whole object where Barque's component patches it.
fn is_update(component: &str, write: &Write, subresource: &str) -> bool {
    let plural = write.resource.split_once('.').map_or(write.resource, |(plural, _)| plural);
    let adopts = matches!(&write.kind, WriteKind::Patch(patch) if patch["metadata"].get("ownerReferences").is_some());
    match (component, plural, subresource) {
        (_, "events", _) => false,
        (_, "pods" | "replicasets" | "controllerrevisions", "") if adopts => false,
        (
            "daemonset-controller"
            | "job-controller"
            | "replicaset-controller"
            | "replication-controller"
            | "default-scheduler"
            | "resource_claim",
            _,
            _,
        ) => plural != "pods",
        ("node-controller", _, _) => subresource == "status",
        _ => matches!(
            component,
            AUTOSCALER
                | NODE_LEASES
                | "bootstrap-signer"
                | "certificate-controller"
                | "controllermanager"
                | "cronjob-controller"
                | "deployment-controller"
                | "namespace-controller"
                | "persistentvolume-controller"
                | "pv-protection-controller"
                | "pvc-protection-controller"
                | "resourcequota-controller"
                | "statefulset-controller"
                | "tokens-controller"
                | "vac-protection-controller"
        ),
    }
}

impl Pipeline {
    /// As [`RequestContext::internal`], with the component's own user.
    #[must_use]
    pub fn context_of(&self, component: &str, term: Option<Term>) -> RequestContext {
        RequestContext::internal_as(user_of(component), component, term)
    }

    /// The user as whom a controller asks an extension API server. `account` is its account in kube-system.
    pub fn controller_user(&self, account: &str) -> User {
        user_of(account)
    }

    /// As [`Pipeline::context_of`], for a write that may be a node's.
    pub(super) fn context_of_write(&self, component: &str, term: Term, write: &Write) -> RequestContext {
        let is_for_node = matches!(component, KUBELET | NODE_LEASES);
        let node = is_for_node.then(|| node_of(component, write, &self.store.view().snapshot())).flatten();
        let Some(node) = node else { return self.context_of(component, Some(term)) };
        let groups = vec![NODES.to_owned(), AUTHENTICATED.to_owned()];
        let user = User { name: format!("{NODE_USER_PREFIX}{node}"), groups, ..User::default() };
        RequestContext::internal_as(user, component, Some(term))
    }
}
