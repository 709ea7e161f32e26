//! The cgroups of one node, laid out as the kubelet's.
//!
//! ```text
//! PARENT/kubepods_ID/podUID               Guaranteed
//!                    burstable/podUID
//!                    besteffort/podUID
//! ```
//!
//! The id keeps apart agents that share a kernel, and each holds a lock on its root directory.
//! Nothing here kills a process: a cgroup is removed only when it is empty.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::fs::File;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::{Mutex, RwLock, RwLockReadGuard, RwLockWriteGuard};

use crate::cgroups::layout::is_name;
use crate::cgroups::systemd::{QUOTA_STEP, Systemd};
use crate::cgroups::{Driver, Error, Group, Hierarchy, Qos, Resources, Version, drop_ins, hugetlb};

const ROOT_PREFIX: &str = "kubepods_";
const POD_PREFIX: &str = "pod";

/// See the module.
pub struct Tree {
    driver: Driver,
    systemd: Systemd,
    root: Group,
    allocatable: Resources,
    /// Pod cgroups in use, by path.
    pods: Mutex<BTreeMap<String, Weak<Slot>>>,
    /// The locked root directory. Changes of cgroups share it; the tree's set-up and removal exclude them.
    /// It is taken before any other lock.
    lock: RwLock<Option<File>>,
    state: Mutex<State>,
}

/// What those who use one Pod's cgroup share.
#[derive(Default)]
struct Slot {
    /// Held while the cgroup is changed or removed.
    changing: Mutex<()>,
    /// Its part of the Burstable class's CPU request.
    burstable: AtomicU64,
}

#[derive(Default)]
struct State {
    /// Whether the root has its memory limit.
    enforced: bool,
    /// Whether a system shutdown leaves the tree to the agent.
    exempt: bool,
    /// Whether the tree is kept from swapping, as far as the kernel can.
    swap_disabled: bool,
    /// The CPU request that the Burstable class was given last.
    burstable: Option<u64>,
}

impl Tree {
    /// Creates or adopts a node's cgroups under `parent`, a path or a slice. `allocatable` is for
    /// all Pods together.
    pub fn open(
        hierarchy: &Hierarchy,
        driver: Driver,
        parent: &str,
        id: u32,
        allocatable: Resources,
    ) -> Result<Arc<Self>, Error> {
        Self::with(Systemd::system(), &driver.parent(hierarchy, parent)?, driver, id, allocatable)
    }

    fn with(
        systemd: Systemd,
        parent: &Group,
        driver: Driver,
        id: u32,
        allocatable: Resources,
    ) -> Result<Arc<Self>, Error> {
        let root = driver.child(parent, &format!("{ROOT_PREFIX}{id:08x}"));
        let tree = Self {
            driver,
            systemd,
            root,
            allocatable,
            pods: Mutex::default(),
            lock: RwLock::default(),
            state: Mutex::default(),
        };
        // Until it is locked, another agent may take the root for abandoned and remove it.
        let prepare = || tree.prepare().map(drop);
        prepare().or_else(|_| prepare())?;
        Ok(Arc::new(tree))
    }

    /// The cgroup of all Pods.
    pub fn root(&self) -> &Group {
        &self.root
    }

    /// Where a Pod's cgroup is, whether or not it exists.
    pub fn locate(&self, qos: Qos, uid: &str) -> Result<Group, Error> {
        if !is_name(uid) {
            return Err(Error::Name(uid.to_owned()));
        }
        Ok(self.driver.child(&self.class(qos), &format!("{POD_PREFIX}{uid}")))
    }

    /// A handle that keeps a Pod's cgroup from being removed. Does no I/O.
    pub fn claim(self: &Arc<Self>, qos: Qos, uid: &str) -> Result<Arc<PodCgroup>, Error> {
        let group = self.locate(qos, uid)?;
        let mut pods = self.pods.lock();
        let entry = pods.entry(group.path().to_owned()).or_default();
        let slot = entry.upgrade().unwrap_or_default();
        *entry = Arc::downgrade(&slot);
        Ok(Arc::new(PodCgroup { tree: Arc::clone(self), group, qos, slot }))
    }

    /// Gives the Burstable class the weight of its Pods, and retries what could not be set up, such as
    /// a root limit that was below usage.
    pub fn balance(&self) -> Result<(), Error> {
        let _prepared = self.prepare()?;
        let mut state = self.state.lock();
        let slots: Vec<_> = self.pods.lock().values().filter_map(Weak::upgrade).collect();
        let requests = slots.iter().map(|slot| slot.burstable.load(Ordering::Relaxed));
        let cpu_request = requests.fold(0, u64::saturating_add);
        if state.burstable != Some(cpu_request) {
            self.set(&self.class(Qos::Burstable), Resources { cpu_request, ..Resources::default() })?;
            state.burstable = Some(cpu_request);
        }
        let exempt = if state.exempt { Ok(()) } else { self.exempt_from_shutdown() };
        let swap = if state.swap_disabled { Ok(()) } else { self.disable_swap() };
        (state.exempt, state.swap_disabled) = (exempt.is_ok(), swap.is_ok());
        if !state.enforced {
            self.set(&self.root, self.allocatable)?;
            state.enforced = true;
        }
        exempt.and(swap)
    }

