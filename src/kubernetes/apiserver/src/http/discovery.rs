//! Discovery and OpenAPI documents, made on first use and served with an
//! ETag: clients ask for them all the time and keep what has not changed.

use std::collections::HashMap;
use std::sync::Arc;

use axum::body::Body;
use barque_api::discovery::{self, Aggregated};
use barque_api::{Reason, Registry, StatusError, hex, openapi};
use barque_pipeline::pipeline::Pipeline;
use bytes::Bytes;
use http::header::{CACHE_CONTROL, CONTENT_TYPE, ETAG, HOST, HeaderValue, IF_NONE_MATCH, LOCATION};
use http::{Response, StatusCode};
use parking_lot::Mutex;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use super::Api;
use super::handle::{Call, no_such_resource};
use super::negotiate::{Accepted, GNOSTIC_TYPE, Offer, accepted, accepts_aggregated, accepts_gnostic};
use super::path::Discovery;
use super::present::encode;
use super::respond::{finished_response, json_response, reparse};
use crate::aggregate::{self, Extension, Remote};

/// Paths besides those of the groups, for `/`.
pub(super) const OTHER_PATHS: &[&str] = &[
    "/api",
    "/apis",
    "/flagz",
    "/healthz",
    "/livez",
    "/metrics",
    "/metrics/slis",
    "/openapi/v2",
    "/openapi/v3",
    "/readyz",
    "/statusz",
    "/version",
];

/// A document in its final form.
#[derive(Clone)]
struct Document {
    bytes: Bytes,
    tag: HeaderValue,
}

impl Document {
    fn new(value: &Value) -> Self {
        Self::finished(encode(value))
    }

    fn finished(bytes: Bytes) -> Self {
        let digest = hex::encode(&Sha256::digest(&bytes)).to_ascii_uppercase();
        let tag = HeaderValue::from_str(&format!("\"{digest}\"")).expect("hexadecimal digits are a valid header");
        Self { bytes, tag }
    }

    /// The tag as addresses carry it.
    fn hash(&self) -> &str {
        self.tag.to_str().unwrap_or_default().trim_matches('"')
    }
}

/// The documents of the registry that is served at the moment. There is one
/// key per document that exists, hence no limit on their number.
pub(super) struct Documents {
    pipeline: Arc<Pipeline>,
    made: Mutex<Made>,
    /// With what extensions serve, by form.
    merged: Mutex<HashMap<&'static str, Merged>>,
}

/// Documents, and of which registry they are.
struct Made {
    registry: Arc<Registry>,
    documents: HashMap<String, Document>,
}

impl Documents {
    pub(super) fn new(pipeline: Arc<Pipeline>) -> Self {
        let made = Made { registry: pipeline.registry(), documents: HashMap::new() };
        Self { pipeline, made: Mutex::new(made), merged: Mutex::default() }
    }

    fn get(&self, key: &str, make: impl FnOnce(&Registry) -> Option<Value>) -> Result<Document, StatusError> {
        self.get_finished(key, |registry| make(registry).map(|value| Document::new(&value)))
    }

    fn get_finished(
        &self,
        key: &str,
        make: impl FnOnce(&Registry) -> Option<Document>,
    ) -> Result<Document, StatusError> {
        let registry = self.pipeline.registry();
        {
            let mut made = self.made.lock();
            if !Arc::ptr_eq(&made.registry, &registry) {
                *made = Made { registry: Arc::clone(&registry), documents: HashMap::new() };
            }
            if let Some(document) = made.documents.get(key) {
                return Ok(document.clone());
            }
        }
        // Made outside of the lock; losing the race only costs the work.
        let document = make(&registry).ok_or_else(no_such_resource)?;
        let mut made = self.made.lock();
        if Arc::ptr_eq(&made.registry, &registry) {
            made.documents.insert(key.to_owned(), document.clone());
        }
        Ok(document)
    }
}

/// What a merged document was made from.
struct Merged {
    registry: Arc<Registry>,
    extensions: Vec<Arc<Value>>,
    document: Document,
}

impl Merged {
    fn is_of(&self, registry: &Arc<Registry>, extensions: &[Arc<Value>]) -> bool {
        Arc::ptr_eq(&self.registry, registry)
            && self.extensions.len() == extensions.len()
            && self.extensions.iter().zip(extensions).all(|(a, b)| Arc::ptr_eq(a, b))
    }
}

impl Documents {
    /// The document of OpenAPI version 2, in a form, with what extensions
    /// serve.
    fn openapi_v2(
        &self,
        form: &'static str,
        extensions: &[Arc<Value>],
        finish: impl FnOnce(&Value) -> Document,
    ) -> Result<Document, StatusError> {
        if extensions.is_empty() {
            return self.get_finished(form, |registry| Some(finish(&openapi::v2(registry))));
        }
        let registry = self.pipeline.registry();
        if let Some(merged) = self.merged.lock().get(form).filter(|merged| merged.is_of(&registry, extensions)) {
            return Ok(merged.document.clone());
        }
        let mut value = openapi::v2(&registry);
        for extension in extensions {
            aggregate::merge_v2(&mut value, extension);
        }
        let document = finish(&value);
        let merged = Merged { registry, extensions: extensions.to_vec(), document: document.clone() };
        self.merged.lock().insert(form, merged);
        Ok(document)
    }
}

