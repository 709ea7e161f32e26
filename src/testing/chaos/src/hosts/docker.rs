//! A host's own Docker engine, and how images get there without a registry.

use std::ffi::OsString;
use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use barque_process::run::{Run, RunError};

use super::process::{start_failed, wait_until};
use super::{BedError, Host};

const START_TIMEOUT: Duration = Duration::from_mins(2);
const PING_TIMEOUT: Duration = Duration::from_secs(5);
const LOAD_TIMEOUT: Duration = Duration::from_hours(1);
/// First in the engine's `PATH`, so that an agent installs its shim there. `/usr/local` is the machine's.
const SHIMS: &str = "/run/shims";

/// The engine's program: `$BARQUE_DOCKERD`, or `dockerd`.
pub fn program() -> PathBuf {
    std::env::var_os("BARQUE_DOCKERD").filter(|path| !path.is_empty()).map_or_else(|| "dockerd".into(), PathBuf::from)
}

/// Starts the engine and waits until it answers. Its containers go below `cgroup`.
pub fn start(program: &Path, host: &Host, disk: &Path, cgroup: &str, flags: &[String]) -> Result<(), BedError> {
    // An own file also keeps the machine's daemon.json out. A host has no systemd.
    let (config, log) = (disk.join("daemon.json"), disk.join("dockerd.log"));
    let settings = format!(r#"{{"cgroup-parent": "{cgroup}", "exec-opts": ["native.cgroupdriver=cgroupfs"]}}"#);
    std::fs::write(&config, settings).map_err(BedError::io(&config))?;
    let mut dockerd = Command::new(program);
    dockerd.arg("--config-file").arg(config).args(flags);
    let mut path = OsString::from(SHIMS);
    // Another engine comes with its own containerd.
    if let Some(directory) = program.parent().filter(|directory| directory.is_absolute()) {
        path.push(":");
        path.push(directory);
    }
    path.push(":");
    path.push(std::env::var_os("PATH").unwrap_or_default());
    dockerd.env("PATH", path);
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
        let run = |command: &mut Command, stdin: Stdio, stdout: Stdio| {
            Run::new(command, LOAD_TIMEOUT).stdio(stdin, stdout, Stdio::piped()).output_blocking()
        };
        let results = std::thread::scope(|scope| {
            let save = scope
                .spawn(|| run(Command::new("docker").args(["save", "--"]).args(images), Stdio::null(), writer.into()));
            let loaded = run(self.command("docker").args(["load", "--quiet"]), archive.into(), Stdio::null());
            (save.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)), loaded)
        });
        let cause = match results {
            (Ok(_), Ok(_)) => return Ok(()),
            // When one fails, so does the other. `save` has no exit code if its pipe broke.
            (Err(RunError::Failed { status, .. }), Err(cause)) if status.code().is_none() => cause,
            (Err(cause), _) | (_, Err(cause)) => cause,
        };
        Err(BedError::Command { command: format!("loading {}", images.join(", ")), output: cause.message() })
    }
}
