//! The document of the cluster's settings, and what it may contain.
//!
//! It never names a path or a program. An option that names a file in `server.yaml` holds
//! `{"content": TEXT}` here, or `{"sha256": DIGEST}` where a secret is hidden.

use std::path::{Path, PathBuf};

use barque_input::Problem;
use barque_process::errors::chain;
use barque_process::files;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use crate::server::ServerConfig;
use crate::tree::{self, Tree};
use crate::{LoadBalancersConfig, migrate};

/// The sections of [`ServerConfig`] that the cluster can hold.
pub const SECTIONS: [&str; 17] = [
    "acme",
    "admission",
    "audit",
    "auth",
    "autoscaling",
    "backup",
    "failover",
    "images",
    "ingress",
    "loadBalancers",
    "nodes",
    "notifications",
    "ports",
    "publish",
    "vip",
    "volumes",
    "wireguard",
];

/// Options whose file may hold a credential.
const SECRET_FILES: [&str; 9] = [
    "admission.imagePolicy.kubeconfig",
    "auth.authorization.webhook.kubeconfig",
    "auth.tokenFile",
    "auth.tokenWebhook.kubeconfig",
    "backup.s3.credentialsFile",
    "backup.volumes.credentialsFile",
    "notifications.receiversFile",
    "publish.dns.keyFile",
    "volumes.ceph.keyFile",
];
const CA_FILES: [&str; 5] =
    ["acme.caFile", "auth.oidc.caFile", "auth.requestHeader.ca", "backup.s3.caFile", "notifications.caFile"];
const POLICY_FILES: [&str; 2] = ["audit.policyFile", "auth.authenticationConfig"];
/// Options that name a file to read, or a list of them, and that only a master's own file can set.
pub const OWN_FILES: [&str; 5] = [
    "auth.authorization.configFile",
    "auth.serviceAccounts.signingKey",
    "auth.serviceAccounts.verificationKeys",
    "scheduler.configFile",
    "storage.encryptionKeys",
];
/// Options of [`SECTIONS`] that name a place on one machine, or a file that names others.
pub(super) const MACHINE_OPTIONS: [&str; 5] = [
    "audit.logFile",
    "auth.authorization.configFile",
    "auth.serviceAccounts.signingKey",
    "auth.serviceAccounts.verificationKeys",
    "backup.directory",
];
/// An option that is added later and named like this is refused until it is listed above.
const PATH_SUFFIXES: [&str; 6] = ["File", "Directory", ".directory", "Command", ".command", ".kubeconfig"];
const MAX_BYTES: usize = 256 << 10;
/// Options that open ports, so that they are off unless set. A new cluster has them on.
const NEW_CLUSTER: [&str; 3] = ["ingress.enabled", "loadBalancers.enabled", "ports.allAddresses"];
/// In a master's data directory.
pub(super) const DIRECTORY: &str = "settings";

/// The options that name a file whose content the cluster can hold.
pub fn file_options() -> impl Iterator<Item = &'static str> {
    SECRET_FILES.into_iter().chain(CA_FILES).chain(POLICY_FILES)
}

fn is_file(option: &str) -> bool {
    file_options().any(|known| known == option)
}

pub(super) fn sha256(bytes: &[u8]) -> String {
    Sha256::digest(bytes).iter().fold(String::new(), |hex, byte| hex + &format!("{byte:02x}"))
}

/// Those of the sections that a whole document has, without options that have their default.
pub(super) fn chosen(document: &Value, defaults: &Value, sections: &[&str]) -> Tree {
    let both = document.as_object().zip(defaults.as_object());
    let mut chosen = both.map(|(own, defaults)| tree::without_defaults(own, defaults)).unwrap_or_default();
    chosen.retain(|section, _| sections.contains(&section.as_str()));
    for option in MACHINE_OPTIONS {
        tree::remove(&mut chosen, option);
    }
    chosen
}

