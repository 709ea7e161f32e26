//! Rows of `metrics.k8s.io`: what nodes and Pods use. Nothing of it is stored;
//! a server offers it if it is given somebody who measures.
//!
//! Shapes are those of `k8s.io/metrics/pkg/apis/metrics/v1beta1`.

use super::row::Group;
use crate::resource::{Derived, Resource, Strategy, Verb};
use crate::table::metrics as table;

const V1BETA1: Group = Group::at("metrics.k8s.io", "v1beta1");

/// Both rows, to be served besides [`super::builtin`].
#[must_use]
pub fn measured() -> Vec<Resource> {
    let strategy = |row| Strategy { row, ..Strategy::default() };
    let rows = [
        V1BETA1.cluster("NodeMetrics", "nodes", &[], table::node_columns, strategy(table::node)),
        V1BETA1.namespaced("PodMetrics", "pods", &[], table::pod_columns, strategy(table::pod)),
    ];
    let read = |row: Resource| row.with_verbs(&[Verb::Get, Verb::List]);
    rows.into_iter().map(|row| Resource { derived: Some(Derived::Measured), ..read(row) }).collect()
}
