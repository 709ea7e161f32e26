//! The hooks in an apply, and `/barque/v1/releases/NAMESPACE/NAME/hooks`.

use axum::body::Body;
use barque_api::failure_output::FailureOutput;
use barque_api::hooks::{Hooks, KIND, Outcome, Run};
use barque_api::manifest::MAX_OBJECTS;
use barque_api::routes::invalid_body;
use barque_api::routes::releases::{GetHooks, ReportHooks};
use barque_api::{Reason, StatusError};
use barque_pipeline::auth::{Attributes, Decision, User};
use barque_pipeline::pipeline::releases::Release;
use barque_pipeline::pipeline::{Consistency, Fingerprint, RequestContext, atomic, releases};
use barque_store::Snapshot;
use http::Response;
use serde::Deserialize as _;
use serde_json::{Value, json};

use super::options::refuse_unknown;
use crate::http::Api;
use crate::http::handle::Call;

const MAX_BYTES: usize = 1 << 20;
/// A hook may run before and after an upgrade.
const MAX_RUNS: usize = 2 * MAX_OBJECTS;

/// Takes the hooks from the end of an apply's documents.
pub(super) fn take(
    call: &Call,
    request: &mut RequestContext,
    documents: &mut Vec<Value>,
    namespace: &str,
) -> Result<Hooks, StatusError> {
    let Some(last) = documents.pop().filter(|last| last["kind"] == KIND && call.query.get("release").is_some()) else {
        let why = format!("hooks needs the query parameter release, and a last document of kind {KIND}");
        return Err(StatusError::bad_request(why));
    };
    let mut hooks = Hooks::deserialize(&last).map_err(invalid_body)?;
    if hooks.objects.len() > MAX_OBJECTS || hooks.runs.len() > MAX_RUNS || last.to_string().len() > MAX_BYTES {
        let why = format!("a release may have at most {MAX_OBJECTS} hooks in {MAX_BYTES} bytes; nothing was changed");
        return Err(StatusError::new(Reason::RequestEntityTooLarge, why));
    }
    (hooks.author, hooks.namespace) = (call.user.name.clone(), namespace.to_owned());
    // A repeated command has the same manifests, but other runs.
    if let Some(fingerprint) = &mut request.fingerprint {
        let manifests = serde_json::to_vec(&(&*documents, &hooks.objects)).map_err(invalid_body)?;
        *fingerprint = Fingerprint::of(call.query.pairs(), &manifests);
    }
    Ok(hooks)
}

impl Api {
    async fn revision_to_continue(
        &self,
        user: &User,
        snapshot: &Snapshot,
        namespace: &str,
        name: &str,
        revision: u64,
    ) -> Result<Release, StatusError> {
        let all = releases::read_list(snapshot, namespace, Some(name))?;
        if let Some(release) = all.into_iter().find(|release| release.revision == revision)
            && self.pipeline.may_all(user, "patch", &release).await
        {
            return Ok(release);
        }
        let why = format!("release {namespace}/{name} has no revision {revision} whose objects you may patch");
        Err(StatusError::new(Reason::NotFound, why))
    }

    pub(super) async fn get_hooks(&self, call: &Call, route: GetHooks) -> Result<Response<Body>, StatusError> {
        let snapshot = self.pipeline.snapshot(Consistency::Linearizable).await?;
        let release =
            self.revision_to_continue(&call.user, &snapshot, &route.namespace, &route.name, route.revision).await?;
        let mut hooks = release.hooks(&snapshot)?.unwrap_or_default();
        // The history shows it, to those who may read the log.
        hooks.output = None;
        let is_own = hooks.author == call.user.name;
        let addresses = atomic::resolve(&hooks.objects, &hooks.namespace, &self.pipeline.registry(), &snapshot);
        for address in addresses {
            let Ok(address) = address else { continue };
            let asked = Attributes { verb: "get".to_owned(), ..Attributes::clone(&address.attributes) };
            if !is_own && self.pipeline.decide_fully(&call.user, &asked).await != Decision::Allow {
                let why = format!("revision {} has hooks that this user cannot get", route.revision);
                return Err(StatusError::new(Reason::Forbidden, why));
            }
        }
        let mut body = json!(hooks);
        body["own"] = json!(is_own);
        self.plain_document(call, &body)
    }

    pub(super) async fn report_hooks(&self, call: &Call, route: ReportHooks) -> Result<Response<Body>, StatusError> {
        refuse_unknown(&call.query, &["revision", "timeout", "pretty"])?;
        let snapshot = self.pipeline.snapshot(Consistency::Linearizable).await?;
        let release =
            self.revision_to_continue(&call.user, &snapshot, &route.namespace, &route.name, route.revision).await?;
        let runs = Vec::<Run>::deserialize(&route.body["runs"]).map_err(invalid_body)?;
        if runs.len() > MAX_RUNS {
            return Err(StatusError::bad_request(format!("a request may hold at most {MAX_RUNS} runs")));
        }
        let output = Option::<FailureOutput>::deserialize(&route.body["output"]).map_err(invalid_body)?;
        if output.is_some() && runs.iter().all(|run| run.outcome != Outcome::Failed) {
            return Err(StatusError::bad_request("output needs a run that has failed"));
        }
        let request = call.writer("PatchOptions", true)?;
        self.pipeline.report_hooks(&request, &release, runs, output.as_ref()).await?;
        // Commands of 0.6.0 read `keepsOutput`.
        self.plain_document(call, &if output.is_some() { json!({"keepsOutput": true}) } else { json!({}) })
    }
}
