//! The node's side of CSI: registers drivers, and has them mount Pods' volumes
//! at the paths that a kubelet uses. Some types of volume, such as `iscsi` and `rbd`, have a built-in driver.
//!
//! The [`Manager`] runs one task for each volume of each Pod, so a slow driver
//! delays nothing else. Three rules protect the data:
//!
//! 1. A call that may mount something is recorded on disk before it is made.
//! 2. A volume is in the Node's `volumesInUse` from before it is staged until it
//!    is unstaged. It is staged only if the same version of the Node lists it in
//!    `volumesAttached`.
//! 3. Nothing is removed recursively.

mod api;
mod builtin;
mod contention;
mod driver;
mod error;
mod expand;
mod interrupt;
mod iscsi;
mod manager;
mod mount;
mod mounted;
mod node;
mod paths;
mod rbd;
mod record;
mod registry;
mod release;
mod shares;
mod source;
mod stats;
mod task;
mod volume;

#[allow(dead_code, clippy::all, clippy::pedantic, clippy::unwrap_used)]
mod proto {
    tonic::include_proto!("csi.v1");

    pub mod registration {
        tonic::include_proto!("pluginregistration");
    }
}

pub use api::{Host, Request};
pub use error::Error;
pub use manager::{Manager, Settings};
pub use mounted::Mounted;
pub use record::recorded_mounts;
pub use release::release_built_in;
pub use source::is_writable_disk;
pub use stats::{Usage, VolumeStats};
pub use volume::Volume;

/// Attributes, contexts and secrets, as CSI passes them.
type Strings = std::collections::BTreeMap<String, String>;
