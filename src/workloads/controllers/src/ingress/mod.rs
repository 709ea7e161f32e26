//! Installs Traefik as the cluster's ingress controller, restores its objects
//! when they are changed or deleted, and removes them when it is disabled.
//! Fields that the manifests do not set belong to users.

mod ca;
mod challenges;
mod edits;
mod guards;
mod manifests;
mod placement;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use async_trait::async_trait;
use barque_api::traefik::RESOURCES;
use barque_config::{IngressAddon, TraefikOptions};
use barque_runtime::{
    Controller, Duty, DutyContext, Event, EventSource, EventType, ObjectName, Picture, Reconcile, ReconcileContext,
    Write, WriteKind, run_controller,
};
use barque_store::{EventKind, Record, Snapshot};
use serde_json::{Value, json};

pub use self::challenges::answers_challenges;
pub use self::edits::undone_edit;
use self::guards::Guards;
use self::manifests::{
    Additions, BINDINGS, BUDGETS, CONFIG_MAPS, DEPLOYMENTS, GATEWAY_CLASSES, INGRESS_CLASSES, MANAGED_BY, Manifest,
    NAME, NAMESPACE, ROLES, SERVICE_ACCOUNTS, SERVICES, has_fields,
};
use self::placement::{Placement, eligible_zone};
use crate::patch;

const DEFINITIONS: &str = "customresourcedefinitions.apiextensions.k8s.io";
const DEFAULT_CLASS: &str = "ingressclass.kubernetes.io/is-default-class";

/// The duty `ingress`, which brings the add-on and the guards of its routes into their desired state.
#[derive(Debug, Clone)]
pub struct IngressDuty(Installer);

impl IngressDuty {
    /// With `acme`, ACME's HTTP-01 challenges are forwarded to the masters.
    pub fn new(addon: IngressAddon, acme: bool) -> Self {
        Self(Installer { addon, acme })
    }

    fn controllers(&self) -> Vec<Arc<dyn Controller>> {
        let is_enabled = matches!(self.0.addon, IngressAddon::Installed(_));
        vec![Arc::new(self.0.clone()), Arc::new(Guards::new(is_enabled))]
    }
}

#[async_trait]
impl Duty for IngressDuty {
    fn name(&self) -> &'static str {
        self.0.name()
    }

    async fn run(&self, context: DutyContext) {
        let running = self.controllers().into_iter().map(|controller| run_controller(controller, context.clone()));
        futures::future::join_all(running).await;
    }
}

#[derive(Debug, Clone)]
struct Installer {
    addon: IngressAddon,
    acme: bool,
}

impl Controller for Installer {
    fn name(&self) -> &'static str {
        "ingress"
    }

    fn source(&self) -> EventSource {
        EventSource("ingress-addon")
    }

    fn watches(&self) -> &'static [&'static str] {
        match &self.addon {
            IngressAddon::Installed(_) => &[
                "nodes",
                BINDINGS,
                BUDGETS,
                CONFIG_MAPS,
                DEFINITIONS,
                DEPLOYMENTS,
                GATEWAY_CLASSES,
                INGRESS_CLASSES,
                ROLES,
                SERVICE_ACCOUNTS,
                SERVICES,
            ],
            IngressAddon::Removed => &[INGRESS_CLASSES],
        }
    }

    fn woken_by(&self) -> &'static [&'static str] {
        match &self.addon {
            IngressAddon::Installed(_) => &[
                "nodes",
                BINDINGS,
                BUDGETS,
                "configmaps/kube-root-ca.crt",
                "configmaps/traefik",
                DEFINITIONS,
                "deployments.apps/traefik",
                GATEWAY_CLASSES,
                INGRESS_CLASSES,
                ROLES,
                "serviceaccounts/traefik",
                "services/traefik",
            ],
            IngressAddon::Removed => self.watches(),
        }
    }

    fn surveys(&self) -> &'static [&'static str] {
        &[INGRESS_CLASSES]
    }

    fn always(&self) -> Vec<ObjectName> {
        vec![ObjectName::new(NAMESPACE, NAME)]
    }

    fn keys(&self, event: &Event, _picture: &Picture) -> Vec<ObjectName> {
        let key = event.record.key();
        let relevant = match (&*key.resource, &event.previous) {
            ("nodes", Some(previous)) if event.kind != EventKind::Deleted => {
                eligible_zone(previous) != eligible_zone(&event.record)
            }
            ("nodes", _) => true,
            (CONFIG_MAPS, _) if key.object == ObjectName::new(NAMESPACE, ca::BUNDLE) => true,
            _ => [NAME, GATEWAY_CLASSES].contains(&&*key.object.name) || RESOURCES.contains(&&*key.object.name),
        };
        if relevant { self.always() } else { Vec::new() }
    }

    fn reconcile(&self, context: &ReconcileContext, _key: &ObjectName) -> Reconcile {
        let snapshot = &*context.snapshot;
        match &self.addon {
            IngressAddon::Installed(_) if snapshot.count("nodes") == 0 => Reconcile::done(),
            IngressAddon::Installed(options) => install(snapshot, options, self.acme),
            IngressAddon::Removed => {
                let mut all = manifests::all(&TraefikOptions::default(), &Additions::default(), &Placement::default());
                all.push(manifests::gateway_class());
                let writes = all.iter().rev().filter_map(|manifest| remove(snapshot, manifest)).collect();
                Reconcile { writes, ..Reconcile::done() }
            }
        }
    }
}

