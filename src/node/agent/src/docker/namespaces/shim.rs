//! The script in front of containerd's shim, which makes a container join mounted namespaces. All functions block.

use std::fs::{self, Permissions};
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};

use nix::sys::statvfs::{FsFlags, statvfs};

use crate::volumes::NAMESPACES;

const SCRIPT: &str = include_str!("../../../tools/shim.sh");
/// containerd derives it from the runtime's name.
const NAME: &str = "containerd-shim-barque-v2";

/// The first directory of containerd's `PATH` that can take the script, and belongs to no package.
pub fn choose(path: &str) -> Option<PathBuf> {
    std::env::split_paths(path).find(|dir| {
        (dir.starts_with("/run") || dir.starts_with("/usr/local"))
            && dir.metadata().is_ok_and(|it| it.is_dir() && it.uid() == 0)
            && statvfs(dir).is_ok_and(|it| !it.flags().intersects(FsFlags::ST_RDONLY | FsFlags::ST_NOEXEC))
    })
}

/// Installs the script, and records where.
pub fn install(data_dir: &Path, dir: &Path) -> io::Result<()> {
    if installed(data_dir)?.as_deref() != Some(dir) {
        fs::create_dir_all(data_dir.join(NAMESPACES))?;
        barque_process::files::write(&record(data_dir), dir.as_os_str().as_encoded_bytes()).map_err(|it| it.source)?;
    }
    restore(data_dir)
}

/// Where this agent has installed it.
pub fn installed(data_dir: &Path) -> io::Result<Option<PathBuf>> {
    match fs::read_to_string(record(data_dir)) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        text => Ok(Some(PathBuf::from(text?)).filter(|dir| dir.is_absolute())),
    }
}

fn record(data_dir: &Path) -> PathBuf {
    data_dir.join(NAMESPACES).join("shim-directory")
}

/// Writes an installed script again if it is missing or differs.
pub fn restore(data_dir: &Path) -> io::Result<()> {
    let Some(dir) = installed(data_dir)? else { return Ok(()) };
    let script = dir.join(NAME);
    let links = script.with_extension("d");
    fs::create_dir_all(&links)?;
    match symlink(Path::new("..").join(NAME), links.join("runc")) {
        Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
        linked => linked?,
    }
    let is_executable = script.metadata().is_ok_and(|it| it.mode() & 0o100 != 0);
    if is_executable && fs::read(&script)? == SCRIPT.as_bytes() {
        return Ok(());
    }
    tracing::info!(path = %script.display(), "installing the script for containerd, which is missing or differs");
    let mut staged = tempfile::NamedTempFile::new_in(&links)?;
    staged.write_all(SCRIPT.as_bytes())?;
    staged.as_file().set_permissions(Permissions::from_mode(0o755))?;
    // Closed first: a file that is open for writing cannot be executed.
    staged.into_temp_path().persist(&script).map_err(|failed| failed.error)
}

/// Only for an engine on which no container needs it.
pub fn remove(dir: &Path) -> io::Result<()> {
    let script = dir.join(NAME);
    barque_mounts::remove_tree(&script)?;
    barque_mounts::remove_tree(&script.with_extension("d"))
}

#[cfg(test)]
mod tests {
    use std::process::Command;
    use std::time::Duration;

    use barque_process::run::Run;
    use serde_json::{Value, json};

    use super::*;
    use crate::docker::create::namespaces::ANNOTATION;

    /// Runs the script against stubs. Returns runc's arguments and the edited configuration.
    fn start(config: &Value, file_system: &str) -> Result<(String, Value), String> {
        let temporary = tempfile::tempdir().unwrap();
        let dir = temporary.path();
        let stat = format!("echo {file_system}; echo {file_system}");
        for (name, text) in [("containerd-shim-runc-v2", "runc create"), ("runc", "echo $*"), ("stat", stat.as_str())] {
            fs::write(dir.join(name), format!("#!/bin/sh\n{text}\n")).unwrap();
            fs::set_permissions(dir.join(name), Permissions::from_mode(0o755)).unwrap();
        }
        install(dir, dir).unwrap();
        remove(dir).unwrap();
        restore(dir).unwrap();
        fs::write(dir.join("config.json"), config.to_string()).unwrap();
        let mut command = Command::new(dir.join(NAME));
        command.args(["-id", "a", "start"]).current_dir(dir).env("PATH", format!("{}:/usr/bin:/bin", dir.display()));
        let printed = Run::new(&mut command, Duration::from_mins(1)).output_blocking().map_err(|it| it.message())?;
        Ok((printed.trim().to_owned(), serde_json::from_slice(&fs::read(dir.join("config.json")).unwrap()).unwrap()))
    }

    const NSFS: &str = "6e736673";

    /// With a Pod's values that look like all of the script's patterns, before and after the real ones.
    fn config(directory: &str, cgroup: &str) -> Value {
        let linux = |cgroup: &str| json!({"cgroupsPath": cgroup, "namespaces": [{"type": "network"}, {"type": "ipc"}], "sysctl": {"a": "1"}});
        let decoy = json!([{ANNOTATION: "/other"}, linux("a.slice:docker:b")]).to_string();
        let values = json!([decoy, "{", "sysctl", ":{}", "\\", ANNOTATION, ":", "/other", "\n"]);
        json!({"a": values, "annotations": {ANNOTATION: directory}, "linux": linux(cgroup), "z": values})
    }

    #[test]
    fn the_script_edits_only_namespaces_and_sysctls_under_both_cgroup_drivers() {
        for (cgroup, arguments) in [("/pods/a", "create"), ("pods.slice:docker:a", "--systemd-cgroup create")] {
            let mut expected = config("/pod", cgroup);
            expected["linux"]["sysctl"] = json!({});
            expected["linux"]["namespaces"] =
                json!([{"type": "network", "path": "/pod/net"}, {"type": "ipc", "path": "/pod/ipc"}]);
            assert_eq!(start(&config("/pod", cgroup), NSFS), Ok((arguments.to_owned(), expected)));
        }
    }

    #[test]
    fn the_script_fails_closed() {
        let mut on_host = config("/pod", "/a");
        on_host["linux"]["namespaces"] = json!([{"type": "ipc"}]);
        for (config, file_system, expected) in [
            (config("/pod", "/a"), "ef53", "are gone"),
            (config("/a|b", "/a"), NSFS, "lacks a valid"),
            (config("/proc/self/ns", "/a"), NSFS, "the host's network"),
            (on_host, NSFS, "private namespaces"),
        ] {
            let error = start(&config, file_system).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }
}
