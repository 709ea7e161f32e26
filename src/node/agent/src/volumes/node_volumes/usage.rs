//! What node-local volumes occupy. Their directories are walked on demand, one at a time,
//! and a large one so rarely that walking it takes a twentieth of the time at most.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use barque_mounts::Usage;
use parking_lot::Mutex;
use tokio::time::Instant;

const MIN_PERIOD: Duration = Duration::from_mins(1);
/// The pause after a walk, in multiples of its duration.
const PAUSE_FACTOR: u32 = 20;
/// How long a caller waits for another's walk. It then takes earlier results.
const WALKER_TIMEOUT: Duration = Duration::from_secs(2);

struct Measured {
    /// `None` while no walk has succeeded.
    usage: Option<Usage>,
    due: Instant,
}

/// By directory, until the volume is deleted.
static MEASURED: Mutex<BTreeMap<PathBuf, Measured>> = Mutex::new(BTreeMap::new());
static WALKER: Mutex<()> = Mutex::new(());

/// Measures those of the directories that are due. Blocks.
pub fn refresh(paths: &[PathBuf]) {
    let Some(_walker) = WALKER.try_lock_for(WALKER_TIMEOUT) else { return };
    for path in paths {
        let begun = Instant::now();
        if MEASURED.lock().get(path).is_some_and(|measured| begun < measured.due) || !path.exists() {
            continue;
        }
        let usage = barque_mounts::disk_usage(path)
            .inspect_err(|error| tracing::debug!(path = %path.display(), %error, "cannot measure a volume"));
        let due = Instant::now() + MIN_PERIOD.max(begun.elapsed() * PAUSE_FACTOR);
        let usage = usage.ok().or_else(|| latest(path));
        MEASURED.lock().insert(path.clone(), Measured { usage, due });
    }
}

/// The last measurement of a directory.
pub fn latest(path: &Path) -> Option<Usage> {
    MEASURED.lock().get(path)?.usage
}

pub(super) fn forget(path: &Path) {
    MEASURED.lock().remove(path);
}
