//! A master's section `images`.

use serde::{Deserialize, Serialize};

/// Copies, pins, backups and garbage collection of images (RFD 0027). Each is on unless it is set to false.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct ImagesConfig {
    /// Whether a node that fails to pull an image gets another node's copy.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub copy_between_nodes: Option<bool>,
    /// Whether `barque apply` pins the images of Compose projects to digests.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pin_compose_projects: Option<bool>,
    /// Whether shipped images, and those pinned by id, go to the bucket where volumes are backed up.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub back_up: Option<bool>,
    /// Whether replaced Jobs, and shipped images that are old or that only rollbacks need, may be deleted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub collect_garbage: Option<bool>,
}

impl ImagesConfig {
    /// Whether `images.copyBetweenNodes` is on.
    pub fn copies(self) -> bool {
        self.copy_between_nodes.unwrap_or(true)
    }

    /// Whether `images.pinComposeProjects` is on.
    pub fn pins(self) -> bool {
        self.pin_compose_projects.unwrap_or(true)
    }

    /// Whether `images.backUp` is on.
    pub fn backs_up(self) -> bool {
        self.back_up.unwrap_or(true)
    }

    /// Whether `images.collectGarbage` is on.
    pub fn collects_garbage(self) -> bool {
        self.collect_garbage.unwrap_or(true)
    }
}
