//! Finds the configured watchdog, and judges whether fencing can rely on it.
//!
//! Opening a device starts it, so everything is learned from sysfs
//! (`Documentation/ABI/testing/sysfs-class-watchdog`).

use std::fs;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use barque_process::run::Run;
use nix::sys::stat::{major, minor};

use crate::watchdog::directory::{Device, Directory};
use crate::watchdog::options::{FencingOptions, Watchdog};

const SYSFS: &str = "/sys/class/watchdog";
const SOFTDOG_IDENTITY: &str = "Software Watchdog";
/// `WDIOF_MAGICCLOSE`.
const MAGIC_CLOSE: u32 = 0x100;
/// The device number of `/dev/watchdog`, which is another name of `watchdog0`.
const LEGACY_NUMBER: &str = "10:130";
const PROGRAM_TIMEOUT: Duration = Duration::from_secs(20);

/// Why fencing cannot rely on a watchdog.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Unusable {
    /// The operator's choice.
    #[error("fencing.watchdog is off")]
    Off,
    /// `modprobe` or `wdctl` failed.
    #[error("{program} failed: {problem}")]
    Program {
        /// Its name.
        program: &'static str,
        /// Its message.
        problem: String,
    },
    /// The configured path cannot be used.
    #[error("{} {problem}", path.display())]
    Path {
        /// The path.
        path: PathBuf,
        /// What is wrong with it.
        problem: String,
    },
    /// The module is loaded, but sysfs does not describe it.
    #[error("softdog is not in /sys/class/watchdog; the kernel may lack CONFIG_WATCHDOG_SYSFS")]
    NotListed,
    /// It only logs when it fires.
    #[error("softdog has soft_noboot set, so it would not reset the machine")]
    NoReset,
    /// It cannot be disarmed.
    #[error("the watchdog has nowayout set, so it could not be stopped again")]
    NoWayOut,
    /// The holder's death would disarm it.
    #[error("the watchdog lacks magic close, so it would stop when its process dies")]
    NoMagicClose,
    /// It is running.
    #[error("another process uses the watchdog")]
    Busy,
    /// It does not say when it fires.
    #[error("the watchdog does not report its timeout")]
    NoTimeout,
    /// It would fire later than the node promises.
    #[error("the watchdog's timeout is {0} s, which is more than fencing.watchdogTimeoutSeconds")]
    LongerTimeout(u32),
}

/// What sysfs says about a device.
#[derive(Debug, Clone, Default)]
pub(crate) struct Attributes {
    name: String,
    pub identity: String,
    /// `MAJOR:MINOR`.
    number: String,
    active: bool,
    nowayout: bool,
    /// Older kernels do not show these flags.
    options: Option<u32>,
    pub timeout_seconds: u32,
}

impl Attributes {
    fn read(directory: &Path) -> Option<Self> {
        let text = |name: &str| Some(fs::read_to_string(directory.join(name)).ok()?.trim().to_owned());
        Some(Self {
            name: directory.file_name()?.to_str()?.to_owned(),
            identity: text("identity")?,
            number: text("dev")?,
            active: text("state")? != "inactive",
            nowayout: text("nowayout")? != "0",
            options: text("options").and_then(|flags| u32::from_str_radix(flags.trim_start_matches("0x"), 16).ok()),
            timeout_seconds: text("timeout")?.parse().ok()?,
        })
    }

    fn find(matches: impl Fn(&Self) -> bool) -> Option<Self> {
        fs::read_dir(SYSFS).ok()?.flatten().filter_map(|entry| Self::read(&entry.path())).find(matches)
    }

    pub fn is_softdog(&self) -> bool {
        self.identity == SOFTDOG_IDENTITY
    }

    fn judge(&self, stated_timeout: Option<u32>) -> Result<(), Unusable> {
        if self.nowayout {
            Err(Unusable::NoWayOut)
        } else if self.options.is_some_and(|flags| flags & MAGIC_CLOSE == 0) {
            Err(Unusable::NoMagicClose)
        } else if self.active {
            Err(Unusable::Busy)
        } else if stated_timeout.is_some_and(|stated| self.timeout_seconds > stated) {
            Err(Unusable::LongerTimeout(self.timeout_seconds))
        } else {
            Ok(())
        }
    }
}

/// What sysfs says about the device at a path, whether or not it is in use.
pub(crate) fn describe(path: &Path) -> Option<Attributes> {
    let metadata = fs::metadata(path).ok().filter(|metadata| metadata.file_type().is_char_device())?;
    let number = number(&metadata);
    Attributes::find(|it| it.number == number || (number == LEGACY_NUMBER && it.name == "watchdog0"))
}

fn number(metadata: &fs::Metadata) -> String {
    format!("{}:{}", major(metadata.rdev()), minor(metadata.rdev()))
}

