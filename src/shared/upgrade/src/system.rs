//! What an upgrade needs of systemd, the package managers and the new binary.
//! These functions block, and belong on Tokio's blocking threads.

use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, Read as _};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use barque_process::run::{Run, RunError};
use nix::unistd::{AccessFlags, access};

use crate::elf;
use crate::error::{Error, failed};

/// The running binary, even if its file has been replaced.
pub const OWN_BINARY: &str = "/proc/self/exe";
const TIMEOUT: Duration = Duration::from_secs(25);
/// Of a program's output in a report.
const MAX_OUTPUT_BYTES: usize = 4 << 10;

fn run<S: AsRef<OsStr>>(
    program: impl AsRef<OsStr>,
    arguments: impl IntoIterator<Item = S>,
) -> Result<String, RunError> {
    Run::new(Command::new(program).args(arguments), TIMEOUT).output_blocking()
}

fn tail(text: &str) -> String {
    text[text.ceil_char_boundary(text.len().saturating_sub(MAX_OUTPUT_BYTES))..].trim().to_owned()
}

/// A program's output, or why it failed.
fn stdout(result: Result<String, RunError>) -> Result<String, String> {
    result.map(|output| tail(&output)).map_err(|error| match error {
        RunError::Failed { status, stderr, .. } => format!("{status} {}", tail(&stderr)).trim_end().to_owned(),
        error => io::Error::from(error).to_string(),
    })
}

/// systemd's id of this start of the service.
pub fn instance() -> String {
    std::env::var("INVOCATION_ID").unwrap_or_default()
}

/// The service in the text of `/proc/self/cgroup`.
fn unit_in(cgroups: &str) -> Option<&str> {
    let managed = cgroups.lines().filter(|line| line.starts_with("0::") || line.contains(":name=systemd:"));
    managed.flat_map(|line| line.rsplit('/')).find(|name| name.ends_with(".service"))
}

/// The unit that runs this process, and starts it again however it ends.
pub fn supervisor() -> Result<String, Error> {
    let cgroups = std::fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    let unit = unit_in(&cgroups).ok_or(Error::Unsupervised)?;
    let shown = stdout(run("systemctl", ["show", "--property=MainPID,Restart", "--", unit])).map_err(Error::Restart)?;
    let has = |wanted: &str| shown.lines().any(|line| line == wanted);
    if has(&format!("MainPID={}", std::process::id())) && has("Restart=always") {
        Ok(unit.to_owned())
    } else {
        Err(Error::Unsupervised)
    }
}

/// Has systemd stop this process gracefully, and start the service again.
pub fn restart(unit: &str) -> Result<(), Error> {
    match run("systemctl", ["restart", "--no-block", "--", unit]) {
        // It runs in the unit's cgroup, so the restart itself may end it.
        Err(RunError::Failed { status, .. }) if status.code().is_none() => Ok(()),
        result => stdout(result).map(drop).map_err(Error::Restart),
    }
}

/// The last lines that an instance of the service logged; empty if there is no journal.
pub fn journal(instance: &str) -> String {
    let filter = format!("_SYSTEMD_INVOCATION_ID={instance}");
    stdout(run("journalctl", ["--lines=10", "--output=cat", "--quiet", "--no-pager", &filter])).unwrap_or_default()
}

/// Fails unless the installed binary may be replaced.
pub fn check_replaceable(path: &Path) -> Result<(), Error> {
    for (manager, query) in [("dpkg-query", "--search"), ("rpm", "-qf")] {
        match run(manager, [OsStr::new(query), path.as_os_str()]) {
            Ok(_) => return Err(Error::Packaged(path.to_owned())),
            Err(RunError::NotFound(_) | RunError::Failed { .. }) => {}
            Err(error) => return Err(failed("run", Path::new(manager))(io::Error::from(error)).into()),
        }
    }
    let directory = path.parent().unwrap_or(path);
    Ok(access(directory, AccessFlags::W_OK).map_err(io::Error::from).map_err(failed("write to", directory))?)
}

fn architecture(path: &Path) -> Result<Option<&'static str>, Error> {
    let mut header = Vec::new();
    let read = File::open(path).and_then(|file| file.take(elf::HEADER_BYTES).read_to_end(&mut header));
    read.map_err(failed("read", path))?;
    Ok(elf::architecture_of(&header))
}

/// Fails unless a file is a Barque binary that runs here, and accepts this process's arguments and configuration.
pub fn check_binary(path: &Path) -> Result<(), Error> {
    if let (Some(new), Some(own)) = (architecture(path)?, architecture(Path::new(OWN_BINARY))?)
        && new != own
    {
        return Err(Error::Check(format!("it is for {new}, and this machine is {own}; see docs/operate/arm64.md")));
    }
    let version = stdout(run(path, ["--version"]));
    let version = version.map_err(|problem| Error::Check(format!("it does not run on this machine: {problem}")))?;
    if !version.starts_with("barque ") {
        return Err(Error::Check("it is not a Barque binary".to_owned()));
    }
    let arguments = std::env::args_os().skip(1).chain(["--check".into()]);
    let checked = stdout(run(path, arguments));
    checked.map(drop).map_err(|problem| Error::Check(format!("it refuses the configuration: {problem}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_binary_of_another_architecture_is_refused_without_running_it() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), b"\x7fELF\x01\x01\x01\0\0\0\0\0\0\0\0\0\x03\0\x28\0").unwrap();
        let refusal = check_binary(file.path()).unwrap_err().to_string();
        assert!(refusal.contains("it is for arm, and this machine is "), "{refusal}");
    }

    #[test]
    fn the_unit_is_found_in_both_cgroup_versions() {
        assert_eq!(unit_in("0::/system.slice/barque.service\n"), Some("barque.service"));
        let v1 = "3:cpu:/other.service\n1:name=systemd:/system.slice/barque-agent.service\n0::/\n";
        assert_eq!(unit_in(v1), Some("barque-agent.service"));
        assert_eq!(unit_in("0::/user.slice/user-0.slice/session-1.scope\n"), None);
    }
}
