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
    (serde_json::from_value(document).unwrap(), overridden)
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
        digests(&effective(file(dir, "zone: a")).0)
    };
    assert_eq!(of(a.path(), "x"), of(b.path(), "x"));
    assert_ne!(of(a.path(), "x"), of(b.path(), "z"));
    LocalCopy::read(b.path()).prune(b.path(), &ClusterSettings::default());
    assert_eq!(b.path().join("settings").read_dir().unwrap().count(), 2, "the copy, and one token file");
}

#[test]
fn digests_tell_only_whether_there_is_an_address_hook() {
    let dir = tempfile::tempdir().unwrap();
    let of = |more: &str| digests(&effective(file(dir.path(), more)).0);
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

mod later_options {
    use serde_json::json;

    use crate::cluster_settings::*;
    use crate::{Extensions, ServerConfig, overrides};

    fn effective(settings: &ClusterSettings, failover: serde_json::Value) -> (ServerConfig, Extensions, Vec<String>) {
        let mut document = json!({
            "id": 1, "name": "m1", "dataDir": "/d", "api": {"listen": "0.0.0.0:1"}, "cluster": {"listen": "0.0.0.0:2"},
            "tls": {"ca": "a", "certificate": "b", "key": "c"}, "failover": failover,
        });
        let overridden = merge(&mut document, None, Some(settings));
        let (config, extensions) = Extensions::parse(document).unwrap();
        (config, extensions, overridden)
    }

    /// Also keeps out a new default for an option that only a machine's file can have.
    #[test]
    fn only_a_new_cluster_gets_new_defaults_and_a_file_wins() {
        let new = ClusterSettings::for_new_cluster();
        new.check().unwrap();
        assert_eq!(effective(&new, json!({})).1, Extensions::for_new_cluster());
        assert_eq!(effective(&ClusterSettings::default(), json!({})).1.rebalance, None);
        let (unset, chosen) = (json!(Extensions::default()), json!(Extensions::for_new_cluster()));
        for (option, value) in chosen.as_object().unwrap() {
            assert!([value, &json!(null), &json!({})].contains(&&unset[option]), "{option} must be an Option");
        }
        let (_, extensions, overridden) = effective(&new, json!({"rebalance": false}));
        assert_eq!((extensions.rebalance, overridden), (Some(false), vec!["failover.rebalance".to_owned()]));
        assert_eq!(extensions.document(&json!({}))["failover"]["rebalance"], false);
    }

    #[test]
    fn the_cluster_holds_and_compares_a_later_section() {
        let settings = ClusterSettings::chosen_in(&json!({"notifications": {"receiversFile": {"content": "SECRET"}}}));
        settings.check().unwrap();
        let (config, extensions, _) = effective(&settings, json!({"rebalance": true}));
        let mut differing = digests_extended(&config, &extensions);
        differing.retain(|section, digest| digests(&config).get(section) != Some(digest));
        assert_eq!(differing.keys().collect::<Vec<_>>(), ["failover", "notifications"]);
        let in_force = overrides::in_force_extended(&config, &extensions);
        assert!(in_force["notifications.receiversFile"].starts_with("/d/settings/"));
        assert!(!json!([settings.without_secrets(), in_force]).to_string().contains("SECRET"));
        assert_eq!(Extensions::default().document(&json!({})), json!({}), "0.3.0 must see nothing");
    }
}
