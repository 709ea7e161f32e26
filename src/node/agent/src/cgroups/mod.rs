//! Linux control groups, v1 and v2.
//!
//! A [`Hierarchy`] finds and reads any cgroup. A [`Tree`] owns those of one node: a root for
//! all Pods, a cgroup for each QoS class, and one for each Pod. Containers' cgroups belong to
//! the container engine. All calls block.

mod drop_ins;
mod hierarchy;
mod hugetlb;
mod layout;
mod resources;
mod systemd;
mod tree;

use std::path::PathBuf;

pub use hierarchy::{Group, Hierarchy, Version};
pub use layout::{Driver, Qos};
pub use resources::{CPU_PERIOD, Resources, cpu_quota, cpu_shares};
pub use tree::{PodCgroup, Tree, remove_abandoned};

/// Why a cgroup could not be found or changed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// No hierarchy is mounted.
    #[error("no cgroup file system is mounted")]
    NotMounted,
    /// The kernel lacks a controller, or it was not delegated.
    #[error("the cgroup controller {0} is not available")]
    Controller(&'static str),
    /// Text that cannot be part of a cgroup's path.
    #[error("{0:?} is not a valid cgroup name for the engine's cgroup driver")]
    Name(String),
    /// Applying the limit would kill processes.
    #[error("memory limit ({limit}) is below current usage ({used})")]
    BelowUsage {
        /// The new limit, in bytes.
        limit: u64,
        /// Bytes in use, without caches.
        used: u64,
    },
    /// The kernel refused.
    #[error("{}: {cause}", path.display())]
    File {
        /// The directory or interface file.
        path: PathBuf,
        /// The kernel's error.
        cause: std::io::Error,
    },
    /// systemd refused, or could not be reached.
    #[error("systemd unit {unit}: {message}")]
    Systemd {
        /// The slice.
        unit: String,
        /// The output of systemd's client.
        message: String,
    },
}

impl Error {
    fn file(path: impl Into<PathBuf>) -> impl FnOnce(std::io::Error) -> Self {
        move |cause| Self::File { path: path.into(), cause }
    }
}
