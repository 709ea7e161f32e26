//! What a round can do: an administrator's operation, or a fault.

use std::sync::LazyLock;

use clap::ValueEnum;
use clap::builder::PossibleValue;

use crate::writers::scenario::Scenario;

/// What an administrator does.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Operation {
    /// The writers' Pods are deleted.
    DeletePod,
    /// The Node is deleted while its agent runs, and is readmitted.
    DeleteNode,
    /// The node is drained and uncordoned.
    Drain,
    /// The writers' workloads are restarted.
    Rollout,
    /// The writers' workloads are updated and rolled back.
    Rollback,
    /// A backup from before the writers moved is restored, while their new node is partitioned.
    Restore,
    /// A master that has missed the writers' move is recovered, while their new node is partitioned.
    Recover,
    /// The host is powered off, and joins with an empty disk and --replace.
    Replace,
    /// The host is powered off and declared out of service, and boots before its network works.
    LateNetwork,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    Operation(Operation),
    Scenario(Scenario),
}

static ALL: LazyLock<Vec<Step>> = LazyLock::new(|| {
    let operations = Operation::value_variants().iter().copied().map(Step::Operation);
    operations.chain(Scenario::defaults().into_iter().map(Step::Scenario)).collect()
});

impl ValueEnum for Step {
    fn value_variants<'a>() -> &'a [Self] {
        ALL.as_slice()
    }

    fn to_possible_value(&self) -> Option<PossibleValue> {
        match self {
            Self::Operation(operation) => operation.to_possible_value(),
            Self::Scenario(fault) => fault.to_possible_value(),
        }
    }
}

impl Step {
    /// Its name on the command line.
    pub fn name(self) -> String {
        self.to_possible_value().map_or_else(String::new, |value| value.get_name().to_owned())
    }

    /// Whether it hits the watchdog's holder, which runs only beside a fenced Pod.
    pub fn needs_fenced_pod(self) -> bool {
        matches!(self, Self::Scenario(Scenario::HolderKilled | Scenario::HolderHung | Scenario::HolderHungKilled))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_operation_has_the_name_of_a_fault() {
        for step in Step::value_variants() {
            assert_eq!(Step::from_str(&step.name(), false), Ok(*step));
        }
    }
}
