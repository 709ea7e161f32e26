//! Empties namespaces that are being deleted of what extension API servers keep
//! in them.
//!
//! Extensions know of no terms, so a leader that was deposed must not delete
//! what is in a later namespace of the same name: a quorum confirms the
//! namespace after the objects were listed, and they are deleted by their uid.
//!
//! Rules: `pkg/controller/namespace/deletion`.

use std::collections::BTreeSet;

use barque_outbound::ClientIdentity;
use barque_pipeline::pipeline::{Consistency, Pipeline};
use barque_runtime::OutsideContent;
use futures::future::join_all;
use http::{Method, StatusCode};
use serde_json::{Value, json};

use super::ask::{Extension, Line, Refusal};
use super::remotes;

/// Objects in one answer.
const PAGE: usize = 500;
/// Answers to one list: what is beyond them is left for the next time.
const MAX_PAGES: usize = 200;
/// Deletions at the same time.
const MAX_PARALLEL: usize = 16;

/// Deletes what extensions keep in a namespace, and says what is left.
pub async fn clear(
    pipeline: &Pipeline,
    identity: Option<ClientIdentity>,
    namespace: &str,
    uid: &str,
) -> OutsideContent {
    let user = pipeline.controller_user("namespace-controller");
    let mut remotes = remotes(&pipeline.store().view().snapshot());
    // Of several versions the preferred one is asked.
    remotes.sort_by(|a, b| b.priority.cmp(&a.priority).then_with(|| a.name.cmp(&b.name)));
    let mut clearing = Clearing { pipeline, namespace, uid, seen: BTreeSet::new(), left: OutsideContent::default() };
    for remote in &remotes {
        let version = format!("{}/{}", remote.group, remote.version);
        if remote.available {
            let line = Line { outbound: pipeline.outbound(), remote, identity: identity.clone(), user: &user };
            clearing.version(&line, &remote.group, version).await;
        } else {
            clearing.left.undiscovered.insert(version);
        }
    }
    clearing.left
}

struct Clearing<'a> {
    pipeline: &'a Pipeline,
    namespace: &'a str,
    uid: &'a str,
    /// Resources that have been looked at, as in `widgets.example.com`.
    seen: BTreeSet<String>,
    left: OutsideContent,
}

impl Clearing<'_> {
    async fn version(&mut self, extension: &dyn Extension, group: &str, version: String) {
        let Ok(document) = extension.call(Method::GET, "", None).await else {
            self.left.undiscovered.insert(version);
            return;
        };
        for plural in deletable(&document) {
            let resource = format!("{plural}.{group}");
            if !self.seen.insert(resource.clone()) {
                continue;
            }
            match self.resource(extension, &plural).await {
                Ok(left) => self.count(resource, &left),
                Err(refusal) => {
                    self.left.failures.insert(refusal.message);
                }
            }
        }
    }

    fn count(&mut self, resource: String, left: &[Value]) {
        if !left.is_empty() {
            self.left.counts.insert(resource, left.len());
        }
        for finalizer in left.iter().filter_map(|metadata| metadata["finalizers"].as_array()).flatten() {
            let name = finalizer.as_str().unwrap_or_default().to_owned();
            *self.left.finalizers.entry(name).or_default() += 1;
        }
    }

    /// Deletes the objects of a resource; the metadata of those that are left.
    async fn resource(&self, extension: &dyn Extension, plural: &str) -> Result<Vec<Value>, Refusal> {
        let path = format!("namespaces/{}/{plural}", self.namespace);
        let found = list(extension, &path).await?;
        let open: Vec<&Value> = found.iter().filter(|metadata| metadata["deletionTimestamp"].is_null()).collect();
        if open.is_empty() || !self.is_meant().await {
            return Ok(found);
        }
        for some in open.chunks(MAX_PARALLEL) {
            let deletions: Vec<_> = some.iter().map(|metadata| delete(extension, &path, metadata)).collect();
            join_all(deletions).await.into_iter().collect::<Result<(), Refusal>>()?;
        }
        list(extension, &path).await
    }

    /// Whether the namespace is still the one that is being deleted.
    async fn is_meant(&self) -> bool {
        let snapshot = self.pipeline.snapshot(Consistency::Linearizable).await;
        snapshot.is_ok_and(|snapshot| {
            let namespace = snapshot.find("namespaces", "", self.namespace);
            namespace.is_some_and(|record| record.uid() == self.uid && record.object().is_terminating())
        })
    }
}

