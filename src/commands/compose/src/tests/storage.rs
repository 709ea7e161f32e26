//! Volumes, anchors and users, for a new cluster and for one that already has the project.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::Memory;
use crate::existing::{ADOPTED, SELECTED_NODE};
use crate::pins::anchor_name;
use crate::{Conversion, Error, Existing, Input, Options, convert};

/// The claim of `./data` in every release.
const DATA: &str = "data-3a6eb0790f";

fn cluster(claims: &[&str], nodes: &[(&str, &str)]) -> Options {
    let claims: Vec<Value> = claims.iter().map(|name| json!({"metadata": {"name": name}})).collect();
    let pods: Vec<Value> = nodes.iter().map(|(service, node)| pod(service, node, "Running")).collect();
    Options { existing: Existing::of(&claims, &pods, &[]), ..Options::default() }
}

fn pod(service: &str, node: &str, phase: &str) -> Value {
    json!({
        "metadata": {"labels": {"app.kubernetes.io/name": service}},
        "spec": {"nodeName": node, "volumes": [{"hostPath": {"path": "/srv"}}]},
        "status": {"phase": phase},
    })
}

/// Services by name and keys. `./data` holds a file, and the volumes `v`, `w` and `far` are defined.
fn project(services: &[(&str, &str)], options: &Options) -> Result<Conversion, Error> {
    let services: Vec<String> = services.iter().map(|(name, keys)| format!("{name}: {{image: i, {keys}}}")).collect();
    let volumes = "{v: {}, w: {}, far: {driver_opts: {type: nfs}}}";
    let text = format!("{{name: shop, services: {{{}}}, volumes: {volumes}}}", services.join(", "));
    let input = Input { sources: vec![("compose.yaml".to_owned(), text)], ..Input::default() };
    let files = Memory(&[("./data/rows", "1"), ("./blank/.gitkeep", "")]);
    convert(&input, &files, options)
}

fn template<'a>(converted: &'a Conversion, service: &str) -> &'a Value {
    let mut workloads = converted.objects.iter().filter(|object| object["apiVersion"] == "apps/v1");
    &workloads.find(|object| object["metadata"]["name"] == service).unwrap()["spec"]["template"]
}

fn claims<'a>(converted: &'a Conversion, service: &str) -> Vec<&'a str> {
    let volumes = template(converted, service)["spec"]["volumes"].as_array().into_iter().flatten();
    volumes.filter_map(|volume| volume["persistentVolumeClaim"]["claimName"].as_str()).collect()
}

/// The node that is selected for each anchor of a service.
fn pins<'a>(converted: &'a Conversion, service: &str) -> Vec<Option<&'a str>> {
    let anchors = claims(converted, service).into_iter().filter(|name| name.starts_with("pin-"));
    anchors
        .map(|name| converted.find("PersistentVolumeClaim", name)["metadata"]["annotations"][SELECTED_NODE].as_str())
        .collect()
}

/// Keeps out a second apply that leaves the data behind in a claim of another name.
#[test]
fn claims_keep_their_released_names_and_specs() {
    let converted = project(&[("a", "volumes: ['./data/:/a', 'v:/v']")], &Options::default()).unwrap();
    assert_eq!(claims(&converted, "a"), [DATA, "v"]);
    for name in [DATA, "v"] {
        let spec = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}});
        assert_eq!(converted.find("PersistentVolumeClaim", name)["spec"], spec);
    }
    assert_eq!(template(&converted, "a")["metadata"]["annotations"]["barque.dev/populate"], r#"["/v"]"#);
}

#[test]
fn data_that_would_be_left_behind_is_refused_only_for_a_new_claim() {
    for (keys, claim, key) in [
        ("volumes: ['./data:/a']", DATA, "services.a.volumes[0]"),
        ("volumes: ['far:/a']", "far", "volumes.far.driver_opts"),
    ] {
        let services = [("a", keys)];
        assert_eq!(project(&services, &cluster(&[], &[])).unwrap_err().location, key);
        let waived = Options { waived: vec![key.to_owned()], ..cluster(&[], &[]) };
        for options in [waived, cluster(&[claim], &[]), Options::default()] {
            let converted = project(&services, &options).unwrap();
            assert_eq!(claims(&converted, "a"), [claim]);
            assert!(converted.warnings.iter().any(|warning| warning.key == key), "{converted:#?}");
        }
    }
}

#[test]
fn readers_share_a_directory_that_starts_empty() {
    let services = [("a", "volumes: ['./blank:/a', './data:/b']"), ("b", "volumes: ['./blank:/a:ro', './data:/b:ro']")];
    let converted = project(&services, &cluster(&[DATA], &[])).unwrap();
    assert_eq!(claims(&converted, "b"), claims(&converted, "a")[..1]);
    assert!(template(&converted, "b")["spec"]["volumes"][1]["secret"].is_object());
}

#[test]
fn users_of_a_written_path_share_its_anchor() {
    let services = [
        ("a", "volumes: ['/srv/db/:/a']"),
        ("b", "volumes: ['/srv:/a:ro']"),
        ("c", "volumes: ['/srv/dbs:/a:ro', '/var/run/docker.sock:/b', '/dev/dri:/c', '/:/d']"),
        ("d", "volumes: ['/srv/db:/a'], x-pin: false"),
        ("e", "volumes: ['/srv/db:/a'], deploy: {mode: global}"),
    ];
    let converted = project(&services, &cluster(&[], &[])).unwrap();
    let anchor = anchor_name("/srv/db");
    for (service, count) in [("a", 1), ("b", 1), ("c", 0), ("d", 0), ("e", 0)] {
        assert_eq!(claims(&converted, service), vec![anchor.as_str(); count], "{service}");
    }
}

