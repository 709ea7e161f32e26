//! Where the containerd image store keeps images and writable layers. The engine's API
//! names containerd's socket, but not its root directory.

use std::fs;
use std::path::{Path, PathBuf};

use bollard::models::SystemInfo;

/// The defaults of a containerd that Docker did not start itself.
const SYSTEM_SOCKET: &str = "/run/containerd/containerd.sock";
const SYSTEM_CONFIG: &str = "/etc/containerd/config.toml";
const SYSTEM_ROOT: &str = "/var/lib/containerd";
/// In Docker's data root: the root of a containerd that Docker started.
const MANAGED_ROOT: &str = "containerd/daemon";
/// In containerd's root: a database that stays open while it runs.
const DATABASE: &str = "io.containerd.metadata.v1.bolt/meta.db";

/// Whether the engine keeps its images in containerd.
pub(super) fn stores_images(info: &SystemInfo) -> bool {
    info.driver_status.iter().flatten().flatten().any(|text| text.starts_with("io.containerd.snapshotter"))
}

/// The root of the engine's containerd, if it stores the images and this process can see it. Blocks.
pub(super) fn root(info: &SystemInfo) -> Option<PathBuf> {
    if !stores_images(info) {
        return None;
    }
    let socket = info.containerd.as_ref().and_then(|containerd| containerd.address.as_deref());
    let socket = socket.unwrap_or(SYSTEM_SOCKET).trim_start_matches("unix://");
    // For an agent that may not inspect the process.
    let assumed = || {
        if socket.ends_with(SYSTEM_SOCKET) {
            let config = fs::read_to_string(SYSTEM_CONFIG).unwrap_or_default();
            Some(PathBuf::from(configured_root(&config).unwrap_or(SYSTEM_ROOT)))
        } else {
            Some(Path::new(info.docker_root_dir.as_deref()?).join(MANAGED_ROOT))
        }
    };
    super::dockerd::process(socket)
        .and_then(|process| root_in_use(&process))
        .or_else(assumed)
        .filter(|root| root.is_dir())
}

/// Open files tell the root whether a flag, the configuration or one of its imports set it.
fn root_in_use(process: &Path) -> Option<PathBuf> {
    let mut files = fs::read_dir(process.join("fd")).ok()?.flatten().filter_map(|fd| fs::read_link(fd.path()).ok());
    Some(files.find(|file| file.ends_with(DATABASE))?.parent()?.parent()?.to_owned())
}

/// The top-level `root` of a `config.toml`. Plugins have keys of that name in their tables.
fn configured_root(config: &str) -> Option<&str> {
    config.lines().map(str::trim).take_while(|line| !line.starts_with('[')).find_map(|line| {
        let value = line.strip_prefix("root")?.trim_start().strip_prefix('=')?.trim_start();
        let quote = value.chars().next().filter(|first| matches!(first, '"' | '\''))?;
        value.split(quote).nth(1).filter(|root| !root.is_empty())
    })
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn the_root_is_where_the_open_database_is() {
        let process = tempfile::tempdir().unwrap();
        let descriptors = process.path().join("fd");
        fs::create_dir(&descriptors).unwrap();
        symlink("/other/io.containerd.snapshotter.v1.overlayfs/metadata.db", descriptors.join("3")).unwrap();
        assert_eq!(root_in_use(process.path()), None);
        symlink("/data/images/io.containerd.metadata.v1.bolt/meta.db", descriptors.join("4")).unwrap();
        assert_eq!(root_in_use(process.path()), Some(PathBuf::from("/data/images")));
    }

    #[test]
    fn only_the_top_level_root_counts() {
        assert_eq!(configured_root("version = 2\nroot = \"/data/a\" # moved\n"), Some("/data/a"));
        assert_eq!(configured_root("root='/data/b'"), Some("/data/b"));
        assert_eq!(configured_root("#root = \"/a\"\nroot_path = \"/b\"\n[plugins.x]\nroot = \"/c\""), None);
    }
}
