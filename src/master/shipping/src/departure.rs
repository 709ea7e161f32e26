//! The shipped images that would be lost with a node that is drained or deleted. No I/O.

use std::collections::BTreeSet;

use barque_api::clock;
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_pipeline::pipeline::Departure;
use barque_store::Snapshot;
use barque_store::tables::DecodeError;

use crate::findings::REPAIR_TIME;
use crate::needs;
use crate::nodes::{self, Node};
use crate::placement::few;
use crate::records::{self, Image};

/// Warns of the needed images that only this node holds. A drain waits for their copies, for five minutes at most.
pub fn check_departure(snapshot: &Snapshot, node: &str, now: Timestamp) -> Departure {
    let mut departure = Departure::default();
    match at_risk(snapshot, node) {
        Ok(images) if images.is_empty() => {}
        Ok(images) => {
            let names: Vec<String> = images.iter().map(|image| records::key(image.name())).collect();
            departure.warning = Some(format!(
                "node {node} holds the last copy of the shipped images {}, apart from nodes that are cordoned or \
                 down; keep its files until `barque image list -n {}` shows another node",
                few(names.iter().map(String::as_str)),
                images[0].name().namespace()
            ));
            let nodes = nodes::all(snapshot);
            let can_send = nodes.get(node).is_some_and(|it| it.is_usable() && !it.is_schedulable);
            let can_take =
                |image: &Image| nodes.values().any(|it| it.takes_copies() && it.platform == image.contents().platform);
            departure.is_handing_over = can_send && images.iter().any(|it| can_take(it) && !is_overdue(it, now));
        }
        Err(error) => departure.warning = Some(format!("cannot tell which shipped images node {node} holds: {error}")),
    }
    departure
}

fn stays(node: &Node) -> bool {
    node.is_usable() && node.is_schedulable
}

fn at_risk(snapshot: &Snapshot, node: &str) -> Result<Vec<Image>, DecodeError> {
    let mut images = records::list(snapshot, "")?;
    let is_elsewhere = |holder: &String| {
        holder != node && snapshot.find("nodes", "", holder).is_some_and(|record| stays(&Node::of(record)))
    };
    images.retain(|it| {
        it.is_uploaded && !it.is_saved && it.holders.contains(node) && !it.holders.iter().any(is_elsewhere)
    });
    let namespaces: BTreeSet<&str> = images.iter().map(|image| image.name().namespace()).collect();
    let needs = needs::of(snapshot, &namespaces);
    images.retain(|image| needs.contains_key(image.name()));
    Ok(images)
}

/// A wrong clock must not keep a drain waiting.
fn is_overdue(image: &Image, now: Timestamp) -> bool {
    let age = |since: i64| clock::age(now, Timestamp::from_second(since).ok()?);
    image.short_since.is_some_and(|since| age(since).is_none_or(|age| age >= REPAIR_TIME))
}

#[cfg(test)]
#[path = "departure_tests.rs"]
mod tests;
