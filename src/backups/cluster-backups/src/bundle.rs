//! Collects what a sealed backup carries besides the objects.

use std::collections::BTreeMap;
use std::path::Path;

use barque_backup::Bundle;
use barque_config::ServerConfig;
use barque_config::cluster_settings::{OWN_FILES, file_options};
use barque_master_core::access;
use barque_pki::certificates::authority_key;
use barque_process::errors::chain;
use barque_process::files::{self, FileError};
use serde_json::Value;
use tracing::warn;

/// Options that describe this machine, and those whose files have a field of their own in the bundle.
const LEFT_OUT: &[&str] = &[
    "/id",
    "/name",
    "/dataDir",
    "/zone",
    "/role",
    "/api",
    "/cluster",
    "/members",
    "/fencing",
    "/addressHook",
    "/tls",
    "/frontProxy",
    "/storage/encryptionKeys",
    "/auth/serviceAccounts/signingKey",
];

/// Reads the files anew, because rotations change them while the master runs.
pub fn collect(config: &ServerConfig) -> Result<Bundle, FileError> {
    let read = |path: Option<&Path>| path.map(files::read_text).transpose();
    let front_proxy_ca = config.front_proxy.as_ref().map(|front| front.ca.as_path());
    let settings = portable(config.document());
    Ok(Bundle {
        ca: barque_pki::read_pem(&config.tls.ca)?,
        ca_key: read(config.authority_key().as_deref())?,
        front_proxy_ca: read(front_proxy_ca)?,
        front_proxy_ca_key: read(front_proxy_ca.and_then(authority_key).as_deref())?,
        service_account_key: read(access::signing_key(config).as_deref())?,
        encryption_keys: read(config.storage.encryption_keys.as_deref())?,
        files: named_files(&settings),
        settings,
    })
}

fn portable(mut settings: Value) -> Value {
    for (parent, name) in LEFT_OUT.iter().filter_map(|pointer| pointer.rsplit_once('/')) {
        if let Some(section) = settings.pointer_mut(parent).and_then(Value::as_object_mut) {
            section.remove(name);
        }
    }
    settings
}

/// A missing file, such as the bucket's credentials, is no reason to go without backups.
fn named_files(settings: &Value) -> BTreeMap<String, String> {
    let options = file_options().chain(OWN_FILES).map(|option| format!("/{}", option.replace('.', "/")));
    let pointers = options.flat_map(|pointer| match settings.pointer(&pointer) {
        Some(Value::Array(list)) => (0..list.len()).map(|index| format!("{pointer}/{index}")).collect(),
        _ => vec![pointer],
    });
    let mut found = BTreeMap::new();
    for pointer in pointers {
        let Some(path) = settings.pointer(&pointer).and_then(Value::as_str) else { continue };
        match files::read_text(Path::new(path)) {
            Ok(content) => {
                found.insert(pointer, content);
            }
            Err(error) => warn!(error = chain(&error), "the backup lacks a file that the configuration names"),
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn keys_and_named_files_are_carried_and_the_machine_is_not() {
        let directory = tempfile::tempdir().unwrap();
        let file = |name: &str| {
            std::fs::write(directory.path().join(name), name).unwrap();
            directory.path().join(name)
        };
        file("ca.key");
        let config = json!({
            "id": 1, "name": "m1", "dataDir": "/d", "api": {"listen": "0.0.0.0:1"}, "cluster": {"listen": "0.0.0.0:2"},
            "tls": {"ca": file("ca.crt"), "certificate": "c", "key": "k"},
            "storage": {"encryptionKeys": file("keys"), "reserveMib": 7},
            "auth": {"tokenFile": file("tokens"), "serviceAccounts": {"signingKey": file("new"), "verificationKeys": [file("old")]}},
            "backup": {"s3": {"credentialsFile": directory.path().join("missing")}},
        });
        let bundle = collect(&serde_json::from_value(config).unwrap()).unwrap();
        let keys = [&bundle.ca_key, &bundle.service_account_key, &bundle.encryption_keys].map(|key| key.as_deref());
        assert_eq!(keys, [Some("ca.key"), Some("new"), Some("keys")]);
        let expected = json!({"/auth/tokenFile": "tokens", "/auth/serviceAccounts/verificationKeys/0": "old"});
        assert_eq!(json!(bundle.files), expected);
        assert_eq!(bundle.settings["storage"]["reserveMib"], 7);
        assert!(LEFT_OUT.iter().all(|pointer| bundle.settings.pointer(pointer).is_none()));
    }
}
