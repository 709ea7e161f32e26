//! How much memory a master may use, and the storage quota and buffers that fit in it.

use std::path::Path;

use barque_mounts::Mount;
use barque_raft::Bounds;
use procfs::{Current as _, Meminfo};

/// Taken by the program, watch history, caches, buffers and requests, however small the state.
const BASE_BYTES: u64 = 320 << 20;
/// Memory per byte of quota: the objects, their decoded forms, and a second state
/// while a snapshot is installed.
const MEMORY_PER_QUOTA_BYTE: u64 = 4;
/// Smallest default quota.
const MIN_QUOTA_BYTES: u64 = 16 << 20;
/// From this much memory on, buffers have their full size.
const FULL_BUFFERS_BYTES: u64 = 2 << 30;
/// Smallest buffer.
const MIN_BUFFER_BYTES: u64 = 2 << 20;

/// The default bounds of a master with `memory` bytes.
pub fn bounds(memory: u64) -> Bounds {
    let full = Bounds::default();
    let scaled = |bytes: usize| {
        (bytes as u64 * memory.min(FULL_BUFFERS_BYTES) / FULL_BUFFERS_BYTES).max(MIN_BUFFER_BYTES) as usize
    };
    Bounds {
        storage_quota_bytes: Some((memory.saturating_sub(BASE_BYTES) / MEMORY_PER_QUOTA_BYTE).max(MIN_QUOTA_BYTES)),
        write_buffer_bytes: scaled(full.write_buffer_bytes),
        log_cache_bytes: scaled(full.log_cache_bytes),
        ..full
    }
}

/// The machine's memory in bytes, or the lowest limit of this process's cgroup and its ancestors.
pub fn limit() -> Option<u64> {
    let mounts = barque_mounts::mount_table().unwrap_or_default();
    let total = Meminfo::current().ok().map(|memory| memory.mem_total);
    limit_from(total, &mounts, |path| std::fs::read_to_string(path).unwrap_or_default())
}

fn limit_from(total: Option<u64>, mounts: &[Mount], read: impl Fn(&Path) -> String) -> Option<u64> {
    let groups = read(Path::new("/proc/self/cgroup"));
    let limits = mounts.iter().filter_map(|mount| cgroup_limit(mount, &groups, &read));
    limits.chain(total).min()
}

/// The limit under one mount; format of `groups`: cgroups(7).
fn cgroup_limit(mount: &Mount, groups: &str, read: &impl Fn(&Path) -> String) -> Option<u64> {
    let files = ["memory.max", "memory.high", "memory.limit_in_bytes"];
    let directories = crate::cgroup::directories(mount, groups, "memory")?;
    let paths = directories.into_iter().flat_map(|directory| files.map(|file| directory.join(file)));
    paths.filter_map(|path| read(&path).trim().parse().ok()).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limit_with(mount: &str, groups: &str, files: &[(&str, &str)]) -> Option<u64> {
        let proc = [("/proc/self/cgroup", groups)];
        limit_from(Some(8192), &barque_mounts::parse_mount_table(mount.as_bytes()), |path| {
            let file = proc.iter().chain(files).find(|(name, _)| Path::new(name) == path);
            file.map_or("", |(_, text)| *text).to_owned()
        })
    }

    #[test]
    fn the_lowest_limit_of_a_v2_cgroup_and_its_ancestors_counts() {
        let mount = "35 24 0:30 / /cg rw shared:9 - cgroup2 cgroup2 rw";
        let files = [("/cg/a/b/memory.max", "max\n"), ("/cg/a/memory.max", "500\n"), ("/cg/c/memory.high", "300\n")];
        for (group, expected) in [("0::/a/b", 500), ("0::/c", 300), ("0::/d", 8192)] {
            assert_eq!(limit_with(mount, group, &files), Some(expected), "{group}");
        }
        assert_eq!(limit_with(mount, "0::/", &[("/cg/memory.max", "700\n")]), Some(700));
    }

    #[test]
    fn a_v1_limit_is_found_in_a_container() {
        let mount = "35 24 0:30 /docker/x /cg/memory ro - cgroup cgroup rw,memory";
        for (text, expected) in [("600\n", 600), ("9223372036854771712\n", 8192)] {
            let files = [("/cg/memory/memory.limit_in_bytes", text)];
            assert_eq!(limit_with(mount, "5:cpu:/\n4:memory:/docker/x\n0::/", &files), Some(expected));
        }
    }

    #[test]
    fn quota_and_buffers_follow_memory() {
        for (memory, expected) in [(128, (16, 2)), (512, (48, 4)), (8192, (1968, 16))] {
            let bounds = bounds(memory << 20);
            assert_eq!((bounds.storage_quota_bytes.unwrap() >> 20, bounds.write_buffer_bytes >> 20), expected);
        }
    }
}
