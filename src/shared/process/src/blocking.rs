//! Calls that block for as long as a disk hangs, made from synchronous code inside a task.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError, mpsc};
use std::time::Duration;

use tokio::runtime::{Handle, RuntimeFlavor};

/// For a write that the agent can go on without.
pub const WRITE_TIMEOUT: Duration = Duration::from_secs(5);

/// Runs `work` while the other tasks of this thread continue elsewhere, if the runtime has several threads.
pub fn in_place<T>(work: impl FnOnce() -> T) -> T {
    match Handle::try_current() {
        Ok(handle) if handle.runtime_flavor() == RuntimeFlavor::MultiThread => tokio::task::block_in_place(work),
        _ => work(),
    }
}

/// Runs a write to `path` on a thread of its own. After the timeout it goes on there, and further
/// writes to that path fail at once until it has ended. So they neither pile up nor overtake it.
pub fn write_within<T: Send + 'static>(
    path: &Path,
    timeout: Duration,
    write: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    if overdue().contains(path) {
        return Err(io::ErrorKind::TimedOut.into());
    }
    let ((sender, result), own) = (mpsc::channel(), path.to_owned());
    std::thread::Builder::new().spawn(move || {
        let written = write();
        let mut overdue = overdue();
        overdue.remove(&own);
        // The caller may have given up.
        let _ = sender.send(written);
    })?;
    in_place(|| result.recv_timeout(timeout)).unwrap_or_else(|_| {
        let mut overdue = overdue();
        result.try_recv().unwrap_or_else(|why| {
            overdue.extend((why == mpsc::TryRecvError::Empty).then(|| path.to_owned()));
            Err(io::ErrorKind::TimedOut.into())
        })
    })
}

/// The paths whose write has timed out, and not ended.
fn overdue() -> MutexGuard<'static, BTreeSet<PathBuf>> {
    static PATHS: Mutex<BTreeSet<PathBuf>> = Mutex::new(BTreeSet::new());
    PATHS.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_hung_write_times_out_and_holds_back_only_its_own_path() {
        let (hung, long) = (Path::new("hung"), Duration::from_mins(1));
        let (release, released) = mpsc::channel::<()>();
        assert!(write_within(hung, Duration::ZERO, move || Ok(released.recv())).is_err());
        assert_eq!(write_within(hung, long, || Ok(())).unwrap_err().kind(), io::ErrorKind::TimedOut);
        write_within(Path::new("other"), long, || Ok(())).unwrap();
        drop(release);
        let resumed = async {
            while write_within(hung, long, || Ok(())).is_err() {
                tokio::task::yield_now().await;
            }
        };
        tokio::time::timeout(long, resumed).await.unwrap();
    }
}
