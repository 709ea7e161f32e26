//! Claims for devices: those that Pods have made from a template are made
//! here, and reservations end with the Pods that held them.
//!
//! Source: `pkg/controller/resourceclaim`.

use std::sync::Arc;

use barque_api::Object;
use barque_api::validation::Fields as _;
use barque_api::world::World;
use barque_runtime::{
    Controller, Event, EventKind, EventSource, EventType, ObjectName, Outline, Picture, Reconcile, ReconcileContext,
    Record, WriteKind,
};
use serde_json::{Value, json};

use crate::indexes::Indexes;
use crate::{patch, template};

const PODS: &str = "pods";
/// Storage name of claims for devices.
pub const CLAIMS: &str = "resourceclaims.resource.k8s.io";
const TEMPLATES: &str = "resourceclaimtemplates.resource.k8s.io";
/// Annotation of a claim made here: which of the Pod's claims it is.
const POD_CLAIM: &str = "resource.kubernetes.io/pod-claim-name";
/// Annotation of a claim that the scheduler has made for a Pod's extended
/// resources.
const FOR_EXTENDED: &str = "resource.kubernetes.io/extended-resource-claim";
/// Held by the scheduler on claims that have devices.
const FINALIZER: &str = "resource.kubernetes.io/delete-protection";

/// Makes the claims of Pods.
pub struct ResourceClaims {
    indexes: Arc<Indexes>,
}

impl ResourceClaims {
    /// A controller that shares look-ups with others.
    pub fn new(indexes: Arc<Indexes>) -> Self {
        Self { indexes }
    }
}

/// Whether a Pod has claims at all: most have none, and are not looked at.
pub fn has_claims(pod: &Arc<Record>) -> bool {
    Outline::of(pod).is_some_and(|pod| pod.claims_devices)
}

/// Whether a Pod will never (again) use devices.
fn is_done(pod: &Object) -> bool {
    let ended = matches!(pod.text(&["status", "phase"]), "Succeeded" | "Failed");
    ended || pod.is_terminating() && pod.text(&["spec", "nodeName"]).is_empty()
}

/// Claims of a Pod that come from a template: their names in the Pod and the
/// templates'.
fn templated(pod: &Object) -> impl Iterator<Item = (&str, &str)> {
    let claims = pod.at("spec").list("resourceClaims").iter();
    claims
        .map(|claim| (claim.text("name"), claim.text("resourceClaimTemplateName")))
        .filter(|(_, template)| !template.is_empty())
}

fn made_for<'a>(claims: &'a [Arc<Record>], pod: &'a Object, name: &'a str) -> Option<&'a Arc<Record>> {
    claims.iter().find(|claim| {
        let claim = claim.object();
        claim.annotation(POD_CLAIM) == Some(name) && claim.controller().is_some_and(|owner| owner.uid == pod.uid())
    })
}

/// Whether a claim is for a Pod's extended resources, and not going yet.
fn is_for_extended(claim: &Object, pod: &Object) -> bool {
    claim.annotation(FOR_EXTENDED).is_some()
        && claim.controller().is_some_and(|owner| owner.uid == pod.uid())
        && !claim.is_terminating()
}

