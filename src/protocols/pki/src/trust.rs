//! Which cluster this is. A new cluster is named after the certificate of its
//! authority, which all members have in common before they have met. The name
//! stays when the authority is replaced: the data directory remembers it,
//! together with the authorities that were trusted last. A bundle that shares
//! none of them belongs to another cluster.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use barque_process::files::{self, FileError};
use serde::{Deserialize, Serialize};

use crate::inspect;

/// File in the data directory.
const FILE: &str = "trust.json";

/// Why it cannot be said which cluster this is.
#[derive(Debug, thiserror::Error)]
pub enum TrustError {
    /// A file cannot be read or written.
    #[error(transparent)]
    File(#[from] FileError),
    /// The file is not what was written.
    #[error("{} is corrupt", path.display())]
    Damaged {
        /// Which file.
        path: PathBuf,
        /// What is wrong with it.
        #[source]
        source: serde_json::Error,
    },
    /// The authority file holds no certificate.
    #[error("the CA file contains no certificate")]
    NoAuthority,
    /// None of the authorities was trusted before.
    #[error(
        "the data in {} belongs to cluster {cluster}, which trusted other CAs: during a CA rotation, trust the \
         old and the new one together for a while", path.display()
    )]
    Foreign {
        /// The data directory.
        path: PathBuf,
        /// Whose data they are.
        cluster: String,
    },
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Remembered {
    cluster: String,
    authorities: BTreeSet<String>,
}

/// The id of the cluster whose authorities these are (PEM), and whose data lie
/// in the directory, if any do.
///
/// # Errors
/// When that contradicts itself, or files cannot be read or written.
pub fn cluster_id(data_dir: &Path, authorities_pem: &str) -> Result<String, TrustError> {
    let now = fingerprints(authorities_pem)?;
    let path = data_dir.join(FILE);
    let remembered = if path.exists() {
        let text = files::read_text(&path)?;
        let found = serde_json::from_str::<Remembered>(&text);
        Some(found.map_err(|source| TrustError::Damaged { path: path.clone(), source })?)
    } else {
        None
    };
    let cluster = match &remembered {
        Some(before) if before.authorities.is_disjoint(&now) => {
            return Err(TrustError::Foreign { path: data_dir.to_owned(), cluster: before.cluster.clone() });
        }
        Some(before) => before.cluster.clone(),
        None => crate::authority::cluster_id(authorities_pem),
    };
    if remembered.is_none_or(|before| before.authorities != now) {
        remember(data_dir, &cluster, authorities_pem)?;
    }
    Ok(cluster)
}

/// Makes the directory that of this cluster, whatever it was. A later CA that Barque did not create lacks the id.
pub fn remember(data_dir: &Path, cluster: &str, authorities_pem: &str) -> Result<(), TrustError> {
    let remembered = Remembered { cluster: cluster.to_owned(), authorities: fingerprints(authorities_pem)? };
    let text = serde_json::to_string_pretty(&remembered).expect("texts always encode");
    files::create_dir(data_dir)?;
    Ok(files::write(&data_dir.join(FILE), format!("{text}\n").as_bytes())?)
}

fn fingerprints(authorities_pem: &str) -> Result<BTreeSet<String>, TrustError> {
    let all: BTreeSet<String> = inspect::all(authorities_pem).into_iter().map(|found| found.fingerprint).collect();
    if all.is_empty() { Err(TrustError::NoAuthority) } else { Ok(all) }
}

#[cfg(test)]
mod tests {
    use barque_model::world::World;

    use super::*;
    use crate::authority::Authority;

    fn authority() -> String {
        let directory = tempfile::tempdir().unwrap();
        Authority::open_or_create(directory.path(), World::system().now()).unwrap().certificate_pem
    }

    #[test]
    fn a_cluster_keeps_its_id_when_its_authority_is_replaced() {
        let (old, new, other) = (authority(), authority(), authority());
        let data = tempfile::tempdir().unwrap();
        let id = |pem: &str| cluster_id(data.path(), pem);
        let first = id(&old).unwrap();
        assert_eq!(first, crate::authority::cluster_id(&old), "as before there was this file");
        assert_eq!(id(&format!("{old}{new}")).unwrap(), first);
        assert_eq!(id(&format!("{new}{old}")).unwrap(), first);
        assert_eq!(id(&new).unwrap(), first);
        assert!(matches!(id(&old), Err(TrustError::Foreign { .. })), "it is trusted no longer");
        let error = id(&other).unwrap_err().to_string();
        assert!(error.contains(&first) && error.contains("trust the old and the new one together"), "{error}");
        assert!(matches!(id("nothing"), Err(TrustError::NoAuthority)));
        std::fs::write(data.path().join(FILE), "{").unwrap();
        assert!(matches!(id(&new), Err(TrustError::Damaged { .. })));
    }

    #[test]
    fn a_new_directory_can_be_told_its_cluster() {
        let (ca, data) = (authority(), tempfile::tempdir().unwrap());
        cluster_id(data.path(), &authority()).unwrap();
        remember(data.path(), "restored", &ca).unwrap();
        assert_eq!(cluster_id(data.path(), &ca).unwrap(), "restored");
    }

    #[test]
    fn the_id_of_a_bundle_is_that_of_its_first_authority() {
        let (old, new) = (authority(), authority());
        assert_eq!(crate::authority::cluster_id(&format!("{old}\n{new}")), crate::authority::cluster_id(&old));
    }
}
