//! Disk usage. Walking directories is slow and a network volume may hang, so one task
//! measures, only while somebody scrapes, and scrapes take what it has.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use barque_kubelet_formats::stats::{Filesystem, Node, Volume};
use barque_mounts::Usage;
use nix::sys::stat::{major, minor};
use nix::sys::statvfs::statvfs;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};

use super::blocking;
use crate::docker::storage::{self, Used};
use crate::docker::{DockerRuntime, containerd};
use crate::engine::message;
use crate::pods::model::{Desired, claim};
use crate::volumes::claims;
use crate::volumes::node_volumes::usage;

/// A kubelet's `volumeStatsAggPeriod`.
const PERIOD: Duration = Duration::from_mins(1);
/// Older measurements are left out.
const MAX_AGE: Duration = Duration::from_mins(10);
/// How long a scrape waits for measurements that are due.
const MAX_WAIT: Duration = Duration::from_secs(1);

struct Measured {
    at: Instant,
    /// The ids of the containers that ran.
    containers: Vec<String>,
    used: Used,
    claims: Vec<Volume>,
}

/// See the module.
#[derive(Default)]
pub struct Disks {
    /// The agent's and the engine's.
    filesystems: Mutex<(Option<Filesystem>, Option<Filesystem>)>,
    /// By uid.
    pods: Mutex<BTreeMap<String, Measured>>,
    wanted: Notify,
    done: Notify,
}

impl Disks {
    /// Runs until it is dropped.
    pub async fn run(&self, runtime: &DockerRuntime) {
        let (engine, mut engine_dir) = (&runtime.shared.engine, None::<PathBuf>);
        loop {
            self.wanted.notified().await;
            if engine_dir.is_none()
                && let Ok(info) = engine.docker.info().await
            {
                engine_dir =
                    blocking(move || containerd::root(&info).or(info.docker_root_dir.map(PathBuf::from))).await;
            }
            let (ours, theirs) = (engine.data_dir.clone(), engine_dir.clone());
            let both = blocking(move || (filesystem(&ours), theirs.and_then(|dir| filesystem(&dir)))).await;
            *self.filesystems.lock() = both;
            let mut running: BTreeMap<String, Vec<String>> = BTreeMap::new();
            for entry in runtime.monitor.catalog.entries().iter().filter(|entry| entry.pid.is_some()) {
                running.entry(entry.pod.uid.clone()).or_default().push(entry.container.id.clone());
            }
            self.pods.lock().retain(|uid, _| running.contains_key(uid));
            for pod in runtime.monitored_pods() {
                let Some(containers) = running.remove(pod.uid()) else { continue };
                if self
                    .pods
                    .lock()
                    .get(pod.uid())
                    .is_some_and(|it| it.at.elapsed() < PERIOD && it.containers == containers)
                {
                    continue;
                }
                let used = storage::measure(engine, &pod).await.unwrap_or_else(|error| {
                    tracing::debug!(pod = pod.full_name(), error = message(&error), "cannot measure disk usage");
                    Used::default()
                });
                let (data_dir, desired) = (engine.data_dir.clone(), Arc::clone(&pod));
                let mut claims = blocking(move || claimed_volumes(&data_dir, &desired)).await;
                if let Some(csi) = runtime.shared.csi.get() {
                    claims.extend(csi.stats(pod.uid()).await.into_iter().filter_map(csi_volume));
                }
                self.pods
                    .lock()
                    .insert(pod.uid().to_owned(), Measured { at: Instant::now(), containers, used, claims });
            }
            self.done.notify_waiters();
        }
    }

    /// Starts the measurements that are due, and waits briefly for them.
    pub async fn refresh(&self) {
        let done = self.done.notified();
        self.wanted.notify_one();
        let _ = timeout(MAX_WAIT, done).await;
    }

    /// Adds what is known to a reading.
    pub fn fill(&self, node: &mut Node) {
        let (ours, engine) = self.filesystems.lock().clone();
        let part = |whole: &Option<Filesystem>, usage: Option<&Usage>| {
            let (whole, usage) = (whole.clone()?, usage?);
            Some(Filesystem { used: usage.bytes, inodes_used: Some(usage.inodes).filter(|count| *count > 0), ..whole })
        };
        let pods = self.pods.lock();
        for pod in &mut node.pods {
            let Some(measured) = pods.get(&pod.reference.uid).filter(|it| it.at.elapsed() < MAX_AGE) else { continue };
            for container in &mut pod.containers {
                container.rootfs = part(&engine, measured.used.layers.get(&container.name));
                container.logs = part(&engine, measured.used.logs.get(&container.name));
            }
            let local = measured.used.volumes.iter().filter_map(|(name, usage)| {
                Some(Volume { name: name.clone(), claim: None, ephemeral: true, filesystem: part(&ours, Some(usage))? })
            });
            pod.volumes = local.chain(measured.claims.iter().cloned()).collect();
        }
        (node.filesystem, node.image_filesystem) = (ours, engine);
    }
}

fn csi_volume(stats: barque_node_plugins::csi::VolumeStats) -> Option<Volume> {
    let (bytes, inodes) = (stats.bytes?, stats.inodes.as_ref());
    let filesystem = Filesystem {
        device: String::new(),
        capacity: bytes.total,
        available: bytes.available,
        used: bytes.used,
        inodes: inodes.map_or(0, |it| it.total),
        inodes_free: inodes.map_or(0, |it| it.available),
        inodes_used: inodes.map(|it| it.used),
    };
    Some(Volume { name: stats.name, claim: stats.claim, ephemeral: false, filesystem })
}

/// Those that are a directory of the node.
fn claimed_volumes(data_dir: &Path, desired: &Desired) -> Vec<Volume> {
    let volumes = desired.spec().volumes.iter().flatten().filter_map(|volume| {
        let (claim, _) = claim(&desired.pod, volume)?;
        // Under a project quota, the kernel reports the limit as the file system's size.
        let mut filesystem = filesystem(&claims::place(desired, volume)?)?;
        if let Some(path) = claims::node_local_path(data_dir, desired, &claim) {
            usage::refresh(std::slice::from_ref(&path));
            let used = usage::latest(&path)?;
            (filesystem.used, filesystem.inodes_used) = (used.bytes, Some(used.inodes));
        }
        Some(Volume { name: volume.name.clone(), claim: Some(claim), ephemeral: false, filesystem })
    });
    volumes.collect()
}

/// The file system that a directory is on.
fn filesystem(directory: &Path) -> Option<Filesystem> {
    barque_process::shares::responds(directory).ok()?;
    let device = std::fs::metadata(directory).ok().filter(std::fs::Metadata::is_dir)?.dev();
    let disk = statvfs(directory).ok()?;
    let bytes = |blocks: u64| blocks.saturating_mul(disk.fragment_size());
    Some(Filesystem {
        device: format!("{}:{}", major(device), minor(device)),
        capacity: bytes(disk.blocks()),
        available: bytes(disk.blocks_available()),
        used: bytes(disk.blocks().saturating_sub(disk.blocks_free())),
        inodes: disk.files(),
        inodes_free: disk.files_free(),
        inodes_used: disk.files().checked_sub(disk.files_free()),
    })
}
