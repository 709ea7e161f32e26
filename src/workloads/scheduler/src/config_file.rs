//! The scheduler's own configuration file, as a master and the command line read it.

use std::path::Path;

use barque_config::{ConfigError, Source};
use barque_input::Problem;
use tracing::warn;

use crate::SchedulerOptions;
use crate::config::Configuration;

/// The options that follow from a master's `scheduler.configFile`.
///
/// # Errors
/// When the file cannot be read or makes no sense.
pub fn options(file: Option<&Path>) -> Result<SchedulerOptions, ConfigError> {
    let Some(path) = file else { return Ok(SchedulerOptions::default()) };
    let read = read(path).map_err(|error| ConfigError::Option {
        option: "scheduler.configFile",
        problem: barque_process::errors::chain(&error),
    })?;
    for field in &read.without_effect {
        warn!(file = %path.display(), %field, "this option is ignored");
    }
    let (profiles, backoff) = (read.profiles.into(), read.backoff);
    Ok(SchedulerOptions { profiles, backoff, ..SchedulerOptions::default() })
}

/// Reads a `KubeSchedulerConfiguration`.
///
/// # Errors
/// When the file cannot be read or makes no sense.
pub fn read(path: &Path) -> Result<Configuration, ConfigError> {
    parse(&Source::read(path, &[])?)
}

/// As [`read`], from a file that is already loaded.
pub fn parse(source: &Source) -> Result<Configuration, ConfigError> {
    source.parse_with(|document| {
        Configuration::parse(document)
            .map_err(|error| Problem::new(if error.path == "file" { "" } else { error.path.as_str() }, &error.problem))
    })
}
