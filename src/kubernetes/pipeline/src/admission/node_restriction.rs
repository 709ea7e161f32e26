//! `NodeRestriction`: a node changes itself and its own Pods, and not in ways
//! that would draw other Pods to it.
//!
//! Source: `plugin/pkg/admission/noderestriction`.

use std::collections::BTreeSet;
use std::sync::Arc;

use barque_api::validation::Fields as _;
use barque_api::{Object, StatusError};
use barque_teams::node_labels;
use serde_json::{Map, Value};

use super::{MIRROR, PODS, certificates, is_mirror, service_account, tokens};
use crate::auth::{Attributes, Authorizer, Decision, NODE_USER_PREFIX, NODES};
use crate::request::{Admission, AdmissionRequest, Operation};

/// Namespace of the leases of nodes.
const NODE_LEASES: &str = "kube-node-lease";
/// Signers of the certificates that a node has for itself.
const NODE_SIGNERS: &[&str] = &["kubernetes.io/kube-apiserver-client-kubelet", "kubernetes.io/kubelet-serving"];

/// Why a node does not get what it asks for.
enum Refusal {
    /// It may not.
    Forbidden(String),
    /// What the request refers to is not there: its kind and name.
    Missing(&'static str, String),
}

impl From<String> for Refusal {
    fn from(why: String) -> Self {
        Self::Forbidden(why)
    }
}

/// See the module's documentation.
pub(super) struct NodeRestriction {
    authorizer: Arc<dyn Authorizer>,
}

impl NodeRestriction {
    pub(super) fn new(authorizer: Arc<dyn Authorizer>) -> Self {
        Self { authorizer }
    }
}

impl Admission for NodeRestriction {
    fn name(&self) -> &'static str {
        "NodeRestriction"
    }

    fn handles(&self, request: &AdmissionRequest<'_>) -> bool {
        // A session has checked what it writes for its node, except for the audience of a token.
        let is_checked = request.context.trusted && request.subresource != "token";
        !is_checked && request.context.user.is_in(NODES) && request.operation != Operation::Connect
    }

    /// Requests are judged as they were made, before it is asked whether they
    /// are valid.
    fn mutate(&self, request: &AdmissionRequest<'_>, object: &mut Object) -> Result<(), StatusError> {
        let user = &request.context.user;
        let Some(node) = user.node() else { return Ok(()) };
        let judged = if node.is_empty() {
            Err(Refusal::Forbidden(format!("could not determine node from user {:?}", user.name)))
        } else {
            self.judge(request, node, object)
        };
        judged.map_err(|refusal| match refusal {
            Refusal::Forbidden(why) => super::forbidden(request, object, why),
            Refusal::Missing(kind, name) => StatusError::not_found("", kind, &name),
        })
    }
}

impl NodeRestriction {
    fn judge(&self, request: &AdmissionRequest<'_>, node: &str, object: &Object) -> Result<(), Refusal> {
        let judged = match (&*request.target.resource.storage, request.subresource) {
            (PODS, "") => return pod(request, node, object),
            ("serviceaccounts", "token") => return self.token(request, node, object),
            (PODS, "status") => pod_status(request, node, object),
            (PODS, "eviction") => return eviction(request, node),
            (PODS, other) => {
                Err(format!("unexpected pod subresource {other:?}, only 'status' and 'eviction' are allowed"))
            }
            ("nodes", _) => itself(request, node, object),
            ("persistentvolumeclaims", "status") => claim_status(request, node, object),
            ("persistentvolumeclaims", _) => Err("may only update PVC status".to_owned()),
            ("leases.coordination.k8s.io", _) => lease(request, node),
            ("csinodes.storage.k8s.io", _) if request.target.name != node => {
                Err("can only access CSINode with the same name as the requesting node".to_owned())
            }
            ("resourceslices.resource.k8s.io", _) => slice(request, node, object),
            (certificates::REQUESTS, "") => certificate(request, node, object),
            _ => Ok(()),
        };
        judged.map_err(Refusal::Forbidden)
    }

