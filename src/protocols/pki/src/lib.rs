//! The cluster's PKI: its CA, the certificates it issues and renews, and the TLS
//! settings made from them.

mod asked;
mod authority;
pub mod certificates;
mod encoding;
pub mod front_proxy;
pub mod handshake;
pub mod inspect;
mod profile;
#[cfg(test)]
mod profile_tests;
pub mod request;
pub mod revocation;
mod stamps;
pub mod tls;
pub mod trust;

pub use asked::{Purpose, Wish};
pub use authority::{
    Authority, CertificatePaths, FRONT_PROXY, LOOPBACK_NAMES, MASTER_SERVER_NAME, PkiError, SERVICE_ACCOUNT_KEY,
    Subject, asks_for, check_request, cluster_id, drop_next, forget_former, new_request, next_authority, prepare_anew,
    prepare_next, read_pem, request_for, request_for_user, request_with, signs, switch_to_next, take_next,
};
pub use encoding::kubeconfig_key;
pub use profile::is_outdated;
