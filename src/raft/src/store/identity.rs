//! Whose data a directory holds: a file that is written once a new replica is
//! complete. Data of another master or cluster are refused, and a directory
//! that has lost a database is told from a new one.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::error::OpenError;
use crate::options::Options;
use crate::recovery::exchange;

#[derive(Serialize, Deserialize)]
struct Identity {
    master: u64,
    cluster: String,
    #[serde(default)]
    witness: bool,
}

const FILE: &str = "identity.json";

fn path(options: &Options) -> PathBuf {
    options.data_dir.join(FILE)
}

/// Checks the directory's owner; true if the directory has none yet.
pub fn claim(options: &Options) -> Result<bool, OpenError> {
    let dir = &options.data_dir;
    fs::create_dir_all(dir).map_err(|error| OpenError::io("create", dir, error))?;
    let path = path(options);
    let text = match fs::read_to_string(&path) {
        Ok(text) => text,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(true),
        Err(error) => return Err(OpenError::io("read", path, error)),
    };
    let found: Identity = serde_json::from_str(&text).map_err(|error| OpenError::json(&path, &text, error))?;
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
    let identity = Identity { master: options.id.0, cluster: options.cluster_id.clone(), witness: options.witness };
    let text = serde_json::to_string(&identity).expect("a number and a text always encode");
    exchange::write_file(&dir.join(FILE), text.as_bytes())
}
