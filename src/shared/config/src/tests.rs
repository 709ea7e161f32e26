//! Tests of the configuration.

use std::collections::HashSet;

use barque_model::member::MemberRole;

use super::*;

#[test]
fn duties_are_switched_off_by_name() {
    let list = |names: &[&str]| names.iter().map(|n| (*n).to_owned()).collect::<Vec<_>>();
    assert!(switched_off(&list(&["*"])).unwrap().is_empty());
    assert_eq!(switched_off(&list(&["*", "-scheduler"])).unwrap(), HashSet::from(["scheduler".to_owned()]));
    assert_eq!(switched_off(&list(&["-scheduler"])).unwrap(), HashSet::from(["scheduler".to_owned()]));
    let only = switched_off(&list(&["scheduler"])).unwrap();
    assert!(!only.contains("scheduler") && only.contains("deployment"));
    let error = switched_off(&list(&["-shceduler"])).unwrap_err();
    assert!(error.to_string().contains("unknown controller \"shceduler\""), "{error}");
}

fn server(members: &str, rest: &str) -> Result<ServerConfig, ConfigError> {
    let yaml = format!(
        "id: 2\nname: m2\ndataDir: /d\napi: {{listen: '0.0.0.0:1'}}\ncluster: {{listen: '0.0.0.0:2'}}\n\
         tls: {{ca: a, certificate: b, key: c}}\nmembers: {members}\n{rest}"
    );
    let mut config: ServerConfig = serde_yaml::from_str(&yaml).unwrap();
    config.settle();
    config.check().map(|()| config)
}

#[test]
fn controllers_is_another_name_of_duties() {
    let base = "id: 1\nname: m\ndataDir: /d\napi: {listen: '0.0.0.0:1'}\ncluster: {listen: '0.0.0.0:2'}\n\
                tls: {ca: a, certificate: b, key: c}\nmembers: []\n";
    let parse = |rest: &str| serde_yaml::from_str::<ServerConfig>(&format!("{base}{rest}"));
    for text in ["controllers: [job]", "duties: [job]"] {
        assert_eq!(parse(text).unwrap().duties, ["job"]);
    }
    assert!(parse("controllers: [job]\nduties: ['*']").is_err());
}

#[test]
fn the_list_of_members_says_what_a_master_is() {
    let list =
        "[{id: 1, name: m1, address: 'a:1', zone: x}, {id: 2, name: m2, address: 'b:1', zone: y, role: witness}]";
    let config = server(list, "").unwrap();
    assert_eq!((config.zone.as_str(), config.role()), ("y", MemberRole::Witness));
    assert_eq!(config.cluster.advertise.as_deref(), Some("b:1"));
    let refused = |list: &str, rest: &str| server(list, rest).unwrap_err().to_string();
    assert_eq!(refused(list, "zone: z"), "option zone: \"z\" contradicts \"y\" in members");
    assert_eq!(refused(list, "role: voter"), "option role: voter contradicts witness in members");
    assert!(refused("[]", "").starts_with("option cluster.advertise"));
    assert!(refused("[{id: 1, name: m1, address: 'a:1'}]", "").contains("is not among them"));
    assert!(refused("[{id: 2, name: m2, address: 'a:1', role: witness}]", "").contains("role voter"));
    assert!(refused("[{id: 1, name: m2, address: 'a:1'}, {id: 2, name: m2, address: 'b:1'}]", "").contains("name"));
}

#[test]
fn a_master_has_a_seat_at_least() {
    let seats = |count: usize| {
        let rest = format!("connections: {{maxRequestsInFlight: {count}}}");
        server("[{id: 2, name: m2, address: 'a:1'}]", &rest).map_err(|error| error.to_string())
    };
    assert_eq!(seats(1).unwrap().connections.max_requests_in_flight, 1);
    assert_eq!(seats(0).unwrap_err(), "option connections.maxRequestsInFlight: must be at least 1");
}

