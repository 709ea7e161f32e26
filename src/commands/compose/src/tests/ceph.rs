//! Volumes of the class `ceph`.

use serde_json::{Value, json};

use super::Memory;
use crate::{Classes, Conversion, Error, Existing, Input, Options, convert};

const ON_CEPH: &str = "{x-storage-class: ceph, x-size: 10g}";

/// The volumes `v` and `w` have this definition, and claims of the class `present`.
fn project(services: &str, volume: &str, present: Option<&str>, default: &str) -> Result<Conversion, Error> {
    let provisioners = [("ceph", barque_api::rbd::PROVISIONER), ("node-local", barque_api::node_volumes::PROVISIONER)];
    let classes = provisioners.map(|(name, provisioner)| {
        let annotations = json!({"storageclass.kubernetes.io/is-default-class": (name == default).to_string()});
        json!({"metadata": {"name": name, "annotations": annotations}, "provisioner": provisioner})
    });
    let spec = |class: &str| json!({"storageClassName": class, "resources": {"requests": {"storage": "200Mi"}}});
    let claim = |name: &str| present.map(|it| json!({"metadata": {"name": name}, "spec": spec(it)}));
    let claims: Vec<Value> = ["v", "w"].into_iter().filter_map(claim).collect();
    let (existing, classes) = (Existing::of(&claims, &[], &classes), Classes::of(&claims, &classes));
    let options = Options { existing, classes, ..Options::default() };
    let text = format!("{{name: shop, services: {{{services}}}, volumes: {{v: {volume}, w: {volume}}}}}");
    let input = Input { sources: vec![("compose.yaml".to_owned(), text)], ..Input::default() };
    convert(&input, &Memory(&[]), &options)
}

#[test]
fn a_fenced_service_is_tied_to_no_node() {
    let services = "db: {image: i, volumes: ['v:/v'], labels: {barque.dev/failover: fence}}";
    let converted = project(services, ON_CEPH, Some("ceph"), "node-local").unwrap();
    let spec = &converted.find("Deployment", "db")["spec"];
    assert_eq!(spec["strategy"]["type"], "Recreate");
    assert_eq!(spec["template"]["metadata"]["annotations"]["barque.dev/failover"], "fence");
    assert_eq!(spec["template"]["spec"]["volumes"].as_array().unwrap().len(), 1);
    assert!(spec["template"]["spec"]["affinity"].is_null());
}

#[test]
fn services_that_a_third_links_stay_together_without_an_anchor() {
    let services =
        "a: {image: i, volumes: ['v:/v']}, b: {image: i, volumes: ['w:/w']}, c: {image: i, volumes: ['v:/v', 'w:/w']}";
    for (volume, present, default) in
        [(ON_CEPH, None, "node-local"), ("{}", None, "ceph"), ("{}", Some("ceph"), "node-local")]
    {
        let converted = project(services, volume, present, default).unwrap();
        let pod = &converted.find("Deployment", "a")["spec"]["template"]["spec"];
        let term = &pod["affinity"]["podAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"][0];
        assert_eq!(term["labelSelector"]["matchExpressions"][0]["values"], json!(["a", "b", "c"]), "{default}");
        assert_eq!(pod["volumes"].as_array().unwrap().len(), 1);
    }
}

#[test]
fn another_class_for_an_existing_claim_is_refused() {
    let services = "db: {image: i, volumes: ['v:/v']}";
    let error = project(services, ON_CEPH, Some("node-local"), "node-local").unwrap_err();
    assert_eq!(error.location, "volumes.v.x-storage-class");
    assert!(error.message.ends_with("move-to-ceph.md"), "{error}");
    project(services, "{}", Some("node-local"), "ceph").expect("a new default leaves existing claims alone");
}

#[test]
fn local_data_anchors_all_that_share_a_volume_with_its_service() {
    let services = "a: {image: i, volumes: ['v:/v', '/srv/a:/a']}, b: {image: i, volumes: ['v:/v']}, c: {image: i, volumes: ['w:/w']}";
    let anchor = crate::pins::anchor_name("ceph:v");
    for present in [None, Some("ceph")] {
        let converted = project(services, ON_CEPH, present, "node-local").unwrap();
        for (service, expected) in [("a", true), ("b", true), ("c", false)] {
            let volumes = &converted.find("Deployment", service)["spec"]["template"]["spec"]["volumes"];
            assert_eq!(volumes.to_string().contains(&anchor), expected, "{service}");
        }
    }
}

#[test]
fn an_image_keeps_its_size_if_the_file_states_none() {
    for (present, expected) in [(Some("ceph"), "200Mi"), (None, "1Gi")] {
        let converted = project("db: {image: i, volumes: ['v:/v']}", "{}", present, "ceph").unwrap();
        assert_eq!(converted.find("PersistentVolumeClaim", "v")["spec"]["resources"]["requests"]["storage"], expected);
    }
}
