//! The audit log: who did what, and with which result. Entries have the form
//! of `audit.k8s.io/v1`, one line of JSON each.
//!
//! `policy` says which requests are recorded and how much of them, [`Trail`]
//! gathers what happens to one request, a [`Sink`] writes.
//!
//! A request waits for its entry to be taken over by the sink: a disk that is
//! slow slows requests down, it loses no entry. An entry that cannot be
//! written is counted and reported, and does not fail the request.

mod file;
mod policy;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;

use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::world::format_micro_time;
use barque_api::{Object, Reason, StatusError};
use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use serde_json::{Map, Value, json};

use crate::auth::{Attributes, User};

pub use file::{FileOptions, FileSink};
use policy::Verdict;
pub use policy::{Level, Policy, PolicyError, Stage};

/// Longest body that is put into an entry, in bytes; of longer ones the entry
/// says so.
const MAX_BODY_BYTES: usize = 1 << 20;
/// Annotations of one entry.
const MAX_ANNOTATIONS: usize = 64;
/// Annotations with what webhooks have changed.
pub(crate) const PATCHES: &str = "patch.webhook.admission.k8s.io/";

/// Takes finished entries.
pub trait Sink: Send + Sync + 'static {
    /// Takes one entry (JSON, without a line feed); returns when it is sure
    /// to be written in its turn.
    fn write(&self, entry: Bytes) -> BoxFuture<'_, ()>;
}

/// What is recorded, and where.
#[derive(Clone)]
pub struct Audit {
    policy: Arc<Policy>,
    sink: Arc<dyn Sink>,
}

impl Audit {
    /// Records what the policy wants in the sink.
    #[must_use]
    pub fn new(policy: Policy, sink: Arc<dyn Sink>) -> Self {
        Self { policy: Arc::new(policy), sink }
    }

    /// The trail of a request, if it is to be recorded.
    pub fn trail(&self, request: Request) -> Option<Arc<Trail>> {
        let verdict = self.policy.judge(&request.user, &request.attributes);
        (verdict.level != Level::None).then(|| {
            let state = Mutex::new(State::default());
            Arc::new(Trail { sink: Arc::clone(&self.sink), verdict, request, state })
        })
    }
}

/// What is known of a request when it arrives.
#[derive(Clone)]
pub struct Request {
    /// The audit ID.
    pub id: String,
    /// Who asks, whomever they act as.
    pub user: Arc<User>,
    /// What the request is authorized for.
    pub attributes: Attributes,
    /// The API version in its path.
    pub version: String,
    /// Its path and query.
    pub uri: String,
    /// Its `User-Agent` header.
    pub agent: String,
    /// IP addresses of the client and of the proxies on the way.
    pub source: Vec<String>,
    /// When it arrived.
    pub received: Timestamp,
}

