//! Reads the eviction signals from the kernel. Needs no answer from the engine,
//! which is slow exactly when the node is short of something.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use nix::sys::statvfs::statvfs;
use procfs::sys::kernel::{pid_max, threads_max};
use procfs::{Current as _, LoadAverage, Meminfo};

use crate::cgroups::Group;
use crate::eviction::signals::{Observation, Signal};
use crate::options::Options;

pub struct Sensors {
    node_dir: PathBuf,
    engine_dirs: Vec<PathBuf>,
    /// Whether the engine keeps its images in containerd.
    pub containerd_store: bool,
}

impl Sensors {
    pub fn new(options: &Options, engine_dirs: Vec<PathBuf>, containerd_store: bool) -> Self {
        if (options.eviction.enabled || options.image_gc.enabled) && !engine_dirs.iter().any(|dir| dir.exists()) {
            tracing::warn!(?engine_dirs, "cannot see the engine's directory; its disk is not monitored");
        }
        Self { node_dir: options.data_dir.clone(), engine_dirs, containerd_store }
    }

    /// All signals that can be read. `pods` is the cgroup of all Pods.
    pub async fn read(self: &Arc<Self>, pods: Option<Group>) -> Vec<Observation> {
        let sensors = Arc::clone(self);
        let read = move || {
            let pods = pods.as_ref();
            let mut all: Vec<_> = [memory(pods), pids(pods)].into_iter().flatten().collect();
            all.extend(disk(&sensors.node_dir, Signal::NodeFs, Signal::NodeFsInodes));
            all.extend(sensors.engine_dirs.iter().flat_map(|dir| disk(dir, Signal::ImageFs, Signal::ImageFsInodes)));
            all
        };
        tokio::task::spawn_blocking(read).await.unwrap_or_default()
    }

    /// Percent of the engine's disk that are not available, rounded up.
    pub async fn image_disk_usage(self: &Arc<Self>) -> u64 {
        let disks = self.read(None).await.into_iter().filter(|it| it.signal == Signal::ImageFs && it.capacity > 0);
        disks.map(|it| 100 - it.available.min(it.capacity).saturating_mul(100) / it.capacity).max().unwrap_or(0)
    }

    /// Whether a signal's file system holds the Pods' volumes.
    pub fn covers_volumes(&self, signal: Signal) -> bool {
        matches!(signal, Signal::NodeFs | Signal::NodeFsInodes) || self.is_one_disk()
    }

    /// Whether a signal's file system holds images, writable layers and logs.
    pub fn covers_engine(&self, signal: Signal) -> bool {
        matches!(signal, Signal::ImageFs | Signal::ImageFsInodes) || self.is_one_disk()
    }

    fn is_one_disk(&self) -> bool {
        let device = |dir: &Path| dir.metadata().ok().map(|metadata| metadata.dev());
        // Subvolumes of btrfs differ in their device and share their space.
        let size = |dir: &Path| {
            let disk = nix::sys::statfs::statfs(dir).ok()?;
            (disk.filesystem_type() == nix::sys::statfs::BTRFS_SUPER_MAGIC).then(|| disk.blocks())
        };
        let (own_device, own_size) = (device(&self.node_dir), size(&self.node_dir));
        self.engine_dirs.iter().any(|dir| device(dir) == own_device || (own_size.is_some() && size(dir) == own_size))
    }
}

fn disk(dir: &Path, bytes: Signal, inodes: Signal) -> Vec<Observation> {
    let Ok(disk) = statvfs(dir) else { return Vec::new() };
    let block = disk.fragment_size();
    vec![
        Observation { signal: bytes, available: disk.blocks_available() * block, capacity: disk.blocks() * block },
        Observation { signal: inodes, available: disk.files_free(), capacity: disk.files() },
    ]
}

/// What the machine has left, or the Pods' cgroup if that is less.
fn memory(pods: Option<&Group>) -> Option<Observation> {
    let meminfo = Meminfo::current().ok()?;
    // Caches outlive their Pod, so evicting for them would empty the node.
    let of_pods = pods.and_then(|pods| Some(pods.memory_limit()?.saturating_sub(pods.unreclaimable_memory()?)));
    let available = meminfo.mem_available?.min(of_pods.unwrap_or(u64::MAX));
    Some(Observation { signal: Signal::Memory, available, capacity: meminfo.mem_total })
}

/// As [`memory`]. Each thread takes a process id.
fn pids(pods: Option<&Group>) -> Option<Observation> {
    let observe =
        |capacity: u64, used| Observation { signal: Signal::Pids, available: capacity.saturating_sub(used), capacity };
    let limit = u64::from(pid_max().map(i32::unsigned_abs).into_iter().chain(threads_max()).min()?);
    let threads = u64::from(LoadAverage::current().ok()?.max);
    let of_pods = pods.and_then(|pods| Some(observe(pods.read("pids.max")?.trim().parse().ok()?, pods.pids()?)));
    of_pods.into_iter().chain([observe(limit, threads)]).min_by_key(|observation| observation.available)
}
