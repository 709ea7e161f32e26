//! Warns a writer of what is stored, but will be ignored or undone. Never a refusal: Kubernetes takes it all.

use barque_api::Object;
use barque_api::validation::Fields as _;
use barque_runtime::ingress::Addon;
use barque_store::Snapshot;

use super::releases::needs::{TEMPLATED, pod_spec};
use super::services::SERVICES;
use super::{AdmissionRequest, Operation, Pipeline};

impl Pipeline {
    pub(super) fn warn_of_ignored(&self, request: &AdmissionRequest<'_>, object: &Object) {
        if request.context.trusted || !matches!(request.subresource, "" | "scale") {
            return;
        }
        let (storage, notes) = (&*request.target.resource.storage, request.notes);
        let checks = self.options.checks;
        let (old, new) = match request.operation {
            Operation::Create | Operation::Update => (request.old, Some(object)),
            Operation::Delete => (Some(object), None),
            Operation::Connect => return,
        };
        if let Some(warning) = checks.edit.zip(old).and_then(|(check, old)| check(storage, old, new)) {
            notes.warn(warning);
        }
        if new.is_none() || !request.subresource.is_empty() {
            return;
        }
        if storage == SERVICES {
            notes.warn_all(checks.service.map(|check| check(object)).unwrap_or_default());
        } else if Addon::RESOURCES.contains(&storage) {
            notes
                .warn_all(Addon::of(request.snapshot).map(|addon| addon.unserved(storage, object)).unwrap_or_default());
        } else if TEMPLATED.contains(&storage)
            && let Some(pod) = pod_spec(&request.target.key(), object)
            && let Some(warning) = missing_runtime_class(request.snapshot, pod.text("runtimeClassName"))
        {
            notes.warn(warning);
        }
    }
}

/// Admission refuses a Pod for this, but the writer of its template would not hear of that.
fn missing_runtime_class(snapshot: &Snapshot, name: &str) -> Option<String> {
    let is_missing = !name.is_empty() && snapshot.find("runtimeclasses.node.k8s.io", "", name).is_none();
    is_missing.then(|| format!("the RuntimeClass {name:?} does not exist, so its Pods will be refused"))
}

#[cfg(test)]
mod tests {
    use barque_store::Limits;
    use serde_json::json;

    use crate::options::{PipelineOptions, WriteChecks};
    use crate::pipeline::Door;
    use crate::testing::{Cluster, deployment};

    #[tokio::test]
    async fn a_write_that_has_no_effect_is_stored_with_a_warning() {
        let checks = WriteChecks { edit: Some(|_, _, _| Some("undone".into())), ..WriteChecks::default() };
        let cluster = Cluster::with(PipelineOptions { checks, ..PipelineOptions::default() }, Limits::default()).await;
        let mut workload = deployment("web");
        workload["spec"]["template"]["spec"]["runtimeClassName"] = json!("vm");
        let created = cluster.create("deployments.apps", workload).await.expect("created");
        assert!(matches!(&created.warnings[..], [only] if only.contains("RuntimeClass")), "{:?}", created.warnings);

        let class = json!({"apiVersion": "node.k8s.io/v1", "kind": "RuntimeClass", "metadata": {"name": "vm"},
            "handler": "vm"});
        cluster.create("runtimeclasses.node.k8s.io", class).await.expect("created");
        let mut workload = serde_json::Value::Object(created.record.object().0.clone());
        workload["spec"]["replicas"] = json!(2);
        let updated = cluster.update("deployments.apps", Door::Main, workload).await.expect("updated");
        assert_eq!(updated.warnings, ["undone"]);
    }
}
