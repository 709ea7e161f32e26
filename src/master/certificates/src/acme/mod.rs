//! Certificates for Ingresses from an ACME CA (RFC 8555).
//!
//! The leader orders, and Traefik only reads the resulting Secret, so all replicas share one certificate.
//! `wanted` reads what the Ingresses ask for, `schedule` picks what to work on, and `order` talks to the CA.
//! Every step is first written to a `state` Secret in `kube-system`, from which the next leader resumes the
//! same order and keeps the same backoff. The user's Secret is a copy, so deleting it costs no order.

mod account;
pub mod challenges;
mod controller;
mod dns;
mod error;
pub mod metrics;
mod migrate;
mod order;
mod schedule;
mod secrets;
mod state;
mod transport;
mod wanted;

pub use controller::duty;
