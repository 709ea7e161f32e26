//! The built-in driver of `iscsi` volumes. It shares the manager's records, tasks and attachments with
//! CSI drivers, and calls the host's `iscsiadm`, `sg_persist`, util-linux, `mkfs` and `fsck`.
//!
//! A logical unit is *staged* once on a node (logged in, reserved, checked, mounted), and bind-mounted
//! for each Pod. What exists is read from sysfs and the mount table, so every step can be repeated.
//!
//! 1. Only a device that reads as zeroes is formatted.
//! 2. A reservation is taken from another node only for a new mount.
//! 3. Nothing is unmounted lazily, and a session ends only when the kernel has let go of its device.

mod disk;
mod lun;
mod reservation;
mod session;
mod stage;
mod task;
#[cfg(test)]
mod tests;

pub use disk::Disk;
pub use task::lun_of;
