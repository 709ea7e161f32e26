//! Deletes a member's directory for `--fresh`. Containers write into volumes as root, so a user
//! needs another container to delete those files.

use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use barque_agent::docker::pause;
use barque_process::run::{Run, RunError};

use super::DOCKER_SOCKET;

const TIMEOUT: Duration = Duration::from_mins(5);

/// Removes a file or a tree that holds no mount point.
pub fn remove(path: &Path) -> io::Result<()> {
    let mut cause = match barque_mounts::remove_tree(path) {
        Err(error) if error.kind() == ErrorKind::PermissionDenied => error.to_string(),
        other => return other,
    };
    let metadata = path.symlink_metadata()?;
    // Never another user's cluster.
    if metadata.is_dir() && metadata.uid() == nix::unistd::geteuid().as_raw() {
        match empty_in_container(path) {
            Ok(()) => return barque_mounts::remove_tree(path),
            Err(error) => cause = error.message(),
        }
    }
    let path = path.display();
    Err(io::Error::other(format!("cannot delete files of another user ({cause}): run `sudo rm -r '{path}'`")))
}

/// Runs the machine's own `find` in the sandbox image, so that no registry is needed.
fn empty_in_container(path: &Path) -> Result<(), RunError> {
    let mut docker = Command::new("docker");
    docker.arg(format!("--host=unix://{DOCKER_SOCKET}"));
    docker.args(["run", "--rm", "--pull=never", "--network=none", "--security-opt=label=disable"]);
    for system in ["/usr", "/lib", "/lib64"].into_iter().filter(|system| Path::new(system).exists()) {
        docker.arg(format!("--volume={system}:{system}:ro"));
    }
    docker.arg(format!("--volume={}:/data", path.display()));
    docker.args([pause::IMAGE, "/usr/bin/find", "/data", "-xdev", "-mindepth", "1", "-delete"]);
    Run::new(&mut docker, TIMEOUT).output_blocking().map(drop)
}
