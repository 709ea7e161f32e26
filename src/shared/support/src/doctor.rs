//! Runs `barque doctor` as a process of its own, which can be killed when a check hangs.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;
use std::time::Duration;

use barque_process::run::{Run, RunError};

use crate::report::Part;
use crate::role::Role;

const FILE: &str = "doctor.txt";
/// Longer than its wait for Docker, and shorter than a master's wait for this machine.
const TIMEOUT: Duration = Duration::from_secs(45);
const OVERRIDES: &str = "note: these checks follow the configuration file, but flags or variables override some of its \
                         options; options.json has those in force\n";

/// The arguments of [`enable_doctor`].
static SERVICE: OnceLock<(PathBuf, bool)> = OnceLock::new();

#[derive(Debug, thiserror::Error)]
enum DoctorError {
    #[error("the service is part of another program than barque")]
    Embedded,
    #[error("barque doctor reads only a configuration file named {0}")]
    FileName(&'static str),
    #[error("barque doctor failed: {}", .0.message())]
    Run(RunError),
}

/// Declares that this program is `barque`, and runs a service from this configuration file.
pub fn enable_doctor(config: &Path, has_overrides: bool) {
    SERVICE.get_or_init(|| (config.to_owned(), has_overrides));
}

/// Checks the service of this process.
pub(crate) async fn own(role: Role) -> Part {
    match SERVICE.get() {
        Some((config, has_overrides)) => of(role, config, *has_overrides).await,
        None => Part::new(FILE, Err(DoctorError::Embedded)),
    }
}

/// Checks the service with this configuration file.
pub(crate) async fn of(role: Role, config: &Path, has_overrides: bool) -> Part {
    let note = if has_overrides { OVERRIDES } else { "" };
    Part::new(FILE, run(role, config).await.map(|report| format!("{note}{report}")))
}

async fn run(role: Role, config: &Path) -> Result<String, DoctorError> {
    let (flag, file) = role.doctor_input();
    // It would check a bare machine instead, and report the service's own ports as taken.
    let directory = config.parent().filter(|_| config.ends_with(file)).ok_or(DoctorError::FileName(file))?;
    let mut command = Command::new(barque_process::program::path().map_err(|error| DoctorError::Run(error.into()))?);
    command.args(["doctor", flag]).arg(Path::new(".").join(directory));
    match Run::new(&mut command, TIMEOUT).own_group().output().await {
        // A failed check is a result.
        Err(RunError::Failed { stdout, .. }) if !stdout.is_empty() => Ok(stdout),
        result => result.map_err(DoctorError::Run),
    }
}
