//! Turns a backup's CA, keys and settings into the files of a master with this machine's identity.

use std::path::Path;

use barque_api::world::World;
use barque_backup::Bundle;
use barque_config::ServerConfig;
use barque_config::cluster_settings::{self, ClusterSettings};
use barque_master_core::policy_files;
use barque_model::member::MemberRole;
use barque_pki::certificates::FRONT_PROXY_AUTHORITY;
use barque_pki::{Authority, CertificatePaths, SERVICE_ACCOUNT_KEY, Subject};
use barque_process::files;
use barque_raft::recovery::RecoveryError;
use barque_raft_model::options::Member;
use barque_settings_rollout::read_settings;
use barque_store::MasterId;
use serde_json::{Value, json};

use super::Restore;
use super::source::Opened;
use crate::error::Error;
use crate::master::{self, ENCRYPTION_KEYS, Identity, Newcomer, PKI, Place};

/// In `pki`, for the files that the old master's configuration named.
const NAMED_FILES: &str = "restored";

/// Writes everything but the objects, the kubeconfig and `server.yaml`, over what an earlier attempt left.
/// Returns the effective configuration, which is checked, and the cluster's part of it.
pub(super) fn write(
    restore: &Restore,
    backup: &Opened,
    identity: &Identity,
    place: &Place,
) -> Result<(ServerConfig, ClusterSettings), Error> {
    let bundle = &backup.bundle;
    let pki = std::path::absolute(&place.dir).map_err(Error::file("find", &place.dir))?.join(PKI);
    let old = bundle.unpack_settings(&pki.join(NAMED_FILES))?;
    let newcomer = Newcomer {
        id: backup.objects.new_member_id().0,
        name: &identity.name,
        zone: &identity.zone,
        role: MemberRole::Voter,
        advertise: barque_config::advertised(&identity.address, place.cluster_listen.port())?,
        networks: barque_admin::join::ClusterNetworks::default(),
        has_front_proxy: bundle.front_proxy_ca.is_some(),
        has_encryption_keys: bundle.encryption_keys.is_some(),
        // Unless the old master did.
        allows_upgrades: false,
    };
    let machine = master::configuration(place, newcomer)?;
    let stored = read_settings(backup.objects.snapshot()).map_err(|error| RecoveryError::Refused(error.to_string()))?;
    let stored = stored.unwrap_or_default();
    let (config, settings) = configure(&machine, old, &stored, restore, &backup.overrides)?;

    write_keys(bundle, &pki)?;
    issue_certificates(&config, identity, &pki)?;
    barque_pki::trust::remember(&config.data_dir, &backup.objects.header().cluster_id, &bundle.ca)?;
    if settings == stored {
        cluster_settings::inherit(&config.data_dir, &settings)?;
    } else {
        cluster_settings::propose(&config.data_dir, &settings, "restore")?;
    }
    // Only now are the files there that the options name.
    barque_master_core::options::check(&config)?;
    policy_files::check(&config, false).map_err(Error::BackupSettings)?;
    Ok((config, settings))
}

/// As [`write`], for a master in a temporary directory whose ports are never opened.
pub(super) fn write_trial(backup: &Opened, directory: &Path) -> Result<ServerConfig, Error> {
    let place = Place { dir: directory.to_owned(), data_dir: directory.join("data"), ..Place::default() };
    let identity =
        Identity { name: "drill".to_owned(), address: "127.0.0.1".to_owned(), also: Vec::new(), zone: String::new() };
    Ok(write(&Restore { vip: Some(None), ..Restore::default() }, backup, &identity, &place)?.0)
}

/// The new master as the cluster's only member.
pub(super) fn member(config: &ServerConfig) -> Member {
    Member {
        id: MasterId(config.id),
        name: config.name.clone(),
        address: config.cluster.advertise.clone().unwrap_or_default(),
        zone: config.zone.clone(),
        ..Member::default()
    }
}

/// Merges this machine's options, the `old` master's others, the cluster's settings and the flags.
fn configure(
    machine: &ServerConfig,
    old: Value,
    stored: &ClusterSettings,
    restore: &Restore,
    overrides: &[(&str, Value)],
) -> Result<(ServerConfig, ClusterSettings), Error> {
    let mut document = json!(machine);
    if let (Some(all), Value::Object(old)) = (document.as_object_mut(), old) {
        all.extend(old);
    }
    document["storage"]["encryptionKeys"] = json!(machine.storage.encryption_keys);
    let mut settings = with_file_options(stored, &document, machine).unwrap_or_else(|| stored.clone());
    // The default place of the cluster's audit log was in the old data directory.
    if settings.get("audit").is_some()
        && let Some(audit) = document.get_mut("audit").and_then(Value::as_object_mut)
        && audit.get("logFile").and_then(Value::as_str).is_some_and(|path| path.ends_with("/audit/audit.log"))
    {
        audit.remove("logFile");
    }
    for (option, value) in overrides {
        // Also from the file, whatever the cluster holds.
        settings.set(option, Value::Bool(true));
        settings.remove_from(&mut document);
        settings.set(option, value.clone());
    }
    settings.remove_from(&mut document);
    settings.underlay(&mut document, &machine.data_dir);
    let mut config = ServerConfig::parse(document).map_err(Error::BackupSettings)?;
    if let Some(vip) = restore.vip {
        config.vip = vip;
        settings.set("vip", json!(vip));
    }
    if let Some(pools) = &restore.pools {
        config.load_balancers.pools.clone_from(pools);
        settings.set("loadBalancers.pools", if pools.is_empty() { Value::Null } else { json!(pools) });
    }
    Ok((config, settings))
}

