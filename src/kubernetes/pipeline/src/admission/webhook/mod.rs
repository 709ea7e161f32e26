//! Admission by webhooks: `MutatingWebhookConfiguration` and
//! `ValidatingWebhookConfiguration`.
//!
//! The plugins here are as synchronous as all others: they look the answers up
//! in the request's [`Memo`](crate::pipeline::Memo), and where one is missing
//! they leave the question there and give up. A cluster without webhook
//! configurations pays for two look-ups.
//!
//! Rules and messages: `k8s.io/apiserver/pkg/admission/plugin/webhook`.

mod conditions;
mod hooks;
mod review;
mod rules;
mod verdict;

#[cfg(test)]
mod tests;

use std::sync::Arc;

use arc_swap::ArcSwap;
use barque_api::patch::{self, PatchType};
use barque_api::upstream_wording::webhook_failure;
use barque_api::{Object, Registry, Resource, StatusError, managed};
use barque_store::Snapshot;
use hooks::{Hook, HookKind, Hooks};
pub(super) use review::{Review, namespace_of, take_back};
pub(super) use rules::{Asked, Rule};
use serde_json::json;
use verdict::Verdict;

use crate::admission::metrics;
use crate::audit::PATCHES;
use crate::auth::Authorizer;
use crate::outbound::ClientConfig;
use crate::outbound::failures::Failures;
pub use crate::request::Reinvocation;
use crate::request::{Admission, AdmissionRequest, Admitted, NoAnswer, Operation, Question, Retry};

/// Resources that webhooks are never asked about, so that a broken one can be
/// repaired.
const EXEMPT: &[&str] = &[
    "mutatingwebhookconfigurations",
    "validatingwebhookconfigurations",
    "validatingadmissionpolicies",
    "validatingadmissionpolicybindings",
    "mutatingadmissionpolicies",
    "mutatingadmissionpolicybindings",
];
/// Their group.
const EXEMPT_GROUP: &str = "admissionregistration.k8s.io";

/// What a webhook's answer comes to.
enum Reply {
    Verdict(Verdict),
    /// It did not answer, or not well; its policy decides.
    Failed(String),
    Waiting(Box<Question>),
}

struct Webhooks {
    kind: HookKind,
    hooks: Hooks,
    registry: Arc<ArcSwap<Registry>>,
    authorizer: Arc<dyn Authorizer>,
    failures: Arc<Failures>,
}

impl Webhooks {
    fn new(kind: HookKind, registry: Arc<ArcSwap<Registry>>, authorizer: Arc<dyn Authorizer>) -> Self {
        Self { kind, hooks: Hooks::new(kind), registry, authorizer, failures: Arc::default() }
    }

    /// The hooks that may have a say.
    fn of(&self, request: &AdmissionRequest<'_>) -> Option<Arc<Vec<Hook>>> {
        let hooks = self.hooks.of(request.snapshot)?;
        let row = &request.target.resource;
        if row.group == EXEMPT_GROUP && EXEMPT.contains(&&*row.plural) { None } else { Some(hooks) }
    }

    /// Whether no hook has a rule for the request.
    fn is_idle(&self, request: &AdmissionRequest<'_>) -> bool {
        self.of(request).is_none_or(|hooks| hooks.iter().all(|hook| self.matching_row(hook, request).is_none()))
    }

    /// The shape in which a hook wants to see the object; `None` if it does not.
    fn matches(
        &self,
        hook: &Hook,
        request: &AdmissionRequest<'_>,
        object: &Object,
    ) -> Result<Option<Arc<Resource>>, StatusError> {
        if !in_selected_namespace(hook, request, object)? || !selects_object(hook, request, object) {
            return Ok(None);
        }
        let Some(row) = self.matching_row(hook, request) else { return Ok(None) };
        match hook.conditions.hold(request, &row, object, &*self.authorizer) {
            Ok(true) => Ok(Some(row)),
            Ok(false) => Ok(None),
            Err(_) if hook.ignore_failures => Ok(None),
            Err(why) => Err(request.target.forbidden(&why)),
        }
    }

