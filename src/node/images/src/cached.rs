//! What a node tells masters about an image in its engine, for pins and copies (RFD 0027). No I/O.

use serde::{Deserialize, Serialize};

use crate::keyring::PullSecret;
use crate::records::{Access, Origin};

/// An image under one name on one node.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Cached {
    /// Its id on that node. The two kinds of image store give one image different ids.
    pub id: String,
    /// What pins it, with `sha256:`.
    pub digest: String,
    /// Whether no registry is known to have that digest.
    pub is_local: bool,
    /// When it was built, in Unix nanoseconds; 0 if it does not say.
    pub created: i64,
    /// In bytes.
    pub size: u64,
    /// Such as `linux/amd64`, without a variant.
    pub platform: String,
    /// For the name's repository. Without it nobody may use the image.
    #[serde(default)]
    pub(crate) access: Access,
}

impl Cached {
    /// Whether a Pod with these logins may use it, on a node that does or does not trust images loaded by hand.
    pub fn allows(&self, secrets: &[PullSecret], accepts_preloaded: bool) -> bool {
        self.origin(secrets, accepts_preloaded).is_some()
    }

    /// What entitles such a Pod to it.
    pub(crate) fn origin(&self, secrets: &[PullSecret], accepts_preloaded: bool) -> Option<Origin> {
        self.access.origin(&self.id, secrets, accepts_preloaded)
    }
}
