//! The API server: HTTP on top of the write pipeline of [`barque_pipeline`], whose
//! modules it re-exports.
//!
//! - [`http`]: paths, content types, lists, watches, discovery, health.
//! - [`aggregate`]: groups that extension API servers serve.
//! - [`fairness`]: API Priority and Fairness.

pub mod aggregate;
pub mod auth;
pub mod fairness;
pub mod http;
pub mod options;

#[cfg(test)]
mod testing;

use barque_pipeline::gather;

pub use aggregate::{Authentication, Keeper};
pub use auth::{Authenticator, Authorizer, User};
pub use barque_api::patch::PatchType as PatchKind;
pub use barque_pipeline::{admission, audit, outbound, pipeline, records};
pub use http::{
    Api, ApiBuilder, ExecRequest, FromContainer, FromPort, FromProcess, HealthCheck, LogRequest, NodeProxy, OwnAnswer,
    OwnPaths, OwnRequest, PortRequest, Router, ServerTls, ToContainer, ToProcess, decode_protobuf, decoders,
    encode_protobuf, serve,
};
pub use options::{PipelineOptions, ServerOptions};
pub use pipeline::history;
pub use pipeline::{
    ApiService, Consistency, Converter, DeleteOptions, Door, FieldValidation, MasterIdentity, Measurements, Patch,
    Pipeline, PipelineClient, Propagation, RequestContext, Target, Written, is_stale_term, reconcile_rbac,
};
