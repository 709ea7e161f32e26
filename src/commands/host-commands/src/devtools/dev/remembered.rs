//! Choices that a cluster's first start makes and later starts must repeat.

use std::path::Path;

use barque_process::files;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::DevError;

/// Holds [`Voters`]. Clusters of 0.3.0 and earlier lack it.
pub const VOTERS_FILE: &str = "voters.json";

/// The voters with which the cluster was created.
#[derive(Debug, Serialize, Deserialize)]
pub struct Voters {
    pub masters: u16,
    pub witnesses: u16,
}

/// Whether no cluster has been configured in the directory yet.
pub fn is_new(dir: &Path) -> bool {
    !dir.join("m1").join("server.yaml").exists()
}

/// Whether the cluster has the ingress add-on and load balancers unless it switches them off. Only one that an early
/// release created lacks them: it has no [`VOTERS_FILE`], and no `defaults.json` with 2 or more.
pub fn has_addons(dir: &Path) -> Result<bool, DevError> {
    Ok(is_new(dir) || dir.join(VOTERS_FILE).exists() || read::<u8>(&dir.join("defaults.json"))? >= Some(2))
}

/// Reads a choice, if one was made.
pub fn read<T: DeserializeOwned>(path: &Path) -> Result<Option<T>, DevError> {
    if !path.exists() {
        return Ok(None);
    }
    let parsed = serde_json::from_str(&files::read_text(path)?);
    parsed.map(Some).map_err(|error| DevError::Refused(format!("{}: {error}", path.display())))
}

/// Records a choice.
pub fn write(path: &Path, choice: &impl Serialize) -> Result<(), DevError> {
    Ok(files::write(path, &serde_json::to_vec(choice).expect("plain data"))?)
}
