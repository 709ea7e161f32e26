//! `failover`: how traffic and Pods leave a dead node, and traffic a deleted Pod.

use std::time::Duration;

use barque_model::pod_network::Failover;
use serde::{Deserialize, Serialize};

use crate::error::ConfigError;

const REPLACE_AFTER_SECONDS: u64 = 15;
const TERMINATION_DELAY_MS: u64 = 2_000;

/// Each switch is on unless it is set to false.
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
    /// Whether an unfit master closes its clients' connections, besides ending their watches.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub drain_unfit_masters: Option<bool>,
    /// Whether replicas spread again over zones that have recovered.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rebalance: Option<bool>,
    /// Whether a replaceable Pod that cannot start, or whose node cannot run it, is replaced on another node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replace_stuck_pods: Option<bool>,
}

impl FailoverConfig {
    /// The settings that agents receive.
    pub fn for_nodes(&self) -> Failover {
        Failover {
            avoid_dead_nodes: self.avoid_dead_nodes.unwrap_or(true),
            reset_connections: self.reset_connections.unwrap_or(true),
            termination_delay_ms: self.termination_delay_ms.unwrap_or(TERMINATION_DELAY_MS),
        }
    }

    /// When Pods of a dead machine are replaced; `None` if only tolerations decide.
    pub fn replace_after(&self) -> Option<Duration> {
        let seconds = self.replace_after_seconds.unwrap_or(REPLACE_AFTER_SECONDS);
        self.replace_pods.unwrap_or(true).then_some(Duration::from_secs(seconds))
    }

    /// Whether Pods that share a `ReadWriteOnce` claim are kept to one node, even if its volume needs no attachment.
    pub fn enforces_read_write_once(&self) -> bool {
        self.enforce_read_write_once.unwrap_or(true)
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
    fn everything_is_on_unless_it_is_switched_off() {
        for (json, seconds) in [
            ("{}", Some(15)),
            (r#"{"replacePods": true}"#, Some(15)),
            (r#"{"replacePods": false}"#, None),
            (r#"{"replaceAfterSeconds": 60}"#, Some(60)),
        ] {
            assert_eq!(config(json).replace_after().map(|after| after.as_secs()), seconds, "{json}");
        }
        assert!(config("{}").enforces_read_write_once());
        assert!(!config(r#"{"enforceReadWriteOnce": false}"#).enforces_read_write_once());
        let expected = Failover { avoid_dead_nodes: true, reset_connections: true, termination_delay_ms: 2_000 };
        assert_eq!(config("{}").for_nodes(), expected);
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
    }
}
