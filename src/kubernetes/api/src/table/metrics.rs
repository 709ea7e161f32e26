//! Tables of `metrics.k8s.io`.

use k8s_openapi::jiff::Timestamp;
use serde_json::{Value, json};

use super::columns::{name, text};
use super::rows::Cells;
use crate::object::Object;
use crate::quantity::Quantity;
use crate::resource::Column;
use crate::validation::Fields as _;

pub(crate) fn node_columns() -> Vec<Column> {
    vec![
        name(),
        text("CPU", "CPU usage."),
        text("Memory", "Memory in use."),
        text("Window", "Window over which CPU usage is averaged."),
    ]
}

pub(crate) fn pod_columns() -> Vec<Column> {
    node_columns()
}

pub(crate) fn node(object: &Object, _: Timestamp) -> Cells {
    let usage = object.at("usage");
    vec![json!(object.name()), usage.at("cpu").clone(), usage.at("memory").clone(), object.at("window").clone()]
}

/// The sums of a Pod's containers.
pub(crate) fn pod(object: &Object, _: Timestamp) -> Cells {
    let sum = |resource: &str| -> Value {
        let amounts = object.list("containers").iter().map(|container| container.at("usage").at(resource));
        let amounts = amounts.filter_map(|amount| Quantity::from_json(amount).ok());
        json!(amounts.fold(Quantity::default(), Quantity::plus).to_string())
    };
    vec![json!(object.name()), sum("cpu"), sum("memory"), object.at("window").clone()]
}
