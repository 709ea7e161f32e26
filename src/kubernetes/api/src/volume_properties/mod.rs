//! A volume's file system, which nodes reach it, and how a former writer is shut out. Starts, fencing, flushing,
//! the scheduler and `survive` ask here. What a spec cannot say, each node observes and reports as [`NodeStorage`].
//! See `docs/reference/volume-properties.md`.

mod host_paths;
mod mounts;
mod node;
#[cfg(test)]
mod tests;

use k8s_openapi::api::core::v1::{PersistentVolume, Volume};

pub use self::host_paths::{
    SCRATCH_REMEDY, SHARED_PATHS, data_path, fenced_data, fenced_volumes, is_declared_shared, is_share, is_system_path,
    share_name, shared_paths,
};
pub use self::mounts::{MountReport, credential_fingerprint};
pub use self::node::{AUTOMOUNT, Backing, Client, NodeStorage};

/// What a disk is formatted with if its spec names nothing.
const DEFAULT_FILE_SYSTEM: &str = "ext4";

/// Which nodes reach a volume, within its node affinity.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reach<'a> {
    /// The node that has this `local` or node-local path.
    Local(&'a str),
    /// That depends on the [`Backing`] of this path.
    HostPath(&'a str),
    /// All: the kernel is the client.
    Everywhere,
    /// Those with this client.
    Client(Client),
    /// Those on which this CSI driver is registered.
    Driver(&'a str),
}

/// How the storage refuses a former writer that its watchdog did not stop, such as a frozen virtual machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ShutOut {
    /// It does not.
    Never,
    /// By a SCSI reservation, if the target has them.
    Reservation,
    /// By Ceph's blocklist.
    Blocklist,
    /// That is up to its CSI driver.
    Driver,
}

/// What the spec says about a volume whose data outlives its Pod.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Properties<'a> {
    /// `None` for a raw device, and where only the node or the driver knows.
    pub file_system: Option<&'a str>,
    /// Which nodes reach it.
    pub reach: Reach<'a>,
    /// How a former writer is shut out.
    pub shut_out: ShutOut,
}

/// The sources that inline volumes and PersistentVolumes have under the same names, but with different types.
macro_rules! of_source {
    ($source:expr) => {
        if let Some(host) = &$source.host_path {
            Some(Self::directory(None, Reach::HostPath(&host.path)))
        } else if $source.nfs.is_some() {
            Some(Self::directory(Some("nfs"), Reach::Everywhere))
        } else if $source.cephfs.is_some() {
            Some(Self::directory(Some("ceph"), Reach::Client(Client::CephFs)))
        } else if $source.glusterfs.is_some() {
            Some(Self::directory(Some("glusterfs"), Reach::Client(Client::GlusterFs)))
        } else if let Some(disk) = &$source.iscsi {
            Some(Self::disk(disk.fs_type.as_deref(), Client::Iscsi, ShutOut::Reservation))
        } else if let Some(disk) = &$source.rbd {
            Some(Self::disk(disk.fs_type.as_deref(), Client::Rbd, ShutOut::Blocklist))
        } else {
            $source.csi.as_ref().map(|csi| Self {
                file_system: csi.fs_type.as_deref(),
                reach: Reach::Driver(&csi.driver),
                shut_out: ShutOut::Driver,
            })
        }
    };
}

impl<'a> Properties<'a> {
    /// Of a PersistentVolume. `None` for a type that no node mounts.
    pub fn of(volume: &'a PersistentVolume) -> Option<Self> {
        let spec = volume.spec.as_ref()?;
        let found = match &spec.local {
            Some(local) => Self::directory(None, Reach::Local(&local.path)),
            None => of_source!(spec)?,
        };
        let is_raw = spec.volume_mode.as_deref() == Some("Block");
        Some(Self { file_system: found.file_system.filter(|_| !is_raw), ..found })
    }

    /// Of a volume in a Pod's spec. `None` also for a claim, and for a volume that ends with the Pod.
    pub fn of_inline(volume: &'a Volume) -> Option<Self> {
        of_source!(volume)
    }

    fn directory(file_system: Option<&'a str>, reach: Reach<'a>) -> Self {
        Self { file_system, reach, shut_out: ShutOut::Never }
    }

    fn disk(file_system: Option<&'a str>, client: Client, shut_out: ShutOut) -> Self {
        let file_system = file_system.filter(|name| !name.is_empty()).unwrap_or(DEFAULT_FILE_SYSTEM);
        Self { file_system: Some(file_system), reach: Reach::Client(client), shut_out }
    }

    /// The client that a node needs for it.
    pub fn client(self) -> Option<Client> {
        if let Reach::Client(client) = self.reach { Some(client) } else { None }
    }

    /// Where it is, if it is a path of the host.
    pub fn path(self) -> Option<&'a str> {
        if let Reach::Local(path) | Reach::HostPath(path) = self.reach { Some(path) } else { None }
    }

    /// Whether a server or a driver provides it.
    pub fn is_remote(self) -> bool {
        self.path().is_none()
    }

    /// Whether a node may lose its access when the volume goes to another.
    pub fn can_be_detached(self) -> bool {
        self.shut_out != ShutOut::Never
    }
}