    /// Removes Pod cgroups that nobody claims. Returns how many of them still have processes.
    pub fn sweep(&self) -> Result<usize, Error> {
        self.pods.lock().retain(|_, pod| pod.strong_count() > 0);
        let (mut populated, mut result) = (0, Ok(()));
        for qos in [Qos::Guaranteed, Qos::Burstable, Qos::BestEffort] {
            for group in self.driver.children(&self.class(qos), POD_PREFIX) {
                // A Pod that claims the cgroup from here on waits for its removal, and creates it again.
                let _tree = self.lock.read();
                let slot = Arc::new(Slot::default());
                let _changing = slot.changing.lock();
                match self.pods.lock().entry(group.path().to_owned()) {
                    Entry::Occupied(_) => continue,
                    Entry::Vacant(entry) => {
                        entry.insert(Arc::downgrade(&slot));
                    }
                }
                if group.is_populated() {
                    populated += 1;
                } else {
                    result = result.and(remove(self.driver, &self.systemd, &group));
                }
            }
        }
        result.map(|()| populated)
    }

    /// Unlocks the tree, and removes it unless containers run in it.
    pub fn close(&self) -> Result<(), Error> {
        let mut held = self.lock.write();
        // Closing is not enough: a child process shares the descriptor until it executes.
        if let Some(lock) = held.take() {
            lock.unlock().map_err(Error::file(self.root.path()))?;
        }
        remove_if_abandoned(self.driver, &self.systemd, &self.root)
    }

    fn class(&self, qos: Qos) -> Group {
        match qos {
            Qos::Guaranteed => self.root.clone(),
            Qos::Burstable => self.driver.child(&self.root, "burstable"),
            Qos::BestEffort => self.driver.child(&self.root, "besteffort"),
        }
    }

    /// Sets up the root and the classes, again if somebody removed them.
    fn prepare(&self) -> Result<RwLockReadGuard<'_, Option<File>>, Error> {
        let has_classes = || [Qos::Burstable, Qos::BestEffort].into_iter().all(|qos| self.class(qos).exists());
        let held = self.lock.read();
        if held.is_some() && has_classes() {
            return Ok(held);
        }
        drop(held);
        let mut held = self.lock.write();
        if held.is_none() || !has_classes() {
            // It stays `None` after a failure.
            drop(held.take());
            *held = Some(self.set_up(&mut self.state.lock())?);
        }
        Ok(RwLockWriteGuard::downgrade(held))
    }

    /// Returns the locked root directory.
    fn set_up(&self, state: &mut State) -> Result<File, Error> {
        *state = State::default();
        // Limits must not depend on this. `balance` retries it and returns the error.
        state.exempt = self.exempt_from_shutdown().is_ok();
        self.create(&self.root, self.allocatable)?;
        let lock = open_directory(&self.root)?;
        // Any user can hold this lock, so limits must not depend on getting it.
        let _ = lock.try_lock_shared();
        match self.set(&self.root, self.allocatable) {
            Ok(()) => state.enforced = true,
            Err(Error::BelowUsage { .. }) => self.set(&self.root, self.allocatable.at_least(&self.root))?,
            Err(error) => return Err(error),
        }
        state.swap_disabled = self.disable_swap().is_ok();
        self.create(&self.class(Qos::Burstable), Resources::default())?;
        self.set(&self.class(Qos::BestEffort), Resources::default())?;
        Ok(lock)
    }

    fn exempt_from_shutdown(&self) -> Result<(), Error> {
        match self.driver {
            Driver::Cgroupfs => Ok(()),
            Driver::Systemd => self.systemd.exempt_from_shutdown(&self.root),
        }
    }

    /// The kubelet's `NoSwap`. On v2 the root's limit covers the tree.
    fn disable_swap(&self) -> Result<(), Error> {
        if self.root.version() == Version::V1 {
            return clear_swappiness(&self.root);
        }
        // A kernel without swap accounting lacks the file.
        if self.root.read("memory.swap.max").is_none() {
            return Ok(());
        }
        let property = if self.driver == Driver::Systemd { self.systemd.disable_swap(&self.root) } else { Ok(()) };
        self.root.write("memory.swap.max", "0").and(property)
    }

    /// As [`Self::set`], but a cgroup that exists keeps its limits.
    fn create(&self, group: &Group, resources: Resources) -> Result<(), Error> {
        if group.exists() { group.create() } else { self.set(group, resources) }
    }

    /// Creates a cgroup if it is missing, and sets its limits.
    fn set(&self, group: &Group, mut resources: Resources) -> Result<(), Error> {
        // v2 would accept such a limit, and kill until it holds.
        if let Some(limit) = resources.memory.filter(|limit| group.memory_limit().is_none_or(|old| *limit < old))
            && let Some(used) = group.unreclaimable_memory().filter(|used| *used > limit)
        {
            return Err(Error::BelowUsage { limit, used });
        }
        if self.driver == Driver::Systemd {
            // Containers' quotas are rounded up too, and on v1 may not exceed their parent's.
            resources.cpu_quota = resources.cpu_quota.map(|quota| quota.next_multiple_of(QUOTA_STEP));
            if group.exists() {
                self.systemd.set(group, resources)?;
            } else {
                self.systemd.start(group, resources)?;
            }
        }
        // systemd applies properties later and only logs failures, so the files are written with either driver.
        group.create()?;
        resources.files(group.version()).iter().try_for_each(|(file, value)| group.write(file, value))
    }
}

