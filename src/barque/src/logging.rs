//! Log output: to standard error, text or JSON.

use barque_config::LogConfig;
use tracing_subscriber::EnvFilter;

/// Installs the process's log output.
///
/// # Errors
/// When the filter cannot be parsed.
pub fn install(log: &LogConfig) -> Result<(), tracing_subscriber::filter::ParseError> {
    let filter = EnvFilter::builder().parse(&log.level)?;
    // A line that cannot be written (its file is on a full disk, say) is lost. To complain about it on standard
    // error, which is what failed, would panic, and take whichever thread had something to say with it.
    let output = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(std::io::stderr)
        .with_ansi(false)
        .log_internal_errors(false);
    if log.json {
        output.json().init();
    } else {
        output.init();
    }
    Ok(())
}