/// The configured watchdog, as far as it can be judged without changing anything.
enum Found {
    /// Softdog, which is not loaded.
    Module,
    Listed(PathBuf, Attributes),
    /// A file that the operator vouches for by stating its timeout.
    Unlisted(PathBuf),
}

fn find(options: &FencingOptions) -> Result<Found, Unusable> {
    let found = match &options.watchdog {
        Watchdog::Off => return Err(Unusable::Off),
        Watchdog::Softdog => match Attributes::find(Attributes::is_softdog) {
            Some(attributes) => Found::Listed(Path::new("/dev").join(&attributes.name), attributes),
            None if Path::new("/sys/module/softdog").exists() => return Err(Unusable::NotListed),
            None => Found::Module,
        },
        Watchdog::Path(path) => find_path(path, options.watchdog_timeout_seconds.is_some())?,
    };
    match &found {
        Found::Module => {
            run("modprobe", &["--dry-run", "softdog"])?;
            judge_softdog(&softdog_parameters())?;
        }
        Found::Listed(_, attributes) => {
            // Its parameters are not in sysfs, but it logs them when it is loaded.
            if attributes.is_softdog() {
                let log = run("dmesg", &[]).unwrap_or_default();
                let logged = log.lines().rfind(|line| line.contains("softdog:") && line.contains("soft_noboot="));
                judge_softdog(&logged.map_or_else(softdog_parameters, str::to_owned))?;
            }
            attributes.judge(options.watchdog_timeout_seconds)?;
        }
        Found::Unlisted(_) => {}
    }
    Ok(found)
}

fn find_path(path: &Path, has_timeout: bool) -> Result<Found, Unusable> {
    let bad = |problem: &str| Unusable::Path { path: path.to_owned(), problem: problem.to_owned() };
    let metadata = fs::metadata(path).map_err(|error| bad(&format!("cannot be used: {error}")))?;
    let kind = metadata.file_type();
    if !kind.is_char_device() && !kind.is_fifo() {
        return Err(bad("is not a character device"));
    }
    let number = number(&metadata);
    match Attributes::find(|attributes| kind.is_char_device() && attributes.number == number) {
        Some(attributes) => Ok(Found::Listed(path.to_owned(), attributes)),
        None if has_timeout => Ok(Found::Unlisted(path.to_owned())),
        None => Err(bad("is not in /sys/class/watchdog: name /dev/watchdogN, or set fencing.watchdogTimeoutSeconds")),
    }
}

/// What modprobe's configuration and the kernel's command line say about softdog.
fn softdog_parameters() -> String {
    let configuration = run("modprobe", &["--showconfig"]).unwrap_or_default();
    let command_line = fs::read_to_string("/proc/cmdline").unwrap_or_default();
    let configured = configuration.lines().filter_map(|line| line.strip_prefix("options softdog "));
    let at_boot = command_line.split_whitespace().filter_map(|word| word.strip_prefix("softdog."));
    configured.chain(at_boot).collect::<Vec<_>>().join(" ")
}

/// Judges words of the form `NAME=VALUE`. The last value of a name counts.
fn judge_softdog(parameters: &str) -> Result<(), Unusable> {
    let is_set = |name: &str| {
        let mut words = parameters.split_whitespace().map(|word| word.split_once('=').unwrap_or((word, "1")));
        words.rfind(|(key, _)| key.replace('-', "_") == name).is_some_and(|(_, it)| !matches!(it, "0" | "n" | "N"))
    };
    if is_set("soft_noboot") {
        Err(Unusable::NoReset)
    } else if is_set("nowayout") {
        Err(Unusable::NoWayOut)
    } else {
        Ok(())
    }
}

/// Describes the watchdog if it is usable, or in use by this directory's holder. Changes nothing.
pub fn check(options: &FencingOptions, directory: &Directory) -> Result<String, Unusable> {
    let ours = || directory.device().ok().filter(|_| directory.is_engaged()).map(|device| device.path);
    let path = match ours().map_or_else(|| find(options), |path| Ok(Found::Unlisted(path))) {
        Ok(Found::Module) => None,
        Ok(Found::Listed(path, _) | Found::Unlisted(path)) => Some(path),
        // The holder may have opened it meanwhile.
        Err(problem) => Some(ours().ok_or(problem)?),
    };
    Ok(match path.filter(|_| options.watchdog != Watchdog::Softdog) {
        Some(path) => format!("{} is usable", path.display()),
        None => "softdog is usable".to_owned(),
    })
}

