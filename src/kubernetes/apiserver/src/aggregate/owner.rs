//! Looks for owners that extension API servers keep.
//!
//! Dependents are deleted when their owner is gone, so only the extension itself
//! can say that: one that knows the kind, and answers for the object. Silence,
//! and what another server says at its address, mean nothing.

use barque_api::names;
use barque_api::object::{FOREGROUND, Object, OwnerReference};
use barque_api::resource::split_api_version;
use barque_outbound::ClientIdentity;
use barque_pipeline::pipeline::Pipeline;
use barque_runtime::OutsideOwner;
use http::{Method, StatusCode};
use serde_json::Value;

use super::ask::{Extension, Line};
use super::find;

/// Asks the extension that serves an owner's version for the owner of an object
/// in a namespace ("" for an object without one).
pub async fn find_owner(
    pipeline: &Pipeline,
    identity: Option<ClientIdentity>,
    namespace: &str,
    owner: &OwnerReference,
) -> OutsideOwner {
    let (group, version) = split_api_version(&owner.api_version);
    let remote = find(&pipeline.store().view().snapshot(), group, version);
    let Some(remote) = remote.filter(|remote| remote.available) else { return OutsideOwner::Unknown };
    let user = pipeline.controller_user("generic-garbage-collector");
    look(&Line { outbound: pipeline.outbound(), remote: &remote, identity, user: &user }, namespace, owner).await
}

async fn look(extension: &dyn Extension, namespace: &str, owner: &OwnerReference) -> OutsideOwner {
    // Whoever writes a reference chooses its name, but not what is asked.
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-._~:".contains(&byte);
    if !names::path_segment(&owner.name).is_empty() || !owner.name.bytes().all(is_plain) {
        return OutsideOwner::Unknown;
    }
    let Ok(document) = extension.call(Method::GET, "", None).await else { return OutsideOwner::Unknown };
    let path = match resource(&document, &owner.kind) {
        Some((plural, true)) if !namespace.is_empty() => format!("namespaces/{namespace}/{plural}/{}", owner.name),
        Some((plural, false)) => format!("{plural}/{}", owner.name),
        _ => return OutsideOwner::Unknown,
    };
    let answer = match extension.call(Method::GET, &path, None).await {
        Ok(answer) => answer,
        Err(refusal) if refusal.status == Some(StatusCode::NOT_FOUND) && refusal.reason == "NotFound" => {
            return OutsideOwner::Absent;
        }
        Err(_) => return OutsideOwner::Unknown,
    };
    let Ok(object) = Object::from_value(answer) else { return OutsideOwner::Unknown };
    match object.uid() {
        // Not every resource has objects with an identity.
        "" => OutsideOwner::Unknown,
        uid if uid != owner.uid => OutsideOwner::Absent,
        _ if object.is_terminating() && object.finalizers().contains(&FOREGROUND) => OutsideOwner::AwaitsDependents,
        _ => OutsideOwner::Present,
    }
}

/// The resource that shows a kind's objects one by one, and whether they are in
/// namespaces.
fn resource<'a>(document: &'a Value, kind: &str) -> Option<(&'a str, bool)> {
    let mut resources = document["resources"].as_array()?.iter();
    resources.find_map(|resource| {
        let name = resource["name"].as_str().filter(|name| !name.contains('/'))?;
        let can_get = resource["verbs"].as_array()?.iter().any(|verb| verb == "get");
        (can_get && resource["kind"] == kind).then_some((name, resource["namespaced"] == true))
    })
}

#[cfg(test)]
mod tests {
    use async_trait::async_trait;
    use serde_json::json;

    use super::super::ask::Refusal;
    use super::*;
    use crate::testing::Cluster;

    /// Berths are in namespaces, ports are not; each question for an object has
    /// the same answer.
    struct Harbour {
        discovery: Result<(), Refusal>,
        object: Result<Value, Refusal>,
    }

