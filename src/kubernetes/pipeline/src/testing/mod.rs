//! A pipeline over a store in memory, for the tests of this crate.

pub(crate) mod server;
mod shared;

use std::sync::Arc;

use barque_api::StatusError;
use barque_store::{Limits, MemoryStore};
use serde_json::{Value, json};

use crate::options::PipelineOptions;
use crate::pipeline::{Door, Pipeline, Written};

pub(crate) use shared::{Kept, Recorder, add_node, add_pod, config_map, deployment, gzip, parse, pod};

pub(crate) struct Cluster {
    pub store: Arc<MemoryStore>,
    pub pipeline: Arc<Pipeline>,
}

impl Cluster {
    pub async fn start() -> Self {
        Self::with(PipelineOptions::default(), Limits::default()).await
    }

    pub async fn with(options: PipelineOptions, limits: Limits) -> Self {
        let (store, pipeline) = shared::bootstrapped(options, limits).await;
        Self { store, pipeline }
    }

    pub async fn update(&self, storage: &str, door: Door, object: Value) -> Result<Written, StatusError> {
        let object = parse(object);
        let target = self.target(storage, object.namespace(), object.name());
        self.pipeline.update(&Self::context(), &target, door, object).await
    }
}

pub(crate) fn service(name: &str) -> Value {
    json!({
        "apiVersion": "v1", "kind": "Service", "metadata": {"name": name},
        "spec": {"selector": {"app": "web"}, "ports": [{"port": 80}]},
    })
}