impl Api {
    pub(super) fn root_paths(&self) -> Value {
        let mut paths: Vec<String> = OTHER_PATHS.iter().map(|path| (*path).to_owned()).collect();
        paths.extend(["/apis/", "/openapi/v3/"].map(str::to_owned));
        if self.service_accounts.is_some() {
            paths.extend(["/.well-known/openid-configuration", "/openid/v1/jwks"].map(str::to_owned));
        }
        for (group, version) in openapi::group_versions(&self.pipeline.registry()) {
            paths.push(format!("/{}", openapi::document_path(&group, &version)));
            if !group.is_empty() {
                paths.push(format!("/apis/{group}"));
            }
        }
        for remote in aggregate::remotes(&self.pipeline.store().view().snapshot()) {
            paths.extend([format!("/apis/{}", remote.group), remote.path()]);
        }
        paths.sort();
        paths.dedup();
        json!({"paths": paths})
    }

    /// What extension API servers serve.
    async fn extensions(&self) -> Vec<Extension> {
        let snapshot = self.pipeline.store().view().snapshot();
        self.extensions.known(self.pipeline.outbound(), &snapshot, self.proxy_identity.current()).await
    }

    pub(super) async fn discovery(&self, call: &Call, which: &Discovery) -> Result<Response<Body>, StatusError> {
        if let Discovery::Core | Discovery::Groups = which
            && let Some((format, version)) = accepts_aggregated(&call.headers)
        {
            let core = *which == Discovery::Core;
            let (name, version) = match version {
                "v2" => ("v2", Aggregated::V2),
                _ => ("v2beta1", Aggregated::V2Beta1),
            };
            let key = format!("aggregated {core} {name}");
            let extensions = if core { Vec::new() } else { self.extensions().await };
            let document = if extensions.is_empty() {
                self.documents.get(&key, |r| Some(discovery::aggregated(r, core, version)))?
            } else {
                let mut document = discovery::aggregated(&self.pipeline.registry(), core, version);
                aggregate::merge_aggregated(&mut document, &extensions);
                Document::new(&document)
            };
            let media = format.content_type();
            let content_type = format!("{media};g=apidiscovery.k8s.io;v={name};as=APIGroupDiscoveryList");
            let accepted = Accepted { format, ..accepted(&call.headers, &call.query, Offer::Any)? };
            let mut response = conditional(call, document, |json| {
                json_response(StatusCode::OK, &accepted, self.options.gzip_threshold_bytes, json)
            })?;
            if response.status() == StatusCode::OK {
                let value = HeaderValue::from_str(&content_type).expect("made of fixed parts");
                response.headers_mut().insert(CONTENT_TYPE, value);
            }
            response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("public"));
            return Ok(response);
        }
        let extensions = match which {
            Discovery::Groups | Discovery::Group(_) => self.extensions().await,
            Discovery::Core | Discovery::Resources(..) => Vec::new(),
        };
        let document = match which {
            Discovery::Groups if !extensions.is_empty() => {
                let mut document = discovery::group_list(&self.pipeline.registry());
                aggregate::merge_groups(&mut document, &extensions);
                Document::new(&document)
            }
            Discovery::Group(name) if extensions.iter().any(|extension| extension.remote.group == *name) => {
                let own = discovery::group(&self.pipeline.registry(), name);
                let merged = aggregate::merge_group(name, own, &extensions).ok_or_else(no_such_resource)?;
                Document::new(&merged)
            }
            Discovery::Core => {
                let host = call.headers.get(HOST).and_then(|host| host.to_str().ok());
                let host = host.or_else(|| call.uri.authority().map(http::uri::Authority::as_str)).unwrap_or_default();
                Document::new(&discovery::core_versions(&self.pipeline.registry(), host))
            }
            Discovery::Groups => self.documents.get("groups", |r| Some(discovery::group_list(r)))?,
            Discovery::Group(name) => self.documents.get(&format!("group {name}"), |r| discovery::group(r, name))?,
            Discovery::Resources(group, version) => {
                self.documents.get_finished(&format!("resources {group}/{version}"), |registry| {
                    let list = discovery::resource_list(registry, group, version)?;
                    Some(Document::finished(encode(&list)))
                })?
            }
        };
        let is_groups = matches!(which, Discovery::Groups | Discovery::Group(_));
        self.tagged(call, document, if is_groups { Offer::Groups } else { Offer::Documents })
    }

    pub(super) async fn openapi_v2(&self, call: &Call) -> Result<Response<Body>, StatusError> {
        let snapshot = self.pipeline.store().view().snapshot();
        let extensions = self.schemas.v2(self.pipeline.outbound(), &snapshot, self.proxy_identity.current()).await;
        if accepts_gnostic(&call.headers) {
            let made = |value: &Value| Document::finished(Bytes::from(openapi::gnostic::encode(value)));
            let document = self.documents.openapi_v2("openapi v2 protobuf", &extensions, made)?;
            let accepted = accepted(&call.headers, &call.query, Offer::Any)?;
            return conditional(call, document, |bytes| {
                finished_response(StatusCode::OK, &accepted, GNOSTIC_TYPE, self.options.gzip_threshold_bytes, bytes)
            });
        }
        let document = self.documents.openapi_v2("openapi v2", &extensions, Document::new)?;
        self.tagged(call, document, Offer::OpenApi)
    }

    /// The index of version 3, with the documents of extensions.
    async fn openapi_v3_index(&self) -> Result<Document, StatusError> {
        let snapshot = self.pipeline.store().view().snapshot();
        let extensions = self.schemas.v3(self.pipeline.outbound(), &snapshot, self.proxy_identity.current()).await;
        let document = self.documents.get("openapi v3", |r| Some(openapi::v3_index(r)))?;
        if extensions.is_empty() {
            return Ok(document);
        }
        let mut index = reparse(&document.bytes)?;
        for (path, entry) in extensions {
            index["paths"][path] = Value::clone(&entry);
        }
        Ok(Document::new(&index))
    }

    /// The document of version 3 of what an extension serves.
    async fn openapi_v3_of(&self, remote: &Remote) -> Result<Document, StatusError> {
        let identity = self.proxy_identity.current();
        match aggregate::v3_document(self.pipeline.outbound(), remote, identity).await {
            Ok(bytes) => Ok(Document::finished(bytes)),
            Err(error) => {
                tracing::debug!(error, extension = remote.name, "no OpenAPI from an extension");
                Err(StatusError::new(Reason::ServiceUnavailable, "service unavailable"))
            }
        }
    }

    pub(super) async fn openapi_v3(&self, call: &Call, path: Option<&str>) -> Result<Response<Body>, StatusError> {
        let Some(path) = path else {
            return self.tagged(call, self.openapi_v3_index().await?, Offer::OpenApi);
        };
        let key = format!("openapi v3 {path}");
        let remote = match path.split('/').collect::<Vec<_>>().as_slice() {
            ["apis", group, version] => aggregate::find(&self.pipeline.store().view().snapshot(), group, version),
            _ => None,
        };
        let document = match &remote {
            Some(remote) => self.openapi_v3_of(remote).await?,
            None => self.documents.get(&key, |r| openapi::v3_document(r, path))?,
        };
        let hash = call.query.text("hash");
        let asked_by_hash = hash == document.hash();
        // The hashes of an extension are its own, and not those of our tags.
        if !hash.is_empty() && !asked_by_hash && remote.is_none() {
            return moved(path, document);
        }
        let mut response = self.tagged(call, document, Offer::OpenApi)?;
        if asked_by_hash {
            let forever = HeaderValue::from_static("public, immutable, max-age=31536000");
            response.headers_mut().insert(CACHE_CONTROL, forever);
        }
        Ok(response)
    }

    fn tagged(&self, call: &Call, document: Document, offer: Offer) -> Result<Response<Body>, StatusError> {
        let accepted = accepted(&call.headers, &call.query, offer)?;
        conditional(call, document, |json| {
            json_response(StatusCode::OK, &accepted, self.options.gzip_threshold_bytes, json)
        })
    }
}

