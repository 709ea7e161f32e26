//! Whose data a directory holds: a file that is written once a new replica is
//! complete. Data of another master or cluster are refused, and a directory
//! that has lost a database is told from a new one.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::error::OpenError;
use crate::options::Options;
use crate::peers::introduction::BootstrapId;
use crate::recovery::exchange;

#[derive(Serialize, Deserialize)]
struct Identity {
    master: u64,
    cluster: String,
    #[serde(default)]
    witness: bool,
    /// Added when it is learned. Older versions ignore it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    bootstrap: Option<BootstrapId>,
}

const FILE: &str = "identity.json";

fn path(options: &Options) -> PathBuf {
    options.data_dir.join(FILE)
}

/// Checks the directory's owner; true if the directory has none yet.
pub fn claim(options: &Options) -> Result<bool, OpenError> {
    let dir = &options.data_dir;
    fs::create_dir_all(dir).map_err(|error| OpenError::io("create", dir, error))?;
    let Some(found) = load(dir)? else { return Ok(true) };
    if found.master != options.id.0 || found.cluster != options.cluster_id {
        return Err(OpenError::ForeignData {
            path: dir.clone(),
            found: found.master,
            found_cluster: found.cluster,
            expected: options.id.0,
            expected_cluster: options.cluster_id.clone(),
        });
    }
    if found.witness != options.witness {
        return Err(OpenError::OtherRole { path: dir.clone(), witness: found.witness });
    }
    Ok(false)
}

/// Marks the directory as owned and complete, durably.
pub fn settle(options: &Options) -> Result<(), OpenError> {
    if path(options).exists() { Ok(()) } else { write(&options.data_dir, options) }
}

/// Writes whose data a directory holds, durably.
pub fn write(dir: &Path, options: &Options) -> Result<(), OpenError> {
    let cluster = options.cluster_id.clone();
    save(dir, &Identity { master: options.id.0, cluster, witness: options.witness, bootstrap: None })
}

/// The saved bootstrap id. A file that cannot be read is for [`claim`] to report.
pub(crate) fn bootstrap_id(dir: &Path) -> Option<BootstrapId> {
    load(dir).ok()??.bootstrap
}

/// Adds the bootstrap id, durably.
pub(crate) fn save_bootstrap_id(dir: &Path, id: BootstrapId) -> Result<(), OpenError> {
    let identity = load(dir)?.ok_or_else(|| OpenError::damaged(dir, "the identity file is missing"))?;
    save(dir, &Identity { bootstrap: Some(id), ..identity })
}

fn load(dir: &Path) -> Result<Option<Identity>, OpenError> {
    let path = dir.join(FILE);
    match fs::read_to_string(&path) {
        Ok(text) => serde_json::from_str(&text).map(Some).map_err(|error| OpenError::json(&path, &text, error)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(OpenError::io("read", path, error)),
    }
}

fn save(dir: &Path, identity: &Identity) -> Result<(), OpenError> {
    let text = serde_json::to_string(identity).expect("numbers and a text always encode");
    exchange::write_file(&dir.join(FILE), text.as_bytes())
}
