//! The host's clients: starting one, and finding out whether it works or has ended.

use std::fs;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use async_trait::async_trait;
use barque_process::run::{Run, RunError};

use super::command::{Line, ShareError};
use crate::csi::builtin::system::{self, HostRunner, Runner, blocking};
use crate::csi::{Error, paths};

const MOUNT_TIMEOUT: Duration = Duration::from_secs(30);
const EXIT_POLL: Duration = Duration::from_millis(100);
const EXIT_POLLS: u32 = 50;

/// Its daemons outlive the agent: they are not in its process group, and its unit has `KillMode=process`.
struct DaemonRunner {
    /// Ceph prints a key that it cannot decode.
    key: Option<String>,
}

#[async_trait]
impl Runner for DaemonRunner {
    async fn output(&self, program: &str, arguments: &[&str], timeout: Duration) -> Result<String, RunError> {
        let mut command = Command::new(program);
        command.args(arguments).current_dir("/").env("LC_ALL", "C").env_remove("CEPH_ARGS").env_remove("CEPH_KEYRING");
        let mut result = Run::new(&mut command, timeout).own_group().output().await;
        if let (Some(key), Err(RunError::Failed { stdout, stderr, .. })) = (&self.key, &mut result) {
            for text in [stdout, stderr] {
                *text = text.replace(key.as_str(), "[key]");
            }
        }
        result
    }
}

/// Succeeds only if a file system responds at `target` afterwards. `key` is kept out of errors.
pub async fn mount(line: Line, target: &Path, key: Option<String>) -> Result<(), Error> {
    let (program, arguments) = line;
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    system::run(&DaemonRunner { key }, program, &arguments, MOUNT_TIMEOUT).await?;
    if !paths::is_mounted(target)? {
        return Err(ShareError::NotMounted(program).into());
    }
    probe(target).await
}

/// Loads the kernel's client if it is a module.
pub async fn kernel_has_ceph() -> Result<bool, Error> {
    let known = barque_process::files::read_text(Path::new("/proc/filesystems"))?;
    let is_loaded = known.split_whitespace().any(|name| name == "ceph");
    Ok(is_loaded || HostRunner.output("modprobe", &["ceph"], MOUNT_TIMEOUT).await.is_ok())
}

/// Fails if a share does not work. Repeated calls for one that hangs take no further thread.
pub async fn probe(target: &Path) -> Result<(), Error> {
    let probing = blocking("reach the share at", target, |path| {
        barque_process::shares::responds(path)?;
        rustix::fs::statvfs(path).map(drop).map_err(std::io::Error::from)
    });
    Ok(probing.await?)
}

/// The ids of the FUSE daemons that were started for a mount point, also by an earlier agent.
pub async fn daemons(target: &Path) -> Result<Vec<i32>, Error> {
    let finding = blocking("find the client of", target, |target| {
        let (namespace, target) = (fs::read_link("/proc/self/ns/mnt")?, target.as_os_str().as_bytes());
        let is_daemon = |pid: &i32| {
            let file = |name: &str| format!("/proc/{pid}/{name}");
            // Neither a container nor a user can pose as one.
            fs::read_to_string(file("comm")).is_ok_and(|name| matches!(name.trim(), "ceph-fuse" | "glusterfs"))
                && fs::metadata(file("")).is_ok_and(|process| process.uid() == 0)
                && fs::read_link(file("ns/mnt")).is_ok_and(|other| other == namespace)
                && fs::read(file("cmdline")).is_ok_and(|line| line.split(|byte| *byte == 0).any(|it| it == target))
        };
        let pids = fs::read_dir("/proc")?.flatten().filter_map(|entry| entry.file_name().to_str()?.parse::<i32>().ok());
        Ok(pids.filter(is_daemon).collect::<Vec<i32>>())
    });
    Ok(finding.await?)
}

/// A FUSE daemon writes out its cache after the unmount has returned. Until it ends, the Pod is still a writer.
pub async fn wait_for_exit(target: &Path) -> Result<(), Error> {
    let mut polls = 0..EXIT_POLLS;
    while let Some(pid) = daemons(target).await?.pop() {
        polls.next().ok_or(ShareError::StillRunning(pid))?;
        tokio::time::sleep(EXIT_POLL).await;
    }
    Ok(())
}
