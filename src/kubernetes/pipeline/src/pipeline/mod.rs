//! The one way of a write: every verb of every kind, from outside and from
//! leader duties, goes through here.
//!
//! Each operation is a synchronous *plan* from a snapshot to a transaction;
//! `execute` runs plans: it proposes, and plans again when the world has
//! moved. An error that was found on a possibly old snapshot is only answered
//! after the same plan fails on a confirmed one.

mod accounts;
mod actors;
mod admission;
pub mod atomic;
mod bootstrap;
mod client;
mod client_audit;
mod create;
mod cron_jobs;
mod custom;
mod delete;
mod departure;
mod devices;
mod escalation;
mod execute;
mod failing_webhooks;
mod families;
mod forecast;
mod gate;
pub mod history;
mod ignored;
mod impersonation;
mod measured;
mod memo;
mod meta;
mod model;
mod network_policies;
mod patch;
mod pod_status;
mod pods;
mod quorum;
mod read;
pub mod releases;
mod requester;
mod scale;
mod services;
mod string_data;
mod template;
mod token_use;
mod unstored;
mod update;

#[cfg(test)]
mod tests;

use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use barque_api::world::World;
use barque_api::{Object, Registry, StatusError};
use barque_runtime::forecast::Forecaster;
use barque_store::Store;
use barque_teams::rights::Right;
pub use bootstrap::{ApiService, IDENTITY_LABEL, IDENTITY_NAMESPACE, MASTER_NAME, MasterIdentity, reconcile_rbac};
pub use client::PipelineClient;
pub use custom::{Converter, has_conversion_webhook, shown_locally};
pub use escalation::check as check_escalation;
pub use execute::{Written, is_stale_term, store_error};
pub use failing_webhooks::FailingWebhook;
pub use measured::Measurements;
pub use model::{encode_yaml, too_large};
pub use quorum::QuorumMonitor;
pub use read::{Consistency, too_large_revision};
pub use scale::scale_of;
pub use unstored::{Heard, Settle, name_kind};

use crate::admission::metrics::PluginMeter;
use crate::admission::{self as plugins, Parts};
use crate::audit;
use crate::auth::{Attributes, Authorizer, Authorizers, Decision, Identity, RbacAuthorizer, UserRules, authz};
use crate::options::PipelineOptions;
pub use crate::options::{Departure, WriteChecks};
use crate::outbound::{JsonCaller, Outbound};
pub use crate::request::{
    Admission, AdmissionRequest, Admitted, Answer, DeleteOptions, Door, FieldValidation, Fingerprint, Memo, NoAnswer,
    Notes, Operation, Patch, Permission, Propagation, Question, QuestionId, RequestContext, Retry, Target, dry_run,
};
pub use crate::shape::{shown, stored};

/// How long a refusal waits for what was written through other masters.
const NEWS_TIMEOUT: Duration = Duration::from_secs(3);

/// The pipeline. Cheap to share behind an [`Arc`].
pub struct Pipeline {
    store: Arc<dyn Store>,
    catalog: custom::Catalog,
    converter: Arc<dyn Converter>,
    world: World,
    options: PipelineOptions,
    authorizers: Arc<Authorizers>,
    rbac: Arc<RbacAuthorizer>,
    admission: Vec<Arc<dyn Admission>>,
    /// One for each of the plugins.
    meters: Vec<PluginMeter>,
    outbound: Arc<Outbound>,
    caller: Arc<dyn JsonCaller>,
    /// Held while failing webhooks are probed.
    probing_webhooks: Arc<tokio::sync::Mutex<()>>,
    gates: gate::Gates,
    delay_budget: atomic::DelayBudget,
    canonical_specs: pod_status::CanonicalSpecs,
    /// A plugin was added, whose `handles` may read any part of the old object.
    has_custom_admission: bool,
    quorum: Arc<QuorumMonitor>,
    // The last three need the pipeline first. What depends on one fails until it is set.
    forecaster: OnceLock<Arc<dyn Forecaster>>,
    measurements: OnceLock<Arc<dyn Measurements>>,
    /// The API server's, for what the leader does for a user. The authenticator may hold the pipeline.
    front: OnceLock<(Weak<dyn Identity>, Option<audit::Audit>)>,
}

