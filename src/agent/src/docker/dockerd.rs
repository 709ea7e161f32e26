//! What the engine's API does not report, read from its process.

use std::fs;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};

use nix::sys::socket::{getsockopt, sockopt};

pub(super) const DEFAULT_CONFIG: &str = "/etc/docker/daemon.json";
/// The bit of CAP_SYS_RESOURCE; capabilities(7).
pub(super) const SYS_RESOURCE: u64 = 1 << 24;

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
        let read = |name: &str| fs::read_to_string(process.join(name)).ok();
        let is_rootless = read("uid_map").is_some_and(|map| !map.split_whitespace().eq(["0", "0", "4294967295"]));
        if !read("comm")?.starts_with("dockerd") || is_rootless {
            return None;
        }
        let line = read("cmdline")?;
        let flag =
            |name: &str| line.split('\0').flat_map(|word| word.splitn(2, '=')).skip_while(|word| *word != name).nth(1);
        let configured = || {
            let text = fs::read(process.join("cwd").join(flag("--config-file").unwrap_or(DEFAULT_CONFIG))).ok()?;
            Some(serde_json::from_slice::<serde_json::Value>(&text).ok()?.get("cgroup-parent")?.as_str()?.to_owned())
        };
        let status = read("status")?;
        let capabilities =
            status.lines().find_map(|line| u64::from_str_radix(line.strip_prefix("CapEff:")?.trim(), 16).ok())?;
        Some(Self {
            cgroup_parent: flag("--cgroup-parent")
                .map(str::to_owned)
                .or_else(configured)
                .filter(|parent| !parent.is_empty()),
            lowers_oom_scores: capabilities & SYS_RESOURCE != 0,
        })
    }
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

#[cfg(test)]
mod tests {
    use super::*;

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
