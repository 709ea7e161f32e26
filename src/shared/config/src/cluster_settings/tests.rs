//! Tests of the document, its merge and its local copy.

use serde_json::json;

use super::*;

fn settings(yaml: &str) -> ClusterSettings {
    serde_yaml::from_str(yaml).unwrap()
}

fn file(data_dir: &Path, more: &str) -> Value {
    let yaml = format!(
        "{{id: 1, name: m1, dataDir: '{}', api: {{listen: '0.0.0.0:1'}}, cluster: {{listen: '0.0.0.0:2'}}, \
         tls: {{ca: a, certificate: b, key: c}}, {more}}}",
        data_dir.display()
    );
    serde_yaml::from_str(&yaml).unwrap()
}

fn effective(mut document: Value) -> (ServerConfig, Vec<String>) {
    let overridden = merge(&mut document, None, None);
    (ServerConfig::parse(document).unwrap(), overridden)
}

#[test]
fn the_file_wins_option_by_option() {
    let dir = tempfile::tempdir().unwrap();
    let shared = "{vip: 192.0.2.9, auth: {tokenFile: {content: 'a,b,c'}}, audit: {policyFile: {content: x}}, \
                  admission: {podSecurity: {enforce: baseline, warn: restricted}}}";
    inherit(dir.path(), &settings(shared)).unwrap();
    let own = "vip: null, auth: null, admission: {podSecurity: {enforce: privileged}}";
    let (config, overridden) = effective(file(dir.path(), own));
    assert_eq!(overridden, ["admission.podSecurity.enforce", "vip"]);
    let security = &config.admission.pod_security;
    assert_eq!((security.enforce.as_str(), security.warn.as_str(), config.vip), ("privileged", "restricted", None));
    assert_eq!(std::fs::read_to_string(config.auth.token_file.unwrap()).unwrap(), "a,b,c");
    assert_eq!(config.audit.unwrap().log_file, dir.path().join("audit/audit.log"));
}

#[test]
fn paths_and_programs_are_refused() {
    for (yaml, option) in [
        ("fencing: {command: [/bin/true]}", "fencing"),
        ("auth.tokenFile: {content: x}", "auth.tokenFile"),
        ("auth: {tokenFile: /some/file}", "auth.tokenFile"),
        ("auth: {tokenFile: {sha256: '00'}}", "auth.tokenFile"),
        ("auth: {oidc: {caFile: {content: x}}}", "auth.oidc.caFile"),
        ("auth: {tokenWebhook: [/some/file]}", "auth.tokenWebhook"),
        ("audit: {logFile: /some/file}", "audit.logFile"),
        ("audit: [/some/file, /other/file]", "audit"),
        ("backup: {laterFile: /some/file}", "backup.laterFile"),
    ] {
        assert_eq!(settings(yaml).check().unwrap_err().option, option, "{yaml}");
    }
    settings("{backup: {}, auth: {tokenFile: {content: x}}}").check().unwrap();
}

#[test]
fn secrets_are_hidden_and_put_back() {
    let whole = settings("{auth: {tokenFile: {content: secret}}, audit: {policyFile: {content: policy}}}");
    let mut hidden = whole.without_secrets();
    assert_eq!(hidden.files(), [("audit.policyFile", "policy")]);
    assert_eq!(hidden.changes_since(&whole), ["auth.tokenFile"]);
    hidden.take_secrets_from(&whole);
    assert_eq!(json!(hidden), json!(whole));
}

#[test]
fn digests_ignore_where_files_are() {
    let [a, b] = [(), ()].map(|()| tempfile::tempdir().unwrap());
    let of = |dir: &Path, tokens: &str| {
        inherit(dir, &settings(&format!("auth: {{tokenFile: {{content: {tokens}}}}}"))).unwrap();
        effective(file(dir, "zone: a")).0.digests()
    };
    assert_eq!(of(a.path(), "x"), of(b.path(), "x"));
    assert_ne!(of(a.path(), "x"), of(b.path(), "z"));
    LocalCopy::read(b.path()).prune(b.path(), &ClusterSettings::default());
    assert_eq!(b.path().join("settings").read_dir().unwrap().count(), 2, "the copy, and one token file");
}

