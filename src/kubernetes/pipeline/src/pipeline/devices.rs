//! Who may have devices: access beside those who use them is only for claims in
//! namespaces that are marked for it, and the status of a claim belongs to
//! several, each of whom needs a permission of their own.
//!
//! Source: `pkg/registry/resource/utils.go`.

use std::collections::BTreeSet;

use barque_api::validation::Fields as _;
use barque_api::{FieldError, Object};
use barque_store::Snapshot;
use serde_json::Value;

use super::{Pipeline, RequestContext, Target, attributes};
use crate::auth::{Attributes, Authorizer as _, Decision, NODE_NAME, User, authz, split_service_account};

const CLAIMS: &str = "resourceclaims.resource.k8s.io";
const TEMPLATES: &str = "resourceclaimtemplates.resource.k8s.io";
/// Label of the namespaces, with the value `true`.
const LABEL: &str = "resource.kubernetes.io/admin-access";

/// What is wrong with the requests of a new claim or template; they never
/// change.
pub(super) fn check_requests(target: &Target, object: &Object, snapshot: &Snapshot) -> Option<FieldError> {
    let spec = match &*target.resource.storage {
        CLAIMS => object.at("spec"),
        TEMPLATES => object.at("spec").at("spec"),
        _ => return None,
    };
    let requests = spec.at("devices").list("requests");
    let at = requests.iter().position(|request| request.at("exactly").flag("adminAccess"))?;
    refuse(target, snapshot, format!("spec.devices.requests[{at}].adminAccess"))
}

/// What is wrong with devices that a claim did not have before.
pub(super) fn check_allocation(target: &Target, new: &Object, old: &Object, snapshot: &Snapshot) -> Option<FieldError> {
    let granted = |claim: &Object| {
        let results = claim.at("status").at("allocation").at("devices").list("results");
        results.iter().position(|result| result.flag("adminAccess"))
    };
    if &*target.resource.storage != CLAIMS || granted(old).is_some() {
        return None;
    }
    refuse(target, snapshot, format!("status.allocation.devices.results[{}].adminAccess", granted(new)?))
}

impl Pipeline {
    /// What a user may not do to the status of a claim, though they may change
    /// it: who binds claims and who reports on devices is asked about apart.
    pub(super) fn check_claim_status(
        &self,
        context: &RequestContext,
        target: &Target,
        new: &Object,
        old: &Object,
        snapshot: &Snapshot,
    ) -> Vec<FieldError> {
        if &*target.resource.storage != CLAIMS || context.trusted {
            return Vec::new();
        }
        let verb = context.permission.as_ref().map_or("update", |given| given.asked.verb.as_str());
        let refusal = |asked: &Attributes| match self.authorizers.authorize(&context.user, asked, snapshot) {
            Decision::Allow => None,
            Decision::NoOpinion(why) | Decision::Deny(why) => {
                Some(authz::forbidden(&context.user, asked, &why).message)
            }
        };
        let (new, old) = (new.at("status"), old.at("status"));
        let mut errors = Vec::new();
        if new.at("allocation") != old.at("allocation") || new.list("reservedFor") != old.list("reservedFor") {
            // For all claims at once, wherever they are.
            let everywhere =
                Attributes { namespace: String::new(), name: String::new(), ..attributes(verb, target, "binding") };
            if let Some(why) = refusal(&everywhere) {
                let text = format!(
                    "changing status.allocation or status.reservedFor requires resource=\"resourceclaims/binding\", \
                     verb=\"{verb}\" permission: {why}"
                );
                errors.push(FieldError::forbidden("status.allocation", &text));
            }
        }
        let Some(allocation) = new.given("allocation") else { return errors };
        let mut verbs = vec![format!("arbitrary-node:{verb}")];
        if runs_on(&context.user, allocation) {
            verbs.insert(0, format!("associated-node:{verb}"));
        }
        for driver in changed_drivers(new, old) {
            let ask = |verb: &String| refusal(&attributes(verb, &target.named(driver), "driver"));
            // One of the verbs is enough; if none is allowed, the first says why.
            let refusals: Option<Vec<String>> = verbs.iter().map(ask).collect();
            if let Some(why) = refusals.as_deref().and_then(<[String]>::first) {
                let text = format!(
                    "changing status.devices requires resource=\"resourceclaims/driver\", verb=\"[{}]\" permission: \
                     {why}",
                    verbs.join(" ")
                );
                errors.push(FieldError::forbidden("status.devices", &text));
            }
        }
        errors
    }
}

/// The drivers of devices about which a status says something else than
/// before.
fn changed_drivers<'a>(new: &'a Value, old: &'a Value) -> BTreeSet<&'a str> {
    let (new, old) = (new.list("devices"), old.list("devices"));
    let only_in = |some: &'a [Value], others: &'a [Value]| some.iter().filter(move |device| !others.contains(device));
    only_in(new, old).chain(only_in(old, new)).map(|device| device.text("driver")).collect()
}

