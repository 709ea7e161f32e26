//! Notices volumes whose I/O hangs. It only watches, so it writes nothing and keeps no volume from being unmounted.
//!
//! All functions block.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use barque_mounts::Mount;
use barque_node_plugins::csi::Mounted;
use nix::sys::stat::{major, minor};
use tokio::time::Instant;

/// Between looks, while there is a volume to watch.
pub(super) const PERIOD: Duration = Duration::from_secs(5);
/// Without progress for so long, a volume is stalled.
const LIMIT: Duration = Duration::from_secs(19);
/// The states of a SCSI disk whose session is down. Its requests wait without counting as in flight.
const DISCONNECTED: [&str; 3] = ["blocked", "transport-offline", "offline"];

/// For reads and for writes: `Some` while any waits, with the number of those that have completed.
type Sample = [Option<u64>; 2];
const IDLE: Sample = [None, None];
const STUCK: Sample = [None, Some(0)];

/// The volumes that Docker has mounted from NFS servers.
pub(super) fn on_nfs(table: &[Mount]) -> Vec<Mounted> {
    let of_pod = |mount: &Mount| {
        let name = mount.point.ends_with("_data").then(|| mount.point.parent()?.file_name()?.to_str())??;
        let mut volume = Mounted::default();
        (volume.pod_uid, volume.path) = (crate::volumes::pod_at_engine(name)?.to_owned(), mount.point.clone());
        Some(volume)
    };
    table.iter().filter(|mount| mount.file_system.starts_with("nfs")).filter_map(of_pod).collect()
}

/// From a block device's `inflight` and `stat`; see the kernel's `Documentation/block/stat.rst`.
fn parse(in_flight: &str, statistics: &str) -> Sample {
    let numbers = |text: &str| text.split_whitespace().map(|it| it.parse().unwrap_or(0)).collect::<Vec<u64>>();
    let (waiting, all) = (numbers(in_flight), numbers(statistics));
    let completed = |fields: &[usize]| fields.iter().filter_map(|field| all.get(*field)).sum::<u64>();
    // Discards and flushes count as writes.
    [(0, &[0][..]), (1, &[4, 11, 15])].map(|(kind, fields)| (*waiting.get(kind)? > 0).then(|| completed(fields)))
}

fn sample_device(device: &Path) -> Option<Sample> {
    let number = fs::metadata(device).ok().filter(|found| found.file_type().is_block_device())?.rdev();
    let read = |name: &str| fs::read_to_string(format!("/sys/dev/block/{}:{}/{name}", major(number), minor(number)));
    if read("device/state").is_ok_and(|state| DISCONNECTED.contains(&state.trim())) {
        return Some(STUCK);
    }
    Some(parse(&read("inflight").ok()?, &read("stat").ok()?))
}

fn sample(volume: &Mounted, table: &[Mount]) -> Sample {
    let parent = volume.path.parent().and_then(|parent| parent.canonicalize().ok());
    let point = parent.zip(volume.path.file_name()).map(|(parent, name)| parent.join(name));
    let Some(mount) = table.iter().rfind(|mount| Some(&mount.point) == point.as_ref()) else { return IDLE };
    if volume.is_writable_disk && mount.refuses_writes() {
        STUCK
    } else if volume.is_block {
        sample_device(&volume.path).unwrap_or(IDLE)
    } else if mount.source.starts_with("/dev/") && !mount.file_system.starts_with("fuse") {
        sample_device(Path::new(&mount.source)).unwrap_or(IDLE)
    } else if mount.file_system == "tmpfs" || barque_process::shares::responds(&volume.path).is_ok() {
        IDLE
    } else {
        STUCK
    }
}

/// By path: the last sample, and since when each of its halves has not changed.
#[derive(Default)]
pub(super) struct Stalls(BTreeMap<PathBuf, (Sample, [Instant; 2])>);

impl Stalls {
    fn is_stalled(&mut self, path: &Path, sample: Sample, now: Instant) -> bool {
        let (last, since) = self.0.entry(path.to_owned()).or_insert((IDLE, [now; 2]));
        for kind in (0..2).filter(|kind| sample[*kind].is_none() || sample[*kind] != last[*kind]) {
            since[kind] = now;
        }
        *last = sample;
        since.iter().any(|since| now.duration_since(*since) >= LIMIT)
    }

    /// The paths of those that are stalled.
    pub fn check(&mut self, volumes: &[Mounted], table: &[Mount]) -> BTreeSet<PathBuf> {
        self.0.retain(|path, _| volumes.iter().any(|volume| volume.path == *path));
        let stalled = volumes.iter().filter(|it| self.is_stalled(&it.path, sample(it, table), Instant::now()));
        stalled.map(|volume| volume.path.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_requests_that_wait_without_progress_are_a_stall() {
        // Each look has the requests in flight, and the reads and writes that have completed.
        let verdicts = |looks: [(&str, u64, u64); 4]| {
            let (mut stalls, start) = (Stalls::default(), Instant::now());
            let look = |((waiting, reads, writes), step): ((&str, u64, u64), u64)| {
                let sample = parse(waiting, &format!("{reads} 0 0 0 {writes} 0 0 0 1 0 0 0 0 0 0 0 0"));
                u8::from(stalls.is_stalled(Path::new("/v"), sample, start + Duration::from_secs(10 * step)))
            };
            looks.into_iter().zip(0..).map(look).collect::<Vec<_>>()
        };
        assert_eq!(verdicts([("0 0", 1, 1); 4]), [0; 4], "idle");
        assert_eq!(verdicts([("0 9", 1, 1), ("0 9", 1, 2), ("0 9", 1, 3), ("0 9", 1, 4)]), [0; 4], "busy");
        assert_eq!(verdicts([("0 1", 1, 1), ("1 1", 2, 1), ("0 1", 3, 1), ("0 0", 3, 2)]), [0, 0, 1, 0], "a full pool");
        assert_eq!(verdicts([("0 0", 1, 1), ("1 0", 1, 1), ("1 0", 1, 1), ("1 0", 1, 1)]), [0, 0, 0, 1]);
    }

    #[test]
    fn an_nfs_volume_is_found_with_its_pod() {
        let table = barque_mounts::parse_mount_table(
            b"2 1 0:51 / /var/lib/docker/volumes/barque_1-2_my_data/_data rw - nfs4 :/a rw\n\
              3 1 0:52 / /var/lib/docker/volumes/other/_data rw - nfs4 :/a rw\n\
              4 1 0:53 / /var/lib/docker/volumes/barque_3_tmp/_data rw - tmpfs tmpfs rw\n",
        );
        assert_eq!(on_nfs(&table).iter().map(|it| it.pod_uid.as_str()).collect::<Vec<_>>(), ["1-2"]);
    }
}
