//! One writer for each way in which a Pod can be unique, and their manifests. No I/O.

use barque_chaos::history::appends::{Between, LINGERING_SCRIPT};
use barque_tests::docker::IMAGE;
use serde_json::{Map, Value, json};

use crate::writers::{MOUNT, file_variables, writer_container};

/// The namespace of all writers, and the name of the Compose project.
pub const NAMESPACE: &str = "writers";
/// The Pod label that holds [`Kind::name`]. Compose sets it to the service's name.
pub const LABEL: &str = "app.kubernetes.io/name";
const GRACE_SECONDS: u64 = 10;
/// Compose has no downward API, but the path of a Pod's hosts file contains its UID.
const FIND_POD_UID: &str = r"POD_UID=$(busybox sed -n 's|.*/\([^/]*\)/etc-hosts.*|\1|p' /proc/self/mountinfo)";

/// Why a writer is unique.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    StatefulSet,
    FencedStatefulSet,
    FencedDeployment,
    ReadWriteOncePod,
    ReadWriteOnce,
    Compose,
}

impl Kind {
    pub const ALL: [Self; 6] = [
        Self::StatefulSet,
        Self::FencedStatefulSet,
        Self::FencedDeployment,
        Self::ReadWriteOncePod,
        Self::ReadWriteOnce,
        Self::Compose,
    ];
    pub const FENCED: [Self; 2] = [Self::FencedStatefulSet, Self::FencedDeployment];

    /// The name of its workload, its claim and its files.
    pub fn name(self) -> &'static str {
        match self {
            Self::StatefulSet => "stateful-set",
            Self::FencedStatefulSet => "fenced-stateful-set",
            Self::FencedDeployment => "fenced-deployment",
            Self::ReadWriteOncePod => "read-write-once-pod",
            Self::ReadWriteOnce => "read-write-once",
            Self::Compose => "compose",
        }
    }

    pub fn is_fenced(self) -> bool {
        Self::FENCED.contains(&self)
    }

    /// Which of its containers must not overlap.
    pub fn exclusion(self) -> Between {
        if self == Self::ReadWriteOnce { Between::Nodes } else { Between::Containers }
    }

    /// The access mode of its claim, if it has one. Only the Compose rule protects the Compose service.
    pub fn access_mode(self) -> Option<&'static str> {
        match self {
            Self::StatefulSet | Self::FencedStatefulSet | Self::FencedDeployment => None,
            Self::ReadWriteOncePod => Some("ReadWriteOncePod"),
            Self::ReadWriteOnce => Some("ReadWriteOnce"),
            Self::Compose => Some("ReadWriteMany"),
        }
    }

    fn is_stateful_set(self) -> bool {
        matches!(self, Self::StatefulSet | Self::FencedStatefulSet)
    }

    /// The resource of its workload.
    pub fn resource(self) -> &'static str {
        if self.is_stateful_set() { "statefulsets" } else { "deployments" }
    }

    /// Its workload, unless that comes from [`compose_file`]. A writer without a claim mounts `host_path`.
    pub fn workload(self, host_path: &Value) -> Option<Value> {
        if self == Self::Compose {
            return None;
        }
        let name = self.name();
        let labels = json!({LABEL: name});
        let volume = match self.access_mode() {
            Some(_) => json!({"name": "data", "persistentVolumeClaim": {"claimName": name}}),
            None => json!({"name": "data", "hostPath": host_path}),
        };
        let mut template = json!({"metadata": {"labels": labels}, "spec": {
            "containers": [writer_container(name, LINGERING_SCRIPT)], "volumes": [volume],
            "terminationGracePeriodSeconds": GRACE_SECONDS,
        }});
        if self.is_fenced() {
            template["metadata"]["annotations"] =
                json!({"barque.dev/failover": "fence", "barque.dev/shared-paths": "/"});
        }
        let mut spec = json!({"replicas": 1, "selector": {"matchLabels": labels}, "template": template});
        if self.is_stateful_set() {
            spec["serviceName"] = json!(name);
        } else if self.access_mode().is_some() {
            spec["strategy"] = json!({"type": "Recreate"});
        }
        let kind = if self.is_stateful_set() { "StatefulSet" } else { "Deployment" };
        Some(json!({"apiVersion": "apps/v1", "kind": kind, "metadata": {"name": name}, "spec": spec}))
    }
}

/// The Compose project. Another `version` replaces its Pod.
pub fn compose_file(version: u64) -> Value {
    let name = Kind::Compose.name();
    let variables = file_variables(name).into_iter().chain([("VERSION", version.to_string())]);
    let environment: Map<String, Value> = variables.map(|(name, value)| (name.to_owned(), json!(value))).collect();
    let script = format!("{FIND_POD_UID}\n{LINGERING_SCRIPT}").replace('$', "$$");
    let service = json!({
        "image": IMAGE, "restart": "always", "stop_grace_period": format!("{GRACE_SECONDS}s"),
        "command": ["sh", "-c", script], "environment": environment,
        "volumes": [{"type": "volume", "source": "data", "target": MOUNT, "volume": {"nocopy": true}}],
    });
    json!({"name": NAMESPACE, "services": {name: service}, "volumes": {"data": {"external": true, "name": name}}})
}