impl Controller for ResourceClaims {
    fn name(&self) -> &'static str {
        "resourceclaim-controller"
    }

    fn source(&self) -> EventSource {
        EventSource("resource_claim")
    }

    fn watches(&self) -> &'static [&'static str] {
        &[PODS, CLAIMS, TEMPLATES]
    }

    fn keys(&self, event: &Event, snapshot: &Picture) -> Vec<ObjectName> {
        let key = event.record.key();
        let namespace = &key.object.namespace;
        match &*key.resource {
            PODS if event.kind != EventKind::Deleted && has_claims(&event.record) => {
                let pod = event.record.object();
                let has_extended = pod.at("status").given("extendedResourceClaimStatus").is_some();
                let concerned = has_extended || templated(pod).next().is_some();
                concerned.then(|| key.object.clone()).into_iter().collect()
            }
            PODS => Vec::new(),
            CLAIMS => {
                let owner = event.record.object().controller().filter(|owner| owner.kind == "Pod");
                owner.map(|owner| ObjectName::new(Arc::clone(namespace), owner.name)).into_iter().collect()
            }
            _ => {
                let uses = |pod: &&Arc<Record>| {
                    has_claims(pod) && templated(pod.object()).any(|(_, name)| name == &*key.object.name)
                };
                snapshot.list(PODS, Some(namespace)).filter(uses).map(|pod| pod.key().object.clone()).collect()
            }
        }
    }

    fn reconcile(&self, context: &ReconcileContext, key: &ObjectName) -> Reconcile {
        let snapshot = &context.snapshot;
        let Some(record) = snapshot.find(PODS, &key.namespace, &key.name) else { return Reconcile::done() };
        let pod = record.object();
        let mut reconcile = Reconcile::done();
        let mut statuses = Vec::new();
        let claims = self.indexes.device_claims_of(context, pod.uid());
        if is_done(pod) {
            let left = claims.iter().filter(|claim| is_for_extended(claim.object(), pod));
            reconcile.writes.extend(left.map(|claim| patch::delete(CLAIMS, claim)));
        }
        for (name, template) in templated(pod) {
            let found = made_for(&claims, pod, name);
            if is_done(pod) {
                // Its devices can serve others now.
                let left = found.filter(|claim| !claim.object().is_terminating());
                reconcile.writes.extend(left.map(|claim| patch::delete(CLAIMS, claim)));
                continue;
            }
            if let Some(claim) = found {
                statuses.push(json!({"name": name, "resourceClaimName": &*claim.key().object.name}));
                continue;
            }
            if pod.is_terminating() {
                continue;
            }
            let Some(template) = snapshot.find(TEMPLATES, &key.namespace, template) else {
                let text = format!("resource claim template {template:?}: not found");
                let text = format!("PodResourceClaim {name}: {text}");
                reconcile.events.push(patch::note(
                    PODS,
                    record,
                    EventType::Warning,
                    "FailedResourceClaimCreation",
                    text,
                ));
                continue;
            };
            reconcile.writes.push(patch::create(CLAIMS, claim(pod, name, template.object(), &context.world)));
        }
        let shown = pod.at("status").list("resourceClaimStatuses");
        if !is_done(pod) && reconcile.writes.is_empty() && statuses != shown {
            let patch = json!({"metadata": {"uid": pod.uid()}, "status": {"resourceClaimStatuses": statuses}});
            reconcile.writes.push(patch::write_to(PODS, record, WriteKind::PatchStatus(patch)));
        }
        reconcile
    }
}

fn claim(pod: &Object, name: &str, template: &Object, world: &World) -> Object {
    let spec = template.at("spec");
    let mut metadata = template::generated(&format!("{}-{name}-", pod.name()), world);
    metadata["namespace"] = json!(pod.namespace());
    metadata["labels"] = json!(spec.at("metadata").map("labels"));
    // The claim waits for the Pod: the Pod must not wait for the claim.
    let owner = json!({"apiVersion": "v1", "kind": "Pod", "name": pod.name(), "uid": pod.uid(), "controller": true});
    metadata["ownerReferences"] = json!([owner]);
    let mut annotations = spec.at("metadata").map("annotations").cloned().unwrap_or_default();
    annotations.insert(POD_CLAIM.to_owned(), json!(name));
    metadata["annotations"] = Value::Object(annotations);
    let claim = json!({
        "apiVersion": "resource.k8s.io/v1", "kind": "ResourceClaim", "metadata": metadata, "spec": spec.at("spec"),
    });
    Object::from_value(claim).unwrap_or_default()
}

/// Takes back what Pods have reserved that are done.
pub struct ResourceReservations {
    indexes: Arc<Indexes>,
}

