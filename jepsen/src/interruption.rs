//! Signals that end a run. They are caught so that what was made is removed.

use tokio::signal::unix::{SignalKind, signal};

use crate::failure::Harness;

/// Whether this process was started to outlive its terminal, as by `nohup`.
fn ignores_hangups() -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let ignored = status.lines().find_map(|line| u64::from_str_radix(line.strip_prefix("SigIgn:")?.trim(), 16).ok());
    // The lowest bit is that of SIGHUP.
    ignored.is_some_and(|signals| signals & 1 == 1)
}

/// Waits for SIGTERM, SIGINT or SIGHUP.
///
/// # Errors
/// When signals cannot be caught.
pub async fn wait() -> Harness<()> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut hangup = signal(if ignores_hangups() { SignalKind::terminate() } else { SignalKind::hangup() })?;
    tokio::select! {
        _ = terminate.recv() => {}
        _ = hangup.recv() => {}
        pressed = tokio::signal::ctrl_c() => pressed?,
    }
    Ok(())
}