/// The resources of a discovery document that are in namespaces and can be
/// deleted.
fn deletable(document: &Value) -> Vec<String> {
    let resources = document["resources"].as_array().into_iter().flatten();
    let is_meant = |resource: &&Value| {
        let verbs = resource["verbs"].as_array().map_or(&[][..], Vec::as_slice);
        let can = |verb: &str| verbs.iter().any(|other| other == verb);
        resource["namespaced"] == true && can("delete") && can("list")
    };
    let names = resources.filter(is_meant).filter_map(|resource| resource["name"].as_str());
    names.filter(|name| !name.contains('/')).map(ToOwned::to_owned).collect()
}

/// The metadata of all objects at a path.
async fn list(extension: &dyn Extension, path: &str) -> Result<Vec<Value>, Refusal> {
    let mut found = Vec::new();
    let mut url = format!("{path}?limit={PAGE}");
    for _ in 0..MAX_PAGES {
        let mut page = match extension.call(Method::GET, &url, None).await {
            // As upstream: not every resource can do what it says.
            Err(refusal) if is_unknown(&refusal) => return Ok(Vec::new()),
            answer => answer?,
        };
        let items = page.get_mut("items").and_then(Value::as_array_mut).into_iter().flatten();
        found.extend(items.filter_map(|item| Some(item.get_mut("metadata")?.take())));
        match page["metadata"]["continue"].as_str().filter(|token| !token.is_empty()) {
            Some(token) => url = format!("{path}?limit={PAGE}&continue={token}"),
            None => break,
        }
    }
    Ok(found)
}

async fn delete(extension: &dyn Extension, path: &str, metadata: &Value) -> Result<(), Refusal> {
    let options = json!({
        "apiVersion": "v1", "kind": "DeleteOptions", "propagationPolicy": "Background",
        "preconditions": {"uid": metadata["uid"]},
    });
    let path = format!("{path}/{}", metadata["name"].as_str().unwrap_or_default());
    match extension.call(Method::DELETE, &path, Some(options)).await {
        // It has gone, or another one has its name: the next list tells.
        Err(refusal) if is_unknown(&refusal) || refusal.status == Some(StatusCode::CONFLICT) => Ok(()),
        answer => answer.map(drop),
    }
}

