//! The in-process door: writes of leader duties through the API server's
//! pipeline.

use std::sync::Arc;

use async_trait::async_trait;
use barque_api::patch::PatchType;
use barque_api::service_addresses::NODE_PORTS;
use barque_api::{Reason, StatusError};
use barque_runtime::{Client, EventSource, Write, WriteKind};
use barque_store::{Record, Term};
use futures::StreamExt;
use serde_json::{Value, json};

use super::template::Item;
use super::{DeleteOptions, Door, Patch, Pipeline, Propagation, RequestContext, Target, Written, actors};

/// Writes of one `write_all` that are under way at once; the store commits
/// them together.
const MAX_CONCURRENT_WRITES: usize = 512;

/// Implements [`Client`] over a [`Pipeline`].
pub struct PipelineClient {
    pipeline: Arc<Pipeline>,
}

impl PipelineClient {
    /// A client of a pipeline.
    pub fn new(pipeline: Arc<Pipeline>) -> Self {
        Self { pipeline }
    }

    async fn execute_item(&self, term: Term, source: EventSource, item: Item) -> Result<Arc<Record>, StatusError> {
        match item {
            Item::Single(write) => self.execute(term, source, write).await,
            Item::Replica(template, name) => Ok(self.pipeline.create_replica(&template, &name).await?.record),
        }
    }

    async fn execute(&self, term: Term, source: EventSource, write: Write) -> Result<Arc<Record>, StatusError> {
        let context = self.pipeline.context_of_write(source.0, term, &write);
        let trail = self.pipeline.begin_trail(&context, &write).await;
        let result = self.carry_out(context, source, write).await;
        if let Some(trail) = trail {
            self.pipeline.finish_trail(trail, result.as_ref().map(Some)).await;
        }
        Ok(result?.record)
    }

    async fn carry_out(
        &self,
        context: RequestContext,
        source: EventSource,
        write: Write,
    ) -> Result<Written, StatusError> {
        let pipeline = &self.pipeline;
        if write.resource == NODE_PORTS {
            return pipeline.write_port(&context, &write.name, write.kind).await;
        }
        pipeline.await_holds(write.resource, &write.namespace, &write.name).await;
        let target = pipeline.target(write.resource, &write.namespace, &write.name)?;
        let patch = |door, kind, body| {
            let (context, target) = (&context, &target);
            async move { pipeline.patch(context, target, door, &Patch { kind, body }).await }
        };
        let is_scaling = actors::is_scaling(source.0, &write);
        let written: Written = match write.kind {
            WriteKind::Create(object) => pipeline.create(&context, &target, object).await?,
            WriteKind::Update(object) => pipeline.update(&context, &target, Door::Main, object).await?,
            WriteKind::UpdateStatus(object) => pipeline.update(&context, &target, Door::Status, object).await?,
            WriteKind::ReplaceStatus { version, status } => {
                pipeline.replace_status(&context, &target, version, &status).await?
            }
            WriteKind::Patch(body) => {
                patch(if is_scaling { Door::Scale } else { Door::Main }, PatchType::Merge, body).await?
            }
            WriteKind::PatchStatus(body) if source.0 == "flowschema" => {
                Box::pin(apply_dangling(pipeline, &context, &target, body)).await?
            }
            WriteKind::PatchStatus(body) => patch(Door::Status, PatchType::Merge, body).await?,
            WriteKind::StrategicPatchStatus(body) => patch(Door::Status, PatchType::Strategic, body).await?,
            WriteKind::PatchPart { part, patch: body } => {
                let found = target.resource.subresource(part).and_then(|subresource| subresource.part);
                let unknown = || StatusError::internal(format!("{} has no {part}", target.resource.plural));
                patch(Door::Part(found.ok_or_else(unknown)?), PatchType::Merge, body).await?
            }
            WriteKind::Delete(options) => pipeline.delete(&context, &target, &delete_options(options)).await?,
            WriteKind::Bind { uid, node } => {
                let binding = binding(&target, &uid, &node);
                pipeline.bind(&context, &target, binding).await?
            }
            WriteKind::Finalize(namespace) => pipeline.finalize(&context, &target, namespace).await?,
        };
        Ok(written)
    }
}

