//! The ClusterRole that adds `metrics.k8s.io` to `view`, `edit` and `admin`.

use barque_api::validation::Fields as _;
use barque_api::{Reason, StatusError};
use barque_store::Snapshot;
use serde_json::{Map, Value, json};

use crate::auth::rbac::CLUSTER_ROLES;
use crate::pipeline::{DeleteOptions, Pipeline, RequestContext};

const READER: &str = "system:barque:metrics-reader";
/// Its name in 0.1.0. metrics-server and kube-prometheus install a role of that name.
const FORMER_READER: &str = "system:aggregated-metrics-reader";

fn reader() -> Value {
    let label = |role| (format!("rbac.authorization.k8s.io/aggregate-to-{role}"), json!("true"));
    let labels: Map<String, Value> = ["view", "edit", "admin"].into_iter().map(label).collect();
    json!({
        "apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRole",
        "metadata": {"name": READER, "labels": labels},
        "rules": [{"apiGroups": ["metrics.k8s.io"], "resources": ["pods", "nodes"], "verbs": ["get", "list", "watch"]}],
    })
}

fn is_bound(snapshot: &Snapshot, role: &str) -> bool {
    ["clusterrolebindings.rbac.authorization.k8s.io", "rolebindings.rbac.authorization.k8s.io"]
        .into_iter()
        .any(|storage| snapshot.list(storage, None).any(|binding| binding.object().text(&["roleRef", "name"]) == role))
}

impl Pipeline {
    /// Creates the role. Deletes the former one, unless a user has written or bound it.
    pub(super) async fn metrics_reader(&self, context: &RequestContext) -> Result<(), StatusError> {
        self.ensure(context, CLUSTER_ROLES, "", READER, reader()).await?;
        let snapshot = self.store.view().snapshot();
        let Some(former) = snapshot.find(CLUSTER_ROLES, "", FORMER_READER) else { return Ok(()) };
        let metadata = former.object().at("metadata");
        let is_ours =
            matches!(metadata.list("managedFields"), [only] if only.text("manager") == &*context.field_manager);
        if !is_ours || is_bound(&snapshot, FORMER_READER) {
            return Ok(());
        }
        let resource_version = Some(metadata.text("resourceVersion").to_owned());
        let options = DeleteOptions { resource_version, ..DeleteOptions::default() };
        match self.delete(context, &self.target(CLUSTER_ROLES, "", FORMER_READER)?, &options).await {
            Err(error) if !matches!(error.reason, Reason::NotFound | Reason::Conflict) => Err(error),
            _ => Ok(()),
        }
    }
}
