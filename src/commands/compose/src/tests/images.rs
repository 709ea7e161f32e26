//! What images declare, and the virtual addresses of services.

use barque_api::compose::{self, Image};

use super::*;
use crate::existing::SELECTED_NODE;

/// A cluster to which a project is applied again and again.
#[derive(Default)]
struct Cluster {
    objects: Vec<Value>,
    pods: Vec<Value>,
    inspected: Vec<Value>,
    waived: Vec<String>,
}

impl Cluster {
    fn all(&self, kinds: &[&str]) -> Vec<Value> {
        self.objects.iter().filter(|it| kinds.iter().any(|kind| it["kind"] == *kind)).cloned().collect()
    }

    /// A node describes each image as `declared`; `null` if it cannot.
    fn apply(&mut self, text: &str, declared: &Value) -> Conversion {
        self.try_apply(text, declared).unwrap()
    }

    fn try_apply(&mut self, text: &str, declared: &Value) -> Result<Conversion, Error> {
        let sources = vec![("compose.yaml".to_owned(), text.to_owned())];
        let input = Input { sources, directory_name: "shop".to_owned(), ..Input::default() };
        let (files, claims) = (Memory(&[(".env", "PW=hunter2")]), self.all(&["PersistentVolumeClaim"]));
        let mut images = Images::of(&self.all(&["Deployment", "Job"]), &self.pods, &claims);
        let existing = Existing::of(&claims, &self.pods, &[]);
        let options = Options { existing, waived: self.waived.clone(), ..Options::default() };
        self.inspected.clear();
        for inspection in images.inspections(&convert(&input, &files, &options).unwrap()) {
            match serde_json::from_value::<Option<Image>>(declared.clone()).unwrap() {
                Some(image) => images.learn(&inspection, image),
                None => images.learn_unreadable(&inspection),
            }
            self.inspected.push(inspection.pod);
        }
        let converted = convert(&input, &files, &Options { images, ..options })?;
        self.objects = [claims, converted.objects.clone()].concat();
        Ok(converted)
    }

    fn running(text: &str, declared: &Value) -> Self {
        let mut cluster = Self::default();
        let converted = cluster.apply(text, declared);
        let mut pod = converted.template().clone();
        (pod["metadata"]["uid"], pod["spec"]["nodeName"]) = (json!("old"), json!("n2"));
        pod["status"] = json!({"phase": "Running"});
        cluster.pods.push(pod);
        cluster
    }

    /// With a running service as an earlier release has converted it.
    fn with_earlier_release(text: &str) -> Self {
        let mut cluster = Self::running(text, &json!({}));
        cluster.objects.iter_mut().for_each(|object| object["metadata"]["annotations"] = Value::Null);
        cluster
    }
}

fn database() -> Value {
    json!({"volumes": ["/data/", "/tmp"]})
}

fn mounts(converted: &Conversion) -> Vec<&str> {
    let mounts = converted.container()["volumeMounts"].as_array().into_iter().flatten();
    mounts.map(|mount| mount["mountPath"].as_str().unwrap()).collect()
}

#[test]
fn a_volume_is_an_anonymous_one_unless_the_file_says_otherwise() {
    let of_image = Cluster::default().apply(&web(""), &database());
    let of_file = Cluster::default().apply(&web("volumes: [/data]"), &json!({}));
    assert_eq!((of_image.template(), of_image.warned()), (of_file.template(), vec![]));
    assert_eq!(of_image.find("Deployment", "web")["spec"]["strategy"]["type"], "Recreate");
    for (keys, warned) in [
        ("volumes: ['/srv:/data']", vec!["volumes[0]"]),
        ("tmpfs: ['/data/:size=1m']", vec![]),
        ("x-image-volumes: false", vec![]),
        ("deploy: {replicas: 2}", vec!["image"]),
    ] {
        let converted = Cluster::default().apply(&web(keys), &database());
        let has_claim =
            converted.objects.iter().any(|it| it["metadata"]["name"].as_str().unwrap().starts_with("web-data"));
        assert_eq!((has_claim, converted.warned()), (false, warned), "{keys}");
    }
    let shared = "services: {web: {image: i, volumes_from: [data]}, data: {image: i}}";
    let converted = Cluster::default().apply(shared, &database());
    let volumes = |service: &str| &converted.find("Deployment", service)["spec"]["template"]["spec"]["volumes"];
    assert!(volumes("web").is_array() && volumes("web") == volumes("data"));
}

#[test]
fn an_image_that_cannot_be_read_unmounts_no_claim() {
    let mut cluster = Cluster::default();
    let first = cluster.apply(&web(""), &database());
    assert_eq!(cluster.apply(&web(""), &Value::Null).objects, first.objects);
    assert!(cluster.inspected.is_empty(), "a known image is not pulled again");
    assert_eq!(cluster.apply(&web("x-image-volumes: false"), &Value::Null).warned(), ["x-image-volumes"]);
    let update = web("").replace("image: i", "image: j");
    assert_eq!((mounts(&cluster.apply(&update, &Value::Null)), cluster.inspected.len()), (vec!["/data"], 1));
    cluster.objects = cluster.all(&["PersistentVolumeClaim"]);
    assert_eq!(mounts(&cluster.apply(&update, &Value::Null)), ["/data"], "after the project's removal");
    assert_eq!(mounts(&cluster.apply(&update, &json!({"volumes": ["new"]}))), ["/new"]);
}