impl Pipeline {
    /// A pipeline with the built-in admission plugins and the default
    /// authorizers.
    #[must_use]
    pub fn new(store: Arc<dyn Store>, registry: Arc<Registry>, world: World, options: PipelineOptions) -> Self {
        let rbac = Arc::new(RbacAuthorizer::default());
        let authorizers = Arc::new(Authorizers::standard(Arc::clone(&rbac)));
        let authorizer: Arc<dyn Authorizer> = Arc::clone(&authorizers) as _;
        let catalog = custom::Catalog::new(registry);
        let outbound = Arc::new(Outbound::new(Arc::clone(&store)));
        let parts = Parts {
            options: &options.admission,
            authorizer: &authorizer,
            registry: catalog.shared(),
            world: &world,
            reservations: &options.reserved,
            failures: &outbound.failures,
        };
        let admission = plugins::builtin(&parts);
        let meters = admission.iter().map(|plugin| PluginMeter::new(plugin.name())).collect();
        let caller = Arc::clone(&outbound) as _;
        let converter = Arc::clone(&outbound) as _;
        Self {
            store,
            catalog,
            converter,
            world,
            options,
            authorizers,
            rbac,
            admission,
            meters,
            outbound,
            caller,
            probing_webhooks: Arc::default(),
            gates: gate::Gates::default(),
            delay_budget: atomic::DelayBudget::default(),
            canonical_specs: pod_status::CanonicalSpecs::default(),
            has_custom_admission: false,
            quorum: Arc::default(),
            forecaster: OnceLock::new(),
            measurements: OnceLock::new(),
            front: OnceLock::new(),
        }
    }

    /// Says how users are authenticated and audited. Only the first call counts.
    pub fn serve_users(&self, identity: &Arc<dyn Identity>, log: Option<audit::Audit>) {
        self.front.get_or_init(|| (Arc::downgrade(identity), log));
    }

    /// Whether the rules of [`barque_teams`] hold.
    pub fn isolates_namespaces(&self) -> bool {
        self.options.admission.is_on(barque_teams::PLUGIN, true)
    }

    /// Refuses a user who lacks a right in the whole cluster, if namespaces are isolated.
    pub async fn require_right(&self, user: &crate::auth::User, right: Right) -> Result<(), StatusError> {
        if !self.isolates_namespaces() {
            return Ok(());
        }
        let asked = plugins::question(right, "");
        judge(user, &asked, self.decide_finally(user, &asked).await)
    }

    /// What makes requests fail quickly without a quorum.
    #[must_use]
    pub fn quorum(&self) -> &Arc<QuorumMonitor> {
        &self.quorum
    }

    /// The same pipeline with another authorizer.
    #[must_use]
    pub fn with_authorizer(self, authorizer: Arc<dyn Authorizer>) -> Self {
        self.authorizers.set(vec![authorizer]);
        self
    }

    /// Lets these decide from now on, in order, in place of the default ones.
    pub fn set_authorizers(&self, list: Vec<Arc<dyn Authorizer>>) {
        self.authorizers.set(list);
    }

    /// The authorizer by roles, to be one of several.
    #[must_use]
    pub fn rbac(&self) -> &Arc<RbacAuthorizer> {
        &self.rbac
    }

    /// The same pipeline with one more admission plugin, asked after the
    /// others but before the quotas: these charge what all have made of an
    /// object.
    #[must_use]
    pub fn with_admission(mut self, plugin: Arc<dyn Admission>) -> Self {
        let last = self.admission.iter().position(|other| other.name() == plugins::LAST);
        let place = last.unwrap_or(self.admission.len());
        self.meters.insert(place, PluginMeter::new(plugin.name()));
        self.admission.insert(place, plugin);
        self.has_custom_admission = true;
        self
    }

    /// The same pipeline with a client for conversion webhooks.
    #[must_use]
    pub fn with_converter(mut self, converter: Arc<dyn Converter>) -> Self {
        self.converter = converter;
        self
    }

    fn converter(&self) -> &Arc<dyn Converter> {
        &self.converter
    }

    /// The same pipeline with another way to webhooks.
    #[must_use]
    pub fn with_caller(mut self, caller: Arc<dyn JsonCaller>) -> Self {
        self.caller = caller;
        self
    }

    /// The client for other servers.
    #[must_use]
    pub fn outbound(&self) -> &Arc<Outbound> {
        &self.outbound
    }

    /// The store below.
    #[must_use]
    pub fn store(&self) -> &Arc<dyn Store> {
        &self.store
    }

    /// The kinds served at this moment; custom resources come and go.
    #[must_use]
    pub fn registry(&self) -> Arc<Registry> {
        self.catalog.registry(self.store.view())
    }

    /// Serves these kinds besides the custom ones from now on. Requests that
    /// have found their row go on with it.
    pub fn set_registry(&self, registry: Arc<Registry>) {
        self.catalog.set_base(registry, self.store.view());
    }

    /// Clock and randomness.
    #[must_use]
    pub fn world(&self) -> &World {
        &self.world
    }

    /// Options.
    #[must_use]
    pub fn options(&self) -> &PipelineOptions {
        &self.options
    }

    /// The target of a storage name (`pods`, `deployments.apps`), for callers
    /// inside the server.
    ///
    /// # Errors
    /// When no such kind is served.
    pub fn target(&self, storage: &str, namespace: &str, name: &str) -> Result<Target, StatusError> {
        let registry = self.registry();
        let row = registry
            .by_storage(storage)
            .ok_or_else(|| StatusError::internal(format!("no resource is stored as {storage:?}")))?;
        Ok(Target::new(row, namespace, name))
    }

