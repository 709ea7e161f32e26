//! Signals that ask a process to stop.

use std::io;
use std::time::Duration;

use tokio::runtime::Runtime;
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;

/// For writes that are under way when a daemon ends.
const BLOCKED_THREADS_TIMEOUT: Duration = Duration::from_secs(3);

/// Runs a daemon's work, and ends the runtime. Dropping that would wait for ever for a thread that is stuck in a share.
pub fn run_to_end<T>(runtime: Runtime, work: impl Future<Output = T>) -> T {
    let result = runtime.block_on(work);
    runtime.shutdown_timeout(BLOCKED_THREADS_TIMEOUT);
    result
}

/// Cancels the token on the first SIGTERM or SIGINT; a second one ends the
/// process at once.
///
/// # Errors
/// When signals cannot be received.
pub fn on_signal(token: &CancellationToken) -> io::Result<()> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let token = token.clone();
    tokio::spawn(async move {
        for _ in 0..2 {
            tokio::select! {
                _ = terminate.recv() => {}
                _ = interrupt.recv() => {}
            }
            if token.is_cancelled() {
                tracing::warn!("second signal received; exiting without a graceful shutdown");
                std::process::exit(130);
            }
            tracing::info!("signal received; shutting down");
            token.cancel();
        }
    });
    Ok(())
}
