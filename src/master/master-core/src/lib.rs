//! What the features of a master share: its replica and internal records, its authentication, its names and
//! addresses, and its connections to members and nodes. `barque-server` assembles them.

pub mod access;
pub mod agent_address;
pub mod announce;
pub mod ceph;
mod cgroup;
pub mod connections;
pub mod error;
pub mod fitness;
pub mod master_names;
pub mod member_endpoint;
mod memory;
pub mod nodes;
pub mod options;
pub mod policy_files;
pub mod readiness;
pub mod records;
pub mod replica;
pub mod restart_lock;
pub mod sessions;
pub mod threads;
pub mod vip;
pub mod webhook;

/// What Events about leadership and the API refer to: a name like those of Kubernetes' own components.
pub const LEADER_LEASE: &str = "barque-leader";