    /// Whether a user may do something.
    #[must_use]
    pub fn decide(&self, user: &crate::auth::User, request: &Attributes) -> Decision {
        self.authorizers.authorize(user, request, &self.store.view().snapshot())
    }

    /// As [`Pipeline::decide`], but asks first whoever else must be asked.
    pub async fn decide_fully(&self, user: &crate::auth::User, request: &Attributes) -> Decision {
        let snapshot = self.store.view().snapshot();
        if self.authorizers.asks() {
            self.authorizers.prepare(user, request, &snapshot).await;
        }
        self.authorizers.authorize(user, request, &snapshot)
    }

    /// As [`Pipeline::decide_fully`], but refuses nothing that was allowed
    /// through another master a moment ago.
    pub async fn decide_finally(&self, user: &crate::auth::User, request: &Attributes) -> Decision {
        let decision = self.decide_fully(user, request).await;
        if decision == Decision::Allow || !self.hear_news().await {
            return decision;
        }
        self.decide_fully(user, request).await
    }

    /// Learns what was written through other masters, before somebody is
    /// refused. False if that takes too long, as without a quorum.
    pub async fn hear_news(&self) -> bool {
        self.quorum.read_barrier(&*self.store, NEWS_TIMEOUT).await.is_ok()
    }

    /// Adds to the authorizers' refusal the command that gives a team the missing role, if there is one.
    pub fn advise(&self, user: &crate::auth::User, request: &Attributes, mut refusal: StatusError) -> StatusError {
        let may = |asked: &Attributes| self.decide(user, asked) == Decision::Allow;
        refusal.message.push_str(&plugins::advice::on_role(&self.store.view().snapshot(), request, may));
        refusal
    }

    /// Why something that is allowed is allowed, "" if there is nothing to say.
    #[must_use]
    pub fn explain(&self, user: &crate::auth::User, request: &Attributes) -> String {
        self.authorizers.explain(user, request, &self.store.view().snapshot())
    }

    /// What is known of a user's permissions in a namespace.
    #[must_use]
    pub fn rules_of(&self, user: &crate::auth::User, namespace: &str) -> UserRules {
        self.authorizers.rules(user, namespace, &self.store.view().snapshot())
    }

    /// Refuses a write of a role or binding that would give away more than its
    /// author has.
    fn check_escalation(&self, request: &AdmissionRequest<'_>, object: &Object) -> Result<(), StatusError> {
        let ask = |user: &crate::auth::User, asked: &Attributes, snapshot: &barque_store::Snapshot| {
            self.authorizers.authorize(user, asked, snapshot)
        };
        check_escalation(&self.rbac, &ask, request, object)
    }

    /// Refuses what the user may not do.
    ///
    /// # Errors
    /// 403 in upstream's words.
    pub fn authorize(&self, context: &RequestContext, request: &Attributes) -> Result<(), StatusError> {
        if context.trusted || context.is_permitted(&request.texts()) {
            return Ok(());
        }
        judge(&context.user, request, self.decide(&context.user, request))
    }

    /// As [`Pipeline::authorize`], for a verb on a target.
    ///
    /// # Errors
    /// 403 in upstream's words.
    pub fn authorize_target(
        &self,
        context: &RequestContext,
        verb: &str,
        target: &Target,
        subresource: &str,
    ) -> Result<(), StatusError> {
        if context.trusted || context.is_permitted(&texts(verb, target, subresource)) {
            return Ok(());
        }
        self.authorize(context, &attributes(verb, target, subresource))
    }

    fn timeout(&self, context: &RequestContext) -> Duration {
        context.timeout.unwrap_or(self.options.write_timeout)
    }
}

/// A decision as an answer, and on the request's entry in the audit log.
pub fn judge(user: &crate::auth::User, request: &Attributes, decision: Decision) -> Result<(), StatusError> {
    match decision {
        Decision::Allow => {
            audit::annotate("authorization.k8s.io/decision", "allow");
            Ok(())
        }
        Decision::NoOpinion(reason) | Decision::Deny(reason) => {
            audit::annotate("authorization.k8s.io/decision", "forbid");
            audit::annotate("authorization.k8s.io/reason", reason.as_str());
            Err(authz::forbidden(user, request, &reason))
        }
    }
}

/// The authorizer's question about a target.
pub fn attributes(verb: &str, target: &Target, subresource: &str) -> Attributes {
    Attributes::from_texts(texts(verb, target, subresource))
}

/// What that question consists of. It has neither selectors nor a path.
fn texts<'a>(verb: &'a str, target: &'a Target, subresource: &'a str) -> authz::Texts<'a> {
    let (row, name) = (&target.resource, target.name.as_str());
    // A Namespace lies in itself.
    let namespace = if &*row.storage == "namespaces" { name } else { target.namespace.as_str() };
    [verb, &*row.group, &*row.version, &*row.plural, subresource, namespace, name, "", "", ""]
}
