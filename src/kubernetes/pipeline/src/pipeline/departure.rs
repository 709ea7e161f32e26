//! What a node takes with it when it is drained or deleted. Another crate knows that; this tells the client.

use barque_api::{Object, Reason, StatusError};
use barque_store::{Record, Snapshot};
use serde_json::Value;

use super::{AdmissionRequest, Operation, Pipeline, RequestContext};
use crate::options::Departure;

const UNSCHEDULABLE: &[&str] = &["spec", "unschedulable"];
const RETRY_AFTER_SECONDS: u32 = 5;

impl Pipeline {
    fn departure(&self, snapshot: &Snapshot, node: &str) -> Departure {
        self.options.checks.departure.map(|check| check(snapshot, node, self.world.now())).unwrap_or_default()
    }

    /// Never a refusal: the machine may be gone already.
    pub(super) fn warn_of_departure(&self, request: &AdmissionRequest<'_>, object: &Object) {
        if &*request.target.resource.storage != "nodes" || !request.subresource.is_empty() {
            return;
        }
        let is_cordoned = |node: &Object| node.get(UNSCHEDULABLE) == Some(&Value::Bool(true));
        let leaves = match request.operation {
            Operation::Delete => true,
            Operation::Update => is_cordoned(object) && !request.old.is_some_and(is_cordoned),
            Operation::Create | Operation::Connect => false,
        };
        if leaves && let Some(warning) = self.departure(request.snapshot, object.name()).warning {
            request.notes.warn(warning);
        }
    }

    /// Makes a drain wait. The message names no image, because a team may evict its own Pods.
    pub(super) fn check_handover(
        &self,
        context: &RequestContext,
        snapshot: &Snapshot,
        pod: &Record,
    ) -> Result<(), StatusError> {
        let name = pod.object().text(&["spec", "nodeName"]);
        let unschedulable = snapshot.find("nodes", "", name).and_then(|node| node.field(UNSCHEDULABLE));
        let is_drained = unschedulable == Some(Value::Bool(true)) && !context.dry_run && !pod.object().is_terminating();
        if !is_drained || !self.departure(snapshot, name).is_handing_over {
            return Ok(());
        }
        let why = format!("node {name} is still copying shipped images to another node");
        let mut error = StatusError::new(Reason::TooManyRequests, why);
        error.retry_after_seconds = Some(RETRY_AFTER_SECONDS);
        Err(error)
    }
}