/// A claim on a Pod's cgroup. Once it is dropped, [`Tree::sweep`] removes the cgroup.
pub struct PodCgroup {
    tree: Arc<Tree>,
    group: Group,
    qos: Qos,
    slot: Arc<Slot>,
}

impl PodCgroup {
    /// The `CgroupParent` of the Pod's containers.
    pub fn parent(&self) -> &str {
        match self.tree.driver {
            Driver::Cgroupfs => self.group.path(),
            Driver::Systemd => self.group.name(),
        }
    }

    /// Creates the cgroup if it is missing, and sets its limits. It does not wait for other Pods.
    pub fn apply(&self, resources: Resources) -> Result<(), Error> {
        let _prepared = self.tree.prepare()?;
        let _changing = self.slot.changing.lock();
        if self.qos == Qos::Burstable {
            self.slot.burstable.store(resources.cpu_request, Ordering::Relaxed);
        }
        self.tree.set(&self.group, resources)
    }

    /// As [`Self::apply`], but lowers no CPU or memory limit. The first step of a resize.
    pub fn widen(&self, resources: Resources) -> Result<(), Error> {
        self.apply(resources.at_least(&self.group))
    }

    /// Makes the OOM killer end all processes of a Docker container together. v1 cannot do that.
    pub fn group_oom_kills(&self, container_id: &str) -> Result<(), Error> {
        let container = self.container(container_id);
        if container.version() == Version::V1 {
            return Ok(());
        }
        // It may have exited already.
        container.write("memory.oom.group", "1").or_else(|error| if container.exists() { Err(error) } else { Ok(()) })
    }

    /// Limits the huge pages of the Pod, or of one of its Docker containers, to bytes by page size.
    /// Returns false if the machine lacks the controller.
    pub fn limit_huge_pages(&self, container_id: Option<&str>, limits: &BTreeMap<u64, u64>) -> Result<bool, Error> {
        if !hugetlb::enable(&self.group)? {
            return Ok(false);
        }
        let group = container_id.map_or_else(|| self.group.clone(), |id| self.container(id));
        match hugetlb::limit(&group, limits) {
            Err(error) if group.exists() => Err(error),
            // A container may have exited already.
            _ => Ok(true),
        }
    }

    fn container(&self, id: &str) -> Group {
        match self.tree.driver {
            Driver::Cgroupfs => self.group.child(id),
            Driver::Systemd => self.group.child(&format!("docker-{id}.scope")),
        }
    }
}

/// Removes the trees under `parent` that have neither an agent nor a process.
pub fn remove_abandoned(hierarchy: &Hierarchy, driver: Driver, parent: &str) -> Result<(), Error> {
    let roots = driver.children(&driver.parent(hierarchy, parent)?, ROOT_PREFIX);
    let results: Vec<_> = roots.iter().map(|root| remove_if_abandoned(driver, &Systemd::system(), root)).collect();
    results.into_iter().collect()
}

fn remove_if_abandoned(driver: Driver, systemd: &Systemd, root: &Group) -> Result<(), Error> {
    let lock = root.exists().then(|| open_directory(root)).transpose()?;
    if root.is_populated() || lock.as_ref().is_some_and(|lock| lock.try_lock().is_err()) {
        return Ok(());
    }
    remove(driver, systemd, root)?;
    match driver {
        Driver::Cgroupfs => Ok(()),
        Driver::Systemd => drop_ins::uninstall(&systemd.runtime, root),
    }
}

/// A v1 cgroup inherits its swappiness only when it is created, so existing descendants are set too.
fn clear_swappiness(group: &Group) -> Result<(), Error> {
    if group.number("memory.swappiness").is_some_and(|swappiness| swappiness > 0) {
        // A container may exit meanwhile.
        group.write("memory.swappiness", "0").or_else(|error| if group.exists() { Err(error) } else { Ok(()) })?;
    }
    group.children().iter().try_for_each(clear_swappiness)
}

fn open_directory(group: &Group) -> Result<File, Error> {
    let directory = group.directory("memory").ok_or(Error::Controller("memory"))?;
    File::open(&directory).map_err(Error::file(&directory))
}

fn remove(driver: Driver, systemd: &Systemd, group: &Group) -> Result<(), Error> {
    if driver == Driver::Systemd {
        systemd.stop(group)?;
    }
    group.remove()
}
