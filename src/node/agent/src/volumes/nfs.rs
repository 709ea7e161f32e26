//! NFS volumes. The engine mounts them with `mount(2)`, which takes one protocol version
//! and negotiates nothing. So the agent first finds the version as `mount.nfs` does, by
//! trying each in turn, and then creates the engine's volume with the one that worked.
//! For backup tools it also keeps a mount of its own, which no container depends on.

pub(crate) mod directory;

use std::collections::HashMap;
use std::fs::File;
use std::io;
use std::net::ToSocketAddrs as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use barque_api::k8s_openapi::api::core::v1::{NFSVolumeSource, Volume};
use nix::errno::Errno;
use nix::fcntl::OFlag;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use tokio::sync::oneshot;

use super::MountOptions;
use crate::pods::model::{Desired, claim};

/// How long a Pod's worker waits for a negotiation. Its next attempt waits for the same one.
const TIMEOUT: Duration = Duration::from_secs(10);
/// In a Pod's directory: short-lived trial mounts, by volume.
const TRIALS: &str = "nfs-trials";
/// In a Pod's directory: mounts on their way to the path for backup tools, by volume.
const STAGING: &str = "nfs-staging";
/// In order of preference.
const VERSIONS: [&str; 4] = ["4.2", "4.1", "4.0", "3"];
/// Options for mountd, which version 4 does not use.
const MOUNTD_OPTIONS: [&str; 4] = ["mountaddr", "mounthost", "mountproto", "mountvers"];
/// With [`MOUNTD_OPTIONS`], those that a trial needs to reach the server as the engine will.
const CONNECTION_OPTIONS: [&str; 17] = [
    "addr",
    "clientaddr",
    "max_connect",
    "mountport",
    "nconnect",
    "noresvport",
    "port",
    "proto",
    "rdma",
    "resvport",
    "retrans",
    "sec",
    "soft",
    "tcp",
    "timeo",
    "udp",
    "xprtsec",
];

/// What an NFS volume mounts, and how.
#[derive(Debug, Clone)]
pub(crate) struct Export {
    server: String,
    path: String,
    /// The versions to try, in order.
    versions: Vec<String>,
    /// Mount options other than the version.
    options: Vec<String>,
}

impl Export {
    /// The export that a volume names, itself or through its claim.
    pub fn of(desired: &Desired, volume: &Volume) -> Option<Self> {
        let behind = claim(&desired.pod, volume).and_then(|(claim, _)| desired.volumes.get(&claim)?.spec.as_ref());
        let source = volume.nfs.as_ref().or_else(|| behind?.nfs.as_ref())?;
        Some(Self::new(source, behind.and_then(|spec| spec.mount_options.as_deref()).unwrap_or_default()))
    }

    fn new(source: &NFSVolumeSource, mount_options: &[String]) -> Self {
        let (mut version, mut minor, mut options) = (None, None, Vec::new());
        if source.read_only == Some(true) {
            options.push("ro".to_owned());
        }
        for option in mount_options.iter().flat_map(|list| list.split(',')).filter(|option| !option.is_empty()) {
            match option.split_once('=') {
                Some(("vers" | "nfsvers", value)) => version = Some(value),
                Some(("minorversion", value)) => minor = Some(value),
                None if matches!(option, "v2" | "v3" | "v4" | "v4.0" | "v4.1" | "v4.2") => {
                    version = option.strip_prefix('v');
                }
                _ => options.push(option.to_owned()),
            }
        }
        let uses_mountd = options.iter().any(|option| MOUNTD_OPTIONS.contains(&key(option)));
        let all = VERSIONS.into_iter().map(str::to_owned);
        let versions = match (version, minor) {
            (None | Some("4"), Some(minor)) => vec![format!("4.{minor}")],
            (Some("4"), None) => all.filter(|version| version.starts_with('4')).collect(),
            (Some(version), _) => vec![version.to_owned()],
            (None, None) if uses_mountd => vec!["3".to_owned()],
            (None, None) => all.collect(),
        };
        let bracketed = source.server.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
        let server = bracketed.unwrap_or(source.server.as_str()).to_owned();
        Self { server, path: source.path.clone(), versions, options }
    }

    /// Options of the engine's volume. Without a negotiated version, a choice is left to the kernel.
    pub fn engine_options(&self, negotiated: Option<&str>) -> MountOptions {
        let fallback = if let [only] = self.versions.as_slice() { only.as_str() } else { "4" };
        let mut options = vec![format!("addr={}", self.server), format!("nfsvers={}", negotiated.unwrap_or(fallback))];
        options.extend_from_slice(&self.options);
        [("type", "nfs".to_owned()), ("device", self.device()), ("o", options.join(","))]
    }

    /// The kernel takes all that follows the first colon as the path.
    fn device(&self) -> String {
        format!(":{}", self.path)
    }

