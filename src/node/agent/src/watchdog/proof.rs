//! A device counts once it has reset its machine. See `docs/rfd/0019-watchdog-proof-and-timing.md`.
//!
//! A test leaves a [`Record`] on disk. This module judges it in a later boot.

use std::fs;
use std::os::unix::fs::FileTypeExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::watchdog::device::{self, Unusable};
use crate::watchdog::directory::Directory;
use crate::watchdog::options::{FencingOptions, Watchdog};

/// In the agent's data directory.
const RECORD: &str = "agent/watchdog-test";
/// How much later than its timeout a device may fire. Hardware counts in coarse ticks.
const TOLERANCE: Duration = Duration::from_secs(1);
/// The timeout that the agent asks for, in seconds. A device may round it.
pub(crate) const TIMEOUT_SECONDS: u32 = 3;
/// What agents up to 0.6.0 may have asked for, and proven their device with.
const FORMER_TIMEOUT_SECONDS: u32 = 5;

/// What a node asks of its watchdog, besides its options: an unproven device is unusable.
#[derive(Debug, Clone)]
pub struct Policy {
    pub(crate) record: PathBuf,
}

impl Policy {
    /// The policy of the agent with this data directory, which holds the proof.
    pub fn new(data_dir: &Path) -> Self {
        Self { record: data_dir.join(RECORD) }
    }

    /// As [`crate::watchdog::check`], and fails with the [doubt](Self::doubt).
    pub fn check(&self, options: &FencingOptions, directory: &Directory) -> Result<String, Unusable> {
        let usable = device::check(options, directory)?;
        self.doubt(options).map_or(Ok(usable), Err)
    }

    /// Why the device is unproven. `None` if it is proven, or needs no proof.
    pub fn doubt(&self, options: &FencingOptions) -> Option<Unusable> {
        let (path, record) = self.test_of(options)?;
        let subject = Subject::of(options, path, timeout_seconds(record.as_ref()));
        let doubt = judge(record.as_ref(), &subject, &boot_id()).err()?;
        Some(Unusable::Path { path: path.to_owned(), problem: format!("is unproven: {doubt}") })
    }

    /// The timeout to ask the device for, in seconds.
    pub(crate) fn timeout_seconds(&self, options: &FencingOptions) -> u32 {
        timeout_seconds(self.test_of(options).and_then(|(_, record)| record).as_ref())
    }

    /// The device and the record of the last test. `None` if the device needs no proof.
    fn test_of<'a>(&self, options: &'a FencingOptions) -> Option<(&'a Path, Option<Record>)> {
        let Watchdog::Path(path) = &options.watchdog else { return None };
        let read = || serde_json::from_slice::<Record>(&fs::read(&self.record).ok()?).ok();
        needs_proof(path).then(|| (path.as_path(), read()))
    }
}

/// A proof holds for one timeout, so a device keeps the former one until it is tested again.
fn timeout_seconds(record: Option<&Record>) -> u32 {
    let is_former = record.is_some_and(|record| record.subject.timeout_seconds == FORMER_TIMEOUT_SECONDS);
    if is_former { FORMER_TIMEOUT_SECONDS } else { TIMEOUT_SECONDS }
}

/// Softdog is the kernel's own, and a FIFO is an emulation that the operator vouches for.
fn needs_proof(path: &Path) -> bool {
    let is_fifo = fs::metadata(path).is_ok_and(|metadata| metadata.file_type().is_fifo());
    !is_fifo && !device::describe(path).is_some_and(|attributes| attributes.is_softdog())
}

/// What a proof holds for.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Subject {
    machine: Vec<String>,
    path: PathBuf,
    /// The driver's name for the device, if sysfs lists it.
    identity: Option<String>,
    /// As stated, or as the agent asks for it.
    timeout_seconds: u32,
    /// The timeout that someone else has set, if sysfs shows it.
    configured_seconds: Option<u32>,
}

impl Subject {
    /// The device at `path`, if the agent asks it for `asked_seconds`.
    pub(crate) fn of(options: &FencingOptions, path: &Path, asked_seconds: u32) -> Self {
        let (stated, attributes) = (options.watchdog_timeout_seconds, device::describe(path));
        Self {
            machine: machine(),
            path: path.to_owned(),
            timeout_seconds: stated.unwrap_or(asked_seconds),
            configured_seconds: stated.and(attributes.as_ref()).map(|it| it.timeout_seconds),
            identity: attributes.map(|it| it.identity),
        }
    }
}

/// The last note of a test. It stays only if the machine went down, or the test failed.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Record {
    pub subject: Subject,
    pub boot_id: String,
    /// The timeout from which the leader's wait is computed.
    pub timeout: Duration,
    /// Since the last ping.
    pub survived: Duration,
    pub failed: bool,
}

#[derive(Debug, PartialEq, thiserror::Error)]
enum Doubt {
    #[error("it has not reset this machine in a test")]
    Untested,
    #[error("it was tested on another machine, or with another driver or timeout")]
    Changed,
    #[error("it did not reset this machine in its last test")]
    Failed,
    #[error("in its last test the machine went down after {:.1} s, well before the timeout", .0.as_secs_f64())]
    Early(Duration),
    #[error("in its last test the machine still ran after {:.1} s, which is past the timeout", .0.as_secs_f64())]
    Late(Duration),
}

