//! Compares effective configurations: of two masters, or of one before and after a change.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use barque_process::files;
use barque_settings::BackupConfig;
use serde_json::{Value, json};

use super::document::{SECTIONS, chosen, file_options, sha256};
use super::tree;
use crate::extensions::Extensions;
use crate::server::ServerConfig;

/// The sections of [`ServerConfig`] that should be the same on all masters.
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
    COMPARED.into_iter().chain(Extensions::sections()).collect()
}

/// As [`digests_extended`], without later options.
pub fn digests(config: &ServerConfig) -> BTreeMap<String, String> {
    digests_extended(config, &Extensions::default())
}

/// A digest of each of [`compared_sections`] that is not at its default. Files count by content and
/// a machine's own paths not at all. Defaults are left out, so that versions with more options agree.
pub fn digests_extended(config: &ServerConfig, extensions: &Extensions) -> BTreeMap<String, String> {
    let mut sections = chosen(&extensions.document(config), &compared_sections());
    // Whether no section means no backups depends on `defaults`.
    let backups = BackupConfig { directory: PathBuf::new(), ..config.backups() };
    let backups = extensions.document(&json!({"backup": backups}))["backup"].take();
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
pub fn same_sections(a: &ServerConfig, b: &ServerConfig) -> bool {
    let [a, b] = [a, b].map(|config| serde_json::to_value(config).unwrap_or_default());
    SECTIONS.into_iter().all(|section| a.get(section) == b.get(section))
}
