//! What each node has last reported of its copies.

use std::collections::BTreeMap;

use barque_api::volume_copies::{Current, Identity, MAX_REPLACED, Relation};
use barque_api::{Object, node_volumes};
use barque_proto::v1::{CopyIdentity, SyncCopiesResponse, VolumeCopy};
use barque_runtime::fencing::is_ready;
use barque_store::Snapshot;
use barque_store::tables::{DecodeError, Table, registry};
use serde::{Deserialize, Serialize};

/// By node. One that has neither a copy nor a volume has no record.
pub const INVENTORIES: Table<Inventory> = Table::new(registry::VOLUME_COPIES);
const MAX_COPIES: usize = 2_000;
const MAX_NAME_CHARS: usize = 320;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Inventory {
    /// The node was asked after this revision of the store.
    pub revision: u64,
    pub copies: Vec<Copy>,
    pub is_short_of_room: bool,
}

/// See `VolumeCopy` in copies.proto.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Copy {
    pub volume: String,
    pub identity: Identity,
    pub is_identified: bool,
    pub claim: String,
    pub move_id: String,
    pub is_staged: bool,
    pub set_aside: Option<i64>,
    pub backup: Option<String>,
    pub measurement: Option<Measurement>,
    /// The Unix time at which the leader deletes it; see [`crate::copies::expiry`].
    pub expires: Option<i64>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Measurement {
    pub bytes: Option<u64>,
    pub modified: Option<i64>,
    pub is_unchanged: bool,
}

/// A node's words end up in printed commands.
fn name(text: &str) -> String {
    text.chars().filter(|c| c.is_ascii_alphanumeric() || "-./".contains(*c)).take(MAX_NAME_CHARS).collect()
}

pub fn identity(reported: &CopyIdentity) -> Identity {
    Identity::from_parts(name(&reported.id), reported.replaces.iter().take(MAX_REPLACED).map(|id| name(id)).collect())
}

impl Copy {
    pub fn reported(report: &VolumeCopy) -> Self {
        Self {
            volume: name(&report.volume),
            identity: report.identity.as_ref().map(identity).unwrap_or_default(),
            is_identified: report.is_identified,
            claim: name(&report.claim),
            move_id: name(&report.move_id),
            is_staged: report.is_staged,
            set_aside: report.set_aside,
            backup: Some(name(&report.backup)).filter(|backup| !backup.is_empty()),
            measurement: report.measurement.map(|measured| Measurement {
                bytes: measured.bytes,
                modified: measured.modified,
                is_unchanged: measured.is_unchanged,
            }),
            expires: None,
        }
    }

    pub fn id(&self) -> &str {
        &self.identity.id
    }

    pub fn is_in_place(&self) -> bool {
        self.set_aside.is_none()
    }

    /// `None` for a directory of an earlier version, or an operator's.
    pub fn stored_identity(&self) -> Option<&Identity> {
        self.is_identified.then_some(&self.identity)
    }
}

impl Inventory {
    /// The inventory after a report that was asked for at `revision`. It leaves out directories that no volume could be named after.
    pub fn after(&self, report: &SyncCopiesResponse, revision: u64) -> Self {
        let mut copies: Vec<Copy> = report
            .copies
            .iter()
            .filter(|copy| name(&copy.volume) == copy.volume)
            .take(MAX_COPIES)
            .map(Copy::reported)
            .collect();
        // What cannot be read is not gone.
        copies.extend(self.copies.iter().filter(|known| report.unreadable.contains(&known.volume)).cloned());
        for copy in copies.iter_mut().filter(|copy| !copy.is_in_place()) {
            // An agent measures again after its restart.
            if let Some(known) = self.copies.iter().find(|known| known.id() == copy.id() && !known.is_in_place()) {
                copy.expires = known.expires;
                copy.measurement = copy.measurement.take().or_else(|| known.measurement.clone());
            }
        }
        for copy in copies.iter_mut().filter(|copy| copy.is_in_place()) {
            // It would change the record with every backup.
            copy.backup = None;
        }
        let is_short_of_room = report.is_short_of_room && copies.iter().any(|copy| !copy.is_in_place());
        Self { revision, copies, is_short_of_room }
    }
}

