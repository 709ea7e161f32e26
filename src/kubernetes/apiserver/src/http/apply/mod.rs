//! `POST /barque/v1/apply`: several objects, all or nothing; and `/barque/v1/releases`.
//!
//! The routes need no permission of their own and grant none: each object is
//! authorized and audited as if it were applied alone.

mod changes;
mod first_pins;
mod history;
mod hooks;
mod options;
mod rollback;
mod status;

use std::sync::Arc;

use axum::body::Body;
use barque_api::budget::{Budget, no_memory};
use barque_api::manifest::{self, APPLY_PATH, MAX_OBJECTS, RejectionDetails};
use barque_api::routes::releases::{
    self, Apply, GetHooks, GetReleaseStatus, ListReleases, ListRevisions, Remove, ReportHooks, RollBack,
};
use barque_api::routes::{Right, Route as _, Spec};
use barque_api::schema::{Faults, Limits};
use barque_api::status::Cause;
use barque_api::yaml::decode_yaml_documents_within;
use barque_api::{Reason, StatusError};
use barque_pipeline::audit;
use barque_pipeline::audit::Trail;
use barque_pipeline::auth::proof::Proof;
use barque_pipeline::auth::{Attributes, User, impersonate};
use barque_pipeline::pipeline::atomic::{Applied, Change, Intent, Item, Outcome, Recorded, Trails};
use barque_pipeline::pipeline::releases::Asked;
use barque_pipeline::pipeline::{Consistency, Permission, RequestContext, atomic};
use http::{Response, StatusCode};
use options::{ReleaseOptions, refuse_unknown, switch};
use serde_json::{Value, json};

use super::Api;
use super::handle::{Call, method_not_allowed, no_such_resource};
use super::negotiate::{Accepted, BodyFormat, Offer, accepted, media_type, unsupported};
use super::path::{Route, parse};
use super::present::encode;
use super::respond::json_response;
use super::secrets::{self, SECRETS};

/// A misspelt `dryRun` must not commit, so other parameters are refused.
const PARAMETERS: [&str; 15] = [
    "fieldManager",
    "namespace",
    "dryRun",
    "force",
    "fieldValidation",
    "timeout",
    "pretty",
    "release",
    "releaseNamespace",
    "defaultName",
    "rollbackOnFailure",
    "prune",
    "healthTimeout",
    "stableFor",
    "hooks",
];
/// Characters of one object's error.
const MAX_MESSAGE_CHARS: usize = 4_096;
/// Errors that the message of a `Status` repeats from its causes.
const SUMMARIZED_ERRORS: usize = 10;

/// The request as it was authenticated, before any impersonation.
pub(super) struct Caller {
    pub request: audit::Request,
    pub proof: Proof,
}

pub(super) fn is_apply(route: &Route) -> bool {
    let Route::Own(path) = route else { return false };
    releases::ALL.iter().any(|spec| spec.right == Right::PerObject && spec.captures(path).is_some())
}

impl Api {
    pub(super) async fn apply(&self, call: &Call, caller: &Caller) -> Result<Response<Body>, StatusError> {
        let Route::Own(path) = parse(call.uri.path()) else { return Err(no_such_resource()) };
        let matches = |spec: &Spec| spec.captures(&path).filter(|_| spec.accepts(&call.method, &[]));
        if matches(Apply::SPEC).is_some() {
            return self.apply_objects(call, caller).await;
        }
        if let Some(parameters) = matches(RollBack::SPEC) {
            let RollBack { namespace, name, .. } = RollBack::decode(&parameters, &call.body)?;
            return self.roll_back(call, caller, &namespace, &name).await;
        }
        if let Some(parameters) = matches(Remove::SPEC) {
            let Remove { namespace, name, .. } = Remove::decode(&parameters, &call.body)?;
            return self.remove(call, caller, &namespace, &name).await;
        }
        if let Some(parameters) = matches(GetReleaseStatus::SPEC) {
            let route = GetReleaseStatus::decode(&parameters, &call.body)?;
            return self.release_status(call, caller, route).await;
        }
        if let Some(parameters) = matches(GetHooks::SPEC) {
            let route = GetHooks::decode(&[parameters, call.query.pairs()].concat(), &call.body)?;
            return self.get_hooks(call, route).await;
        }
        if let Some(parameters) = matches(ReportHooks::SPEC) {
            let route = ReportHooks::decode(&[parameters, call.query.pairs()].concat(), &call.body)?;
            return self.report_hooks(call, route).await;
        }
        let parameters = matches(ListRevisions::SPEC).or_else(|| matches(ListReleases::SPEC));
        let ListRevisions { namespace, name } =
            ListRevisions::decode(&parameters.ok_or_else(method_not_allowed)?, &call.body)?;
        self.release_history(call, &namespace, Some(name.as_str()).filter(|name| !name.is_empty())).await
    }

