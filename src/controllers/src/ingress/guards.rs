//! Stores the guards that [`barque_runtime::ingress`] asks for, and their Service.

use std::collections::BTreeSet;
use std::time::Duration;

use barque_api::traefik::{self, GUARD, INGRESS_ROUTES, MIDDLEWARES, TLS_OPTIONS};
use barque_api::{Object, crd, hex};
use barque_runtime::ingress::{Addon, GUARD_SOURCE, ROUTES};
use barque_runtime::{
    Batch, Controller, Event, EventSource, ObjectName, Picture, Reconcile, ReconcileContext, WriteKind,
};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use super::manifests::{DEPLOYMENTS, INGRESS_CLASSES, NAME, NAMESPACE, SERVICES, has_fields};
use crate::patch;

const INGRESSES: &str = ROUTES[0];
const SECRETS: &str = "secrets";
/// Until a guard that was rejected is written again.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

pub struct Guards {
    /// Otherwise they are removed.
    pub is_enabled: bool,
}

impl Controller for Guards {
    fn name(&self) -> &'static str {
        "ingress-guards"
    }

    fn source(&self) -> EventSource {
        EventSource("ingress-addon")
    }

    fn watches(&self) -> &'static [&'static str] {
        if self.is_enabled {
            &[
                crd::STORAGE,
                DEPLOYMENTS,
                INGRESS_CLASSES,
                INGRESSES,
                INGRESS_ROUTES,
                MIDDLEWARES,
                SECRETS,
                SERVICES,
                TLS_OPTIONS,
            ]
        } else {
            self.surveys()
        }
    }

    fn surveys(&self) -> &'static [&'static str] {
        &[INGRESS_CLASSES]
    }

    fn always(&self) -> Vec<ObjectName> {
        vec![ObjectName::new(NAMESPACE, GUARD.1)]
    }

    fn keys(&self, event: &Event, picture: &Picture) -> Vec<ObjectName> {
        let key = event.record.key();
        let is_beside = |storage: &str| picture.list(storage, Some(&*key.object.namespace)).next().is_some();
        let is_relevant = match &*key.resource {
            DEPLOYMENTS => &*key.object.name == NAME,
            SECRETS => is_beside(MIDDLEWARES) || is_beside(TLS_OPTIONS),
            SERVICES => &*key.object.name == NAME || ROUTES.into_iter().any(is_beside),
            _ => true,
        };
        if is_relevant { self.always() } else { Vec::new() }
    }

    fn reconcile(&self, context: &ReconcileContext, _key: &ObjectName) -> Reconcile {
        let snapshot = &*context.snapshot;
        let wanted = match Addon::of(snapshot) {
            _ if !self.is_enabled => Vec::new(),
            Some(addon) if addon.is_strict() => objects(&addon),
            // Its Pods may still serve while the Deployment is restored.
            _ => return Reconcile::done(),
        };
        let (mut kept, mut pending, mut changes) = (BTreeSet::new(), BTreeSet::<String>::new(), Vec::new());
        for (storage, value) in wanted {
            let object = Object::from_value(value).expect("guards are JSON objects");
            kept.insert(object.name().to_owned());
            let stored = snapshot.find(storage, NAMESPACE, object.name());
            if stored.is_some_and(|record| has_fields(&record.object().0, &object.0)) {
                continue;
            }
            pending.extend(object.label(GUARD_SOURCE).map(str::to_owned));
            changes.push(match stored {
                None => patch::create(storage, object),
                Some(record) => patch::write_to(storage, record, WriteKind::Patch(Value::Object(object.0))),
            });
        }
        let mut plan = Reconcile::done();
        if !changes.is_empty() {
            // A guard that is rejected must not hold up those of other routes.
            plan.batches.push(Batch::of(changes).best_effort());
            plan.requeue_after = Some(RETRY_INTERVAL);
        }
        for storage in [INGRESSES, INGRESS_ROUTES, SERVICES] {
            for record in snapshot.list(storage, Some(NAMESPACE)) {
                let object = record.object();
                // A route's old guards go only once its new ones exist.
                let is_needed =
                    kept.contains(object.name()) || object.label(GUARD_SOURCE).is_some_and(|it| pending.contains(it));
                if traefik::is_guard(object) && !is_needed && !object.is_terminating() {
                    plan.writes.push(patch::delete(storage, record));
                }
            }
        }
        plan
    }
}

/// A guard is named after its content, so a changed one is replaced.
fn objects(addon: &Addon<'_>) -> Vec<(&'static str, Value)> {
    let mut all: Vec<_> = addon.routes().into_iter().flat_map(|route| addon.guards(route)).collect();
    for (_, guard) in &mut all {
        let digest = Sha256::digest(guard.to_string());
        guard["metadata"]["name"] = json!(format!("{}-{}", GUARD.1, hex::encode(&digest[..10])));
    }
    if !all.is_empty() {
        // Without a selector it has no endpoints, and Traefik responds with 503.
        let metadata = json!({"name": GUARD.1, "namespace": NAMESPACE, "labels": {GUARD.0: GUARD.1}});
        let spec = json!({"clusterIP": "None", "ports": [{"port": 80}]});
        all.insert(0, (SERVICES, json!({"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": spec})));
    }
    all
}
