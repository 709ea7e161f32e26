//! The API server: HTTP on top of the write pipeline of [`barque_pipeline`].
//!
//! - [`http`]: paths, content types, lists, watches, discovery, health.
//! - [`aggregate`]: groups that extension API servers serve.
//! - [`fairness`]: API Priority and Fairness.

pub mod aggregate;
pub mod fairness;
pub mod http;
pub mod options;

#[cfg(test)]
mod testing;

pub use aggregate::{Authentication, Keeper};
use barque_outbound::gather;
pub use http::{
    Api, ApiBuilder, ExecRequest, FromContainer, FromProcess, HealthCheck, LogRequest, NodeProxy, OwnAnswer, OwnPaths,
    OwnRequest, PortRequest, Router, ToContainer, ToProcess, decode_protobuf, decoders, encode_protobuf, serve,
};
pub use options::ServerOptions;
