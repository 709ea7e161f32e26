//! Opens a backup together with the newest one that is at hand, which stands for the cluster as it was last seen.
//!
//! The new master gets that one's CA and keys, as a master that goes back in time keeps its own. So a retired key
//! does not come back, and surviving nodes can connect.

use std::path::Path;

use barque_backup::{BackupName, Bundle};
use barque_config::BackupConfig;
use barque_process::errors::chain;
use barque_raft_model::backup::Header;

use super::source::{self, Credentials, Fetched, Opened};
use crate::error::Error;

/// The newest of the scheduled backups that a reset has left on this machine, if it is newer.
fn on_this_machine(data_dir: &Path, header: &Header) -> Option<Fetched> {
    let entries = std::fs::read_dir(data_dir.join(BackupConfig::DEFAULT_DIRECTORY)).ok()?.flatten();
    let named = entries.filter_map(|entry| Some((BackupName::parse(entry.file_name().to_str()?)?, entry.path())));
    let mut newer: Vec<_> = named.filter(|(name, _)| name.revision > header.revision).collect();
    newer.sort();
    let mut newer = newer.into_iter().rev().map(|(_, path)| Fetched::local(path.clone(), path.display().to_string()));
    newer.find(|file| file.header().is_ok_and(|it| it.cluster_id == header.cluster_id))
}

/// Opens `source`. The recovery key is that of either backup: a newer one holds the keys of the older.
pub(super) async fn open(source: &str, credentials: &Credentials, data_dir: Option<&Path>) -> Result<Opened, Error> {
    let chosen = source::fetch(source, credentials).await?;
    let (id, header) = (chosen.key_id()?, chosen.header()?);
    let key = credentials.key(&id)?;
    let successor = source::fetch_successor(source, &header, credentials).await;
    let successor = successor.map(|found| found.or_else(|| on_this_machine(data_dir?, &header)));
    let (newer, failure) = match successor.and_then(|found| found.map(|newer| newer.open(&key)).transpose()) {
        Ok(newer) => (newer.map(|it| (it.bundle, it.objects.into_last_seen(it.location))), None),
        // Its own message says that nothing was changed, but the restore goes on.
        Err(Error::Unusable { location, source }) => {
            (None, Some(format!("cannot use {location}: {}", chain(&*source))))
        }
        Err(error) => (None, Some(chain(&error))),
    };
    let former = newer.as_ref().and_then(|(_, seen)| seen.recovery_key(&id).ok()?);
    let mut opened = chosen.open(&former.unwrap_or(key))?;
    opened.key_notes.extend(failure.map(|why| (true, format!("a newer backup may have others, but: {why}"))));
    if let Some((latest, seen)) = newer {
        opened.objects.follow(seen)?;
        if latest.ca != opened.bundle.ca {
            opened.key_notes.push((false, "the CA has been rotated, and stays the newer one".to_owned()));
        }
        if latest.encryption_keys != opened.bundle.encryption_keys {
            opened.key_notes.push((false, "the encryption key has been rotated, and stays the newer one".to_owned()));
        }
        opened.bundle = Bundle { settings: opened.bundle.settings, files: opened.bundle.files, ..latest };
    }
    Ok(opened)
}
