//! Pod fields that a Docker agent cannot run. The API server warns of them, the
//! scheduler keeps such Pods off Docker nodes, and an agent that gets one anyway
//! leaves it pending.

use k8s_openapi::api::core::v1::Pod;
use serde_json::Value;

use crate::validation::Fields as _;

/// Paths, with the unsupported value if only one is. A test compares them
/// with `docs/reference/unsupported-fields.md`.
const PATTERNS: &[&str] = &[
    "spec.hostUsers: false",
    "spec.securityContext.supplementalGroupsPolicy: Strict",
    "spec.os.name: windows",
    "spec.securityContext.windowsOptions.hostProcess: true",
    "spec.containers[*].securityContext.windowsOptions.hostProcess: true",
    "spec.resourceClaims",
    "spec.containers[*].resources.claims",
    "spec.volumes[*].projected.sources[*].clusterTrustBundle",
    "spec.volumes[*].projected.sources[*].podCertificate",
    "spec.volumes[*].gitRepo",
    "spec.volumes[*].awsElasticBlockStore",
    "spec.volumes[*].azureDisk",
    "spec.volumes[*].azureFile",
    "spec.volumes[*].cinder",
    "spec.volumes[*].fc",
    "spec.volumes[*].flexVolume",
    "spec.volumes[*].flocker",
    "spec.volumes[*].gcePersistentDisk",
    "spec.volumes[*].photonPersistentDisk",
    "spec.volumes[*].portworxVolume",
    "spec.volumes[*].quobyte",
    "spec.volumes[*].scaleIO",
    "spec.volumes[*].storageos",
    "spec.volumes[*].vsphereVolume",
];

/// What `containers` stands for in a pattern.
const CONTAINER_LISTS: [&str; 3] = ["containers", "initContainers", "ephemeralContainers"];

/// One use of an unsupported field.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnsupportedField {
    /// As the manual lists it: `spec.volumes[*].fc`.
    pub pattern: &'static str,
    /// As the Pod has it: `spec.volumes[2].fc`.
    pub path: String,
}

/// The fields of a Pod's spec that a Docker agent cannot run.
#[must_use]
pub fn unsupported_fields(spec: &Value) -> Vec<UnsupportedField> {
    let mut found = Vec::new();
    for &pattern in PATTERNS {
        let paths = find(spec, &pattern["spec".len()..]);
        found.extend(paths.into_iter().map(|path| UnsupportedField { pattern, path: format!("spec{path}") }));
    }
    found
}

/// Field paths of what a Pod asks for and a Docker agent cannot do; empty for
/// a Pod that it can run as asked.
#[must_use]
pub fn unsupported_by_docker_agent(pod: &Pod) -> Vec<String> {
    let Some(spec) = &pod.spec else { return Vec::new() };
    unsupported_fields(&crate::typed::to_value(spec)).into_iter().map(|field| field.path).collect()
}

/// The paths below `value` that match the rest of a pattern. It runs for every
/// new Pod, and allocates only for a match.
fn find(value: &Value, pattern: &str) -> Vec<String> {
    let mut found = Vec::new();
    if value.is_null() {
        return found;
    }
    if let Some(rest) = pattern.strip_prefix("[*]") {
        for (at, item) in value.as_array().into_iter().flatten().enumerate() {
            found.extend(find(item, rest).iter().map(|path| format!("[{at}]{path}")));
        }
    } else if let Some(rest) = pattern.strip_prefix('.') {
        let (key, rest) = rest.split_at(rest.find(['.', '[', ':']).unwrap_or(rest.len()));
        let mut visit = |key: &str| found.extend(find(value.at(key), rest).iter().map(|path| format!(".{key}{path}")));
        if key == "containers" {
            CONTAINER_LISTS.into_iter().for_each(visit);
        } else {
            visit(key);
        }
    } else if let Some(wanted) = pattern.strip_prefix(": ") {
        let text = value.as_str().or(value.as_bool().map(|flag| if flag { "true" } else { "false" }));
        found.extend(text.filter(|text| *text == wanted).map(|text| format!(": {text}")));
    } else if !value.as_array().is_some_and(Vec::is_empty) {
        // An empty list asks for nothing.
        found.push(String::new());
    }
    found
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn unsupported(spec: Value) -> Vec<String> {
        unsupported_by_docker_agent(&crate::typed::from_value(json!({"spec": spec})).expect("a Pod"))
    }

    #[test]
    fn what_works_is_not_listed() {
        let spec = json!({
            "hostUsers": true, "resourceClaims": [], "resources": {"limits": {"memory": "1Gi"}},
            "securityContext": {"windowsOptions": {"runAsUserName": "a"}, "seccompProfile": {"type": "Localhost"}},
            "containers": [{"name": "c", "resources": {"limits": {"example.com/seat": "1", "hugepages-2Mi": "2Mi"}}}],
            "volumes": [{"name": "a", "csi": {"driver": "d"}}, {"name": "b", "emptyDir": {"medium": "Memory"}}]
        });
        assert_eq!(unsupported(spec), Vec::<String>::new());
    }

    #[test]
    fn what_does_not_work_is_named() {
        let spec = json!({
            "hostUsers": false,
            "containers": [{"name": "c"}],
            "initContainers": [{"name": "i", "resources": {"claims": [{"name": "gpu"}]}}],
            "volumes": [{"name": "a", "emptyDir": {"medium": "HugePages-2Mi"}}, {"name": "b", "fc": {}}]
        });
        assert_eq!(
            unsupported(spec),
            ["spec.hostUsers: false", "spec.initContainers[0].resources.claims", "spec.volumes[1].fc"]
        );
    }

    #[test]
    fn the_manual_lists_exactly_these_fields() {
        let rows = include_str!("../../../../../docs/reference/unsupported-fields.md")
            .lines()
            .filter(|line| line.starts_with('|'));
        let listed: Vec<_> = rows.flat_map(|row| row.split('`')).filter(|text| text.starts_with("spec.")).collect();
        assert_eq!(listed, PATTERNS);
    }
}
