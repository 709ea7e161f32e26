//! The certificates that a running master issues: for signing requests, for agents and witnesses that renew
//! theirs, and in the kubeconfigs on its machine.

pub mod acme;
pub mod kubeconfigs;
pub mod renewals;
pub mod signers;
