//! Readers of what earlier releases left on a node.

use serde_json::Value;

/// Drops the retired key `defaults` from the document of an agent's file.
pub(crate) fn options(document: &mut Value) {
    if let Some(options) = document.as_object_mut() {
        options.retain(|key, _| key != "defaults");
    }
}