    fn matching_row(&self, hook: &Hook, request: &AdmissionRequest<'_>) -> Option<Arc<Resource>> {
        let requested = request.target.requested();
        let matches = |row: &Resource| {
            let asked = Asked {
                operation: request.operation,
                row,
                subresource: request.subresource,
                namespace: namespace_of(request),
            };
            hook.rules.iter().any(|rule| rule.matches(&asked))
        };
        if matches(requested) {
            return Some(Arc::clone(requested));
        }
        if !hook.equivalent {
            return None;
        }
        let registry = self.registry.load();
        let mut equivalents = registry.rows().iter().filter(|row| row.storage == requested.storage);
        equivalents.find(|row| matches(row)).cloned()
    }

    /// Asks one webhook about a review.
    fn reply(&self, hook: &Hook, request: &AdmissionRequest<'_>, review: Review) -> Result<Reply, StatusError> {
        if request.context.dry_run && !hook.dry_run {
            let why = format!("admission webhook {:?} does not support dry run", hook.name);
            return Err(StatusError::bad_request(why));
        }
        let Some(version) = hook.review_version else {
            let why = "webhook does not accept known AdmissionReview versions (v1, v1beta1)";
            return Ok(Reply::Failed(format!("could not create admission objects: {why}")));
        };
        let client = match &hook.client {
            Ok(client) => client,
            Err(error) => return Ok(Reply::Failed(format!("failed to call webhook: {error}"))),
        };
        let memo = &request.context.memo;
        let round = request.notes.round().to_string();
        let id = review.id(&hook.uid, &format!("{round} {:?}", self.kind));
        let uid = memo.uid_of(id);
        match memo.answer(id) {
            None => {
                let body = review.body(&uid, version);
                let webhook = (Arc::from(hook.name.as_str()), self.kind.step());
                let (client, timeout) = (Arc::clone(client), hook.timeout);
                let question = Question { id, client, body, timeout, retry: Retry::NEVER, webhook: Some(webhook) };
                Ok(Reply::Waiting(Box::new(question)))
            }
            Some(Err(NoAnswer { message, .. })) => Ok(Reply::Failed(format!("failed to call webhook: {message}"))),
            Some(Ok(document)) => Ok(match verdict::read(&document, &uid, self.kind, version) {
                Ok(verdict) => {
                    self.failures.clear(client);
                    Reply::Verdict(verdict)
                }
                Err(why) => {
                    self.failures.invalid_response(client);
                    Reply::Failed(why)
                }
            }),
        }
    }

    /// Passes on what a verdict says besides yes or no.
    ///
    /// # Errors
    /// When it says no.
    fn heed(&self, hook: &Hook, request: &AdmissionRequest<'_>, verdict: &Verdict) -> Result<(), StatusError> {
        for (key, value) in &verdict.annotations {
            request.notes.annotate(format!("{}/{key}", hook.name), value.as_str());
        }
        for warning in &verdict.warnings {
            request.notes.warn(warning.as_str());
        }
        if verdict.allowed {
            return Ok(());
        }
        metrics::refused(self.kind.step(), request.operation, &hook.name);
        Err(verdict::denied(&hook.name, &verdict.status))
    }

    /// What a hook's policy makes of a failure.
    fn failure(&self, hook: &Hook, index: usize, request: &AdmissionRequest<'_>, why: &str) -> Result<(), StatusError> {
        if !hook.ignore_failures {
            return Err(StatusError::internal(webhook_failure(&hook.name, why)));
        }
        let kind = match self.kind {
            HookKind::Mutating => "mutation",
            HookKind::Validating => "validating",
        };
        let round = request.notes.round();
        let key = format!("failed-open.{kind}.webhook.admission.k8s.io/round_{round}_index_{index}");
        request.notes.annotate(key, hook.name.as_str());
        Ok(())
    }
}

/// The client, name and configuration of each webhook, and whether its `failurePolicy` is `Fail`.
pub(crate) fn configured(snapshot: &Snapshot) -> Vec<(ClientConfig, String, String, bool)> {
    let mut all = Vec::new();
    for kind in [HookKind::Mutating, HookKind::Validating] {
        let Some(hooks) = Hooks::new(kind).of(snapshot) else { continue };
        all.extend(hooks.iter().filter_map(|hook| {
            let source = format!("{kind:?}WebhookConfiguration {}", hook.configuration);
            Some((hook.client.as_deref().ok()?.clone(), hook.name.clone(), source, !hook.ignore_failures))
        }));
    }
    all
}