fn is_unknown(refusal: &Refusal) -> bool {
    matches!(refusal.status, Some(StatusCode::NOT_FOUND | StatusCode::METHOD_NOT_ALLOWED))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use async_trait::async_trait;
    use barque_pipeline::pipeline::DeleteOptions;
    use parking_lot::Mutex;

    use super::*;
    use crate::testing::Cluster;

    /// An extension with widgets, by name, in the namespace `team`; some have a
    /// finalizer.
    struct Widgets(Mutex<BTreeMap<String, Value>>);

    #[async_trait]
    impl Extension for Widgets {
        async fn call(&self, method: Method, path: &str, body: Option<Value>) -> Result<Value, Refusal> {
            let mut widgets = self.0.lock();
            if path.is_empty() {
                let verbs = json!(["get", "list", "delete"]);
                return Ok(json!({"resources": [
                    {"name": "widgets", "namespaced": true, "verbs": verbs},
                    {"name": "widgets/status", "namespaced": true, "verbs": verbs},
                    {"name": "readings", "namespaced": true, "verbs": ["get", "list"]},
                    {"name": "places", "namespaced": false, "verbs": verbs},
                    {"name": "secrets", "namespaced": true, "verbs": verbs},
                ]}));
            }
            if path.starts_with("namespaces/team/secrets") {
                let (reason, message) = ("Forbidden".to_owned(), "secrets are secret".to_owned());
                return Err(Refusal { status: Some(StatusCode::FORBIDDEN), reason, message });
            }
            let rest = path.strip_prefix("namespaces/team/widgets").expect("nothing else can be deleted");
            if method == Method::GET {
                // One a page.
                let after = rest.split_once("continue=").map_or("", |(_, token)| token);
                let mut following = widgets.iter().filter(|(name, _)| name.as_str() > after);
                let first = following.next();
                let token = following.next().and(first).map_or("", |(name, _)| name.as_str());
                let items: Vec<Value> = first.iter().map(|(_, widget)| json!({"metadata": widget})).collect();
                return Ok(json!({"metadata": {"continue": token}, "items": items}));
            }
            let name = rest.trim_start_matches('/');
            let uid = body.expect("options")["preconditions"]["uid"].clone();
            let widget = widgets.get_mut(name).filter(|widget| widget["uid"] == uid).expect("a listed one");
            if widget["finalizers"].is_null() {
                widgets.remove(name);
            } else {
                widget["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
            }
            Ok(Value::Null)
        }
    }

    #[tokio::test]
    async fn only_a_namespace_that_is_being_deleted_is_cleared() {
        let cluster = Cluster::start().await;
        let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "team"}});
        let uid = cluster.create("namespaces", namespace).await.expect("created").record.uid().to_owned();
        let widget = |name: &str, finalizers: Value| {
            (name.to_owned(), json!({"name": name, "uid": format!("uid-{name}"), "finalizers": finalizers}))
        };
        let held = json!(["example.com/hold"]);
        let all = [widget("a", Value::Null), widget("b", held), widget("c", Value::Null)];
        let extension = Widgets(Mutex::new(BTreeMap::from(all)));
        let clear = async |uid: &str| {
            let (pipeline, seen, left) = (&*cluster.pipeline, BTreeSet::new(), OutsideContent::default());
            let mut clearing = Clearing { pipeline, namespace: "team", uid, seen, left };
            for version in ["v2", "v1"] {
                clearing.version(&extension, "example.com", format!("example.com/{version}")).await;
            }
            clearing.left
        };
        let count = |left: &OutsideContent| left.counts.get("widgets.example.com").copied();
        assert_eq!(count(&clear(uid.as_str()).await), Some(3), "it is not being deleted");
        cluster.delete("namespaces", "team", DeleteOptions::default()).await.expect("deleted");
        assert_eq!(count(&clear("of an earlier one").await), Some(3));
        let left = clear(uid.as_str()).await;
        assert_eq!(count(&left), Some(1));
        assert_eq!(left.finalizers, BTreeMap::from([("example.com/hold".to_owned(), 1)]));
        assert_eq!(left.failures, BTreeSet::from(["secrets are secret".to_owned()]));
        assert!(left.undiscovered.is_empty());
    }

    #[tokio::test]
    async fn an_extension_that_does_not_answer_may_have_something() {
        let cluster = Cluster::start().await;
        let service = json!({
            "apiVersion": "apiregistration.k8s.io/v1", "kind": "APIService",
            "metadata": {"name": "v1.example.com", "uid": "1"},
            "spec": {"group": "example.com", "version": "v1", "service": {"namespace": "default", "name": "ext"}},
            "status": {"conditions": [{"type": "Available", "status": "False"}]},
        });
        cluster.put(crate::aggregate::STORAGE, "", service).await;
        let left = clear(&cluster.pipeline, None, "team", "1").await;
        assert_eq!(left.undiscovered, BTreeSet::from(["example.com/v1".to_owned()]));
    }
}
