//! Audit events for the writes of controllers, the scheduler and nodes, which make no HTTP request.

use std::sync::Arc;

use barque_api::StatusError;
use barque_runtime::{Write, WriteKind};
use serde_json::{Value, json};

use super::{Pipeline, RequestContext, Target, Written, actors, attributes, scale_of};
use crate::audit::{self, Stage, Trail};

/// The trail of a write that is under way.
pub(super) struct WriteTrail {
    trail: Arc<Trail>,
    target: Target,
}

impl Pipeline {
    /// Records that a write was received, if the policy wants it.
    pub(super) async fn begin_trail(&self, context: &RequestContext, write: &Write) -> Option<WriteTrail> {
        let log = self.audit_log()?;
        // Internal records are not resources of the API.
        let target = self.target(write.resource, &write.namespace, &write.name).ok()?;
        let (verb, subresource) = actors::request_of(&context.field_manager, write);
        let trail = log.trail(audit::Request {
            attributes: attributes(verb, &target, subresource),
            version: target.resource.version.to_string(),
            ..self.leaders_request(context, path(&target, verb, subresource))
        })?;
        if trail.wants_body()
            && let Some(body) = body(&write.kind)
        {
            trail.body(body);
        }
        trail.stage(Stage::RequestReceived, trail.received(), None).await;
        Some(WriteTrail { trail, target })
    }

    /// Records how a write has ended. Binds that were committed together have no results of their own.
    pub(super) async fn finish_trail(&self, open: WriteTrail, result: Result<Option<&Written>, &StatusError>) {
        let WriteTrail { trail, target } = open;
        let asked = trail.asked();
        let code = if asked.verb == "create" { 201 } else { 200 };
        let response = match result {
            Err(error) => (error.code(), Some(error.to_value())),
            Ok(None) => (code, None),
            Ok(Some(written)) => {
                for (key, value) in &written.annotations {
                    trail.annotate(key, value.clone());
                }
                let object = match asked.subresource.as_str() {
                    _ if !trail.wants_body() => None,
                    "binding" => None,
                    "scale" => Some(Value::Object(scale_of(&target.resource, &written.record).0)),
                    _ => audit::content(written.record.bytes()),
                };
                // The body of an update is a whole object, also where the controller sent a patch.
                if let Some(object) = object.as_ref().filter(|_| asked.verb == "update") {
                    trail.body(object.clone());
                }
                (code, object)
            }
        };
        trail.stage(Stage::ResponseComplete, self.world.now(), Some(response)).await;
    }
}

/// The path of the request that would make the same write.
fn path(target: &Target, verb: &str, subresource: &str) -> String {
    let row = &target.resource;
    let root = if row.group.is_empty() { "api" } else { "apis" };
    let scope = if target.namespace.is_empty() { "" } else { "namespaces" };
    let name = if verb == "create" && subresource.is_empty() { "" } else { target.name.as_str() };
    let version = row.api_version();
    let parts: [&str; 7] = [root, &version, scope, &target.namespace, &row.plural, name, subresource];
    parts.into_iter().filter(|part| !part.is_empty()).flat_map(|part| ["/", part]).collect()
}

fn body(kind: &WriteKind) -> Option<Value> {
    match kind {
        WriteKind::Create(object)
        | WriteKind::Update(object)
        | WriteKind::UpdateStatus(object)
        | WriteKind::Finalize(object) => Some(Value::Object(object.0.clone())),
        WriteKind::Patch(patch)
        | WriteKind::PatchStatus(patch)
        | WriteKind::StrategicPatchStatus(patch)
        | WriteKind::PatchPart { patch, .. } => Some(patch.clone()),
        WriteKind::ReplaceStatus { status, .. } => Some(json!({"status": status})),
        WriteKind::Bind { node, .. } => {
            Some(json!({"apiVersion": "v1", "kind": "Binding", "target": {"kind": "Node", "name": node}}))
        }
        WriteKind::Delete(_) => None,
    }
}