    #[async_trait]
    impl Extension for Harbour {
        async fn call(&self, _: Method, path: &str, _: Option<Value>) -> Result<Value, Refusal> {
            match path {
                "" => self.discovery.clone().map(|()| {
                    json!({"resources": [
                        {"name": "berths/status", "kind": "Berth", "namespaced": true, "verbs": ["get"]},
                        {"name": "berths", "kind": "Berth", "namespaced": true, "verbs": ["get", "list"]},
                        {"name": "ports", "kind": "Port", "namespaced": false, "verbs": ["get"]},
                    ]})
                }),
                "namespaces/team/berths/quay" | "ports/quay" => self.object.clone(),
                other => panic!("nobody should ask for {other}"),
            }
        }
    }

    fn owner(kind: &str, name: &str) -> OwnerReference {
        OwnerReference {
            api_version: "harbour.example.com/v1".to_owned(),
            kind: kind.to_owned(),
            name: name.to_owned(),
            uid: "7".to_owned(),
            controller: None,
            block_owner_deletion: None,
        }
    }

    #[tokio::test]
    async fn only_the_extension_itself_can_say_that_an_owner_is_gone() {
        let refusal = |status: u16, reason: &str| Refusal {
            status: StatusCode::from_u16(status).ok(),
            reason: reason.to_owned(),
            message: String::new(),
        };
        let found = |metadata: Value| Ok(json!({"metadata": metadata}));
        let ends = json!({"uid": "7", "deletionTimestamp": "2026-01-01T00:00:00Z", "finalizers": [FOREGROUND]});
        for (object, expected) in [
            (found(json!({"uid": "7"})), OutsideOwner::Present),
            (found(ends), OutsideOwner::AwaitsDependents),
            (found(json!({"uid": "8"})), OutsideOwner::Absent),
            (Err(refusal(404, "NotFound")), OutsideOwner::Absent),
            (Err(refusal(404, "")), OutsideOwner::Unknown),
            (Err(refusal(403, "Forbidden")), OutsideOwner::Unknown),
            (Err(refusal(503, "ServiceUnavailable")), OutsideOwner::Unknown),
            (Err(refusal(0, "")), OutsideOwner::Unknown),
            (found(Value::Null), OutsideOwner::Unknown),
        ] {
            let harbour = Harbour { discovery: Ok(()), object };
            for kind in ["Berth", "Port"] {
                assert_eq!(look(&harbour, "team", &owner(kind, "quay")).await, expected, "{:?}", harbour.object);
            }
        }
        let gone = || Err(refusal(404, "NotFound"));
        let silent = Harbour { discovery: Err(refusal(0, "")), object: gone() };
        assert_eq!(look(&silent, "team", &owner("Berth", "quay")).await, OutsideOwner::Unknown);
        let harbour = Harbour { discovery: Ok(()), object: gone() };
        for (namespace, kind, name) in
            [("team", "Ship", "quay"), ("", "Berth", "quay"), ("team", "Berth", "../quay"), ("team", "Berth", "quay?a")]
        {
            let said = look(&harbour, namespace, &owner(kind, name)).await;
            assert_eq!(said, OutsideOwner::Unknown, "{kind} {name} in {namespace:?}");
        }
    }

    #[tokio::test]
    async fn an_extension_that_is_not_available_is_not_asked() {
        let cluster = Cluster::start().await;
        let service = json!({
            "apiVersion": "apiregistration.k8s.io/v1", "kind": "APIService",
            "metadata": {"name": "v1.harbour.example.com", "uid": "1"},
            "spec": {"group": "harbour.example.com", "version": "v1", "service": {"namespace": "a", "name": "b"}},
            "status": {"conditions": [{"type": "Available", "status": "False"}]},
        });
        cluster.put(crate::aggregate::STORAGE, "", service).await;
        let said = find_owner(&cluster.pipeline, None, "team", &owner("Berth", "quay")).await;
        assert_eq!(said, OutsideOwner::Unknown);
    }
}
