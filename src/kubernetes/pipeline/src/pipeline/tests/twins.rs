//! Deterministic pipelines, to compare what two write paths store.

use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};

use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::world::{Clock, Entropy, World};
use barque_api::{Object, StatusError};
use barque_runtime::{EventSource, Write, WriteKind};
use barque_store::{Limits, MemoryStore, Record, Revision};
use bytes::Bytes;
use serde_json::{Value, json};

use crate::options::PipelineOptions;
use crate::pipeline::{Admission, AdmissionRequest, Pipeline, PipelineClient, RequestContext};
use crate::testing::{parse, pod};

pub(super) const SOURCE: EventSource = EventSource("controller");

struct Fixed;

impl Clock for Fixed {
    fn now(&self) -> Timestamp {
        Timestamp::UNIX_EPOCH
    }
}

struct Counter(AtomicU8);

impl Entropy for Counter {
    fn fill(&self, buffer: &mut [u8]) {
        buffer.fill(self.0.fetch_add(1, Ordering::Relaxed));
    }
}

/// Annotates a Pod with all that admission sees of it.
struct Echo;

impl Admission for Echo {
    fn name(&self) -> &'static str {
        "Echo"
    }

    fn mutate(&self, _: &AdmissionRequest<'_>, object: &mut Object) -> Result<(), StatusError> {
        if object.kind() == "Pod" {
            object.remove(&["metadata", "annotations"]);
            let seen = Value::Object(object.0.clone()).to_string();
            object.set(&["metadata", "annotations", "seen"], json!(seen));
        }
        Ok(())
    }
}

/// A pipeline that mounts tokens; `echo` adds a mutating plugin.
pub(super) async fn start(echo: bool) -> (Arc<Pipeline>, PipelineClient) {
    let world = World { clock: Arc::new(Fixed), entropy: Arc::new(Counter(AtomicU8::new(0))) };
    let mut options = PipelineOptions::default();
    options.admission.mount_tokens = true;
    let store = Arc::new(MemoryStore::new(Limits::default()));
    let pipeline = Pipeline::new(store, Arc::new(barque_api::kinds::builtin()), world, options);
    let pipeline = Arc::new(if echo { pipeline.with_admission(Arc::new(Echo)) } else { pipeline });
    pipeline.bootstrap(&RequestContext::internal("test", None), None).await.expect("bootstrap");
    (Arc::clone(&pipeline), PipelineClient::new(pipeline))
}

pub(super) fn write(name: &str, kind: WriteKind) -> Write {
    Write { resource: "pods", namespace: "default".to_owned(), name: name.to_owned(), kind }
}

/// The creation of a Pod with one field of its spec set.
pub(super) fn create(name: &str, field: &str, value: &Value) -> Write {
    let mut object = parse(pod(name));
    object.set(&["spec", field], value.clone());
    write(name, WriteKind::Create(object))
}

/// The stored bytes under a fixed revision, or the error message.
pub(super) fn outcome(result: Result<Arc<Record>, StatusError>) -> Result<Bytes, String> {
    result.map(|record| record.reseal(Revision(1)).bytes().clone()).map_err(|error| error.message)
}
