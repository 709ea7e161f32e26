//! Mounting and unmounting with util-linux.

use std::path::Path;
use std::sync::Arc;

use super::failure::Failure;
use super::system::{self, HostRunner, Runner, blocking};
use crate::csi::paths;

/// Has systemd unmount it before the network stops.
const NETWORK_DEVICE: &str = "_netdev";

pub struct Mounter {
    /// Pods get the device, not a file system.
    pub block: bool,
    pub runner: Arc<dyn Runner>,
}

impl Mounter {
    /// With the host's programs.
    pub fn new(block: bool) -> Self {
        Self { block, runner: Arc::new(HostRunner) }
    }

    pub async fn run(&self, program: &str, arguments: &[&str]) -> Result<String, Failure> {
        system::run(&*self.runner, program, arguments, system::TIMEOUT).await
    }

    /// Mounts a file system of type `kind`.
    pub async fn mount(
        &self,
        source: &Path,
        target: &Path,
        kind: &str,
        mount_options: &[String],
        read_only: bool,
    ) -> Result<(), Failure> {
        self.create_mount_point(target).await?;
        let mut options = vec![NETWORK_DEVICE.to_owned()];
        options.extend_from_slice(mount_options);
        if read_only {
            options.push("ro".to_owned());
        }
        let (source, target, options) = (source.display().to_string(), target.display().to_string(), options.join(","));
        let arguments = ["-t", kind, "-o", options.as_str(), "--source", source.as_str(), "--target", target.as_str()];
        self.run("mount", &arguments).await.map(drop)
    }

    pub async fn bind(&self, source: &Path, target: &Path, read_only: bool) -> Result<(), Failure> {
        if paths::is_mounted(target)? {
            return Ok(());
        }
        self.create_mount_point(target).await?;
        let options = format!("bind,{NETWORK_DEVICE}{}", if read_only { ",ro" } else { "" });
        let (source, target) = (source.display().to_string(), target.display().to_string());
        let arguments = ["-o", options.as_str(), "--source", source.as_str(), "--target", target.as_str()];
        self.run("mount", &arguments).await.map(drop)
    }

    pub async fn create_mount_point(&self, path: &Path) -> Result<(), Failure> {
        let directory = if self.block { path.parent().unwrap_or(path) } else { path }.to_owned();
        paths::blocking(move || paths::create_dir(&directory)).await?;
        if self.block {
            blocking("create", path, |path| std::fs::File::options().append(true).create(true).open(path).map(drop))
                .await?;
        }
        Ok(())
    }

    /// Unmounts without a look at the mount point, which would wait for the server.
    pub async fn unmount_share(&self, path: &Path) -> Result<(), Failure> {
        if paths::is_mounted(path)? {
            let text = path.display().to_string();
            self.run("umount", &["--no-canonicalize", "--internal-only", text.as_str()]).await?;
        }
        Ok(())
    }

    /// Unmounts, and removes the mount point with up to `parents` empty directories above it.
    pub async fn unmount(&self, path: &Path, parents: usize) -> Result<(), Failure> {
        if paths::is_mounted(path)? {
            let text = path.display().to_string();
            self.run("umount", &[text.as_str()]).await?;
        }
        let path = path.to_owned();
        Ok(paths::blocking(move || paths::remove(&path, parents)).await?)
    }
}
