//! The `images` section of an agent's Docker options.

use std::num::{NonZeroU16, NonZeroU32};
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// How a node pulls images.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct ImageOptions {
    /// Pulls that run at the same time.
    pub max_parallel_pulls: NonZeroU16,
    /// Seconds without progress after which a pull fails.
    pub progress_timeout_seconds: NonZeroU32,
    /// The node's `config.json`. When absent, the usual places are searched.
    pub docker_config: Option<PathBuf>,
    /// Which cached images need credentials.
    pub credentials_verification: Verification,
    /// Where pull records are kept, by default in the data directory. Agents that
    /// share an engine must share this directory.
    pub records_dir: Option<PathBuf>,
}

impl Default for ImageOptions {
    fn default() -> Self {
        Self {
            max_parallel_pulls: NonZeroU16::new(5).expect("not zero"),
            progress_timeout_seconds: NonZeroU32::new(60).expect("not zero"),
            docker_config: None,
            credentials_verification: Verification::NeverVerifyPreloadedImages,
            records_dir: None,
        }
    }
}

impl ImageOptions {
    /// Whether the section can be left out of a file.
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

/// The kubelet's `imagePullCredentialsVerificationPolicy`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Verification {
    /// Every Pod may use every cached image.
    NeverVerify,
    /// Images that the agent did not pull are open to every Pod.
    NeverVerifyPreloadedImages,
    /// Only the node's archives are open without a pull.
    AlwaysVerify,
}
