//! What happens in a scenario, as people write it down.

use std::sync::Arc;
use std::time::Duration;

use barque_api::k8s_openapi::jiff::SignedDuration;
use barque_api::networks::Network;
use barque_config::PodNetwork;
use barque_scheduler::SchedulerOptions;
use barque_scheduler::config::Configuration;
use serde::{Deserialize, Deserializer};
use serde_json::Value;

/// Bits that the addresses of a node's Pods have in common.
const NODE_PREFIX: u8 = 24;

/// A scenario: a YAML file.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct Script {
    /// What it shows, for people.
    pub about: String,
    /// Duties that it shows at work: without any one of them it goes otherwise.
    #[serde(default)]
    pub duties: Vec<String>,
    /// Simulated nodes there are from the beginning: `node-0`, `node-1`, ...
    #[serde(default)]
    pub nodes: Nodes,
    /// A `KubeSchedulerConfiguration`, if Pods are not placed as usual.
    #[serde(default, deserialize_with = "scheduler")]
    pub scheduler: SchedulerOptions,
    /// Kinds whose objects are followed.
    pub show: Vec<String>,
    /// What is done, one after the other.
    pub steps: Vec<Step>,
    /// Fields that `kubectl get` has no column for, and that have to be the same in
    /// the end however hard leaders have it.
    #[serde(default)]
    pub end: Vec<Field>,
    /// Once this many Pods have been ready, no deletion may leave fewer.
    #[serde(default)]
    pub min_available: Option<usize>,
    /// Whether leaders that have it hard lead to another end, because the end
    /// depends on when something happens.
    #[serde(default)]
    pub depends_on_time: bool,
    /// Whether the end depends on states in between, which leaders may miss.
    #[serde(default)]
    pub depends_on_sight: bool,
}

/// A field of an object.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Field {
    /// Such as `clusterroles/admin`.
    pub object: String,
    /// Such as `/rules`.
    pub field: String,
}

/// What nodes there are.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase", default)]
pub struct Nodes {
    /// How many.
    pub count: u32,
    /// Processors of each.
    pub cpu: u32,
    /// Zones, in turn.
    pub zones: Vec<String>,
    /// How long a container takes to start (ms).
    pub start_delay_ms: u64,
    /// `failover.replaceAfterSeconds`; without it only tolerations decide.
    pub replace_after_seconds: Option<u64>,
    /// `failover.rebalance`.
    pub rebalance: bool,
    /// The network out of which each gets addresses for its Pods, if any.
    #[serde(deserialize_with = "network")]
    pub pod_network: Option<PodNetwork>,
}

impl Default for Nodes {
    fn default() -> Self {
        Self {
            count: 3,
            cpu: 4,
            zones: Vec::new(),
            start_delay_ms: 200,
            replace_after_seconds: None,
            rebalance: false,
            pod_network: None,
        }
    }
}

/// One thing that is done.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub enum Step {
    /// Applies an object on the server.
    Apply(Value),
    /// Changes an object by a merge patch.
    Patch {
        /// Such as `deployments/web`.
        object: String,
        /// A part with a door of its own: `status`, `approval`.
        #[serde(default)]
        part: Option<String>,
        /// The patch.
        merge: Value,
    },
    /// Deletes an object.
    Delete {
        /// Such as `deployments/web`.
        object: String,
        /// `Background`, `Foreground` or `Orphan`.
        #[serde(default)]
        propagation: Option<String>,
        /// Seconds.
        #[serde(default)]
        grace: Option<i64>,
    },
    /// Evicts a Pod, such as `pods/web-0`.
    Evict(String),
    /// Shows a field that `kubectl get` has no column for.
    Read {
        /// Such as `clusterroles/admin`, or `endpointslices/web-*` where chance
        /// has made the rest of the name.
        object: String,
        /// Such as `/rules`, or `/rules/*/verbs` for each element of a list.
        field: String,
    },
    /// Another API server offers a metric from now on.
    Measure {
        /// Its group and path, such as
        /// `external.metrics.k8s.io/namespaces/default/jobs`.
        metric: String,
        /// The name of a Pod, where each has a value of its own.
        #[serde(default)]
        pod: Option<String>,
        /// A quantity.
        value: String,
    },
    /// Lets time pass: `30s`, `5m`, `2h`.
    #[serde(deserialize_with = "duration")]
    Wait(Duration),
    /// A node loses power, or a master that does not lead.
    Lose(String),
    /// A node's agent stops, and its machine stays up.
    StopAgent(String),
    /// A firewall drops the masters' probes of a node from now on.
    DropProbes(String),
    /// No master leads until `changeLeader`.
    LoseQuorum {},
    /// It is back, a node without its containers. Masters are `master-1`,
    /// `master-2`, ...; none is there from the beginning but the one that leads.
    Start(String),
    /// A record is lost that nobody reaches through the API, such as
    /// `portallocations/30080`.
    Erase(String),
    /// Another master leads from now on.
    ChangeLeader {},
}

fn network<'de, D: Deserializer<'de>>(from: D) -> Result<Option<PodNetwork>, D::Error> {
    let network = String::deserialize(from)?.parse::<Network>().map_err(serde::de::Error::custom)?;
    PodNetwork::new(network, NODE_PREFIX).map(Some).map_err(serde::de::Error::custom)
}

fn scheduler<'de, D: Deserializer<'de>>(from: D) -> Result<SchedulerOptions, D::Error> {
    let file = Configuration::parse(Value::deserialize(from)?).map_err(serde::de::Error::custom)?;
    Ok(SchedulerOptions { profiles: Arc::new(file.profiles), backoff: file.backoff, ..SchedulerOptions::default() })
}

fn duration<'de, D: Deserializer<'de>>(from: D) -> Result<Duration, D::Error> {
    let text = String::deserialize(from)?;
    let parsed = text.parse::<SignedDuration>().map_err(serde::de::Error::custom)?;
    Duration::try_from(parsed).map_err(serde::de::Error::custom)
}

impl Script {
    /// Reads a scenario.
    ///
    /// # Errors
    /// What is wrong with the text, and where.
    pub fn parse(text: &str) -> Result<Self, String> {
        // By way of JSON, where a step is a map with one key.
        let value: Value = serde_yaml::from_str(text).map_err(|error| error.to_string())?;
        serde_json::from_value(value).map_err(|error| error.to_string())
    }
}
