//! Where cgroups are mounted, and access to their files.
//!
//! Formats: cgroups(7).

use std::collections::BTreeSet;
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use barque_mounts::Mount;

use crate::cgroups::Error;

/// The controllers that limits need.
const CONTROLLERS: [&str; 3] = ["cpu", "memory", "pids"];
/// v1 shows "no limit" as the largest multiple of the page size.
const V1_UNLIMITED: u64 = 1 << 62;

/// The kernel interface that has the controllers. A hybrid machine counts as v1.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Version {
    /// A hierarchy for each controller.
    V1,
    /// The unified hierarchy.
    V2,
}

/// The cgroup file systems of a machine; cheap to clone.
#[derive(Debug, Clone)]
pub struct Hierarchy {
    version: Version,
    mounts: Arc<[Mount]>,
}

impl Hierarchy {
    /// What this process sees under `/sys/fs/cgroup`.
    pub fn detect() -> Result<Self, Error> {
        let mounts = barque_mounts::mount_table().map_err(Error::file("the mount table"))?;
        Self::under(Path::new("/sys/fs/cgroup"), mounts)
    }

    /// The mounts under `base` in the text of a `mountinfo` file.
    pub fn parse(mountinfo: &str, base: &Path) -> Result<Self, Error> {
        Self::under(base, barque_mounts::parse_mount_table(mountinfo.as_bytes()))
    }

    fn under(base: &Path, mut mounts: Vec<Mount>) -> Result<Self, Error> {
        // A later mount hides an earlier one.
        mounts.reverse();
        mounts.retain(|mount| {
            mount.point.starts_with(base) && matches!(mount.file_system.as_str(), "cgroup" | "cgroup2")
        });
        let is_v1 = mounts.iter().any(|mount| CONTROLLERS.iter().any(|name| mount.has_option(name)));
        mounts.retain(|mount| is_v1 || mount.file_system == "cgroup2");
        if mounts.is_empty() {
            return Err(Error::NotMounted);
        }
        Ok(Self { version: if is_v1 { Version::V1 } else { Version::V2 }, mounts: mounts.into() })
    }

    /// The cgroup at a path below the mount points, which need not exist. `/` is the machine.
    pub fn group(&self, path: &str) -> Group {
        Group { hierarchy: self.clone(), path: format!("/{}", path.trim_matches('/')) }
    }

    /// The cgroup of a process; on v1, its memory cgroup.
    pub fn group_of(&self, pid: u32) -> Option<Group> {
        self.group_in(&fs::read_to_string(format!("/proc/{pid}/cgroup")).ok()?)
    }

    pub(crate) fn group_in(&self, memberships: &str) -> Option<Group> {
        let wanted = if self.version == Version::V1 { "memory" } else { "" };
        let mut entries = memberships.lines().filter_map(|line| line.split_once(':')?.1.split_once(':'));
        let (_, path) = entries.find(|(controllers, _)| controllers.split(',').any(|name| name == wanted))?;
        let path = Path::new(path).strip_prefix(&self.mount("memory")?.root).ok()?;
        // `..` leads out of this process's cgroup namespace.
        path.to_str().filter(|_| !path.starts_with("..")).map(|path| self.group(path))
    }

    fn mount(&self, controller: &str) -> Option<&Mount> {
        self.mounts.iter().find(|mount| self.version == Version::V2 || mount.has_option(controller))
    }
}

/// One cgroup; on v1, the same path in every hierarchy.
#[derive(Debug, Clone)]
pub struct Group {
    hierarchy: Hierarchy,
    path: String,
}

impl Group {
    /// Its path, starting with `/`.
    pub fn path(&self) -> &str {
        &self.path
    }

    /// Which interface files it has.
    pub fn version(&self) -> Version {
        self.hierarchy.version
    }

    /// The content of an interface file, such as `memory.stat`.
    pub fn read(&self, file: &str) -> Option<String> {
        fs::read_to_string(self.file(file)?).ok()
    }

    /// Bytes of memory in use, without inactive page cache.
    pub fn working_set(&self) -> Option<u64> {
        self.memory_without(match self.version() {
            Version::V1 => &["total_inactive_file"],
            Version::V2 => &["inactive_file"],
        })
    }

    /// Bytes of memory in use, without any cache. Caches outlive the containers that filled them.
    pub fn unreclaimable_memory(&self) -> Option<u64> {
        self.memory_without(match self.version() {
            Version::V1 => &["total_inactive_file", "total_active_file"],
            Version::V2 => &["inactive_file", "active_file", "slab_reclaimable"],
        })
    }

