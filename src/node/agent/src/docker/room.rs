//! Keeps a restore or the copy of an image from filling the disk under the node's Pods.

use std::io;
use std::path::Path;
use std::time::Duration;

use nix::sys::statvfs::statvfs;

use crate::eviction::signals::Signal;
use crate::eviction::thresholds::EvictionOptions;

const POLL: Duration = Duration::from_millis(50);
/// Stays free above the eviction threshold, for what is written between two looks. At most a twentieth of the disk.
const MARGIN_BYTES: u64 = 256 << 20;

/// A disk that is too small.
#[derive(Debug, thiserror::Error)]
pub(super) enum NoRoom {
    #[error(
        "there is no room for the copy: it needs {} MiB, {} MiB are free, and {} MiB must stay free",
        needed.div_ceil(1 << 20), available >> 20, reserve >> 20
    )]
    Before { needed: u64, available: u64, reserve: u64 },
    #[error("there is no room for the copy: the disk ran short while it was written")]
    Meanwhile,
    #[error(transparent)]
    Unmeasured(#[from] io::Error),
}

fn judge(needed: u64, available: u64, capacity: u64, eviction: &EvictionOptions) -> Result<(), NoRoom> {
    let reserve = eviction.headroom(Signal::NodeFs, capacity) + MARGIN_BYTES.min(capacity / 20);
    if needed.saturating_add(reserve) > available { Err(NoRoom::Before { needed, available, reserve }) } else { Ok(()) }
}

/// Fails unless the directory's disk can take so many bytes without causing an eviction.
pub(super) async fn check(directory: &Path, needed: u64, eviction: &EvictionOptions) -> Result<(), NoRoom> {
    let directory = directory.to_owned();
    let disk = tokio::task::spawn_blocking(move || statvfs(&directory).map_err(io::Error::from)).await;
    let disk = disk.map_err(io::Error::from)??;
    let [available, capacity] = [disk.blocks_available(), disk.blocks()].map(|it| it * disk.fragment_size());
    judge(needed, available, capacity, eviction)
}

/// Completes when the disk runs short. Small files take more than their size, and Pods write too.
pub(super) async fn exhausted(directory: &Path, eviction: &EvictionOptions) -> NoRoom {
    loop {
        tokio::time::sleep(POLL).await;
        match check(directory, 0, eviction).await {
            Ok(()) => {}
            Err(NoRoom::Before { .. }) => return NoRoom::Meanwhile,
            Err(error) => return error,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_must_leave_the_disk_above_the_eviction_threshold() {
        let mut eviction = EvictionOptions::default();
        let fits = |mib: u64, eviction: &EvictionOptions| judge(mib << 20, 500 << 20, 1000 << 20, eviction).is_ok();
        assert_eq!([349, 351].map(|mib| fits(mib, &eviction)), [true, false]);
        eviction.enabled = false;
        assert_eq!([449, 451].map(|mib| fits(mib, &eviction)), [true, false]);
    }
}