    /// The server goes into a list of options, which has no escaping.
    fn check_server(&self) -> Result<(), String> {
        let is_plain = self.server.chars().all(|c| c.is_ascii_alphanumeric() || ".-_:%".contains(c));
        if is_plain && !self.server.is_empty() {
            Ok(())
        } else {
            Err(format!("NFS server {:?} is not a host name or an IP address", self.server))
        }
    }

    /// The agent's own mounts take no locks, so they need no lock daemon.
    fn trial_options(&self, address: &str, version: &str) -> String {
        let mut options = vec![format!("addr={address},nfsvers={version},nolock")];
        let is_needed = |name: &str| CONNECTION_OPTIONS.contains(&name) || MOUNTD_OPTIONS.contains(&name);
        options.extend(self.options.iter().filter(|option| is_needed(key(option))).cloned());
        options.join(",")
    }

    /// The first version that `attempt` accepts. A server that is unreachable ends the search.
    fn first_version(&self, mut attempt: impl FnMut(&str) -> Result<(), Errno>) -> Result<String, String> {
        let mut failures = Vec::new();
        for version in &self.versions {
            let Err(errno) = attempt(version.as_str()) else { return Ok(version.clone()) };
            let reason = if errno == Errno::ENODEV { "the node's kernel has no NFS client" } else { errno.desc() };
            failures.push(format!("version {version}: {reason}"));
            // Version 4 may also hide an export that version 3 serves.
            if !matches!(errno, Errno::EPROTONOSUPPORT | Errno::EINVAL | Errno::ENOENT | Errno::EPERM | Errno::EACCES) {
                break;
            }
        }
        Err(format!("cannot mount NFS export {}:{}: {}", self.server, self.path, failures.join("; ")))
    }

    /// Mounts the export read-only at `target` and unmounts it.
    fn negotiate(&self, target: &Path) -> Result<String, String> {
        let version = self.mount_at(target, MsFlags::MS_RDONLY)?;
        umount2(target, MntFlags::MNT_DETACH)
            .map_err(|error| format!("cannot unmount {}: {error}", target.display()))?;
        Ok(version)
    }

    /// Mounts the export, writable unless the volume is read-only.
    fn stage(&self, target: &Path) -> Result<String, String> {
        let read_only = self.options.iter().any(|option| option == "ro");
        self.mount_at(target, if read_only { MsFlags::MS_RDONLY } else { MsFlags::empty() })
    }

    /// Returns the version that worked. Blocks for minutes if the server is down.
    fn mount_at(&self, target: &Path, flags: MsFlags) -> Result<String, String> {
        self.check_server()?;
        let unresolved = |reason: String| format!("cannot resolve NFS server {:?}: {reason}", self.server);
        let addresses =
            (self.server.as_str(), 0_u16).to_socket_addrs().map_err(|error| unresolved(error.to_string()))?;
        // The engine prefers IPv4 too.
        let address = addresses.min_by_key(|address| address.is_ipv6());
        let address = address.ok_or_else(|| unresolved("it has no address".to_owned()))?;
        // An IPv6 literal keeps its zone.
        let address = if self.server.contains(':') { self.server.clone() } else { address.ip().to_string() };
        barque_mounts::unmount(target)
            .and_then(|()| std::fs::create_dir_all(target))
            .map_err(|error| format!("cannot prepare {}: {error}", target.display()))?;
        let flags = flags | MsFlags::MS_NOSUID | MsFlags::MS_NODEV | MsFlags::MS_NOEXEC;
        let device = self.device();
        self.first_version(|version| {
            let options = self.trial_options(&address, version);
            mount(Some(device.as_str()), target, Some("nfs"), flags, Some(options.as_str()))
        })
    }
}

/// Unmounts without waiting for the server. The kernel ends the session when the last
/// reference to a mount goes, so a thread of its own drops that.
pub(super) fn detach(target: &Path) -> io::Result<()> {
    let last = File::options().read(true).custom_flags((OFlag::O_PATH | OFlag::O_NOFOLLOW).bits()).open(target)?;
    barque_mounts::unmount(target)?;
    std::thread::Builder::new().name("nfs-unmount".to_owned()).spawn(move || drop(last)).map(drop)
}

fn key(option: &str) -> &str {
    option.split_once('=').map_or(option, |(name, _)| name)
}

/// A Pod's unfinished negotiations, by mount point.
#[derive(Default)]
pub(crate) struct Negotiations(HashMap<PathBuf, oneshot::Receiver<Result<String, String>>>);