    fn memory_without(&self, caches: &[&str]) -> Option<u64> {
        let stat = self.read("memory.stat")?;
        let field =
            |name: &str| stat.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse::<u64>().ok());
        let used = match self.version() {
            Version::V1 => self.number("memory.usage_in_bytes")?,
            // The machine's root has no `memory.current`.
            Version::V2 => self.number("memory.current").or_else(|| Some(field("anon")? + field("file")?))?,
        };
        Some(caches.iter().copied().filter_map(field).fold(used, u64::saturating_sub))
    }

    /// Its own memory limit in bytes, if it has one.
    pub fn memory_limit(&self) -> Option<u64> {
        match self.version() {
            Version::V1 => self.number("memory.limit_in_bytes").filter(|bytes| *bytes < V1_UNLIMITED),
            Version::V2 => self.number("memory.max"),
        }
    }

    /// The number of threads in it and its descendants.
    pub fn pids(&self) -> Option<u64> {
        self.number("pids.current")
    }

    /// Whether it exists.
    pub fn exists(&self) -> bool {
        self.directory("memory").is_some_and(|directory| directory.is_dir())
    }

    /// Whether a process of any PID namespace is in it or its descendants.
    pub fn is_populated(&self) -> bool {
        match self.version() {
            // What cannot be read may be in use.
            Version::V1 => self
                .pids()
                .map_or_else(|| self.file("pids.current").is_none_or(|file| file.exists()), |count| count > 0),
            Version::V2 => {
                self.read("cgroup.events").map_or_else(|| self.exists(), |events| !events.contains("populated 0"))
            }
        }
    }

    /// The processes in it and its descendants, as far as they can be read and are in this PID namespace.
    pub fn processes(&self) -> BTreeSet<u32> {
        let mut pids: BTreeSet<u32> = self.children().iter().flat_map(Self::processes).collect();
        for list in self.directories().filter_map(|directory| fs::read_to_string(directory.join("cgroup.procs")).ok()) {
            // Those of other namespaces are listed as 0.
            pids.extend(list.lines().filter_map(|line| line.parse::<u32>().ok()).filter(|pid| *pid != 0));
        }
        pids
    }

    /// Whether the cgroup of a Docker container is its child, under either driver.
    pub fn has_container(&self, id: &str) -> bool {
        self.children().iter().any(|child| child.name().contains(id))
    }

    pub(crate) fn name(&self) -> &str {
        self.path.rsplit('/').next().unwrap_or_default()
    }

    /// The cgroup of the whole machine.
    pub(crate) fn top(&self) -> Self {
        self.hierarchy.group("/")
    }

    pub(crate) fn child(&self, name: &str) -> Self {
        self.hierarchy.group(&format!("{}/{name}", self.path))
    }

    /// Its children in any hierarchy.
    pub(crate) fn children(&self) -> Vec<Self> {
        let entries = self.directories().filter_map(|directory| fs::read_dir(directory).ok()).flatten().flatten();
        let directories = entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
        let names: BTreeSet<_> = directories.filter_map(|entry| entry.file_name().into_string().ok()).collect();
        names.iter().map(|name| self.child(name)).collect()
    }

    pub(crate) fn number(&self, file: &str) -> Option<u64> {
        self.read(file)?.trim().parse().ok()
    }

    pub(crate) fn write(&self, file: &str, value: &str) -> Result<(), Error> {
        let path = self.file(file).ok_or(Error::NotMounted)?;
        fs::write(&path, value).map_err(Error::file(&path))
    }

    /// Creates it and its ancestors, with the controllers that limits need.
    pub(crate) fn create(&self) -> Result<(), Error> {
        for controller in CONTROLLERS {
            let directory = self.directory(controller).ok_or(Error::Controller(controller))?;
            fs::create_dir_all(&directory).map_err(Error::file(&directory))?;
        }
        if self.version() == Version::V1 {
            // Before Linux 5.11, a limit may not cover descendants by default.
            let is_flat = self.number("memory.use_hierarchy") == Some(0);
            return if is_flat { self.write("memory.use_hierarchy", "1") } else { Ok(()) };
        }
        let mut ancestor = self.top();
        if let Some(controller) = ancestor.missing_from("cgroup.controllers") {
            return Err(Error::Controller(controller));
        }
        for name in self.path.split('/').skip(1) {
            if ancestor.missing_from("cgroup.subtree_control").is_some() {
                ancestor.write("cgroup.subtree_control", &CONTROLLERS.map(|name| format!("+{name}")).join(" "))?;
            }
            ancestor = ancestor.child(name);
        }
        Ok(())
    }

    /// Removes it and its descendants from every hierarchy: the engine uses them all.
    pub(crate) fn remove(&self) -> Result<(), Error> {
        self.children().iter().try_for_each(Self::remove)?;
        self.directories().filter(|directory| directory.exists()).try_for_each(|directory| {
            match fs::remove_dir(&directory) {
                Err(error) if error.kind() != ErrorKind::NotFound => Err(Error::file(directory)(error)),
                _ => Ok(()),
            }
        })
    }

    pub(crate) fn directory(&self, controller: &str) -> Option<PathBuf> {
        Some(self.hierarchy.mount(controller)?.point.join(&self.path[1..]))
    }

    fn directories(&self) -> impl Iterator<Item = PathBuf> {
        self.hierarchy.mounts.iter().map(|mount| mount.point.join(&self.path[1..]))
    }

    fn file(&self, name: &str) -> Option<PathBuf> {
        let controller = name.split_once('.').map(|(prefix, _)| prefix).filter(|prefix| *prefix != "cgroup");
        Some(self.directory(controller.unwrap_or("memory"))?.join(name))
    }

    fn missing_from(&self, file: &str) -> Option<&'static str> {
        let listed = self.read(file).unwrap_or_default();
        CONTROLLERS.into_iter().find(|wanted| listed.split_whitespace().all(|name| name != *wanted))
    }
}