    async fn apply_objects(&self, call: &Call, caller: &Caller) -> Result<Response<Body>, StatusError> {
        refuse_unknown(&call.query, &PARAMETERS)?;
        let release = ReleaseOptions::parse(&call.query)?;
        let accepted = accepted(&call.headers, &call.query, Offer::Any)?;
        let mut request = call.writer("PatchOptions", true)?;
        if request.field_manager.is_empty() {
            return Err(StatusError::bad_request("the query parameter fieldManager is required"));
        }
        let (mut documents, mut faults) = self.read_objects(call)?;
        let namespace = call.query.get("namespace").filter(|name| !name.is_empty()).unwrap_or("default");
        let hooks = switch(&call.query, "hooks")?.then(|| hooks::take(call, &mut request, &mut documents, namespace));
        let (hooks, members) = (hooks.transpose()?.unwrap_or_default(), documents.len());
        // Hooks are items only until the release is identified.
        documents.extend_from_slice(&hooks.objects);
        faults.resize_with(documents.len(), Faults::default);
        let addresses = {
            let snapshot = self.pipeline.snapshot(Consistency::Linearizable).await?;
            atomic::resolve(&documents, namespace, &self.pipeline.registry(), &snapshot)
        };
        let mut items = Vec::with_capacity(documents.len());
        for ((document, address), faults) in documents.into_iter().zip(addresses).zip(faults) {
            let mut item = Item::new(&request, document, address);
            item.context.faults = faults;
            items.push(item);
        }
        let mut intent = None;
        if let Some(ReleaseOptions { name, namespace: home, is_default, policy, waits, prune }) = release {
            let asked = Asked { name: &name, is_default, namespace: home.as_deref(), context: namespace };
            let proof = caller.proof.clone().acting_as(&caller.request.user, impersonate::wanted(&call.headers)?);
            let intent = intent.insert(self.pipeline.intent(&request, &items, asked, policy, waits)?.proven_by(proof));
            intent.set_hooks(hooks, &items.split_off(members));
            if let Some(ticket) = call.headers.get(releases::TICKET_HEADER) {
                intent.began_at(ticket.to_str().unwrap_or_default().parse()?);
            }
            if prune {
                self.pipeline.prune(&request, &mut items, intent).await?;
            }
        }
        self.commit_items(call, caller, &accepted, &request, items, intent.as_ref()).await
    }

