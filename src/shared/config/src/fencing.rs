//! `fencing` on a master: the operator's command that powers a node's machine off.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::error::ConfigError;

const COMMAND_TIMEOUT_SECONDS: u64 = 60;
const MAX_COMMAND_TIMEOUT_SECONDS: u64 = 3_600;

/// Without a command, Pods are released only after their lease's wait.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct FenceCommandConfig {
    /// The program and its arguments; no shell interprets them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub command: Vec<String>,
    /// The command is killed after this time, and counts as failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub command_timeout_seconds: Option<u64>,
}

impl FenceCommandConfig {
    /// How long the command may run.
    pub fn command_timeout(&self) -> Duration {
        Duration::from_secs(self.command_timeout_seconds.unwrap_or(COMMAND_TIMEOUT_SECONDS))
    }

    /// Whether no option is set.
    pub fn is_unset(&self) -> bool {
        *self == Self::default()
    }

    /// Checks what the types do not.
    pub fn check(&self) -> Result<(), ConfigError> {
        let fail = |option, problem: String| Err(ConfigError::Option { option, problem });
        if self.command.first().is_some_and(String::is_empty) {
            return fail("fencing.command", "must begin with a program".to_owned());
        }
        if self.command.iter().any(|word| word.contains('\0')) {
            return fail("fencing.command", "must not contain a NUL character".to_owned());
        }
        if self.command_timeout_seconds.is_some_and(|seconds| !(1..=MAX_COMMAND_TIMEOUT_SECONDS).contains(&seconds)) {
            return fail(
                "fencing.commandTimeoutSeconds",
                format!("must be between 1 and {MAX_COMMAND_TIMEOUT_SECONDS}"),
            );
        }
        if self.command_timeout_seconds.is_some() && self.command.is_empty() {
            return fail("fencing.commandTimeoutSeconds", "has no effect without fencing.command".to_owned());
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_that_cannot_work_are_refused() {
        for (json, is_valid) in [
            ("{}", true),
            (r#"{"command": ["/bin/fence", ""], "commandTimeoutSeconds": 5}"#, true),
            (r#"{"command": [""]}"#, false),
            (r#"{"command": ["/bin/fence", "a\u0000"]}"#, false),
            (r#"{"command": ["/bin/fence"], "commandTimeoutSeconds": 0}"#, false),
            (r#"{"commandTimeoutSeconds": 5}"#, false),
        ] {
            let config: FenceCommandConfig = serde_json::from_str(json).unwrap();
            assert_eq!(config.check().is_ok(), is_valid, "{json}");
        }
    }
}
