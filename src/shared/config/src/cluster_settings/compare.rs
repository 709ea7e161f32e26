//! Compares effective configurations: of two masters, or of one before and after a change.

use std::collections::BTreeMap;
use std::path::Path;

use barque_process::files;
use serde_json::{Value, json};

use super::document::{SECTIONS, chosen, file_options, sha256};
use crate::server::ServerConfig;
use crate::tree;

/// The sections that should be the same on all masters, by name.
pub fn compared_sections() -> Vec<&'static str> {
    let mut sections: Vec<_> = SECTIONS.into_iter().chain(["addressHook", "podNetworks", "services"]).collect();
    sections.sort_unstable();
    sections
}

impl ServerConfig {
    /// A digest of each of [`compared_sections`] that is not at its default. Files count by content and
    /// a machine's own paths not at all. Defaults are left out, so that versions with more options agree.
    pub fn digests(&self) -> BTreeMap<String, String> {
        let (mut own, defaults) = (self.with_effective_values(), Self::blank().with_effective_values());
        own.omit_default_plugin();
        let mut sections = chosen(&own.document(), &defaults.document(), &compared_sections());
        // The command may differ between zones, but a leader without any would move no floating IP.
        if let Some(hook) = sections.get_mut("addressHook") {
            *hook = json!(true);
        }
        for option in file_options() {
            let Some(path) = tree::get(&sections, option).and_then(Value::as_str).map(Path::new) else { continue };
            // Reading a pipe would block.
            let content = if path.is_file() { files::read_text(path).ok() } else { None };
            tree::set(&mut sections, option, json!(content));
        }
        let digest = |value: &Value| sha256(value.to_string().as_bytes())[..16].to_owned();
        sections.iter().map(|(section, value)| (section.clone(), digest(value))).collect()
    }

    /// Whether two configurations of a master agree in all that the cluster can hold.
    pub fn has_same_settings(&self, other: &Self) -> bool {
        let (own, other) = (self.document(), other.document());
        SECTIONS.into_iter().all(|section| own.get(section) == other.get(section))
    }
}