    /// Authorizes, commits and audits the items, and responds.
    async fn commit_items(
        &self,
        call: &Call,
        caller: &Caller,
        accepted: &Accepted,
        request: &RequestContext,
        mut items: Vec<Item>,
        intent: Option<&Intent>,
    ) -> Result<Response<Body>, StatusError> {
        let impersonated = impersonate::wanted(&call.headers)?;
        let mut trails = Trails::begin(self.audit.as_ref(), self.pipeline.world(), &caller.request, &items).await;
        for (index, item) in items.iter_mut().enumerate() {
            let Ok(address) = &item.address else { continue };
            let asked = Arc::clone(&address.attributes);
            match self.authorize_item(caller, impersonated.as_ref(), asked, trails.get(index)).await {
                Ok(permission) => {
                    item.context.user = Arc::clone(&permission.user);
                    item.context.permission = Some(permission);
                }
                Err(error) => item.address = Err(error),
            }
        }
        if call.uri.path() == APPLY_PATH && first_pins::may_repeat_tasks(&call.headers) {
            // The apply has just passed a read barrier.
            let snapshot = self.pipeline.snapshot(Consistency::Any).await?;
            for item in items.iter_mut().filter(|item| !item.deletes()) {
                if let Ok(address) = &item.address
                    && let Err(error) = first_pins::check(&snapshot, &address.key, &item.document)
                {
                    item.address = Err(error);
                }
            }
        }

        let (error, of_others) = match self.pipeline.apply_release(request, &mut items, intent).await {
            Ok((Outcome::Applied(results), recorded)) => {
                let mut body = self.results(&items, &results, request.dry_run, &mut trails).await;
                if intent.is_some() {
                    append_release(&mut body, &recorded);
                }
                body.push(b'}');
                return json_response(StatusCode::OK, accepted, self.options.gzip_threshold_bytes, body.into());
            }
            Ok((Outcome::Rejected, _)) => {
                let message = "not applied: another object of the request was rejected";
                let status = json!({"code": 424, "reason": "FailedDependency", "message": message});
                (rejection(&items), StatusError::of_status(status))
            }
            Err(error) => (error.clone(), error),
        };
        for (index, item) in items.iter().enumerate() {
            let own = item.error().unwrap_or(&of_others);
            trails.finish(index, item, own.code(), Some(&own.to_value())).await;
        }
        Err(error)
    }

    /// The objects of the body, and the duplicate keys of each. All documents
    /// share one decoding budget.
    fn read_objects(&self, call: &Call) -> Result<(Vec<Value>, Vec<Faults>), StatusError> {
        let (documents, is_json) = match media_type(&call.headers).as_str() {
            "application/json" => (vec![call.decode(BodyFormat::Json, self)?], true),
            "" | "application/yaml" | "application/apply-patch+yaml" => {
                let reserve = |bytes: usize| call.memory.grow(bytes);
                let limits = Limits { max_bytes: self.options.body_limit(APPLY_PATH), ..Limits::default() };
                (decode_yaml_documents_within(&call.body, limits, &Budget::pooled(&reserve))?, false)
            }
            _ => return Err(unsupported("application/json, application/yaml")),
        };
        let (mut objects, mut faults) = (Vec::new(), Vec::new());
        for mut document in documents {
            for object in manifest::objects(document.value) {
                if objects.len() == MAX_OBJECTS {
                    let why = format!("a request may hold at most {MAX_OBJECTS} objects; nothing was changed");
                    return Err(StatusError::new(Reason::RequestEntityTooLarge, why));
                }
                // Those of a List are reported once, with its first item.
                let twice = std::mem::take(&mut document.duplicates);
                faults.push(if is_json { Faults::of_merge_patch(&twice) } else { Faults::of_configuration(twice) });
                objects.push(object);
            }
        }
        if objects.is_empty() {
            return Err(StatusError::bad_request("the request holds no objects"));
        }
        // For the staged objects and the transaction.
        if !call.memory.grow(2 * call.body.len()) {
            return Err(no_memory());
        }
        Ok((objects, faults))
    }

    /// The right to impersonate may be limited to some resources, so it is
    /// checked for each object too.
    async fn authorize_item(
        &self,
        caller: &Caller,
        impersonated: Option<&User>,
        asked: Arc<Attributes>,
        trail: Option<Arc<Trail>>,
    ) -> Result<Permission, StatusError> {
        let mut user = Arc::clone(&caller.request.user);
        if let Some(wanted) = impersonated {
            let acts_as = self.pipeline.act_as(&user, wanted, &asked).await?;
            if let Some(trail) = &trail {
                trail.acts_as(&acts_as.user, acts_as.constraint);
            }
            user = acts_as.user;
        }
        audit::within(trail, self.ask(&user, &asked)).await?;
        Ok(Permission { user, asked })
    }

