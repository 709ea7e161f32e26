//! The released reader is the judge of the sealed configurations: same options, documents and errors.

use barque_input::from_value;
use barque_settings::{extensions, generations};
use serde_json::{Value, json};

use crate::{AgentConfig, AgentExtensions, Extensions, MasterConfig, Overlay, ServerConfig, Source};

const MACHINE: &str = "id: 1, name: m1, dataDir: /d, api: {listen: '0.0.0.0:1'}, cluster: {listen: '0.0.0.0:2'}, \
                       tls: {ca: a, certificate: b, key: c}";
const SECTIONS: [&str; 13] = [
    "defaults: 4, controllers: [job], backup: {keep: 3}",
    "failover: {rebalance: false, replaceStuckPods: true, replacePods: true, terminationDelayMs: 1}",
    "failover: {drainUnfitMasters: true}, images: {copyBetweenNodes: true}, releases: {strict: false}, nodes: {}",
    "volumes: {nfs: 'files:/srv', ceph: {monitors: a, pool: p, keyFile: /k}}, notifications: {caFile: /ca}",
    "teams: {wildcardsOwnNames: false}, traefik: {strict: true, internalGuards: true}, ports: {allAddresses: true}, identities: {}",
    "teams: {zzz: 1}",
    "zzz: 1",
    "failover: 1",
    "failover: {zzz: 1}",
    "failover: {rebalance: 1}",
    "volumes: {zzz: 1}",
    "volumes: {ceph: {}}",
    "images: null",
];

#[test]
fn a_masters_file_is_read_and_written_as_released() {
    for sections in SECTIONS {
        let document: Value = serde_yaml::from_str(&format!("{{{MACHINE}, {sections}}}")).unwrap();
        let released = Extensions::parse::<ServerConfig>(document.clone());
        let expected = released.map(|(base, later)| (later.document(&base), later.clone(), later.with(base)));
        let found = MasterConfig::parse(document).map(|it| (it.document(), Extensions::of(&it), it));
        assert_eq!(found, expected, "{sections}");
    }
}

#[test]
fn an_overlay_is_read_as_released() {
    let file = tempfile::NamedTempFile::new().unwrap();
    for sections in SECTIONS {
        std::fs::write(&file, format!("{{{sections}}}")).unwrap();
        let released = Source::read(file.path(), &[]).unwrap().parse_with(Extensions::parse::<Overlay>);
        let found = Overlay::read_extended(file.path());
        assert_eq!(found.map_err(|it| it.detail()), released.map_err(|it| it.detail()), "{sections}");
    }
}

#[test]
fn an_agents_file_is_read_and_written_as_released() {
    let full = json!({"maxPods": 3, "mountNamespaces": true, "providerID": "p"});
    for document in [json!({}), full, json!({"zzz": 1}), json!({"providerID": 1}), json!(1)] {
        let released = extensions::parse::<barque_node_client::Options, AgentExtensions>(document.clone(), from_value);
        let found = AgentConfig::from_extended_document(document);
        if let Ok((config, later)) = &found {
            assert_eq!(config.to_extended_document(later), extensions::document(&config.to_document(), later));
        }
        assert_eq!(found.map(|(config, later)| (config.options, later)), released);
    }
}

#[test]
fn the_adapters_agree_with_the_table() {
    let mut options: Vec<&str> = generations::options_after(0).collect();
    // The adapter names those sections as a whole.
    options.retain(|option| !option.starts_with("images.") && !option.starts_with("traefik."));
    options.sort_unstable();
    assert_eq!(Extensions::names().collect::<Vec<_>>(), options);
    assert_eq!(generations::Feature::MountNamespaces.generation(), AgentExtensions::MOUNTS_NAMESPACES_SINCE);
}
