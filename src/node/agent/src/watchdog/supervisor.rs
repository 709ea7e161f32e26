//! The agent's side: passes commands on, and keeps a holder alive to carry them out.

use std::fs::{self, File};
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{self, Child, Stdio};
use std::time::Duration;

use barque_process::run::SpawnUnbounded as _;

use crate::watchdog::directory::{Command, Directory, LOG, OPEN};
use crate::watchdog::options::FencingOptions;
use crate::watchdog::proof::Policy;
use crate::watchdog::{Error, SUBCOMMAND, device, now, pause};

/// This very binary, also after an upgrade has replaced its file.
const OWN_BINARY: &str = "/proc/self/exe";
/// A holder that takes longer to open or to stop the device is hung.
const TIMEOUT: Duration = Duration::from_secs(15);
const RETRY: Duration = Duration::from_millis(500);

/// How far a [`Command`] has been carried out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Status {
    /// The device is stopped, and no holder lives.
    Disarmed,
    /// Not yet.
    Pending,
    /// The device runs, with this timeout.
    Armed(Duration),
}

/// Manages the holder of a directory, whichever agent started it. Dropping it changes nothing.
pub struct Supervisor {
    directory: Directory,
    options: FencingOptions,
    policy: Policy,
    /// With the time of its start.
    child: Option<(Child, Duration)>,
    retry_at: Duration,
}

impl Supervisor {
    /// Options and policy apply from the next arming on: a device that runs is adopted as it is.
    pub fn new(directory: Directory, options: FencingOptions, policy: Policy) -> Self {
        Self { directory, options, policy, child: None, retry_at: Duration::ZERO }
    }

    /// Works towards a command; call it several times a second. Only arming can take long.
    pub fn step(&mut self, command: Command) -> Result<Status, Error> {
        let result = self.reap().and_then(|()| match command {
            Command::PingUntil(deadline) => self.arm(deadline),
            Command::Disarm => self.disarm(),
        });
        if result.is_err() {
            self.retry_at = now() + RETRY;
        }
        result
    }

    fn is_running(&self) -> bool {
        self.child.is_some() || self.directory.is_locked()
    }

    fn arm(&mut self, deadline: Duration) -> Result<Status, Error> {
        // A holder may be acting on that command, so it is not taken back.
        if self.directory.command() == Some(Command::Disarm) && self.disarm()? != Status::Disarmed {
            return Ok(Status::Pending);
        }
        let is_running = self.is_running();
        let may_start = !is_running && (self.retry_at..deadline).contains(&now());
        if !is_running && !self.directory.is_engaged() {
            if !may_start {
                return Ok(Status::Pending);
            }
            self.policy.check(&self.options, &self.directory)?;
            let device = device::prepare(&self.options, self.policy.timeout_seconds(&self.options))?;
            self.directory.set_device(&device)?;
        }
        self.directory.set_command(Command::PingUntil(deadline))?;
        if may_start {
            self.spawn()?;
        }
        if is_running && self.directory.has(OPEN) {
            Ok(Status::Armed(self.directory.device()?.timeout))
        } else if self.child.as_ref().is_some_and(|(_, started)| now() > *started + TIMEOUT) {
            Err(Error::Timeout)
        } else {
            Ok(Status::Pending)
        }
    }

    fn disarm(&mut self) -> Result<Status, Error> {
        // Before the lock is probed: a holder that has not taken it yet will then do nothing.
        if self.directory.command().is_some() || self.directory.is_engaged() {
            self.directory.set_command(Command::Disarm)?;
        }
        if self.is_running() {
            return Ok(Status::Pending);
        }
        if !self.directory.is_engaged() {
            return Ok(Status::Disarmed);
        }
        if now() >= self.retry_at {
            self.spawn()?;
        }
        Ok(Status::Pending)
    }

    /// A holder that was killed at work is no error: the next one takes over.
    fn reap(&mut self) -> Result<(), Error> {
        let Some((child, _)) = &mut self.child else { return Ok(()) };
        let waited = child.try_wait();
        if !matches!(waited, Ok(None)) {
            self.child = None;
        }
        match waited.map_err(Error::file("wait for", OWN_BINARY))? {
            Some(status) if !status.success() && (status.code().is_some() || !self.directory.has(OPEN)) => {
                let log = fs::read_to_string(self.directory.path().join(LOG)).unwrap_or_default();
                let message = log.trim().trim_start_matches("barque: ");
                Err(Error::Holder(if message.is_empty() { status.to_string() } else { message.to_owned() }))
            }
            _ => Ok(()),
        }
    }

    fn spawn(&mut self) -> Result<(), Error> {
        let log = self.directory.path().join(LOG);
        let log = File::create(&log).map_err(Error::file("create", &log))?;
        let mut command = process::Command::new(OWN_BINARY);
        command.arg0("barque").arg(SUBCOMMAND).arg(self.directory.path()).current_dir("/");
        let child = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log).spawn_unbounded();
        self.child = Some((child.map_err(Error::file("run", OWN_BINARY))?, now()));
        Ok(())
    }
}

/// Stops the watchdog that an agent has left running, and removes its files in `/run`.
/// The agent must have stopped, and its containers must be gone.
pub fn disarm(data_dir: &Path) -> Result<(), Error> {
    let directory = Directory::of(data_dir);
    let mut supervisor = Supervisor::new(directory.clone(), FencingOptions::default(), Policy::new(data_dir));
    let until = now() + TIMEOUT;
    while supervisor.step(Command::Disarm)? != Status::Disarmed {
        if now() >= until {
            return Err(Error::Timeout);
        }
        pause(Duration::from_millis(50));
    }
    // Subdirectories belong to agents whose data directory is inside this one.
    for entry in fs::read_dir(directory.path()).into_iter().flatten().flatten() {
        let _ = fs::remove_file(entry.path());
    }
    let _ = fs::remove_dir(directory.path());
    Ok(())
}
