//! Stores the guards that [`barque_runtime::ingress`] asks for.
//!
//! They are a file in the add-on's ConfigMap. While a Pod does not read that, or they do not fit, they are objects
//! with a Service. Either form goes only once the other is in place.

use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use barque_api::traefik::{self, GUARD, INGRESS_ROUTES, MIDDLEWARES, TLS_OPTIONS};
use barque_api::{INTERNAL_LABEL, Object, crd, hex};
use barque_runtime::ingress::{Addon, GUARD_FILE, GUARD_SOURCE, ROUTES};
use barque_runtime::{
    Batch, Controller, Event, EventSource, ObjectName, Picture, Reconcile, ReconcileContext, WriteKind,
};
use barque_store::Snapshot;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use super::manifests::{CONFIG_MAPS, DEPLOYMENTS, INGRESS_CLASSES, MANAGED_BY, NAME, NAMESPACE, SERVICES, has_fields};
use crate::patch;

const INGRESSES: &str = ROUTES[0];
const SECRETS: &str = "secrets";
/// Until a guard that was rejected is written again.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// For how long all Pods have had the file when the objects go. Traefik does not report that it has loaded it.
const OVERLAP: Duration = Duration::from_secs(10);
/// With any other value than its own name, external-dns skips an object.
const DNS_CONTROLLER: &str = "external-dns.alpha.kubernetes.io/controller";

pub struct Guards {
    /// Otherwise they are removed.
    is_enabled: bool,
    /// Since when the file is current, and read by all Pods. Losing this only delays the removal of objects.
    filed_since: Mutex<Option<Duration>>,
}

impl Guards {
    pub fn new(is_enabled: bool) -> Self {
        Self { is_enabled, filed_since: Mutex::new(None) }
    }

    /// Whether the file has been in place for [`OVERLAP`].
    fn has_settled(&self, is_filed: bool, now: Duration) -> bool {
        let mut since = self.filed_since.lock().unwrap_or_else(PoisonError::into_inner);
        *since = is_filed.then_some(since.unwrap_or(now).min(now));
        since.is_some_and(|since| now.saturating_sub(since) >= OVERLAP)
    }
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
                CONFIG_MAPS,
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

    fn woken_by(&self) -> &'static [&'static str] {
        if self.is_enabled {
            &[
                crd::STORAGE,
                "configmaps/traefik",
                "deployments.apps/traefik",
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
            CONFIG_MAPS | DEPLOYMENTS => &*key.object.name == NAME,
            SECRETS => is_beside(MIDDLEWARES) || is_beside(TLS_OPTIONS),
            SERVICES => &*key.object.name == NAME || ROUTES.into_iter().any(is_beside),
            _ => true,
        };
        if is_relevant { self.always() } else { Vec::new() }
    }

    fn reconcile(&self, context: &ReconcileContext, _key: &ObjectName) -> Reconcile {
        let snapshot = &*context.snapshot;
        let addon = match Addon::of(snapshot) {
            _ if !self.is_enabled => None,
            Some(addon) if addon.is_strict() => Some(addon),
            // Its Pods may still serve while the Deployment is restored or updated.
            _ => return Reconcile::done(),
        };
        let config = snapshot.find(CONFIG_MAPS, NAMESPACE, NAME);
        let config = config.filter(|it| it.object().label(MANAGED_BY.0) == Some(MANAGED_BY.1));
        let stored = config.and_then(|it| it.object().get(&["data", GUARD_FILE])).and_then(Value::as_str);
        let readers = addon.as_ref().map(Addon::guard_file_readers).unwrap_or_default();
        let file = addon.as_ref().filter(|_| readers.contains(&true)).and_then(Addon::guard_file);
        let is_current = stored == file.as_deref();
        let suffices = file.is_some() && config.is_some() && !readers.contains(&false);

        let has_settled = self.has_settled(suffices && is_current, context.running_for);
        let mut plan = if suffices {
            let removal = store_objects(snapshot, Vec::new());
            if has_settled || removal.writes.is_empty() {
                removal
            } else {
                Reconcile { requeue_after: Some(RETRY_INTERVAL), ..Reconcile::done() }
            }
        } else {
            store_objects(snapshot, addon.as_ref().map(objects).unwrap_or_default())
        };
        if let Some(record) = config.filter(|_| !is_current && (file.is_some() || plan.batches.is_empty())) {
            let change = json!({"metadata": {"uid": record.uid()}, "data": {GUARD_FILE: file}});
            plan.batches
                .push(Batch::of(vec![patch::write_to(CONFIG_MAPS, record, WriteKind::Patch(change))]).best_effort());
            plan.requeue_after = Some(RETRY_INTERVAL);
        }
        // Pods are not watched.
        if readers.contains(&true) && readers.contains(&false) {
            plan.requeue_after = Some(RETRY_INTERVAL);
        }
        plan
    }
}

/// Writes these guards, and deletes all others.
fn store_objects(snapshot: &Snapshot, wanted: Vec<(&'static str, Value)>) -> Reconcile {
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
    // Not part of the name, which must not change while a stored guard is in use.
    for (_, object) in &mut all {
        object["metadata"]["labels"][INTERNAL_LABEL] = json!("true");
        object["metadata"]["annotations"][DNS_CONTROLLER] = json!("barque");
    }
    all
}