/// Adds to the cluster's settings what only the old master's file said, so that masters which join
/// inherit it. `None` if the cluster cannot hold that: it then stays in the new master's file.
fn with_file_options(stored: &ClusterSettings, document: &Value, machine: &ServerConfig) -> Option<ClusterSettings> {
    // The document spells out the defaults of each section that is in use.
    let mut bare = json!(machine);
    cluster_settings::keep_machine_options(&mut bare);
    stored.underlay(&mut bare, &machine.data_dir);
    let spelled_out = ServerConfig::parse(bare).map(|config| config.document());
    let implied = spelled_out.map(|document| ClusterSettings::chosen_in(&document)).unwrap_or_default();

    let mut own = document.clone();
    stored.remove_from(&mut own);
    let mut added = ClusterSettings::chosen_in(&own);
    for (option, value) in implied.options() {
        if added.get(&option) == Some(value) {
            added.set(&option, Value::Null);
        }
    }
    added.read_files().ok()?;
    let mut both = stored.clone();
    both.add_missing(&added);
    both.check().is_ok().then_some(both)
}

fn write_keys(bundle: &Bundle, pki: &Path) -> Result<(), Error> {
    files::create_dir(pki)?;
    for (name, content) in [
        ("ca.key", &bundle.ca_key),
        (SERVICE_ACCOUNT_KEY, &bundle.service_account_key),
        (ENCRYPTION_KEYS, &bundle.encryption_keys),
    ] {
        if let Some(content) = content {
            files::write_secret(&pki.join(name), content.as_bytes())?;
        }
    }
    files::write(&pki.join("ca.crt"), bundle.ca.as_bytes())?;
    if let (Some(ca), Some(key)) = (&bundle.front_proxy_ca, &bundle.front_proxy_ca_key) {
        let directory = pki.join(FRONT_PROXY_AUTHORITY);
        files::create_dir(&directory)?;
        files::write_secret(&directory.join("ca.key"), key.as_bytes())?;
        files::write(&directory.join("ca.crt"), ca.as_bytes())?;
    }
    Ok(())
}

fn issue_certificates(config: &ServerConfig, identity: &Identity, pki: &Path) -> Result<(), Error> {
    let now = World::system().now();
    let names: Vec<String> = [identity.address.clone(), identity.name.clone()]
        .into_iter()
        .chain(identity.also.iter().cloned())
        .chain(config.services.api_address())
        .chain(config.vip.map(|vip| vip.to_string()))
        .collect();
    // Not `ensure`, which would keep the certificate of an earlier attempt for another member id.
    let ca = Authority::open(&config.tls.ca, &pki.join("ca.key"))?;
    let (certificate, key) = ca.reissue(None, &Subject::master(config.id, &names), now)?;
    files::write_secret(&config.tls.key, key.as_bytes())?;
    files::write(&config.tls.certificate, certificate.as_bytes())?;
    if config.front_proxy.is_some() {
        // A new one if the backup lacks its key. Extension API servers learn it from a ConfigMap.
        let front_ca = Authority::open_or_create(&pki.join(FRONT_PROXY_AUTHORITY), now)?;
        front_ca.ensure(&CertificatePaths::new(pki, "front-proxy"), &Subject::front_proxy(), now)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn machine() -> ServerConfig {
        let yaml = "{id: 103, name: new, dataDir: /new, api: {listen: '0.0.0.0:6443'}, \
                    cluster: {listen: '0.0.0.0:6444', advertise: '192.0.2.7:6444'}, \
                    tls: {ca: a, certificate: b, key: c}, storage: {encryptionKeys: /new/keys}}";
        serde_yaml::from_str(yaml).unwrap()
    }

    #[test]
    fn the_old_masters_options_become_the_clusters_and_flags_win() {
        let directory = tempfile::tempdir().unwrap();
        let tokens = directory.path().join("tokens");
        std::fs::write(&tokens, "t,u,1").unwrap();
        let stored = json!({"vip": "198.51.100.9", "backup": {"keep": 5}});
        let stored: ClusterSettings = serde_json::from_value(stored).unwrap();
        let old = json!({
            "vip": "198.51.100.9", "backup": {"keep": 5, "everyMinutes": 60}, "auth": {"tokenFile": tokens},
            "loadBalancers": {"pools": [{"addresses": ["198.51.100.20"]}]}, "storage": {"reserveMib": 7},
        });

        let (config, settings) = configure(&machine(), old.clone(), &stored, &Restore::default(), &[]).unwrap();
        assert_eq!(settings.changes_since(&stored), ["auth.tokenFile", "loadBalancers.pools"]);
        assert_eq!((config.id, config.storage.reserve_mib), (103, 7));
        assert_eq!(config.vip, "198.51.100.9".parse().ok());
        assert_eq!(config.storage.encryption_keys, machine().storage.encryption_keys);
        assert!(config.auth.token_file.unwrap().starts_with("/new/settings"));

        let overrides = [("auth", Value::Null), ("backup.keep", json!(9))];
        let (config, _) = configure(&machine(), old.clone(), &stored, &Restore::default(), &overrides).unwrap();
        assert_eq!((config.backups().keep, config.auth.token_file), (9, None));

        let moved = Restore { vip: Some(None), pools: Some(Vec::new()), ..Restore::default() };
        let (config, settings) = configure(&machine(), old, &stored, &moved, &[]).unwrap();
        assert_eq!(settings.changes_since(&stored), ["auth.tokenFile", "vip"]);
        assert!(config.vip.is_none() && config.load_balancers.pools.is_empty());
    }
}
