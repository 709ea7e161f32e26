//! What monitoring and logging stacks expect of a kubelet, independent of the container engine.
//!
//! [`cgroup`] and [`procfs`] parse the kernel's files into [`stats`]. [`cadvisor`],
//! [`resource`], [`summary`] and [`metrics`] render one endpoint each. Only [`log_links`] writes files.

pub mod cadvisor;
pub mod cgroup;
mod exposition;
pub mod log_links;
pub mod metrics;
pub mod procfs;
pub mod recorder;
pub mod resource;
pub mod stats;
pub mod summary;
#[cfg(test)]
mod tests;