fn in_selected_namespace(hook: &Hook, request: &AdmissionRequest<'_>, object: &Object) -> Result<bool, StatusError> {
    let is_namespace = &*request.target.resource.storage == "namespaces";
    let namespace = namespace_of(request);
    if hook.namespaces.is_everything() || (namespace.is_empty() && !is_namespace) {
        return Ok(true);
    }
    let writes = request.operation.is_write();
    if is_namespace && request.subresource.is_empty() && writes {
        // The namespace as it is going to be.
        return Ok(hook.namespaces.matches_object(object));
    }
    match request.snapshot.find("namespaces", "", namespace) {
        Some(record) => Ok(hook.namespaces.matches_object(record.object())),
        None => Err(StatusError::not_found("", "namespaces", namespace)),
    }
}

fn selects_object(hook: &Hook, request: &AdmissionRequest<'_>, object: &Object) -> bool {
    let selected = |object: &Object| object.get(&["metadata"]).is_some() && hook.objects.matches_object(object);
    hook.objects.is_everything()
        || (request.operation != Operation::Delete && selected(object))
        || request.old.is_some_and(selected)
}

/// Webhooks that know an older form of `managedFields` break them: then they
/// stay as they were.
fn keep_entries(request: &AdmissionRequest<'_>, before: &Object, after: &mut Object) {
    let path = ["metadata", "managedFields"];
    let (given, made) = (before.get(&path), after.get(&path));
    let Some(made) = made.filter(|made| !made.is_null() && Some(*made) != given) else { return };
    if let Err(why) = managed::check_entries(made) {
        request.notes.warn(format!(
            ".metadata.managedFields was in an invalid state after admission; this could be caused by an outdated \
             mutating admission controller; please fix your requests: {why}"
        ));
        match given.cloned() {
            Some(given) => after.set(&path, given),
            None => drop(after.remove(&path)),
        }
    }
}

/// Asks mutating webhooks, one after the other, each about what the one
/// before it made.
pub struct MutatingWebhooks(Webhooks);

impl MutatingWebhooks {
    /// The plugin; the registry says which kinds are the same in other shapes.
    #[must_use]
    pub fn new(registry: Arc<ArcSwap<Registry>>, authorizer: Arc<dyn Authorizer>) -> Self {
        Self(Webhooks::new(HookKind::Mutating, registry, authorizer))
    }

    pub(super) fn reporting_to(self, failures: &Arc<Failures>) -> Self {
        Self(Webhooks { failures: Arc::clone(failures), ..self.0 })
    }

    /// Applies a patch. True if it changed anything.
    fn apply(
        hook: &Hook,
        request: &AdmissionRequest<'_>,
        row: &Resource,
        shown_object: &serde_json::Value,
        operations: &serde_json::Value,
        object: &mut Object,
    ) -> Result<bool, StatusError> {
        let Ok(before) = Object::from_value(shown_object.clone()) else {
            return Err(StatusError::internal(format!(
                "admission webhook {:?} attempted to modify the object, which is not supported for this operation",
                hook.name
            )));
        };
        let mut after = patch::apply(PatchType::Json, &before, operations, None).map_err(|error| {
            let why = error.causes.first().map_or(&error.message, |cause| &cause.message);
            StatusError::internal(format!("the patch of admission webhook {:?}: {why}", hook.name))
        })?;
        if after == before {
            return Ok(false);
        }
        if (after.text(&["apiVersion"]), after.text(&["kind"]))
            != (before.text(&["apiVersion"]), before.text(&["kind"]))
        {
            return Err(StatusError::internal(format!(
                "admission webhook {:?} changed the kind of the object",
                hook.name
            )));
        }
        keep_entries(request, &before, &mut after);
        take_back(request, row, after, object).map_err(StatusError::internal)
    }
}