#[derive(Default)]
struct State {
    annotations: BTreeMap<String, String>,
    body: Option<Value>,
    /// What the body says about the object that the request is about.
    about: Vec<(&'static str, String)>,
    /// The user that the request acts as, and the verb that allowed it, "" for
    /// the one without constraints.
    acts_as: Option<(Arc<User>, &'static str)>,
}

/// The record of one request in the making.
pub struct Trail {
    sink: Arc<dyn Sink>,
    verdict: Verdict,
    request: Request,
    state: Mutex<State>,
}

tokio::task_local! {
    /// The trail of the request that the task works on.
    static CURRENT: Arc<Trail>;
}

/// Works on a request whose trail parts below may add to.
pub async fn within<T>(trail: Option<Arc<Trail>>, work: impl Future<Output = T>) -> T {
    match trail {
        Some(trail) => CURRENT.scope(trail, work).await,
        None => work.await,
    }
}

/// Adds an annotation to the entry of the request that is worked on, if it is
/// recorded; the first value of a key stays.
pub fn annotate(key: &str, value: impl Into<String>) {
    let _ = CURRENT.try_with(|trail| trail.annotate(key, value.into()));
}

/// Tells the entry of the request that is worked on what its body is: the name
/// of a new object stands nowhere else.
pub fn about(object: &Object) {
    let _ = CURRENT.try_with(|trail| trail.about(object));
}

impl Trail {
    /// Adds an annotation; the first value of a key stays.
    pub fn annotate(&self, key: &str, value: String) {
        // What is put into an object is as secret as the object.
        if key.starts_with(PATCHES) && !self.wants_body() {
            return;
        }
        let annotations = &mut self.state.lock().annotations;
        if annotations.len() < MAX_ANNOTATIONS {
            annotations.entry(key.to_owned()).or_insert(value);
        }
    }

    fn about(&self, object: &Object) {
        let fields = ["namespace", "name", "uid", "resourceVersion"];
        let fields = fields.map(|field| (field, object.text(&["metadata", field]).to_owned()));
        self.state.lock().about = fields.into_iter().filter(|(_, text)| !text.is_empty()).collect();
    }

    /// Notes as whom the request is answered.
    pub fn acts_as(&self, user: &Arc<User>, constraint: &'static str) {
        self.state.lock().acts_as = Some((Arc::clone(user), constraint));
    }

    /// What is asked for.
    pub fn asked(&self) -> &Attributes {
        &self.request.attributes
    }

    /// When the request came.
    pub fn received(&self) -> Timestamp {
        self.request.received
    }

    /// Whether bodies of requests are recorded.
    pub fn wants_body(&self) -> bool {
        self.verdict.level >= Level::Request
    }

    /// Whether bodies of answers are recorded.
    pub fn wants_answer(&self) -> bool {
        self.verdict.level >= Level::RequestResponse
    }

    /// The decoded body of the request.
    pub fn body(&self, value: Value) {
        self.state.lock().body = Some(value);
    }

    /// Records a stage. `answer` is the status code and, where wanted, the
    /// decoded answer.
    pub async fn stage(&self, stage: Stage, now: Timestamp, answer: Option<(u16, Option<Value>)>) {
        if self.verdict.omitted.contains(&stage) {
            return;
        }
        let entry = self.entry(stage, now, answer);
        self.sink.write(Bytes::from(entry.to_string())).await;
    }

    /// Records a stage of a request that failed in a way of which the answer
    /// tells less than `status`.
    pub async fn failed(&self, stage: Stage, now: Timestamp, mut status: Value) {
        if self.verdict.omitted.contains(&stage) {
            return;
        }
        status["metadata"] = json!({});
        status["status"] = json!("Failure");
        let mut entry = self.entry(stage, now, None);
        entry["responseStatus"] = status;
        self.sink.write(Bytes::from(entry.to_string())).await;
    }

    fn entry(&self, stage: Stage, now: Timestamp, answer: Option<(u16, Option<Value>)>) -> Value {
        let request = &self.request;
        let asked = &request.attributes;
        let state = self.state.lock();
        let mut entry = json!({
            "kind": "Event", "apiVersion": "audit.k8s.io/v1",
            "level": self.verdict.level.as_str(), "auditID": request.id, "stage": stage.as_str(),
            "requestURI": request.uri, "verb": asked.verb,
            "user": request.user.info(),
            "sourceIPs": request.source, "userAgent": request.agent,
            "requestReceivedTimestamp": format_micro_time(request.received),
            "stageTimestamp": format_micro_time(now),
        });
        if let Some((acts_as, constraint)) = &state.acts_as {
            entry["impersonatedUser"] = acts_as.info();
            if !constraint.is_empty() {
                entry["authenticationMetadata"] = json!({"impersonationConstraint": constraint});
            }
        }
        if asked.path.is_empty() {
            let fields = [
                ("resource", &asked.resource),
                ("namespace", &asked.namespace),
                ("name", &asked.name),
                ("apiGroup", &asked.group),
                ("apiVersion", &request.version),
                ("subresource", &asked.subresource),
            ];
            let mut object: Map<String, Value> = fields
                .into_iter()
                .filter(|(_, text)| !text.is_empty())
                .map(|(field, text)| (field.to_owned(), json!(text)))
                .collect();
            for (field, text) in &state.about {
                object.entry(*field).or_insert_with(|| json!(text));
            }
            entry["objectRef"] = Value::Object(object);
        }
        let last = stage != Stage::RequestReceived;
        if last
            && self.wants_body()
            && let Some(body) = &state.body
        {
            entry["requestObject"] = self.shown(body.clone());
        }
        if let Some((code, content)) = answer {
            entry["responseStatus"] = status(code, content.as_ref());
            if self.wants_answer()
                && let Some(content) = content
            {
                entry["responseObject"] = self.shown(content);
            }
        }
        if last && !state.annotations.is_empty() {
            entry["annotations"] = json!(state.annotations);
        }
        entry
    }

    fn shown(&self, mut value: Value) -> Value {
        if self.verdict.omit_managed_fields {
            let strip = |object: &mut Value| {
                if let Some(metadata) = object.get_mut("metadata").and_then(Value::as_object_mut) {
                    metadata.remove("managedFields");
                }
            };
            strip(&mut value);
            value.get_mut("items").and_then(Value::as_array_mut).into_iter().flatten().for_each(strip);
        }
        value
    }
}

/// 504 in upstream's words, for a request that has timed out or is abandoned.
pub fn gave_up() -> StatusError {
    let text = "Timeout: request did not complete within requested timeout - context deadline exceeded";
    StatusError::new(Reason::Timeout, text)
}

/// The content of a body or answer for an entry.
pub fn content(bytes: &[u8]) -> Option<Value> {
    if bytes.is_empty() {
        return None;
    }
    if bytes.len() > MAX_BODY_BYTES {
        return Some(json!({"omitted": format!("{} bytes", bytes.len())}));
    }
    barque_api::json::read(bytes).ok()
}

fn status(code: u16, content: Option<&Value>) -> Value {
    let mut status = json!({"metadata": {}, "code": code});
    if let Some(found) = content.filter(|value| value.get("kind") == Some(&json!("Status"))) {
        for field in ["status", "message", "reason", "details"] {
            if let Some(value) = found.get(field) {
                status[field] = value.clone();
            }
        }
    }
    status
}
