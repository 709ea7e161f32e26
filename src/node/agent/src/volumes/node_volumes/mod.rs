//! Operations on the directories of node-local volumes: size limits, usage, and the
//! agents' part of a move, whose protocol [`barque_api::volume_move`] describes.

pub(crate) mod archive;
pub(crate) mod copies;
pub(crate) mod copy;
pub(crate) mod import;
pub(super) mod quota;
pub(crate) mod restore;
pub(crate) mod service;
pub(crate) mod usage;

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use barque_proto::v1::{Presence, VolumeLocation};

use super::node_local;

/// Below the agent's own directory: volumes that live and die with claims.
const VOLUMES: &str = "volumes";
const STAGING: &str = "restoring";

/// Where the agent keeps the volumes that it makes.
pub fn directory(data_dir: &Path) -> PathBuf {
    data_dir.join(VOLUMES)
}

/// A hidden file beside a volume, and so on its disk. No PersistentVolume's name starts with a dot.
fn sibling(volume: &Path, suffix: &str) -> PathBuf {
    volume.with_file_name(format!(".{}.{suffix}", volume.file_name().unwrap_or_default().display()))
}

/// Where a restore writes its copy.
fn staging_of(volume: &Path) -> PathBuf {
    sibling(volume, STAGING)
}

/// Says which move has put the volume there, until it is used.
fn receipt_of(volume: &Path) -> PathBuf {
    sibling(volume, "move")
}

/// Makes a copy the volume, before anything writes to it. No move replaces or discards it after that,
/// not even its own, to which a restore can take the cluster back.
pub(super) fn end_move(volume: &Path) -> io::Result<()> {
    match std::fs::remove_file(receipt_of(volume)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.and_then(|()| sync_parent(volume)),
    }
}

/// What this node has of a volume.
fn locate(data_dir: &Path, volume: &Path) -> io::Result<VolumeLocation> {
    let mut location = node_local::locate(data_dir, volume)?;
    if !location.identity.is_empty() && receipt_of(volume).try_exists()? {
        location.set_presence(Presence::Copy);
    }
    Ok(location)
}

fn sync_parent(path: &Path) -> io::Result<()> {
    File::open(path.parent().unwrap_or(path))?.sync_all()
}

/// Deletes a directory, if it exists, and frees its quota.
fn remove_directory(path: &Path) -> io::Result<()> {
    if !path.try_exists()? {
        return barque_mounts::remove_tree(path);
    }
    // First, because only the directory knows its project.
    if let Err(error) = quota::release(path) {
        tracing::warn!(path = %path.display(), %error, "cannot free a volume's quota");
    }
    barque_mounts::remove_tree(path)?;
    sync_parent(path)
}

/// Deletes a volume's directory and all that the agent knows of it, but no copy that is set aside. It can be repeated.
pub(super) fn remove(data_dir: &Path, path: &Path) -> io::Result<()> {
    remove_directory(path)?;
    usage::forget(path);
    node_local::forget(data_dir, path)?;
    copies::Copies::new(data_dir, path).drop_stale_labels()?;
    barque_mounts::remove_tree(&restore::receipt_of(path))?;
    barque_mounts::remove_tree(&receipt_of(path))
}
