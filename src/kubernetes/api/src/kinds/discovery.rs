//! Rows of `discovery.k8s.io`.

use super::defaults;
use super::row::Group;
use crate::object::Object;
use crate::resource::{Resource, Strategy, differ_beyond_status};
use crate::table::{columns, rows};
use crate::validation::{network, warnings};

const V1: Group = Group::v1("discovery.k8s.io");

/// All rows, by name.
pub(super) fn rows() -> Vec<Resource> {
    let slice = Strategy {
        default: defaults::endpoint_slice,
        prepare_create: without_topology,
        prepare_update: |new, _| without_topology(new),
        validate: network::validate_slice,
        warnings: warnings::endpoint_slice,
        validate_update: network::validate_slice_update,
        changes_generation: |new, old| {
            // Labels say whose endpoints these are.
            let labels = |slice: &Object| slice.labels().cloned().unwrap_or_default();
            differ_beyond_status(new, old) || labels(new) != labels(old)
        },
        row: rows::endpoint_slice,
        ..Strategy::default()
    };
    vec![V1.namespaced("EndpointSlice", "endpointslices", &[], columns::endpoint_slice, slice).with_generation()]
}

/// Only a version that is gone could write it.
fn without_topology(slice: &mut Object) {
    for endpoint in defaults::each(&mut slice.0, "endpoints") {
        endpoint.remove("deprecatedTopology");
    }
}
