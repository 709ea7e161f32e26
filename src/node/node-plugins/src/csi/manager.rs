//! The table of this node's CSI mounts. Callers set goals and never wait; each
//! mount's [`Task`] works towards its goal.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use crate::csi::record::Record;
use crate::csi::registry::{self, Registry};
use crate::csi::task::Task;
use crate::csi::{Error, Host, Volume, node, paths, rbd};

/// Where a [`Manager`] runs.
pub struct Settings {
    /// The node's name.
    pub node: String,
    /// The directory shared with drivers, usually `/var/lib/kubelet`.
    pub root: PathBuf,
    /// A private directory for the mount state.
    pub state_dir: PathBuf,
    /// Differs after each reboot.
    pub boot_id: String,
}

#[derive(Clone)]
pub enum Goal {
    /// Loaded from disk, and left alone until the Pod's fate is known.
    Unknown,
    Mounted(Arc<Volume>),
    Unmounted,
}

pub struct Mount {
    pub record: Record,
    pub goal: Goal,
    pub wake: Arc<Notify>,
    /// Shared by all mounts of a volume: CSI allows one call at a time for it.
    pub operation: Arc<tokio::sync::Mutex<()>>,
}

/// Mounts and unmounts the CSI volumes of one node.
pub struct Manager {
    pub(crate) settings: Settings,
    pub(crate) host: Box<dyn Host>,
    pub(crate) registry: Registry,
    /// By target path.
    pub(crate) mounts: Mutex<BTreeMap<PathBuf, Mount>>,
    /// Held from reading the Node or CSINode until it is written.
    pub(crate) node_update: tokio::sync::Mutex<()>,
    /// A volume can leave `volumesInUse`.
    pub(crate) released: Notify,
    /// By staging path.
    pub(crate) rbd_writers: Mutex<BTreeMap<PathBuf, rbd::Recorded>>,
    shutdown: CancellationToken,
}

impl Manager {
    /// Loads the mount state and starts looking for drivers. `shutdown` unmounts nothing.
    ///
    /// # Errors
    /// When the mount state cannot be read.
    pub fn start(settings: Settings, host: Box<dyn Host>, shutdown: CancellationToken) -> Result<Arc<Self>, Error> {
        let records = Record::load_all(&settings.state_dir)?;
        // Drivers' DaemonSets mount these with `type: Directory`.
        let expected = [registry::DIRECTORY, "plugins", "pods"];
        if let Err(error) = expected.iter().try_for_each(|name| paths::create_dir(&settings.root.join(name))) {
            tracing::warn!(error = error.text(), "CSI drivers cannot register on this node");
        }
        let manager = Arc::new(Self {
            settings,
            host,
            registry: Registry::default(),
            mounts: Mutex::default(),
            node_update: tokio::sync::Mutex::default(),
            released: Notify::new(),
            rbd_writers: Mutex::default(),
            shutdown,
        });
        for mut record in records {
            if record.is_lost(&manager.settings.boot_id) {
                record.ready = None;
            }
            manager.add(&mut manager.mounts.lock(), record, Goal::Unknown);
        }
        manager.spawn(registry::watch(Arc::clone(&manager)));
        manager.spawn(node::keep_volumes_in_use(Arc::clone(&manager)));
        manager.spawn(node::keep_drivers_pruned(Arc::clone(&manager)));
        Ok(manager)
    }

    pub(crate) fn spawn(&self, work: impl Future<Output = ()> + Send + 'static) {
        tokio::spawn(self.shutdown.clone().run_until_cancelled_owned(Box::pin(work)));
    }

    fn add(self: &Arc<Self>, mounts: &mut BTreeMap<PathBuf, Mount>, record: Record, goal: Goal) {
        let sibling = mounts.values().find(|other| other.record.unique_name() == record.unique_name());
        let operation = sibling.map(|other| Arc::clone(&other.operation)).unwrap_or_default();
        let mount = Mount { record, goal, wake: Arc::default(), operation };
        self.spawn(Task::new(Arc::clone(self), &mount).run());
        mounts.insert(mount.record.target.clone(), mount);
    }

    /// The directory shared with drivers: [`Settings::root`].
    pub fn kubelet_dir(&self) -> &Path {
        &self.settings.root
    }

    /// Where a volume's directory or device appears.
    pub fn path(&self, volume: &Volume) -> PathBuf {
        volume.target(&self.settings.root)
    }

    /// Has a volume mounted, and kept up to date with its Pod and capacity.
    pub fn mount(self: &Arc<Self>, volume: &Volume) {
        let goal = || Goal::Mounted(Arc::new(volume.clone()));
        let same = |old: &Volume| {
            let (before, now) = (&old.pod.metadata, &volume.pod.metadata);
            old.capacity == volume.capacity && before.annotations == now.annotations && before.labels == now.labels
        };
        let mut mounts = self.mounts.lock();
        match mounts.get_mut(&self.path(volume)) {
            None => self.add(&mut mounts, Record::new(&self.settings.root, volume), goal()),
            Some(Mount { goal: Goal::Mounted(old), .. }) if same(old) => {}
            Some(mount) => {
                mount.goal = goal();
                mount.wake.notify_one();
            }
        }
    }

    /// Whether a container may start with this volume. A mount that has vanished
    /// is made again first, or the container would write to the node's own disk.
    pub fn is_ready(&self, volume: &Volume) -> bool {
        let mut mounts = self.mounts.lock();
        let Some(mount) = mounts.get_mut(&self.path(volume)) else { return false };
        if mount.record.is_lost(&self.settings.boot_id) {
            mount.record.ready = None;
            mount.wake.notify_one();
        }
        mount.record.ready.is_some() && matches!(mount.goal, Goal::Mounted(_))
    }

    /// Fails if the volume is `ReadWriteOncePod`, and another Pod than that of `own` has it.
    pub(crate) fn check_exclusive(&self, volume: &Volume, own: &Record) -> Result<(), Error> {
        let holds = |other: &Record| {
            other.published && other.pod_uid != own.pod_uid && other.unique_name() == own.unique_name()
        };
        let exclusive = volume.access_modes.iter().any(|mode| mode == "ReadWriteOncePod");
        if exclusive && self.mounts.lock().values().any(|mount| holds(&mount.record)) {
            return Err(Error::InUse);
        }
        Ok(())
    }

    /// Has a Pod's volumes unmounted. Its containers must have stopped.
    pub fn unmount(&self, pod_uid: &str) {
        for mount in self.mounts.lock().values_mut() {
            if mount.record.pod_uid == pod_uid && !matches!(mount.goal, Goal::Unmounted) {
                mount.goal = Goal::Unmounted;
                mount.wake.notify_one();
            }
        }
    }

    /// Brings the Node's `volumesInUse` up to date, so that what was unmounted can be detached.
    ///
    /// # Errors
    /// When the request fails.
    pub async fn report_volumes_in_use(&self) -> Result<(), Error> {
        node::report_volumes_in_use(self).await.map(drop)
    }

    /// Whether a Pod may have something mounted.
    pub fn has_mounts(&self, pod_uid: &str) -> bool {
        self.mounts.lock().values().any(|mount| mount.record.pod_uid == pod_uid)
    }

    /// The UIDs of all such Pods.
    pub fn pods(&self) -> BTreeSet<String> {
        self.mounts.lock().values().map(|mount| mount.record.pod_uid.clone()).collect()
    }
}
