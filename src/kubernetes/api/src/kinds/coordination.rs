//! Rows of `coordination.k8s.io`.

use super::row::Group;
use crate::resource::{Resource, Strategy};
use crate::table::{columns, rows};
use crate::validation::cluster;

const V1: Group = Group::v1("coordination.k8s.io");

/// All rows, by name.
pub(super) fn rows() -> Vec<Resource> {
    let lease = Strategy { validate: cluster::validate_lease, row: rows::lease, ..Strategy::default() };
    vec![V1.namespaced("Lease", "leases", &[], columns::lease, lease)]
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::testing::{object, texts};

    #[test]
    fn strategies_of_leases() {
        let problems = |spec: Value| texts((rows()[0].strategy.validate)(&object(json!({"spec": spec}))));
        for strategy in ["OldestEmulationVersion", "example.com/mine"] {
            assert!(problems(json!({"strategy": strategy, "preferredHolder": "a"})).is_empty(), "{strategy}");
        }
        assert_eq!(
            problems(json!({"strategy": "Mine"})),
            ["spec.strategy.strategy: Unsupported value: \"Mine\": supported values: \"OldestEmulationVersion\""]
        );
        assert_eq!(
            problems(json!({"preferredHolder": "a"})),
            ["spec.preferredHolder: Forbidden: may only be specified if `strategy` is defined"]
        );
    }
}
