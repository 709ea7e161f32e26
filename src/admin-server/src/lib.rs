//! The handlers of the routes in [`barque_admin::routes`] that operate the cluster: status, members, tokens,
//! rotations, settings, upgrades and volumes.

pub mod cluster;
pub mod leadership;
pub mod operations;
pub mod support;
pub mod timeline;
pub mod unique_pods;
pub mod upgrades;
pub mod volumes;
