//! The test that lets a watchdog reset its machine, and notes on disk how long the machine survived.

use std::fs::{self, DirBuilder, File};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use barque_process::run::SpawnUnbounded as _;
use nix::libc;

use crate::watchdog::holder::{MAGIC_CLOSE, PING};
use crate::watchdog::options::FencingOptions;
use crate::watchdog::proof::{Policy, Record, Subject, TIMEOUT_SECONDS, boot_id};
use crate::watchdog::{Error, device, now, pause};

const NOTE_PERIOD: Duration = Duration::from_millis(100);
/// Beyond twice the timeout, so that a device that fires in two stages shows when it does.
const OVERTIME: Duration = Duration::from_secs(2);
/// Removes the record once its input ends, as it does when the test's process is killed.
const GUARD: &str = r#"trap '' HUP INT TERM; read -r line; rm -f -- "$0"; sync"#;

/// How a test ended that the machine has survived. The device is stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Survived {
    /// The device had not fired after this time.
    NoReset(Duration),
    /// The caller asked for the end.
    Interrupted,
}

/// Starts the device and stops pinging it. **Returns only if the machine was not reset.**
/// An earlier proof is replaced.
pub fn test_reset(options: &FencingOptions, policy: &Policy, interrupted: &AtomicBool) -> Result<Survived, Error> {
    let device = device::prepare(options, TIMEOUT_SECONDS)?;
    let subject = Subject::of(options, &device.path, TIMEOUT_SECONDS);
    let mut record = Record { subject, boot_id: boot_id(), timeout: device.timeout, ..Record::default() };
    let path = &policy.record;
    nix::unistd::sync();
    let mut guard = guard(path).map_err(Error::file("run", "sh"))?;
    let result = run(&device.path, path, &mut record, interrupted);
    if matches!(result, Ok(Survived::NoReset(_))) {
        let _ = guard.kill();
    }
    // This closes its input.
    let _ = guard.wait();
    result
}

fn guard(record: &Path) -> io::Result<Child> {
    let mut command = Command::new("sh");
    command.args(["-c", GUARD]).arg(record).process_group(0);
    command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).spawn_unbounded()
}

fn run(device: &Path, path: &Path, record: &mut Record, interrupted: &AtomicBool) -> Result<Survived, Error> {
    if interrupted.load(Ordering::Relaxed) {
        return Ok(Survived::Interrupted);
    }
    save(path, record).map_err(Error::file("write", path))?;
    // Without O_NONBLOCK, a FIFO that nobody reads would block.
    let opened = File::options().write(true).custom_flags(libc::O_NONBLOCK).open(device);
    let mut file = opened.map_err(Error::file("open", device))?;
    let pinged = file.write_all(PING).map_err(Error::file("ping", device));
    let result = pinged.and_then(|()| outlast(path, record, interrupted).map_err(Error::file("write", path)));
    let stopped = file.write_all(MAGIC_CLOSE).map_err(Error::file("stop", device));
    drop(file);
    if !matches!(result, Ok(Survived::NoReset(_))) {
        // The guard would do it too, but a shutdown may kill it first.
        let _ = fs::remove_file(path);
        nix::unistd::sync();
    }
    stopped.and(result)
}

fn outlast(path: &Path, record: &mut Record, interrupted: &AtomicBool) -> io::Result<Survived> {
    let pinged = now();
    while !record.failed {
        pause(NOTE_PERIOD);
        if interrupted.load(Ordering::Relaxed) {
            return Ok(Survived::Interrupted);
        }
        record.survived = now().saturating_sub(pinged);
        record.failed = record.survived >= record.timeout * 2 + OVERTIME;
        save(path, record)?;
    }
    Ok(Survived::NoReset(record.survived))
}

/// Atomic and durable, because the reset can come at any moment.
fn save(path: &Path, record: &Record) -> io::Result<()> {
    let (staged, parent) = (path.with_extension("new"), path.parent().ok_or(io::ErrorKind::InvalidInput)?);
    DirBuilder::new().recursive(true).mode(0o700).create(parent)?;
    let mut file = File::create(&staged)?;
    file.write_all(&serde_json::to_vec(record)?)?;
    file.sync_all()?;
    fs::rename(&staged, path)?;
    File::open(parent)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_device_that_does_not_fire_is_stopped_and_recorded_as_failed() {
        let root = tempfile::tempdir().unwrap();
        let [device, path] = ["dog", "record"].map(|name| root.path().join(name));
        fs::write(&device, "").unwrap();
        let result = run(&device, &path, &mut Record::default(), &AtomicBool::new(false));
        assert!(matches!(result, Ok(Survived::NoReset(_))));
        assert_eq!(fs::read_to_string(&device).unwrap(), ".V");
        assert!(serde_json::from_slice::<Record>(&fs::read(&path).unwrap()).unwrap().failed);
    }

    /// Keeps out a test that is killed at about the timeout, and counts after a reboot by hand.
    #[test]
    fn the_record_goes_with_the_process_of_the_test() {
        let root = tempfile::tempdir().unwrap();
        let path = root.path().join("record");
        save(&path, &Record::default()).unwrap();
        guard(&path).unwrap().wait().unwrap();
        assert!(!path.exists());
    }
}