impl Negotiations {
    /// The first version that the server accepts; `None` if the agent cannot try. `pod` is the Pod's directory.
    pub async fn version(
        &mut self,
        export: &Export,
        pod: &Path,
        volume: &str,
        can_mount: bool,
    ) -> Result<Option<String>, String> {
        export.check_server()?;
        let target = pod.join(TRIALS).join(volume);
        Ok(if can_mount { Some(self.run(export, &target, Export::negotiate, TIMEOUT).await?) } else { None })
    }

    /// Mounts the export at the path where backup tools look, unless it is mounted there.
    ///
    /// `target` appears only with the mount, because a backup of an empty directory would appear to succeed.
    /// And a mount that ends after the Pod has gone stays in the agent's own directory.
    pub async fn publish(&mut self, export: &Export, pod: &Path, volume: &str, target: &Path) -> Result<(), String> {
        if barque_mounts::is_mount_point(target).unwrap_or(false) {
            return Ok(());
        }
        let _ = std::fs::remove_dir(target);
        let staging = pod.join(STAGING).join(volume);
        // The Pod does not need this mount, so it waits for it only once.
        let timeout = if self.0.contains_key(&staging) { Duration::ZERO } else { TIMEOUT };
        self.run(export, &staging, Export::stage, timeout).await?;
        let none = None::<&str>;
        let bound = std::fs::create_dir_all(target)
            .and_then(|()| Ok(mount(Some(&staging), target, none, MsFlags::MS_BIND, none)?))
            .inspect_err(|_| drop(std::fs::remove_dir(target)));
        bound.and(detach(&staging)).map_err(|error| format!("{}: {error}", target.display()))
    }

    async fn run(
        &mut self,
        export: &Export,
        target: &Path,
        work: fn(&Export, &Path) -> Result<String, String>,
        timeout: Duration,
    ) -> Result<String, String> {
        let mut pending = match self.0.remove(target) {
            Some(pending) => pending,
            None => {
                let (sender, receiver) = oneshot::channel();
                let (export, target) = (export.clone(), target.to_owned());
                // Not on the runtime's blocking pool, whose shutdown would wait for a dead server.
                let thread = std::thread::Builder::new().name("nfs-mount".to_owned());
                thread
                    .spawn(move || {
                        if sender.send(work(&export, &target)).is_err() {
                            let _ = barque_mounts::unmount(&target);
                        }
                    })
                    .map_err(|error| format!("cannot start a thread: {error}"))?;
                receiver
            }
        };
        let waited = tokio::time::timeout(timeout, &mut pending).await;
        let Ok(result) = waited else {
            self.0.insert(target.to_owned(), pending);
            return Err(format!("NFS server {} did not respond within {}s", export.server, TIMEOUT.as_secs()));
        };
        result.map_err(|_| "the NFS mount was interrupted".to_owned())?
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn export(server: &str, options: &[&str]) -> Export {
        let source = NFSVolumeSource { server: server.to_owned(), path: "/a,b".to_owned(), read_only: None };
        let options: Vec<String> = options.iter().copied().map(str::to_owned).collect();
        Export::new(&source, &options)
    }

    #[test]
    fn a_version_in_the_mount_options_wins() {
        let versions = |options: &[&str]| export("files", options).versions.join(" ");
        assert_eq!(versions(&["hard"]), "4.2 4.1 4.0 3");
        assert_eq!(versions(&["nfsvers=4"]), "4.2 4.1 4.0");
        assert_eq!(versions(&["hard,vers=4.1"]), "4.1");
        assert_eq!(versions(&["vers=4", "minorversion=0"]), "4.0");
        assert_eq!(versions(&["v3"]), "3");
        assert_eq!(versions(&["mountvers=3"]), "3");
    }

    #[test]
    fn refused_versions_are_skipped_and_an_unreachable_server_ends_the_search() {
        let files = export("files", &[]);
        for offered in VERSIONS {
            let found =
                files.first_version(|version| if version == offered { Ok(()) } else { Err(Errno::EPROTONOSUPPORT) });
            assert_eq!(found, Ok(offered.to_owned()));
        }
        let expected = "cannot mount NFS export files:/a,b: version 4.2: Connection refused";
        assert_eq!(files.first_version(|_| Err(Errno::ECONNREFUSED)), Err(expected.to_owned()));
    }

    #[test]
    fn server_and_path_add_no_options() {
        for server in ["files,sec=none", "a b", "a\"", ""] {
            assert!(export(server, &[]).check_server().is_err(), "{server}");
        }
        let files = export("[fd00::1]", &["noatime", "vers=4", "port=2050"]);
        assert_eq!(files.check_server(), Ok(()));
        let options = files.engine_options(Some("4.2")).map(|(_, value)| value);
        assert_eq!(options, ["nfs", ":/a,b", "addr=fd00::1,nfsvers=4.2,noatime,port=2050"]);
        assert_eq!(files.trial_options("fd00::1", "4.1"), "addr=fd00::1,nfsvers=4.1,nolock,port=2050");
    }
}