    /// The response as JSON, without its closing brace. Only one object is decoded at a time.
    async fn results(&self, items: &[Item], results: &[Applied], dry_run: bool, trails: &mut Trails) -> Vec<u8> {
        let mut body = format!(r#"{{"dryRun":{dry_run},"items":["#).into_bytes();
        for (index, (item, applied)) in items.iter().zip(results).enumerate() {
            let (result, code) = match applied.change {
                Change::Created => ("created", StatusCode::CREATED),
                // It waits for its finalizers.
                Change::Configured if item.deletes() => ("deleted", StatusCode::OK),
                Change::Configured => ("configured", StatusCode::OK),
                Change::Unchanged => ("unchanged", StatusCode::OK),
                Change::Deleted => ("deleted", StatusCode::OK),
            };
            let mut entry = json!({"name": item.display(), "result": result});
            if applied.revision.0 > 0 {
                entry["resourceVersion"] = json!(applied.revision.to_string());
            }
            if !item.report.warnings.is_empty() {
                entry["warnings"] = json!(item.report.warnings);
            }
            // The right to delete is not the right to read.
            if !item.deletes() {
                let is_hidden = match item.address.as_ref().ok().map(|address| &address.key) {
                    Some(key) if &*key.resource == SECRETS => {
                        !self.may_get_secret(&item.context.user, &key.object.namespace, &key.object.name).await
                    }
                    _ => false,
                };
                let (new, old) =
                    (self.pipeline.applied_object(applied).await, self.pipeline.previous_object(applied).await);
                for (field, object) in [("object", new), ("previous", old)] {
                    let Some(mut object) = object else { continue };
                    if is_hidden {
                        secrets::remove_values(&mut object);
                    }
                    entry[field] = Value::Object(object.0);
                }
            }
            trails.finish(index, item, code.as_u16(), entry.get("object")).await;
            // These come last, and are listed in `pruned`.
            if item.is_pruned() {
                continue;
            }
            if index > 0 {
                body.push(b',');
            }
            body.extend_from_slice(&encode(&entry));
        }
        body.push(b']');
        body
    }
}

/// Adds the fields about the release to an open JSON object.
fn append_release(body: &mut Vec<u8>, recorded: &Recorded) {
    let new = recorded.release.as_ref().filter(|_| recorded.created);
    let mut fields = vec![
        ("warnings", json!(recorded.warnings)),
        ("pruned", json!(new.map_or(&[][..], |new| new.pruned.as_slice()))),
        ("kept", json!(new.map_or(&[][..], |new| new.kept.as_slice()))),
    ];
    if let Some(release) = &recorded.release {
        let (namespace, name, revision) = (&release.namespace, &release.name, release.revision);
        let summary = json!({"namespace": namespace, "name": name, "revision": revision, "created": recorded.created});
        fields.push(("release", summary));
    }
    for (name, value) in fields {
        body.extend_from_slice(format!(r#","{name}":{value}"#).as_bytes());
    }
}

/// One `Status` with a cause for each rejected object. It has their reason if they
/// agree, and otherwise `Invalid`.
fn rejection(items: &[Item]) -> StatusError {
    let (mut causes, mut reasons, mut details) = (Vec::new(), Vec::new(), Vec::new());
    for (index, item) in items.iter().enumerate() {
        let Some(error) = item.error() else { continue };
        let message = format!("{}: {}", item.display(), error.message).chars().take(MAX_MESSAGE_CHARS).collect();
        causes.push(Cause { reason: error.reason.as_str().to_owned(), message, field: format!("items[{index}]") });
        reasons.push(error.reason);
        details.push(RejectionDetails::new(item.display().chars().take(MAX_MESSAGE_CHARS).collect(), error));
    }
    reasons.dedup();
    let reason = if let [only] = reasons[..] { only } else { Reason::Invalid };
    let first: Vec<&str> = causes.iter().take(SUMMARIZED_ERRORS).map(|cause| cause.message.as_str()).collect();
    let message =
        format!("{} of {} objects rejected, nothing was changed: {}", causes.len(), items.len(), first.join("; "));
    let mut status = StatusError { causes, ..StatusError::new(reason, message) }.to_value();
    // `Cause` has only the fields that Kubernetes defines.
    for (index, details) in details.iter().enumerate() {
        status["details"]["causes"][index]["details"] = json!(details);
    }
    StatusError::of_status(status)
}
