//! Which node takes an upload, and which a copy. No I/O.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};

use barque_api::{Reason, StatusError};
use barque_images::shipped::{Contents, Digest};

use crate::nodes::{self, Node, Nodes};
use crate::records::Image;

const MAX_NAMES: usize = 5;

/// A few names, for a message.
pub fn few<'a>(names: impl IntoIterator<Item = &'a str>) -> String {
    let names: BTreeSet<&str> = names.into_iter().collect();
    let shown = names.iter().copied().take(MAX_NAMES).collect::<Vec<_>>().join(", ");
    if names.len() > MAX_NAMES { format!("{shown} and {} more", names.len() - MAX_NAMES) } else { shown }
}

/// Refuses an image that no node could run, ready or not. Returns a warning if only some could.
pub fn check_platform(nodes: &Nodes, contents: &Contents) -> Result<Option<String>, StatusError> {
    let (image, platform) = (contents.name.repository(), &contents.platform);
    let (matching, others): (Vec<&Node>, Vec<&Node>) =
        nodes.values().filter(|node| node.is_real()).partition(|node| node.platform == *platform);
    if matching.is_empty() {
        let Some(Node { platform: wanted, .. }) = others.first().copied() else {
            return Err(StatusError::new(Reason::Conflict, "the cluster has no node that could hold an image"));
        };
        let why = format!(
            "the image {image} is for {platform}, but the nodes are {}; build it with `platform: {wanted}` in the \
             Compose file, or with `docker build --platform {wanted}`",
            few(others.iter().map(|node| node.platform.as_str()))
        );
        return Err(StatusError::new(Reason::Invalid, why));
    }
    // Commands of 0.6.0 recognize this warning by its end.
    Ok((!others.is_empty()).then(|| {
        let names = few(others.iter().map(|node| node.name.as_str()));
        format!("the image {image} is for {platform} and cannot run on {names}; select its nodes by kubernetes.io/arch")
    }))
}

/// The usable nodes, the best for this image first. `images` are the records, at least those of its namespace.
/// Every master gets the same order.
pub fn ranked<'a>(
    nodes: &'a Nodes,
    preferred: &BTreeSet<String>,
    images: &[Image],
    contents: &Contents,
) -> Vec<&'a Node> {
    let (namespace, files) = (contents.name.namespace(), contents.files());
    let mut shared: BTreeMap<&str, BTreeMap<&Digest, u64>> = BTreeMap::new();
    for image in images.iter().filter(|image| image.name().namespace() == namespace) {
        let mut common = image.contents().files();
        common.retain(|file, _| files.contains_key(file));
        for node in image.holders.iter().chain(&image.receivers).chain(&image.targets) {
            shared.entry(node.as_str()).or_default().extend(common.clone());
        }
    }
    let own = images.iter().find(|image| *image.name() == contents.name);
    let mut ranked: Vec<&Node> = nodes.values().filter(|node| node.is_usable()).collect();
    ranked.sort_by_cached_key(|node| {
        let holds = own.is_some_and(|image| image.holders.contains(&node.name));
        let bytes: u64 = shared.get(node.name.as_str()).map_or(0, |files| files.values().sum());
        // Spreads the namespaces over the nodes.
        let lot = BuildHasherDefault::<DefaultHasher>::default().hash_one((namespace, &node.name));
        let drawbacks =
            (!node.is_schedulable, !preferred.contains(&node.name), node.is_tainted, node.has_disk_pressure);
        (!holds, drawbacks, Reverse(bytes), node.platform != contents.platform, lot)
    });
    ranked
}

/// Those of `ranked` where a copy is of use, beginning with other zones.
pub fn targets<'a>(ranked: &[&'a Node], holders: &[&Node]) -> Vec<&'a Node> {
    let mut targets: Vec<&Node> = ranked.iter().copied().filter(|node| nodes::improves(holders, node)).collect();
    targets.sort_by_key(|node| !nodes::adds_zone(holders, node));
    targets
}
