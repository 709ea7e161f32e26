//! Settings that `barque dev --config` applies to every master.

use std::path::Path;

use barque_input::Problem;
use serde_json::Value;

use crate::cluster_settings::{OWN_FILES, file_options};
use crate::server::ServerConfig;
use crate::tree::{self, Tree};
use crate::{ConfigError, Source};

/// What `barque dev` decides for each master.
const RESERVED: [&str; 12] =
    ["id", "name", "dataDir", "zone", "role", "api", "cluster", "members", "tls", "frontProxy", "vip", "upgrades"];

/// Sections that `barque dev --config FILE` puts in place of each master's own.
#[derive(Debug, Clone, PartialEq)]
pub struct MasterOverlay {
    /// The file's sections over the defaults. A section that is changed here is applied too.
    pub config: ServerConfig,
    named: Vec<String>,
}

impl Default for MasterOverlay {
    fn default() -> Self {
        Self { config: ServerConfig::blank(), named: Vec::new() }
    }
}

fn sections(config: &ServerConfig) -> Tree {
    if let Value::Object(sections) = config.document() { sections } else { Tree::new() }
}

impl MasterOverlay {
    /// Reads a file; relative paths in it are relative to its directory.
    ///
    /// # Errors
    /// When it cannot be read or has another shape.
    pub fn read(path: &Path) -> Result<Self, ConfigError> {
        let directory = path.parent().unwrap_or(Path::new("."));
        Source::read(path, &[])?.parse_with(|document| Self::parse(document, directory))
    }

    fn parse(document: Value, directory: &Path) -> Result<Self, Problem> {
        let mut own: Tree = barque_input::from_value(document)?;
        // What `defaults` implies is in the settings of every new cluster.
        own.retain(|section, value| !value.is_null() && section != "defaults");
        if let Some(section) = RESERVED.into_iter().find(|section| own.contains_key(*section)) {
            return Err(Problem::new(section, "is chosen by `barque dev`"));
        }
        let named = own.keys().cloned().collect();
        own.extend(sections(&ServerConfig::blank()).into_iter().filter(|(name, _)| RESERVED.contains(&name.as_str())));
        let resolve = |file: &mut Value| {
            if let Some(path) = file.as_str().map(|name| directory.join(name)) {
                *file = std::path::absolute(&path).unwrap_or(path).to_string_lossy().into();
            }
        };
        for option in file_options().chain(OWN_FILES) {
            let Some(mut value) = tree::get(&own, option).cloned() else { continue };
            match &mut value {
                Value::Array(files) => files.iter_mut().for_each(resolve),
                file => resolve(file),
            }
            tree::set(&mut own, option, value);
        }
        Ok(Self { config: ServerConfig::parse(Value::Object(own))?, named })
    }

    /// Whether the file has a section, such as `podNetworks`.
    pub fn has(&self, section: &str) -> bool {
        self.named.iter().any(|name| name == section)
    }

    /// Replaces the sections of a configuration. A relative `audit.logFile` or `backup.directory`
    /// lies in the master's data directory.
    ///
    /// # Errors
    /// When the configuration has a path that is not text.
    pub fn apply(&self, config: &mut ServerConfig) -> Result<(), ConfigError> {
        let mut own = self.config.clone();
        if let Some(audit) = &mut own.audit {
            audit.log_file = config.data_dir.join(&audit.log_file);
        }
        if let Some(backup) = &mut own.backup {
            backup.directory = backup.chosen_directory().map(|path| config.data_dir.join(path)).unwrap_or_default();
        }
        let (mut merged, blank) = (sections(config), sections(&ServerConfig::blank()));
        merged.retain(|name, _| !self.has(name));
        merged.extend(sections(&own).into_iter().filter(|(name, value)| blank.get(name) != Some(value)));
        *config = ServerConfig::parse(Value::Object(merged))
            .map_err(|problem| ConfigError::Option { option: "--config", problem: problem.to_string() })?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn overlay(yaml: &str) -> Result<MasterOverlay, Problem> {
        MasterOverlay::parse(serde_yaml::from_str(yaml).unwrap(), Path::new("/overlay"))
    }

    #[test]
    fn sections_are_replaced_and_paths_resolved() {
        let mut overlay = overlay(
            "{controllers: [job], fencing: {command: [/bin/fence]}, connections: {}, log: null, defaults: 4, \
             audit: {policyFile: p, logFile: l}, auth: {serviceAccounts: {verificationKeys: [k]}}}",
        )
        .unwrap();
        overlay.config.ingress.gateway_api = true;
        let mut config = ServerConfig { id: 2, data_dir: "/data".into(), ..ServerConfig::blank() };
        (config.connections.drain_delay_ms, config.log.json) = (1, true);
        overlay.apply(&mut config).unwrap();
        assert_eq!((config.id, config.log.json, config.connections.drain_delay_ms), (2, true, 3_000));
        assert_eq!((config.ingress.gateway_api, config.ingress.enabled), (true, None));
        assert_eq!(config.duties, ["job"]);
        assert_eq!(config.fencing.command, ["/bin/fence"]);
        assert_eq!(config.auth.service_accounts.verification_keys, [Path::new("/overlay/k")]);
        let audit = config.audit.unwrap();
        assert_eq!([audit.policy_file, audit.log_file], [Path::new("/overlay/p"), Path::new("/data/l")]);
    }

    #[test]
    fn a_machines_identity_and_unknown_options_are_refused() {
        for (yaml, option) in [("name: m", "name"), ("log: {colour: a}", "log.colour")] {
            assert_eq!(overlay(yaml).unwrap_err().option, option);
        }
    }
}
