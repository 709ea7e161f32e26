//! The handlers of the routes in [`barque_admin::routes`] that operate the cluster: status, members, tokens,
//! rotations, settings, upgrades and volumes.

pub mod cluster;
pub mod leadership;
pub mod operations;
#[cfg(test)]
#[path = "../../../../tests/tools/fixtures/released.rs"]
mod released;
pub mod support;
pub mod timeline;
pub mod unique_pods;
pub mod upgrades;
pub mod volumes;
