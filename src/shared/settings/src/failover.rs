//! `failover`: how traffic and Pods leave a dead node, and traffic a deleted Pod.

use std::time::Duration;

use barque_model::pod_network::Failover;
use serde::{Deserialize, Serialize};

use crate::defaults::Defaults;
use crate::error::ConfigError;
use crate::generations::Feature;

const REPLACE_AFTER_SECONDS: u64 = 15;
const TERMINATION_DELAY_MS: u64 = 2_000;

/// An option that is not set follows the cluster's [`Defaults`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct FailoverConfig {
    /// See [`Failover::avoid_dead_nodes`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub avoid_dead_nodes: Option<bool>,
    /// See [`Failover::reset_connections`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reset_connections: Option<bool>,
    /// See [`Failover::termination_delay_ms`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub termination_delay_ms: Option<u64>,
    /// Whether Pods of a dead machine are evicted before their default toleration ends.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replace_pods: Option<bool>,
    /// How long the machine must have been silent for that.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replace_after_seconds: Option<u64>,
    /// See [`Self::enforces_read_write_once`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub enforce_read_write_once: Option<bool>,
}

impl FailoverConfig {
    /// The settings that agents receive.
    pub fn for_nodes(&self, defaults: Defaults) -> Failover {
        let delays = Feature::TerminationDelay.is_default_in(defaults);
        Failover {
            avoid_dead_nodes: self.avoid_dead_nodes.unwrap_or(true),
            reset_connections: self.reset_connections.unwrap_or(Feature::ResetConnections.is_default_in(defaults)),
            termination_delay_ms: self.termination_delay_ms.unwrap_or(if delays { TERMINATION_DELAY_MS } else { 0 }),
        }
    }

    /// When Pods of a dead machine are replaced; `None` if only tolerations decide.
    pub fn replace_after(&self, defaults: Defaults) -> Option<Duration> {
        let enabled = self
            .replace_pods
            .unwrap_or(Feature::ReplacePods.is_default_in(defaults) || self.replace_after_seconds.is_some());
        enabled.then(|| Duration::from_secs(self.replace_after_seconds.unwrap_or(REPLACE_AFTER_SECONDS)))
    }

    /// Whether Pods that share a `ReadWriteOnce` claim are kept to one node, even if its volume needs no attachment.
    pub fn enforces_read_write_once(&self, defaults: Defaults) -> bool {
        self.enforce_read_write_once.unwrap_or(Feature::ReadWriteOnce.is_default_in(defaults))
    }

    /// Whether no option is set.
    pub fn is_unset(&self) -> bool {
        *self == Self::default()
    }

    /// Checks what the types do not.
    pub fn check(&self) -> Result<(), ConfigError> {
        let fail = |option, problem: &str| Err(ConfigError::Option { option, problem: problem.to_owned() });
        if self.replace_after_seconds.is_some_and(|seconds| !(5..=300).contains(&seconds)) {
            return fail("failover.replaceAfterSeconds", "must be between 5 and 300");
        }
        if self.termination_delay_ms.is_some_and(|ms| ms > 60_000) {
            return fail("failover.terminationDelayMs", "must be at most 60000");
        }
        if self.reset_connections == Some(true) && self.avoid_dead_nodes == Some(false) {
            return fail("failover.resetConnections", "has no effect while failover.avoidDeadNodes is false");
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(json: &str) -> FailoverConfig {
        serde_json::from_str(json).unwrap()
    }

    #[test]
    fn existing_clusters_keep_their_behaviour_and_options_override_defaults() {
        for (json, old, new) in [
            ("{}", None, Some(15)),
            (r#"{"replacePods": true}"#, Some(15), Some(15)),
            (r#"{"replacePods": false}"#, None, None),
            (r#"{"replaceAfterSeconds": 60}"#, Some(60), Some(60)),
        ] {
            let seconds = |defaults| config(json).replace_after(defaults).map(|after| after.as_secs());
            assert_eq!((seconds(Defaults::V1), seconds(Defaults::V2)), (old, new), "{json}");
        }
        assert_eq!([Defaults::V3, Defaults::V4].map(|it| config("{}").enforces_read_write_once(it)), [false, true]);
        assert!(config(r#"{"enforceReadWriteOnce": true}"#).enforces_read_write_once(Defaults::V1));
        assert_eq!(config("{}").for_nodes(Defaults::V1), Failover::default());
    }

    #[test]
    fn values_that_cannot_work_are_refused() {
        for json in [
            r#"{"replaceAfterSeconds": 0}"#,
            r#"{"terminationDelayMs": 60001}"#,
            r#"{"resetConnections": true, "avoidDeadNodes": false}"#,
        ] {
            assert!(config(json).check().is_err(), "{json}");
        }
        assert!(serde_json::from_str::<Defaults>("5").unwrap_err().to_string().contains("1, 2, 3 or 4"));
    }
}
