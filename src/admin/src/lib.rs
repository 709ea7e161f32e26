//! The administrative API (`/barque/v1`): its [`routes`], their request and response types,
//! and the client that commands use.

pub mod address;
pub mod authority;
pub mod backups;
pub mod bootstrap;
pub mod call;
pub mod clients;
pub mod context;
pub mod document;
pub mod expiry;
pub mod findings;
pub mod images;
pub mod join;
pub mod kubeconfig;
pub mod masters;
pub mod messages;
pub mod network;
pub mod notifications;
pub mod operations;
pub mod pace;
pub mod ports;
mod refusal;
pub mod reissue;
pub mod remote;
pub mod renewal;
pub mod revocation;
pub mod routes;
pub mod settings;
pub mod status;
pub mod survival;
pub mod timeline;
pub mod token;
pub mod transport;
pub mod user_kubeconfig;
pub mod volume_backups;
pub mod volume_copies;
pub mod volumes;