/// Removes from the document of a master's file all that the cluster can hold, except `vip: null`.
pub fn keep_machine_options(document: &mut Value) {
    let Some(own) = document.as_object_mut() else { return };
    let kept = MACHINE_OPTIONS.map(|option| (option, tree::remove(own, option)));
    own.retain(|section, value| !SECTIONS.contains(&section.as_str()) || section == "vip" && value.is_null());
    for (option, value) in kept {
        if let Some(value) = value.filter(|value| *value != json!([])) {
            tree::set(own, option, value);
        }
    }
}

/// The cluster's settings. Not `Debug`: they hold secrets.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ClusterSettings(Tree);

impl ClusterSettings {
    /// What a new cluster has before anybody has chosen anything.
    pub fn for_new_cluster() -> Self {
        let mut settings = Self::default();
        for option in NEW_CLUSTER {
            settings.set(option, Value::Bool(true));
        }
        settings
    }

    /// Whether these only switch on what is on in a new cluster, as the first settings of every release do.
    pub fn is_seed(&self) -> bool {
        let defaults = ServerConfig::blank().with_effective_values().document();
        let is_on = |option: &str| {
            NEW_CLUSTER.contains(&option)
                || migrate::RETIRED.contains(&option)
                || defaults.pointer(&format!("/{}", option.replace('.', "/"))) == Some(&Value::Bool(true))
        };
        !self.0.is_empty() && self.options().iter().all(|(option, value)| **value == true && is_on(option))
    }

    /// The options of a master's file that the cluster can hold and that are no defaults.
    /// Retired keys are not among them. Files are still paths; see [`Self::read_files`].
    pub fn chosen_in(document: &Value) -> Self {
        let mut defaults = ServerConfig::blank().document();
        defaults["loadBalancers"] = json!(LoadBalancersConfig::default());
        Self(chosen(document, &defaults, &SECTIONS))
    }

    /// As [`Self::chosen_in`], for a configuration.
    pub fn of(config: &ServerConfig) -> Self {
        Self::chosen_in(&config.document())
    }

    /// The value of an option or a section, such as `loadBalancers.pools`.
    pub fn get(&self, option: &str) -> Option<&Value> {
        tree::get(&self.0, option)
    }

    /// Sets an option or a section; null removes it.
    pub fn set(&mut self, option: &str, value: Value) {
        if value.is_null() {
            tree::remove(&mut self.0, option);
        } else {
            tree::set(&mut self.0, option, value);
        }
    }

    /// Adds the options of `other` that are not set. A file counts as one option.
    pub fn add_missing(&mut self, other: &Self) {
        let mut more = other.clone();
        for option in file_options().filter(|option| self.get(option).is_some()) {
            more.set(option, Value::Null);
        }
        tree::fill(&mut self.0, &more.0);
    }

    /// Every option with its value, by name.
    pub fn options(&self) -> Vec<(String, &Value)> {
        tree::leaves(&self.0, is_file)
    }

    /// The options that were added, changed or removed since `before`.
    pub fn changes_since(&self, before: &Self) -> Vec<String> {
        let all = self.options().into_iter().chain(before.options()).map(|(option, _)| option);
        let mut changed: Vec<String> = all.filter(|option| self.get(option) != before.get(option)).collect();
        changed.sort();
        changed.dedup();
        changed
    }

    /// Each file's option and content.
    pub fn files(&self) -> Vec<(&'static str, &str)> {
        file_options().filter_map(|option| Some((option, self.get(option)?.get("content")?.as_str()?))).collect()
    }

    /// Replaces each path with the content of that file on this machine.
    pub fn read_files(&mut self) -> Result<(), Problem> {
        for option in file_options() {
            let Some(path) = self.get(option).and_then(Value::as_str) else { continue };
            let content = files::read_text(Path::new(path)).map_err(|error| Problem::new(option, chain(&error)))?;
            self.set(option, json!({"content": content}));
        }
        Ok(())
    }

    /// A copy with digests in place of the files that may hold credentials.
    pub fn without_secrets(&self) -> Self {
        let mut hidden = self.clone();
        for (option, content) in self.files().into_iter().filter(|(option, _)| SECRET_FILES.contains(option)) {
            hidden.set(option, json!({"sha256": sha256(content.as_bytes())}));
        }
        hidden
    }

