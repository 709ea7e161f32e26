//! Containers' limit of open files.
//!
//! Without one of their own they inherit containerd's, which is 1,024 or a billion depending on the
//! package. A limit that the engine cannot grant keeps a container from starting, and its API does not
//! say what it can grant, so that is read from its processes.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bollard::models::ResourcesUlimits;
use parking_lot::Mutex;

use super::dockerd::{self, config, flag_values, has_sys_resource, is_rootless, read, status};

/// The soft and hard limit where the engine can grant it.
const WANTED: u64 = 1 << 20;

/// The engine's directory in `/proc`, and the limit for as long as that process lives.
#[derive(Default)]
pub(super) struct OpenFiles(Arc<Mutex<Option<(PathBuf, Option<u64>)>>>);

impl OpenFiles {
    /// The `Ulimits` of a new container. `None` leaves them to the engine.
    pub async fn ulimits(&self, socket: String) -> Option<Vec<ResourcesUlimits>> {
        let cache = Arc::clone(&self.0);
        let find = move || {
            let cached = cache.lock().clone();
            if let Some((_, found)) = cached.filter(|(process, _)| process.exists()) {
                return found;
            }
            let process = dockerd::process(&socket)?;
            let found = limit(&process);
            *cache.lock() = Some((process, found));
            found
        };
        let files = Some(tokio::task::spawn_blocking(find).await.ok()??.cast_signed());
        Some(vec![ResourcesUlimits { name: Some("nofile".to_owned()), soft: files, hard: files }])
    }
}

/// `None` if the process is not a dockerd, or if it may have a default of its own.
fn limit(daemon: &Path) -> Option<u64> {
    if !read(daemon, "comm")?.starts_with("dockerd") || has_default(daemon)? {
        return None;
    }
    let procfs = daemon.parent()?;
    let kernel = read(procfs, "sys/fs/nr_open")?.trim().parse::<u64>().ok()?;
    let runtimes = containerds(procfs, daemon);
    // The capability that counts is containerd's.
    let engine = runtimes.iter().filter_map(|process| grantable(process)).min().or_else(|| hard_limit(daemon))?;
    Some(WANTED.min(kernel).min(engine))
}

/// The containerd that dockerd started, or else all in its PID namespace.
pub(super) fn containerds(procfs: &Path, daemon: &Path) -> Vec<PathBuf> {
    let depth = |process: &Path| status(process, "NSpid:").map(|pids| pids.split_whitespace().count());
    let (pid, own_depth) = (status(daemon, "Pid:"), depth(daemon));
    let (children, others): (Vec<PathBuf>, Vec<PathBuf>) = fs::read_dir(procfs)
        .into_iter()
        .flatten()
        .flatten()
        .map(|entry| entry.path())
        .filter(|process| read(process, "comm").is_some_and(|name| name.trim() == "containerd"))
        .filter(|process| depth(process) == own_depth)
        .partition(|process| status(process, "PPid:") == pid);
    if children.is_empty() { others } else { children }
}

/// The highest limit that a process can give its children, apart from `fs.nr_open`.
fn grantable(process: &Path) -> Option<u64> {
    // Capabilities in a user namespace raise no limit.
    if !has_sys_resource(process)? || is_rootless(process) { hard_limit(process) } else { Some(u64::MAX) }
}

fn hard_limit(process: &Path) -> Option<u64> {
    let limits = read(process, "limits")?;
    let values = limits.lines().find_map(|line| line.strip_prefix("Max open files"))?;
    values.split_whitespace().nth(1)?.parse().ok()
}

/// Whether dockerd has a default for `nofile`; `None` if its configuration cannot be read.
fn has_default(daemon: &Path) -> Option<bool> {
    if flag_values(daemon, "--default-ulimit")?.iter().any(|value| value.starts_with("nofile=")) {
        return Some(true);
    }
    Some(config(daemon)?.pointer("/default-ulimits/nofile").is_some())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_is_one_that_the_engine_can_grant_and_has_no_default_for() {
        let dir = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &str| {
            let path = dir.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        };
        let found = || limit(&dir.path().join("5"));
        write("sys/fs/nr_open", "1073741816\n");
        write("5/comm", "dockerd\n");
        write("5/cmdline", "dockerd\0--config-file=own.json\0");
        write("5/status", "Pid:\t5\nCapEff:\t000001ffffffffff\n");
        write("5/limits", "Max open files   1024   524288   files\n");
        assert_eq!(found(), Some(524_288), "containerd is not visible");
        write("6/comm", "containerd\n");
        write("6/status", "Pid:\t6\nPPid:\t1\nCapEff:\t000001ffffffffff\n");
        write("6/limits", "Max open files   1024   20000   files\n");
        assert_eq!(found(), Some(1_048_576));
        write("6/uid_map", "0 1000 1\n");
        assert_eq!(found(), Some(20_000), "rootless");
        write("6/uid_map", "0 0 4294967295\n");
        write("6/status", "Pid:\t6\nPPid:\t5\nCapEff:\t000001fffeffffff\n");
        assert_eq!(found(), Some(20_000), "no CAP_SYS_RESOURCE");
        write("sys/fs/nr_open", "4096\n");
        write("5/cwd/own.json", r#"{"default-ulimits": {"nproc": {}}}"#);
        assert_eq!(found(), Some(4096));
        write("5/cwd/own.json", r#"{"default-ulimits": {"nofile": {"Name": "nofile", "Soft": 9, "Hard": 9}}}"#);
        assert_eq!(found(), None);
        write("5/cmdline", "dockerd\0--config-file=none.json\0--default-ulimit\0nofile=9:9\0");
        assert_eq!(found(), None);
    }
}