#[test]
fn a_new_anchor_goes_where_the_data_is() {
    let services = [("a", "volumes: ['/srv:/a']"), ("b", "volumes: ['/srv:/a']"), ("c", "volumes: ['/srv:/a:ro']")];
    let check = |options: Options, expected: Value| {
        let converted = project(&services, &options).unwrap();
        assert_eq!(json!(["a", "b", "c"].map(|service| pins(&converted, service))), expected, "{options:?}");
    };
    check(cluster(&[], &[("a", "x"), ("c", "y")]), json!([["x"], ["x"], ["x"]]));
    check(cluster(&[], &[("a", "x"), ("b", "y")]), json!([["x"], ["y"], []]));
    check(cluster(&[], &[("a", "x"), ("a", "y"), ("b", "y")]), json!([[], ["y"], []]));
    // The scheduler has chosen this one.
    check(cluster(&[anchor_name("/srv").as_str()], &[("a", "x")]), json!([[null], [null], [null]]));
}

#[test]
fn the_cluster_is_read_for_adopted_claims_and_live_pods() {
    let claims = [
        json!({"metadata": {"name": "a", "annotations": {SELECTED_NODE: "x", ADOPTED: "true"}}}),
        json!({"metadata": {"name": "b", "annotations": {SELECTED_NODE: "x"}}}),
    ];
    let pods = [pod("a", "x", "Running"), pod("a", "y", "Failed"), pod("b", "y", "Succeeded")];
    let existing = Existing::of(&claims, &pods, &[]);
    assert_eq!(json!(existing.claims), json!({"a": "x", "b": null}));
    assert_eq!(json!(existing.nodes), json!({"a": ["x"], "b": ["y"]}));
}

#[test]
fn services_that_a_third_links_stay_together() {
    let services = [("a", "volumes: ['v:/v']"), ("b", "volumes: ['w:/w']"), ("c", "volumes: ['v:/v', 'w:/w']")];
    let check = |options: Options, expected: Value| {
        let converted = project(&services, &options).unwrap();
        assert_eq!(json!(["a", "b", "c"].map(|service| pins(&converted, service))), expected, "{options:?}");
    };
    check(cluster(&[], &[]), json!([[null], [null], [null]]));
    check(cluster(&["v"], &[("a", "x")]), json!([["x"], ["x"], ["x"]]));
    check(cluster(&["v", "w"], &[("a", "x"), ("b", "y")]), json!([[], [], []]));
}

#[test]
fn a_global_service_gets_a_volume_on_each_node_unless_it_has_a_claim() {
    let services = [("a", "volumes: ['v:/v'], deploy: {mode: global}"), ("b", "volumes: ['v:/v']")];
    let path = "/var/lib/barque-volumes/shop/v";
    let anchor = anchor_name(path);
    let new = project(&services, &cluster(&[], &[])).unwrap();
    let alone = project(&services[1..], &cluster(&[anchor.as_str()], &[])).unwrap();
    for (converted, service) in [(&new, "a"), (&new, "b"), (&alone, "b")] {
        assert_eq!(template(converted, service)["spec"]["volumes"][0]["hostPath"]["path"], path);
    }
    assert_eq!((claims(&new, "a"), claims(&new, "b")), (vec![], vec![anchor.as_str()]));
    assert_eq!(claims(&project(&services, &cluster(&["v"], &[])).unwrap(), "a"), ["v"]);
}

#[test]
fn anonymous_volumes_outlive_a_single_replica_and_can_be_inherited() {
    let services = [
        ("a", "volumes: [/a, 'v:/v:nocopy']"),
        ("b", "volumes_from: ['a:ro']"),
        ("c", "volumes: [/a]"),
        ("d", "volumes: [/a], scale: 2"),
    ];
    let converted = project(&services, &cluster(&[], &[])).unwrap();
    assert_eq!(claims(&converted, "b"), claims(&converted, "a"));
    let all: BTreeSet<&str> = ["a", "c", "d"].into_iter().flat_map(|service| claims(&converted, service)).collect();
    assert_eq!(all.len(), 3, "{all:?}");
    let filled =
        ["a", "b", "d"].map(|name| &template(&converted, name)["metadata"]["annotations"]["barque.dev/populate"]);
    assert_eq!(json!(filled), json!([r#"["/a"]"#, null, r#"["/a"]"#]));
}

#[test]
fn a_named_user_is_left_to_the_node() {
    for (user, named, id) in [("app", true, None), ("1000:staff", true, None), ("root:5", false, Some(0))] {
        let keys = format!("user: '{user}'");
        let converted = project(&[("a", keys.as_str())], &Options::default()).unwrap();
        let template = template(&converted, "a");
        assert_eq!(template["metadata"]["annotations"]["barque.dev/user"].as_str(), named.then_some(user));
        assert_eq!(template["spec"]["containers"][0]["securityContext"]["runAsUser"].as_u64(), id);
    }
}

#[test]
fn what_confines_or_holds_data_is_not_dropped() {
    for (keys, refused) in [
        ("security_opt: ['seccomp=strict.json']", true),
        ("security_opt: ['label=disable']", false),
        ("volumes_from: ['container:other']", true),
        ("volumes: [{type: cluster, source: s, target: /a}]", true),
    ] {
        let error = project(&[("a", keys)], &Options::default()).err();
        assert_eq!(error.map(|error| error.message.contains("--waive")), refused.then_some(true), "{keys}");
    }
}
