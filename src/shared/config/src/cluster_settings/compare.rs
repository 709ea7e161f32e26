//! Compares effective configurations: of two masters, or of one before and after a change.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use barque_process::files;
use barque_settings::BackupConfig;
use serde_json::{Value, json};

use super::document::{chosen, file_options, held_sections, later_sections, sha256};
use super::tree;
use crate::master::MasterConfig;

/// The sections of [`ServerConfig`](crate::ServerConfig) that should be the same on all masters.
pub const COMPARED: [&str; 17] = [
    "acme",
    "addressHook",
    "admission",
    "audit",
    "auth",
    "autoscaling",
    "backup",
    "defaults",
    "failover",
    "ingress",
    "loadBalancers",
    "podNetworks",
    "publish",
    "services",
    "vip",
    "volumes",
    "wireguard",
];

/// [`COMPARED`] and the later sections.
pub fn compared_sections() -> Vec<&'static str> {
    COMPARED.into_iter().chain(later_sections()).collect()
}

impl MasterConfig {
    /// A digest of each of [`compared_sections`] that is not at its default. Files count by content and
    /// a machine's own paths not at all. Defaults are left out, so that versions with more options agree.
    pub fn digests(&self) -> BTreeMap<String, String> {
        let mut sections = chosen(&self.document(), &compared_sections());
        // Whether no section means no backups depends on `defaults`.
        let backups = BackupConfig { directory: PathBuf::new(), ..self.backups() };
        let backups = json!(backups);
        if let (Some(own), Some(defaults)) = (backups.as_object(), json!(BackupConfig::default()).as_object()) {
            sections.insert("backup".to_owned(), Value::Object(tree::without_defaults(own, defaults)));
        }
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
        held_sections().into_iter().all(|section| own.get(section) == other.get(section))
    }
}