    /// A node gets tokens for the Pods bound to it only, and for audiences
    /// that these name, unless it is allowed others.
    fn token(&self, request: &AdmissionRequest<'_>, node: &str, object: &Object) -> Result<(), Refusal> {
        if request.operation != Operation::Create {
            return Ok(());
        }
        let pod = bound_pod(request, node, object)?;
        let audience = match object.at("spec").list("audiences") {
            [] => "",
            [one] => one.as_str().unwrap_or_default(),
            _ => return Err(Refusal::Forbidden("node may only request 0 or 1 audiences".to_owned())),
        };
        let wanted = tokens::wants_audience(&pod, audience, request.snapshot);
        if wanted.map_err(|why| format!("error validating audience {audience:?}: {why}"))? {
            return Ok(());
        }
        let asked = Attributes {
            verb: "request-serviceaccounts-token-audience".to_owned(),
            resource: audience.to_owned(),
            namespace: request.target.namespace.clone(),
            name: request.target.name.clone(),
            ..Attributes::default()
        };
        let user = &request.context.user;
        match self.authorizer.authorize(user, &asked, request.snapshot) {
            Decision::Allow => Ok(()),
            _ => Err(Refusal::Forbidden(format!(
                "audience {audience:?} not found in pod spec volume, {} is not authorized to request tokens for this \
                 audience",
                user.name
            ))),
        }
    }
}

fn node_name(pod: &Object) -> &str {
    pod.text(&["spec", "nodeName"])
}

fn operation(operation: Operation) -> &'static str {
    match operation {
        Operation::Create => "CREATE",
        Operation::Update => "UPDATE",
        Operation::Delete => "DELETE",
        Operation::Connect => "CONNECT",
    }
}

fn pod(request: &AdmissionRequest<'_>, node: &str, object: &Object) -> Result<(), Refusal> {
    let refused = match request.operation {
        Operation::Create => return mirror_pod(request, node, object),
        Operation::Delete if request.old.is_some_and(|pod| node_name(pod) == node) => return Ok(()),
        Operation::Delete => format!("node {node:?} can only delete pods with spec.nodeName set to itself"),
        other => {
            format!("unexpected operation {:?}, node {node:?} can only create and delete mirror pods", operation(other))
        }
    };
    Err(Refusal::Forbidden(refused))
}

fn mirror_pod(request: &AdmissionRequest<'_>, node: &str, pod: &Object) -> Result<(), Refusal> {
    let refuse = |why: String| Err(Refusal::Forbidden(why));
    if !is_mirror(pod) {
        return refuse(format!("pod does not have {MIRROR:?} annotation, node {node:?} can only create mirror pods"));
    }
    let only = |what: &str| refuse(format!("node {node:?} can only create pods with {what}"));
    if node_name(pod) != node {
        return only("spec.nodeName set to itself");
    }
    let owners = pod.owner_references();
    let [owner] = owners.as_slice() else {
        return only(if owners.is_empty() {
            "an owner reference set to itself"
        } else {
            "a single owner reference set to itself"
        });
    };
    if owner.api_version != "v1" || owner.kind != "Node" || owner.name != node {
        return only("an owner reference set to itself");
    }
    if owner.controller != Some(true) {
        return only("a controller owner reference set to itself");
    }
    if owner.block_owner_deletion == Some(true) {
        return refuse(format!("node {node:?} must not set blockOwnerDeletion on an owner reference"));
    }
    match request.snapshot.find("nodes", "", node).map(|found| found.uid()) {
        None => return Err(Refusal::Missing("node", node.to_owned())),
        Some(uid) if uid != owner.uid => {
            return refuse(format!("node {node} UID mismatch: expected {} got {uid}", owner.uid));
        }
        Some(_) => {}
    }
    let spec = pod.at("spec");
    let any_volume = |source: &str| spec.list("volumes").iter().any(|volume| volume.given(source).is_some());
    let any_projected = |source: &str| {
        let sources = spec.list("volumes").iter().flat_map(|volume| volume.at("projected").list("sources"));
        sources.into_iter().any(|projection| projection.given(source).is_some())
    };
    let config_in_env = ["initContainers", "containers", "ephemeralContainers"].iter().any(|list| {
        spec.list(list).iter().any(|container| {
            container.list("envFrom").iter().any(|source| source.given("configMapRef").is_some())
                || container.list("env").iter().any(|v| v.at("valueFrom").given("configMapKeyRef").is_some())
        })
    });
    let refers = [
        ("serviceaccounts", !spec.text("serviceAccountName").is_empty()),
        ("secrets", !service_account::secrets(pod).is_empty()),
        ("configmaps", any_volume("configMap") || any_projected("configMap") || config_in_env),
        ("resourceclaims", !spec.list("resourceClaims").is_empty()),
        ("csidrivers (via CSI volumes)", any_volume("csi")),
        ("endpoints (via glusterFS volumes)", any_volume("glusterfs")),
        ("persistentvolumeclaims", any_volume("persistentVolumeClaim")),
        ("persistentvolumeclaims (via ephemeral volumes)", any_volume("ephemeral")),
        ("serviceaccounts (via projected volumes)", any_projected("serviceAccountToken")),
        ("clustertrustbundles", any_projected("clusterTrustBundle")),
        ("podcertificates", any_projected("podCertificate")),
    ];
    match refers.iter().find(|(_, does)| *does) {
        Some((what, _)) => refuse(format!("node {node:?} can not create pods that reference {what}")),
        None => Ok(()),
    }
}

