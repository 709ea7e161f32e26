//! Refuses a NetworkPolicy that no node would enforce. Stored, it would pass for protection.
//!
//! This is no admission plugin, because it must not be switched off.

use barque_api::machine::ignores_network_policies;
use barque_api::validation::Fields as _;
use barque_api::{Object, StatusError};

use super::AdmissionRequest;

const POLICIES: &str = "networkpolicies.networking.k8s.io";
const NOT_ENFORCED: &str = "it would not be enforced, because Pods run on Docker's network; move the cluster to the \
    Pod network (docs/operate/networking.md#move-an-existing-cluster), or leave the policy out \
    (for a Compose project, with --waive networks or --waive network_mode)";

/// One that exists can still be applied again, labelled and deleted.
pub(super) fn check(request: &AdmissionRequest<'_>, policy: &Object) -> Result<(), StatusError> {
    if &*request.target.resource.storage != POLICIES
        || !request.operation.is_write()
        || request.old.is_some_and(|old| old.at("spec") == policy.at("spec"))
    {
        return Ok(());
    }
    let nodes: Vec<_> = request.snapshot.list("nodes", None).map(|node| node.object_once()).collect();
    if ignores_network_policies(nodes.iter().map(|node| &**node)) {
        return Err(request.target.named(policy.name()).forbidden(NOT_ENFORCED));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use barque_api::machine::{DOCKER_NETWORK, EXTERNAL_CNI};
    use serde_json::json;

    use super::*;
    use crate::pipeline::{DeleteOptions, Door};
    use crate::testing::Cluster;

    #[tokio::test]
    async fn a_new_or_changed_policy_needs_a_node_that_may_enforce_it() {
        let cluster = Cluster::start().await;
        let create = async |name: &str| {
            let policy = json!({"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy",
                "metadata": {"name": name}, "spec": {"podSelector": {}}});
            cluster.create(POLICIES, policy).await
        };
        let add_node = async |name: &str, reason: &str| {
            let conditions = json!([{"type": "NetworkUnavailable", "status": "False", "reason": reason}]);
            let node = json!({"metadata": {"name": name, "uid": name}, "status": {"conditions": conditions}});
            cluster.put("nodes", "", node).await;
        };
        create("old").await.expect("no node has a network yet");

        add_node("a", DOCKER_NETWORK).await;
        let refusal = create("new").await.expect_err("nothing enforces it");
        assert!(refusal.code() == 403 && refusal.message.contains("would not be enforced"), "{refusal}");
        let changed = cluster.merge(POLICIES, "old", Door::Main, json!({"spec": {"policyTypes": ["Egress"]}})).await;
        assert_eq!(changed.expect_err("nothing enforces it").code(), 403);
        cluster.merge(POLICIES, "old", Door::Main, json!({"metadata": {"labels": {"a": "b"}}})).await.unwrap();
        cluster.delete(POLICIES, "old", DeleteOptions::default()).await.unwrap();

        add_node("b", EXTERNAL_CNI).await;
        create("new").await.expect("a plugin may enforce it");
    }
}
