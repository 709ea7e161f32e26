//! OpenAPI of extensions: the index of version 3 names their documents, which
//! are passed on when asked for; the one document of version 2 takes in what
//! they serve.
//!
//! Rules: `k8s.io/kube-aggregator/pkg/controllers/{openapi,openapiv3}`,
//! `k8s.io/kube-openapi/pkg/aggregator`.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use barque_outbound::{CallLimits, ClientIdentity};
use barque_pipeline::auth::User;
use barque_pipeline::outbound::Outbound;
use barque_store::Snapshot;
use bytes::Bytes;
use futures::StreamExt;
use http::Request;
use http::header::ACCEPT;
use parking_lot::Mutex;
use serde_json::{Map, Value};
use tokio::time::Instant;

use super::{Remote, remotes, user_headers};

/// How long an answer is taken for fresh.
const FRESH: Duration = Duration::from_mins(1);
/// How long a client waits for an extension that was not asked yet.
const ASK_TIMEOUT: Duration = Duration::from_secs(5);
/// Bytes of one answer.
const MAX_BYTES: usize = 32 << 20;
/// Extensions asked at the same time.
const MAX_PARALLEL: usize = 8;
/// Path of the document of version 2.
const V2: &str = "/openapi/v2";
/// Path of the index of version 3.
const V3: &str = "/openapi/v3";
/// How references to definitions begin.
const REFERENCE: &str = "#/definitions/";

/// What is remembered of one document.
struct Known {
    document: Option<Arc<Value>>,
    asked: Instant,
}

