//! What the built-in drivers share. They use the manager's records and tasks like CSI drivers, but call the
//! host's programs. [`crate::csi::source`] lists them.
//!
//! A volume is *staged* once on a node, and bind-mounted for each Pod. What exists is read from the kernel, so
//! every step can be repeated.

pub mod blank;
pub mod failure;
pub mod fields;
pub mod filesystem;
pub mod mounter;
pub mod system;
pub mod task;