fn pod_status(request: &AdmissionRequest<'_>, node: &str, new: &Object) -> Result<(), String> {
    let Some(old) = request.old.filter(|_| request.operation == Operation::Update) else {
        return Err(format!("unexpected operation {:?}", operation(request.operation)));
    };
    if node_name(old) != node {
        return Err(format!("node {node:?} can only update pod status for pods with spec.nodeName set to itself"));
    }
    let labels = |pod: &Object| pod.labels().cloned().unwrap_or_default();
    if labels(new) != labels(old) {
        return Err(format!("node {node:?} cannot update labels through pod status"));
    }
    let claims = |pod: &Object| pod.at("status").list("resourceClaimStatuses").to_vec();
    if claims(new) != claims(old) {
        return Err(format!("node {node:?} cannot update resource claim statues"));
    }
    if new.at("status").at("extendedResourceClaimStatus") != old.at("status").at("extendedResourceClaimStatus") {
        return Err(format!("node {node:?} cannot update extended resource claim status"));
    }
    Ok(())
}

fn eviction(request: &AdmissionRequest<'_>, node: &str) -> Result<(), Refusal> {
    let target = request.target;
    let Some(pod) = request.snapshot.find(PODS, &target.namespace, &target.name) else {
        return Err(Refusal::Missing("pod", target.name.clone()));
    };
    if request.operation == Operation::Create && node_name(pod.object()) == node {
        return Ok(());
    }
    Err(Refusal::Forbidden(format!("node {node} can only evict pods with spec.nodeName set to itself")))
}

/// Of the labels that differ, those that are not a node's business.
fn forbidden_labels(new: Option<&Map<String, Value>>, old: Option<&Map<String, Value>>) -> String {
    let empty = Map::new();
    let (new, old) = (new.unwrap_or(&empty), old.unwrap_or(&empty));
    let changed: BTreeSet<&str> =
        new.keys().chain(old.keys()).filter(|key| new.get(*key) != old.get(*key)).map(String::as_str).collect();
    changed.into_iter().filter(|label| node_labels::is_forbidden(label)).collect::<Vec<_>>().join(", ")
}

fn itself(request: &AdmissionRequest<'_>, node: &str, new: &Object) -> Result<(), String> {
    let name = &request.target.name;
    if name != node {
        return Err(format!("node {node:?} is not allowed to modify node {name:?}"));
    }
    let spec = new.at("spec");
    // Kubernetes allows this, but a node would get the traffic of another's Pods.
    let has_range =
        |node: &Object| !node.text(&["spec", "podCIDR"]).is_empty() || !node.at("spec").list("podCIDRs").is_empty();
    if request.operation != Operation::Delete && has_range(new) && !request.old.is_some_and(has_range) {
        return Err(format!("node {node:?} is not allowed to set podCIDR"));
    }
    match (request.operation, request.old) {
        (Operation::Create, _) => {
            if spec.given("configSource").is_some() {
                return Err(format!("node {node:?} is not allowed to create pods with a non-nil configSource"));
            }
            let labels = forbidden_labels(new.labels(), None);
            if !labels.is_empty() {
                return Err(format!("node {node:?} is not allowed to set the following labels: {labels}"));
            }
        }
        (Operation::Update, Some(old)) => {
            let before = old.at("spec");
            if spec.given("configSource").is_some() && spec.at("configSource") != before.at("configSource") {
                return Err(format!(
                    "node {node:?} is not allowed to update configSource to a new non-nil configSource"
                ));
            }
            if spec.list("taints") != before.list("taints") {
                return Err(format!("node {node:?} is not allowed to modify taints"));
            }
            if new.at("metadata").list("ownerReferences") != old.at("metadata").list("ownerReferences") {
                return Err(format!("node {node:?} is not allowed to modify ownerReferences"));
            }
            let labels = forbidden_labels(new.labels(), old.labels());
            if !labels.is_empty() {
                return Err(format!("is not allowed to modify labels: {labels}"));
            }
        }
        _ => {}
    }
    Ok(())
}