/// Remembers what extensions say of their schemas. Entries of `APIService`s
/// that are gone go with the next question.
#[derive(Default)]
pub struct Schemas(Mutex<HashMap<(String, &'static str), Known>>);

/// Reads one document of an extension.
async fn fetch(
    outbound: &Outbound,
    remote: &Remote,
    identity: Option<ClientIdentity>,
    path: &str,
) -> Result<Bytes, String> {
    let peer = remote.peer(identity).map_err(|error| error.to_string())?;
    let user = User::master("system:aggregator");
    let request = Request::get(path).header(ACCEPT, "application/json").body(Body::empty());
    let mut request = request.map_err(|error| error.to_string())?;
    request.headers_mut().extend(user_headers(&user));
    let limits = CallLimits { timeout: ASK_TIMEOUT, max_bytes: MAX_BYTES };
    let answer = outbound.exchange(&peer, request, limits).await.map_err(|error| error.to_string())?;
    if answer.status().is_success() { Ok(answer.into_body()) } else { Err(format!("{path}: {}", answer.status())) }
}

impl Schemas {
    /// A document of every extension of a snapshot that has one, as `cut`
    /// leaves it.
    async fn known(
        &self,
        outbound: &Outbound,
        snapshot: &Snapshot,
        identity: Option<ClientIdentity>,
        path: &'static str,
        cut: fn(&Remote, &Value) -> Option<Value>,
    ) -> Vec<(Remote, Arc<Value>)> {
        let mut all = remotes(snapshot);
        all.sort_by(|a, b| a.name.cmp(&b.name));
        self.0.lock().retain(|(name, _), _| all.iter().any(|remote| remote.name == *name));
        let asking = all.into_iter().map(|remote| {
            let identity = identity.clone();
            async move {
                let key = (remote.name.clone(), path);
                let (before, fresh) = match self.0.lock().get(&key) {
                    Some(known) => (known.document.clone(), known.asked.elapsed() < FRESH),
                    None => (None, false),
                };
                if fresh {
                    return (remote, before);
                }
                let answer = if remote.available { fetch(outbound, &remote, identity, path).await.ok() } else { None };
                let found = answer.and_then(|bytes| cut(&remote, &serde_json::from_slice(&bytes).ok()?));
                // The same one stays the same, so that what is made of it can.
                let document = match (found, before) {
                    (Some(new), Some(old)) if new == *old => Some(old),
                    (Some(new), _) => Some(Arc::new(new)),
                    (None, old) => old,
                };
                self.0.lock().insert(key, Known { document: document.clone(), asked: Instant::now() });
                (remote, document)
            }
        });
        let found = futures::stream::iter(asking).buffered(MAX_PARALLEL).collect::<Vec<_>>().await;
        found.into_iter().filter_map(|(remote, document)| Some((remote, document?))).collect()
    }

    /// Entries for the index of version 3: path and entry.
    pub async fn v3(
        &self,
        outbound: &Outbound,
        snapshot: &Snapshot,
        identity: Option<ClientIdentity>,
    ) -> Vec<(String, Arc<Value>)> {
        let cut = |remote: &Remote, index: &Value| {
            let entry = index["paths"].get(own_path(remote))?;
            entry["serverRelativeURL"].as_str().filter(|url| url.starts_with(V3))?;
            Some(entry.clone())
        };
        let known = self.known(outbound, snapshot, identity, V3, cut).await;
        known.into_iter().map(|(remote, entry)| (own_path(&remote), entry)).collect()
    }

    /// The parts of documents of version 2 that are about what the extensions
    /// serve.
    pub async fn v2(
        &self,
        outbound: &Outbound,
        snapshot: &Snapshot,
        identity: Option<ClientIdentity>,
    ) -> Vec<Arc<Value>> {
        let cut = |remote: &Remote, document: &Value| Some(cut_down(document, &remote.group, &remote.version));
        let known = self.known(outbound, snapshot, identity, V2, cut).await;
        known.into_iter().map(|(_, document)| document).collect()
    }
}

/// Where an extension's document is in the index of version 3.
fn own_path(remote: &Remote) -> String {
    format!("apis/{}/{}", remote.group, remote.version)
}

/// The document of version 3 of an extension, as it is now.
///
/// # Errors
/// When the extension does not answer.
pub async fn v3_document(
    outbound: &Outbound,
    remote: &Remote,
    identity: Option<ClientIdentity>,
) -> Result<Bytes, String> {
    fetch(outbound, remote, identity, &format!("{V3}/{}", own_path(remote))).await
}

/// Calls a function with every reference to a definition.
fn each_reference<'v>(value: &'v Value, visit: &mut dyn FnMut(&'v str)) {
    match value {
        Value::Object(map) => {
            for (key, value) in map {
                match value {
                    Value::String(text) if key == "$ref" => {
                        if let Some(name) = text.strip_prefix(REFERENCE) {
                            visit(name);
                        }
                    }
                    other => each_reference(other, visit),
                }
            }
        }
        Value::Array(list) => list.iter().for_each(|item| each_reference(item, visit)),
        _ => {}
    }
}

/// A document of version 2 with the paths of one group and version, and the
/// definitions that these refer to.
fn cut_down(document: &Value, group: &str, version: &str) -> Value {
    let base = format!("/apis/{group}/{version}");
    let is_own =
        |path: &str| path.strip_prefix(base.as_str()).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'));
    let paths = document["paths"].as_object().into_iter().flatten().filter(|(path, _)| is_own(path));
    let paths: Map<String, Value> = paths.map(|(path, item)| (path.clone(), item.clone())).collect();
    let mut definitions = Map::new();
    let mut open: BTreeSet<&str> = BTreeSet::new();
    for item in document["paths"].as_object().into_iter().flatten().filter(|(path, _)| is_own(path)) {
        each_reference(item.1, &mut |name| {
            open.insert(name);
        });
    }
    while let Some(name) = open.pop_first() {
        let Some(definition) = document["definitions"].get(name).filter(|_| !definitions.contains_key(name)) else {
            continue;
        };
        definitions.insert(name.to_owned(), definition.clone());
        each_reference(definition, &mut |name| {
            open.insert(name);
        });
    }
    serde_json::json!({"paths": paths, "definitions": definitions})
}

/// Changes the names of definitions in references.
fn rename(value: &mut Value, names: &BTreeMap<String, String>) {
    match value {
        Value::Object(map) => {
            for (key, value) in map.iter_mut() {
                match value {
                    Value::String(text) if key == "$ref" => {
                        if let Some(new) = text.strip_prefix(REFERENCE).and_then(|name| names.get(name)) {
                            *text = format!("{REFERENCE}{new}");
                        }
                    }
                    other => rename(other, names),
                }
            }
        }
        Value::Array(list) => list.iter_mut().for_each(|item| rename(item, names)),
        _ => {}
    }
}

/// Adds what an extension serves to a document of version 2. Paths that are
/// there stay; definitions that differ from those that are there get other
/// names.
pub fn merge_v2(document: &mut Value, extension: &Value) {
    let mut extension = extension.clone();
    let definitions = extension["definitions"].as_object().cloned().unwrap_or_default();
    let mut names = BTreeMap::new();
    for (name, definition) in &definitions {
        let own = &document["definitions"];
        if own.get(name).is_none_or(|own| own == definition) {
            continue;
        }
        let mut number = 2;
        let mut other = format!("{name}_v{number}");
        while own.get(&other).is_some() || definitions.contains_key(&other) {
            number += 1;
            other = format!("{name}_v{number}");
        }
        names.insert(name.clone(), other);
    }
    rename(&mut extension, &names);
    for part in ["paths", "definitions"] {
        let Some(Value::Object(entries)) = extension.get_mut(part).map(Value::take) else { continue };
        let Some(own) = document[part].as_object_mut() else { continue };
        for (name, value) in entries {
            let name = names.get(&name).filter(|_| part == "definitions").cloned().unwrap_or(name);
            own.entry(name).or_insert(value);
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn reference(name: &str) -> Value {
        json!({"$ref": format!("{REFERENCE}{name}")})
    }

    #[test]
    fn a_document_is_cut_down_to_one_version_and_merged() {
        let extension = json!({
            "swagger": "2.0",
            "paths": {
                "/apis/ext/v1/": {"get": {"schema": reference("APIResourceList")}},
                "/apis/ext/v1/things": {"get": {"responses": {"200": {"schema": reference("ThingList")}}}},
                "/apis/ext/v1beta1/things": {"get": {"schema": reference("Old")}},
                "/version": {},
            },
            "definitions": {
                "APIResourceList": {"type": "object"},
                "ThingList": {"properties": {"items": {"items": reference("Thing")}}},
                "Thing": {"properties": {"metadata": reference("ObjectMeta"), "next": reference("Thing")}},
                "ObjectMeta": {"description": "theirs"},
                "Old": {}, "Unused": {},
            },
        });
        let cut = cut_down(&extension, "ext", "v1");
        assert_eq!(cut["paths"].as_object().map(Map::len), Some(2));
        let names: Vec<&String> = cut["definitions"].as_object().expect("a map").keys().collect();
        assert_eq!(names, ["APIResourceList", "ObjectMeta", "Thing", "ThingList"]);
        let mut own = json!({
            "paths": {"/apis/ext/v1/": {"mine": true}},
            "definitions": {
                "APIResourceList": {"type": "object"}, "ObjectMeta": {"description": "ours"}, "ObjectMeta_v2": {},
            },
        });
        merge_v2(&mut own, &cut);
        assert_eq!(own["paths"]["/apis/ext/v1/"], json!({"mine": true}), "what is there stays");
        assert!(own["paths"]["/apis/ext/v1/things"].is_object());
        assert_eq!(own["definitions"]["ObjectMeta"], json!({"description": "ours"}));
        assert_eq!(own["definitions"]["ObjectMeta_v3"], json!({"description": "theirs"}));
        assert_eq!(own["definitions"]["Thing"]["properties"]["metadata"], reference("ObjectMeta_v3"));
        assert_eq!(own["definitions"].as_object().map(Map::len), Some(6));
        let again = own.clone();
        merge_v2(&mut own, &json!({"paths": {}, "definitions": {"Thing": again["definitions"]["Thing"]}}));
        assert_eq!(own, again);
    }
}
