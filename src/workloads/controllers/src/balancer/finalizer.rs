//! The cleanup finalizer of LoadBalancer Services, which Kubernetes' clients expect.
//!
//! All state of a load balancer is in its Service, so removal waits for nothing. It
//! is a controller of its own, which runs whatever is switched off: a finalizer that
//! nobody removes would keep a Service, and its namespace, for ever. Clouds'
//! controllers use the same name, and their finalizers are left alone.

use std::sync::Arc;

use async_trait::async_trait;
use barque_api::Object;
use barque_api::validation::Fields as _;
use barque_runtime::{
    Controller, Duty, DutyContext, Event, EventSource, ObjectName, Picture, Reconcile, ReconcileContext, Write,
    WriteKind, run_controller,
};
use serde_json::{Value, json};

use crate::balancer::controller::{SERVICES, mentions};
use crate::balancer::status;

const FINALIZER: &str = "service.kubernetes.io/load-balancer-cleanup";
/// Name of the controller, and its field manager.
const NAME: &str = "service-lb-finalizer";

/// The controller, as a leader duty. It always removes the finalizers that it added
/// and no longer wants.
#[derive(Debug, Clone, Copy)]
pub struct CleanupFinalizer {
    /// Whether this master serves LoadBalancer Services.
    pub serves: bool,
}

impl CleanupFinalizer {
    /// The finalizers that a Service should have; `None` if it has them.
    fn wanted(self, service: &Object) -> Option<Vec<&str>> {
        let mut finalizers = service.finalizers();
        let is_present = finalizers.contains(&FINALIZER);
        let is_served = self.serves && status::is_ours(service);
        if is_served && !service.is_terminating() {
            finalizers.push(FINALIZER);
            return (!is_present).then_some(finalizers);
        }
        // A copied or restored Service has the finalizer under another manager's name.
        let is_foreign = service.text(&["spec", "type"]) == "LoadBalancer" && !is_served;
        let is_orphaned = self.serves && !is_foreign && service.is_terminating();
        finalizers.retain(|name| *name != FINALIZER);
        (is_present && (is_orphaned || was_added_here(service))).then_some(finalizers)
    }
}

fn was_added_here(service: &Object) -> bool {
    let element = format!("v:{FINALIZER:?}");
    let mut writers = service.at("metadata").list("managedFields").iter();
    writers.any(|it| it["manager"] == NAME && !it["fieldsV1"]["f:metadata"]["f:finalizers"][&element].is_null())
}

#[async_trait]
impl Duty for CleanupFinalizer {
    fn name(&self) -> &'static str {
        NAME
    }

    async fn run(&self, context: DutyContext) {
        run_controller(Arc::new(*self), context).await;
    }
}

impl Controller for CleanupFinalizer {
    fn name(&self) -> &'static str {
        NAME
    }

    fn source(&self) -> EventSource {
        EventSource(NAME)
    }

    fn watches(&self) -> &'static [&'static str] {
        &[SERVICES]
    }

    fn keys(&self, event: &Event, _picture: &Picture) -> Vec<ObjectName> {
        let matters = mentions(&event.record, "LoadBalancer") || mentions(&event.record, FINALIZER);
        if matters { vec![event.record.key().object.clone()] } else { Vec::new() }
    }

    fn reconcile(&self, context: &ReconcileContext, key: &ObjectName) -> Reconcile {
        let Some(record) = context.find(SERVICES, &key.namespace, &key.name) else { return Reconcile::done() };
        let Some(finalizers) = self.wanted(record.object()) else { return Reconcile::done() };
        let finalizers = if finalizers.is_empty() { Value::Null } else { json!(finalizers) };
        let patch = json!({"metadata": {"resourceVersion": record.revision().to_string(), "finalizers": finalizers}});
        let (namespace, name) = (key.namespace.to_string(), key.name.to_string());
        Reconcile::write(Write { resource: SERVICES, namespace, name, kind: WriteKind::Patch(patch) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ON: CleanupFinalizer = CleanupFinalizer { serves: true };
    const OFF: CleanupFinalizer = CleanupFinalizer { serves: false };
    const OTHER: &str = "example.com/other";

    /// A LoadBalancer Service, with the finalizer if a manager is named.
    fn service(manager: Option<&str>) -> Object {
        let mut metadata = json!({"finalizers": [OTHER]});
        if let Some(manager) = manager {
            let fields = json!({"f:finalizers": {"v:\"service.kubernetes.io/load-balancer-cleanup\"": {}}});
            let entry = json!({"manager": manager, "fieldsV1": {"f:metadata": fields}});
            metadata = json!({"finalizers": [OTHER, FINALIZER], "managedFields": [entry]});
        }
        Object::from_value(json!({"metadata": metadata, "spec": {"type": "LoadBalancer"}})).unwrap()
    }

    fn with(mut service: Object, path: &[&str], value: Value) -> Object {
        service.set(path, value);
        service
    }

    fn deleted(service: Object) -> Object {
        with(service, &["metadata", "deletionTimestamp"], json!("2026-01-01T00:00:00Z"))
    }

    fn cluster_ip(service: Object) -> Object {
        with(service, &["spec", "type"], json!("ClusterIP"))
    }

    fn foreign(service: Object) -> Object {
        with(service, &["status", "loadBalancer", "ingress"], json!([{"ip": "192.0.2.1"}]))
    }

    #[test]
    fn only_services_that_barque_serves_get_the_finalizer() {
        assert_eq!(ON.wanted(&service(None)), Some(vec![OTHER, FINALIZER]));
        let classed = with(service(None), &["spec", "loadBalancerClass"], json!("example.com/other"));
        for (controller, service) in [
            (ON, service(Some(NAME))),
            (ON, classed),
            (ON, foreign(service(None))),
            (ON, cluster_ip(service(None))),
            (ON, deleted(service(None))),
            (OFF, service(None)),
        ] {
            assert_eq!(controller.wanted(&service), None, "{controller:?} {service:?}");
        }
    }

    #[test]
    fn no_service_is_stuck() {
        let ours = || service(Some(NAME));
        for (controller, service) in [
            (ON, deleted(ours())),
            (ON, cluster_ip(ours())),
            (ON, foreign(ours())),
            (OFF, ours()),
            (OFF, deleted(ours())),
            (ON, deleted(service(Some("restore")))),
            (ON, deleted(cluster_ip(service(Some("restore"))))),
        ] {
            assert_eq!(controller.wanted(&service), Some(vec![OTHER]), "{controller:?} {service:?}");
        }
    }

    #[test]
    fn the_finalizer_of_another_controller_stays() {
        let theirs = || service(Some("cloud"));
        for (controller, service) in
            [(ON, deleted(foreign(theirs()))), (ON, cluster_ip(theirs())), (OFF, deleted(theirs()))]
        {
            assert_eq!(controller.wanted(&service), None, "{controller:?} {service:?}");
        }
    }
}