/// Whether somebody is a service account on the one node that an allocation is
/// tied to.
fn runs_on(user: &User, allocation: &Value) -> bool {
    let [term] = allocation.at("nodeSelector").list("nodeSelectorTerms") else { return false };
    let [field] = term.list("matchFields") else { return false };
    let is_name = field.text("key") == "metadata.name" && field.text("operator") == "In";
    let known = user.extra.get(NODE_NAME).map(Vec::as_slice);
    let (Some([node]), [name]) = (known, field.list("values")) else { return false };
    is_name && term.list("matchExpressions").is_empty() && split_service_account(&user.name).is_some() && name == node
}

fn refuse(target: &Target, snapshot: &Snapshot, field: String) -> Option<FieldError> {
    let namespace = snapshot.find("namespaces", "", &target.namespace);
    if namespace.is_some_and(|namespace| namespace.object().label(LABEL) == Some("true")) {
        return None;
    }
    let why = format!("admin access to devices requires the `{LABEL}: true` label on the containing namespace");
    Some(FieldError::forbidden(field, &why))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serde_json::json;

    use super::*;
    use crate::pipeline::Door;
    use crate::testing::{Cluster, parse};

    const DRIVER: &str = "gpu.example.com";

    /// Lets a service account do something with claims, in all namespaces.
    async fn allow(cluster: &Cluster, name: &str, resource: &str, verb: &str) {
        let role = json!({
            "apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRole", "metadata": {"name": name},
            "rules": [{"apiGroups": ["resource.k8s.io"], "resources": [resource], "verbs": [verb]}],
        });
        cluster.create("clusterroles.rbac.authorization.k8s.io", role).await.expect("created");
        let binding = json!({
            "apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRoleBinding", "metadata": {"name": name},
            "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": name},
            "subjects": [{"kind": "ServiceAccount", "namespace": "default", "name": "plugin"}],
        });
        cluster.create("clusterrolebindings.rbac.authorization.k8s.io", binding).await.expect("created");
    }

    /// The message with which a service account on a node is refused a status,
    /// "" if it is not.
    async fn write(cluster: &Cluster, node: &str, status: &Value) -> String {
        let user = User {
            name: "system:serviceaccount:default:plugin".to_owned(),
            extra: [(NODE_NAME.to_owned(), vec![node.to_owned()])].into(),
            ..User::default()
        };
        let claim = parse(json!({
            "apiVersion": "resource.k8s.io/v1", "kind": "ResourceClaim", "metadata": {"name": "c"}, "status": status,
        }));
        let target = cluster.target("resourceclaims.resource.k8s.io", "default", "c");
        let context = RequestContext::for_user(Arc::new(user));
        let written = cluster.pipeline.update(&context, &target, Door::Status, claim).await;
        written.err().map_or_else(String::new, |error| error.message)
    }

    /// Keeps out drivers that give away devices, or speak for those of others.
    #[tokio::test]
    async fn the_status_of_a_claim_belongs_to_several() {
        let cluster = Cluster::start().await;
        let claim = json!({
            "apiVersion": "resource.k8s.io/v1", "kind": "ResourceClaim", "metadata": {"name": "c"},
            "spec": {"devices": {"requests": [{"name": "r", "exactly": {"deviceClassName": "gpu"}}]}},
        });
        cluster.create("resourceclaims.resource.k8s.io", claim).await.expect("created");
        allow(&cluster, "status", "resourceclaims/status", "update").await;
        let field = json!({"key": "metadata.name", "operator": "In", "values": ["n1"]});
        let device = json!({"driver": DRIVER, "pool": "p", "device": "d"});
        let mut result = device.clone();
        result["request"] = json!("r");
        let allocation = json!({
            "nodeSelector": {"nodeSelectorTerms": [{"matchFields": [field]}]}, "devices": {"results": [result]},
        });
        let allocated = json!({"allocation": allocation});
        let refused = write(&cluster, "n1", &allocated).await;
        let why = "status.allocation: Forbidden: changing status.allocation or status.reservedFor requires \
                   resource=\"resourceclaims/binding\", verb=\"update\" permission: resourceclaims.resource.k8s.io is \
                   forbidden: User \"system:serviceaccount:default:plugin\" cannot update resource \
                   \"resourceclaims/binding\" in API group \"resource.k8s.io\" at the cluster scope";
        assert!(refused.contains(why), "{refused}");
        allow(&cluster, "binding", "resourceclaims/binding", "update").await;
        assert_eq!(write(&cluster, "n1", &allocated).await, "");

        let reported = json!({"allocation": allocation, "devices": [device]});
        let verbs = |text: &str| format!("resource=\"resourceclaims/driver\", verb=\"[{text}]\" permission: ");
        let refused = write(&cluster, "n1", &reported).await;
        assert!(refused.contains(&verbs("associated-node:update arbitrary-node:update")), "{refused}");
        allow(&cluster, "driver", "resourceclaims/driver", "associated-node:update").await;
        let refused = write(&cluster, "n2", &reported).await;
        assert!(refused.contains(&verbs("arbitrary-node:update")), "{refused}");
        assert_eq!(write(&cluster, "n1", &reported).await, "");
    }
}
