//! The member processes: started as children, found again by their pid file,
//! stopped in order.

use std::collections::HashMap;
use std::fs::OpenOptions;
use std::path::Path;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use barque_admin::pace::Pace;
use barque_process::pidfile::{self, PARENT_VARIABLE};
use barque_process::run::SpawnUnbounded as _;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tokio::process::{Child, Command};
use tokio::time::Instant;

use super::DevError;
use super::layout::{Member, Program};

/// How long a member may take to stop before it is killed.
const STOP_GRACE: Duration = Duration::from_secs(15);
/// Output of a member, in its data directory.
pub const LOG_FILE: &str = "output.log";
/// Lines of its log that are shown when a member fails to start.
const LOG_TAIL: usize = 5;

/// The running members.
#[derive(Default)]
pub struct Processes {
    children: HashMap<String, Child>,
    /// The machine's PIDs of members on hosts. Their pid files hold the hosts' PIDs.
    hosted: HashMap<String, u32>,
    /// How each child last ended.
    exits: HashMap<String, ExitStatus>,
}

impl Processes {
    /// Starts a member as a child process; its output goes to a file in its
    /// data directory.
    ///
    /// # Errors
    /// When it cannot be started, or runs already.
    pub fn start(&mut self, member: &Member) -> Result<u32, DevError> {
        self.reap();
        if let Some(pid) = self.pid(member) {
            return Err(DevError::Running { name: member.name.clone(), pid });
        }
        let failed = |source| DevError::Start { name: member.name.clone(), source };
        let log = OpenOptions::new().create(true).append(true).open(member.data_dir.join(LOG_FILE)).map_err(failed)?;
        let executable = barque_process::program::path().map_err(failed)?;
        let command = match member.program {
            Program::Server => "server",
            Program::Agent => "agent",
        };
        if let Some(host) = &member.host {
            // It need not watch this process: its host ends with it.
            let mut daemon = std::process::Command::new(executable);
            daemon.args([command, "--config"]).arg(&member.config).env_remove(PARENT_VARIABLE);
            let pid = host.running()?.spawn(&daemon, &member.data_dir.join(LOG_FILE))?;
            self.hosted.insert(member.name.clone(), pid);
            return Ok(pid);
        }
        let mut program = match &member.space {
            None => Command::new(executable),
            Some(space) => {
                let mut inside = Command::new("ip");
                inside.args(["netns", "exec", space]).arg(executable);
                inside
            }
        };
        let child = program
            .arg(command)
            .arg("--config")
            .arg(&member.config)
            .env(PARENT_VARIABLE, std::process::id().to_string())
            .stdin(Stdio::null())
            .stdout(log.try_clone().map_err(failed)?)
            .stderr(log)
            // Its own group: Ctrl-C reaches `barque dev` alone, which stops
            // the members in order.
            .process_group(0)
            .spawn_unbounded()
            .map_err(failed)?;
        let pid = child.id().unwrap_or_default();
        self.children.insert(member.name.clone(), child);
        Ok(pid)
    }

    /// As [`Self::start`], on a host that has rebooted: the member's old PID may be another process's now.
    pub fn start_after_boot(&mut self, member: &Member) -> Result<u32, DevError> {
        self.hosted.remove(&member.name);
        self.start(member)
    }

    /// The pid of a member, if it runs: a child, or a process that somebody
    /// else started with the same configuration.
    pub fn pid(&mut self, member: &Member) -> Option<u32> {
        if let Some(host) = &member.host {
            return self.hosted.get(&member.name).copied().filter(|pid| host.handle().runs(*pid));
        }
        if let Some(child) = self.children.get_mut(&member.name)
            && matches!(child.try_wait(), Ok(None))
        {
            return child.id();
        }
        pidfile::running(&member.data_dir)
    }

    /// Collects children that have ended, so that none stays a zombie.
    pub fn reap(&mut self) {
        self.children.retain(|name, child| {
            let state = child.try_wait();
            if let Ok(Some(status)) = state {
                self.exits.insert(name.clone(), status);
            }
            matches!(state, Ok(None))
        });
    }

    /// The error for a member that exited before the cluster was ready.
    pub fn exited(&mut self, name: &str, data_dir: &Path) -> DevError {
        self.reap();
        let status = self.exits.get(name).map(|status| format!(", with {status}")).unwrap_or_default();
        let path = data_dir.join(LOG_FILE);
        let log = std::fs::read_to_string(&path).unwrap_or_else(|error| format!("(unreadable: {error})"));
        let lines: Vec<&str> = log.lines().collect();
        let tail = match &lines[lines.len().saturating_sub(LOG_TAIL)..] {
            [] => "is empty".to_owned(),
            last => format!("ends with:\n{}", last.join("\n")),
        };
        DevError::Refused(format!("{name} exited before the cluster was ready{status}; {} {tail}", path.display()))
    }

    /// Stops members: SIGTERM to all, then SIGKILL to those that stay. Either
    /// takes its time, and whoever starts them again must find them gone.
    pub async fn stop(&mut self, members: &[&Member]) {
        let mut waiting: Vec<_> = members.iter().filter_map(|m| self.pid(m)).collect();
        for order in [Signal::SIGTERM, Signal::SIGKILL] {
            for pid in &waiting {
                signal(*pid, order);
            }
            let deadline = Instant::now() + STOP_GRACE;
            let mut pace = Pace::quick();
            while Instant::now() < deadline && !waiting.is_empty() {
                pace.pause().await;
                self.reap();
                waiting.retain(|pid| is_alive(*pid));
            }
        }
        self.reap();
    }
}

fn is_alive(pid: u32) -> bool {
    Path::new(&format!("/proc/{pid}")).exists()
}

pub fn signal(pid: u32, signal: Signal) {
    if let Ok(pid) = i32::try_from(pid) {
        // It may have ended by itself.
        let _ = kill(Pid::from_raw(pid), signal);
    }
}
