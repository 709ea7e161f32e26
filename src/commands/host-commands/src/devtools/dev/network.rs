//! `barque dev --isolated`: a network of its own for each master, so that its
//! cable can be pulled. Addresses stay the same when the cluster is started
//! again, as certificates name them.

use std::path::Path;

use barque_chaos::network::Network;
use serde::{Deserialize, Serialize};

use super::{DevError, remembered};

/// What is remembered, in a file of this name.
const FILE: &str = "network.json";

#[derive(Serialize, Deserialize)]
struct Remembered {
    tag: String,
    subnet: u8,
}

/// Builds the network, or the earlier one again.
///
/// # Errors
/// Without root or `ip`, or when the cluster in the directory had none.
pub fn build(dir: &Path, masters: &[String]) -> Result<Network, DevError> {
    let path = dir.join(FILE);
    if let Some(known) = remembered::read::<Remembered>(&path)? {
        return Ok(Network::build_again((&known.tag, known.subnet), masters)?);
    }
    if masters.iter().any(|name| dir.join(name).join("pki").exists()) {
        let text =
            format!("the cluster in {} was not isolated before: use another directory, or --fresh", dir.display());
        return Err(DevError::Refused(text));
    }
    // Recorded first, so that the cleanup process finds a half-built network.
    let (tag, subnet) = Network::unused_identity()?;
    remembered::write(&path, &Remembered { tag: tag.clone(), subnet })?;
    let network = Network::build_again((&tag, subnet), masters);
    if network.is_err() {
        std::fs::remove_file(&path).map_err(|source| DevError::Directory { path, source })?;
    }
    Ok(network?)
}

/// Removes the network of a killed `barque dev`, if it had one.
pub fn remove(dir: &Path) -> Result<(), DevError> {
    if let Some(known) = remembered::read::<Remembered>(&dir.join(FILE))? {
        Network::remove_earlier((&known.tag, known.subnet))?;
    }
    Ok(())
}
