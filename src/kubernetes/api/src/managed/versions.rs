//! Kinds that are served in two shapes. An entry names fields as its own version
//! does, so a write is looked at in both: who owns `targetCPUUtilizationPercentage`
//! of an autoscaler is in conflict with whoever changes it through `metrics`.

use std::sync::LazyLock;

use serde_json::{Map, Value};

use super::entries::Entry;
use crate::kinds;
use crate::object::Object;
use crate::resource::{Registry, Resource, split_api_version};
use crate::schema::{self, TypeDef};

/// The version of a kind that is not the one of the write.
pub(super) struct Other {
    written: &'static Resource,
    row: &'static Resource,
    api_version: String,
    pub typedef: Option<&'static TypeDef>,
}

impl Other {
    /// The other version of an object's kind, if one of the entries is in it.
    ///
    /// Ownership does not reach into another group, as upstream: the entries of
    /// an Event that is written through the other one are taken out.
    pub fn among(entries: &mut Vec<Entry>, object: &Object) -> Option<Self> {
        let row_of = |api_version: &str| -> Option<&'static Resource> {
            static KINDS: LazyLock<Registry> = LazyLock::new(kinds::builtin);
            let (group, version) = split_api_version(api_version);
            KINDS.by_kind(group, version, object.kind()).map(|row| &**row)
        };
        let own = object.api_version();
        let row =
            entries.iter().filter(|entry| entry.api_version != own).find_map(|entry| row_of(&entry.api_version))?;
        let written = row_of(own).filter(|written| written.storage == row.storage)?;
        let typedef = schema::builtin().kind(&row.group, &row.version, &row.kind);
        let other = Self { written, row, api_version: row.api_version(), typedef };
        if written.group != row.group {
            entries.retain(|entry| !other.has(entry));
            return None;
        }
        Some(other)
    }

    /// Whether an entry is in this version.
    pub fn has(&self, entry: &Entry) -> bool {
        entry.api_version == self.api_version
    }

    /// From the version of the write to this one.
    pub fn there(&self, object: Map<String, Value>) -> Map<String, Value> {
        convert(object, self.written, self.row)
    }

    /// From this version to that of the write.
    pub fn back(&self, object: Map<String, Value>) -> Map<String, Value> {
        convert(object, self.row, self.written)
    }
}

fn convert(object: Map<String, Value>, from: &Resource, to: &Resource) -> Map<String, Value> {
    let steps = [from.conversion.map(|way| way.to_storage), to.conversion.map(|way| way.from_storage)];
    steps.into_iter().flatten().fold(Object(object), |object, step| step(object)).0
}
