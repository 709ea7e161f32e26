//! Questions to the user's `docker` command.

use std::process::Command;
use std::time::Duration;

use barque_process::run::Run;

const QUERY_TIMEOUT: Duration = Duration::from_mins(1);

/// The trimmed output of a `docker` command that an apply can do without. It prints nothing.
pub fn query(arguments: &[&str]) -> Option<String> {
    let output = Run::new(Command::new("docker").args(arguments), QUERY_TIMEOUT).output_blocking();
    output.ok().map(|text| text.trim().to_owned())
}
