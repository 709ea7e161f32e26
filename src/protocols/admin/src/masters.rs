//! Where the masters of clusters are, remembered from one command to the next:
//! when the one that a kubeconfig names is gone, another one answers. Nobody
//! needs a load balancer for that, nor edits anything when masters change.
//!
//! Each cluster has a file of its own, with a URL in each line, so that commands
//! for different clusters do not undo what the other has learnt.

use std::cmp::Reverse;
use std::path::{Path, PathBuf};

use barque_model::hex;
use barque_process::files;
use serde_json::Value;
use sha2::{Digest, Sha256};

/// Clusters that are remembered; those whose masters changed last.
const MAX_CLUSTERS: usize = 256;

/// Where a member in the cluster's status serves clients, if it does.
pub fn url_of(member: &Value) -> Option<&str> {
    member["url"].as_str().filter(|url| !url.is_empty())
}

/// What is remembered of one cluster.
#[derive(Clone)]
pub struct Masters {
    directory: PathBuf,
    /// Named by the hash of the authority's certificates.
    file: PathBuf,
}

impl Masters {
    /// Of the cluster with this authority (PEM); `None` where nothing can be
    /// kept.
    pub fn of(authority: &str) -> Option<Self> {
        let cache = std::env::var_os("XDG_CACHE_HOME").filter(|dir| !dir.is_empty()).map(PathBuf::from);
        let cache = cache.or_else(|| std::env::home_dir().map(|home| home.join(".cache")))?;
        Some(Self::within(&cache.join("barque").join("masters"), authority))
    }

    fn within(directory: &Path, authority: &str) -> Self {
        let cluster = hex::encode(&Sha256::digest(authority.trim())[..8]);
        Self { directory: directory.to_owned(), file: directory.join(cluster) }
    }

    /// URLs of the masters that were there last.
    pub fn remembered(&self) -> Vec<String> {
        // What cannot be read is forgotten: it is a convenience.
        let text = std::fs::read_to_string(&self.file).unwrap_or_default();
        text.lines().filter(|line| reqwest::Url::parse(line).is_ok()).map(ToOwned::to_owned).collect()
    }

    /// Notes where they are now.
    pub fn remember(&self, masters: &[&str]) {
        if masters.is_empty() || self.remembered() == masters {
            return;
        }
        // A home that is read-only is no reason for a command to fail.
        let _ = files::create_dir(&self.directory);
        let _ = files::write(&self.file, (masters.join("\n") + "\n").as_bytes());
        self.forget_oldest();
    }

    fn forget_oldest(&self) {
        let entries = std::fs::read_dir(&self.directory).into_iter().flatten().flatten();
        let mut others: Vec<PathBuf> = entries.map(|entry| entry.path()).filter(|path| *path != self.file).collect();
        others.sort_by_cached_key(|path| Reverse(path.metadata().and_then(|file| file.modified()).ok()));
        for path in others.iter().skip(MAX_CLUSTERS - 1) {
            // Another command may have been faster.
            let _ = std::fs::remove_file(path);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use super::*;

    #[test]
    fn the_masters_of_the_latest_clusters_are_remembered() {
        let directory = tempfile::tempdir().unwrap();
        let of = |number: usize| Masters::within(directory.path(), &format!("authority {number}"));
        assert!(of(0).remembered().is_empty());
        for number in 0..MAX_CLUSTERS {
            std::fs::write(of(number).file, format!("https://m{number}:1\n")).unwrap();
        }
        std::fs::File::open(of(7).file).unwrap().set_modified(SystemTime::UNIX_EPOCH).unwrap();
        of(MAX_CLUSTERS).remember(&["https://new:1"]);
        let forgotten: Vec<usize> = (0..=MAX_CLUSTERS).filter(|number| of(*number).remembered().is_empty()).collect();
        assert_eq!(forgotten, [7]);

        of(1).remember(&["https://a:1", "https://b:1"]);
        of(1).remember(&[]);
        assert_eq!(of(1).remembered(), ["https://a:1", "https://b:1"]);
        assert_eq!(of(2).remembered(), ["https://m2:1"]);
        std::fs::write(of(1).file, "nonsense").unwrap();
        assert!(of(1).remembered().is_empty());
    }
}
