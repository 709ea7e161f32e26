//! What the converter of Compose files and the nodes agree on, where Kubernetes has no field for it.

use serde::{Deserialize, Serialize};
use serde_json::Value;

/// Label of a node whose agent acts on all that this module names, except [`ONE_OFF`], [`INIT`] and [`HOST_GATEWAY`].
pub const NODE_LABEL: &str = "barque.dev/compose-images";
/// Annotation of a Pod of `barque run`: the container whose streams the agent holds from its start for the first
/// client that attaches. Also the label of such Pods, and of the nodes whose agent does that.
pub const ONE_OFF: &str = "barque.dev/one-off";
/// Annotation of a Pod whose images are pulled and described, but never run.
pub const INSPECT: &str = "barque.dev/inspect-image";
/// The reason for which such a Pod's container waits. The message is an [`Image`] as JSON.
pub const INSPECTED: &str = "ImageInspected";
/// Annotation of a Pod: the UID of an earlier one, whose anonymous volumes fill its empty ones.
pub const POPULATE_FROM: &str = "barque.dev/populate-from";
/// Annotation of a Pod: `$(NAME)` in its probes' commands also stands for variables from Secrets.
pub const PROBE_VARIABLES: &str = "barque.dev/probe-variables";
/// Annotation of a Pod: the container that runs under Docker's init.
pub const INIT: &str = "barque.dev/init";
/// Annotation of a Pod: names, separated by commas, that its hosts file gives its node's address.
pub const HOST_GATEWAY: &str = "barque.dev/host-gateway";
/// Annotation of a Service: its aliases in its namespace, separated by commas. With it, even empty, a Service
/// also resolves while no endpoint is ready, as Compose's health checks need.
pub const DNS_NAMES: &str = "barque.dev/dns-names";
/// Annotation of a Service: its cluster IP forwards every protocol and port.
pub const ALL_PORTS: &str = "barque.dev/all-ports";
/// Annotation of a headless Service: the Service whose cluster IPs its names resolve to.
pub const ADDRESS_OF: &str = "barque.dev/address-of";
/// Annotation of such a Service: in the one Pod that it selects, its names resolve to that Pod, so that it can bind to them.
pub const SINGLE: &str = "barque.dev/single";
const NANOS_PER_SECOND: u64 = 1_000_000_000;

/// The message of a gated Pod's condition while it waits for a Deployment that was scaled to 0. The controller of
/// dependencies decides that, and the check of a rollout reads its decision.
pub fn awaits_stopped(namespace: &str, deployment: &str) -> String {
    format!(
        "Waiting for deployment/{deployment}, which was scaled to 0; start it with \
         `kubectl -n {namespace} scale deployment {deployment} --replicas 1`"
    )
}

/// What an image declares that Kubernetes ignores.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Image {
    /// As the Pod names it. Empty if it could not be read.
    pub name: String,
    /// The paths of its `VOLUME`s.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub volumes: Vec<String>,
    /// Its `HEALTHCHECK`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub healthcheck: Option<Healthcheck>,
}

impl Image {
    /// From the `Config` that Docker reports of an image.
    pub fn from_config(name: String, config: &Value) -> Self {
        let words = |list: &Value| -> Vec<String> {
            list.as_array().into_iter().flatten().filter_map(Value::as_str).map(str::to_owned).collect()
        };
        let mut volumes: Vec<String> =
            config["Volumes"].as_object().into_iter().flat_map(|it| it.keys()).cloned().collect();
        volumes.sort();
        let (check, mut shell) = (&config["Healthcheck"], words(&config["Shell"]));
        if shell.is_empty() {
            shell = vec!["/bin/sh".to_owned(), "-c".to_owned()];
        }
        let command = match words(&check["Test"]).split_first() {
            Some((kind, command)) if kind == "CMD" => command.to_vec(),
            Some((kind, script)) if kind == "CMD-SHELL" => [shell.as_slice(), script].concat(),
            _ => Vec::new(),
        };
        let count = |field: &str| check[field].as_u64().unwrap_or(0);
        let healthcheck = (!command.is_empty()).then(|| Healthcheck {
            command,
            interval_seconds: count("Interval").div_ceil(NANOS_PER_SECOND),
            timeout_seconds: count("Timeout").div_ceil(NANOS_PER_SECOND),
            retries: count("Retries"),
        });
        Self { name, volumes, healthcheck }
    }
}

/// A `HEALTHCHECK`. Zero stands for Docker's default.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Healthcheck {
    /// The command, with the image's shell if it needs one.
    pub command: Vec<String>,
    /// Between two checks.
    pub interval_seconds: u64,
    /// Of one check.
    pub timeout_seconds: u64,
    /// Failures in a row that make a container unhealthy.
    pub retries: u64,
}
