//! A host's own Docker engine, and how images get there without a registry.

use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use super::process::{start_failed, wait_until};
use super::{BedError, Host};

const START_TIMEOUT: Duration = Duration::from_mins(2);
const PING_TIMEOUT: Duration = Duration::from_secs(5);

/// The engine's program: `$BARQUE_DOCKERD`, or `dockerd`.
pub fn program() -> PathBuf {
    std::env::var_os("BARQUE_DOCKERD").filter(|path| !path.is_empty()).map_or_else(|| "dockerd".into(), PathBuf::from)
}

/// Starts the engine and waits until it answers. Its containers go below `cgroup`.
pub fn start(host: &Host, disk: &Path, cgroup: &str) -> Result<(), BedError> {
    // An own file also keeps the machine's daemon.json out. A host has no systemd.
    let (config, log) = (disk.join("daemon.json"), disk.join("dockerd.log"));
    let settings = format!(r#"{{"cgroup-parent": "{cgroup}", "exec-opts": ["native.cgroupdriver=cgroupfs"]}}"#);
    std::fs::write(&config, settings).map_err(BedError::io(&config))?;
    let program = program();
    let mut dockerd = Command::new(&program);
    dockerd.arg("--config-file").arg(config);
    // Another engine comes with its own containerd.
    if let Some(directory) = program.parent().filter(|directory| directory.is_absolute()) {
        let mut path = directory.as_os_str().to_owned();
        path.push(":");
        path.push(std::env::var_os("PATH").unwrap_or_default());
        dockerd.env("PATH", path);
    }
    let pid = host.spawn(&dockerd, &log)?;
    if wait_until(START_TIMEOUT, || !host.runs(pid) || ping(host).unwrap_or(false)) && host.runs(pid) {
        return Ok(());
    }
    Err(start_failed("dockerd", &log))
}

fn ping(host: &Host) -> std::io::Result<bool> {
    let mut stream = UnixStream::connect(host.docker_socket())?;
    stream.set_read_timeout(Some(PING_TIMEOUT))?;
    stream.write_all(b"GET /_ping HTTP/1.0\r\n\r\n")?;
    let mut status = [0; "HTTP/1.0 200".len()];
    stream.read_exact(&mut status)?;
    Ok(status.ends_with(b"200"))
}

impl Host {
    /// Copies images from the machine's Docker engine to this host's.
    pub fn load_images(&self, images: &[&str]) -> Result<(), BedError> {
        let (archive, writer) = std::io::pipe().map_err(BedError::io("a pipe"))?;
        let save =
            Command::new("docker").args(["save", "--"]).args(images).stdout(writer).stderr(Stdio::piped()).spawn();
        let save = save.map_err(BedError::io("docker"))?;
        let loaded = self.command("docker").args(["load", "--quiet"]).stdin(archive).output();
        let saved = save.wait_with_output().map_err(BedError::io("docker"))?;
        let loaded = loaded.map_err(BedError::io("nsenter"))?;
        if saved.status.success() && loaded.status.success() {
            return Ok(());
        }
        // When one fails, so does the other. `save` has no exit code if its pipe broke.
        let cause = if saved.status.code().is_some_and(|code| code != 0) { saved } else { loaded };
        Err(BedError::Command {
            command: format!("loading {}", images.join(", ")),
            output: String::from_utf8_lossy(&cause.stderr).trim().to_owned(),
        })
    }
}