impl ResourceReservations {
    /// A controller that shares look-ups with others.
    pub fn new(indexes: Arc<Indexes>) -> Self {
        Self { indexes }
    }
}

impl Controller for ResourceReservations {
    fn name(&self) -> &'static str {
        "resourceclaim-reservations"
    }

    fn source(&self) -> EventSource {
        EventSource("resource_claim")
    }

    fn watches(&self) -> &'static [&'static str] {
        &[PODS, CLAIMS]
    }

    fn surveys(&self) -> &'static [&'static str] {
        &[CLAIMS]
    }

    fn keys(&self, event: &Event, snapshot: &Picture) -> Vec<ObjectName> {
        let key = event.record.key();
        if &*key.resource == CLAIMS {
            return vec![key.object.clone()];
        }
        let over = has_claims(&event.record) && (event.kind == EventKind::Deleted || is_done(event.record.object()));
        if !over {
            return Vec::new();
        }
        let claims = self.indexes.device_claims_of(snapshot, event.record.uid());
        claims.iter().map(|claim| claim.key().object.clone()).collect()
    }

    fn reconcile(&self, context: &ReconcileContext, key: &ObjectName) -> Reconcile {
        let Some(record) = context.snapshot.find(CLAIMS, &key.namespace, &key.name) else { return Reconcile::done() };
        let claim = record.object();
        let users = claim.at("status").list("reservedFor");
        let is_live = |user: &&Value| {
            if user.text("resource") != PODS || !user.text("apiGroup").is_empty() {
                // Somebody else looks after that.
                return true;
            }
            let pod = context.snapshot.find(PODS, &key.namespace, user.text("name"));
            pod.is_some_and(|pod| pod.uid() == user.text("uid") && !is_done(pod.object()))
        };
        let left: Vec<&Value> = users.iter().filter(is_live).collect();
        let metadata = json!({"uid": record.uid(), "resourceVersion": record.revision().to_string()});
        let allocated = claim.at("status").given("allocation").is_some();
        let mut finalizers = claim.finalizers();
        let is_held = finalizers.contains(&FINALIZER);
        // With its last user a claim loses its devices, if the scheduler gave them:
        // they are free for others, and the next user may run elsewhere.
        let ends = claim.is_terminating() || !users.is_empty();
        let frees = is_held && allocated && left.is_empty() && ends;
        if left.len() < users.len() || frees {
            let mut status = json!({"reservedFor": if left.is_empty() { Value::Null } else { json!(left) }});
            if frees {
                status["allocation"] = Value::Null;
            }
            let patch = json!({"metadata": metadata, "status": status});
            return Reconcile::write(patch::write_to(CLAIMS, record, WriteKind::PatchStatus(patch)));
        }
        if allocated || !claim.is_terminating() || !is_held {
            return Reconcile::done();
        }
        finalizers.retain(|other| *other != FINALIZER);
        let mut metadata = metadata;
        metadata["finalizers"] = if finalizers.is_empty() { Value::Null } else { json!(finalizers) };
        Reconcile::write(patch::write_to(CLAIMS, record, WriteKind::Patch(json!({"metadata": metadata}))))
    }
}

#[cfg(test)]
mod tests {
    use barque_runtime::DeleteOptions;

    use super::*;
    use crate::testing::Cluster;

    fn cluster() -> Cluster {
        Cluster::with(|indexes| {
            vec![
                Arc::new(ResourceClaims::new(Arc::clone(indexes))) as _,
                Arc::new(ResourceReservations::new(Arc::clone(indexes))) as _,
            ]
        })
    }

    fn pod(cluster: &mut Cluster) {
        let claims =
            json!([{"name": "gpu", "resourceClaimTemplateName": "t"}, {"name": "own", "resourceClaimName": "c"}]);
        let spec = json!({"nodeName": "n", "resourceClaims": claims});
        cluster.create(PODS, json!({"metadata": {"name": "p", "namespace": "default"}, "spec": spec}));
        cluster.settle();
    }

