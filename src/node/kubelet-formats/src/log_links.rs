//! The symbolic links by which log shippers find containers' logs:
//!
//! ```text
//! containers/POD_NAMESPACE_CONTAINER-ID.log -> pods/NAMESPACE_POD_UID/CONTAINER/ATTEMPT.log -> Docker's file
//! ```
//!
//! Several agents, or a kubelet, may share the directory. A link is therefore only removed
//! when Docker's file is gone, and a directory only when it is empty.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use crate::stats::PodRef;

/// Where shippers look.
pub const ROOT: &str = "/var/log";
const NAME_MAX: usize = 255;
/// How the files of Docker's `json-file` driver end.
const DOCKER_SUFFIX: &str = "-json.log";

/// The two links of one container.
#[derive(Debug, Clone)]
pub struct Links {
    by_pod: PathBuf,
    by_container: PathBuf,
}

impl Links {
    /// `None` if a name cannot be part of a file name.
    pub fn new(root: &Path, pod: &PodRef, container: &str, attempt: u32, id: &str) -> Option<Self> {
        let PodRef { namespace, name, uid } = pod;
        let is_plain = |part: &str| !part.is_empty() && !part.starts_with('.') && !part.contains('/');
        if ![namespace, name, uid, container, id].into_iter().all(is_plain) {
            return None;
        }
        // Only the Pod's name is shortened, so the result stays unique and parsable.
        let around = |before: &str, after: &str| {
            let room = NAME_MAX.checked_sub(before.len() + after.len())?;
            Some(format!("{before}{}{after}", name.get(..room.min(name.len()))?))
        };
        let directory = root.join("pods").join(around(&format!("{namespace}_"), &format!("_{uid}"))?);
        Some(Self {
            by_pod: directory.join(container).join(format!("{attempt}.log")),
            by_container: root.join("containers").join(around("", &format!("_{namespace}_{container}-{id}.log"))?),
        })
    }

    /// Points the links at Docker's file. Those that are right stay untouched.
    pub fn create(&self, log: &Path) -> io::Result<()> {
        fs::metadata(log)?;
        link(&self.by_pod, log)?;
        link(&self.by_container, &self.by_pod)
    }

    /// Removes the links of a removed container. What fails is left to [`sweep`].
    pub fn remove(&self) {
        let _ = fs::remove_file(&self.by_container);
        remove_if_stale(&self.by_pod);
    }
}

fn link(path: &Path, target: &Path) -> io::Result<()> {
    match fs::read_link(path) {
        Ok(current) if current == target => return Ok(()),
        Ok(_) => fs::remove_file(path)?,
        Err(_) => path.parent().map_or(Ok(()), fs::create_dir_all)?,
    }
    std::os::unix::fs::symlink(target, path)
}

fn is_stale(by_pod: &Path) -> bool {
    fs::metadata(by_pod).is_err_and(|error| error.kind() == ErrorKind::NotFound)
        && fs::read_link(by_pod).is_ok_and(|target| target.to_string_lossy().ends_with(DOCKER_SUFFIX))
}

fn remove_if_stale(by_pod: &Path) {
    if is_stale(by_pod) && fs::remove_file(by_pod).is_ok() {
        // Fails as long as other logs are in them.
        let _ = by_pod.ancestors().skip(1).take(2).try_for_each(fs::remove_dir);
    }
}

/// Removes the links of containers that were removed unobserved. What fails is left to the next sweep.
pub fn sweep(root: &Path) {
    let entries = |directory: PathBuf| fs::read_dir(directory).into_iter().flatten().flatten().map(|it| it.path());
    let pods = root.join("pods");
    for path in entries(root.join("containers")) {
        let Some(by_pod) = fs::read_link(&path).ok().filter(|target| target.starts_with(&pods)) else { continue };
        // A kubelet's file is briefly missing during a rotation, but its directory is not.
        if is_stale(&by_pod) || by_pod.parent().is_some_and(|directory| matches!(directory.try_exists(), Ok(false))) {
            let _ = fs::remove_file(path);
        }
    }
    entries(pods).flat_map(entries).flat_map(entries).for_each(|by_pod| remove_if_stale(&by_pod));
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pod(name: &str) -> PodRef {
        PodRef { namespace: "ns".into(), name: name.into(), uid: "u".into() }
    }

    #[test]
    fn links_last_as_long_as_the_log_and_foreign_files_stay() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path();
        fs::create_dir_all(root.join("pods/other/c")).unwrap();
        fs::write(root.join("pods/other/c/0.log"), "").unwrap();
        let [first, second] = [(0, "a"), (1, "b")].map(|(attempt, id)| {
            let (links, log) =
                (Links::new(root, &pod("p"), "c", attempt, id).unwrap(), root.join(format!("{id}-json.log")));
            fs::write(&log, id).unwrap();
            links.create(&log).unwrap();
            links.create(&log).unwrap();
            (links, log)
        });
        fs::remove_file(first.1).unwrap();
        sweep(root);
        let count = |path| fs::read_dir(root.join(path)).unwrap().count();
        assert_eq!([count("containers"), count("pods/ns_p_u/c")], [1, 1]);
        assert_eq!(fs::read_to_string(root.join("containers/p_ns_c-b.log")).unwrap(), "b");
        fs::remove_file(second.1).unwrap();
        second.0.remove();
        assert_eq!([count("containers"), count("pods"), count("pods/other/c")], [0, 1, 1]);
    }

    #[test]
    fn names_stay_within_one_path_component() {
        let links = |name: &str, container| Links::new(Path::new(ROOT), &pod(name), container, 0, "id");
        assert!(links("a/b", "c").is_none() && links("p", "..").is_none());
        let long = links(&"p".repeat(253), "c").unwrap();
        assert!(long.by_pod.iter().chain(&long.by_container).all(|part| part.len() <= NAME_MAX));
        assert!(long.by_container.to_str().unwrap().ends_with("p_ns_c-id.log"));
    }
}