    /// Puts back the files that [`Self::without_secrets`] hid in `source`.
    pub fn take_secrets_from(&mut self, source: &Self) {
        for (option, content) in source.files() {
            if self.get(option) == Some(&json!({"sha256": sha256(content.as_bytes())})) {
                self.set(option, json!({"content": content}));
            }
        }
    }

    /// Checks that only the cluster's options are set, and no path. Types and values are checked after a merge.
    pub fn check(&self) -> Result<(), Problem> {
        const OWN_FILE: &str = "is set only in a machine's own file";
        let is_held = |section: &str| SECTIONS.contains(&section) || migrate::is_retired_section(section);
        if let Some(section) = self.0.keys().find(|section| !is_held(section)) {
            let message = format!("is unknown, or {OWN_FILE}; the cluster holds {}", SECTIONS.join(", "));
            return Err(Problem::new(section, message));
        }
        if let Some(option) = MACHINE_OPTIONS.into_iter().find(|option| self.get(option).is_some()) {
            return Err(Problem::new(option, format!("names a path, so it {OWN_FILE}")));
        }
        for (option, value) in self.options() {
            let is_above = |known: &str| known.strip_prefix(option.as_str()).is_some_and(|rest| rest.starts_with('.'));
            if is_file(&option) {
                check_file(&option, value)?;
            } else if PATH_SUFFIXES.iter().any(|suffix| option.ends_with(suffix)) {
                return Err(Problem::new(&option, format!("is unknown, or names a path or a program and {OWN_FILE}")));
            } else if !value.is_object() && file_options().chain(MACHINE_OPTIONS).any(is_above) {
                // Serde would read a list as the section's fields in order, paths among them.
                return Err(Problem::new(&option, "must be a section of options"));
            }
        }
        if json!(self).to_string().len() > MAX_BYTES {
            return Err(Problem::new("", format!("the settings and their files exceed {} KiB", MAX_BYTES >> 10)));
        }
        Ok(())
    }

    /// The options to which the document of a master's file gives another value.
    pub fn overridden_by(&self, document: &Value) -> Vec<String> {
        let Some(own) = document.as_object() else { return Vec::new() };
        let mut options = self.options();
        options.retain(|(option, value)| **value != json!({}) && tree::get(own, option).is_some_and(|it| it != *value));
        options.into_iter().map(|(option, _)| option).collect()
    }

    /// Merges these settings under the document of a master's file. Files become paths in its data directory.
    pub fn underlay(&self, document: &mut Value, data_dir: &Path) {
        let Some(own) = document.as_object_mut() else { return };
        let path = |path: PathBuf| Value::from(path.to_string_lossy().into_owned());
        let mut resolved = self.clone();
        for (option, content) in self.files() {
            resolved.set(option, path(file_path(data_dir, option, content)));
        }
        if self.get("audit").is_some() {
            resolved.set("audit.logFile", path(data_dir.join("audit").join("audit.log")));
        }
        tree::fill(own, &resolved.0);
    }

    /// Removes from the document of a master's file the options that these settings have.
    pub fn remove_from(&self, document: &mut Value) {
        let Some(own) = document.as_object_mut() else { return };
        for (option, _) in self.options() {
            tree::remove(own, &option);
        }
    }
}

fn check_file(option: &str, value: &Value) -> Result<(), Problem> {
    let content = value.as_object().filter(|fields| fields.len() == 1).and_then(|fields| fields.get("content"));
    match content.and_then(Value::as_str) {
        None => Err(Problem::new(option, format!("needs a file's content: `barque cluster config set {option}=FILE`"))),
        Some(text) if CA_FILES.contains(&option) && !text.contains("-----BEGIN CERTIFICATE-----") => {
            Err(Problem::new(option, "the file holds no certificate in PEM"))
        }
        Some(_) => Ok(()),
    }
}

/// Where a master keeps a file. Other content gets another path, so a file never changes under a running master.
pub(super) fn file_path(data_dir: &Path, option: &str, content: &str) -> PathBuf {
    data_dir.join(DIRECTORY).join(format!("{option}-{}", &sha256(content.as_bytes())[..16]))
}