fn claim_status(request: &AdmissionRequest<'_>, node: &str, new: &Object) -> Result<(), String> {
    let Some(old) = request.old.filter(|_| request.operation == Operation::Update) else {
        return Err(format!("unexpected operation {:?}", operation(request.operation)));
    };
    let rest = |claim: &Object| {
        let mut rest = claim.clone();
        for field in ["capacity", "conditions", "allocatedResourceStatuses", "allocatedResources"] {
            rest.remove(&["status", field]);
        }
        for field in ["resourceVersion", "managedFields"] {
            rest.remove(&["metadata", field]);
        }
        if rest.at("status").as_object().is_some_and(Map::is_empty) {
            rest.0.remove("status");
        }
        rest
    };
    if rest(new) != rest(old) {
        return Err(format!(
            "node {node:?} is not allowed to update fields other than status.quantity and status.conditions"
        ));
    }
    Ok(())
}

/// The Pod that a token is to be bound to.
fn bound_pod(request: &AdmissionRequest<'_>, node: &str, object: &Object) -> Result<Arc<Object>, Refusal> {
    let refuse = |why: &str| Err(Refusal::Forbidden(why.to_owned()));
    let bound = object.at("spec").at("boundObjectRef");
    let (name, uid) = (bound.text("name"), bound.text("uid"));
    if bound.text("apiVersion") != "v1" || bound.text("kind") != "Pod" || name.is_empty() {
        return refuse("node requested token not bound to a pod");
    }
    if uid.is_empty() {
        return refuse("node requested token with a pod binding without a uid");
    }
    let Some(pod) = request.snapshot.find(PODS, &request.target.namespace, name) else {
        return Err(Refusal::Missing("pod", name.to_owned()));
    };
    if pod.uid() != uid {
        return refuse(&format!(
            "the UID in the bound object reference ({uid}) does not match the UID in record. The object might have \
             been deleted and then recreated"
        ));
    }
    let pod = pod.object_once();
    if node_name(&pod) != node {
        return refuse("node requested token bound to a pod scheduled on a different node");
    }
    Ok(pod)
}

/// A node asks for certificates of its own name only.
fn certificate(request: &AdmissionRequest<'_>, node: &str, object: &Object) -> Result<(), String> {
    let spec = object.at("spec");
    if request.operation != Operation::Create || !NODE_SIGNERS.contains(&spec.text("signerName")) {
        return Ok(());
    }
    match certificates::common_name(spec.at("request")) {
        None => Err("unable to parse csr: PEM block type must be CERTIFICATE REQUEST".to_owned()),
        Some(name) if name.strip_prefix(NODE_USER_PREFIX) == Some(node) => Ok(()),
        Some(_) => Err(format!("can only create a node CSR with CN={NODE_USER_PREFIX}{node}")),
    }
}

fn lease(request: &AdmissionRequest<'_>, node: &str) -> Result<(), String> {
    if request.target.namespace != NODE_LEASES {
        return Err(format!("can only access leases in the {NODE_LEASES:?} system namespace"));
    }
    if request.target.name != node {
        return Err("can only access node lease with the same name as the requesting node".to_owned());
    }
    Ok(())
}

fn slice(request: &AdmissionRequest<'_>, node: &str, object: &Object) -> Result<(), String> {
    let of = |slice: &Object| slice.text(&["spec", "nodeName"]).to_owned();
    match request.operation {
        Operation::Create if of(object) != node => {
            Err("can only create ResourceSlice with the same NodeName as the requesting node".to_owned())
        }
        Operation::Update if request.old.is_some_and(|old| of(old) != node) => {
            Err("can only update ResourceSlice with the same NodeName as the requesting node".to_owned())
        }
        Operation::Delete if request.old.is_some_and(|old| of(old) != node) => {
            Err("can only delete ResourceSlice with the same NodeName as the requesting node".to_owned())
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn labels_of_the_system_are_not_a_nodes_own() {
        for (label, refused) in [
            ("kubernetes.io/hostname", false),
            ("topology.kubernetes.io/zone", false),
            ("node.kubernetes.io/anything", false),
            ("x.kubelet.kubernetes.io/y", false),
            ("example.com/x", false),
            ("plain", false),
            ("node-restriction.kubernetes.io/x", true),
            ("a.node-restriction.kubernetes.io/x", true),
            ("node-role.kubernetes.io/control-plane", true),
            ("foo.k8s.io/x", true),
            ("notkubernetes.io/x", false),
        ] {
            let labels = json!({label: "v"});
            assert_eq!(forbidden_labels(labels.as_object(), None), if refused { label } else { "" });
            assert_eq!(forbidden_labels(None, labels.as_object()), if refused { label } else { "" });
            assert_eq!(forbidden_labels(labels.as_object(), labels.as_object()), "");
        }
    }
}