#[test]
fn services_get_addresses_of_one_family_or_of_both() {
    let blocks = |range: &str| {
        let services = ServicesConfig { cluster_ip_range: range.to_owned(), ..ServicesConfig::default() };
        let (first, second) = services.blocks().map_err(|error| error.to_string())?;
        Ok::<_, String>((first.to_string(), second.map(|block| block.to_string())))
    };
    assert_eq!(blocks("fd00::/108"), Ok(("fd00::/108".to_owned(), None)));
    let both = ("10.96.0.0/16".to_owned(), Some("fd00::/108".to_owned()));
    assert_eq!(blocks("10.96.0.0/16, fd00::/108"), Ok(both));
    for wrong in ["", "10.0.0.0/31", "10.0.0.0/16,10.1.0.0/16", "10.0.0.0/16,fd00::/108,fd01::/108"] {
        let error = blocks(wrong).unwrap_err();
        assert!(error.starts_with("option services.clusterIpRange: "), "{error}");
    }
}

#[test]
fn ways_to_say_who_asks_do_not_contradict_each_other() {
    let check = |auth: &str| {
        let config = serde_json::json!({
            "id": 1, "name": "a", "dataDir": "/tmp/x", "api": {"listen": "127.0.0.1:1"},
            "cluster": {"listen": "127.0.0.1:2"}, "members": [{"id": 1, "name": "a", "address": "a:1"}],
            "tls": {"ca": "a", "certificate": "b", "key": "c"},
            "auth": serde_json::from_str::<serde_json::Value>(auth).unwrap(),
        });
        serde_json::from_value::<ServerConfig>(config).unwrap().check().map_err(|error| error.to_string())
    };
    for fine in [
        r#"{"authenticationConfig": "a", "authorization": {"configFile": "b"}}"#,
        r#"{"requestHeader": {"ca": "a", "allowedNames": ["front"]}}"#,
        r#"{"tokenWebhook": {"kubeconfig": "a", "version": "v1beta1"}}"#,
    ] {
        assert_eq!(check(fine), Ok(()), "{fine}");
    }
    for (wrong, told) in [
        (r#"{"authenticationConfig": "a", "anonymous": true}"#, "combined with auth.oidc and auth.anonymous"),
        (r#"{"authorization": {"configFile": "b", "modes": ["RBAC"]}}"#, "combined with modes and webhook"),
        (r#"{"requestHeader": {"ca": "a", "usernameHeaders": []}}"#, "must name at least one header"),
        (r#"{"requestHeader": {"ca": "a", "groupHeaders": ["X Y"]}}"#, "is not a valid header name"),
    ] {
        let error = check(wrong).unwrap_err();
        assert!(error.contains(told), "{wrong}: {error}");
    }
}

#[test]
fn networks_for_pods_are_checked() {
    let one = "[{id: 2, name: m2, address: 'b:1'}]";
    let options = |networks: &str| {
        let config = server(one, &format!("podNetworks: {networks}"))?;
        config.pod_networks.options(&config.services)
    };
    assert!(options("{}").unwrap().networks.is_empty(), "off unless configured");
    assert_eq!(
        options("{clusterCidrs: [10.244.0.0/16, 'fd00::/48'], nodeMaskSizeIpv4: 26}").unwrap().networks.len(),
        2
    );
    for (wrong, told) in [
        ("{clusterCidrs: [10.244.0.0]}", "\"10.244.0.0\" is not a network"),
        ("{clusterCidrs: [10.244.0.0/16, 10.0.0.0/16]}", "two networks of one family"),
        ("{clusterCidrs: [10.244.0.0/25]}", "10.244.0.0/25 cannot be divided into blocks of /24"),
    ] {
        let error = options(wrong).unwrap_err().to_string();
        assert!(error.starts_with("option podNetworks.clusterCidrs") && error.contains(told), "{error}");
    }
}