/// A copy, and its node.
#[derive(Debug, Clone, Copy)]
pub struct Placed<'a> {
    pub node: &'a str,
    pub copy: &'a Copy,
}

/// All inventories of a snapshot.
#[derive(Debug, Default)]
pub struct Inventories {
    pub by_node: BTreeMap<String, Inventory>,
    /// By volume, the nodes and positions of its copies.
    by_volume: BTreeMap<String, Vec<(String, usize)>>,
}

impl Inventories {
    pub fn of(snapshot: &Snapshot) -> Result<Self, DecodeError> {
        let mut all = Self::default();
        for (node, inventory) in INVENTORIES.all(snapshot)? {
            if snapshot.find("nodes", "", node).is_some() {
                for (index, copy) in inventory.copies.iter().enumerate() {
                    all.by_volume.entry(copy.volume.clone()).or_default().push((node.to_owned(), index));
                }
                all.by_node.insert(node.to_owned(), inventory);
            }
        }
        Ok(all)
    }

    pub fn all(&self) -> impl Iterator<Item = Placed<'_>> {
        self.by_node.iter().flat_map(|(node, inventory)| inventory.copies.iter().map(move |copy| Placed { node, copy }))
    }

    /// `None` unless the volume is node-local.
    pub fn of_volume<'a>(&'a self, snapshot: &'a Snapshot, name: &str) -> Option<Volume<'a>> {
        let record = snapshot.find("persistentvolumes", "", name)?;
        let object: &Object = record.object();
        let node = object.annotation(node_volumes::NODE)?;
        let placed = |(node, index): &'a (String, usize)| Placed { node, copy: &self.by_node[node].copies[*index] };
        Some(Volume {
            object,
            node,
            current: Current::of(object),
            copies: self.by_volume.get(name).into_iter().flatten().map(placed).collect(),
            is_fresh: is_up(snapshot, node)
                && self.by_node.get(node).is_some_and(|inventory| inventory.revision >= record.revision().0),
        })
    }
}

pub fn is_up(snapshot: &Snapshot, node: &str) -> bool {
    snapshot.find("nodes", "", node).is_some_and(|record| is_ready(record))
}

/// A node-local volume with all its known copies.
pub struct Volume<'a> {
    pub object: &'a Object,
    /// Empty while a restore has taken it off its node.
    pub node: &'a str,
    pub current: Option<Current>,
    pub copies: Vec<Placed<'a>>,
    /// Its node is ready, and has reported since the volume last changed.
    pub is_fresh: bool,
}

impl<'a> Volume<'a> {
    /// As `NAMESPACE/NAME`.
    pub fn claim(&self) -> String {
        ["namespace", "name"].map(|field| self.object.text(&["spec", "claimRef", field])).join("/")
    }

    /// The directory that its Pods would mount.
    pub fn own(&self) -> Option<&'a Copy> {
        self.copies
            .iter()
            .find(|placed| placed.node == self.node && placed.copy.is_in_place())
            .map(|placed| placed.copy)
    }

    pub fn admits(&self, own: &Copy) -> bool {
        self.current.as_ref().is_none_or(|current| current.admits(self.node, own.stored_identity()))
    }

    /// Whether its node certainly has the current copy in place.
    pub fn is_at_home(&self) -> bool {
        self.is_fresh && self.own().is_some_and(|own| self.relation(own) == Relation::Same)
    }

    /// What a copy is to the current one.
    pub fn relation(&self, copy: &Copy) -> Relation {
        self.current.as_ref().map_or(Relation::Unknown, |current| copy.identity.relation_to(&current.identity))
    }

    /// All copies but the one that is in service.
    pub fn spare(&self) -> impl Iterator<Item = Placed<'a>> {
        let is_served =
            |placed: &Placed<'_>| placed.node == self.node && placed.copy.is_in_place() && self.admits(placed.copy);
        self.copies.iter().copied().filter(move |placed| !is_served(placed))
    }

    /// Another node that has the current copy in place.
    pub fn holder(&self) -> Option<Placed<'a>> {
        self.current.as_ref().filter(|current| current.is_up_to_date(self.node))?;
        self.spare().find(|placed| placed.copy.is_in_place() && self.relation(placed.copy) == Relation::Same)
    }
}