impl Admission for MutatingWebhooks {
    fn name(&self) -> &'static str {
        "MutatingAdmissionWebhook"
    }

    fn is_idle(&self, request: &AdmissionRequest<'_>) -> bool {
        self.0.is_idle(request)
    }

    fn mutate(&self, request: &AdmissionRequest<'_>, object: &mut Object) -> Result<(), StatusError> {
        let Some(hooks) = self.0.of(request) else { return Ok(()) };
        let (notes, memo) = (request.notes, &request.context.memo);
        let round = notes.round();
        let mut state = notes.webhooks.borrow_mut();
        if round > 0 && state.last.as_ref().is_some_and(|last| last != object) {
            state.changed();
        }
        let mut any = false;
        for (index, hook) in hooks.iter().enumerate() {
            let Some(row) = self.0.matches(hook, request, object)? else { continue };
            if round > 0 && !state.again.remove(&hook.uid) {
                continue;
            }
            any = true;
            let review = Review::for_webhook(request, &row, object);
            let shown_object = review.object().clone();
            let verdict = match self.0.reply(hook, request, review)? {
                Reply::Verdict(verdict) => verdict,
                Reply::Waiting(question) => return Err(memo.ask(vec![*question])),
                Reply::Failed(why) => {
                    self.0.failure(hook, index, request, &why)?;
                    continue;
                }
            };
            self.0.heed(hook, request, &verdict)?;
            let mut mutated = false;
            if let Some(operations) = &verdict.patch {
                mutated = Self::apply(hook, request, &row, &shown_object, operations, object)?;
                let key = format!("{PATCHES}round_{round}_index_{index}");
                let value = json!({
                    "configuration": hook.configuration, "webhook": hook.name, "patch": operations,
                    "patchType": "JSONPatch",
                });
                notes.annotate(key, value.to_string());
            }
            let key = format!("mutation.webhook.admission.k8s.io/round_{round}_index_{index}");
            let value = json!({"configuration": hook.configuration, "webhook": hook.name, "mutated": mutated});
            notes.annotate(key, value.to_string());
            if mutated {
                state.changed();
                notes.want_again();
            }
            if hook.reinvoke {
                state.asked.insert(hook.uid.clone());
            }
        }
        if any {
            state.last = Some(object.clone());
        }
        Ok(())
    }
}

/// Asks validating webhooks, all at once.
pub struct ValidatingWebhooks(Webhooks);

impl ValidatingWebhooks {
    /// The plugin; the registry says which kinds are the same in other shapes.
    #[must_use]
    pub fn new(registry: Arc<ArcSwap<Registry>>, authorizer: Arc<dyn Authorizer>) -> Self {
        Self(Webhooks::new(HookKind::Validating, registry, authorizer))
    }

    pub(super) fn reporting_to(self, failures: &Arc<Failures>) -> Self {
        Self(Webhooks { failures: Arc::clone(failures), ..self.0 })
    }
}

impl Admission for ValidatingWebhooks {
    fn name(&self) -> &'static str {
        "ValidatingAdmissionWebhook"
    }

    fn is_idle(&self, request: &AdmissionRequest<'_>) -> bool {
        self.0.is_idle(request)
    }

    fn validate(&self, request: &AdmissionRequest<'_>, object: &Object) -> Result<Admitted, StatusError> {
        let Some(hooks) = self.0.of(request) else { return Ok(Admitted::default()) };
        let (mut replies, mut waiting) = (Vec::new(), Vec::new());
        for (index, hook) in hooks.iter().enumerate() {
            let Some(row) = self.0.matches(hook, request, object)? else { continue };
            match self.0.reply(hook, request, Review::for_webhook(request, &row, object)) {
                Ok(Reply::Waiting(question)) => waiting.push(*question),
                reply => replies.push((index, hook, reply)),
            }
        }
        if !waiting.is_empty() {
            return Err(request.context.memo.ask(waiting));
        }
        // The first refusal is the answer, but the warnings of all are passed on.
        let mut refusal = None;
        for (index, hook, reply) in replies {
            let outcome = reply.and_then(|reply| match reply {
                Reply::Verdict(verdict) => self.0.heed(hook, request, &verdict),
                Reply::Failed(why) => self.0.failure(hook, index, request, &why),
                Reply::Waiting(_) => Ok(()),
            });
            refusal = refusal.or(outcome.err());
        }
        refusal.map_or_else(|| Ok(Admitted::default()), Err)
    }
}
