//! A holder in a thread, with an ordinary file for its device, under a supervisor that adopts it.

use std::fs;
use std::thread::JoinHandle;
use std::time::Duration;

use crate::watchdog::directory::Device;
use crate::watchdog::{
    Command, Directory, Error, FencingOptions, Policy, Status, Supervisor, Watchdog, hold, now, pause,
};

const TIMEOUT: Duration = Duration::from_secs(7);
const HOUR: Duration = Duration::from_hours(1);

struct Fixture {
    directory: Directory,
    supervisor: Supervisor,
    _root: tempfile::TempDir,
}

impl Fixture {
    fn new(command: Command) -> Self {
        let root = tempfile::tempdir().unwrap();
        let directory = Directory::at(root.path().to_owned());
        directory.write("dog", b"").unwrap();
        directory.set_device(&Device { path: root.path().join("dog"), timeout: TIMEOUT }).unwrap();
        directory.set_command(command).unwrap();
        // So it can adopt a holder, but never starts one on a device of its own.
        let options = FencingOptions { watchdog: Watchdog::Off, ..FencingOptions::default() };
        Self {
            supervisor: Supervisor::new(directory.clone(), options, Policy::new(root.path())),
            directory,
            _root: root,
        }
    }

    fn written(&self) -> String {
        fs::read_to_string(self.directory.path().join("dog")).unwrap()
    }

    /// Returns after the holder's first ping.
    fn start(&self) -> JoinHandle<Result<(), Error>> {
        let (directory, until) = (self.directory.clone(), now() + Duration::from_mins(1));
        let holder = std::thread::spawn(move || hold(&directory));
        while self.written().is_empty() {
            assert!(now() < until, "no ping");
            pause(Duration::from_millis(10));
        }
        holder
    }
}

#[test]
fn a_running_holder_is_adopted_and_ends_with_a_magic_close() {
    let command = Command::PingUntil(now() + HOUR);
    let mut fixture = Fixture::new(command);
    let holder = fixture.start();
    assert_eq!(fixture.supervisor.step(command).unwrap(), Status::Armed(TIMEOUT));
    // A second one leaves the device alone.
    hold(&fixture.directory).unwrap();
    assert!(fixture.directory.is_engaged() && !fixture.written().contains('V'));
    fixture.supervisor.step(Command::Disarm).unwrap();
    holder.join().unwrap().unwrap();
    assert!(fixture.written().ends_with(".V"));
    assert_eq!(fixture.supervisor.step(Command::Disarm).unwrap(), Status::Disarmed);
}

/// Keeps out a reset that is postponed by one holder after another.
#[test]
fn after_the_deadline_the_device_is_opened_only_to_disarm_it() {
    let command = Command::PingUntil(now());
    let mut fixture = Fixture::new(command);
    fixture.directory.write(crate::watchdog::directory::ENGAGED, b"").unwrap();
    assert_eq!(fixture.supervisor.step(command).unwrap(), Status::Pending);
    hold(&fixture.directory).unwrap();
    assert!(!fixture.directory.has(crate::watchdog::directory::OPEN) && fixture.written().is_empty());
    fixture.directory.set_command(Command::Disarm).unwrap();
    hold(&fixture.directory).unwrap();
    assert_eq!((fixture.written().as_str(), fixture.directory.is_engaged()), ("V", false));
}

#[test]
fn a_device_that_was_never_started_is_not_opened_to_disarm_it() {
    let fixture = Fixture::new(Command::Disarm);
    hold(&fixture.directory).unwrap();
    assert_eq!(fixture.written(), "");
}

#[test]
fn a_new_deadline_does_not_replace_a_disarming_in_progress() {
    let mut fixture = Fixture::new(Command::Disarm);
    let lock = fs::File::create(fixture.directory.path().join(crate::watchdog::directory::LOCK)).unwrap();
    lock.lock().unwrap();
    assert_eq!(fixture.supervisor.step(Command::PingUntil(now() + HOUR)).unwrap(), Status::Pending);
    assert_eq!(fixture.directory.command(), Some(Command::Disarm));
}

#[test]
fn a_device_that_cannot_be_opened_is_an_error_and_needs_no_disarming() {
    let mut fixture = Fixture::new(Command::PingUntil(now() + HOUR));
    fixture.directory.remove("dog").unwrap();
    assert!(hold(&fixture.directory).unwrap_err().to_string().starts_with("cannot open"));
    assert_eq!(fixture.supervisor.step(Command::Disarm).unwrap(), Status::Disarmed);
}