fn install(snapshot: &Snapshot, options: &TraefikOptions, acme: bool) -> Reconcile {
    let is_defined = |name: &str| {
        snapshot.find(DEFINITIONS, "", name).is_some_and(|it| it.object().has_condition("Established", "True"))
    };
    let mut plan = Reconcile::done();
    let additions = Additions {
        route: acme.then(|| (challenges::ROUTE, challenges::marker(snapshot))),
        has_definitions: RESOURCES.into_iter().all(is_defined),
    };
    let mut all = manifests::all(options, &additions, &Placement::of(snapshot));
    if let Some(deployment) = all.iter_mut().find(|it| it.resource == DEPLOYMENTS) {
        ca::follow(snapshot, &mut deployment.object);
    }
    // Mixing with a user's own Traefik would break both, and could grant it access to all Secrets.
    for manifest in &all {
        if let Some(record) = stored(snapshot, manifest).filter(|record| !is_managed(record)) {
            let message = "The ingress add-on is paused because it does not manage this object: \
                delete the object, or set ingress.enabled to false";
            plan.events.push(patch::note(manifest.resource, record, EventType::Warning, "AddonConflict", message));
        }
    }
    if !plan.events.is_empty() {
        return plan;
    }
    plan.writes.extend(all.into_iter().filter_map(|manifest| ensure(snapshot, manifest)));

    if !options.gateway_api {
        plan.writes.extend(remove(snapshot, &manifests::gateway_class()));
    } else if is_defined(GATEWAY_CLASSES) {
        plan.writes.extend(ensure(snapshot, manifests::gateway_class()));
    } else if let Some(record) = snapshot.find(DEPLOYMENTS, NAMESPACE, NAME) {
        let message = "ingress.gatewayApi is set, but the Gateway API's CRDs are not installed";
        plan.events.push(patch::note(DEPLOYMENTS, record, EventType::Warning, "GatewayApiMissing", message));
    }
    plan
}

fn stored<'a>(snapshot: &'a Snapshot, manifest: &Manifest) -> Option<&'a Arc<Record>> {
    snapshot.find(manifest.resource, manifest.object.namespace(), NAME)
}

fn is_managed(record: &Record) -> bool {
    record.object().label(MANAGED_BY.0) == Some(MANAGED_BY.1)
}

fn ensure(snapshot: &Snapshot, mut manifest: Manifest) -> Option<Write> {
    let Some(record) = stored(snapshot, &manifest) else {
        // Set only at creation, so that users can choose another default.
        let is_default = |class: &Arc<Record>| class.object().annotation(DEFAULT_CLASS) == Some("true");
        if manifest.resource == INGRESS_CLASSES && !snapshot.list(INGRESS_CLASSES, None).any(is_default) {
            patch::annotate(&mut manifest.object, DEFAULT_CLASS, Some("true"));
        }
        return Some(patch::create(manifest.resource, manifest.object));
    };
    if !is_managed(record) || has_fields(&record.object().0, &manifest.object.0) {
        return None;
    }
    let mut fields = Value::Object(manifest.object.0);
    fields["metadata"]["uid"] = json!(record.uid());
    Some(patch::write_to(manifest.resource, record, WriteKind::Patch(fields)))
}

fn remove(snapshot: &Snapshot, manifest: &Manifest) -> Option<Write> {
    let record = stored(snapshot, manifest).filter(|record| is_managed(record) && !record.object().is_terminating())?;
    Some(patch::delete(manifest.resource, record))
}
