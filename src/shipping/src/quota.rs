//! Whether a namespace has room for an image, and what must go for it. No I/O.

use std::collections::BTreeSet;
use std::time::Duration;

use barque_admin::volume_backups::size;
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::{Reason, StatusError};
use barque_images::shipped::Contents;
use barque_store::tables::{Table, registry};
use barque_store::{Op, Precondition, Snapshot};

use crate::needs;
use crate::records::{self, Image, used_bytes};

/// Namespaces share a fixed number of these, so that none is ever deleted.
const ADDED: Table<u64> = Table::new(registry::IMAGES_ADDED);
const MAX_IMAGES: usize = 500;
/// A younger image may still be waiting for its apply.
const MIN_AGE: Duration = Duration::from_mins(15);

/// Makes two transactions conflict that add images to one namespace.
pub fn guard(snapshot: &Snapshot, namespace: &str) -> (Precondition, Op) {
    let name = namespace.bytes().fold(0, u8::wrapping_add).to_string();
    (ADDED.unchanged(snapshot, &name), ADDED.put(&name, &snapshot.revision().0))
}

/// Whether anybody has ever shipped an image.
pub fn was_used(snapshot: &Snapshot) -> bool {
    snapshot.count(ADDED.resource()) > 0
}

/// What must go for an image.
#[derive(Debug, Default)]
pub struct Room {
    /// Before a node hears of it: unfinished uploads that contradict it, and a former namespace's files.
    pub stale: Vec<Image>,
    /// When it is recorded.
    pub evicted: Vec<Image>,
}

pub fn make_room(snapshot: &Snapshot, new: &Contents, limit: Option<u64>, now: Timestamp) -> Result<Room, StatusError> {
    let (namespace, files) = (new.name.namespace(), new.files());
    let (mut room, mut kept) = (Room::default(), Vec::new());
    for image in records::with_orphans(snapshot, namespace)? {
        let (is_namesake, own) = (*image.name() == new.name, image.contents().files());
        let overlaps = is_namesake || own.keys().any(|file| files.contains_key(file));
        let contradicts = (is_namesake && image.contents() != new)
            || own.iter().any(|(file, bytes)| files.get(file).is_some_and(|claimed| claimed != bytes));
        if image.is_orphan(snapshot) {
            room.stale.extend(overlaps.then_some(image));
        } else if !contradicts {
            kept.push(image);
        } else if image.is_uploaded {
            let why = format!("the image's files or their sizes contradict {}, which cannot be replaced", image.name());
            return Err(StatusError::new(Reason::Conflict, why));
        } else {
            room.stale.push(image);
        }
    }
    let total = |kept: &[Image]| used_bytes(kept.iter().map(Image::contents).chain([new]));
    let fits = |kept: &[Image]| kept.len() < MAX_IMAGES && limit.is_none_or(|limit| total(kept) <= limit);
    if kept.iter().any(|image| *image.name() == new.name) || fits(&kept) {
        return Ok(room);
    }

    let needs = needs::of(snapshot, &BTreeSet::from([namespace]));
    let is_spare = |image: &Image| !needs.contains_key(image.name()) && image.age(now) >= Some(MIN_AGE);
    // Those that must stay, and then the others from the newest.
    kept.sort_by_key(|image| (is_spare(image), std::cmp::Reverse(image.attempt)));
    let fixed = kept.partition_point(|image| !is_spare(image));
    let lengths: Vec<usize> = (fixed..=kept.len()).collect();
    if let Some(spared) = lengths.partition_point(|length| fits(&kept[..*length])).checked_sub(1) {
        room.evicted = kept.split_off(fixed + spared);
        return Ok(room);
    }
    let (used, wanted) = (used_bytes(kept[..fixed].iter().map(Image::contents)), total(&kept[..fixed]));
    let advice = "remove some with `barque image list` and `barque image remove`";
    let why = match limit.filter(|limit| wanted > *limit) {
        Some(limit) => {
            let [limit, more, used] = [limit, wanted - used, used].map(size);
            format!(
                "namespace {namespace} may store {limit} of images; those that are in use or new take {used}, and {} \
                 needs {more} more: {advice}, or have an administrator raise the team's --image-storage",
                new.name.repository()
            )
        }
        None => format!("namespace {namespace} may have {MAX_IMAGES} images, and all are in use or new: {advice}"),
    };
    Err(StatusError::new(Reason::Forbidden, why))
}
