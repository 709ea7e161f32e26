//! Code generated from `proto/`: what masters say to each other and to agents.

mod codec;
pub mod fingerprint;
#[cfg(test)]
mod release_tests;

/// Metadata of a response to `Sessions.Renew`: the caller's certificate fails strict verification, and this
/// master can reissue it. Such a certificate need not be `due`.
pub const OUTDATED_CERTIFICATE: &str = "barque-outdated-certificate";

/// Package `barque.v1`.
#[allow(missing_docs, clippy::all, clippy::pedantic, clippy::unwrap_used)]
pub mod v1 {
    tonic::include_proto!("barque.v1");
}

/// Package `grpc.health.v1`: what agents ask for probes.
#[allow(missing_docs, clippy::all, clippy::pedantic, clippy::unwrap_used)]
pub mod health {
    tonic::include_proto!("grpc.health.v1");
}