#[test]
fn a_running_service_of_an_earlier_release_takes_its_data_along() {
    let mut cluster = Cluster::with_earlier_release(&web("environment: {PW: hunter2}"));
    let (before, text) = (cluster.all(&["Deployment"]).remove(0), web("environment: [PW]"));
    let refusal = cluster.try_apply(&text, &Value::Null).unwrap_err();
    assert!(refusal.message.contains("--waive x-image-volumes"), "{refusal}");
    cluster.waived.push("x-image-volumes".to_owned());
    assert_eq!(cluster.apply(&text, &Value::Null).template(), &before["spec"]["template"], "it must not restart yet");
    assert!(cluster.inspected[0]["spec"]["affinity"].to_string().contains("n2"));

    let moved = cluster.apply(&text, &database());
    assert_eq!(moved.template()["metadata"]["annotations"][compose::POPULATE_FROM], "old");
    assert_eq!(cluster.all(&["PersistentVolumeClaim"])[0]["metadata"]["annotations"][SELECTED_NODE], "n2");
    cluster.pods.clear();
    assert_eq!(cluster.apply(&text, &Value::Null).objects, moved.objects);

    cluster.objects.retain(|object| object["kind"] != "PersistentVolumeClaim");
    let anew = cluster.apply(&text, &Value::Null);
    assert!(anew.template()["metadata"]["annotations"][compose::POPULATE_FROM].is_null(), "deleted data stays deleted");
}

#[test]
fn a_volume_that_only_the_new_image_declares_has_no_data_to_move() {
    let mut cluster = Cluster::running(&web(""), &database());
    let updated = cluster.apply(&web("").replace("image: i", "image: j"), &json!({"volumes": ["/data", "/cache"]}));
    assert_eq!((mounts(&updated), updated.warned()), (vec!["/cache", "/data"], vec![]));
    assert!(updated.template()["metadata"]["annotations"][compose::POPULATE_FROM].is_null(), "it can be rolled back");

    let mut cluster = Cluster::running(&web("x-image-volumes: false"), &database());
    let claimed = cluster.apply(&web(""), &database());
    assert_eq!(claimed.template()["metadata"]["annotations"][compose::POPULATE_FROM], "old");
}

#[test]
fn a_volume_that_the_new_image_lacks_gets_a_warning_and_can_be_kept() {
    for (keys, mounted) in [("", vec!["/new"]), ("volumes: [/data]", vec!["/data", "/new"])] {
        let mut cluster = Cluster::running(&web(""), &database());
        let updated = cluster.apply(&web(keys).replace("image: i", "image: j"), &json!({"volumes": ["/new"]}));
        let mut paths = mounts(&updated);
        paths.sort_unstable();
        assert_eq!((paths, updated.warned()), (mounted, vec!["image"]));
        let claim = crate::mounts::anonymous_name("web", "/data");
        assert_eq!(updated.template().to_string().contains(&claim), !keys.is_empty());
    }
}

#[test]
fn the_files_healthcheck_overrides_the_images_key_by_key() {
    let declared = json!({"healthcheck": {"command": ["check", "$(x)"], "intervalSeconds": 5, "retries": 7}});
    let probe = |command: Value, period: u64| json!({"exec": {"command": command}, "periodSeconds": period, "timeoutSeconds": 30, "failureThreshold": 7});
    for (keys, expected) in [
        ("", probe(json!(["check", "$$(x)"]), 5)),
        ("healthcheck: {interval: 2s}", probe(json!(["check", "$$(x)"]), 2)),
        ("healthcheck: {test: [CMD, ping, $PW]}", probe(json!(["ping", "$(BARQUE_HEALTHCHECK_1)"]), 5)),
        ("healthcheck: {disable: true}", Value::Null),
    ] {
        let converted = Cluster::default().apply(&web(keys), &declared);
        assert_eq!((&converted.container()["readinessProbe"], converted.warned()), (&expected, vec![]), "{keys}");
        let needs_agent = converted.template()["spec"]["nodeSelector"][compose::NODE_LABEL] == "true";
        assert_eq!(needs_agent, keys.contains("$PW"), "{keys}");
    }
}

#[test]
fn a_jobs_name_does_not_depend_on_its_image() {
    let declared = json!({"volumes": ["/data"], "healthcheck": {"command": ["check"]}});
    let name = |declared: &Value| {
        let converted = Cluster::default().apply(&web("deploy: {mode: replicated-job}, environment: [PW]"), declared);
        converted.objects.iter().find(|it| it["kind"] == "Job").unwrap()["metadata"]["name"].clone()
    };
    assert_eq!(name(&declared), name(&Value::Null));
}

#[test]
fn a_service_has_a_virtual_address_unless_it_opts_out() {
    let text = "services:
  web: {image: i, container_name: site}
  web-vip: {image: i, deploy: {replicas: 2}}
  peers: {image: i, deploy: {endpoint_mode: dnsrr}}
  task: {image: i, deploy: {mode: replicated-job}}";
    let converted = run(&[text], &[]).unwrap();
    let annotation =
        |service: &str, key: &str| converted.find("Service", service)["metadata"]["annotations"][key].as_str();
    for (service, is_single) in [("web", true), ("site", true), ("web-vip", false)] {
        let other = annotation(service, compose::ADDRESS_OF).unwrap();
        assert_eq!(annotation(other, compose::ALL_PORTS), Some("true"));
        assert_eq!(annotation(service, compose::SINGLE).is_some(), is_single);
    }
    assert_eq!(["peers", "task"].map(|service| annotation(service, compose::ADDRESS_OF)), [None, None]);
}
