//! Mounts, and file operations that root can safely run on a directory while
//! containers write to it.
//!
//! A container can replace any path in its volume with a symbolic link at any
//! time. So nothing here checks a path and uses it later: each file is opened
//! once, and then inspected and changed through its descriptor. The directory
//! that the caller names is trusted; what lies beneath it is not.
//!
//! All functions block.

mod beneath;
mod describe;
mod mount;
mod table;
#[cfg(test)]
mod tests;
mod tree;
mod walk;

pub use beneath::{Handle, Root};
pub use describe::{NODE_XATTRS, describe_tree};
pub use mount::{
    bind_for_reading, bind_without_links, is_mount_point, make_shared, mount_hugetlbfs, mount_tmpfs, unmount,
    unmount_beneath,
};
pub use table::{Mount, containing, mount_points, mount_table, parse_mount_table, supports_selinux_labels};
pub use tree::{Fingerprint, FsGroup, Usage, disk_usage, fingerprint, remove_tree, set_group, unmount_and_remove};