#[test]
fn digests_tell_only_whether_there_is_an_address_hook() {
    let dir = tempfile::tempdir().unwrap();
    let of = |more: &str| effective(file(dir.path(), more)).0.digests();
    assert_eq!(of("addressHook: {command: [a]}"), of("addressHook: {command: [b]}"));
    assert_ne!(of("addressHook: {command: [a]}"), of("zone: a"));
}

#[test]
fn a_file_splits_into_the_clusters_options_and_the_machines() {
    let mut document =
        json!({"id": 1, "auth": {"anonymous": false, "tokenFile": "t"}, "audit": {"policyFile": "p", "logFile": "l"}});
    let shared = ClusterSettings::chosen_in(&document);
    assert_eq!(json!(shared), json!({"auth": {"tokenFile": "t"}, "audit": {"policyFile": "p"}}));
    keep_machine_options(&mut document);
    assert_eq!(document, json!({"id": 1, "audit": {"logFile": "l"}}));
}

#[test]
fn masters_that_behave_alike_have_equal_digests() {
    let dir = tempfile::tempdir().unwrap();
    let of = |more: &str| effective(file(dir.path(), more)).0.digests();
    assert!(of("zone: a").is_empty());
    for more in [
        "defaults: 1, releases: {strict: false}",
        "failover: {rebalance: true, terminationDelayMs: 2000, replaceAfterSeconds: 15}, images: {backUp: true}",
        "backup: {directory: /b, volumes: {verifyEveryMinutes: 1440}}, nodes: {mountNamespaces: true}",
        "admission: {enable: [NamespaceIsolation]}, ports: {allAddresses: false}",
    ] {
        assert_eq!(of(more), of("zone: a"), "{more}");
    }
    assert_eq!(of("defaults: 2"), of("ingress: {enabled: true}, loadBalancers: {enabled: true}"));
    for (more, section) in [
        ("failover: {rebalance: false}", "failover"),
        ("backup: {enabled: false}", "backup"),
        ("ingress: {enabled: false}", "ingress"),
        ("loadBalancers: {enabled: false}", "loadBalancers"),
        ("admission: {disable: [NamespaceIsolation]}", "admission"),
    ] {
        assert_eq!(of(more).keys().collect::<Vec<_>>(), [section]);
    }
}

#[test]
fn the_clusters_settings_win_over_what_a_file_implies() {
    let dir = tempfile::tempdir().unwrap();
    let stored = settings("{ingress: {enabled: false}, traefik: {strict: false}}");
    stored.check().unwrap();
    inherit(dir.path(), &stored).unwrap();
    let (config, overridden) = effective(file(dir.path(), "defaults: 4"));
    assert_eq!((config.ingress.enabled, config.load_balancers.enabled), (Some(false), Some(true)));
    assert!(overridden.is_empty());
}

#[test]
fn the_first_settings_of_each_release_are_a_seed() {
    let mut released = settings(
        "{failover: {drainUnfitMasters: true, rebalance: true, replaceStuckPods: true}, releases: {strict: true}, \
         images: {copyBetweenNodes: true, pinComposeProjects: true}, nodes: {mountNamespaces: true}}",
    );
    assert!(released.is_seed() && ClusterSettings::for_new_cluster().is_seed());
    ClusterSettings::for_new_cluster().check().unwrap();
    released.set("failover.rebalance", json!(false));
    assert!(!released.is_seed() && !ClusterSettings::default().is_seed());
    assert!(!settings("auth: {anonymous: true}").is_seed());
}

#[test]
fn flags_name_a_secret_file_without_its_content() {
    let dir = tempfile::tempdir().unwrap();
    let stored = settings("notifications: {receiversFile: {content: SECRET}}");
    inherit(dir.path(), &stored).unwrap();
    let flags = crate::overrides::flags(&effective(file(dir.path(), "zone: a")).0);
    assert!(Path::new(&flags["notifications.receiversFile"]).starts_with(dir.path()));
    assert!(!json!([stored.without_secrets(), flags]).to_string().contains("SECRET"));
}
