//! Where a machine keeps the files of its master and its agent.

/// The default directory of a master's configuration and credentials.
pub const MASTER_DIR: &str = "/etc/barque";
/// The default directory of a master's data.
pub const MASTER_DATA: &str = "/var/lib/barque";
/// The default directory of a node's configuration and credentials.
pub const NODE_DIR: &str = "/etc/barque-agent";
/// The default directory of a node's data.
pub const NODE_DATA: &str = "/var/lib/barque-agent";
/// A master's configuration, in its directory.
pub const MASTER_CONFIG: &str = "server.yaml";
/// A node's configuration, in its directory.
pub const NODE_CONFIG: &str = "agent.yaml";
