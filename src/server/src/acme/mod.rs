//! Certificates for Ingresses from an ACME CA (RFC 8555).

pub mod challenges;
