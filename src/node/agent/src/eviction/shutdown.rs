//! The order in which Pods stop when their machine shuts down.

use serde::{Deserialize, Serialize};

use crate::eviction::OptionError;
use crate::eviction::pods::CRITICAL_PRIORITY;

/// `status.reason` of a Pod that a shutdown stopped.
pub const REASON: &str = "Terminated";

/// Graceful node shutdown; off by default.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct ShutdownOptions {
    /// Time for all Pods together.
    pub grace_period_seconds: u32,
    /// The part of it that is kept for critical Pods.
    pub critical_pods_seconds: u32,
    /// Any number of stages, instead of these two.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub by_priority: Vec<Stage>,
}

/// Pods that stop together.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Stage {
    /// Their lowest priority. The first stage also takes all Pods below it.
    pub priority: i32,
    /// Their time.
    pub grace_period_seconds: u32,
}

impl ShutdownOptions {
    /// What a new node is configured with.
    pub fn recommended() -> Self {
        Self { grace_period_seconds: 45, critical_pods_seconds: 15, by_priority: Vec::new() }
    }

    /// Finds contradictions.
    pub fn check(&self) -> Result<(), OptionError> {
        if self.critical_pods_seconds > self.grace_period_seconds {
            return Err(OptionError::Exceeds("criticalPodsSeconds", "gracePeriodSeconds"));
        }
        if self.grace_period_seconds > 0 && !self.by_priority.is_empty() {
            return Err(OptionError::ShutdownConflict);
        }
        let stages = self.stages();
        let twice = stages.windows(2).find(|pair| pair[0].priority == pair[1].priority);
        twice.map_or(Ok(()), |pair| Err(OptionError::DuplicatePriority(pair[0].priority)))
    }

    /// The stages in their order; none if graceful shutdown is off.
    pub fn stages(&self) -> Vec<Stage> {
        let mut stages = self.by_priority.clone();
        if self.grace_period_seconds > 0 {
            let regular = self.grace_period_seconds.saturating_sub(self.critical_pods_seconds);
            stages.push(Stage { priority: 0, grace_period_seconds: regular });
            stages.push(Stage { priority: CRITICAL_PRIORITY, grace_period_seconds: self.critical_pods_seconds });
        }
        stages.sort_by_key(|stage| stage.priority);
        stages
    }
}

/// The index of the stage in which a Pod of this priority stops.
pub fn stage_of(stages: &[Stage], priority: i32) -> usize {
    stages.iter().rposition(|stage| stage.priority <= priority).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn critical_pods_stop_last() {
        assert_eq!(ShutdownOptions::default().stages(), []);
        let stages = ShutdownOptions::recommended().stages();
        let priorities = [-1, 0, CRITICAL_PRIORITY - 1, CRITICAL_PRIORITY, i32::MAX];
        assert_eq!(priorities.map(|priority| stage_of(&stages, priority)), [0, 0, 0, 1, 1]);
        assert_eq!([0, 1].map(|index| stages[index].grace_period_seconds), [30, 15]);
    }

    #[test]
    fn stages_are_sorted_and_checked() {
        let with = |priorities: [i32; 3]| ShutdownOptions {
            by_priority: priorities.map(|priority| Stage { priority, grace_period_seconds: 1 }).into(),
            ..ShutdownOptions::default()
        };
        assert_eq!(with([100, 0, 10]).check(), Ok(()));
        assert_eq!(stage_of(&with([100, 0, 10]).stages(), 99), 1);
        assert_eq!(with([1, 0, 1]).check(), Err(OptionError::DuplicatePriority(1)));
        assert!(ShutdownOptions { grace_period_seconds: 1, ..with([1, 2, 3]) }.check().is_err());
        assert!(ShutdownOptions { critical_pods_seconds: 46, ..ShutdownOptions::recommended() }.check().is_err());
    }
}