/// Loads the module and sets the timeout, as far as the options ask for that.
pub(crate) fn prepare(options: &FencingOptions, default_seconds: u32) -> Result<Device, Unusable> {
    let stated = options.watchdog_timeout_seconds;
    let wanted = stated.unwrap_or(default_seconds);
    let mut found = find(options)?;
    if matches!(found, Found::Module) {
        run("modprobe", &["softdog", &format!("soft_margin={wanted}"), "nowayout=0"])?;
        found = find(options)?;
    }
    let (path, seconds) = match found {
        Found::Module => return Err(Unusable::NotListed),
        Found::Listed(path, attributes) if stated.is_none() => {
            let seconds = set_timeout(&path, &attributes, wanted)?;
            (path, seconds)
        }
        Found::Listed(path, _) | Found::Unlisted(path) => (path, wanted),
    };
    Ok(Device { path, timeout: Duration::from_secs(seconds.into()) })
}

/// Returns the timeout that the device really has afterwards.
fn set_timeout(path: &Path, before: &Attributes, seconds: u32) -> Result<u32, Unusable> {
    let current = || Attributes::find(|attributes| attributes.name == before.name).ok_or(Unusable::NoTimeout);
    let has_magic_close = before.options.is_some() || before.is_softdog();
    if before.timeout_seconds != seconds || !has_magic_close {
        // wdctl ends with a magic close, which would stop a watchdog that someone relies on.
        current()?.judge(None)?;
        match run("wdctl", &["--settimeout", &seconds.to_string(), &path.to_string_lossy()]) {
            Ok(report) if !has_magic_close && !report.contains("MAGICCLOSE") => return Err(Unusable::NoMagicClose),
            Err(error) if !has_magic_close => return Err(error),
            // A device that refuses keeps its timeout, which only makes the wait longer.
            _ => {}
        }
    }
    let after = current()?;
    after.judge(None)?;
    if after.timeout_seconds == 0 { Err(Unusable::NoTimeout) } else { Ok(after.timeout_seconds) }
}

/// A program's output. One that hangs is not killed, because it may have the device open.
fn run(program: &'static str, arguments: &[&str]) -> Result<String, Unusable> {
    let mut command = Command::new(program);
    let run = Run::new(command.args(arguments).env("LC_ALL", "C"), PROGRAM_TIMEOUT).never_kill();
    run.output_blocking().map_err(|error| Unusable::Program { program, problem: error.message() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_device_is_judged_by_its_attributes() {
        let directory = tempfile::tempdir().unwrap();
        let judge = |change: (&str, &str), stated| {
            let usual = [
                ("identity", "iTCO_wdt"),
                ("dev", "248:0"),
                ("state", "inactive"),
                ("nowayout", "0"),
                ("options", "0x8180"),
                ("timeout", "30"),
            ];
            for (name, value) in usual.into_iter().chain([change]) {
                fs::write(directory.path().join(name), format!("{value}\n")).unwrap();
            }
            Attributes::read(directory.path()).unwrap().judge(stated)
        };
        assert_eq!(judge(("timeout", "60"), None), Ok(()));
        assert_eq!(judge(("timeout", "60"), Some(60)), Ok(()));
        assert_eq!(judge(("timeout", "60"), Some(59)), Err(Unusable::LongerTimeout(60)));
        assert_eq!(judge(("state", "active"), None), Err(Unusable::Busy));
        assert_eq!(judge(("nowayout", "1"), None), Err(Unusable::NoWayOut));
        assert_eq!(judge(("options", "0x8080"), None), Err(Unusable::NoMagicClose));
    }

    #[test]
    fn softdog_must_reset_the_machine_and_be_stoppable() {
        for (parameters, expected) in [
            ("", Ok(())),
            ("[1.0] softdog: initialized. soft_noboot=0 soft_margin=60 sec soft_panic=0 (nowayout=0)", Ok(())),
            ("[1.0] softdog: initialized. soft_noboot=1 soft_margin=60 sec", Err(Unusable::NoReset)),
            ("soft_noboot=1 soft_noboot=0", Ok(())),
            ("soft-noboot=1", Err(Unusable::NoReset)),
            ("soft_margin=9 nowayout", Err(Unusable::NoWayOut)),
        ] {
            assert_eq!(judge_softdog(parameters), expected, "{parameters}");
        }
    }

    #[test]
    fn only_a_device_or_fifo_with_a_stated_timeout_is_taken_on_trust() {
        let directory = tempfile::tempdir().unwrap();
        let [fifo, file, missing] = ["fifo", "file", "missing"].map(|name| directory.path().join(name));
        nix::unistd::mkfifo(&fifo, nix::sys::stat::Mode::S_IRWXU).unwrap();
        fs::write(&file, "").unwrap();
        let timeout = |path: &Path, watchdog_timeout_seconds| {
            let watchdog = Watchdog::Path(path.to_owned());
            let options = FencingOptions { watchdog, watchdog_timeout_seconds, ..FencingOptions::default() };
            prepare(&options, 5).ok().map(|device| device.timeout.as_secs())
        };
        assert_eq!(timeout(&fifo, Some(3)), Some(3));
        assert_eq!([timeout(&fifo, None), timeout(&file, Some(3)), timeout(&missing, Some(3))], [None; 3]);
    }
}
