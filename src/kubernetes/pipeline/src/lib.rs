//! One generic write pipeline for every kind and every verb, with admission,
//! authentication, authorization and audit. It serves no HTTP: `barque-apiserver`
//! does that on top of it, and controllers call it in process.
//!
//! - [`pipeline`]: authorize → admit → default → validate → transaction.
//! - [`admission`]: the built-in plugins, webhooks among them.
//! - [`auth`]: authentication and authorization.
//! - [`audit`]: the audit log.
//! - [`outbound`]: calls to webhooks and extension API servers.
//!
//! Deciding is synchronous and works on an immutable snapshot; only the shell
//! around it awaits the store.

// For the test helpers that `barque-apiserver` includes too.
#[cfg(test)]
extern crate self as barque_pipeline;

pub mod admission;
pub mod audit;
pub mod auth;
pub mod options;
pub mod outbound;
pub mod pipeline;
mod request;
mod shape;

#[cfg(test)]
#[path = "../../../../tests/tools/fixtures/released.rs"]
mod released;
#[cfg(test)]
mod testing;

pub use auth::{Authenticator, Authorizer, User};
pub use options::PipelineOptions;
pub use pipeline::{
    ApiService, Consistency, Converter, DeleteOptions, Door, FieldValidation, MasterIdentity, Measurements, Patch,
    Pipeline, PipelineClient, Propagation, RequestContext, Target, Written, history, is_stale_term, reconcile_rbac,
};

/// The requests that a master works on at once, unless its configuration says otherwise.
pub const DEFAULT_MAX_IN_FLIGHT: usize = 1_024;
