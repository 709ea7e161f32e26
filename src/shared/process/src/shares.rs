//! Finds out whether a user's path is on a file system that hangs, such as a share whose server is gone.
//!
//! A call into such a file system cannot be cancelled. So one thread for each path is put at risk, and the caller's is not.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Condvar, Mutex, PoisonError};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(5);
const MAX_PROBES: usize = 1024;

/// The paths whose probes have not returned, and whether each is overdue.
static PROBES: Mutex<BTreeMap<PathBuf, bool>> = Mutex::new(BTreeMap::new());
static RETURNED: Condvar = Condvar::new();

/// Fails if the path's file system does not respond. Any response will do, also that the path is missing.
/// It blocks for some seconds the first time, and fails at once for as long as that probe hangs.
pub fn responds(path: &Path) -> io::Result<()> {
    // Unlike `stat`, this is not served from a cache of attributes.
    check(path, TIMEOUT, |path: &Path| nix::sys::statvfs::statvfs(path).is_ok())
}

fn check(path: &Path, timeout: Duration, probe: impl FnOnce(&Path) -> bool + Send + 'static) -> io::Result<()> {
    let mut probes = PROBES.lock().unwrap_or_else(PoisonError::into_inner);
    if !probes.contains_key(path) {
        if probes.len() >= MAX_PROBES {
            return Err(io::Error::other(format!("{MAX_PROBES} paths are on file systems that do not respond")));
        }
        let own = path.to_owned();
        std::thread::Builder::new().name("path-probe".to_owned()).spawn(move || {
            probe(&own);
            PROBES.lock().unwrap_or_else(PoisonError::into_inner).remove(&own);
            RETURNED.notify_all();
        })?;
        probes.insert(path.to_owned(), false);
    }
    let waited = RETURNED.wait_timeout_while(probes, timeout, |probes| probes.get(path) == Some(&false));
    let (mut probes, _) = waited.unwrap_or_else(PoisonError::into_inner);
    let Some(is_overdue) = probes.get_mut(path) else { return Ok(()) };
    *is_overdue = true;
    Err(io::Error::new(io::ErrorKind::TimedOut, format!("the file system of {} does not respond", path.display())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hung_path_costs_one_thread_and_one_wait() {
        let (path, (release, hang)) = (Path::new("/hung"), std::sync::mpsc::channel::<()>());
        let error = check(path, Duration::ZERO, move |_| hang.recv().is_ok()).unwrap_err();
        assert_eq!(error.to_string(), "the file system of /hung does not respond");
        check(path, Duration::from_hours(1), |_| true).unwrap_err();
        responds(Path::new("/missing")).unwrap();
        drop(release);
        drop(RETURNED.wait_timeout_while(PROBES.lock().unwrap(), TIMEOUT * 10, |probes| probes.contains_key(path)));
        responds(path).unwrap();
    }
}
