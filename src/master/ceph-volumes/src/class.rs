//! Keeps the StorageClass and the Secret that `volumes.ceph` stands for. Both outlive the setting, so volumes still mount.

use barque_api::Object;
use barque_api::k8s_openapi::ByteString;
use barque_api::rbd::{PROVISIONER, SECRET_KEY, SECRET_MONITORS, SECRET_NAME, SECRET_NAMESPACE, SECRET_USER};
use barque_controllers::provisioning::{CLASSES, create, keep_class, patched};
use barque_master_core::ceph::Ceph;
use barque_runtime::{
    Controller, Event, EventSource, ObjectName, Picture, Reconcile, ReconcileContext, Snapshot, Write,
};
use serde_json::json;

const SECRETS: &str = "secrets";

pub struct ClassController(pub Ceph);

impl Controller for ClassController {
    fn name(&self) -> &'static str {
        "ceph-class"
    }

    fn source(&self) -> EventSource {
        EventSource(PROVISIONER)
    }

    fn watches(&self) -> &'static [&'static str] {
        &[CLASSES, SECRETS]
    }

    fn surveys(&self) -> &'static [&'static str] {
        &[CLASSES]
    }

    fn always(&self) -> Vec<ObjectName> {
        vec![ObjectName::new("", "")]
    }

    fn keys(&self, event: &Event, _: &Picture) -> Vec<ObjectName> {
        let key = event.record.key();
        if &*key.resource == CLASSES || &*key.object.name == SECRET_NAME { self.always() } else { Vec::new() }
    }

    fn reconcile(&self, context: &ReconcileContext, _: &ObjectName) -> Reconcile {
        // It has no parameters, and so follows the setting's pool.
        let class = json!({"metadata": {"name": "ceph"}, "provisioner": PROVISIONER});
        let mut reconcile = keep_class(&context.snapshot, class, "volumes.ceph", "set", |_| true);
        reconcile.writes.extend(keep_secret(&context.snapshot, &self.0));
        reconcile
    }
}

pub fn keep_secret(snapshot: &Snapshot, ceph: &Ceph) -> Option<Write> {
    let bytes = |text: &str| ByteString(text.as_bytes().to_vec());
    let monitors = ceph.config.monitors.join(",");
    let data =
        json!({SECRET_KEY: bytes(&ceph.key), SECRET_MONITORS: bytes(&monitors), SECRET_USER: bytes(&ceph.config.user)});
    let Some(record) = snapshot.find(SECRETS, SECRET_NAMESPACE, SECRET_NAME) else {
        let metadata = json!({"namespace": SECRET_NAMESPACE, "name": SECRET_NAME});
        let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "data": data});
        return Some(create(SECRETS, Object::from_value(secret).unwrap_or_default()));
    };
    let differs = |key: &str| record.object().get(&["data", key]) != data.get(key);
    let is_stale = [SECRET_KEY, SECRET_MONITORS, SECRET_USER].into_iter().any(differs);
    is_stale.then(|| patched(SECRETS, record, json!({"data": data})))
}
