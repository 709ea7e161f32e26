//! What the engine's API does not report, read from its process.

use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};

use nix::sys::socket::{getsockopt, sockopt};
use serde_json::Value;

const DEFAULT_CONFIG: &str = "/etc/docker/daemon.json";
/// The bit of CAP_SYS_RESOURCE; capabilities(7).
const SYS_RESOURCE: u64 = 1 << 24;
/// In a process's `stat` file, after its name: the index of its start time; proc_pid_stat(5).
const START_TIME_FIELD: usize = 19;

/// A `dockerd` on this machine that is not rootless.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Dockerd {
    /// Its `cgroup-parent`, if one is configured.
    pub cgroup_parent: Option<String>,
    /// Whether it can set negative OOM scores. If not, containers that ask for one fail to start.
    pub lowers_oom_scores: bool,
}

impl Dockerd {
    /// The process behind a socket. `None` for a proxy or a virtual machine.
    pub fn find(socket: &str) -> Option<Self> {
        let process = process(socket)?;
        // In another cgroup namespace, the same path would name another cgroup.
        let namespaces = fs::read_link(process.join("ns/cgroup")).ok().zip(fs::read_link("/proc/self/ns/cgroup").ok());
        Self::read(&process).filter(|_| namespaces.is_none_or(|(theirs, ours)| theirs == ours))
    }

    fn read(process: &Path) -> Option<Self> {
        if !read(process, "comm")?.starts_with("dockerd") || is_rootless(process) {
            return None;
        }
        let configured = || Some(config(process)?.get("cgroup-parent")?.as_str()?.to_owned());
        let parent = flag_values(process, "--cgroup-parent")?.pop().or_else(configured);
        Some(Self {
            cgroup_parent: parent.filter(|parent| !parent.is_empty()),
            lowers_oom_scores: has_sys_resource(process)?,
        })
    }
}

/// The values of a flag on a process's command line, in order.
pub(super) fn flag_values(process: &Path, name: &str) -> Option<Vec<String>> {
    let line = read(process, "cmdline")?;
    let words: Vec<&str> = line.split('\0').collect();
    let value = |(at, word): (usize, &&str)| match word.strip_prefix(name)? {
        "" => words.get(at + 1).map(|value| (*value).to_owned()),
        rest => rest.strip_prefix('=').map(str::to_owned),
    };
    Some(words.iter().enumerate().filter_map(value).collect())
}

/// dockerd's `daemon.json`: null if it is absent or not JSON, `None` if it cannot be read.
pub(super) fn config(daemon: &Path) -> Option<Value> {
    let file = match flag_values(daemon, "--config-file")?.pop() {
        Some(file) => daemon.join("cwd").join(file),
        None => default_config(daemon)?,
    };
    match fs::read_to_string(file) {
        Ok(text) => Some(serde_json::from_str(text.trim_start_matches('\u{feff}')).unwrap_or_default()),
        Err(error) => (error.kind() == ErrorKind::NotFound).then_some(Value::Null),
    }
}

fn default_config(daemon: &Path) -> Option<PathBuf> {
    // The daemon of a system container is in a user namespace too, but reads the usual file.
    let environment = if is_rootless(daemon) { read(daemon, "environ")? } else { String::new() };
    let variable =
        |prefix: &str| environment.split('\0').find_map(|entry| entry.strip_prefix(prefix)).map(PathBuf::from);
    if variable("ROOTLESSKIT_STATE_DIR=").is_none() {
        return Some(PathBuf::from(DEFAULT_CONFIG));
    }
    let directory = variable("XDG_CONFIG_HOME=").or_else(|| Some(variable("HOME=")?.join(".config")))?;
    Some(directory.join("docker/daemon.json"))
}

pub(super) fn has_sys_resource(process: &Path) -> Option<bool> {
    Some(u64::from_str_radix(&status(process, "CapEff:")?, 16).ok()? & SYS_RESOURCE != 0)
}

pub(super) fn is_rootless(process: &Path) -> bool {
    read(process, "uid_map").is_some_and(|map| !map.split_whitespace().eq(["0", "0", "4294967295"]))
}

/// A field of a process's `status` file.
pub(super) fn status(process: &Path, key: &str) -> Option<String> {
    read(process, "status")?.lines().find_map(|line| line.strip_prefix(key)).map(|value| value.trim().to_owned())
}

pub(super) fn read(directory: &Path, name: &str) -> Option<String> {
    fs::read(directory.join(name)).ok().map(|bytes| String::from_utf8_lossy(&bytes).into_owned())
}

/// The directory in `/proc` of whatever serves a socket.
pub(super) fn process(socket: &str) -> Option<PathBuf> {
    let socket = Path::new(socket.trim_start_matches("unix://"));
    let peer = getsockopt(&UnixStream::connect(socket).ok()?, sockopt::PeerCredentials).ok()?.pid();
    // With socket activation, the listener was created by systemd.
    let pid =
        if peer == 1 { fs::read_to_string(socket.with_extension("pid")).ok()?.trim().parse().ok()? } else { peer };
    Some(PathBuf::from(format!("/proc/{pid}")))
}

/// What tells a process from a later one with its pid, until the next boot. `None` if it has ended.
pub(super) fn identity(process: &Path) -> io::Result<Option<String>> {
    let stat = match fs::read(process.join("stat")) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        bytes => String::from_utf8_lossy(&bytes?).into_owned(),
    };
    let fields: Vec<&str> = stat.rsplit(')').next().unwrap_or_default().split_whitespace().collect();
    let started = fields.get(START_TIME_FIELD).ok_or(ErrorKind::InvalidData)?;
    Ok((fields[0] != "Z").then(|| format!("{} {started}", process.display())))
}

/// Whether the process with this [`identity`] still runs.
pub(super) fn is_alive(known: &str) -> io::Result<bool> {
    let Some((process, _)) = known.rsplit_once(' ') else { return Ok(false) };
    Ok(identity(Path::new(process))?.as_deref() == Some(known))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reused_pid_is_another_process() {
        let own = identity(Path::new("/proc/self")).unwrap().unwrap();
        let cases = [own.as_str(), "/proc/self 0", "/proc/0 1", ""];
        assert_eq!(cases.map(|known| is_alive(known).unwrap()), [true, false, false, false]);
    }

    #[test]
    fn settings_come_from_flags_the_configuration_and_capabilities() {
        let dir = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &str| fs::write(dir.path().join(name), text).unwrap();
        let found = |parent: &str, lowers_oom_scores| {
            Some(Dockerd { cgroup_parent: Some(parent.to_owned()), lowers_oom_scores })
        };
        fs::create_dir(dir.path().join("cwd")).unwrap();
        write("comm", "dockerd\n");
        write("uid_map", "   0   0 4294967295\n");
        write("status", "CapEff:\t000001ffffffffff\n");
        write("cmdline", "dockerd\0--config-file\0own.json\0");
        write("cwd/own.json", r#"{"cgroup-parent": "/a"}"#);
        assert_eq!(Dockerd::read(dir.path()), found("/a", true));
        write("status", "CapEff:\t000001fffeffffff\n");
        write("cmdline", "dockerd\0--cgroup-parent=b.slice\0");
        assert_eq!(Dockerd::read(dir.path()), found("b.slice", false));
        write("uid_map", "0 1000 1\n");
        assert_eq!(Dockerd::read(dir.path()), None);
    }
}
