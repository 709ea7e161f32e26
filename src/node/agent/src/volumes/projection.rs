//! ConfigMap, Secret, downward API and projected volumes. Readers see either all
//! of the old content or all of the new. Containers mount these volumes read-only,
//! so paths in them can be trusted.
//!
//! Rules: `pkg/volume/projected` and `pkg/volume/util/atomic_writer.go`.

use std::collections::BTreeSet;
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{PermissionsExt as _, chown, symlink};
use std::path::{Component, Path, PathBuf};

use barque_api::k8s_openapi::api::core::v1::Volume;

use super::{SetUp, group, make_directory};
use crate::pods::files::Files;
use crate::pods::model::Desired;

/// Link to the directory with the current version.
const DATA: &str = "..data";
/// Its successor while it is being made.
const DATA_NEW: &str = "..data_tmp";
const SETGID: u32 = 0o2000;

/// Who owns the files of a volume, if not root.
#[derive(Default)]
struct Owners {
    /// Of all files.
    group: Option<u32>,
    /// Of the tokens.
    user: Option<u32>,
    tokens: Vec<PathBuf>,
}

impl Owners {
    fn of(desired: &Desired, volume: &Volume) -> Self {
        let sources = volume.projected.iter().flat_map(|projected| projected.sources.iter().flatten());
        let tokens = sources.filter_map(|source| source.service_account_token.as_ref());
        let tokens = tokens.map(|token| Path::new(&token.path).iter().filter(|part| *part != ".").collect());
        Self { group: group(desired), user: common_user(desired), tokens: tokens.collect() }
    }

    fn directory(&self, path: &Path, mode: u32) -> io::Result<()> {
        make_directory(path, if self.group.is_some() { mode | SETGID } else { mode })?;
        try_chown(path, None, self.group).map(drop)
    }

    fn file(&self, path: &Path, name: &str, mut mode: u32) -> io::Result<()> {
        let is_token = self.tokens.iter().any(|token| token == Path::new(name));
        if is_token && (self.user.is_some() || self.group.is_some()) {
            mode = 0o600;
        }
        if self.group.is_some() {
            mode |= 0o440;
        }
        if !try_chown(path, self.user.filter(|_| is_token), self.group)? {
            // The container must still read it; the Pod's directory keeps others out.
            mode |= 0o444;
        }
        fs::set_permissions(path, Permissions::from_mode(mode))
    }
}

/// False if the agent may not give files away, or the id is not mapped in its user namespace.
fn try_chown(path: &Path, user: Option<u32>, group: Option<u32>) -> io::Result<bool> {
    match chown(path, user, group) {
        Err(error) if matches!(error.kind(), io::ErrorKind::PermissionDenied | io::ErrorKind::InvalidInput) => {
            Ok(false)
        }
        result => result.map(|()| true),
    }
}

/// The `runAsUser` of all containers, if they have the same.
fn common_user(desired: &Desired) -> Option<u32> {
    let of_pod = desired.spec().security_context.as_ref().and_then(|context| context.run_as_user);
    let contexts = desired.containers().map(|(_, container)| container.security_context.as_ref());
    let mut users = contexts.map(|context| context.and_then(|context| context.run_as_user).or(of_pod));
    let first = users.next()??;
    u32::try_from(first).ok().filter(|_| users.all(|user| user == Some(first)))
}

/// Whether a volume holds a complete version, however old.
pub(super) fn has_content(path: &Path) -> bool {
    path.join(DATA).is_dir()
}

pub(super) fn set_up(pod: &SetUp<'_>, path: &Path, volume: &Volume, content: &Files) -> io::Result<()> {
    let owners = Owners::of(pod.desired, volume);
    // Content that an earlier agent put on disk stays there: running containers
    // would not see a mount over it.
    if !has_content(path) {
        let in_memory = pod.can_mount && volume.config_map.is_none();
        if in_memory {
            barque_mounts::mount_tmpfs(path, "mode=1777")?;
        }
        owners.directory(path, if in_memory { 0o1777 } else { 0o777 })?;
    }
    publish(path, content, &owners)?;
    make_mount_points(path, pod.desired, &volume.name)
}

