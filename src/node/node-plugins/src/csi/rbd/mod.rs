//! The built-in driver of `rbd` volumes, on the kernel's client. See `docs/rfd/0029-ceph.md`.
//!
//! 1. A writable device is used only after [`writers::Access::acquire`] has succeeded.
//! 2. Each staging maps the image anew. What an interrupted one has left is unmapped first.
//! 3. Nothing is unmapped by force, and no mapping but this agent's is touched.

mod device;
mod disk;
mod empty;
mod stage;
mod task;
#[cfg(test)]
mod tests;
mod writers;

pub use disk::Disk;
pub use stage::Stage;
pub use task::Recorded;
