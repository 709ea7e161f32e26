//! Whether a namespace or a disk has room for an image, and what must go for it. No I/O.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use barque_admin::volume_backups::size;
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::{Reason, StatusError};
use barque_images::shipped::Contents;
use barque_store::tables::{DecodeError, Table, registry};
use barque_store::{Op, Precondition, Snapshot};

use crate::needs::{self, Needs};
use crate::records::{self, Image, used_bytes};
use crate::spare::Spares;

/// Namespaces share a fixed number of these, so that none is ever deleted.
const ADDED: Table<u64> = Table::new(registry::IMAGES_ADDED);
const MAX_IMAGES: usize = 500;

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

pub fn make_room(
    snapshot: &Snapshot,
    new: &Contents,
    limit: Option<u64>,
    collects_garbage: bool,
    now: Timestamp,
) -> Result<Room, StatusError> {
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
    let spares = Spares::of(&kept, collects_garbage);
    let fixed = rank(&mut kept, &needs, |image| spares.may_go(image, needs.get(image.name()), now));
    if let Some(length) = most_that_fit(&kept, fixed, fits) {
        room.evicted = kept.split_off(length);
        return Ok(room);
    }
    let (used, wanted) = (used_bytes(kept[..fixed].iter().map(Image::contents)), total(&kept[..fixed]));
    let advice = format!("remove some with `barque image list -n {namespace}` and `barque image remove NAME`");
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

/// The images of its namespace that go because the disks of the `full` nodes have no room for a new one.
///
/// They free as much as it adds and no more, since a disk may be full for other reasons. If they cannot, those that
/// rollbacks need stay.
pub fn make_disk_room(
    snapshot: &Snapshot,
    new: &Contents,
    full: &BTreeSet<String>,
    collects_garbage: bool,
    now: Timestamp,
) -> Result<Vec<Image>, DecodeError> {
    let namespace = new.name.namespace();
    let mut kept = records::list(snapshot, namespace)?;
    kept.retain(|image| *image.name() != new.name);
    let (needs, spares) = (needs::of(snapshot, &BTreeSet::from([namespace])), Spares::of(&kept, collects_garbage));
    let helps = |image: &Image| !image.nodes().is_disjoint(full) && spares.may_go(image, needs.get(image.name()), now);
    let fixed = rank(&mut kept, &needs, helps);
    let used = used_bytes(kept.iter().map(Image::contents));
    let fits = |kept: &[Image]| used_bytes(kept.iter().map(Image::contents).chain([new])) <= used;
    let length = most_that_fit(&kept, fixed, fits)
        .unwrap_or_else(|| fixed + kept[fixed..].partition_point(|image| needs.contains_key(image.name())));
    Ok(kept.split_off(length))
}

/// Puts first the images that must stay, and returns their number. Those that rollbacks need follow, and then the
/// unneeded ones, both from the newest.
fn rank(images: &mut [Image], needs: &Needs, is_spare: impl Fn(&Image) -> bool) -> usize {
    images.sort_by_cached_key(|image| (is_spare(image), !needs.contains_key(image.name()), Reverse(image.attempt)));
    images.partition_point(|image| !is_spare(image))
}

/// How many of the ranked images can stay; `None` if not even the first `fixed` can.
fn most_that_fit(images: &[Image], fixed: usize, fits: impl Fn(&[Image]) -> bool) -> Option<usize> {
    let lengths: Vec<usize> = (fixed..=images.len()).collect();
    lengths.partition_point(|length| fits(&images[..*length])).checked_sub(1).map(|spared| fixed + spared)
}
