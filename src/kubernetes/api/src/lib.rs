//! The object model: what a Kubernetes object is, which kinds exist and how
//! each of them deviates from the common path. Pure: no I/O, no clock.
//!
//! A kind is a [`resource::Resource`] row. Objects are [`object::Object`]s
//! (JSON maps) everywhere except where logic wants fields by name; there the
//! typed views of [`k8s_openapi`] are decoded from the same bytes ([`typed`]).
//! What is common to all kinds is re-exported from [`barque_model`].

pub mod crd;
pub mod cron;
#[cfg(test)]
mod decoders_tests;
pub mod discovery;
pub mod exec_user;
pub mod failure_output;
pub mod fencing;
pub mod hooks;
pub mod iscsi;
pub mod kinds;
pub mod machine;
pub mod managed;
pub mod manifest;
pub mod migrate;
pub mod nfs_volumes;
pub mod node_health;
pub mod node_volumes;
pub mod openapi;
pub mod patch;
pub mod pod_move;
pub mod policy;
pub mod previous_release;
pub mod quota;
pub mod rbd;
#[cfg(test)]
mod reference_tests;
pub mod removed;
pub mod resource;
pub mod routes;
pub mod selector;
pub mod service_addresses;
pub mod storable;
pub mod stuck;
pub mod sysctls;
pub mod table;
#[cfg(test)]
mod testing;
pub mod tolerations;
pub mod traefik;
pub mod uniqueness;
pub mod upstream_wording;
pub mod validation;
pub mod volume_copies;
pub mod volume_dumps;
pub mod volume_import;
pub mod volume_move;
pub mod volume_properties;
pub mod volume_restore;
pub mod yaml;

pub use barque_model::{
    budget, clock, compose, hex, json, member, names, networks, object, published, quantity, schema, status, typed,
    world,
};
pub use k8s_openapi;
pub use object::Object;
pub use resource::{Registry, Resource};
pub use status::{FieldError, Reason, StatusError};

/// The label of a team's Namespace.
pub const TEAM_LABEL: &str = "barque.dev/team";
/// The label of objects that only support a command or a route, by which other programs can leave them out.
pub const INTERNAL_LABEL: &str = "barque.dev/internal";
