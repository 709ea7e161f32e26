//! The types that every layer shares: objects and their JSON, errors, names,
//! quantities, label selectors, CIDR blocks, backoff, and the injected clock.
//! No I/O, and no dependency on another crate of the workspace.
//!
//! Per-kind behavior (defaults, validation, the registry) is in `barque-api`.
//! [`typed`] is here because the store caches typed views, and [`schema`]
//! because decoding such a view needs it.

pub mod backoff;
pub mod budget;
pub mod clock;
pub mod compose;
pub mod crd;
pub mod hex;
pub mod json;
mod json_span;
pub mod load_balancer;
pub mod member;
pub mod names;
pub mod networks;
pub mod object;
pub mod pod_network;
pub mod published;
pub mod quantity;
pub mod schema;
pub mod selector;
pub mod service_range;
pub mod status;
pub mod typed;
pub mod world;

pub use k8s_openapi;
pub use object::Object;
pub use status::{FieldError, Reason, StatusError};
