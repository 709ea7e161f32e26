//! Access to a running host: its commands, processes, files and network.

use std::ffi::OsStr;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Command;

use nix::sched::{CloneFlags, setns};

use super::BedError;
use super::process::output;

/// Variables that would point a host's programs at services of the machine.
const MACHINE_VARIABLES: [&str; 8] = [
    "DOCKER_CONTEXT",
    "DOCKER_TLS_VERIFY",
    "http_proxy",
    "https_proxy",
    "all_proxy",
    "HTTP_PROXY",
    "HTTPS_PROXY",
    "ALL_PROXY",
];

/// Entering a mount namespace resets the working directory; `$0` is the caller's.
const IN_DIRECTORY: &str = r#"cd "$0" 2>/dev/null; exec "$@""#;
/// Runs with the machine's `/proc`, so it prints the machine's PID; `$0` is the log.
const REPORT_PID: &str = r#"exec 2>>"$0"; read -r pid _ </proc/self/stat; echo "$pid"; exec "$@" </dev/null >&2"#;

/// A running host. The handle is valid until the host is powered off.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Host {
    pid: u32,
}

impl Host {
    /// The host with that [`Host::pid`], for a process that does not own the bed.
    pub fn attach(pid: u32) -> Self {
        Self { pid }
    }

    /// The machine's PID of the host's first process.
    pub fn pid(&self) -> u32 {
        self.pid
    }

    /// A command that runs on the host, in the current directory if the host has it.
    /// Its process is a wrapper that passes no signals on: see [`Host::spawn`].
    pub fn command(&self, program: impl AsRef<OsStr>) -> Command {
        let mut command = self.enter_pid_namespace();
        enter_other_namespaces(&mut command);
        command.arg(program);
        command
    }

    /// Starts the program, arguments and variables of `daemon` in the background,
    /// with output appended to `log`. Returns the machine's PID for it.
    pub fn spawn(&self, daemon: &Command, log: &Path) -> Result<u32, BedError> {
        File::options().create(true).append(true).open(log).map_err(BedError::io(log))?;
        let mut command = self.enter_pid_namespace();
        command.args(["--", "setsid", "--fork", "sh", "-c", REPORT_PID]).arg(log);
        command.args(["nsenter", "--target", &self.pid.to_string()]);
        enter_other_namespaces(&mut command);
        command.arg(daemon.get_program()).args(daemon.get_args());
        for (name, value) in daemon.get_envs() {
            match value {
                Some(value) => command.env(name, value),
                None => command.env_remove(name),
            };
        }
        let printed = output(&mut command, "")?;
        printed.trim().parse().map_err(|_| super::process::start_failed(&daemon.get_program().to_string_lossy(), log))
    }

    /// Whether the machine's process `pid` exists and belongs to this host.
    pub fn runs(&self, pid: u32) -> bool {
        let namespace = |pid: u32| std::fs::read_link(format!("/proc/{pid}/ns/pid")).ok();
        namespace(pid).is_some_and(|found| Some(found) == namespace(self.pid))
    }

    /// Where the machine finds a file or socket of the host. Absolute symbolic
    /// links on the way, such as `/var/run`, lead back to the machine.
    pub fn path(&self, path: &str) -> PathBuf {
        PathBuf::from(format!("/proc/{}/root/{}", self.pid, path.trim_start_matches('/')))
    }

    /// Where the machine reaches the host's Docker engine.
    pub fn docker_socket(&self) -> PathBuf {
        self.path("/run/docker.sock")
    }

    /// The host's network namespace.
    pub fn network(&self) -> NetworkNamespace {
        self.network_of(1)
    }

    /// The network namespace of a process, such as a container's, by the host's PID for it.
    pub fn network_of(&self, pid: u32) -> NetworkNamespace {
        NetworkNamespace(self.path(&format!("/proc/{pid}/ns/net")))
    }

    fn enter_pid_namespace(&self) -> Command {
        let mut command = Command::new("nsenter");
        command.args(["--target", &self.pid.to_string(), "--pid"]).env("DOCKER_HOST", "unix:///run/docker.sock");
        for name in MACHINE_VARIABLES {
            command.env_remove(name);
        }
        command
    }
}

fn enter_other_namespaces(nsenter: &mut Command) {
    nsenter.args(["--net", "--mount", "--uts", "--ipc", "--cgroup", "--", "sh", "-c", IN_DIRECTORY]);
    nsenter.arg(std::env::current_dir().unwrap_or_else(|_| "/".into()));
}

/// A reference to a network namespace, which does not keep it alive.
#[derive(Debug, Clone)]
pub struct NetworkNamespace(PathBuf);

impl NetworkNamespace {
    /// That of a process, by the machine's PID for it.
    pub(super) fn of_process(pid: u32) -> Self {
        Self(PathBuf::from(format!("/proc/{pid}/ns/net")))
    }

    /// Runs `work` on a new thread in the namespace and waits for it. Sockets,
    /// threads and processes that it creates stay in the namespace.
    pub fn run<T: Send>(&self, work: impl FnOnce() -> T + Send) -> Result<T, BedError> {
        let enter = || -> std::io::Result<T> {
            setns(File::open(&self.0)?, CloneFlags::CLONE_NEWNET)?;
            Ok(work())
        };
        match std::thread::scope(|scope| scope.spawn(enter).join()) {
            Ok(outcome) => outcome.map_err(BedError::io(&self.0)),
            Err(panic) => std::panic::resume_unwind(panic),
        }
    }
}
