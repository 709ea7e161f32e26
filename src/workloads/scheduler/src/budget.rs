//! Disruption budgets, as far as preemption spares Pods because of them.

use std::collections::HashSet;

use barque_api::k8s_openapi::api::policy::v1::PodDisruptionBudget;

use crate::pod::PodInfo;
use crate::selector::Selector;

/// A disruption budget.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Budget {
    /// Which Pods of its namespace it protects.
    pub selector: Selector,
    /// How many of them may go now.
    pub allowed: i64,
    /// Names of Pods that are going already, and have been paid for.
    pub disrupted: HashSet<String>,
}

impl Budget {
    /// From a PodDisruptionBudget.
    #[must_use]
    pub fn of(budget: &PodDisruptionBudget) -> Self {
        let status = budget.status.as_ref();
        Self {
            selector: Selector::of(budget.spec.as_ref().and_then(|spec| spec.selector.as_ref())),
            allowed: status.and_then(|status| status.disruptions_allowed).map_or(0, i64::from),
            disrupted: status.iter().flat_map(|s| s.disrupted_pods.iter().flatten()).map(|(n, _)| n.clone()).collect(),
        }
    }

    /// Whether the loss of a Pod of its namespace costs something.
    #[must_use]
    pub fn protects(&self, pod: &PodInfo) -> bool {
        !self.disrupted.contains(&*pod.name.name) && self.selector.matches(&pod.labels)
    }
}
