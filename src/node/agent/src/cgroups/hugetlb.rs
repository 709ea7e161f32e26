//! Limits of huge pages. Neither Docker nor systemd has a setting for them, so the files are
//! written directly, and a reload of systemd leaves them alone.

use std::collections::BTreeMap;

use crate::cgroups::{Error, Group, Version};

const CONTROLLER: &str = "hugetlb";

/// Gives a Pod's cgroup and its children the controller. False if the machine lacks it.
pub(crate) fn enable(pod: &Group) -> Result<bool, Error> {
    if pod.version() == Version::V1 {
        let Some(directory) = pod.directory(CONTROLLER) else { return Ok(false) };
        std::fs::create_dir_all(&directory).map_err(Error::file(&directory))?;
        return Ok(true);
    }
    let lists = |group: &Group, file: &str| {
        group.read(file).is_some_and(|text| text.split_whitespace().any(|name| name == CONTROLLER))
    };
    let mut group = pod.top();
    if !lists(&group, "cgroup.controllers") {
        return Ok(false);
    }
    // The path starts with a slash, so the first step stays at the top.
    for name in pod.path().split('/') {
        group = group.child(name);
        if !lists(&group, "cgroup.subtree_control") {
            group.write("cgroup.subtree_control", "+hugetlb")?;
        }
    }
    Ok(true)
}

/// `limits` are bytes by page size in bytes.
pub(crate) fn limit(group: &Group, limits: &BTreeMap<u64, u64>) -> Result<(), Error> {
    let suffix = match group.version() {
        Version::V1 => "limit_in_bytes",
        Version::V2 => "max",
    };
    for (size, bytes) in limits {
        let (size, bytes) = (size_name(*size), bytes.to_string());
        // From Linux 5.7, this makes `mmap` fail. The other limit kills with SIGBUS at a page fault,
        // so it comes second: it is not set if more is reserved already.
        let reservations = format!("{CONTROLLER}.{size}.rsvd.{suffix}");
        if group.read(&reservations).is_some() {
            group.write(&reservations, &bytes)?;
        }
        group.write(&format!("{CONTROLLER}.{size}.{suffix}"), &bytes)?;
    }
    Ok(())
}

/// A page size as the kernel writes it in file names.
fn size_name(bytes: u64) -> String {
    match bytes.checked_ilog2().unwrap_or(0) {
        30.. => format!("{}GB", bytes >> 30),
        20..30 => format!("{}MB", bytes >> 20),
        _ => format!("{}KB", bytes >> 10),
    }
}
