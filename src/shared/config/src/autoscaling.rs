//! How horizontal autoscalers judge.

use serde::{Deserialize, Serialize};

/// How horizontal autoscalers judge; the defaults are upstream's.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct AutoscalingConfig {
    /// Each autoscaler is looked at this often, in seconds.
    pub period_seconds: u32,
    /// How far usage may be from its target, as a part of it.
    pub tolerance: f64,
    /// Processors of a Pod are not judged by this many seconds of its life.
    pub cpu_initialization_seconds: u32,
    /// A Pod that became unready within so many seconds was never ready.
    pub readiness_delay_seconds: u32,
    /// A size is reduced to the largest that was wanted in so many seconds.
    pub downscale_stabilization_seconds: u32,
}

impl Default for AutoscalingConfig {
    fn default() -> Self {
        Self {
            period_seconds: 15,
            tolerance: 0.1,
            cpu_initialization_seconds: 300,
            readiness_delay_seconds: 30,
            downscale_stabilization_seconds: 300,
        }
    }
}

impl AutoscalingConfig {
    /// The first option that makes no sense, and why.
    pub fn problem(&self) -> Option<(&'static str, String)> {
        if self.period_seconds == 0 {
            return Some(("autoscaling.periodSeconds", "must be at least 1".to_owned()));
        }
        let fine = (0.0..1.0).contains(&self.tolerance);
        (!fine).then(|| ("autoscaling.tolerance", format!("{} is not between 0 and 1", self.tolerance)))
    }
}