fn judge(record: Option<&Record>, subject: &Subject, boot_id: &str) -> Result<(), Doubt> {
    let record = record.ok_or(Doubt::Untested)?;
    let configured = subject.configured_seconds.map_or(record.timeout, |seconds| Duration::from_secs(seconds.into()));
    if record.subject != *subject {
        Err(Doubt::Changed)
    } else if record.failed {
        Err(Doubt::Failed)
    } else if boot_id.is_empty() || record.boot_id.is_empty() || record.boot_id == boot_id {
        Err(Doubt::Untested)
    } else if record.survived > record.timeout + TOLERANCE {
        Err(Doubt::Late(record.survived))
    } else if record.survived < configured * 2 / 3 {
        Err(Doubt::Early(record.survived))
    } else {
        Ok(())
    }
}

/// Empty if it cannot be read.
pub(crate) fn boot_id() -> String {
    line(Path::new("/proc/sys/kernel/random/boot_id")).unwrap_or_default()
}

/// What a copy of the disk does not take along. The product's version is a virtual machine's type.
fn machine() -> Vec<String> {
    let read = |path: &str| line(Path::new(path));
    let serial = read("/sys/class/dmi/id/product_uuid").or_else(|| read("/proc/device-tree/serial-number"));
    let mut facts = serial.map_or_else(hardware_addresses, |serial| vec![serial]);
    facts.extend(read("/sys/class/dmi/id/product_version"));
    facts
}

fn hardware_addresses() -> Vec<String> {
    let links = fs::read_dir("/sys/class/net").into_iter().flatten().flatten().map(|entry| entry.path());
    let physical = links.filter(|link| link.join("device").exists());
    let mut addresses: Vec<String> = physical.filter_map(|link| line(&link.join("address"))).collect();
    addresses.sort();
    addresses
}

fn line(path: &Path) -> Option<String> {
    Some(fs::read_to_string(path).ok()?.trim().to_owned()).filter(|text| !text.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(millis: u64) -> Record {
        let (timeout, survived) = (Duration::from_secs(3), Duration::from_millis(millis));
        Record { boot_id: "first".to_owned(), timeout, survived, ..Record::default() }
    }

    #[test]
    fn only_a_reset_at_about_the_timeout_is_proof() {
        let is_proof = |millis| judge(Some(&record(millis)), &Subject::default(), "second").is_ok();
        assert_eq!([0, 1900, 2000, 2950, 4000, 4100].map(is_proof), [false, false, true, true, true, false]);
    }

    #[test]
    fn a_proof_needs_a_later_boot_of_the_same_machine_and_device() {
        let (good, subject) = (record(2950), Subject::default());
        assert_eq!(judge(None, &subject, "second"), Err(Doubt::Untested));
        assert_eq!(judge(Some(&good), &subject, "first"), Err(Doubt::Untested));
        assert_eq!(judge(Some(&good), &subject, ""), Err(Doubt::Untested));
        assert_eq!(judge(Some(&Record { failed: true, ..record(2950) }), &subject, "second"), Err(Doubt::Failed));
        for other in [
            Subject { machine: vec!["clone".to_owned()], ..Subject::default() },
            Subject { identity: Some("iTCO_wdt".to_owned()), ..Subject::default() },
            Subject { timeout_seconds: 5, ..Subject::default() },
        ] {
            assert_eq!(judge(Some(&good), &other, "second"), Err(Doubt::Changed));
        }
    }

    #[test]
    fn a_character_device_needs_a_proof_and_a_fifo_does_not() {
        let root = tempfile::tempdir().unwrap();
        let (fifo, directory) = (root.path().join("fifo"), Directory::at(root.path().to_owned()));
        nix::unistd::mkfifo(&fifo, nix::sys::stat::Mode::S_IRWXU).unwrap();
        let policy = Policy::new(root.path());
        let [emulated, null] = [fifo, PathBuf::from("/dev/null")].map(|path| FencingOptions {
            watchdog: Watchdog::Path(path),
            watchdog_timeout_seconds: Some(5),
            ..FencingOptions::default()
        });
        assert!(policy.check(&emulated, &directory).is_ok());
        assert!(policy.check(&null, &directory).unwrap_err().to_string().starts_with("/dev/null is unproven"));
    }

    #[test]
    fn a_device_is_used_with_the_timeout_that_it_was_proven_with() {
        let root = tempfile::tempdir().unwrap();
        let (policy, path) = (Policy::new(root.path()), root.path().join("dog"));
        fs::create_dir(root.path().join("agent")).unwrap();
        let options = FencingOptions { watchdog: Watchdog::Path(path.clone()), ..FencingOptions::default() };
        assert_eq!(policy.timeout_seconds(&options), 3);
        for (tested, asked, is_proven) in [(3, 3, true), (5, 5, true), (60, 3, false)] {
            let (subject, timeout) = (Subject::of(&options, &path, tested), Duration::from_secs(tested.into()));
            let proof = Record { subject, timeout, survived: timeout, ..record(0) };
            fs::write(&policy.record, serde_json::to_vec(&proof).unwrap()).unwrap();
            assert_eq!((policy.timeout_seconds(&options), policy.doubt(&options).is_none()), (asked, is_proven));
            assert_eq!(policy.timeout_seconds(&FencingOptions::default()), 3, "softdog");
        }
    }
}