/// 301 to the present address of a document of OpenAPI version 3, with
/// upstream's headers.
fn moved(path: &str, document: Document) -> Result<Response<Body>, StatusError> {
    let address = format!("/openapi/v3/{path}?hash={}", document.hash());
    let address = HeaderValue::from_str(&address).map_err(|_| no_such_resource())?;
    let mut response = Response::new(Body::empty());
    *response.status_mut() = StatusCode::MOVED_PERMANENTLY;
    let headers = response.headers_mut();
    headers.insert(LOCATION, address);
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    headers.insert(ETAG, document.tag);
    Ok(response)
}

/// The document with its tag, or 304 if the client has it.
fn conditional(
    call: &Call,
    document: Document,
    answer: impl FnOnce(Bytes) -> Result<Response<Body>, StatusError>,
) -> Result<Response<Body>, StatusError> {
    let known = call.headers.get_all(IF_NONE_MATCH).iter().any(|value| {
        value.to_str().is_ok_and(|list| {
            let tag = document.tag.to_str().unwrap_or_default();
            list.split(',').map(|t| t.trim().trim_start_matches("W/")).any(|t| t == tag || t == "*")
        })
    });
    let mut response = if known {
        let mut response = Response::new(Body::empty());
        *response.status_mut() = StatusCode::NOT_MODIFIED;
        response
    } else {
        answer(document.bytes)?
    };
    response.headers_mut().insert(ETAG, document.tag);
    Ok(response)
}