    #[test]
    fn a_pod_gets_a_claim_from_its_template_and_gives_it_back() {
        let mut cluster = cluster();
        pod(&mut cluster);
        let text = "FailedResourceClaimCreation: PodResourceClaim gpu: resource claim template \"t\": not found";
        assert_eq!(cluster.told(), [text]);
        let spec = json!({"metadata": {"labels": {"a": "b"}}, "spec": {"devices": {"requests": []}}});
        cluster.create(TEMPLATES, json!({"metadata": {"name": "t", "namespace": "default"}, "spec": spec}));
        cluster.settle();
        let claims = cluster.objects(CLAIMS);
        assert_eq!((claims.len(), claims[0].annotation(POD_CLAIM), claims[0].label("a")), (1, Some("gpu"), Some("b")));
        let shown = cluster.object(PODS, "default", "p").unwrap();
        let expected = json!([{"name": "gpu", "resourceClaimName": claims[0].name()}]);
        assert_eq!(shown.get(&["status", "resourceClaimStatuses"]), Some(&expected));
        cluster.patch_status(PODS, "default", "p", json!({"phase": "Succeeded"}));
        cluster.settle();
        assert!(cluster.objects(CLAIMS).is_empty());
    }

    #[test]
    fn a_claim_for_extended_resources_goes_when_its_pod_has_ended() {
        let mut cluster = cluster();
        cluster.create(PODS, json!({"metadata": {"name": "p", "namespace": "default"}, "spec": {"nodeName": "n"}}));
        let uid = cluster.object(PODS, "default", "p").unwrap().uid().to_owned();
        let owner = json!({"apiVersion": "v1", "kind": "Pod", "name": "p", "uid": uid, "controller": true});
        let metadata = json!({
            "name": "c", "namespace": "default", "finalizers": [FINALIZER], "ownerReferences": [owner],
            "annotations": {FOR_EXTENDED: "true"},
        });
        let users = json!([{"resource": "pods", "name": "p", "uid": uid}]);
        let status = json!({"reservedFor": users, "allocation": {"devices": {}}});
        cluster.create(CLAIMS, json!({"metadata": metadata, "status": status}));
        let status = json!({"extendedResourceClaimStatus": {"resourceClaimName": "c", "requestMappings": []}});
        cluster.patch_status(PODS, "default", "p", status);
        cluster.settle();
        assert!(cluster.object(CLAIMS, "default", "c").is_some());
        cluster.patch_status(PODS, "default", "p", json!({"phase": "Succeeded"}));
        cluster.settle();
        assert!(cluster.object(CLAIMS, "default", "c").is_none());
    }

    #[test]
    fn reservations_end_with_their_pods() {
        let mut cluster = cluster();
        pod(&mut cluster);
        let uid = cluster.object(PODS, "default", "p").unwrap().uid().to_owned();
        let users =
            json!([{"resource": "pods", "name": "p", "uid": uid}, {"resource": "pods", "name": "gone", "uid": "x"}]);
        let status = json!({"reservedFor": users, "allocation": {"devices": {}}});
        let metadata = json!({"name": "c", "namespace": "default", "finalizers": [FINALIZER]});
        cluster.create(CLAIMS, json!({"metadata": metadata, "status": status}));
        cluster.settle();
        let status =
            |cluster: &Cluster| cluster.object(CLAIMS, "default", "c").unwrap().get(&["status"]).cloned().unwrap();
        assert_eq!(status(&cluster)["reservedFor"].as_array().map(Vec::len), Some(1));
        cluster.patch_status(PODS, "default", "p", json!({"phase": "Failed"}));
        cluster.settle();
        assert_eq!(status(&cluster).get("allocation"), None, "the next one may run elsewhere");
        cluster.delete(CLAIMS, "default", "c", DeleteOptions::default());
        cluster.settle();
        assert!(cluster.object(CLAIMS, "default", "c").is_none());
    }
}
