//! What the cluster remembers of each shipped image. A record is named `NAMESPACE/REPOSITORY:TAG`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use barque_admin::images::NewImage;
use barque_api::clock;
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_images::shipped::{Contents, Name};
use barque_store::tables::{DecodeError, Table, registry};
use barque_store::{ObjectName, Op, Precondition, Snapshot};
use serde::{Deserialize, Serialize};

/// By [`key`].
pub const IMAGES: Table<Image> = Table::new(registry::SHIPPED_IMAGES);
const MAX_TEXT_CHARS: usize = 400;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Image {
    pub sent: NewImage,
    /// Who began the last upload, at which Unix time, and at which revision of the store.
    pub user: String,
    pub shipped_at: i64,
    pub attempt: u64,
    /// Docker has accepted it, and it has had its copies.
    pub is_uploaded: bool,
    /// `None` until the namespace exists.
    pub namespace_uid: Option<String>,
    /// The nodes that had it whole when they last responded.
    pub holders: BTreeSet<String>,
    /// The nodes that were chosen for an upload.
    pub receivers: BTreeSet<String>,
    /// Other nodes that may have a part of it.
    pub targets: BTreeSet<String>,
    /// The Unix time since which the leader has wanted another copy.
    pub short_since: Option<i64>,
    /// The leader has seen all its files in the bucket. Only a hint: a cluster's backup may be older than the upload.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_saved: bool,
}

impl Image {
    /// One that no node has.
    pub fn new(sent: NewImage) -> Self {
        Self {
            sent,
            user: String::new(),
            shipped_at: 0,
            attempt: 0,
            is_uploaded: false,
            namespace_uid: None,
            holders: BTreeSet::new(),
            receivers: BTreeSet::new(),
            targets: BTreeSet::new(),
            short_since: None,
            is_saved: false,
        }
    }

    pub fn contents(&self) -> &Contents {
        &self.sent.contents
    }

    pub fn name(&self) -> &Name {
        &self.sent.contents.name
    }

    /// Whether its namespace was deleted. A later one of that name may be another team's.
    pub fn is_orphan(&self, snapshot: &Snapshot) -> bool {
        self.namespace_uid.is_some() && self.namespace_uid != namespace_uid(snapshot, self.name().namespace())
    }

    /// Since it was last shipped; `None` if a wrong clock has dated that.
    pub fn age(&self, now: Timestamp) -> Option<Duration> {
        clock::age(now, Timestamp::from_second(self.shipped_at).ok()?)
    }

    /// All that may have files of it.
    pub fn nodes(&self) -> BTreeSet<String> {
        self.holders.iter().chain(&self.receivers).chain(&self.targets).cloned().collect()
    }

    pub fn add_holder(&mut self, node: &str) {
        self.forget(node);
        self.holders.insert(node.to_owned());
    }

    pub fn forget(&mut self, node: &str) {
        for nodes in [&mut self.holders, &mut self.receivers, &mut self.targets] {
            nodes.remove(node);
        }
    }

    pub fn put(&self) -> Op {
        IMAGES.put(&key(self.name()), self)
    }
}

pub fn key(name: &Name) -> String {
    format!("{}/{}:{}", name.namespace(), name.repository(), name.tag())
}

pub fn namespace_uid(snapshot: &Snapshot, namespace: &str) -> Option<String> {
    snapshot.find("namespaces", "", namespace).map(|record| record.uid().to_owned())
}

/// The namespaces that have records. It decodes none.
pub fn namespaces(snapshot: &Snapshot) -> BTreeSet<&str> {
    IMAGES.records(snapshot).filter_map(|record| record.key().object.name.split('/').next()).collect()
}

/// An image, unless it [is an orphan](Image::is_orphan).
pub fn get(snapshot: &Snapshot, name: &Name) -> Result<Option<Image>, DecodeError> {
    Ok(IMAGES.get(snapshot, &key(name))?.filter(|image| !image.is_orphan(snapshot)))
}

/// The images of a namespace, or of all if it is empty, without orphans.
pub fn list(snapshot: &Snapshot, namespace: &str) -> Result<Vec<Image>, DecodeError> {
    let mut images = with_orphans(snapshot, namespace)?;
    images.retain(|image| !image.is_orphan(snapshot));
    Ok(images)
}

pub fn with_orphans(snapshot: &Snapshot, namespace: &str) -> Result<Vec<Image>, DecodeError> {
    let prefix = if namespace.is_empty() { String::new() } else { format!("{namespace}/") };
    let following = snapshot.list_after(IMAGES.resource(), None, Some(&ObjectName::new("", prefix.as_str())));
    following.take_while(|it| it.key().object.name.starts_with(&prefix)).map(|it| IMAGES.decode(it)).collect()
}

/// The transaction that deletes these records, unless one has changed since the snapshot.
pub fn deletion(snapshot: &Snapshot, images: &[Image]) -> (Vec<Precondition>, Vec<Op>) {
    images.iter().map(|image| key(image.name())).map(|it| (IMAGES.unchanged(snapshot, &it), IMAGES.delete(&it))).unzip()
}

/// The size of these images. A file counts once in each namespace, with the largest size that is claimed for it.
pub fn used_bytes<'a>(images: impl IntoIterator<Item = &'a Contents>) -> u64 {
    let mut files = BTreeMap::new();
    for contents in images {
        for (file, size) in contents.files() {
            let known = files.entry((contents.name.namespace(), file)).or_insert(size);
            *known = size.max(*known);
        }
    }
    files.into_values().fold(0, u64::saturating_add)
}

/// A user's or a node's text, for a record and a terminal.
pub fn printable(text: &str) -> String {
    text.chars().take(MAX_TEXT_CHARS).map(|it| if it.is_control() { ' ' } else { it }).collect()
}
