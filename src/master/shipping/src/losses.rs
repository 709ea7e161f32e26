//! Shipped images that cannot be had, and how to get them back. No I/O.

use barque_api::{Object, StatusError};
use barque_images::shipped::Name;
use barque_store::Snapshot;

use crate::needs;
use crate::nodes::{self, Node, Nodes};
use crate::records::{self, Image};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Loss {
    Gone,
    NotShipped,
    NodesDown,
}

impl Loss {
    /// Of an image with this record; `None` while a ready node holds it.
    pub fn of(record: Option<&Image>, nodes: &Nodes) -> Option<Self> {
        let Some(image) = record.filter(|image| image.is_uploaded) else { return Some(Self::NotShipped) };
        let holders: Vec<&Node> = image.holders.iter().filter_map(|node| nodes.get(node)).collect();
        let loss = if holders.is_empty() { Self::Gone } else { Self::NodesDown };
        (!holders.iter().any(|node| node.is_usable())).then_some(loss)
    }

    /// Follows "is" or "are".
    pub fn state(self) -> &'static str {
        match self {
            Self::Gone => "gone from all nodes",
            Self::NotShipped => "unknown to this cluster",
            Self::NodesDown => "only on nodes that are down",
        }
    }

    pub fn explain(self, name: &Name, record: Option<&Image>) -> String {
        format!("the image {name} is {}; ship it again: {}", self.state(), command(record))
    }
}

/// What ships an image again.
pub fn command(record: Option<&Image>) -> String {
    match record.filter(|image| !image.sent.command.is_empty()) {
        Some(image) => format!("{} (last run by {})", image.sent.command, image.user),
        None => "`barque apply` or `barque image ship`".to_owned(),
    }
}

/// Refuses a rollback that would bring back a shipped image which is gone: it would stop Pods for ones that
/// cannot start. Nodes that are down may return, so they are no reason, and the bucket can bring an image back.
pub fn check_rollback(snapshot: &Snapshot, restored: &Object, live: Option<&Object>) -> Result<(), StatusError> {
    let names = |object: &Object| {
        let spec = object.get(&["spec"]).map(ToString::to_string).unwrap_or_default();
        needs::names_in(spec.as_bytes(), Some(restored.namespace()))
    };
    for name in names(restored).difference(&live.map(names).unwrap_or_default()) {
        let (record, nodes) = (records::get(snapshot, name)?, nodes::all(snapshot));
        if let Some(loss @ (Loss::Gone | Loss::NotShipped)) = Loss::of(record.as_ref(), &nodes)
            && !record.as_ref().is_some_and(|image| image.is_uploaded && image.is_saved)
            && !nodes::are_simulated(&nodes)
        {
            let why = format!("the image {name} is {}; apply that version from its source instead", loss.state());
            // With 422, the other objects would go back without this one.
            return Err(StatusError::expired(why));
        }
    }
    Ok(())
}
