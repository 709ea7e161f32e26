//! One workload for each way in which a Pod can be unique.

use serde_json::{Value, json};

/// Where they are.
pub const NAMESPACE: &str = "default";
/// The Pod label that names the workload.
pub const LABEL: &str = "app";
const FENCED: Option<(&str, &str)> = Some(("barque.dev/failover", "fence"));
const GRACE_SECONDS: u32 = 10;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Controller {
    StatefulSet,
    /// A Deployment with the default strategy.
    Rolling,
    /// A Deployment with the strategy `Recreate`.
    Recreate,
}

/// A workload whose Pods write to the same data.
pub struct Workload {
    /// Also that of its claim and volume.
    pub name: &'static str,
    /// How many Pods it has.
    pub replicas: usize,
    controller: Controller,
    annotation: Option<(&'static str, &'static str)>,
    /// That of its claim, if it has one.
    access_mode: Option<&'static str>,
}

const STATEFUL: Workload = Workload {
    name: "stateful",
    replicas: 1,
    controller: Controller::StatefulSet,
    annotation: None,
    access_mode: None,
};

/// All of them.
pub static WORKLOADS: [Workload; 6] = [
    STATEFUL,
    Workload { name: "fenced-stateful", annotation: FENCED, ..STATEFUL },
    Workload { name: "fenced-deployment", controller: Controller::Rolling, annotation: FENCED, ..STATEFUL },
    Workload { name: "one-pod", controller: Controller::Recreate, access_mode: Some("ReadWriteOncePod"), ..STATEFUL },
    Workload {
        name: "one-node",
        replicas: 2,
        controller: Controller::Rolling,
        access_mode: Some("ReadWriteOnce"),
        ..STATEFUL
    },
    Workload {
        name: "compose",
        controller: Controller::Recreate,
        annotation: Some(("barque.dev/unique", "compose")),
        access_mode: Some("ReadWriteMany"),
        ..STATEFUL
    },
];

impl Workload {
    /// The storage name of its kind.
    pub fn resource(&self) -> &'static str {
        if self.controller == Controller::StatefulSet { "statefulsets.apps" } else { "deployments.apps" }
    }

    /// Its manifest with an image.
    pub fn manifest(&self, image: &str) -> Value {
        let labels = json!({LABEL: self.name});
        let container = json!({"name": "writer", "image": image});
        let mut template = json!({
            "metadata": {"labels": labels},
            "spec": {"terminationGracePeriodSeconds": GRACE_SECONDS, "containers": [container]},
        });
        if let Some((key, value)) = self.annotation {
            template["metadata"]["annotations"] = json!({key: value});
        }
        if self.access_mode.is_some() {
            template["spec"]["volumes"] = json!([{"name": "data", "persistentVolumeClaim": {"claimName": self.name}}]);
            template["spec"]["containers"][0]["volumeMounts"] = json!([{"name": "data", "mountPath": "/data"}]);
        }
        let mut spec = json!({"replicas": self.replicas, "selector": {"matchLabels": labels}, "template": template});
        if self.controller == Controller::Recreate {
            spec["strategy"] = json!({"type": "Recreate"});
        }
        let kind = if self.controller == Controller::StatefulSet { "StatefulSet" } else { "Deployment" };
        let metadata = json!({"name": self.name, "namespace": NAMESPACE});
        json!({"apiVersion": "apps/v1", "kind": kind, "metadata": metadata, "spec": spec})
    }

    /// Its volume, which every node reaches, and its claim; each with its storage name.
    pub fn storage(&self) -> Vec<(&'static str, Value)> {
        let Some(mode) = self.access_mode else { return Vec::new() };
        let path = format!("/shared/{}", self.name);
        let volume = json!({
            "apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": self.name},
            "spec": {"capacity": {"storage": "1Gi"}, "accessModes": [mode], "hostPath": {"path": path}},
        });
        let claim = json!({
            "apiVersion": "v1", "kind": "PersistentVolumeClaim",
            "metadata": {"name": self.name, "namespace": NAMESPACE},
            "spec": {
                "storageClassName": "", "volumeName": self.name, "accessModes": [mode],
                "resources": {"requests": {"storage": "1Gi"}},
            },
        });
        vec![("persistentvolumes", volume), ("persistentvolumeclaims", claim)]
    }
}