/// Replaces the content of a directory: a new version is written beside the
/// old, one link is switched, and then the old one goes.
pub fn replace(path: &Path, content: &Files, group: Option<u32>) -> io::Result<()> {
    fs::create_dir_all(path)?;
    publish(path, content, &Owners { group, ..Owners::default() })
}

fn publish(path: &Path, content: &Files, owners: &Owners) -> io::Result<()> {
    let current = fs::read_link(path.join(DATA)).ok().and_then(|target| version_number(target.to_str()?));
    let number = match current {
        Some(number) if same(&path.join(DATA), content) => number,
        _ => {
            let number = current.map_or(0, |number| number.wrapping_add(1));
            let (version, link) = (format!("..v{number}"), path.join(DATA_NEW));
            write_version(&path.join(&version), content, owners)?;
            barque_mounts::remove_tree(&link)?;
            symlink(version, &link)?;
            fs::rename(link, path.join(DATA))?;
            number
        }
    };
    // Also for unchanged content: the agent may have been killed at this point.
    let tops: BTreeSet<&str> = content.keys().map(|name| name.split('/').next().unwrap_or(name)).collect();
    for top in &tops {
        let visible = path.join(top);
        if fs::symlink_metadata(&visible).is_err() {
            symlink(Path::new(DATA).join(top), &visible)?;
        }
    }
    for entry in fs::read_dir(path)? {
        let entry = entry?;
        let name = entry.file_name();
        let Some(name) = name.to_str() else { continue };
        // At directories other volumes are mounted.
        let is_dropped = entry.file_type()?.is_symlink() && !name.starts_with("..") && !tops.contains(name);
        if is_dropped || version_number(name).is_some_and(|other| other != number) {
            barque_mounts::remove_tree(&entry.path())?;
        }
    }
    Ok(())
}

fn write_version(version: &Path, content: &Files, owners: &Owners) -> io::Result<()> {
    barque_mounts::remove_tree(version)?;
    owners.directory(version, 0o755)?;
    for (name, file) in content {
        let target = version.join(name);
        for parent in target.ancestors().skip(1).take_while(|parent| *parent != version) {
            owners.directory(parent, 0o755)?;
        }
        fs::write(&target, &file.data)?;
        owners.file(&target, name, file.mode)?;
    }
    Ok(())
}

fn version_number(name: &str) -> Option<u64> {
    name.strip_prefix("..v")?.parse().ok()
}

fn same(dir: &Path, content: &Files) -> bool {
    fn count(dir: &Path) -> usize {
        let Ok(entries) = fs::read_dir(dir) else { return 0 };
        entries.flatten().map(|entry| if entry.path().is_dir() { count(&entry.path()) } else { 1 }).sum()
    }
    count(dir) == content.len()
        && content.iter().all(|(name, file)| fs::read(dir.join(name)).is_ok_and(|d| d == file.data))
}

/// Makes the directories of a volume at which containers mount others: within
/// one that is read-only the engine cannot do it.
fn make_mount_points(path: &Path, desired: &Desired, volume: &str) -> io::Result<()> {
    let root = Path::new("/");
    for container in desired.containers().map(|(_, container)| container).chain(&desired.ephemeral) {
        let mounts = container.volume_mounts.as_deref().unwrap_or_default();
        for own in mounts.iter().filter(|mount| mount.name == volume) {
            for other in mounts.iter().filter(|other| other.mount_path != own.mount_path) {
                let target = root.join(&other.mount_path);
                let Ok(below) = target.strip_prefix(root.join(&own.mount_path)) else { continue };
                let below = Path::new(own.sub_path.as_deref().unwrap_or_default()).join(below);
                let stays = below.components().all(|part| matches!(part, Component::Normal(_)));
                let place = path.join(below);
                if stays && fs::symlink_metadata(&place).is_err() {
                    fs::create_dir_all(place)?;
                }
            }
        }
    }
    Ok(())
}