/// Writes the FlowSchema controller's status patch as upstream does: as a forced apply of its
/// one condition. [`WriteKind`] cannot express an apply.
async fn apply_dangling(
    pipeline: &Pipeline,
    context: &RequestContext,
    target: &Target,
    mut body: Value,
) -> Result<Written, StatusError> {
    body["apiVersion"] = json!(target.resource.api_version());
    body["kind"] = json!(target.resource.kind);
    if let Some(conditions) = body["status"]["conditions"].as_array_mut() {
        conditions.retain(|condition| condition["type"] == "Dangling");
    }
    let field_manager = Arc::from("api-priority-and-fairness-config-consumer-v1");
    let context = RequestContext { field_manager, force: true, ..context.clone() };
    pipeline.patch(&context, target, Door::Status, &Patch { kind: PatchType::Apply, body }).await
}

fn delete_options(options: barque_runtime::DeleteOptions) -> DeleteOptions {
    DeleteOptions {
        grace_period_seconds: options.grace_period_seconds,
        uid: options.uid,
        resource_version: options.resource_version,
        propagation: options.propagation.map(|p| match p {
            barque_runtime::Propagation::Background => Propagation::Background,
            barque_runtime::Propagation::Foreground => Propagation::Foreground,
            barque_runtime::Propagation::Orphan => Propagation::Orphan,
        }),
        cascades: false,
        of_collection: false,
    }
}

fn binding(target: &Target, uid: &str, node: &str) -> barque_api::Object {
    let body = json!({
        "apiVersion": "v1", "kind": "Binding",
        "metadata": {"name": target.name, "namespace": target.namespace, "uid": uid},
        "target": {"apiVersion": "v1", "kind": "Node", "name": node},
    });
    match body {
        Value::Object(map) => barque_api::Object(map),
        _ => unreachable!("the literal above is an object"),
    }
}

#[async_trait]
impl Client for PipelineClient {
    async fn write(&self, term: Term, source: EventSource, write: Write) -> Result<Arc<Record>, StatusError> {
        self.execute(term, source, write).await
    }

    async fn write_all(
        &self,
        term: Term,
        source: EventSource,
        writes: Vec<Write>,
    ) -> Vec<Result<Arc<Record>, StatusError>> {
        // Each audit event needs its whole Pod.
        let items = if self.pipeline.audit_log().is_some() {
            writes.into_iter().map(Item::Single).collect()
        } else {
            self.pipeline.share_templates(&self.pipeline.context_of(source.0, Some(term)), writes)
        };
        futures::stream::iter(items.into_iter().map(|item| self.execute_item(term, source, item)))
            .buffered(MAX_CONCURRENT_WRITES)
            .collect()
            .await
    }

    async fn write_together(&self, term: Term, source: EventSource, binds: Vec<Write>) -> Result<(), StatusError> {
        let context = self.pipeline.context_of(source.0, Some(term));
        let mut bindings = Vec::with_capacity(binds.len());
        for write in &binds {
            let WriteKind::Bind { uid, node } = &write.kind else {
                let message = "only binds can be written together";
                return Err(StatusError::new(Reason::MethodNotAllowed, message));
            };
            let target = self.pipeline.target(write.resource, &write.namespace, &write.name)?;
            let binding = binding(&target, uid, node);
            bindings.push((target, binding));
        }
        let mut trails = Vec::new();
        for write in &binds {
            let trail = self.pipeline.begin_trail(&context, write).await;
            trails.extend(trail);
        }
        let result = self.pipeline.bind_together(&context, bindings).await;
        for trail in trails {
            self.pipeline.finish_trail(trail, result.as_ref().map(|()| None)).await;
        }
        result
    }
}
