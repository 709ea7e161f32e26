//! What a backup carries besides the objects: the CA, keys and settings.

use std::collections::BTreeMap;
use std::path::Path;

use barque_process::files::{self, FileError};
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The files and settings that a new master needs to continue a cluster. Certificates and keys are PEM.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Bundle {
    /// The cluster's CA; two of them during a rotation.
    pub ca: String,
    /// Its key, if the master had it.
    pub ca_key: Option<String>,
    /// The front proxy's CA.
    pub front_proxy_ca: Option<String>,
    /// Its key, if the master had it.
    pub front_proxy_ca_key: Option<String>,
    /// The key that signs service account tokens.
    pub service_account_key: Option<String>,
    /// The content of `storage.encryptionKeys`.
    pub encryption_keys: Option<String>,
    /// The master's effective configuration, without the options that describe its machine or name the files above.
    pub settings: Value,
    /// The contents of the files that `settings` names, by the JSON pointer of the option.
    pub files: BTreeMap<String, String>,
}

impl Bundle {
    /// Writes the files that the settings name into a directory, and returns the settings with their new paths.
    pub fn unpack_settings(&self, directory: &Path) -> Result<Value, FileError> {
        let mut settings = self.settings.clone();
        for (pointer, content) in &self.files {
            let Some(option) = settings.pointer_mut(pointer) else { continue };
            let name = pointer.trim_start_matches('/').replace(|c: char| !c.is_ascii_alphanumeric(), "-");
            let path = directory.join(name);
            files::create_dir(directory)?;
            files::write_secret(&path, content.as_bytes())?;
            *option = Value::String(path.to_string_lossy().into_owned());
        }
        Ok(settings)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn settings_name_the_unpacked_files() {
        let files = [("/auth/tokenFile", "t,u,1"), ("/audit/policyFile", "of a removed option")];
        let bundle = Bundle {
            settings: json!({"auth": {"tokenFile": "/old/tokens.csv"}, "defaults": 3}),
            files: files.map(|(pointer, content)| (pointer.to_owned(), content.to_owned())).into(),
            ..Bundle::default()
        };
        let directory = tempfile::tempdir().unwrap();
        let settings = bundle.unpack_settings(directory.path()).unwrap();
        let path = directory.path().join("auth-tokenFile");
        assert_eq!(settings, json!({"auth": {"tokenFile": path}, "defaults": 3}));
        assert_eq!(std::fs::read_to_string(&path).unwrap(), "t,u,1");
        assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 1);
    }
}
