//! This process's control groups, and the CPU limit that they set.

use std::path::{Path, PathBuf};

use barque_mounts::Mount;

/// The directories of the process's cgroup and its ancestors under one mount; format of `groups`: cgroups(7).
pub fn directories(mount: &Mount, groups: &str, controller: &str) -> Option<Vec<PathBuf>> {
    let controller = match mount.file_system.as_str() {
        "cgroup2" => "",
        "cgroup" => controller,
        _ => return None,
    };
    let mut groups = groups.lines().filter_map(|line| line.split_once(':')?.1.split_once(':'));
    let (_, group) = groups.find(|(controllers, _)| controllers.split(',').any(|name| name == controller))?;
    // A container's mount begins at its own cgroup.
    let ancestors = Path::new(group).strip_prefix(&mount.root).ok()?.ancestors();
    Some(ancestors.map(|directory| mount.point.join(directory)).collect())
}

/// The mounts that can set a CPU limit. Without a mount table, no limit is known.
pub fn cpu_mounts() -> Vec<Mount> {
    let mut mounts = barque_mounts::mount_table().unwrap_or_default();
    mounts.retain(|it| it.file_system == "cgroup2" || it.file_system == "cgroup" && it.point.join("cpu.stat").exists());
    mounts
}

/// The lowest CPU limit, in millicores.
pub fn cpu_limit(mounts: &[Mount], read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
    let groups = read(Path::new("/proc/self/cgroup"))?;
    let number = |text: &str| text.trim().parse::<u64>().ok();
    // No limit is `max` or -1.
    let limit_in = |directory: PathBuf| {
        let file = |name: &str| read(&directory.join(name));
        let (quota, period) = match file("cpu.max") {
            Some(both) => both.split_once(' ').and_then(|(quota, period)| number(quota).zip(number(period)))?,
            None => (number(&file("cpu.cfs_quota_us")?)?, number(&file("cpu.cfs_period_us")?)?),
        };
        quota.saturating_mul(1000).checked_div(period)
    };
    mounts.iter().filter_map(|mount| directories(mount, &groups, "cpu")).flatten().filter_map(limit_in).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_ancestors_cpu_limit_counts_in_both_versions() {
        let files = [
            ("/proc/self/cgroup", "2:cpu,cpuacct:/a/b\n0::/a/b\n"),
            ("/v1/a/b/cpu.cfs_quota_us", "-1\n"),
            ("/v1/a/cpu.cfs_quota_us", "10000\n"),
            ("/v1/a/cpu.cfs_period_us", "50000\n"),
            ("/v2/a/b/cpu.max", "max 100000\n"),
            ("/v2/a/cpu.max", "10000 100000\n"),
        ];
        let read = |path: &Path| files.iter().find(|it| Path::new(it.0) == path).map(|it| it.1.to_owned());
        for (point, kind, expected) in
            [("/v1", "cgroup", Some(200)), ("/v2", "cgroup2", Some(100)), ("/x", "cgroup2", None)]
        {
            let mounts =
                barque_mounts::parse_mount_table(format!("1 0 0:1 / {point} rw - {kind} {kind} rw").as_bytes());
            assert_eq!(cpu_limit(&mounts, read), expected, "{point}");
        }
    }
}
